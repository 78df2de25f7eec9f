/**
 * Computes the fields that limits add to a job: its position in a key queue, the flag that says that this queue has
 * changed, and its seats. `job-document.ts` stores them in the same write as the job's state. This file does no I/O.
 */
import type { Permit } from '../../../jobs/rules/permits.js';
import { orderedPositionMs } from '../../../store/rules/admission.js';
import { isResumedJob } from '../../../store/rules/budgets.js';
import type { JobState } from '../../../store/rules/job-state.js';

export interface LimitFields {
  /**
   * The key queue that the job waits in, or blocks because of `onFailure: 'hold'`. Ordered jobs share a queue if they
   * have the same first limit and key. Other jobs share a queue if only their due times differ.
   */
  readonly keyQueue?: string | undefined;
  /** The job's position in its key queue, as a time. The id breaks ties. */
  readonly keyQueueMs?: number | undefined;
  /** Names a key queue whose hint does not reflect the last change of this job. No other flag has the same `changeId`. */
  readonly changedQueue?: string | undefined;
  readonly changeId?: string | undefined;
  readonly seats?: readonly Seat[] | undefined;
}

/** A job's share of the concurrency of one key. A unique index on `permit` and `no` gives each seat to only one job. */
export interface Seat {
  readonly permit: string;
  /** A number below the concurrency. Without a concurrency, it is a string that no other claim uses. */
  readonly no: number | string;
  /** The job's key for the rate of the same limit. Only the counts for operators use it. */
  readonly rateKey: string;
  readonly claimSeq: number;
  readonly bucketId: string;
  /** The `permitGrace` of the node that has claimed the job. */
  readonly graceMs?: number | undefined;
  /** Set if the claim has ended, but its handler may still be running. */
  readonly keptUntil?: Date | undefined;
}

interface Job extends LimitFields, Pick<JobState, 'status' | 'limits'> {
  readonly name: string;
  readonly version: number;
  readonly createdAt: Date;
  readonly hasWaited?: true | undefined;
}

export type LimitKey = Pick<Permit, 'limit' | 'key'>;

/** Joins a limit name and a key into one id. The id is unambiguous, because a limit name cannot contain a tab. */
export function limitKeyId({ limit, key }: LimitKey): string {
  return `${limit}\t${key}`;
}

export function isOrdered({ limits }: Pick<JobState, 'limits'>): boolean {
  return limits !== undefined && limits.order !== 'none';
}

export function isResumed(job: Pick<Job, 'hasWaited'> & Parameters<typeof isResumedJob>[1]): boolean {
  return isResumedJob(job.hasWaited, job);
}

/** Returns the fields of a job with limits after it has changed to `state`. */
export function limitFields(job: Job, state: JobState, changeId: string): LimitFields {
  const position = positionOf(job, state);
  const changedQueue = position?.keyQueue ?? job.keyQueue;
  const kept = job.seats?.filter(({ keptUntil }) => keptUntil);
  return {
    keyQueue: position?.keyQueue,
    keyQueueMs: position?.keyQueueMs,
    ...(changedQueue !== undefined && { changedQueue, changeId }),
    ...(state.status !== 'running' && { seats: kept?.length ? kept : undefined }),
  };
}

/** Returns the fields with which a running job keeps its seats for `forMs`, although its claim is about to end. */
export function keptSeats({ seats }: LimitFields, forMs: number | undefined, now: Date): LimitFields {
  if (!seats || !forMs) return {};
  const keptUntil = new Date(now.getTime() + forMs);
  return { seats: seats.map((seat) => ({ keptUntil, ...seat })) };
}

function positionOf(job: Job, state: JobState): { keyQueue: string; keyQueueMs: number } | undefined {
  const { status, limits, lane, priority, executions, scheduledAt } = state;
  const first = limits?.turns[0];
  const wasUnblocked = job.status === 'failed' && job.keyQueue === undefined;
  const blocks = limits?.order === 'held' && (status === 'paused' || (status === 'failed' && !wasUnblocked));
  if (!first || (status !== 'pending' && !blocks)) return undefined;
  if (limits.order !== 'none') {
    const positionMs = orderedPositionMs(executions, job.createdAt, scheduledAt);
    return { keyQueue: limitKeyId(first), keyQueueMs: status === 'failed' ? -Infinity : positionMs };
  }
  const permits = limits.turns.map(({ limit, key, rateKey }) => [limit, key, rateKey]);
  const kind = [job.name, job.version, lane, priority, isResumedJob(job.hasWaited, state)];
  return { keyQueue: JSON.stringify([...kind, permits]), keyQueueMs: scheduledAt.getTime() };
}
