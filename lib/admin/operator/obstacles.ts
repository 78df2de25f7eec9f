/**
 * Lists the actions on jobs, and decides whether one would do anything to a job. The page's buttons, the preview and the result all ask this
 * file, so that the three agree. The page bundles this file, so it must also run in a browser.
 */
import type { JobInfo } from '../../client/job-info.js';
import { type JobAction, statusesFor } from '../../jobs/job-status.js';
import type { JobPriority } from '../../jobs/definition/priority.js';

export const JOB_KINDS = [
  'cancel',
  'abandon',
  'redrive',
  'pause',
  'resume',
  'run_now',
  'move',
  'discard',
] as const;

export type JobActionKind = (typeof JOB_KINDS)[number];

/** Where the action `move` puts its jobs. At least one field is set, and no other action has these fields. */
export interface Destination {
  readonly toLane?: string | undefined;
  readonly toPriority?: JobPriority | undefined;
}

/** The facts about a job that lists have too. The page has its times as strings. */
export interface ListedJob extends Pick<
  JobInfo,
  'status' | 'pauseRequested' | 'undoing' | 'lane' | 'priority'
> {
  readonly scheduledAt: Date | string;
  readonly waitingFor?:
    | { readonly reason: 'limit' }
    | { readonly reason: 'step'; readonly waits: readonly { readonly step: string; readonly retry?: true }[] }
    | undefined;
}

export function jobActionOf(kind: JobActionKind): JobAction | 'discard' {
  if (kind === 'abandon') return 'cancel';
  return kind === 'run_now' ? 'reschedule' : kind;
}

/** Returns why the action would not change the job, as a phrase that follows the job's name, or undefined if it would. */
export function obstacleOf(
  { kind, toLane, toPriority }: { readonly kind: JobActionKind } & Destination,
  job: ListedJob,
  nowMs: number,
): string | undefined {
  const { status, lane, priority } = job;
  const isPaused = status === 'paused' || job.pauseRequested;
  if (kind === 'pause' && isPaused) return 'is already paused';
  if (!statusesFor(jobActionOf(kind)).includes(status) || (kind === 'resume' && !isPaused))
    return `has the status ${status}${kind === 'discard' ? '. Cancel the job first' : ''}`;
  if (kind === 'cancel' && job.undoing) return 'is being undone, and will end when the undo is complete';
  if ((toLane ?? toPriority) && lane === (toLane ?? lane) && priority === (toPriority ?? priority))
    return 'already has that lane and priority';
  if (kind !== 'run_now') return undefined;
  const step = suspendedAt(job);
  if (step !== undefined)
    return `will still wait at step ${JSON.stringify(step)}, because a new due time does not end a wait`;
  return new Date(job.scheduledAt).getTime() <= nowMs ? 'is already due' : undefined;
}

/** Returns the step at which a job sleeps or waits, unless one of its steps waits for a retry. */
export function suspendedAt({ waitingFor }: ListedJob): string | undefined {
  return waitingFor?.reason === 'step' && !waitingFor.waits.some(({ retry }) => retry)
    ? waitingFor.waits[0]?.step
    : undefined;
}
