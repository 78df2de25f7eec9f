/**
 * Works out what a change of a job's state does to its steps, so that both are stored by one update. `updateOf` calls
 * this file for every change. It does no I/O.
 */
import { isLive, type JobChange } from '../../../store/rules/job-state.js';
import { noteRecord } from '../../../store/rules/workflows.js';
import { NOTES } from '../../../store/steps/step-store.js';
import type { JobHead } from '../documents.js';
import type { LogEntry, StepFields, StoredBranch } from './step-documents.js';

/** Returns the fields to remove. A job that has ended waits for nothing. */
export function endedWaits(job: JobHead, { state }: JobChange): StepFields | undefined {
  if (!job.hasWaited || isLive(state)) return undefined;
  return { branches: undefined, firstTimer: undefined, hasWaited: undefined };
}

/** Returns the entry for the job's log, if the change starts an undo or redrives a job with steps. */
export function noteOf(job: JobHead, { state, undoCause }: JobChange, now: Date): LogEntry | undefined {
  const isRedrive = job.versionMark > 0 && !isLive(job) && isLive(state);
  if (undoCause === undefined && !isRedrive) return undefined;
  const record = noteRecord(isRedrive ? NOTES.redriven : NOTES.undo, undoCause);
  return { name: record.name, put: { ...record, beganAt: now, finishedAt: now } };
}

export function firstTimerOf(branches: readonly StoredBranch[] = []): Date | undefined {
  const firstMs = branches.reduce(
    (first, { until }) => Math.min(first, until?.getTime() ?? Infinity),
    Infinity,
  );
  return firstMs === Infinity ? undefined : new Date(firstMs);
}
