import { InvalidOptionError } from '../errors/boot-errors.js';
import type { RowHolder } from '../errors/control-errors.js';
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
} from './exchange.js';
import type {
  Canceled,
  ControlAction,
  ControlPlace,
  ControlStep,
  EndedAnswer,
  ExecutionView,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
} from './job-control.js';
import type { LogLimits, StoredLogLine } from './job-logs.js';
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
} from './membership.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  RetentionReport,
  RetentionRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from './upkeep.js';
import type { FailoverWatcher, JobQueue, LateOutcome } from './job-queue.js';
import type { JobRecords } from './job-records.js';
import type { Inserted, NewJob } from './new-job.js';
import type { NodeRegistry } from './node-registry.js';
import type { StoreTransaction } from './sql-transaction.js';
import { type WatchedAnswer, type WatchMarks, withFoundStates } from './watched-jobs.js';

/**
 * The jobs, the queue and the nodes of a store in one class, with the methods for SQL transactions. An app can inject it, or replace it
 * with a class that passes `describeJobStoreContract` (nestjs-ratchet/testing). The three interfaces describe its methods.
 * A new store implements `Store` of `nestjs-ratchet/store` instead.
 */
export abstract class JobStore implements JobRecords<StoreTransaction>, JobQueue, NodeRegistry {
  /** Absent: none. */
  declare readonly features?: JobStoreFeatures;

  /** Prepares connections and the schema (migrations by mode). Called once, before any other method. Safe from many nodes at once. */
  abstract open(): Promise<void>;
  /** Closes what the store opened itself; bounded in time, also while the database is away; idempotent. */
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

  // eslint-disable-next-line @typescript-eslint/no-unused-vars
  insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    return Promise.resolve([]);
  }

  /**
   * Told when a caller's transaction (or savepoint) is joined, before anything else is sent to it; sends its statement within
   * the call. From then on an insert with the same `mark` writes inside it, or nothing: once it has been rolled back or
   * committed, whatever the connection is used for by then, the insert rejects with `TransactionNotActiveError` and leaves
   * the transaction usable that it met instead.
   *
   * @returns its isolation level, as PostgreSQL writes it: `read committed`; and for one that is `unheard`, the `id` by which
   *   {@link JobStore.transactionEnds} knows it. Without an id its jobs wait for the next poll.
   */
  abstract enlist(
    transaction: StoreTransaction,
  ): Promise<{ readonly isolation: string; readonly id?: string }>;
  /** Those of these transactions and savepoints that are over. The default is for stores that give no ids. */
  // eslint-disable-next-line @typescript-eslint/no-unused-vars
  transactionEnds(ids: readonly string[]): Promise<readonly EndedTransaction[]> {
    return Promise.resolve([]);
  }
  /** The id of the savepoint, or else the transaction, in which a job has just been inserted. The default does not know. */
  // eslint-disable-next-line @typescript-eslint/no-unused-vars
  writerOf(transaction: StoreTransaction, jobId: string): Promise<string | undefined> {
    return Promise.resolve(undefined);
  }
  /** Whether statements of a caller's transaction reach this store's own tables. Leaves that transaction usable. */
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
  abstract control(action: ControlAction, query: JobQuery, place?: ControlPlace): Promise<ControlStep>;
  abstract ended(ids: readonly string[], everywhere?: boolean): Promise<EndedAnswer>;
  async watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    return withFoundStates(this, await this.ended(ids, everywhere), marks);
  }

  /* eslint-disable @typescript-eslint/no-unused-vars */
  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void> {
    const problem =
      'the jobStore keeps no logs; give it appendLogs, logs and deleteLogs, or leave keepLogs out';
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
  /* eslint-enable @typescript-eslint/no-unused-vars */

  /** Whether a claim stands, by a plain read that locks nothing, on the caller's own connection. */
  abstract stands(
    claim: { readonly id: string; readonly claimSeq: string },
    connection: StoreTransaction,
  ): Promise<boolean>;
  /**
   * Records the outcome of a claim inside a transaction of the application, so that it is committed together with what the
   * handler wrote. Takes the job's row; false when the claim no longer stands: roll back. Such a transaction that then stands
   * still is ended by the server, so that a frozen process cannot hold the row. Without its `ranMs`, when a job that was claimed ahead
   * began is looked up.
   *
   * @throws TransactionNotActiveError when the marked transaction is over, StoreError when it is broken (25P02).
   */
  abstract settleWithin(
    transaction: StoreTransaction,
    settlement: Settlement & { readonly outcome: 'succeeded' | 'snoozed' },
  ): Promise<boolean>;
  /** The transaction of this {@link JobStore.settleWithin} has committed. A store can look for the outcome after a failover. */
  noteCommitted?(settlement: Settlement): void;
  watchFailovers?(watcher: FailoverWatcher): void;
  /** Whether the server is away, read-only or replaced at this moment. A transaction that failed just now is then not charged. Never rejects. */
  hasLostServer?(): Promise<boolean>;
  /**
   * What became of a {@link JobStore.settleWithin} whose commit is unknown. Waits for that transaction to end on the server.
   * `standing`: it was rolled back.
   */
  abstract fateOf(claim: {
    readonly id: string;
    readonly claimSeq: string;
    readonly drop?: boolean;
  }): Promise<'standing' | 'recorded' | 'lost'>;

  abstract unservedLanes(): Promise<readonly UnservedLane[]>;

  abstract forgetFailureHandlers(ageMs: number): Promise<readonly string[]>;

  /** Makes the day partitions that are missing, `days` ahead. Returns how many days ahead now exist. */
  abstract ensurePartitions(days: number): Promise<number>;
  abstract retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionReport>;

  abstract now(): Promise<Date>;
  abstract travel(offsetMs: number): void;
}

export interface EndedTransaction {
  readonly id: string;
  readonly committed: boolean;
}

/** What a store can do beyond what every store must. */
export interface JobStoreFeatures {
  /** It takes several exchanges at once, also of one bucket. Otherwise it gets one at a time. */
  readonly concurrentExchanges?: boolean;
  /** It knows `wantAhead` and `check`, and its rescue counts an execution for what was claimed ahead. Otherwise nothing is. */
  readonly claimAhead?: boolean;
  /** It knows `errorGroups` of a query. Otherwise such a filter is refused. */
  readonly errorGroups?: boolean;
  /** It keeps `outage` of a settlement, and tells `outageMs` of a claim. Otherwise an error with `retryAfter` is a failure like any. */
  readonly outages?: boolean;
  /** Jobs may have limits for the whole cluster. Running them needs a `Store` with `limits`. */
  readonly limits?: boolean;
  /** Jobs may have steps, signals and batches. Running them needs a `Store` with `steps`. */
  readonly steps?: boolean;
}
