/**
 * Records outcomes and progress for `MongoQueue`. Every write is fenced by the job's id, claim number and bucket. The
 * successes of simple jobs are written without reading the jobs. Everything else goes through the shared rules.
 */
import type { AnyBulkWriteOperation } from 'mongodb';
import type { ExchangeAnswer, ExchangeRequest, Settlement } from '../../../store/queue/exchange.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { afterOutcome } from '../../../store/rules/outcomes.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';
import type { JobDocument, JobHead } from '../documents.js';
import { CODE, codeOf } from '../faults.js';
import { type ChangedJob, changeJobs, type JobRule, LOCK_WAIT_MS, readHeads } from '../jobs/change-jobs.js';
import { HELD_CHECK_MS } from '../jobs/held-jobs.js';
import { newRevision } from '../jobs/job-document.js';
import { dropSucceeded } from '../jobs/superseded-jobs.js';
import { keptSeats } from '../limits/job-fields.js';

/** With `wait`, a job that a transaction holds is tried this many times. */
const WAIT_ROUNDS = 8;

/** A job without steps or limits. For such a job, `SUCCESS` and `ENDED` have the effect of `afterOutcome` and `updateOf`. */
const SIMPLE = { versionMark: 0, limits: { $exists: false } } as const;
const SUCCESS = { status: 'succeeded', pauseRequested: false } as const;
const ENDED = {
  bucketId: true,
  claimToken: true,
  heldKey: true,
  liveScheduleId: true,
  error: true,
  outageSince: true,
} as const;

export type Settled = Pick<ExchangeAnswer, 'recorded' | 'skipped' | 'lost' | 'spawned' | 'undoing'>;

export async function settle(database: Database, request: ExchangeRequest): Promise<Settled> {
  const { bucket, wait } = request;
  const revision = newRevision();
  let held = await database.held.among([...request.settle, ...request.progress].map(({ id }) => id));
  const successes = request.settle.filter(
    ({ id, outcome, steps }) => outcome === 'succeeded' && !steps && !held.has(id),
  );
  const { isComplete, deletedCount } = await writeSuccesses(database, bucket.id, successes, revision);
  // The write may have waited for a job that only now is known to be held.
  if (!isComplete) for (const id of await database.held.among(successes.map(({ id }) => id))) held.add(id);
  const recorded = new Set(isComplete ? successes.map(({ id }) => id) : []);
  const outcomes = new Map(request.settle.filter(({ id }) => !recorded.has(id)).map((one) => [one.id, one]));
  const reports = new Map(
    request.progress.filter(({ id }) => !recorded.has(id) && !outcomes.has(id)).map((one) => [one.id, one]),
  );
  const ids = [...outcomes.keys(), ...reports.keys()];
  if (ids.length === 0) return { recorded: [...recorded], skipped: [], lost: [], spawned: [] };

  const jobs = await readHeads(database, ids);
  for (const job of jobs) if (job.revision === revision) recorded.add(job._id);
  // A job that keeps no history leaves no sign of who deleted it. If none was deleted here, the missing ones were lost.
  const existing = new Set(jobs.map(({ _id }) => _id));
  for (const { id, drop } of successes) if (drop && deletedCount > 0 && !existing.has(id)) recorded.add(id);

  const rule: JobRule = (job, now) => {
    const [outcome, report] = [outcomes.get(job._id), reports.get(job._id)];
    if (!isHeld(job, (outcome ?? report)?.claimSeq ?? '') || job.bucketId !== bucket.id) return undefined;
    return outcome ? outcomeChange(job, outcome, now) : { state: { ...job, progress: report?.value } };
  };
  const changed: ChangedJob[] = [];
  for (let round = 1, left = jobs; ; round += 1) {
    const free = left.filter(({ _id }) => !held.has(_id));
    const result = await changeJobs(database, free, rule);
    changed.push(...result.changed);
    for (const { _id } of result.locked) held.add(_id);
    if (result.locked.length > 0) await database.held.noteWait([...held]);
    left = left.filter(({ _id }) => held.has(_id));
    if (!wait || left.length === 0 || round === WAIT_ROUNDS) break;
    await sleep(realTime, HELD_CHECK_MS);
    held = await database.held.among([...held]);
  }
  const settled = changed.filter(({ before }) => outcomes.has(before._id));
  const dropped = settled.flatMap(({ before, change }) =>
    change.state.status === 'succeeded' && outcomes.get(before._id)?.drop ? before : [],
  );
  await dropSucceeded(database, dropped);

  for (const { before } of settled) recorded.add(before._id);
  const served = new Set([...recorded, ...changed.map(({ before }) => before._id), ...held]);
  const undoing = settled
    .filter(({ change }) => change.undoCause !== undefined)
    .map(({ before }) => before._id);
  return {
    recorded: [...recorded],
    skipped: [...held].filter((id) => outcomes.has(id) && !recorded.has(id)),
    lost: ids.filter((id) => !served.has(id)),
    spawned: settled.flatMap(({ failureJob: job }) =>
      job ? { lane: job.lane, priority: job.priority } : [],
    ),
    ...(undoing.length > 0 && { undoing }),
  };
}

/** Returns the change that an outcome makes to a job whose claim is held. */
export function outcomeChange(job: JobHead, settlement: Settlement, now: Date): ReturnType<JobRule> {
  const change = afterOutcome(job, settlement, now, job.firstTimer);
  return { ...change, fields: keptSeats(job, settlement.keepPermitsMs, now) };
}

/** Writes the successes of simple jobs with one command. Jobs that get the same values share one update, which costs the server far less. */
async function writeSuccesses(
  database: Database,
  bucketId: string,
  successes: readonly Settlement[],
  revision: string,
) {
  if (successes.length === 0) return { isComplete: true, deletedCount: 0 };
  const groups = new Map<string, { readonly first: Settlement; readonly ids: string[] }>();
  for (const one of successes) {
    const key = one.drop
      ? one.claimSeq
      : `${one.claimSeq} ${one.ranMs && Math.round(one.ranMs)}\n${one.progress}\n${one.result}`;
    const group = groups.get(key) ?? { first: one, ids: [] };
    group.ids.push(one.id);
    groups.set(key, group);
  }
  const endedAt = database.now;
  const operations = [...groups.values()].map(({ first, ids }): AnyBulkWriteOperation<JobDocument> => {
    const { claimSeq, drop, ranMs, result, progress } = first;
    const fence = { _id: { $in: ids }, claimSeq: Number(claimSeq), bucketId, ...SIMPLE };
    // A scheduled job is left to `dropSucceeded`, because its schedule must learn of the success.
    if (drop) return { deleteMany: { filter: { ...fence, scheduleId: { $exists: false } }, hint: '_id_' } };
    const begunAt = ranMs === undefined ? undefined : new Date(endedAt.getTime() - Math.round(ranMs));
    const $set = { ...SUCCESS, endedAt, begunAt, result, progress, revision };
    const update = { $set, $unset: ENDED, ...(begunAt && { $inc: { executions: 1 } }) };
    return { updateMany: { filter: { ...fence, begunAt: { $exists: !begunAt } }, update, hint: '_id_' } };
  });
  try {
    const options = { ordered: false, maxTimeMS: LOCK_WAIT_MS + successes.length };
    const { matchedCount, deletedCount } = await database.jobs.bulkWrite(operations, options);
    return { isComplete: matchedCount + deletedCount === successes.length, deletedCount };
  } catch (error) {
    if (codeOf(error) !== CODE.timeLimit) throw error;
    await Promise.all([database.awaitMajority(), database.held.noteWait()]);
    return { isComplete: false, deletedCount: Infinity };
  }
}
