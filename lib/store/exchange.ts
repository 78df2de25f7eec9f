/**
 * Declares the requests and replies of `JobQueue`, which the worker uses to claim jobs and to record outcomes. The main
 * request, called an exchange, records the outcomes of finished jobs, claims new jobs, or does both. It can also claim
 * jobs "ahead": such jobs wait in the node's buffer until a slot is free. In the type names, a stream means the pending
 * jobs of one lane and one priority, sorted by due time.
 */

import type { JobAttributes } from '../jobs/job-attributes.js';
import type { ExecutionOutcome } from '../jobs/job-status.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { JobTurns, Turn } from '../jobs/turns.js';
import type { BucketRef } from './membership.js';

/** A handler of a node. It can run jobs called `name` whose version is at most `version`. */
export interface HandlerFilter {
  readonly name: string;
  readonly version: number;
}

/** Identifies one claim of a job. Each new claim of the same job has a higher `claimSeq`. */
export interface ClaimRef {
  readonly id: string;
  readonly claimSeq: string;
}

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
  /** The last value passed to `ctx.progress()`, as JSON text. */
  readonly progress?: string;
  /**
   * How long ago the handler started, for a job that was claimed ahead (buffered on the node). Absent if the handler
   * never started, in which case the outcome is `released`.
   */
  readonly ranMs?: number;
  /**
   * True if the handler's error reported that a service is down. While the job keeps ending this way, its later claims
   * report in `outageMs` how long the outage has lasted. A `released` outcome does not reset that time.
   */
  readonly outage?: boolean;
  /**
   * Refines the outcome of a job with steps:
   * - `waits`, with `snoozed`: the job sleeps until one of its waits may have ended.
   * - `canceled`, with `failed`: the undo is complete, and the job ends as canceled.
   * - `final`, with `failed`: the job fails without an undo.
   *
   * In every other case, a `failed` job that needs an undo stays live so that the undo can run.
   */
  readonly steps?: 'waits' | 'canceled' | 'final';
  /**
   * True if the execution recorded a step, which reset the job's counts of failures and crashes. Only events use this
   * field, so a store ignores it.
   */
  readonly advanced?: true;
  /**
   * Set if the handler is still running. The claim then keeps its limit permits until the node releases them, but at
   * most this long.
   */
  readonly keepPermitsMs?: number;
  /**
   * Set if the job is `released` before its handler was called, because it must first wait for these limits. The claim
   * does not count as an execution.
   */
  readonly limits?: JobTurns & Pick<ClaimedJob, 'name' | 'version' | 'lane' | 'priority'>;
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
export type StreamPlace = string;

/** One request of a worker for one bucket. It records outcomes and progress, claims jobs, or does both. */
export interface ExchangeRequest {
  readonly bucket: BucketRef;
  /** The outcomes to record. */
  readonly settle: readonly Settlement[];
  readonly progress: readonly ProgressReport[];
  /** The maximum number of jobs to claim for free slots. These jobs count as started as soon as they are claimed. */
  readonly want: number;
  /**
   * The number of additional jobs to claim ahead for the node's buffer, in the same order. A job that has run before
   * must not be claimed ahead: the claim stops before that job, and returns a `nextDueInMs` of 0. Only sent to stores
   * with {@link JobStoreFeatures.claimAhead}.
   */
  readonly wantAhead?: number;
  /**
   * The claims of jobs in the node's buffer, which the store must verify without writing anything. In the reply, `gone`
   * lists those jobs that must not start. Only sent to stores with {@link JobStoreFeatures.claimAhead}.
   */
  readonly check?: readonly ClaimRef[];
  /** The node's handlers. The store claims only jobs that one of these handlers can run. */
  readonly handlers: readonly HandlerFilter[];
  /** Restricts the claim and `nextDueInMs` to these jobs and their children. Only `manualRatchet` sets it. */
  readonly only?: readonly string[];
  /** The scan cursor for each priority: the position at which the claim starts to search for pending jobs. */
  readonly floors: Partial<Record<PriorityRank, StreamPlace>>;
  /**
   * For each priority, a job id that refines the start position in `floors`. Among jobs that are due exactly at that
   * position, the claim may skip those with smaller ids. A store may ignore this field.
   */
  readonly floorIds?: Partial<Record<PriorityRank, string>>;
  /**
   * True if the claim may include one job that was running in two or more crashes. A node runs at most one such job at
   * a time.
   */
  readonly suspect: boolean;
  /**
   * The number of extra rows that the claim should read. At the position where the claim starts to search, this many
   * jobs have no handler on this node, so the claim must read past them.
   */
  readonly readPast?: number;
  /**
   * True if the claim may keep reading until it has enough jobs. With a row limit, a claim might see only rows that
   * other nodes are claiming, and mistake a busy lane for an empty one. The worker sets this when it had a handler for
   * all jobs that it has seen recently.
   */
  readonly readAll?: boolean;
  /**
   * @deprecated Workers no longer send this field, which claimed jobs for the node's buffer and recorded when they
   * started. Use `wantAhead`.
   */
  readonly ahead?: {
    /**
     * The number of claimed jobs that start immediately, counted in claim order. The other jobs wait in the node's
     * buffer.
     */
    readonly beginNow: number;
    /** Jobs that were claimed ahead earlier, and whose start this request records. */
    readonly begin: readonly { readonly id: string; readonly claimSeq: string }[];
    /**
     * The number of the start mark, which is the record that lists the jobs in `begin`. A bucket uses each number only
     * once.
     */
    readonly mark: number;
    /**
     * The numbers of earlier records of started jobs (see `mark`) to delete, because the outcomes of all their jobs
     * have been recorded.
     */
    readonly forget: readonly number[];
  };
  /**
   * True if the store must wait for locked rows instead of skipping them. The worker sets this after a job's outcome
   * was skipped five times because of a lock, and for the last request of a drain.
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
  /** The ids of the jobs that were recorded as `failed`, but are due again because their steps must be undone first. */
  readonly undoing?: readonly string[];
  /** The newly claimed jobs, in claim order. */
  readonly claimed: readonly ClaimedJob[];
  /** The lanes and priorities in which this request inserted jobs for failure handlers. */
  readonly spawned: readonly { readonly lane: string; readonly priority: PriorityRank }[];
  /**
   * The milliseconds until the next pending job of the lane is due, or `undefined` if there is none. Retries recorded
   * by this same request are not considered. 0 means that due jobs were left out, because the payloads were too large,
   * or because the next job needs a free slot and may not wait in the node's buffer.
   */
  readonly nextDueInMs: number | undefined;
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
  /**
   * `scheduledAt` in the database's own text format. The worker uses it to decide where later claims start to search
   * (`floors`).
   */
  readonly place: StreamPlace;
  readonly createdAt: Date;
  /**
   * True if the job counts as started by this claim. False if the job was claimed for the node's buffer, in which case
   * its outcome reports when it started.
   */
  readonly begun: boolean;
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
   * How long the job's executions have kept reporting that a service is down (`outage`), counted from the first such
   * outcome.
   */
  readonly outageMs?: number | undefined;
  /** The limit permits that the job holds for as long as this claim is held. */
  readonly turns?: readonly Turn[] | undefined;
  readonly limitKey?: string | undefined;
}

/**
 * Asks for the oldest pending jobs that a node can run, so that the node knows where its claims should start to search.
 */
export interface ProbeRequest {
  readonly lane: string;
  readonly handlers: readonly HandlerFilter[];
  /** The priorities to search. Each is searched up to the position `upTo`. */
  readonly streams: readonly { readonly priority: PriorityRank; readonly upTo: StreamPlace }[];
}

export interface ProbeAnswer {
  /** For each requested priority, the position of the oldest pending job that the node can run, at or before `upTo`. */
  readonly oldest: Partial<Record<PriorityRank, StreamPlace>>;
  /** How long the query took by the database's own clock. Network time and waiting in the client are not included. */
  readonly tookMs: number;
}

/**
 * Asks whether the front of a lane is filled with jobs that this node has no handler for. The worker asks this when a
 * claim returned fewer jobs than requested.
 */
export interface ForeignRequest {
  readonly lane: string;
  /** The only priority to check. If absent, all priorities are checked. */
  readonly priority?: PriorityRank;
  readonly handlers: readonly HandlerFilter[];
  /**
   * For each priority, the position at which to start searching for pending jobs, as in {@link ExchangeRequest.floors}.
   */
  readonly floors: Partial<Record<PriorityRank, StreamPlace>>;
}

/** Describes the due jobs of one lane and priority, when this node has no handler for the jobs at the front. */
export interface ForeignStream {
  readonly priority: PriorityRank;
  /** The number of jobs that the node cannot run, among the rows that one claim reads. */
  readonly foreign: number;
  /**
   * Some names of the jobs that the node cannot run. The sample includes both the oldest and the newest of these jobs.
   */
  readonly names: readonly string[];
  /** True if a job that the node can run comes after the jobs that it cannot run. */
  readonly own: boolean;
  /**
   * The position of the first job that the node can run, or of the last row read if there is no such job. For a while,
   * the node's claims may start to search here, and so skip the jobs that it cannot run.
   */
  readonly resumeAt: StreamPlace;
  /**
   * The number of jobs with the same due time that a claim from `resumeAt` must skip before it reaches a job that the
   * node can run.
   */
  readonly hidden: number;
}

/** Asks the store to compare a node's claims with its own records, after a reply was lost. */
export interface ReconcileRequest {
  readonly buckets: readonly BucketRef[];
  /**
   * The claims that the node knows about: jobs that are running, and finished jobs whose outcome is not recorded yet.
   */
  readonly known: readonly { readonly id: string; readonly claimSeq: string }[];
  /** The finished claims in `known` whose outcome was sent, but may not have been committed. */
  readonly unsettled: readonly { readonly id: string; readonly claimSeq: string; readonly drop?: boolean }[];
}

export interface ReconcileAnswer {
  /**
   * Orphaned claims, each with its bucket: jobs that are claimed for the node's buckets, but are not in `known`. The
   * node takes them over.
   */
  readonly strays: readonly { readonly bucketId: string; readonly job: ClaimedJob }[];
  /** The ids from `unsettled` whose outcome was committed. */
  readonly recorded: readonly string[];
  /** The ids from `recorded` whose failure started an undo. Absent if there are none. */
  readonly undoing?: readonly string[];
  /** The ids of the jobs whose claim is no longer held, and whose outcome was not recorded under that claim. */
  readonly lost: readonly string[];
  /** The ids of the buckets that the node no longer owns. */
  readonly deposed: readonly string[];
}
