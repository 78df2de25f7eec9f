/**
 * Reads the original of a fork, and copies its step records. `insertJobs` calls `copySteps` in the transaction that inserts
 * the fork. The copies go straight to the collection `step`, as if they had been moved out of the fork's log.
 */
import type { ClientSession } from 'mongodb';
import { copyOf, isReadForFork, originalChanged, recordsToCopy } from '../../../store/steps/copied-steps.js';
import type { CopiedSteps, ForkSource } from '../../../store/steps/step-store.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import type { Database } from '../database.js';
import { toStepRecord, withCommits, withValues } from './load-steps.js';
import { type StepDocument, stepId, stepRange, stepsOf, type StoredRecord } from './step-documents.js';
import { LOGGED_JOB, readRecords } from './step-log.js';
import { entriesOf, entryDocument } from './stream-documents.js';
import { LargeValues } from './write-steps.js';

/** The approximate size of the values that are in memory at once. */
const CHUNK_BYTES = 8_000_000;

export async function forkSource(database: Database, id: string): Promise<ForkSource | undefined> {
  const projection = { ...LOGGED_JOB, backoff: 1, timeoutMs: 1, limitKey: 1 };
  const job = await database.jobs.findOne({ _id: id }, { projection });
  if (!job) return undefined;
  const all = await withCommits(database, job, await readRecords(database, job), false);
  const records = (await withValues(database, all, isReadForFork)).map((record) => ({
    ...toStepRecord(record),
    value: isReadForFork(record) ? record.value : undefined,
  }));
  // A job is deleted before its records and values, so those were complete if the job still exists.
  if (!(await database.jobs.findOne({ _id: id }, { projection: { _id: 1 } }))) return undefined;
  return { records, backoff: job.backoff, timeoutMs: job.timeoutMs, limitKey: job.limitKey };
}

/**
 * The original is read outside the transaction, whose snapshot may be older than the records that the caller has seen.
 *
 * @throws The error of `originalChanged`. The transaction must then be aborted.
 */
export async function copySteps(
  database: Database,
  session: ClientSession,
  forkId: string,
  steps: CopiedSteps,
): Promise<void> {
  const original = await database.jobs.findOne({ _id: steps.originalId }, { projection: LOGGED_JOB });
  if (!original) throw originalChanged(steps);
  const insert = async (records: readonly StoredRecord[]): Promise<void> => {
    const values = new LargeValues();
    const documents = records.map(({ value, ...record }): StepDocument => ({
      _id: stepId(forkId, 'record', record.name),
      record: { ...record, ...values.fieldsOf(forkId, value) },
      upTo: 1,
    }));
    if (documents.length > 0)
      await stepsOf(database).insertMany([...documents, ...values.documents], { session });
  };
  const toCopy = recordsToCopy(steps, await readRecords(database, original));
  for (const chunk of splitBySize(toCopy, bytesOf, CHUNK_BYTES)) {
    const whole = await withValues(database, chunk, () => true);
    if (whole.some(({ unloadedBytes }) => unloadedBytes !== undefined)) throw originalChanged(steps);
    await insert(
      whole.map((one) => ({ ...copyOf(one, steps), beganAt: one.beganAt, finishedAt: one.finishedAt })),
    );
  }
  const { now } = database;
  await insert(
    steps.added.map((one) => ({
      ...copyOf(one, { ...steps, noShift: 0 }),
      beganAt: now,
      finishedAt: one.state === 'open' ? undefined : now,
    })),
  );
  const entries = steps.stream?.map((entry) => entryDocument(forkId, entry));
  if (entries?.length) await entriesOf(database).insertMany(entries, { session });
  const moved = await stepsOf(database).distinct('_id', { _id: stepRange(original._id, 'took') });
  const received = new Set([
    ...moved.map((id) => id.slice(stepId(original._id, 'took', '').length)),
    ...(original.stepLog ?? []).flatMap(({ took }) => took ?? []),
  ]);
  const marks = [...received].map((identity) => ({ _id: stepId(forkId, 'took', identity) }));
  if (marks.length > 0) await stepsOf(database).insertMany(marks, { session });
}

const bytesOf = ({ unloadedBytes, value = '' }: StoredRecord): number => unloadedBytes ?? value.length;
