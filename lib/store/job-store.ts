/**
 * Declares `JobStore`, a public class that apps can inject or replace. It is older than the `Store` interface, and
 * `nest/job-store-adapter.ts` converts between the two. This class gets no more methods. Declare a new method as an
 * optional member of its part's interface.
 */
import { InvalidOptionError } from '../errors/boot-errors.js';
import type { RowHolder } from '../errors/control-errors.js';
import type { BatchProgress } from '../jobs/batches.js';
import type { WorkflowCounts } from '../jobs/job-filter.js';
import type { PriorityRank } from '../jobs/priority.js';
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
  Settlement,
} from './queue/exchange.js';
import type {
  Canceled,
  ControlAction,
  ControlPlace,
  ControlStep,
  DiscardStep,
  EndedAnswer,
  ExecutionView,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
} from './jobs/job-control.js';
import type { LogLimits, StoredLogLine } from './jobs/job-logs.js';
import type {
  BeatAnswer,
  BeatRequest,
  BucketRef,
  BucketStatus,
  LostReport,
  NodeRef,
  NodeRegistration,
  NodeView,
  RescueReport,
  RescueRequest,
} from './nodes/membership.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  RetentionReport,
  RetentionRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from './upkeep/upkeep.js';
import type { FailoverWatcher, JobQueue, LateOutcome } from './queue/job-queue.js';
import type { JobRecords } from './jobs/job-records.js';
import type { Inserted, NewJob } from './jobs/new-job.js';
import type { NodeRegistry } from './nodes/node-registry.js';
import type { StoreTransaction } from './transactions/sql-transaction.js';
import { type WatchedAnswer, type WatchMarks, withFoundStates } from './jobs/watched-jobs.js';

/**
 * Combines {@link JobRecords}, {@link JobQueue} and {@link NodeRegistry} in one class, and adds methods for SQL
 * transactions. Those three interfaces document most of the methods. An app can inject this class, or replace it with a
 * class that passes `describeJobStoreContract` from `nestjs-ratchet/testing`.
 *
 * A new store should implement `Store` from `nestjs-ratchet/store` instead.
 */
export abstract class JobStore implements JobRecords<StoreTransaction>, JobQueue, NodeRegistry {
  /** The optional features that the store supports. If absent, the store supports none. */
  declare readonly features?: JobStoreFeatures;

  /**
   * Prepares the connections, and creates or checks the schema as the option `migrations` says. Ratchet calls this
   * method once, before any other. Many nodes may call it at the same time.
   */
  abstract open(): Promise<void>;
  /**
   * Closes the connections that the store itself opened. Must finish in bounded time even if the database is
   * unreachable, and may be called more than once.
   */
  abstract close(): Promise<void>;

  abstract registerNode(node: NodeRegistration): Promise<NodeRef>;
  abstract returnNode(node: NodeRegistration): Promise<NodeRef | undefined>;
  abstract beat(request: BeatRequest): Promise<BeatAnswer>;
  abstract nodes(): Promise<readonly NodeView[]>;
  abstract setNodeState(node: NodeRef, state: 'running' | 'draining'): Promise<void>;
  abstract removeNode(node: NodeRef): Promise<void>;

  abstract openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id?: string): Promise<BucketRef>;
  abstract starving(request: StarvingRequest): Promise<StarvingAnswer>;
  abstract openFallback(request: FallbackRequest): Promise<BucketRef | undefined>;
  abstract fallbackNeeded(request: FallbackNeedRequest): Promise<FallbackNeed>;
  abstract setBucketStatus(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean>;
  abstract rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport>;
  abstract rescueLost(request: RescueRequest, signal?: AbortSignal): Promise<LostReport>;
  abstract rescueOrphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport>;

  abstract insert(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]>;

  // oxlint-disable-next-line no-unused-vars
  insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    return Promise.resolve([]);
  }

  /**
   * Joins a transaction or savepoint of the app. Ratchet calls this method before it sends anything else to the
   * transaction. The store must send its SQL statement synchronously, before the method returns its promise.
   *
   * `transaction.mark` is a unique string that identifies the transaction. A later insert with the same `mark` must
   * write inside that transaction or not at all. If the transaction has ended, the insert rejects with
   * `TRANSACTION_NOT_ACTIVE`. That rejection must not abort a newer transaction on the same connection.
   *
   * @returns The isolation level as PostgreSQL spells it, such as `read committed`. If `transaction.unheard` is set,
   * the result also has the `id` to pass to {@link JobStore.transactionEnds}. Without an id, the transaction's jobs
   * start only at the next poll.
   */
  abstract enlist(
    transaction: StoreTransaction,
  ): Promise<{ readonly isolation: string; readonly id?: string }>;
  /**
   * Returns which of the given transactions and savepoints have ended. The default suits a store whose `enlist` returns
   * no ids.
   */
  // oxlint-disable-next-line no-unused-vars
  transactionEnds(ids: readonly string[]): Promise<readonly EndedTransaction[]> {
    return Promise.resolve([]);
  }
  /**
   * Returns the id of the savepoint, or else of the transaction, in which the job has just been inserted. The default
   * returns `undefined`.
   */
  // oxlint-disable-next-line no-unused-vars
  writerOf(transaction: StoreTransaction, jobId: string): Promise<string | undefined> {
    return Promise.resolve(undefined);
  }
  /**
   * Checks whether statements in the app's transaction reach this store's own tables. The transaction must stay usable.
   */
  abstract reachedBy(transaction: StoreTransaction): Promise<boolean>;

  abstract exchange(request: ExchangeRequest): Promise<ExchangeAnswer>;
  abstract probe(request: ProbeRequest): Promise<ProbeAnswer>;
  abstract foreign(request: ForeignRequest): Promise<readonly ForeignStream[]>;
  abstract reconcile(request: ReconcileRequest): Promise<ReconcileAnswer>;
  abstract recordLate(late: LateOutcome): Promise<boolean>;
  abstract get(id: string): Promise<JobView | undefined>;
  abstract executions(id: string, last?: number): Promise<readonly ExecutionView[]>;
  abstract cancel(id: string): Promise<Canceled>;
  abstract redrive(id: string): Promise<Redriven>;
  abstract holderOf(id: string): Promise<RowHolder | undefined>;

  abstract find(query: JobQuery, page: PageRequest): Promise<FoundJobs>;
  abstract count(query: JobQuery): Promise<number>;
  abstract countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number>;
  countWorkflows?(action: 'cancel' | 'redrive', query: JobQuery): Promise<WorkflowCounts>;
  discard?(query: JobQuery, place?: ControlPlace): Promise<DiscardStep>;
  progressOfBatches?(ids: readonly string[]): Promise<readonly BatchProgress[]>;
  abstract control(action: ControlAction, query: JobQuery, place?: ControlPlace): Promise<ControlStep>;
  abstract ended(ids: readonly string[], everywhere?: boolean): Promise<EndedAnswer>;
  async watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    return withFoundStates(this, await this.ended(ids, everywhere), marks);
  }

  /* oxlint-disable no-unused-vars */
  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void> {
    const problem =
      'needs a jobStore that keeps logs. Implement appendLogs, logs and deleteLogs in your jobStore, or remove keepLogs.';
    return Promise.reject(new InvalidOptionError([{ option: 'keepLogs', problem }]));
  }
  logs(id: string): Promise<readonly StoredLogLine[]> {
    return Promise.resolve([]);
  }
  deleteLogs(ids: readonly string[]): Promise<void> {
    return Promise.resolve();
  }
  deleteSteps(ids: readonly string[]): Promise<void> {
    return Promise.resolve();
  }
  /* oxlint-enable no-unused-vars */

  /** Checks whether a claim is still held. The check runs on the given connection, and takes no locks. */
  abstract stands(
    claim: { readonly id: string; readonly claimSeq: string },
    connection: StoreTransaction,
  ): Promise<boolean>;
  /**
   * Records the outcome of a claim inside a transaction of the app, so that the outcome commits together with the
   * handler's writes. Returns `false` if the claim is no longer held, and the caller must then roll back.
   *
   * This method locks the job's row. The server ends the transaction if it then stays idle, so that a frozen process
   * cannot keep the lock. If the job had waited in the node's buffer and `settlement` has no `ranMs`, the store looks
   * up when the job started.
   *
   * @throws `TRANSACTION_NOT_ACTIVE` if the transaction that `transaction.mark` identifies has ended.
   * @throws StoreError if an earlier error has aborted the transaction (SQLSTATE 25P02).
   */
  abstract settleWithin(
    transaction: StoreTransaction,
    settlement: Settlement & { readonly outcome: 'succeeded' | 'snoozed' },
  ): Promise<boolean>;
  /**
   * Called after the transaction of a {@link JobStore.settleWithin} has committed, so that the store can check after a
   * failover that the outcome still exists.
   */
  noteCommitted?(settlement: Settlement): void;
  watchFailovers?(watcher: FailoverWatcher): void;
  /**
   * Checks whether the server is currently unreachable, read-only or replaced. If so, a transaction that has just
   * failed does not count as an attempt. Never rejects.
   */
  hasLostServer?(): Promise<boolean>;
  /**
   * Finds out whether the outcome from {@link JobStore.settleWithin} was committed, for example after the reply to the
   * COMMIT was lost. Waits until that transaction has ended on the server. The result `standing` means that the
   * transaction was rolled back and the claim is still held.
   */
  abstract fateOf(claim: {
    readonly id: string;
    readonly claimSeq: string;
    readonly drop?: boolean;
  }): Promise<'standing' | 'recorded' | 'lost'>;

  abstract unservedLanes(): Promise<readonly UnservedLane[]>;

  abstract forgetFailureHandlers(ageMs: number): Promise<readonly string[]>;

  /**
   * Creates the missing daily partitions for the next `days` days. Returns the number of days ahead for which
   * partitions exist.
   */
  abstract ensurePartitions(days: number): Promise<number>;
  abstract retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionReport>;

  abstract now(): Promise<Date>;
  abstract travel(offsetMs: number): void;
}

export interface EndedTransaction {
  readonly id: string;
  readonly committed: boolean;
}

/** The optional features of a {@link JobStore}. */
export interface JobStoreFeatures {
  /**
   * True if the store accepts concurrent `exchange` calls, even for the same bucket. Otherwise the worker sends one
   * call at a time.
   */
  readonly concurrentExchanges?: boolean;
  /**
   * True if the store lets a node prefetch: claim more jobs than it has free slots (the request fields `wantAhead` and
   * `check`). When the store rescues a prefetched job, it must count an execution, because the job may have started.
   */
  readonly claimAhead?: boolean;
  /**
   * True if the store supports the request field `checkAdmission`. Otherwise a node that has handlers with limits calls
   * `LimitStore.admit` before every claim.
   */
  readonly admissionCheck?: boolean;
  /** True if the store supports the filter `errorGroups`. Otherwise a query with that filter is rejected. */
  readonly errorGroups?: boolean;
  /** True if the store supports the filter `started`. Otherwise a query with that filter is rejected. */
  readonly started?: boolean;
  /** True if the store keeps tenants apart. Otherwise the module option `context.tenant` is rejected. */
  readonly tenants?: boolean;
  /** True if `control` supports the action `move`. Otherwise `JobScheduler.move` rejects. */
  readonly move?: boolean;
  /**
   * True if the store tracks how long a job has been failing because a service is down. The store must save a
   * settlement's `outage` flag, and return `outageMs` when the job is claimed again. Without this feature, an error
   * with `retryAfter` is an ordinary failure.
   */
  readonly outages?: boolean;
  /** True if jobs may have cluster-wide limits. Running such jobs needs a `Store` with the part `limits`. */
  readonly limits?: boolean;
  /** True if jobs may have steps, signals and batches. Running such jobs needs a `Store` with the part `steps`. */
  readonly steps?: boolean;
}
