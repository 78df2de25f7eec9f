/**
 * Declares the part of a store that workers use to claim jobs and to record their outcomes. Every write is fenced: it
 * takes effect only while `(id, claimSeq)` matches the job's current claim.
 */
import type {
  ClaimedJob,
  ExchangeAnswer,
  ExchangeRequest,
  ForeignRequest,
  ForeignStream,
  PeekAnswer,
  ProbeAnswer,
  ProbeRequest,
  ReconcileAnswer,
  ReconcileRequest,
} from './exchange.js';
import type { ExecutionOutcome } from '../../jobs/job-status.js';
import type { BucketRef } from '../nodes/membership.js';
import type { NewJob } from '../jobs/new-job.js';

/**
 * Claims jobs for workers and records their outcomes. A write must take effect only while its `claimSeq` is the job's
 * current claim.
 */
export interface JobQueue {
  readonly features?: QueueFeatures;

  /**
   * Records outcomes and progress, claims jobs, or does both, for one bucket. Must apply the whole request or nothing.
   * Several calls may run at the same time, even for the same bucket.
   *
   * When the store rescues a job that was claimed ahead (`wantAhead`), it must count an execution, because the job may have
   * started.
   *
   * A claim skips the jobs that the node cannot run, and may give up after many such jobs. `foreign` then tells the worker
   * where its own jobs begin.
   *
   * After `NodeRegistry.updateNode`, the `handlers` and `limits` in a bucket's requests can change. A request without
   * `handlers` still records its outcomes, and claims nothing.
   */
  exchange(request: ExchangeRequest): Promise<ExchangeAnswer>;
  /**
   * Compares the claims that a node knows about with the claims in the store. The worker calls this method after a lost
   * reply.
   */
  reconcile(request: ReconcileRequest): Promise<ReconcileAnswer>;
  /**
   * Stores an outcome that arrived late, after a crash, release, cancel or timeout had already closed the execution.
   * Only the first late outcome of an execution is stored, and the job does not change. Returns `true` if the outcome
   * was stored.
   */
  recordLate(late: LateOutcome): Promise<boolean>;

  /**
   * Inserts jobs and claims them for a bucket in one write, so that they start immediately. The jobs are due now, and
   * have no business key or idempotency key. The store inserts all of them or none, and may decline for any reason by
   * returning an empty list. It must decline if the bucket could not claim the jobs, or if the claim of a parent job is
   * lost.
   */
  insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]>;
  /**
   * Reads what a claim would find for each of the buckets, and returns the answers in their order. The worker polls its
   * idle buckets with this method, so the call should take one round trip. It must not write or lock anything.
   */
  peek(buckets: readonly BucketRef[]): Promise<readonly PeekAnswer[]>;
  /**
   * Finds the oldest job that a node could claim, so that later claims can start their scan there. This is only an
   * optimization.
   */
  probe?(request: ProbeRequest): Promise<ProbeAnswer>;
  /**
   * Finds due jobs that are at the front of a lane, but have no handler on the calling node.
   */
  foreign(request: ForeignRequest): Promise<readonly ForeignStream[]>;
  /**
   * Registers the watcher to notify after a crash or failover of the database. A store that cannot lose commits does
   * not need this method.
   */
  watchFailovers?(watcher: FailoverWatcher): void;
}

/** The optional abilities of a queue. */
export interface QueueFeatures {
  /**
   * True if the store supports the request field `checkAdmission`. Otherwise a node that has handlers with limits calls
   * `LimitStore.admit` before every claim.
   */
  readonly admissionCheck?: boolean;
}

/** The callbacks with which a store tells a node about a crash or failover of the database. They do not throw. */
export interface FailoverWatcher {
  /**
   * Returns the ids of the running jobs that have an open transaction. Those transactions began on the old server, and
   * can never commit on the new one.
   */
  jobIdsInTransaction(): readonly string[];
  /**
   * Reports a failover. Some claims may depend on commits that the failover lost. The store must already reject all
   * writes for those claims when it calls this method.
   */
  failedOver(failover: Failover): void;
}

/** The result of a store's check after a crash or failover of its database. */
export interface Failover {
  /** True if acknowledged commits were lost. This process then no longer holds any claim. */
  readonly wentBackInTime: boolean;
  /** The claims that the store has released, because they may depend on a lost commit. */
  readonly released: readonly { readonly id: string; readonly claimSeq: string }[];
}

/** The outcome that a worker reports for an execution that has already been closed. */
export interface LateOutcome {
  readonly jobId: string;
  readonly claimSeq: string;
  readonly outcome: ExecutionOutcome;
  readonly error?: string;
}
