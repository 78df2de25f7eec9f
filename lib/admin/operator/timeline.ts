/**
 * Turns the step records of a job into the timeline that the command line and the dashboard show. Called by `Operator`.
 * Internal records are left out, and a wait for a retry or a batch is shown as part of its step.
 */
import type { BatchCounts, BatchProgress } from '../../jobs/definition/batches.js';
import type { StepInfo, StepKind } from '../../jobs/definition/steps.js';
import type { JobInfo } from '../../client/job-info.js';
import type { StepWait } from '../../store/jobs/job-control.js';
import { NOTES, RETRY_WAIT, type WaitBranch } from '../../store/steps/step-store.js';
import { mapInSlices } from '../../support/timing/slices.js';
import type { Redaction } from './redaction.js';
import { stepOf } from './step-words.js';

export interface TimelineEntry {
  /**
   * The kind of entry. A `compensation` reverses one step. An `undo` entry spans from the job's failure or cancel to
   * its last compensation. A `call` has a `child`.
   */
  readonly kind: Exclude<StepKind, 'note'> | 'call' | 'undo' | 'compensation';
  /** The step's name. For a compensation, this is the step that it undoes. Empty for the `undo` entry. */
  readonly step: string;
  /** `unfinished` means that the step started but did not end, because the job ended or began to undo its steps. */
  readonly state: 'running' | 'waiting' | 'retrying' | 'unfinished' | 'succeeded' | 'failed';
  readonly beganAt: Date;
  readonly endedAt: Date | undefined;
  readonly failures: number;
  /**
   * The error of the last failed attempt. For the `undo` entry, this is the error that caused the undo, or `undefined`
   * after a cancel.
   */
  readonly error: string | undefined;
  /** True if the step has a compensation. */
  readonly compensates: boolean;
  /** True if the compensation of this step has succeeded. */
  readonly undone?: true;
  /** True if the job is a fork, and has taken over this step from its original. */
  readonly copied?: true;
  /**
   * The result of a step, or the payload of the signal that ended a wait. A long value is replaced by its truncated
   * JSON.
   */
  readonly value?: unknown;
  /**
   * The signals and timers that the job is still waiting for, or the time of the next attempt of a step that is being
   * retried.
   */
  readonly waits?: readonly StepWait[];
  /** If the job waited for one of several signals or timers, the key of the one that ended the wait. */
  readonly endedBy?: string;
  /** The job of a `ctx.call`. */
  readonly child?: { readonly id: string; readonly name: string };
  /** The batch that the step waits for. `counts` is `undefined` if the counts are unknown. */
  readonly batch?: { readonly id: string; readonly counts: BatchCounts | undefined };
}

export interface Timeline {
  /** The most recent entries, in the order in which they started. */
  readonly steps: readonly TimelineEntry[];
  /** The number of earlier entries that were left out of `steps`. */
  readonly earlierSteps: number;
}

interface Sources {
  readonly job: JobInfo;
  readonly records: readonly StepInfo[];
  readonly redaction: Redaction;
  readonly progressOf: (batchId: string) => Promise<BatchProgress | undefined>;
}

const MAX_VALUE_LENGTH = 4_000;
/**
 * The maximum number of unfinished batches of child jobs whose progress is shown in one timeline. Computing the
 * progress of a batch reads all of its unfinished jobs.
 */
const MAX_COUNTED_BATCHES = 5;

export async function timelineOf(sources: Sources, maxEntries: number): Promise<Timeline> {
  const shown = sources.records.filter(
    ({ name }) => !name.startsWith('@') || name === NOTES.undo || stepOf(name) !== name,
  );
  const steps: TimelineEntry[] = [];
  let counted = 0;
  for (const entry of await mapInSlices(shown.slice(-maxEntries), (record) => entryOf(record, sources))) {
    const { batch } = entry;
    if (batch && !batch.counts && (counted += 1) <= MAX_COUNTED_BATCHES)
      steps.push({ ...entry, batch: { ...batch, counts: await sources.progressOf(batch.id) } });
    else steps.push(entry);
  }
  return { steps, earlierSteps: shown.length - steps.length };
}

/**
 * True if canceling the job now would undo some of its work. That is so if a batch of child jobs is unfinished, or if a
 * step after the last `ctx.commit` has a compensation.
 */
export function owesUndo(records: readonly StepInfo[]): boolean {
  const lastCommitIndex = records.findLastIndex(({ kind }) => kind === 'commit');
  return records.some(
    ({ kind, state, compensates }, at) =>
      (kind === 'batch' && state === 'open') || (at > lastCommitIndex && compensates && state !== 'failed'),
  );
}

function entryOf(record: StepInfo, sources: Sources): TimelineEntry {
  const { job, redaction } = sources;
  const { name, kind, value, beganAt, endedAt, failures, compensates } = record;
  if (kind === 'note') return undoOf(record, sources);
  const entry: TimelineEntry = {
    kind: stepOf(name) === name ? kind : 'compensation',
    step: stepOf(name),
    state: stateOf(record, sources),
    beganAt,
    endedAt,
    failures,
    compensates,
    ...(record.undone && { undone: true }),
    ...(record.copied && { copied: true }),
    ...redaction.of({ error: record.error }, job.name),
  };
  if (record.child) {
    // The values are copies of the child's, so the hook must see them under both names.
    const { child } = record;
    const { result, error } = redaction.of(
      redaction.of({ result: value, error: record.error }, child.name),
      job.name,
    );
    return { ...entry, kind: 'call', child, error, value: truncate(result) };
  }
  if (kind === 'batch') {
    const { batchId: id, ...counts } = value as BatchCounts & { batchId: string };
    return { ...entry, batch: { id, counts: record.state === 'open' ? undefined : counts } };
  }
  if (entry.state === 'retrying') {
    const waits = job.waitingFor?.reason === 'step' ? job.waitingFor.waits : [];
    return { ...entry, waits: waits.filter(({ step, retry }) => retry && step === name) };
  }
  if (kind === 'wait' && entry.state === 'waiting') return { ...entry, waits: branchesOf(record) };
  // Until a step has succeeded, its `value` holds only internal data, which is not shown.
  if (entry.state !== 'succeeded') return entry;
  if (kind === 'changed') return { ...entry, value };
  if (kind !== 'wait') return { ...entry, value: truncate(redaction.of({ result: value }, job.name).result) };
  const { key, value: payload } = value as { key: string; value: unknown };
  return { ...entry, endedBy: key, value: truncate(redaction.of({ payload }, job.name).payload) };
}

function stateOf(record: StepInfo, { job, records }: Sources): TimelineEntry['state'] {
  const { name, kind, state, error, compensates } = record;
  if (state !== 'open') return state;
  const isPartOfUndo = compensates || kind === 'batch' || stepOf(name) !== name;
  if (job.endedAt || (job.undoing && !isPartOfUndo)) return 'unfinished';
  if (kind === 'wait') return 'waiting';
  if (kind !== 'step') return 'running';
  // A step of a job that is not running waits for its retry, or was interrupted.
  if (job.status !== 'running') return error === undefined ? 'unfinished' : 'retrying';
  const isRetryOf = (wait: StepInfo): boolean =>
    wait.state === 'open' &&
    wait.name.startsWith(RETRY_WAIT) &&
    wait.name.replace(/^@retry \d+ /, '') === name;
  return error !== undefined && records.some(isRetryOf) ? 'retrying' : 'running';
}

function undoOf({ value, beganAt }: StepInfo, { job, records, redaction }: Sources): TimelineEntry {
  const undone = records.find(({ name }) => name === NOTES.undone || name === NOTES.undoneForCancel);
  const { error } = value as { error?: string };
  return {
    kind: 'undo',
    step: '',
    state: undone
      ? 'succeeded'
      : job.status === 'canceled'
        ? 'unfinished'
        : job.endedAt
          ? 'failed'
          : 'running',
    beganAt,
    endedAt: undone?.beganAt ?? job.endedAt,
    failures: 0,
    compensates: false,
    ...redaction.of({ error }, job.name),
  };
}

function branchesOf({ name: step, value, beganAt }: StepInfo): StepWait[] {
  const branches = value as (Omit<WaitBranch, 'until'> & { until?: string })[];
  return branches.map(({ signal, key, delayMs = 0, until, tenant, perTenant }) =>
    signal === undefined
      ? { step, until: new Date(until ?? beganAt.getTime() + delayMs) }
      : { step, signal, ...(key && { key }), ...(perTenant && { tenant }) },
  );
}

/**
 * Shortens a long value. Call this after the `redact` hook, which would not recognize a secret that was cut in half.
 */
function truncate(value: unknown): unknown {
  if (value === undefined || value === null) return undefined;
  const text = JSON.stringify(value);
  return text.length > MAX_VALUE_LENGTH ? `${text.slice(0, MAX_VALUE_LENGTH)}…` : value;
}
