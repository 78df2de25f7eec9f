/**
 * Changes jobs by the shared rules: it takes jobs that were read, lets a rule decide, and writes each result if the job
 * is still unchanged. Outcomes, rescues and actions such as cancel all go through this file. It takes no lock, and it
 * waits only briefly for a job that an open transaction holds.
 */
import type { AnyBulkWriteOperation, ClientSession, Collection } from 'mongodb';
import { failureJobOf } from '../../../store/rules/failure-job.js';
import { isLive } from '../../../store/rules/job-state.js';
import { isLockTimeout } from '../../../store/faults/store-fault.js';
import { newId } from '../../../support/randomness.js';
import { fewAtATime, findByIds, writeInParts } from '../commands.js';
import type { Database } from '../database.js';
import type { ExecutionDocument, FailureHandlerDocument, JobDocument, JobHead } from '../documents.js';
import { CODE, codeOf, unconfirmedErrorsOf, writeErrorsOf } from '../faults.js';
import {
  type DocumentChange,
  enqueuedJobOf,
  HEAD,
  newJobDocument,
  newRevision,
  unchangedFilterOf,
  updateOf,
} from './job-document.js';

/** How long a write waits for a job that an open transaction holds. */
export const LOCK_WAIT_MS = 500;
/** After this many held jobs of one write, the other jobs get only the short wait, so that the request ends in time. */
const MAX_AWAITED_JOBS = 100;
export const SHORT_LOCK_WAIT_MS = 50;
/** A job that keeps changing between the read and the write is reported as `locked` after this many attempts. */
export const MAX_ATTEMPTS = 20;
/** A job keeps this many closed executions in its own document, so that the document cannot grow without bound. */
const MAX_CLOSED = 20;

/** Returns the change for a job, or `undefined` to leave it. It is called again if the job has changed since it was read. */
export type JobRule = (job: JobHead, now: Date) => DocumentChange | undefined;

export interface ChangedJob {
  readonly before: JobHead;
  readonly change: DocumentChange;
  /** The job for the failure handler, if the change has moved the job to the dead letter. */
  readonly failureJob?: JobDocument | undefined;
}

/** A job that is in none of the lists was left by the rule, or no longer exists. */
export interface ChangeResult {
  readonly changed: ChangedJob[];
  /** The jobs that an open transaction holds. */
  readonly locked: JobHead[];
  /** The jobs whose change a unique index has refused, and the redriven jobs whose business key another job holds. */
  readonly refused: JobHead[];
}

type Verdict = ChangedJob | 'outdated' | 'locked' | 'refused';

export function readHeads(
  database: Database,
  ids: readonly string[],
  session?: ClientSession,
): Promise<JobHead[]> {
  return findByIds(database.jobs, ids, { projection: HEAD, session });
}

/** Applies the rule to each job. Each job changes atomically, but the list does not: after an error, some jobs may have changed. */
export async function changeJobs(
  database: Database,
  jobs: readonly JobHead[],
  rule: JobRule,
  lockWaitMs = LOCK_WAIT_MS,
): Promise<ChangeResult> {
  const result: ChangeResult = { changed: [], locked: [], refused: [] };
  let left = jobs;
  for (let attempt = 1; left.length > 0; attempt += 1) {
    const { now } = database;
    const planned = left.flatMap((before) => {
      const change = rule(before, now);
      return change ? [{ before, change }] : [];
    });
    const outdated: string[] = [];
    for (const [{ before }, verdict] of await write(database, planned, lockWaitMs)) {
      if (typeof verdict !== 'string') result.changed.push(verdict);
      else if (verdict === 'outdated' && attempt < MAX_ATTEMPTS) outdated.push(before._id);
      else result[verdict === 'refused' ? 'refused' : 'locked'].push(before);
    }
    left = await readHeads(database, outdated);
  }
  const closing = result.changed.filter(({ change }) => change.execution);
  // A failure does no harm here, because the job's next execution tries again.
  await fewAtATime(closing, ({ before }) => moveOldExecutions(database, before).catch(() => undefined));
  // A busy server exceeds a short wait too, although no transaction holds the job.
  const doubted = lockWaitMs < LOCK_WAIT_MS ? result.locked.map(({ _id }) => _id) : [];
  if (doubted.length === 0 || (await database.held.isAnyHeld(doubted))) return result;
  const { changed, locked, refused } = await changeJobs(database, result.locked, rule);
  return { changed: [...result.changed, ...changed], locked, refused: [...result.refused, ...refused] };
}

/**
 * Writes one change inside a transaction, with the job for the failure handler if the job fails. Returns `undefined` if
 * the job has changed since it was read. A unique index that refuses the change aborts the transaction.
 */
export async function changeWithin(
  database: Database,
  session: ClientSession,
  { before, change }: ChangedJob,
): Promise<ChangedJob | undefined> {
  const { _id, revision } = before;
  const update = updateOf(before, change, newRevision(), database.now);
  if ((await database.jobs.updateOne({ _id, revision }, update, { session })).matchedCount === 0)
    return undefined;
  const handler =
    fails({ before, change }) && (await failureHandlers(database).findOne({ _id: before.name }, { session }));
  const job = handler && (await database.jobs.findOne({ _id }, { session }));
  if (!handler || !job) return { before, change };
  const failureJob = newJobDocument(
    failureJobOf(enqueuedJobOf(job), job, newId(), handler.lane),
    database.now,
  );
  await database.jobs.insertOne(failureJob, { session });
  return { before, change, failureJob };
}

/** Writes changes that fail no job, inside a transaction in which the caller has seen that the jobs are unchanged. */
export async function updateAllWithin(
  database: Database,
  session: ClientSession,
  planned: readonly ChangedJob[],
): Promise<void> {
  const revision = newRevision();
  const operations = planned.map(({ before, change }) => ({
    updateOne: { filter: { _id: before._id }, update: updateOf(before, change, revision, database.now) },
  }));
  if (operations.length > 0) await database.jobs.bulkWrite(operations, { session });
}

async function write(
  database: Database,
  planned: readonly ChangedJob[],
  lockWaitMs: number,
): Promise<Map<ChangedJob, Verdict>> {
  const names = [...new Set(planned.filter(fails).map(({ before }) => before.name))];
  const handled =
    names.length > 0 ? await failureHandlers(database).distinct('_id', { _id: { $in: names } }) : [];
  const needsTransaction = (one: ChangedJob): boolean => fails(one) && handled.includes(one.before.name);
  const [verdicts, others] = await Promise.all([
    writeTogether(
      database,
      planned.filter((one) => !needsTransaction(one)),
      lockWaitMs,
    ),
    fewAtATime(
      planned.filter(needsTransaction),
      async (one) => [one, await writeFailure(database, one)] as const,
    ),
  ]);
  return new Map([...verdicts, ...others]);
}

async function writeFailure(database: Database, planned: ChangedJob): Promise<Verdict> {
  try {
    const work = (session: ClientSession): Promise<ChangedJob | undefined> =>
      changeWithin(database, session, planned);
    return (await database.transaction(work, LOCK_WAIT_MS)) ?? 'outdated';
  } catch (error) {
    if (isLockTimeout(error)) return 'locked';
    throw error;
  }
}

/** Writes the changes with few commands. Each job is only tried alone if transactions seem to hold several of them. */
async function writeTogether(
  database: Database,
  planned: readonly ChangedJob[],
  lockWaitMs: number,
): Promise<Map<ChangedJob, Verdict>> {
  const revision = newRevision();
  const verdicts = new Map<ChangedJob, Verdict>();
  const send = async (part: readonly ChangedJob[], waitMs = lockWaitMs): Promise<ChangedJob[]> => {
    for (const [one, verdict] of await writeOnce(database, part, waitMs, revision))
      verdicts.set(one, verdict);
    return part.filter((one) => verdicts.get(one) === 'locked');
  };
  const { locked, left } = await writeInParts(planned, send);
  await fewAtATime(left, async (one) => {
    locked.push(...(await send([one], locked.length < MAX_AWAITED_JOBS ? lockWaitMs : SHORT_LOCK_WAIT_MS)));
  });
  return verdicts;
}

/** Sends one command. The jobs that its time limit leaves unwritten are reported as `locked`. */
async function writeOnce(
  database: Database,
  planned: readonly ChangedJob[],
  lockWaitMs: number,
  revision: string,
): Promise<[ChangedJob, Verdict][]> {
  // A bulk write only counts its matches. To learn which jobs did not match, each update is an upsert whose insert
  // always fails, because it would change `_id`. The server reports such errors with their positions.
  const operations = planned.map(({ before, change }): AnyBulkWriteOperation<JobDocument> => {
    const update = { ...updateOf(before, change, revision, database.now), $setOnInsert: { _id: '' } };
    return { updateOne: { filter: unchangedFilterOf(before, change), update, upsert: true } };
  });
  const { election } = database;
  try {
    await database.jobs.bulkWrite(operations, { ordered: false, maxTimeMS: lockWaitMs + planned.length });
    return planned.map((one) => [one, one]);
  } catch (error) {
    // The read below would miss a change if another process has already changed the job again.
    const unconfirmed = unconfirmedErrorsOf(error, planned.length);
    const codes =
      unconfirmed && (await database.confirmWritesSince(election)) ? unconfirmed : writeErrorsOf(error);
    const isExpected = (code: number): boolean => code === CODE.immutableField || code === CODE.duplicateKey;
    if (codes && [...codes.values()].every(isExpected))
      return planned.map((one, index) => {
        const code = codes.get(index);
        return [one, code === undefined ? one : code === CODE.duplicateKey ? 'refused' : 'outdated'];
      });
    if (codeOf(error) !== CODE.timeLimit && ![...(codes?.values() ?? [])].includes(CODE.timeLimit))
      throw error;
  }
  await database.awaitMajority();
  const written = new Set(
    await database.jobs.distinct('_id', { _id: { $in: planned.map(({ before }) => before._id) }, revision }),
  );
  return planned.map((one) => [one, written.has(one.before._id) ? one : 'locked']);
}

/** Copies the older executions to their own collection, and only then removes them from the job. */
export async function moveOldExecutions(
  database: Database,
  { _id: jobId, closedCount = 0 }: JobHead,
): Promise<void> {
  if (closedCount < MAX_CLOSED) return;
  const job = await database.jobs.findOne({ _id: jobId }, { projection: { closed: 1, revision: 1 } });
  const { closed = [], revision } = job ?? {};
  const [old, kept] = [closed.slice(0, -2), closed.slice(-2)];
  if (old.length === 0) return;
  await database.collection<ExecutionDocument>('execution').bulkWrite(
    old.map((execution) => ({
      updateOne: {
        filter: { _id: `${jobId} ${execution.claimSeq}` },
        update: { $set: { ...execution, jobId } },
        upsert: true,
      },
    })),
  );
  const update = { $set: { closed: kept, closedCount: kept.length, revision: newRevision() } };
  // The write of a running job would make its transactional handler fail.
  await database.jobs.updateOne({ _id: jobId, revision, status: { $ne: 'running' } }, update, {
    maxTimeMS: LOCK_WAIT_MS,
  });
}

function fails({ before, change }: ChangedJob): boolean {
  return isLive(before) && change.state.status === 'failed';
}

export function failureHandlers(database: Database): Collection<FailureHandlerDocument> {
  return database.collection('failure_handler');
}
