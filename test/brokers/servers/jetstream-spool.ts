import { AckPolicy, type NatsConnection, RetentionPolicy, StorageType } from 'nats';
import type { JobScheduler } from 'nestjs-ratchet';

/** Creates the stream, and returns the module option `spool`. */
export async function jetStreamSpool(nats: NatsConnection) {
  const { streams, consumers } = await nats.jetstreamManager();
  const retention = RetentionPolicy.Workqueue;
  await streams.add({ name: 'SPOOL', subjects: ['spool.*'], storage: StorageType.File, retention });
  await consumers.add('SPOOL', {
    durable_name: 'mover',
    filter_subject: 'spool.jobs',
    ack_policy: AckPolicy.Explicit,
  });
  return { put: (entry: string, id: string) => nats.jetstream().publish('spool.jobs', entry, { msgID: id }) };
}

/** Moves entries to the database until the connection is closed. Run this in any number of processes. */
export async function moveEntries(nats: NatsConnection, scheduler: JobScheduler): Promise<void> {
  const consumer = await nats.jetstream().consumers.get('SPOOL', 'mover');
  const messages = await consumer.consume({ max_messages: 10 });
  void nats.closed().then(() => messages.stop());
  for await (const message of messages) {
    try {
      await scheduler.restore(message.data).catch((error: unknown) => {
        const { retryable, code } = error as { retryable?: boolean; code?: string };
        if (retryable || code === 'STORE_CLOSED') throw error;
        // The database refuses this entry, so it is kept for an operator.
        return nats.jetstream().publish('spool.refused', message.data);
      });
      message.ack();
    } catch {
      if (!nats.isClosed()) message.nak(1_000);
    }
  }
}
