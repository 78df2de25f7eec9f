/**
 * Turns a job's stored records into the steps that users see, and finds the step that a job is in. `JobScheduler.steps`,
 * `explain` and `watch` call these rules.
 */
import { childId } from '../../jobs/definition/batches.js';
import type { StepInfo } from '../../jobs/definition/steps.js';
import type { JobStatus } from '../../jobs/job-status.js';
import { callValueOf } from '../steps/call-records.js';
import { ABANDONED, RUNNING, type StepRecord } from '../steps/step-store.js';

/** True for the mark of a step with `atMostOnce`, which stands until the step's outcome is known. Every real failure is counted. */
export function isOnceMark({
  kind,
  state,
  failures,
}: Pick<StepRecord, 'kind' | 'state' | 'failures'>): boolean {
  return kind === 'step' && state === 'failed' && failures === 0;
}

/** Shows each step that has started and has no outcome as `open`, even if only a note or a mark is stored for it. */
export function withRunningSteps(records: readonly StepInfo[]): StepInfo[] {
  const names = new Set(records.map(({ name }) => name));
  return records.flatMap((record): StepInfo | [] => {
    if (isOnceMark(record))
      return { ...record, state: 'open', value: undefined, error: undefined, endedAt: undefined };
    if (record.name.startsWith(ABANDONED)) return [];
    if (!record.name.startsWith(RUNNING)) return record;
    const name = record.name.slice(RUNNING.length);
    return names.has(name) ? [] : { ...record, name, kind: 'step' };
  });
}

export type OpenRecord = Pick<StepRecord, 'name' | 'kind' | 'value'>;

/** Returns what `LiveJob.openRecords` says about a record. */
export function openRecordOf({ name, kind, value }: OpenRecord): OpenRecord {
  return kind === 'batch' && value !== undefined ? { name, kind, value } : { name, kind };
}

/** Matches what precedes the step's name in the internal records of a running attempt, a retry and the end of a batch. */
const OF_STEP = /^@(?:running|retry \d+|end) /;

/**
 * Returns the name of the step or wait that a job is in. If there are several, this is the one that began last. A running
 * job is in none of its waits, because a wait stays open after it has lost a race.
 *
 * @param open - The job's open records, in the order in which they began.
 */
export function currentStep(status: JobStatus, open: readonly OpenRecord[]): string | undefined {
  const isNote = ({ name }: OpenRecord): boolean => name.startsWith(RUNNING);
  const record =
    status === 'running'
      ? (open.findLast(isNote) ?? open.findLast(({ kind }) => kind === 'step' || kind === 'batch'))
      : (open.findLast(({ kind }) => kind === 'wait') ??
        open.findLast((one) => one.kind !== 'note' || isNote(one)));
  return record?.name.replace(OF_STEP, '');
}

/** Returns the id of the child, if the step is a `ctx.call`. The child exists once the job has begun to wait for its end. */
export function calledChildOf(step: string | undefined, open: readonly OpenRecord[]): string | undefined {
  const record = open.find(({ name }) => name === step);
  const call = record && open.some(({ name }) => name === `@end ${step}`) ? callValueOf(record) : undefined;
  return call && childId(call.batchId, 0);
}
