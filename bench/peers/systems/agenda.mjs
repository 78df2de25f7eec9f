/**
 * Agenda, which keeps finished jobs. In the mode `default` it locks the whole backlog before it starts a job. The mode
 * `tuned` locks 200 jobs at a time and polls five times a second. An idle Agenda is woken through a change stream.
 */
import { MongoBackend, MongoChangeStreamNotificationChannel } from '@agendajs/mongo-backend';
import { Agenda } from 'agenda';
import { MongoClient } from 'mongodb';
import { mongoStorage } from '../mongo-storage.mjs';

const NAME = 'noop';
const TUNED = { processEvery: 200, lockLimit: 200, defaultLockLimit: 200 };

/** Agenda does not clear the timer with which it watches the lock of a job. */
export const leavesTimers = true;

export async function open({ url, mode, slots, mostlyIdle, handler }) {
  const client = await MongoClient.connect(url);
  const agenda = new Agenda({
    backend: new MongoBackend({ mongo: client.db() }),
    maxConcurrency: slots,
    defaultConcurrency: slots,
    ...(mode === 'tuned' && TUNED),
    ...(mostlyIdle && { notificationChannel: new MongoChangeStreamNotificationChannel({ db: client.db() }) }),
  });
  // `stop` does not wait for a poll that is in flight.
  agenda.on('error', (error) => error.name === 'MongoClientClosedError' || console.error(error));
  if (handler) agenda.define(NAME, async (job) => void (await handler(job.attrs.data)));
  await agenda.ready;
  if (handler) await agenda.start();
  return {
    agenda,
    enqueue: (data) => agenda.now(NAME, data),
    async close() {
      await agenda.stop();
      await client.close();
    },
  };
}

export async function storage({ url, mode }) {
  const collections = await mongoStorage(url, {
    jobs: 'agendaJobs',
    unfinished: [{ lastFinishedAt: null }],
    succeeded: { lastFinishedAt: { $ne: null }, failedAt: null },
  });
  const queue = await open({ url, mode });
  await queue.enqueue({});
  await queue.close();
  const job = await collections.jobs.findOneAndDelete({}, { projection: { _id: 0 } });
  return {
    ...collections,
    async fill(jobs) {
      await collections.insert(jobs, (n) => ({ ...job, data: { n }, nextRunAt: new Date() }));
      await collections.settle();
    },
  };
}
