/** The part of a store that workers use to claim jobs and to record their outcomes. Every write is fenced by `(id, claimSeq)`. */
import type {
  ClaimedJob,
  ExchangeAnswer,
  ExchangeRequest,
  ForeignRequest,
  ForeignStream,
  ProbeAnswer,
  ProbeRequest,
  ReconcileAnswer,
  ReconcileRequest,
} from './exchange.js';
import type { ExecutionOutcome } from '../jobs/job-status.js';
import type { BucketRef } from './membership.js';
import type { NewJob } from './new-job.js';

export interface JobQueue {
  readonly features?: QueueFeatures;

  /** Records outcomes and progress, or claims jobs, for one bucket. It does all of the request or nothing. */
  exchange(request: ExchangeRequest): Promise<ExchangeAnswer>;
  /** Compares the claims that a node knows with those in the store. The worker calls it after a lost reply. */
  reconcile(request: ReconcileRequest): Promise<ReconcileAnswer>;
  /**
   * Adds a worker's outcome to an execution that was closed without it, by a crash, release, cancel or timeout. It does so once, changes
   * nothing else, and returns whether it did.
   */
  recordLate(late: LateOutcome): Promise<boolean>;

  /**
   * Inserts jobs that have no keys and are due now, as started claims of a bucket: all of them or none. It may decline for any reason, by
   * returning no claims. It must decline when the bucket could not claim the jobs, or when a parent's claim is lost.
   */
  insertClaimed?(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]>;
  /** Finds the oldest job that a node could claim, so that its claims can start at a cursor. It is only for speed. */
  probe?(request: ProbeRequest): Promise<ProbeAnswer>;
  /** Finds due jobs at the front of a lane that the node has no handler for. Without it, a claim must skip any number of them. */
  foreign?(request: ForeignRequest): Promise<readonly ForeignStream[]>;
  /** Sets who is notified when the database has crashed or failed over. A store that cannot lose commits does not need it. */
  watchFailovers?(watcher: FailoverWatcher): void;
}

/** The optional abilities of a queue. */
export interface QueueFeatures {
  /** It takes several exchanges at once, also of one bucket. Otherwise it gets one at a time. */
  readonly concurrentExchanges?: boolean;
  /** It knows `wantAhead` and `check`, and its rescue counts an execution for a job that was claimed ahead. Otherwise nothing is claimed ahead. */
  readonly claimAhead?: boolean;
  /** It keeps `outage` of a settlement, and returns `outageMs` with a claim. Otherwise an error with `retryAfter` is an ordinary failure. */
  readonly outages?: boolean;
}

/** The node's side of a crash or failover of the database. Its methods do not throw. */
export interface FailoverWatcher {
  /** Returns the running jobs with an open transaction. Those transactions began on the old server, and can never commit on the new one. */
  jobIdsInTransaction(): readonly string[];
  /** The store calls this once it rejects every write under a claim that built on a lost commit. */
  failedOver(failover: Failover): void;
}

/** What a store has found after a crash or failover of its database. */
export interface Failover {
  /** Acknowledged commits are gone, and this process holds no claim any more. */
  readonly wentBackInTime: boolean;
  /** The claims that the store has released, because they may have built on a lost commit. */
  readonly released: readonly { readonly id: string; readonly claimSeq: string }[];
}

/** What a late worker has to say of a claim that was closed without it. */
export interface LateOutcome {
  readonly jobId: string;
  readonly claimSeq: string;
  readonly outcome: ExecutionOutcome;
  readonly error?: string;
}
