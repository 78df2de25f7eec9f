/**
 * Decides what becomes of the occurrences of a recurring schedule. A store reads how the schedule stands, calls these functions, and
 * writes the result if the schedule has not changed since. PostgreSQL has the same rules in `fire.ts`, `promote.ts` and `trigger.ts`.
 */
import type { ScheduleSpec } from '../../jobs/recurrence.js';
import { MOST_WAITING, type PlannedRun } from '../schedule-store.js';

export interface ScheduleStanding {
  readonly hasLiveJob: boolean;
  /** The number of its occurrences that wait. */
  readonly waiting: number;
  /** A live job that is not of the schedule has the schedule's business key. */
  readonly isKeyHeld: boolean;
  /** Every node that serves its lane has switched its priority off. */
  readonly isSwitchedOff: boolean;
}

/** `held` means that the business key is taken, and `refused` that the priority is disabled. Both are stored as `skipped`. */
export type OccurrenceFate = 'enqueued' | 'waiting' | 'skipped' | 'held' | 'refused';

/** What a trigger without `ifBusy` does. */
export const IF_BUSY = { allow: 'run', queue: 'wait', skip: 'skip' } as const;

/** Gives each run of one firing its fate. A trigger is a firing with one run. Only the first run can find the schedule free. */
export function decideOccurrences<Run extends Pick<PlannedRun, 'ifBusy'>>(
  runs: readonly Run[],
  { hasLiveJob, waiting, isKeyHeld, isSwitchedOff }: ScheduleStanding,
): [Run, OccurrenceFate][] {
  const wasFree = !hasLiveJob && waiting === 0;
  let place = waiting;
  return runs.map((run, index) => {
    const { ifBusy } = run;
    if (ifBusy === 'wait') place += 1;
    if (isSwitchedOff) return [run, 'refused'];
    if (isKeyHeld && ifBusy !== 'run') return [run, 'held'];
    if (ifBusy === 'run' || (wasFree && index === 0)) return [run, 'enqueued'];
    const waits = ifBusy === 'wait' ? place <= MOST_WAITING : ifBusy === 'follow' && wasFree;
    return [run, waits ? 'waiting' : 'skipped'];
  });
}

/** `enqueued`: the oldest waiting occurrence becomes a job. `held`: all of them are skipped. Undefined: nothing happens now. */
export function decidePromotion(standing: ScheduleStanding): 'enqueued' | 'held' | undefined {
  if (standing.waiting === 0 || standing.hasLiveJob) return undefined;
  return standing.isKeyHeld ? 'held' : 'enqueued';
}

/** The business key that the jobs of a schedule carry. Jobs that may overlap could not share one. */
export function jobKeyOf({ overlap, businessKey }: ScheduleSpec): string | undefined {
  return overlap === 'allow' ? undefined : businessKey;
}

/** The time of a triggered occurrence: the first millisecond from now that is not taken, and that the plan cannot need. */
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
