/**
 * Reads from a job's step records what a cancel or a redrive does to the job and its batches. The memory store and the
 * MongoDB store call these rules. They must match `stores/postgres/control/workflows.ts`, and must predict what
 * `planRedrive` decides.
 */
import type { BatchProgress } from '../../jobs/definition/batches.js';
import { defined } from '../../support/collections/defined.js';
import type { FailedWorkflow } from '../jobs/job-control.js';
import { NOTES, type StepRecord } from '../steps/step-store.js';
import type { JobState } from './job-state.js';
import { keptOnce } from './once-work.js';
import type { StoredBatch } from './waits.js';

type Records = FailedWorkflow['records'];

/** Builds one of the records in `NOTES`, which a store writes itself. */
export function noteRecord(name: string, value?: string): StepRecord {
  return { name, no: 0, kind: 'note', state: 'succeeded', value, tries: 0, failures: 0, compensates: false };
}

/** Returns the value of `JobState.undo` for a job that has just been redriven. */
export function undoAfterRedrive(records: Records): JobState['undo'] {
  if (hasNote(records, NOTES.undone)) return undefined;
  if (hasNote(records, NOTES.undo)) return 'begun';
  return records.some(({ compensates, kind }) => compensates || kind === 'batch') ? 'owed' : undefined;
}

/** Returns the ids of the batches that the job replaces with new ones when it is redriven. */
export function batchesToSendAgain(records: Records): string[] {
  if (!hasNote(records, NOTES.undo)) return [];
  const first = firstCompensated(records);
  const kept = new Set(keptOnce(records));
  return batchesOf(records, (record) => record.state === 'open' || (record.no > first && !kept.has(record)));
}

export function openBatchesOf(records: Records): string[] {
  return batchesOf(records, ({ state }) => state === 'open');
}

export function batchesOf(records: Records, test: (record: Records[number]) => boolean): string[] {
  return records.flatMap((record) => (test(record) ? (batchIdIn(record) ?? []) : []));
}

/** Returns undefined unless this is the record of a batch. */
export function batchIdIn({ kind, value = '{}' }: Pick<StepRecord, 'kind' | 'value'>): string | undefined {
  return kind === 'batch' ? (JSON.parse(value) as { batchId: string }).batchId : undefined;
}

/** Builds one entry of `JobRecords.failedWorkflows`. `batchOf` returns a batch with its current counts. */
export function failedWorkflowOf(
  job: Pick<FailedWorkflow, 'id' | 'businessKey'>,
  records: Records,
  batchOf: (id: string) => readonly [StoredBatch | undefined, BatchProgress | undefined],
): FailedWorkflow {
  return {
    ...defined({ id: job.id, businessKey: job.businessKey }),
    records: withoutResults(records),
    batches: failedBatchesOf(records).flatMap((id) => {
      const [batch, progress] = batchOf(id);
      return batch && progress ? { ...progress, maxFailures: batch.isWhole ? batch.maxFailures : -1 } : [];
    }),
  };
}

/** Keeps only what the rules in this file and `planRedrive` read. */
export function withoutResults(records: Records): Records {
  return records.map(({ name, no, kind, state, value, compensates }) =>
    defined({
      name,
      no,
      kind,
      state,
      compensates,
      value: kind === 'batch' || name === NOTES.escaped ? value : undefined,
    }),
  );
}

export function failedBatchesOf(records: Records): string[] {
  return batchesOf(records, ({ state }) => state === 'failed');
}

/** True if undoing the job compensates a step or stops a batch. The records may lack their values. */
export function hasWorkToUndo(records: Records): boolean {
  const hasOpenBatch = records.some(({ kind, state }) => kind === 'batch' && state === 'open');
  return hasOpenBatch || firstCompensated(records) < Infinity;
}

export function hasUnfinishedUndo(records: Records): boolean {
  return hasNote(records, NOTES.undo) && !hasNote(records, NOTES.undone);
}

/** True if the failed job has compensations that have not run. Only a redrive can run them. */
export function owesUndo(records: Records): boolean {
  return !hasNote(records, NOTES.undone) && (hasNote(records, NOTES.undo) || hasWorkToUndo(records));
}

/** True if the job has finished an undo that had compensations to run. */
export function isUndone(records: Records): boolean {
  const hasFinished = hasNote(records, NOTES.undone) || hasNote(records, NOTES.undoneForCancel);
  return hasFinished && firstCompensated(records) < Infinity;
}

/** True if a redrive runs steps again that were undone. */
export function startsOver(records: Records): boolean {
  return hasNote(records, NOTES.undone) && hasWorkToUndo(records);
}

/**
 * Returns the sequence number (`no`) of the job's earliest step that is reversed when its compensations run, or
 * `Infinity` if there is no such step.
 */
function firstCompensated(records: Records): number {
  const lastCommit = records.reduce(
    (last, { kind, no }) => (kind === 'commit' ? Math.max(last, no) : last),
    0,
  );
  return records
    .filter(({ compensates, state, no }) => compensates && state !== 'failed' && no > lastCommit)
    .reduce((first, { no }) => Math.min(first, no), Infinity);
}

function hasNote(records: Records, note: string): boolean {
  return records.some(({ name }) => name === note);
}
