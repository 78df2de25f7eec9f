/**
 * Writes step records and waits for `mongoSteps`. Each write is one fenced update of the job, and is safe to repeat. Most
 * writes only append to the job's log, and those of many jobs share one `updateMany`. A write that needs the job's waits,
 * or that finds the log full, reads the job first. A large value is stored before the entry that points to it.
 */
import type { AnyBulkWriteOperation, ClientSession, Document } from 'mongodb';
import { STEPS_MARK } from '../../../jobs/definition/steps.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { compareBranches } from '../../../store/rules/waits.js';
import type { StepWrite, Unserved, WaitBranch } from '../../../store/steps/step-store.js';
import { isLockTimeout, StoreError } from '../../../store/faults/store-fault.js';
import { fewAtATime, findByIds, ownValue, tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { CODE } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { fenceOf, newRevision } from '../jobs/job-document.js';
import { firstTimerOf } from './job-changes.js';
import {
  type LogEntry,
  type StepDocument,
  stepId,
  stepsOf,
  type StoredBranch,
  type StoredRecord,
  topicOf,
} from './step-documents.js';
import { copyLogs, LOGGED_JOB } from './step-log.js';

/** A log of this size is moved out of the job, so that a step costs the same however many steps came before it. */
export const MAX_LOG_BYTES = 8_000;
const ENTRY_BYTES = 200;
/** A longer value is stored in a document of its own. */
const MAX_INLINE_LENGTH = 1_000;
/** The open waits are part of the job's document, which MongoDB limits to 16 MB. */
const MAX_BRANCH_BYTES = 6_000_000;
const MAX_EDIT_ATTEMPTS = 5;

/** A write whose records have been turned into entries of the log. */
export interface LogWrite extends Omit<StepWrite, 'records' | 'forget' | 'compensable'> {
  readonly entries: readonly LogEntry[];
}

/** Collects the large values of one request. */
export class LargeValues {
  readonly documents: StepDocument[] = [];

  /** Returns the fields with which a record holds this value, or points to it. */
  fieldsOf(
    jobId: string,
    value: string | undefined,
  ): Pick<StoredRecord, 'value' | 'valueId' | 'unloadedBytes'> {
    if (value === undefined || value.length <= MAX_INLINE_LENGTH) return { value };
    const valueId = stepId(jobId, 'value', newRevision());
    this.documents.push({ _id: valueId, value });
    return { valueId, unloadedBytes: Buffer.byteLength(value) };
  }
}

/** @param commit - The mark on which the records depend, if they belong to a transactional step. */
export function writeSteps(
  database: Database,
  writes: readonly StepWrite[],
  commit?: LogEntry['commit'],
): Promise<Unserved> {
  const { now } = database;
  const values = new LargeValues();
  const logWrites = writes.map(
    ({ records, forget = [], compensable = [], unawait = [], ...write }): LogWrite => {
      const puts = records.map(
        ({ name, no, kind, state, error, tries, failures, compensates, answerNo, ...record }) => ({
          name,
          put: {
            ...{ name, no, kind, state, error, tries, failures, compensates, answerNo },
            ...values.fieldsOf(write.id, record.value),
            ...(record.needsCommit && { commitClaim: Number(write.claimSeq), wroteRows: record.wroteRows }),
            beganAt: new Date(now.getTime() - Math.floor(record.tookMs ?? 0)),
            finishedAt: state === 'open' ? undefined : now,
          },
          commit,
        }),
      );
      const amends = compensable.map((name) => ({ name, amend: { compensates: true }, commit }));
      const entries = [...puts, ...amends, ...forget.map((name) => ({ name, commit }))];
      return { ...write, entries, unawait: [...unawait, ...forget] };
    },
  );
  return writeLogs(database, logWrites, values);
}

export async function writeLogs(
  database: Database,
  writes: readonly LogWrite[],
  values: LargeValues,
): Promise<Unserved> {
  const held = [...(await database.held.among(writes.map(({ id }) => id)))];
  const documents = values.documents.filter(({ _id }) => !held.some((jobId) => _id.startsWith(jobId)));
  if (documents.length > 0) await stepsOf(database).insertMany(documents);
  const free = writes.filter(({ id }) => !held.includes(id));
  const answer = await edit(database, await append(database, free));
  if (answer.skipped.length > 0) await database.held.noteWait(answer.skipped);
  // The values of a write that was certainly rejected would stay for ever if their job has been deleted.
  const unused = documents.filter(({ _id }) => answer.lost.some((jobId) => _id.startsWith(jobId)));
  if (unused.length > 0) {
    const kept = await database.jobs.distinct('_id', { _id: { $in: answer.lost } });
    const ids = unused.map(({ _id }) => _id).filter((id) => !kept.some((jobId) => id.startsWith(jobId)));
    await stepsOf(database).deleteMany({ _id: { $in: ids } });
  }
  return { ...answer, skipped: [...answer.skipped, ...held] };
}

/**
 * Writes the log of one job inside a transaction. Returns false if the claim is lost. The log is not moved out of the job,
 * because the next write outside a transaction does that.
 */
export async function writeLogWithin(
  database: Database,
  session: ClientSession,
  write: LogWrite,
  values: LargeValues,
): Promise<boolean> {
  const job = await database.jobs.findOne(fenceOf(write), { projection: { branches: 1 }, session });
  if (!job) return false;
  if (values.documents.length > 0) await stepsOf(database).insertMany(values.documents, { session });
  const fields = editedFields(write, job, newRevision(), database.now);
  await database.jobs.updateOne({ _id: write.id }, [{ $set: fields }], { session });
  return true;
}

/** A write, with the token by which a read can tell that the write has been applied. */
interface Attempt {
  readonly write: LogWrite;
  readonly token?: string | undefined;
}

/** Appends without reading the jobs. Returns the writes that may not have been applied. */
async function append(database: Database, writes: readonly LogWrite[]): Promise<Attempt[]> {
  const { now } = database;
  const token = newRevision();
  const isBlind = ({ unawait = [] }: LogWrite): boolean => unawait.length === 0;
  const blind = writes.filter(isBlind);
  const others = writes.filter((write) => !isBlind(write)).map((write) => ({ write }));
  if (blind.length === 0) return others;
  const kindOf = ({ claimSeq, undo, advances, waits = [] }: LogWrite): string =>
    `${claimSeq} ${undo} ${advances} ${waits.length > 0}`;
  const operations = [...Map.groupBy(blind, kindOf).values()].map(
    (group): AnyBulkWriteOperation<JobDocument> => {
      const [first] = group as [LogWrite];
      const ids = group.map(({ id }) => id);
      const own = (valueOf: (write: LogWrite) => unknown): Document => ownValue(ids, group.map(valueOf));
      const opens = !!first.waits?.length;
      const branches = new Map(opens ? group.map((write) => [write, branchesAfter([], write, now)]) : []);
      const fields = {
        ...fieldsOf(first, own, token, now),
        ...(opens && {
          branches: own((write) => branches.get(write)),
          stepEdit: token,
          firstTimer: { $ifNull: [own((write) => firstTimerOf(branches.get(write))), '$$REMOVE'] },
        }),
      };
      const filter = {
        ...fenceOf(first),
        _id: { $in: ids },
        stepLogBytes: { $not: { $gte: MAX_LOG_BYTES } },
        ...(opens && { branches: { $exists: false } }),
      };
      return { updateMany: { filter, update: [{ $set: fields }], hint: '_id_' } };
    },
  );
  const matchedCount = await countMatches(database, operations, blind.length);
  return matchedCount === blind.length ? others : [...others, ...blind.map((write) => ({ write, token }))];
}

/** Returns `undefined` if the command has run into its time limit. A read then shows which of its updates were applied. */
async function countMatches(
  database: Database,
  operations: AnyBulkWriteOperation<JobDocument>[],
  jobs: number,
): Promise<number | undefined> {
  const writing = database.jobs.bulkWrite(operations, { maxTimeMS: LOCK_WAIT_MS + jobs });
  const result = await tolerate(CODE.timeLimit, writing);
  if (!result) await database.awaitMajority();
  return result?.matchedCount;
}

/**
 * Reads the jobs, and applies the writes that are still missing, if no other edit has come in between. If the writes wait
 * too long for a transaction, each missing write is tried alone, so that only the job of that transaction is skipped.
 */
async function edit(database: Database, given: readonly Attempt[]): Promise<Unserved> {
  const lost: string[] = [];
  let attempts = given;
  let isBlocked = false;
  for (let round = 0; attempts.length > 0 && round < MAX_EDIT_ATTEMPTS; round += 1) {
    const projection = { ...LOGGED_JOB, stepLogBytes: 1, stepEdit: 1, branches: 1, revision: 1 };
    const jobs = await readHeld(
      database,
      attempts.map(({ write }) => write),
      projection,
    );
    const missing = attempts.flatMap(({ write, token }) => {
      const job = jobs.get(write.id);
      if (!job) lost.push(write.id);
      return job && job.revision !== token ? { write, job } : [];
    });
    if (missing.length === 0) return { lost, skipped: [] };
    // A slow server has applied some of the writes, so the others stay together.
    const staysTogether = missing.length < attempts.length && round < MAX_EDIT_ATTEMPTS - 1;
    if (isBlocked && !staysTogether) return await editApart(database, missing, lost);
    const full = new Set(
      missing.map(({ job }) => job).filter(({ stepLogBytes = 0 }) => stepLogBytes >= MAX_LOG_BYTES),
    );
    try {
      await copyLogs(database, [...full]);
    } catch (error) {
      if (!isLockTimeout(error)) throw error;
      return await editApart(database, missing, lost);
    }
    const { now } = database;
    const token = newRevision();
    const operations = missing.map(({ write, job }): AnyBulkWriteOperation<JobDocument> => {
      const { stepLog = [], stepLogBytes = 0, movedEntries = 0, stepEdit = { $exists: false } } = job;
      const trim = {
        stepLog: { $slice: ['$stepLog', stepLog.length, 2 ** 31 - 1] },
        stepLogBytes: { $subtract: ['$stepLogBytes', stepLogBytes] },
        movedEntries: movedEntries + stepLog.length,
      };
      const fields = editedFields(write, job, token, now);
      const update = [...(full.has(job) ? [{ $set: trim }] : []), { $set: fields }];
      return { updateOne: { filter: { ...fenceOf(write), stepEdit }, update, hint: '_id_' } };
    });
    const matchedCount = await countMatches(database, operations, missing.length);
    isBlocked = matchedCount === undefined;
    attempts = matchedCount === missing.length ? [] : missing.map(({ write }) => ({ write, token }));
  }
  return { lost, skipped: attempts.map(({ write }) => write.id) };
}

/** Returns the fields that a write sets in a job whose waits have been read. */
function editedFields(write: LogWrite, job: JobDocument, token: string, now: Date): Document {
  const branches =
    write.waits?.length || write.unawait?.length ? branchesAfter(job.branches ?? [], write, now) : undefined;
  return {
    ...fieldsOf(write, (valueOf) => ({ $literal: valueOf(write) }), token, now),
    ...(branches && {
      branches: branches.length > 0 ? { $literal: branches } : '$$REMOVE',
      firstTimer: firstTimerOf(branches) ?? '$$REMOVE',
    }),
    stepEdit: token,
  };
}

async function editApart(
  database: Database,
  attempts: readonly Attempt[],
  lost: string[],
): Promise<Unserved> {
  if (attempts.length === 1) return { lost, skipped: attempts.map(({ write }) => write.id) };
  const answers = await fewAtATime(attempts, (attempt) => edit(database, [attempt]));
  return {
    lost: [...lost, ...answers.flatMap((answer) => answer.lost)],
    skipped: answers.flatMap(({ skipped }) => skipped),
  };
}

/**
 * Returns the fields that every write sets, as expressions.
 *
 * @param own - Returns an expression for a value that differs among the jobs of one update.
 */
function fieldsOf(
  { undo, advances, waits = [] }: LogWrite,
  own: (valueOf: (write: LogWrite) => unknown) => Document,
  revision: string,
  now: Date,
): Document {
  const beganAt = ({ entries }: LogWrite): Date => entries[0]?.put?.beganAt ?? now;
  return {
    revision,
    stepLog: { $concatArrays: [{ $ifNull: ['$stepLog', []] }, own(({ entries }) => entries)] },
    stepLogBytes: { $sum: ['$stepLogBytes', own(bytesOf)] },
    firstStepAt: { $min: ['$firstStepAt', own(beganAt)] },
    versionMark: { $cond: ['$versionMark', '$versionMark', STEPS_MARK] },
    ...(undo && {
      undo: { $cond: [{ $eq: ['$undo', 'begun'] }, 'begun', undo === 'owed' ? undo : '$$REMOVE'] },
    }),
    ...(advances && { failures: 0, crashes: 0 }),
    ...(waits.length > 0 && { waits: false, woken: false, hasWaited: true }),
  };
}

function bytesOf({ entries }: LogWrite): number {
  return entries.reduce((sum, { name, put, amend }) => {
    const { value = '', error = '' } = put ?? amend ?? {};
    return sum + ENTRY_BYTES + 2 * name.length + value.length + error.length;
  }, 0);
}

/** A branch that the job already has keeps its time, so that a repeated write does not restart its timer. */
function branchesAfter(
  known: readonly StoredBranch[],
  { id, waits = [], unawait = [] }: LogWrite,
  now: Date,
): StoredBranch[] {
  const removed = new Set(unawait);
  const byStep = Map.groupBy(
    known.filter(({ step }) => !removed.has(step)),
    ({ step }) => step,
  );
  for (const given of waits) {
    const own = byStep.get(given.step) ?? [];
    if (!own.some(({ branch }) => branch === given.branch))
      byStep.set(given.step, [...own, storedBranchOf(given, now)].sort(compareBranches));
    else if (given.tenant !== undefined)
      byStep.set(
        given.step,
        own.map((one) => (one.branch === given.branch ? storedBranchOf(given, now) : one)),
      );
  }
  const branches = [...byStep.values()].flat();
  if (waits.length > 0 && Buffer.byteLength(JSON.stringify(branches)) > MAX_BRANCH_BYTES) {
    const message =
      `Job ${id} waits for ${branches.length} signals and timers at once. On MongoDB, their names and keys must fit ` +
      `into ${MAX_BRANCH_BYTES} bytes. Wait for fewer of them at a time, or let the child jobs of ctx.all wait.`;
    throw new StoreError('bad_row', message, undefined);
  }
  return branches;
}

function storedBranchOf(
  { step, branch, signal, key, sinceMs, delayMs, until, tenant, perTenant }: WaitBranch,
  now: Date,
): StoredBranch {
  if (signal !== undefined)
    return { step, branch, signal, key, sinceMs, tenant, perTenant, topic: topicOf(signal, key) };
  return { step, branch, until: until ?? new Date(now.getTime() + Math.ceil(delayMs ?? 0)) };
}

/** Reads some fields of the jobs whose claims are still held. */
export async function readHeld(
  database: Database,
  claims: readonly ClaimRef[],
  fields: Document,
): Promise<Map<string, JobDocument>> {
  const claimSeqs = new Map(claims.map(({ id, claimSeq }) => [id, claimSeq]));
  const projection = { ...fields, status: 1, claimSeq: 1 };
  const jobs = await findByIds(database.jobs, [...claimSeqs.keys()], { projection });
  return new Map(
    jobs.filter((job) => isHeld(job, claimSeqs.get(job._id) ?? '')).map((job) => [job._id, job]),
  );
}
