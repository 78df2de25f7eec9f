/**
 * Applies the rules of store/rules/dormancy.ts on MongoDB. `MongoSchedules` calls this file, and so does each change of the
 * nodes. Nothing here needs a transaction: each write is a compare-and-set, and the next call completes an interrupted one.
 */
import { isDeepStrictEqual } from 'node:util';
import type { ClientSession, Filter } from 'mongodb';
import { withTenant } from '../../../jobs/values/job-extras.js';
import {
  actionAfterDeletion,
  declarationsOf,
  type DeclaringNode,
  isDeclared,
  needsHold,
  type ScheduleHold,
} from '../../../store/rules/dormancy.js';
import type { LeftJob } from '../../../store/schedules/schedule-store.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument, JobHead } from '../documents.js';
import { CODE } from '../faults.js';
import {
  type ChangedJob,
  changeJobs,
  changeWithin,
  type JobRule,
  LOCK_WAIT_MS,
} from '../jobs/change-jobs.js';
import { ruleOf } from '../jobs/action-rule.js';
import { HEAD } from '../jobs/job-document.js';
import { dormantSince, storedTimes, withRealTimes } from './dormant-document.js';
import { type ScheduleDocument, schedulesOf, scheduleUpdate } from './schedule-documents.js';

/** An update is repeated at most this often while nodes keep coming and going. Each of those nodes makes its own update. */
const MAX_ROUNDS = 5;
const JOBS_PER_WRITE = 500;
const BY_SCHEDULE = { projection: HEAD, hint: 'liveScheduleId', batchSize: JOBS_PER_WRITE };

export function readDeclaringNodes(
  database: Database,
): Promise<(DeclaringNode & { readonly handlers: readonly string[] })[]> {
  const projection = {
    schedules: 1,
    handlers: 1,
    state: 1,
    startedAt: 1,
    heartbeatAt: 1,
    graceMs: 1,
    hasUnsavedSchedules: 1,
  };
  return database.nodes.find({}, { projection }).toArray();
}

/**
 * Returns the schedules that a live node declares. A node that registers later wakes its schedules, and that write conflicts
 * with the caller's transaction.
 */
export async function declaredAmong(
  database: Database,
  schedules: readonly ScheduleDocument[],
): Promise<ScheduleDocument[]> {
  if (schedules.every(({ origin }) => origin !== 'annotation')) return [];
  const nodes = await readDeclaringNodes(database);
  return schedules.filter(({ _id: id, origin, removedAt }) =>
    isDeclared({ id, origin, removedAt }, nodes, database.now),
  );
}

/** Never rejects, because no node may fail to start or leave over this. The nodes repeat the update. */
export async function followNodes(database: Database): Promise<void> {
  await updateDormancy(database).catch(() => undefined);
}

/**
 * The nodes are read again after the writes, because a node may have registered meanwhile and found nothing to wake.
 */
export async function updateDormancy(database: Database, isSweep = false): Promise<void> {
  let applied: ReturnType<typeof declarationsOf> | undefined;
  for (let round = 0; round < MAX_ROUNDS; round += 1) {
    const schedules = await schedulesOf(database)
      .find(
        { origin: 'annotation', removedAt: { $exists: false } },
        { projection: { template: 0 }, batchSize: 10_000 },
      )
      .toArray();
    if (schedules.length === 0) return;
    const declarations = declarationsOf(await readDeclaringNodes(database), isSweep);
    if (isDeepStrictEqual(declarations, applied)) return;
    const { declared, mayMark } = declarations;
    const awake = schedules.filter(({ _id }) => declared.has(_id));
    const dormant = mayMark ? schedules.filter(({ _id }) => !declared.has(_id)) : [];
    const toWake = awake.filter(({ dormantAt }) => dormantAt);
    const toMark = dormant.filter((schedule) => schedule.nextAt ?? !dormantSince(schedule));
    let isWritten = true;
    for (const schedule of toWake) isWritten = (await mark(database, schedule, undefined)) && isWritten;
    for (const schedule of toMark)
      isWritten = (await mark(database, schedule, dormantSince(schedule) ?? database.now)) && isWritten;
    const resumed = await changeAll(database, { ...jobsOf(awake), scheduleHold: 'dormant' }, resuming);
    const held = await changeAll(
      database,
      { ...jobsOf(dormant), status: { $ne: 'paused' } },
      holding('dormant'),
    );
    if (toWake.length + toMark.length + resumed.length + held.length === 0) return;
    applied = isWritten ? declarations : undefined;
  }
}

/** Returns false if the schedule has changed since it was read. A schedule that a transaction holds is left for the next update. */
async function mark(
  database: Database,
  schedule: ScheduleDocument,
  dormantAt: Date | undefined,
): Promise<boolean> {
  const { _id, writes } = schedule;
  const update = scheduleUpdate({
    ...storedTimes(withRealTimes(schedule), dormantAt),
    ...(!dormantAt && { wokeAt: database.now }),
  });
  const writing = schedulesOf(database).updateOne({ _id, writes }, update, { maxTimeMS: LOCK_WAIT_MS });
  return (await tolerate(CODE.timeLimit, writing))?.matchedCount !== 0;
}

/** Holds the live jobs of schedules inside a transaction that deletes, removes or triggers those schedules. */
export async function holdJobsWithin(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
  hold: ScheduleHold,
  sparedJobIds: readonly string[] = [],
): Promise<void> {
  const filter = { ...jobsOf(schedules), _id: { $nin: sparedJobIds } };
  for (const before of await database.jobs.find(filter, { ...BY_SCHEDULE, session }).toArray()) {
    const change = holding(hold)(before, database.now);
    if (change) await changeWithin(database, session, { before, change });
  }
}

export async function cancelLeftJobs(database: Database, jobIds?: readonly string[]): Promise<LeftJob[]> {
  const scope = jobIds ? { _id: { $in: jobIds } } : { liveScheduleId: { $exists: true } };
  const filter = { ...scope, status: 'paused', scheduleHold: 'deleted' } as const;
  const rule: JobRule = (job, now) => {
    const action = actionAfterDeletion(job);
    const change = action && ruleOf(action)(job, now);
    return change && { ...change, fields: { ...change.fields, scheduleHold: undefined } };
  };
  const changed = await changeAll(database, filter, rule, jobIds && '_id_');
  return changed.map(({ before: { _id: id, name, lane, tenant }, change }) =>
    withTenant({ id, name, lane, ...(change.state.undo && { undoing: true as const }) }, tenant),
  );
}

const jobsOf = (schedules: readonly ScheduleDocument[]) => ({
  liveScheduleId: { $in: schedules.map(({ _id }) => _id) },
});

/** A deletion also marks the jobs that are paused already, so that they are canceled too. */
const holding =
  (scheduleHold: ScheduleHold): JobRule =>
  (job, now) => {
    const isMarkedOnly = scheduleHold === 'deleted' && (job.pauseRequested || job.status === 'paused');
    const change = needsHold(job) ? ruleOf({ kind: 'pause' })(job, now) : isMarkedOnly && { state: job };
    return change ? { ...change, fields: { scheduleHold } } : undefined;
  };

const resuming: JobRule = (job, now) =>
  job.scheduleHold === 'dormant'
    ? { ...(ruleOf({ kind: 'resume' })(job, now) ?? { state: job }), fields: { scheduleHold: undefined } }
    : undefined;

async function changeAll(
  database: Database,
  filter: Filter<JobDocument>,
  rule: JobRule,
  hint = BY_SCHEDULE.hint,
): Promise<ChangedJob[]> {
  const changed: ChangedJob[] = [];
  const jobs: JobHead[] = [];
  const write = async (): Promise<void> =>
    void changed.push(...(await changeJobs(database, jobs.splice(0), rule)).changed);
  for await (const job of database.jobs.find(filter, { ...BY_SCHEDULE, hint }))
    if (jobs.push(job) === JOBS_PER_WRITE) await write();
  await write();
  return changed;
}
