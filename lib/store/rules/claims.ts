/**
 * Decides which job a claim takes first, how the claim changes the job, and what the worker receives. The memory store
 * calls these rules, and PostgreSQL has the same rules in SQL.
 */
import {
  PLAIN_ATTRIBUTES,
  type PlainAttributes,
  type ShownAttributes,
} from '../../jobs/definition/job-attributes.js';
import { claimOrder, type PriorityRank } from '../../jobs/definition/priority.js';
import type { ClaimedJob, ExchangeRequest, HandlerFilter } from '../queue/exchange.js';
import type { BucketRef } from '../nodes/membership.js';
import { type EnqueuedJob, type JobState, started } from './job-state.js';

export interface QueuedJob {
  readonly id: string;
  readonly priority: PriorityRank;
  readonly scheduledAt: Date;
}

/** Orders jobs by their due times, and then by their ids. Among jobs of one priority, this is the claim order. */
export function compareDue(one: QueuedJob, other: QueuedJob): number {
  return one.scheduledAt.getTime() - other.scheduledAt.getTime() || compareIds(one, other);
}

export function compareIds(one: { readonly id: string }, other: { readonly id: string }): number {
  return one.id < other.id ? -1 : Number(one.id > other.id);
}

/**
 * Returns a comparator that sorts due jobs in claim order. A job rises by one priority level for each `boostMs` that it
 * has been due.
 */
export function byClaimOrder(now: Date, boostMs: number): (one: QueuedJob, other: QueuedJob) => number {
  const levelOf = ({ priority, scheduledAt }: QueuedJob): number =>
    claimOrder(priority, now.getTime() - scheduledAt.getTime(), boostMs);
  return (one, other) => levelOf(other) - levelOf(one) || compareDue(one, other);
}

/**
 * True if the job was running in two or more crashes, and so may have caused them. A claim takes at most one such job,
 * and only if the node asks for one.
 */
export function isSuspect({ crashes }: Pick<JobState, 'crashes'>): boolean {
  return crashes >= 2;
}

/**
 * Sorts due jobs in the order in which they are claimed. Suspects, which are jobs that were running during two or more
 * crashes, are left out. If the request allows a suspect, the oldest one is put first.
 */
export function inClaimOrder<Job extends QueuedJob & { readonly state: JobState }>(
  due: readonly Job[],
  { suspect, priorityBoostMs }: Pick<ExchangeRequest, 'suspect' | 'priorityBoostMs'>,
  now: Date,
): Job[] {
  const suspects = suspect ? due.filter(({ state }) => isSuspect(state)).sort(compareDue) : [];
  const others = due.filter(({ state }) => !isSuspect(state)).sort(byClaimOrder(now, priorityBoostMs));
  return [...suspects.slice(0, 1), ...others];
}

/**
 * Returns the start of the list, and stops before the first job that has already run and cannot get a free slot now.
 * Such a job must not be prefetched into the node's buffer. If it then crashed the node, the crash would not be counted
 * against it.
 */
export function claimable<Job extends { readonly state: Pick<JobState, 'executions'> }>(
  inOrder: readonly Job[],
  freeSlots: number,
): readonly Job[] {
  const end = inOrder.findIndex(({ state }, index) => index >= freeSlots && state.executions > 0);
  return end < 0 ? inOrder : inOrder.slice(0, end);
}

export function canRun(handlers: readonly HandlerFilter[], job: HandlerFilter): boolean {
  return handlers.some(({ name, version }) => name === job.name && version >= job.version);
}

/**
 * Returns the state of a job after a bucket has claimed it.
 *
 * @param begunAt - When the job starts, or `undefined` if it first waits in the node's buffer.
 */
export function afterClaim(job: JobState, bucket: BucketRef, begunAt: Date | undefined): JobState {
  const claimSeq = job.claimSeq + 1;
  return started({ ...job, status: 'running', claimSeq, bucketId: bucket.id, node: bucket.node.id }, begunAt);
}

/** Builds the `ClaimedJob` that a worker receives. The result is a copy, and shares no object with the store. */
export function claimedJobOf(job: EnqueuedJob, state: JobState, now: Date): ClaimedJob {
  const { firstDueAt, limits } = state;
  // A spread in the middle of this literal would make V8 add each later field slowly.
  const claimed = {
    id: job.id,
    name: job.name,
    version: job.version + state.versionMark,
    lane: state.lane,
    priority: state.priority,
    claimSeq: String(state.claimSeq),
    payload: parsed(job.payload),
    scheduledAt: new Date(state.scheduledAt),
    cursor: state.scheduledAt.toISOString(),
    createdAt: new Date(job.createdAt),
    started: state.begunAt !== undefined,
    waitedMs: now.getTime() - state.scheduledAt.getTime(),
    executions: state.executions + (state.begunAt ? 0 : 1),
    failures: state.failures,
    crashes: state.crashes,
    backoff: job.backoff && { ...job.backoff },
    timeoutMs: job.timeoutMs,
    idempotencyKey: job.idempotencyKey?.key,
    trace: job.trace,
    lastError: state.error,
    outageMs: state.outageSince && now.getTime() - state.outageSince.getTime(),
    permits: limits?.turns.map((permit) => ({ ...permit })),
    limitKey: job.limitKey,
  };
  return Object.assign(claimed, shownAttributesOf(job), {
    ...(firstDueAt && { firstDueAt: new Date(firstDueAt) }),
    ...(limits?.carried && { carried: structuredClone(limits.carried) }),
    ...(state.pausedAt && limits && { wasPaused: true }),
  });
}

export function shownAttributesOf(job: EnqueuedJob): ShownAttributes {
  const { maxRetries, businessKey, tags, metadata } = job;
  const copies = { tags: [...tags], metadata: parsed(metadata) };
  return { maxRetries, ...plainAttributesOf(job), businessKey, ...copies, parentId: parentIdOf(job) };
}

/** Returns deep copies of a job's plain attributes. */
export function plainAttributesOf(job: PlainAttributes): PlainAttributes {
  const given = PLAIN_ATTRIBUTES.filter((name) => job[name] !== undefined);
  return given.length > 0 ? structuredClone(Object.fromEntries(given.map((name) => [name, job[name]]))) : {};
}

/** Returns the id of the job's parent. For a job in a batch that has no parent job, this is the id of the batch. */
export function parentIdOf({ parent, batch }: EnqueuedJob): string | undefined {
  return (parent ?? batch)?.id;
}

export function parsed(json: string | undefined): unknown {
  return json === undefined ? undefined : JSON.parse(json);
}
