/** Runs two schedules that are due each second through faults of their nodes and two elections. `mix.spec.ts` calls this file. */
import { expect } from '@jest/globals';
import { RECURRING_LEASE } from '../../../lib/store/schedules/schedule-store.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { type Store, type StoreConnection } from '../../../lib/store/store.js';
import { type ChaosFixture, SOON } from '../../chaos/chaos-fixture.js';
import { type WorkerProcess } from '../../chaos/worker-process.js';
import { until } from '../../support/until.js';
import { type MongoChaosStore, REQUESTS } from './mongo-chaos-store.js';

/** The schedules of `recurring-worker.mjs`. */
const SCHEDULE_IDS = ['cron', 'interval'];
const SECOND_MS = 1_000;
const PATIENCE_MS = 60_000;

export async function runSchedules(chaos: ChaosFixture, store: MongoChaosStore): Promise<void> {
  await chaos.database.query(
    'create table side_run (schedule text, planned timestamptz, previous timestamptz, job uuid, pid int)',
  );
  const start = (nodeId: string, url = store.url): WorkerProcess =>
    chaos.start(SOON, nodeId, { script: './recurring-worker.mjs', url });
  /** Waits until both schedules have run an occurrence that is not due yet. */
  const keepsFiring = async (): Promise<void> => {
    const query = 'select distinct schedule from side_run where planned > $1';
    const since = new Date();
    await until(async () => (await chaos.database.query(query, [since])).length === 2, PATIENCE_MS);
  };

  const road = await store.createRoad();
  try {
    const frozen = start('frozen', road.url);
    await keepsFiring();
    // The node freezes with an open transaction that holds a schedule. The commit arrives after others have taken over.
    const deliverCommit = await road.delay(REQUESTS.commit);
    road.swallow();
    frozen.kill('SIGSTOP');
    for (const nodeId of ['second', 'third']) start(nodeId);
    await keepsFiring();
    road.restore();
    await deliverCommit();
    frozen.kill('SIGCONT');
    await keepsFiring();

    const holder = await store.leaseHolder(RECURRING_LEASE);
    await chaos.workers.find(({ nodeId }) => holder.includes(nodeId))!.end();
    await keepsFiring();
    for (const elect of Object.values(store.elections)) {
      await elect();
      await keepsFiring();
    }
    for (const node of chaos.workers) node.kill('SIGTERM');
    await Promise.all(chaos.workers.map(({ exited }) => exited));
  } finally {
    await road.close();
  }
}

export async function expectEachOccurrenceOnce(chaos: ChaosFixture, store: MongoChaosStore): Promise<void> {
  const connection = await (store.options.store as Store).connect(standaloneContext());
  try {
    await connection.open();
    const jobIds = await Promise.all(SCHEDULE_IDS.map((id) => checkSchedule(chaos, connection, id)));
    const { jobs } = await connection.jobs.find({}, { limit: 10_000 });
    expect(jobs.map(({ id }) => id).sort()).toEqual(jobIds.flat().sort());
  } finally {
    await connection.close();
    await connection.disconnect?.();
  }
  const events = chaos.workers.flatMap((node) => node.events);
  expect(events.filter(({ event }) => event === 'unhandledRejection')).toEqual([]);
}

/** Returns the ids of the schedule's jobs. */
async function checkSchedule(
  { database }: ChaosFixture,
  { schedules }: StoreConnection,
  scheduleId: string,
): Promise<string[]> {
  const occurrences = (await schedules.occurrences({ scheduleId, limit: 2_000 })).toReversed();
  // A busy machine can miss occurrences, but each of them must then be recorded as missed.
  const times = occurrences.flatMap(({ scheduledFor, count }) =>
    Array.from({ length: count }, (_, index) => scheduledFor.getTime() + index * SECOND_MS),
  );
  expect(times).toEqual(times.map((_, index) => times[0]! + index * SECOND_MS));

  const rows = await database.query<{ planned: Date; job: string }>(
    'select distinct planned, job from side_run where schedule = $1',
    [scheduleId],
  );
  const runs = rows.map(({ planned, job }) => `${planned.getTime()} ${job}`);
  const enqueued = occurrences.filter(({ outcome }) => outcome === 'enqueued');
  const asRuns = (list: typeof enqueued): string[] =>
    list.map(({ scheduledFor, jobId }) => `${scheduledFor.getTime()} ${jobId}`);
  expect(asRuns(enqueued)).toEqual(expect.arrayContaining(runs));
  expect(runs).toEqual(
    expect.arrayContaining(asRuns(enqueued.filter(({ jobStatus }) => jobStatus !== 'pending'))),
  );
  return enqueued.map(({ jobId }) => jobId!);
}
