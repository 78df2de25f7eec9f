import { AckPolicy, type NatsConnection, type NatsError, RetentionPolicy, StorageType } from 'nats';
import type { JobScheduler } from 'nestjs-ratchet';

/** Creates the stream if it is missing, and returns the module option `spool`. Each instance needs its own stream. */
export async function jetStreamSpool(nats: NatsConnection, stream = 'SPOOL') {
  const { streams, consumers } = await nats.jetstreamManager();
  // An existing stream or consumer is not changed, because an operator may have tuned its settings.
  const isMissing = (error: NatsError) => error.code === '404' || Promise.reject(error);
  if (await streams.info(stream).then(() => false, isMissing)) {
    const retention = RetentionPolicy.Workqueue;
    await streams.add({ name: stream, subjects: [`${stream}.*`], storage: StorageType.File, retention });
  }
  if (await consumers.info(stream, 'mover').then(() => false, isMissing)) {
    await consumers.add(stream, {
      durable_name: 'mover',
      filter_subject: `${stream}.jobs`,
      ack_policy: AckPolicy.Explicit,
      // The entries are restored one at a time, and so in order.
      max_ack_pending: 1,
    });
  }
  const jetStream = nats.jetstream();
  return { put: (entry: string, id: string) => jetStream.publish(`${stream}.jobs`, entry, { msgID: id }) };
}

/** Moves entries to the database until the connection is closed. Run this in any number of processes. */
export async function moveEntries(nats: NatsConnection, scheduler: JobScheduler, stream = 'SPOOL') {
  const consumer = await nats.jetstream().consumers.get(stream, 'mover');
  const messages = await consumer.consume({ max_messages: 10 });
  void nats.closed().then(() => messages.stop());
  try {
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
  } catch (error) {
    // Closing the connection during a restore ends the loop with an error. The entry is delivered again later.
    if (!nats.isClosed()) throw error;
  }
}
