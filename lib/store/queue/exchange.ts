/**
 * Declares the requests and replies of `JobQueue`, which the worker uses to claim jobs and to record outcomes. The main
 * request, called an exchange, records the outcomes of finished jobs, claims new jobs, or does both. It can also claim
 * jobs "ahead": such jobs wait in the node's buffer until a slot is free. In the type names, a stream means the pending
 * jobs of one lane and one priority, sorted by due time.
 */

import type { ClaimRef } from './claim-ref.js';
import type { NewJob } from '../jobs/new-job.js';
import type { JobAttributes } from '../../jobs/definition/job-attributes.js';
import type { ExecutionOutcome } from '../../jobs/job-status.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { CarriedCosts, JobPermits, Permit } from '../../jobs/rules/permits.js';
import type { BucketRef } from '../nodes/membership.js';

/** A handler of a node. It can run jobs called `name` whose version is at most `version`. */
export interface HandlerFilter {
  readonly name: string;
  readonly version: number;
}

export type { ClaimRef };

/** The outcome of one execution. The store records it only if `id` and `claimSeq` match the job's current claim. */
export interface Settlement {
  readonly id: string;
  readonly claimSeq: string;
  readonly outcome: Exclude<ExecutionOutcome, 'crashed' | 'canceled' | 'waited' | 'undone'>;
  /** The handler's result as JSON text. Only for the outcome `succeeded`. */
  readonly result?: string;
  /**
   * The error text, without characters that a store cannot keep. For `failed` and `retried`, the store also saves it as
   * the job's last error.
   */
  readonly error?: string;
  /** For `retried` and `snoozed`, the milliseconds until the job is due again. A `released` job keeps its due time. */
  readonly delayMs?: number;
  /** True if the job has `history: 'drop'`, so the store keeps nothing after a success. */
  readonly drop?: boolean;
  /** Set with the outcome `succeeded` if the handler has called `ctx.continue`. */
  readonly successor?: Successor;
  /** The last value passed to `ctx.progress()`, as JSON text. */
  readonly progress?: string;
  /**
   * How long ago the handler started, for a job that was claimed ahead (buffered on the node). Absent if the handler
   * never started, in which case the outcome is `released`.
   */
  readonly ranMs?: number;
  /**
   * True if the handler's error reported that a service is down. If the job fails this way repeatedly, each later claim
   * reports the total duration in `outageMs`. A `released` outcome does not reset that duration.
   */
  readonly outage?: boolean;
  /**
   * True if the job is snoozed because an encryption key is unavailable. `error` is then Ratchet's own text, and is not
   * encrypted. A store ignores this field.
   */
  readonly isKeyFault?: boolean;
  /** Works like `isKeyFault`, for a job that is snoozed because the handler's code does not fit its recorded steps. */
  readonly isHeld?: boolean;
  /**
   * Adds detail to the outcome of a job with steps:
   * - `waits` (outcome `snoozed`): the job is suspended until a signal, timer or batch that it waits for may be ready.
   * - `canceled` (outcome `failed`): the job's compensations have all run, and the job ends as canceled. `error`, if
   *   set, is saved as the job's error.
   * - `final` (outcome `failed`): the job fails, and no compensations run.
   *
   * In every other case, a `failed` job that has compensations stays live so that they can run.
   */
  readonly steps?: 'waits' | 'canceled' | 'final';
  /** Set together with `steps: 'waits'` for a job with a cost. The store keeps the value, and returns it with each later claim. */
  readonly carried?: CarriedCosts | undefined;
  /**
   * Set together with `steps: 'canceled'` if the handler called `ctx.cancel`, or if the job is superseded. No compensation
   * has run yet, so a job that has compensations stays live, as after a cancel from outside. `error` holds the reason.
   */
  readonly byHandler?: true;
  /**
   * True if the execution saved a step, which reset the job's counts of failures and crashes. The worker only needs
   * this field for the events that it emits, so a store ignores it.
   */
  readonly advanced?: true;
  /**
   * Set if the handler is still running after a timeout or cancel. The job then keeps counting against its limits until
   * the node reports that the handler has ended, but at most this long.
   */
  readonly keepPermitsMs?: number;
  /**
   * Set if the job is `released` before its handler was called, because it must first wait for these limits. The claim
   * does not count as an execution. Without any permit, the job has no limits afterwards.
   */
  readonly limits?: JobPermits & Pick<ClaimedJob, 'name' | 'version' | 'lane' | 'priority'>;
}

/**
 * The job that continues a job. The store inserts it in the commit that ends the job, without checking its business key,
 * which is that of the job. In the same commit, the store notes for the chain which signals the job has received.
 * If a pause was requested for the job, the successor is paused.
 */
export interface Successor {
  readonly job: NewJob;
  readonly chainId: string;
}

/** The latest `ctx.progress()` value of a running job. */
export interface ProgressReport {
  readonly id: string;
  readonly claimSeq: string;
  /** The progress value as JSON text. */
  readonly value: string;
}

/**
 * A position among the pending jobs of one lane and priority. It is a due time in the database's own text format,
 * because a JavaScript `Date` would lose the microseconds.
 */
export type StreamCursor = string;

/** One request of a worker for one bucket. It records outcomes and progress, claims jobs, or does both. */
export interface ExchangeRequest {
  readonly bucket: BucketRef;
  /** The outcomes to record. */
  readonly settle: readonly Settlement[];
  readonly progress: readonly ProgressReport[];
  /** The maximum number of jobs to claim for free slots. These jobs count as started as soon as they are claimed. */
  readonly want: number;
  /**
   * The number of additional jobs to claim for the node's buffer, where they wait for a free slot. A job that has run
   * before must not be buffered. The claim stops when it reaches such a job, and returns a `nextDueInMs` of 0.
   */
  readonly wantAhead?: number;
  /**
   * The jobs that wait in the node's buffer. The store must check that each may still start, without writing anything.
   * The reply lists the jobs that must not start in `gone`.
   */
  readonly check?: readonly ClaimRef[];
  /** The node's handlers. The store claims only jobs that one of these handlers can run. */
  readonly handlers: readonly HandlerFilter[];
  /** Restricts the claim and `nextDueInMs` to these jobs and their children. Only `manualRatchet` sets it. */
  readonly only?: readonly string[];
  /** The scan cursor for each priority: the position at which the claim starts to search for pending jobs. */
  readonly cursors: Partial<Record<PriorityRank, StreamCursor>>;
  /**
   * Many jobs can have the same due time as the cursor in `cursors`. Among those, the claim may skip the jobs with an
   * id smaller than the id given here for their priority. A store may ignore this field.
   */
  readonly cursorIds?: Partial<Record<PriorityRank, string>>;
  /**
   * True if the node can take one job that was running during two or more node crashes. Such a job may have caused the
   * crashes, so a node runs at most one at a time.
   */
  readonly suspect: boolean;
  /**
   * The number of extra rows that the claim should read. Where the claim starts to search (`cursors`), this many jobs
   * have no handler on this node, so the claim must read past them.
   */
  readonly readPast?: number;
  /**
   * True if the claim may keep reading rows until it has enough jobs. With a row limit, a claim might see only rows
   * that other nodes are claiming, and mistake a busy lane for an empty one. The worker sets this if it has not
   * recently seen any job that it cannot run.
   */
  readonly readAll?: boolean;
  /**
   * True if the worker expects only the few new jobs that a wakeup has announced. The store may then use a cheaper
   * claim, which leaves out `nextDueInMs` and takes no suspect (a job that was running in repeated crashes). A store
   * can ignore this field.
   */
  readonly expectsFew?: boolean;
  /**
   * True if the worker has not called `LimitStore.admit` before this claim. The store must then set `nextAdmissionInMs`
   * in its reply, and must claim nothing if `admit` could claim a job. This field is only sent to stores with
   * {@link QueueFeatures.admissionCheck}.
   */
  readonly checkAdmission?: boolean;
  /**
   * True if the store must wait for locked rows instead of skipping them. The worker sets this after a lock has kept a
   * job's outcome from being recorded five times. It also sets this for the last request when it drains a bucket.
   */
  readonly wait: boolean;
  /** A due job rises by one priority level each time that it has waited this many milliseconds. 0 turns this off. */
  readonly priorityBoostMs: number;
}

/** The store's reply to an {@link ExchangeRequest}. */
export interface ExchangeAnswer {
  /**
   * False if the node no longer owns the bucket. The store then claims nothing, but still tries to record the outcomes.
   */
  readonly owned: boolean;
  /** True if the bucket is being drained, so it claims no more jobs. */
  readonly completing: boolean;
  /**
   * True if the bucket's lane is paused. Nothing is claimed, and buffered jobs must not start. Must be accurate at
   * least for requests that claim jobs or have `check`.
   */
  readonly paused: boolean;
  /** The ids from `check` that must not start, because the claim is no longer held or a pause was requested. */
  readonly gone: readonly string[];
  /** The ids of the jobs whose outcomes were recorded. */
  readonly recorded: readonly string[];
  /** The ids of the jobs that another session had locked. The worker sends their outcomes again. */
  readonly skipped: readonly string[];
  /** The ids of the jobs whose outcome or progress report was discarded, because the claim is no longer held. */
  readonly lost: readonly string[];
  /**
   * The ids of the jobs that were reported as `failed`, but are due again so that the compensations of their steps can
   * run.
   */
  readonly undoing?: readonly string[];
  /** The newly claimed jobs, in claim order. */
  readonly claimed: readonly ClaimedJob[];
  /**
   * A failed job can have an `@OnJobFailure` handler, which runs as a new job. This lists the lanes and priorities of
   * the new jobs that this request created.
   */
  readonly spawned: readonly { readonly lane: string; readonly priority: PriorityRank }[];
  /**
   * The milliseconds until the next pending job of the lane is due, or `undefined` if there is none. Retries that this
   * same request scheduled are not considered.
   *
   * 0 means that some due jobs were not claimed. Their payloads were too large for this reply, the next job needs a
   * free slot and may not wait in the node's buffer, or another node has won some of the jobs that the claim had chosen.
   */
  readonly nextDueInMs: number | undefined;
  /**
   * For a request with `checkAdmission`, the milliseconds until the worker should call `LimitStore.admit`. The value 0
   * means that the call is needed now, and that nothing was claimed. The field is absent if none of the bucket's jobs
   * waits for a limit.
   */
  readonly nextAdmissionInMs?: number;
}

/** For up to this many new jobs, only one node claims immediately, and that node tries a cheaper claim. */
export const FEW_JOBS = 4;

/** The cost that an admission has charged for one job under one rate. */
export interface CostCharge extends Pick<Permit, 'limit' | 'rateKey'> {
  /** 0 for a job that continues after a wait, and for a job that must fail because one of its costs is above `max`. */
  readonly cost: number;
  /** Identifies the entry that the cost was added to. */
  readonly slotMs: number;
  /** The longest window that may apply to the key. Costs are kept for that long. */
  readonly windowMs: number;
  /** Set to the rate's `max` if the job's cost is above it. */
  readonly exceededMax?: number | undefined;
}

/** A job that a node has claimed and may run. */
export interface ClaimedJob extends JobAttributes {
  readonly id: string;
  readonly name: string;
  /**
   * The version as it is stored. Once the job has recorded steps, it includes a large offset (`STEPS_MARK`), so that
   * nodes without support for steps do not claim the job.
   */
  readonly version: number;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly claimSeq: string;
  /** The payload, parsed from JSON. */
  readonly payload: unknown;
  readonly scheduledAt: Date;
  /** When the job was first due. Only set once a retry, a snooze or a crash has moved `scheduledAt`. */
  readonly firstDueAt?: Date | undefined;
  /**
   * `scheduledAt` in the database's own text format. The worker uses it to decide where later claims start to search
   * (`cursors`).
   */
  readonly cursor: StreamCursor;
  readonly createdAt: Date;
  /**
   * True if the job counts as started by this claim. False if the job was claimed for the node's buffer, in which case
   * its outcome reports when it started.
   */
  readonly started: boolean;
  /** The time between the job's due time and this claim. */
  readonly waitedMs: number;
  /** The number of started executions, including this one. The handler sees it as `ctx.execution`. */
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  /** The trace context of the enqueue. The job of a failure handler has the trace context of the failed job. */
  readonly trace?: string | undefined;
  readonly lastError: string | undefined;
  /**
   * If the job's latest executions all reported that a service is down, this is the time since the first of those
   * reports.
   */
  readonly outageMs?: number | undefined;
  /** The permits of concurrency and rate limits that the job was given. The job keeps them until this claim ends. */
  readonly permits?: readonly Permit[] | undefined;
  /** One entry for each of the job's rates that the admission's request has declared with a cost. */
  readonly charges?: readonly CostCharge[] | undefined;
  /** The value of `Settlement.carried` at the job's last wait. */
  readonly carried?: CarriedCosts | undefined;
  /** True if the job is the trial of an open circuit breaker. */
  readonly isTrial?: boolean | undefined;
  readonly limitKey?: string | undefined;
  /** True if the job was paused since its enqueue or its last redrive. Only a job with limits needs this field. */
  readonly wasPaused?: boolean | undefined;
  /** The later debounced job that this job must give way to, or the error of the search for it. Stores never set this field. */
  readonly successor?: { readonly id: string } | { readonly error: unknown };
  /** Says why some values are only placeholders. Ratchet's encryption sets this field, and stores never do. */
  readonly unreadable?: Error;
}

/** Says what a claim for a bucket would find. */
export interface PeekAnswer extends Pick<ExchangeAnswer, 'owned' | 'completing' | 'paused'> {
  /**
   * The milliseconds until the first pending job of the bucket's lane and priority is due. The value is 0 or less if
   * that job is already due, and `undefined` if there is no pending job. The search also includes jobs without a
   * handler on this node, jobs that were running in crashes, and jobs with limits.
   */
  readonly firstDueInMs: number | undefined;
}

/**
 * Asks for the oldest pending jobs that a node can run, so that the node knows where its claims should start to search.
 */
export interface ProbeRequest {
  readonly lane: string;
  readonly handlers: readonly HandlerFilter[];
  /** The priorities to search. Each is searched up to the position `upTo`. */
  readonly streams: readonly { readonly priority: PriorityRank; readonly upTo: StreamCursor }[];
}

export interface ProbeAnswer {
  /** For each requested priority, the position of the oldest pending job that the node can run, at or before `upTo`. */
  readonly oldest: Partial<Record<PriorityRank, StreamCursor>>;
  /** How long the query took by the database's own clock. Network time and waiting in the client are not included. */
  readonly tookMs: number;
}

/**
 * Asks whether the oldest due jobs of a lane are all jobs that this node has no handler for. The worker asks this when
 * a claim returned fewer jobs than requested.
 */
export interface ForeignRequest {
  readonly lane: string;
  /** The only priority to check. If absent, all priorities are checked. */
  readonly priority?: PriorityRank;
  readonly handlers: readonly HandlerFilter[];
  /**
   * For each priority, the position at which to start searching for pending jobs, as in {@link ExchangeRequest.cursors}.
   */
  readonly cursors: Partial<Record<PriorityRank, StreamCursor>>;
}

/** Describes a lane and priority in which this node has no handler for the oldest due jobs. */
export interface ForeignStream {
  readonly priority: PriorityRank;
  /** The number of jobs that the node cannot run, among the rows that one claim reads. */
  readonly foreign: number;
  /**
   * Some names of the jobs that the node cannot run. The sample includes both the oldest and the newest of these jobs.
   */
  readonly names: readonly string[];
  /** True if the search found a job that this node can run, behind the jobs that it has no handler for. */
  readonly own: boolean;
  /**
   * The position of the first job that the node can run, or of the last row read if there is no such job. For a while,
   * the node's claims may start to search here, and so skip the jobs that it cannot run.
   */
  readonly resumeAt: StreamCursor;
  /**
   * The number of jobs that are due exactly at `resumeAt`, and that come before the first job that the node can run. A
   * claim that starts at `resumeAt` must skip these jobs first.
   */
  readonly hidden: number;
}

/**
 * Asks the store to compare the jobs that a node believes it has claimed with the claims that are stored. The node asks
 * this after a reply from the store was lost.
 */
export interface ReconcileRequest {
  readonly buckets: readonly BucketRef[];
  /**
   * The claims that the node knows about: jobs that are running, and finished jobs whose outcome is not recorded yet.
   */
  readonly known: readonly { readonly id: string; readonly claimSeq: string }[];
  /** The finished claims in `known` whose outcome was sent, but may not have been committed. */
  readonly unsettled: readonly { readonly id: string; readonly claimSeq: string; readonly drop?: boolean }[];
  /** True if the node will not take over the `orphanedClaims` of this answer. */
  readonly isReadOnly?: boolean;
}

export interface ReconcileAnswer {
  /**
   * The jobs that the store has assigned to this node, but that are missing from the request's `known` list. Each comes
   * with its bucket. The node takes these jobs over.
   */
  readonly orphanedClaims: readonly { readonly bucketId: string; readonly job: ClaimedJob }[];
  /** The ids from `unsettled` whose outcome was committed. */
  readonly recorded: readonly string[];
  /** The ids from `recorded` of jobs that failed and must now run their compensations. Absent if there are none. */
  readonly undoing?: readonly string[];
  /** The ids of the jobs that this node lost before it could record their outcome. */
  readonly lost: readonly string[];
  /** The ids of the buckets that the node no longer owns. */
  readonly superseded: readonly string[];
}
