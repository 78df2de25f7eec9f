/**
 * Records outcomes and progress for `MongoQueue`. Every write is fenced by the job's id, claim number and bucket. The
 * successes of simple jobs are written without reading the jobs. Everything else goes through the shared rules.
 */
import type { AnyBulkWriteOperation, Filter } from 'mongodb';
import type { ExchangeAnswer, ExchangeRequest, Settlement } from '../../../store/queue/exchange.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { afterOutcome } from '../../../store/rules/outcomes.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import { fewAtATime, tolerate, writeInParts } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument, JobHead } from '../documents.js';
import { CODE } from '../faults.js';
import { type ChangedJob, changeJobs, type JobRule, LOCK_WAIT_MS, readHeads } from '../jobs/change-jobs.js';
import { HELD_CHECK_MS } from '../jobs/held-jobs.js';
import { newRevision } from '../jobs/job-document.js';
import { dropSucceeded } from '../jobs/superseded-jobs.js';
import { keptSeats } from '../limits/job-fields.js';
import { handOver } from './successors.js';

/** With `wait`, a job that a transaction holds is tried this many times. */
const WAIT_ROUNDS = 8;

/**
 * A job without steps that supersedes no other job, and keeps no seat for an earlier handler. For such a job, `SUCCESS`
 * and `ENDED` have the effect of `afterOutcome` and `updateOf`.
 */
const SIMPLE = {
  versionMark: 0,
  debounceKey: { $exists: false },
  'seats.keptUntil': { $exists: false },
} as const;
const SUCCESS = { status: 'succeeded', pauseRequested: false } as const;
const ENDED = {
  bucketId: true,
  claimToken: true,
  heldKey: true,
  liveScheduleId: true,
  error: true,
  outageSince: true,
  limits: true,
  seats: true,
} as const;

export type Settled = Pick<ExchangeAnswer, 'recorded' | 'skipped' | 'lost' | 'spawned' | 'undoing'>;

export async function settle(database: Database, request: ExchangeRequest): Promise<Settled> {
  const { bucket, wait } = request;
  let held = await database.held.among([...request.settle, ...request.progress].map(({ id }) => id));
  const successes = request.settle.filter(
    ({ id, outcome, steps, keepPermitsMs, successor }) =>
      outcome === 'succeeded' && !steps && !successor && !keepPermitsMs && !held.has(id),
  );
  const endedAt = database.now;
  const { matchedCount, deletedCount } = await writeSuccesses(database, bucket.id, successes, endedAt);
  const isComplete = matchedCount + deletedCount === successes.length;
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
  const existing = new Map(jobs.map((job) => [job._id, job]));
  for (const { id, claimSeq, drop } of successes) {
    const job = existing.get(id);
    // The revision cannot show the success, because another write may have followed, such as a late outcome.
    const hasSucceeded = job?.status === 'succeeded' && String(job.claimSeq) === claimSeq;
    if (hasSucceeded && matchedCount > 0 && job.endedAt?.getTime() === endedAt.getTime()) recorded.add(id);
    // A job that keeps no history leaves no sign of who deleted it. If none was deleted here, the missing ones were lost.
    if (!job && drop && deletedCount > 0) recorded.add(id);
  }

  const rule: JobRule = (job, now) => {
    const [outcome, report] = [outcomes.get(job._id), reports.get(job._id)];
    if (!isHeld(job, (outcome ?? report)?.claimSeq ?? '') || job.bucketId !== bucket.id) return undefined;
    return outcome ? outcomeChange(job, outcome, now) : { state: { ...job, progress: report?.value } };
  };
  const changed: ChangedJob[] = [];
  for (let round = 1, left = jobs; ; round += 1) {
    const free = left.filter(({ _id }) => !held.has(_id));
    const result = await writeOutcomes(database, free, rule, outcomes);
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

async function writeOutcomes(
  database: Database,
  jobs: readonly JobHead[],
  rule: JobRule,
  outcomes: ReadonlyMap<string, Settlement>,
): ReturnType<typeof handOver> {
  const others = jobs.filter(({ _id }) => !outcomes.get(_id)?.successor);
  const continuing = jobs.flatMap((job) => {
    const successor = outcomes.get(job._id)?.successor;
    return successor ? { job, successor } : [];
  });
  const results = [
    await changeJobs(database, others, rule),
    ...(await fewAtATime(continuing, ({ job, successor }) => handOver(database, job, rule, successor))),
  ];
  return {
    changed: results.flatMap(({ changed }) => changed),
    locked: results.flatMap(({ locked }) => locked),
  };
}

/** Returns the change that an outcome makes to a job whose claim is held. */
export function outcomeChange(job: JobHead, settlement: Settlement, now: Date): ReturnType<JobRule> {
  const change = afterOutcome(job, settlement, now, job.firstTimer);
  return { ...change, fields: keptSeats(job, settlement.keepPermitsMs, now) };
}

/**
 * Writes the successes of simple jobs, usually with one command. Jobs that get the same values share one update, which
 * costs the server far less. After a time limit the counts are unknown, and are returned as `Infinity`.
 */
async function writeSuccesses(
  database: Database,
  bucketId: string,
  successes: readonly Settlement[],
  endedAt: Date,
) {
  const { jobs, held } = database;
  const revision = newRevision();
  const counts = { matchedCount: 0, deletedCount: 0 };
  const filterOf = (group: readonly Settlement[]): Filter<JobDocument> => {
    const { claimSeq, drop, ranMs } = group[0] as Settlement;
    const ids = group.map(({ id }) => id);
    const fence = { _id: { $in: ids }, claimSeq: Number(claimSeq), bucketId, ...SIMPLE };
    // A scheduled job is left to `dropSucceeded`, because its schedule must learn of the success.
    return drop
      ? { ...fence, scheduleId: { $exists: false } }
      : { ...fence, begunAt: { $exists: ranMs === undefined } };
  };
  const operationOf = (group: readonly Settlement[]): AnyBulkWriteOperation<JobDocument> => {
    const { drop, ranMs, result, progress } = group[0] as Settlement;
    if (drop) return { deleteMany: { filter: filterOf(group), hint: '_id_' } };
    const begunAt = ranMs === undefined ? undefined : new Date(endedAt.getTime() - Math.round(ranMs));
    const $set = { ...SUCCESS, endedAt, begunAt, result, progress, revision };
    const update = { $set, $unset: ENDED, ...(begunAt && { $inc: { executions: 1 } }) };
    return { updateMany: { filter: filterOf(group), update, hint: '_id_' } };
  };
  const { locked } = await writeInParts(successes, async (part) => {
    const groups = [...Map.groupBy(part, valuesOf).values()];
    const options = { ordered: false, maxTimeMS: LOCK_WAIT_MS + part.length };
    const result = await tolerate(CODE.timeLimit, jobs.bulkWrite(groups.map(operationOf), options));
    counts.matchedCount += result?.matchedCount ?? Infinity;
    counts.deletedCount += result?.deletedCount ?? Infinity;
    if (result) return [];
    await Promise.all([database.awaitMajority(), held.noteWait()]);
    const ids = part.map(({ id }) => id).filter((id) => !held.ids.has(id));
    const missing = new Set(await jobs.distinct('_id', { _id: { $in: ids }, bucketId, ...SIMPLE }));
    return groups.flatMap((group) =>
      group.filter(({ id }) => missing.has(id)).sort((a, b) => (a.id < b.id ? -1 : 1)),
    );
  });
  for (const { id } of locked) held.ids.add(id);
  return counts;
}

function valuesOf({ claimSeq, drop, ranMs, progress, result }: Settlement): string {
  return drop ? claimSeq : `${claimSeq} ${ranMs && Math.round(ranMs)}\n${progress}\n${result}`;
}
