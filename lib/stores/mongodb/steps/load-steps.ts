/**
 * Reads step records for a replay or for display, in pieces of bounded size. `mongoSteps` calls this file. A replay checks
 * the claim after its last read. Otherwise a node that was frozen could find no records for a job that has since been
 * deleted, and would run all of its steps again.
 */
import type { StepInfo } from '../../../jobs/definition/steps.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { parsed } from '../../../store/rules/claims.js';
import { withoutKnown } from '../../../store/rules/known-records.js';
import { type OpenRecord, openRecordOf } from '../../../store/rules/shown-steps.js';
import {
  MAX_SMALL_JOB_BYTES,
  type RecordPage,
  type RecordsFingerprint,
  type StepRecord,
  type StepStore,
} from '../../../store/steps/step-store.js';
import { pick } from '../../../support/collections/pick.js';
import { mapInSlices } from '../../../support/timing/slices.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { committedMarks, markOf } from './commit-marks.js';
import { stepId, stepRange, stepsOf, type StoredRecord } from './step-documents.js';
import { applyLog, LOGGED_JOB, type LoggedJob, readDocuments, readRecords } from './step-log.js';
import { MAX_LOG_BYTES, readHeld } from './write-steps.js';

const PAGE_RECORDS = 500;
const STEP_RECORD_FIELDS = [
  ...['name', 'no', 'kind', 'state', 'value', 'error', 'tries', 'failures'],
  ...['compensates', 'answerNo', 'wroteRows', 'isRolledBack'],
] as const;

/** Loads the jobs whose records are all in a short log with one read, and their larger values with a second read. */
export async function loadSteps(
  database: Database,
  claims: readonly ClaimRef[],
): ReturnType<StepStore['load']> {
  const isShort = { $lte: ['$stepLogBytes', 2 * MAX_LOG_BYTES] };
  const fields = {
    movedEntries: 1,
    stepLog: { $cond: [isShort, { $ifNull: ['$stepLog', []] }, '$$REMOVE'] },
  };
  const loaded = new Map<string, StepRecord[] | 'large'>();
  const small = new Map<string, StoredRecord[]>();
  for (const [id, job] of await readHeld(database, claims, fields)) {
    loaded.set(id, 'large');
    const needsMoreReads = job.stepLog?.some(({ put, commit }) => commit ?? put?.commitClaim);
    if (!job.stepLog || job.movedEntries || needsMoreReads) continue;
    const records = await readRecords(database, job);
    const bytes = records.reduce((sum, { unloadedBytes = 0 }) => sum + unloadedBytes, 0);
    if (bytes <= MAX_SMALL_JOB_BYTES) small.set(id, records);
  }
  const values = await valuesOf(database, [...small.values()].flat());
  for (const [id, records] of small) {
    const whole = records.map((record) => withValue(record, values));
    // A value is missing if the job has been deleted meanwhile. `loadPage` then finds that the claim is lost.
    if (whole.every(({ unloadedBytes }) => unloadedBytes === undefined))
      loaded.set(id, whole.map(toStepRecord));
  }
  return loaded;
}

/** A fingerprint covers all records, so a page that makes or checks one reads them all. */
export function loadPage(
  database: Database,
  claim: ClaimRef,
  after: string | undefined,
  known: RecordsFingerprint | undefined,
): Promise<RecordPage | undefined> {
  return whileHeld(database, claim, async (job) => {
    const readsAll = after === undefined || known !== undefined;
    const read = await readRange(database, job, readsAll ? undefined : after);
    const all = await withCommits(database, job, read.records, true);
    const unknown = readsAll ? withoutKnown(all, known) : { records: all };
    const sorted = unknown.records
      .filter(({ name }) => compareNames(name, after ?? '') > 0)
      .sort((one, other) => compareNames(one.name, other.name));
    const next = sorted.length > PAGE_RECORDS ? sorted[PAGE_RECORDS - 1]?.name : read.lastName;
    // The engine fetches results later, and does not need the value of an open wait, which is only for display.
    const isNeeded = ({ kind, state }: StoredRecord): boolean =>
      kind !== 'wait' && (kind !== 'step' || state !== 'succeeded');
    const whole = await withValues(database, sorted.slice(0, PAGE_RECORDS), isNeeded);
    return { ...unknown, records: whole.map(toStepRecord), next };
  });
}

/** Reads all records, or one page of documents after a name. `lastName` is set if more documents may follow. */
async function readRange(
  database: Database,
  job: LoggedJob,
  after: string | undefined,
): Promise<{ readonly records: StoredRecord[]; readonly lastName: string | undefined }> {
  const limit = after === undefined ? 0 : PAGE_RECORDS;
  const filter = { _id: { ...stepRange(job._id, 'record'), $gt: stepId(job._id, 'record', after ?? '') } };
  const options = { sort: { _id: 1 }, limit, batchSize: PAGE_RECORDS } as const;
  const documents = job.movedEntries ? await stepsOf(database).find(filter, options).toArray() : [];
  const lastName = documents[limit - 1]?._id.slice(stepId(job._id, 'record', '').length);
  const isWanted = (name: string): boolean =>
    compareNames(name, after ?? '') > 0 && (lastName === undefined || compareNames(name, lastName) <= 0);
  const found = await applyLog(database, job, documents, { isWanted, awaits: 'earlier' });
  return { records: [...found.values()].filter((record) => record !== undefined), lastName };
}

export function loadResults(
  database: Database,
  claim: ClaimRef,
  names: readonly string[],
): ReturnType<StepStore['loadResults']> {
  return whileHeld(database, claim, async (job) => {
    const wanted = new Set(names);
    const documents = job.movedEntries ? await readDocuments(database, [job], () => names) : [];
    const found = await applyLog(database, job, documents, {
      isWanted: (name) => wanted.has(name),
      awaits: 'all',
    });
    const records = [...found.values()].filter(
      (record): record is StoredRecord => record?.state === 'succeeded',
    );
    return new Map((await withValues(database, records, () => true)).map(({ name, value }) => [name, value]));
  });
}

export async function listSteps(database: Database, jobId: string, results = Infinity): Promise<StepInfo[]> {
  const job = await database.jobs.findOne({ _id: jobId.toLowerCase() }, { projection: LOGGED_JOB });
  if (!job) return [];
  const all = await withCommits(database, job, await readRecords(database, job), false);
  all.sort(inOrderOfBeginning);
  const steps = all.filter(({ kind }) => kind === 'step');
  const leftOut = new Set(steps.slice(0, Math.max(0, steps.length - results)).map(({ name }) => name));
  const records = await withValues(database, all, ({ name }) => !leftOut.has(name));
  // A job is deleted before its records and values, so those were complete if the job still exists.
  if (!(await database.jobs.findOne({ _id: job._id }, { projection: { _id: 1 } }))) return [];
  return mapInSlices(records, (record) => {
    const { name, kind, error, failures, compensates, beganAt, finishedAt: endedAt } = record;
    const state = record.isRolledBack && record.state === 'succeeded' ? 'open' : record.state;
    const value = leftOut.has(name) ? undefined : parsed(record.value);
    return {
      name,
      kind,
      state,
      value,
      error,
      failures,
      compensates,
      beganAt,
      endedAt,
      ...(record.no < 0 && { copied: true as const }),
    };
  });
}

/** Returns `LiveJob.openRecords` by job id. Of the records that have left a job's log, only the open ones are read. */
export async function openRecordsOf(
  database: Database,
  ids: readonly string[],
): Promise<Map<string, OpenRecord[]>> {
  const jobs = ids.length > 0 ? await findByIds(database.jobs, [...ids], { projection: LOGGED_JOB }) : [];
  const moved = jobs.flatMap(({ _id, movedEntries }) =>
    movedEntries ? { _id: stepRange(_id, 'record') } : [],
  );
  const documents =
    moved.length > 0 ? await stepsOf(database).find({ $or: moved, 'record.state': 'open' }).toArray() : [];
  const open = new Map<string, OpenRecord[]>();
  for (const job of jobs) {
    const own = documents.filter(({ _id }) => _id.startsWith(job._id));
    const records = [...(await applyLog(database, job, own)).values()]
      .filter((record): record is StoredRecord => record?.state === 'open')
      .sort(inOrderOfBeginning);
    open.set(job._id, records.map(openRecordOf));
  }
  return open;
}

function inOrderOfBeginning(one: StoredRecord, other: StoredRecord): number {
  return one.beganAt.getTime() - other.beganAt.getTime() || one.no - other.no;
}

async function whileHeld<T>(
  database: Database,
  claim: ClaimRef,
  read: (job: LoggedJob) => Promise<T>,
): Promise<T | undefined> {
  const job = (await readHeld(database, [claim], LOGGED_JOB)).get(claim.id);
  const answer = job && (await read(job));
  return job && (await readHeld(database, [claim], {})).size > 0 ? answer : undefined;
}

export async function withValues(
  database: Database,
  records: readonly StoredRecord[],
  isNeeded: (record: StoredRecord) => boolean,
): Promise<StoredRecord[]> {
  const values = await valuesOf(database, records.filter(isNeeded));
  return records.map((record) => withValue(record, values));
}

type Values = ReadonlyMap<string, string | undefined>;

/** Reads the values that these records have in documents of their own, by the id of the document. */
async function valuesOf(database: Database, records: readonly StoredRecord[]): Promise<Values> {
  const ids = records.flatMap(({ valueId }) => valueId ?? []);
  return new Map((await findByIds(stepsOf(database), ids)).map(({ _id, value }) => [_id, value]));
}

function withValue(record: StoredRecord, values: Values): StoredRecord {
  const value = values.get(record.valueId ?? '');
  return value === undefined ? record : { ...record, value, unloadedBytes: undefined };
}

/** Sets `isRolledBack` on the records of the steps that ran inside a transaction of the app. */
export async function withCommits(
  database: Database,
  job: LoggedJob,
  records: readonly StoredRecord[],
  isReplay: boolean,
): Promise<StoredRecord[]> {
  const marks = records.flatMap(({ name, commitClaim }) =>
    commitClaim === undefined
      ? []
      : { id: markOf(job._id, commitClaim, name), isFinal: isReplay && commitClaim < job.claimSeq },
  );
  const committed = await committedMarks(database, marks);
  return records.map((record) => {
    const { name, commitClaim } = record;
    return commitClaim === undefined
      ? record
      : { ...record, isRolledBack: !committed.has(markOf(job._id, commitClaim, name)) };
  });
}

export function toStepRecord(record: StoredRecord): StepRecord {
  return {
    ...pick(record, STEP_RECORD_FIELDS),
    unloadedBytes: record.state === 'succeeded' ? record.unloadedBytes : undefined,
    endedAt: record.finishedAt?.getTime(),
  };
}

/** Compares as the server does, by UTF-8 bytes. JavaScript orders some characters differently. */
function compareNames(one: string, other: string): number {
  return Buffer.compare(Buffer.from(one), Buffer.from(other));
}
