import { AckPolicy, type NatsConnection, RetentionPolicy, StorageType } from 'nats';
import type { JobScheduler } from 'nestjs-ratchet';

/** Creates the stream, and returns the module option `spool`. Each instance needs a stream of its own. */
export async function jetStreamSpool(nats: NatsConnection, stream = 'SPOOL') {
  const { streams, consumers } = await nats.jetstreamManager();
  const retention = RetentionPolicy.Workqueue;
  await streams.add({ name: stream, subjects: [`${stream}.*`], storage: StorageType.File, retention });
  await consumers.add(stream, {
    durable_name: 'mover',
    filter_subject: `${stream}.jobs`,
    ack_policy: AckPolicy.Explicit,
  });
  const jetStream = nats.jetstream();
  return { put: (entry: string, id: string) => jetStream.publish(`${stream}.jobs`, entry, { msgID: id }) };
}

/** Moves entries to the database until the connection is closed. Run this in any number of processes. */
export async function moveEntries(nats: NatsConnection, scheduler: JobScheduler, stream = 'SPOOL') {
  const consumer = await nats.jetstream().consumers.get(stream, 'mover');
  const messages = await consumer.consume({ max_messages: 10 });
  void nats.closed().then(() => messages.stop());
  for await (const message of messages) {
    try {
      await scheduler.restore(message.data).catch((error: unknown) => {
        const { code } = error as { code?: string };
        if (code !== 'SPOOL_ENTRY_INVALID' && code !== 'SPOOL_ENTRY_REFUSED') throw error;
        console.error(error);
        return nats.jetstream().publish(`${stream}.refused`, message.data);
      });
      message.ack();
    } catch (error) {
      if (!(error as { retryable?: boolean }).retryable) console.error(error);
      if (!nats.isClosed()) message.nak(1_000);
    }
  }
}
