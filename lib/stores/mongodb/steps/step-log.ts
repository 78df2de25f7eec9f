/**
 * Applies the entries of a job's step log to its records. The readers of records call this file, and so does the write
 * that moves a full log to the collection `step`. A reader must read the job before the collection, because the entries
 * that leave the job in between are then found in both places instead of in neither.
 */
import type { AnyBulkWriteOperation, FindOptions } from 'mongodb';
import { replacesRecord } from '../../../store/rules/waits.js';
import { duplicatesOf, findByIds } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { committedMarks } from './commit-marks.js';
import {
  type LogEntry,
  type StepDocument,
  stepId,
  stepRange,
  stepsOf,
  type StoredRecord,
} from './step-documents.js';

export type LoggedJob = Pick<JobDocument, '_id' | 'claimSeq' | 'stepLog' | 'movedEntries'>;
export const LOGGED_JOB = { claimSeq: 1, stepLog: 1, movedEntries: 1 } as const;

/** Returns the records that result from the documents and the job's log. A deleted record is `undefined`. */
export async function applyLog(
  database: Database,
  { stepLog = [], movedEntries = 0, claimSeq }: LoggedJob,
  documents: readonly StepDocument[],
  { isWanted = () => true, awaits = 'none' }: LogReading = {},
): Promise<Map<string, StoredRecord | undefined>> {
  const nameOf = ({ _id }: StepDocument): string => _id.slice(_id.indexOf(' record ') + ' record '.length);
  const records = new Map(documents.map((document) => [nameOf(document), document.record]));
  const upTo = new Map(documents.map((document) => [nameOf(document), document.upTo ?? 0]));
  const entries = stepLog.filter(
    ({ name }, index) => isWanted(name) && movedEntries + index >= (upTo.get(name) ?? 0),
  );
  const marks = entries.flatMap(({ commit }) =>
    commit
      ? { id: commit.id, isFinal: awaits === 'all' || (awaits === 'earlier' && commit.claimSeq < claimSeq) }
      : [],
  );
  const committed = await committedMarks(database, marks);
  for (const entry of entries)
    if (!entry.commit || committed.has(entry.commit.id))
      records.set(entry.name, applied(records.get(entry.name), entry));
  return records;
}

export interface LogReading {
  /** Selects the entries to apply by their name. The documents must be complete for these names. */
  readonly isWanted?: (name: string) => boolean;
  /** Which transactional steps to wait for if they are just committing: those of earlier executions, or all. */
  readonly awaits?: 'none' | 'earlier' | 'all';
}

function applied(known: StoredRecord | undefined, { put, amend }: LogEntry): StoredRecord | undefined {
  if (amend) return known && { ...known, ...(amend.state && NO_VALUE), ...amend };
  if (!put || !known) return put;
  return replacesRecord(put, known)
    ? { ...put, compensates: known.compensates, beganAt: known.beganAt }
    : known;
}

const NO_VALUE = { value: undefined, valueId: undefined, unloadedBytes: undefined };

/** Returns all records of a job, without their large values. */
export async function readRecords(
  database: Database,
  job: LoggedJob,
  options?: FindOptions,
): Promise<StoredRecord[]> {
  const filter = { _id: stepRange(job._id, 'record') };
  const documents = job.movedEntries ? await stepsOf(database).find(filter, options).toArray() : [];
  return [...(await applyLog(database, job, documents)).values()].filter((record) => record !== undefined);
}

export async function recordsOf(database: Database, jobId: string): Promise<StoredRecord[]> {
  const job = await database.jobs.findOne({ _id: jobId }, { projection: LOGGED_JOB });
  return job ? await readRecords(database, job) : [];
}

export async function readDocuments(
  database: Database,
  jobs: readonly LoggedJob[],
  namesOf: (job: LoggedJob) => readonly string[],
): Promise<StepDocument[]> {
  const ids = jobs.flatMap((job) => namesOf(job).map((name) => stepId(job._id, 'record', name)));
  return await findByIds(stepsOf(database), ids);
}

/**
 * Copies the logs of these jobs to the collection `step`. The caller may then remove the entries from the jobs. The copy
 * needs no fence: the entries were fenced when they were written, and a document is only replaced by a later state.
 */
export async function copyLogs(database: Database, jobs: readonly LoggedJob[]): Promise<void> {
  const namesOf = ({ stepLog = [] }: LoggedJob): string[] => stepLog.map(({ name }) => name);
  const known = await readDocuments(database, jobs, namesOf);
  const knownIds = new Set(known.map(({ _id }) => _id));
  const operations: AnyBulkWriteOperation<StepDocument>[] = [];
  const inserts: AnyBulkWriteOperation<StepDocument>[] = [];
  for (const job of jobs) {
    const { _id: jobId, stepLog = [], movedEntries = 0 } = job;
    const upTo = movedEntries + stepLog.length;
    const documents = known.filter(({ _id }) => _id.startsWith(jobId));
    for (const [name, record] of await applyLog(database, job, documents, { awaits: 'all' })) {
      const _id = stepId(jobId, 'record', name);
      if (knownIds.has(_id))
        operations.push({
          replaceOne: { filter: { _id, upTo: { $lt: upTo } }, replacement: { record, upTo } },
        });
      else inserts.push({ insertOne: { document: { _id, record, upTo } } });
    }
    for (const { took } of stepLog)
      if (took !== undefined)
        operations.push({
          replaceOne: { filter: { _id: stepId(jobId, 'took', took) }, replacement: {}, upsert: true },
        });
  }
  if (inserts.length + operations.length === 0) return;
  const writing = stepsOf(database).bulkWrite([...inserts, ...operations], { ordered: false });
  if ((await duplicatesOf(writing)).size === 0) return;
  // Another copy has inserted a record first, and may have had fewer entries.
  await database.awaitMajority();
  await copyLogs(database, jobs);
}
