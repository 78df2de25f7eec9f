/**
 * Implements `TestSupport` for MongoDB, so that the tester of `manualRatchet` can clean up after a test. The cleanup
 * ignores the offset of `travel`, so it recognizes data from after a move of the clock by its future time.
 */
import type { ClientSession, Filter } from 'mongodb';
import { ageMs } from '../../store/rules/nodes.js';
import type { TestSupport, TestTraces } from '../../store/upkeep/test-support.js';
import { filterOfNode } from './cluster/node-documents.js';
import type { CollectionName } from './collections.js';
import type { Database } from './database.js';
import type { NodeDocument } from './documents.js';
import { keysOf } from './insert/stored-keys.js';
import { deleteDetails } from './jobs/delete-jobs.js';
import { newRevision } from './jobs/job-document.js';
import { limitKeyId } from './limits/job-fields.js';
import { markStale } from './limits/key-queues.js';
import { hintsOf, type LimitKeyDocument, limitKeysOf } from './limits/limit-documents.js';
import {
  historyOf,
  occurrencesOf,
  schedulesOf,
  scheduleUpdate,
  waitingOf,
} from './schedules/schedule-documents.js';
import { batchesOf, identityOf, inboxesOf, signalsOf } from './steps/step-documents.js';

const ERASED: readonly CollectionName[] = [
  'job',
  'execution',
  'log',
  'step',
  'stream',
  'key',
  'signal',
  'inbox',
  'batch',
  'key_queue',
];

export function mongoTestSupport(database: Database): TestSupport {
  const run = <Result>(work: (now: Date) => Promise<Result>): Promise<Result> =>
    database.request('app', async () => work(await realNow(database)));
  return {
    // MongoDB needs no partitions for future days.
    prepare: () => Promise.resolve(),
    erase: (traces) => database.request('app', () => erase(database, traces)),
    keepPermits: ({ id, claimSeq, permits = [] }, bucketId, forMs) =>
      database.request('app', async () => {
        const keptUntil = new Date(database.now.getTime() + forMs);
        const claim = { no: `${id} ${claimSeq} kept`, claimSeq: Number(claimSeq), bucketId, keptUntil };
        const seats = permits.map((permit) => ({
          permit: limitKeyId(permit),
          rateKey: permit.rateKey,
          ...claim,
        }));
        await database.jobs.updateOne(
          { _id: id, 'seats.claimSeq': { $ne: claim.claimSeq } },
          { $push: { seats: { $each: seats } }, $set: { revision: newRevision() } },
        );
      }),
    rewindSignals: (signals) =>
      run(async (now) => {
        const future = { identity: { $in: signals.map(identityOf) }, at: { $gt: now } };
        await signalsOf(database).updateMany(future, { $set: { at: now } });
      }),
    holdSchedules: (node, ids) =>
      run(async (now) => {
        await database.nodes.updateOne(filterOfNode(node), { $set: { schedules: ids, heartbeatAt: now } });
        for (const { _id: nodeId, schedules } of await liveNodes(database, now)) {
          const scheduleId = schedules?.find((id) => ids.includes(id));
          if (scheduleId !== undefined && nodeId !== node.id) return { nodeId, scheduleId };
        }
        return undefined;
      }),
    rewindSchedules: (plans, ownJobIds) =>
      run(async (now) => {
        const live = await liveNodes(database, now);
        const free = plans.filter(
          ({ id }) => !live.some(({ graceMs, schedules }) => !graceMs && schedules?.includes(id)),
        );
        for (const plan of free)
          await database.transaction((session) => rewindSchedule(database, session, plan));
        const jobIds = await database.jobs.distinct('_id', {
          liveScheduleId: { $in: plans.map(({ id }) => id) },
          $or: [
            { _id: { $in: ownJobIds } },
            {
              liveScheduleId: { $in: free.map(({ id }) => id) },
              createdAt: { $gt: await realNow(database) },
            },
          ],
          $nor: [{ status: 'running', node: { $in: live.map(({ _id }) => _id) } }],
        });
        await erase(database, { jobIds });
      }),
  };
}

/** Asks the server, because the estimate of its clock can be slightly early, and the present must not count as the future. */
async function realNow(database: Database): Promise<Date> {
  return (await database.readClock())['localTime'] as Date;
}

async function liveNodes(database: Database, now: Date): Promise<NodeDocument[]> {
  const nodes = await database.nodes.find({}, { projection: { profile: 0, vitals: 0 } }).toArray();
  return nodes.filter(
    ({ heartbeatAt, graceMs = 0 }) => ageMs(heartbeatAt, now) < Math.max(graceMs, database.context.graceMs),
  );
}

async function rewindSchedule(
  database: Database,
  session: ClientSession,
  plan: { readonly id: string; readonly nextAt: Date | undefined },
): Promise<void> {
  const schedule = await schedulesOf(database).findOne({ _id: plan.id }, { session });
  if (!schedule) return;
  // The time is read after the snapshot has begun, so that all that a real node has fired lies in the past.
  const now = await realNow(database);
  const occurrences = occurrencesOf(database);
  await occurrences.deleteMany({ ...historyOf(schedule), decidedAt: { $gt: now } }, { session });
  const waiting = (await occurrences.countDocuments(waitingOf(schedule), { session })) || undefined;
  let { nextAt, lastAt } = schedule;
  const hasEnded = !nextAt && schedule.until !== undefined && !schedule.paused;
  if (plan.nextAt && (hasEnded || (nextAt && nextAt > plan.nextAt))) nextAt = plan.nextAt;
  if (lastAt && lastAt > now) {
    const ran = { ...historyOf(schedule, undefined, now), outcome: 'enqueued' } as const;
    lastAt = (await occurrences.findOne(ran, { sort: { _id: -1 }, session }))?._id.at;
  }
  const lastSucceeded = (schedule.lastSucceeded ?? now) > now ? undefined : schedule.lastSucceeded;
  const laterRuns = schedule.laterRuns?.filter(({ at }) => at <= now);
  const update = scheduleUpdate({ nextAt, lastAt, waiting, lastSucceeded, laterRuns });
  await schedulesOf(database).updateOne({ _id: plan.id }, update, { session });
}

async function erase(database: Database, traces: Partial<TestTraces> | 'all'): Promise<void> {
  if (traces === 'all') {
    await Promise.all(ERASED.map((name) => database.collection(name).deleteMany({})));
    await resetLimitKeys(database, {});
    return;
  }
  const { jobIds = [], signals = [], inboxes = [], batchIds = [], limitKeys = [] } = traces;
  for (let ids = jobIds; ids.length > 0;) {
    const given = { $in: ids };
    // A deleted job may have blocked its key queue, which then has no hint.
    const queues = await database.jobs.distinct('keyQueue', { _id: given, keyQueue: { $exists: true } });
    await database.jobs.deleteMany({ _id: given });
    await markStale(database, new Map(queues.map((id = '') => [id, undefined])));
    await Promise.all([
      deleteDetails(database, ids),
      keysOf(database).deleteMany({ jobId: given }),
      batchesOf(database).deleteMany({ parentId: given }),
    ]);
    ids = await database.jobs.distinct('_id', { parentId: given });
  }
  if (signals.length > 0)
    await signalsOf(database).deleteMany({ identity: { $in: signals.map(identityOf) } });
  if (inboxes.length > 0) await inboxesOf(database).deleteMany({ inbox: { $in: inboxes } });
  if (batchIds.length > 0) await batchesOf(database).deleteMany({ _id: { $in: batchIds } });
  if (limitKeys.length > 0) await resetLimitKeys(database, { _id: { $in: limitKeys.map(limitKeyId) } });
  // A hint may describe a deleted job, or a time after a move of the clock.
  await hintsOf(database).updateMany(
    {},
    { $set: { isStale: true, revision: newRevision() }, $unset: { served: true } },
  );
}

async function resetLimitKeys(database: Database, filter: Filter<LimitKeyDocument>): Promise<void> {
  const $unset = { starts: true, costs: true, wait: true, heldUntilMs: true, breaker: true } as const;
  await limitKeysOf(database).updateMany(filter, { $unset, $set: { revision: newRevision() } });
}
