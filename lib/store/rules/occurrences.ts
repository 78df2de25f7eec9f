/**
 * Decides what happens to the occurrences of a recurring schedule. The memory store and the MongoDB store read the
 * schedule's state, call these functions, and write the result if the schedule is still unchanged. PostgreSQL has the same
 * rules as SQL in `fire.ts`, `promote.ts` and `trigger.ts`.
 */
import { showValue } from '../../errors/wording.js';
import type { JobExtras } from '../../jobs/values/job-extras.js';
import type { ScheduleSpec } from '../../jobs/definition/recurrence.js';
import { MAX_WAITING_OCCURRENCES, type PlannedRun } from '../schedules/schedule-store.js';

export interface ScheduleState {
  readonly hasLiveJob: boolean;
  /** The number of the schedule's occurrences that are waiting for an earlier job to end. */
  readonly waiting: number;
  /** True if a live job that does not belong to the schedule holds the schedule's business key. */
  readonly isKeyHeld: boolean;
  /** True if all nodes of the schedule's lane have disabled the schedule's priority. */
  readonly isSwitchedOff: boolean;
}

/**
 * What happens to one due time of a schedule. `held` means that another job holds the schedule's business key.
 * `refused` means that the nodes have disabled the schedule's priority. Both are stored as `skipped`.
 */
export type OccurrenceDecision = 'enqueued' | 'waiting' | 'skipped' | 'held' | 'refused';

/** The usual `ifBusy` of a run, for each `overlap` setting of the schedule. */
export const IF_BUSY = { allow: 'run', queue: 'wait', skip: 'skip' } as const;

/**
 * Decides for each due run of a schedule whether it becomes a job, waits or is skipped. If several runs are due
 * together, the first one makes the schedule busy for the others. A manual trigger passes a single run.
 */
export function decideOccurrences<Run extends Pick<PlannedRun, 'ifBusy'>>(
  runs: readonly Run[],
  { hasLiveJob, waiting, isKeyHeld, isSwitchedOff }: ScheduleState,
): [Run, OccurrenceDecision][] {
  const wasFree = !hasLiveJob && waiting === 0;
  let position = waiting;
  return runs.map((run, index) => {
    const { ifBusy } = run;
    if (ifBusy === 'wait') position += 1;
    if (isSwitchedOff) return [run, 'refused'];
    if (isKeyHeld && ifBusy !== 'run') return [run, 'held'];
    if (ifBusy === 'run' || (wasFree && index === 0)) return [run, 'enqueued'];
    const waits = ifBusy === 'wait' ? position <= MAX_WAITING_OCCURRENCES : ifBusy === 'follow' && wasFree;
    return [run, waits ? 'waiting' : 'skipped'];
  });
}

/**
 * Decides what happens to the runs that a schedule has queued behind an earlier job.
 *
 * - `enqueued`: the oldest run becomes a job.
 * - `held`: all runs are skipped, because another job holds the schedule's business key.
 * - `undefined`: the runs keep waiting.
 */
export function decidePromotion(state: ScheduleState): 'enqueued' | 'held' | undefined {
  if (state.waiting === 0 || state.hasLiveJob) return undefined;
  return state.isKeyHeld ? 'held' : 'enqueued';
}

/**
 * Returns the business key for the jobs of a schedule. Jobs that may overlap get no key, because two live jobs cannot
 * share one.
 */
export function jobKeyOf({
  overlap,
  businessKey,
}: Pick<ScheduleSpec, 'overlap' | 'businessKey'>): string | undefined {
  return overlap === 'allow' ? undefined : businessKey;
}

/** Describes a schedule's jobs for `findOwner`. A schedule keeps its key when `perTenant` changes, so the twin matters. */
export function takerOf({ template: { name, extras } }: Pick<ScheduleSpec, 'template'>) {
  return { name, tenant: extras && (JSON.parse(extras) as JobExtras).tenant };
}

/**
 * Returns the timestamp for a manually triggered run of a schedule. No two runs of a schedule may have the same
 * timestamp. So this is the first millisecond from now that no stored run has, and on which no regular due time can
 * fall.
 */
export function triggerTimeMs(
  nowMs: number,
  nextAt: Date | undefined,
  isTaken: (ms: number) => boolean,
): number {
  const nextMs = nextAt?.getTime() ?? Infinity;
  let ms = nowMs;
  while (isTaken(ms) || (ms >= nextMs && (ms - nextMs) % 1_000 === 0)) ms += 1;
  return ms;
}

/** The log line for a schedule that was just marked as broken. */
export function brokenScheduleLine(id: string, fault: string): string {
  return (
    `The recurring schedule ${showValue(id)} is broken. It will not run until it is changed, or until a node ` +
    `that declares it with @Recurring restarts. Cause: ${fault}`
  );
}
