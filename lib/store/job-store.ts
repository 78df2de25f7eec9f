import { InvalidOptionError } from '../errors/boot-errors.js';
import { type RowHolder } from '../errors/control-errors.js';
import { type ResolvedBackoff } from '../jobs/backoff.js';
import { type WorkflowCounts } from '../jobs/job-filter.js';
import { type ExecutionOutcome } from '../jobs/job-status.js';
import { type PriorityRank } from '../jobs/priority.js';
import { type JobTurns } from '../jobs/turns.js';
import {
  type ClaimedJob,
  type ExchangeAnswer,
  type ExchangeRequest,
  type ForeignRequest,
  type ForeignStream,
  type ProbeAnswer,
  type ProbeRequest,
  type ReconcileAnswer,
  type ReconcileRequest,
  type Settlement,
} from './exchange.js';
import {
  type Canceled,
  type ControlAction,
  type ControlPlace,
  type ControlStep,
  type EndedAnswer,
  type ExecutionView,
  type FoundJobs,
  type JobQuery,
  type JobView,
  type PageRequest,
  type Redriven,
} from './job-control.js';
import { type LogLimits, type StoredLogLine } from './job-logs.js';
import {
  type BeatAnswer,
  type BeatRequest,
  type BucketRef,
  type BucketStatus,
  type LostReport,
  type NodeRef,
  type NodeRegistration,
  type NodeView,
  type RescueReport,
  type RescueRequest,
} from './membership.js';
import {
  type FallbackNeed,
  type FallbackNeedRequest,
  type FallbackRequest,
  type RetentionReport,
  type RetentionRequest,
  type StarvingAnswer,
  type StarvingRequest,
  type UnservedLane,
} from './upkeep.js';
import { type WatchedAnswer, type WatchMarks, withFoundStates } from './watched-jobs.js';

export * from './exchange.js';
export * from './job-control.js';
export * from './job-logs.js';
export * from './membership.js';
export * from './upkeep.js';
export { type LiveJob, type WatchedAnswer, type WatchMarks } from './watched-jobs.js';

/**
 * The port to the database. Its methods are meanings, not tables, so that another database can implement them and pass
 * `describeJobStoreContract` (nestjs-ratchet/testing).
 *
 * For every implementor: time is the database's clock plus the offset set by {@link JobStore.travel}. A method that fails
 * changes nothing, or rejects with an error for which {@link StoreError} says that the outcome is unknown.
 */
export abstract class JobStore {
  /** Absent: none. */
  declare readonly features?: JobStoreFeatures;

  /** Prepares connections and the schema (migrations by mode). Called once, before any other method. Safe from many nodes at once. */
  abstract open(): Promise<void>;
  /** Closes what the store opened itself; bounded in time, also while the database is away; idempotent. */
  abstract close(): Promise<void>;

  /** Registers (or re-registers, under a new epoch) a node. */
  abstract registerNode(node: NodeRegistration): Promise<NodeRef>;
  /** For a node whose row was removed. `undefined`: another process has registered under the id meanwhile. */
  abstract returnNode(node: NodeRegistration): Promise<NodeRef | undefined>;
  /** Says that the node lives, and hears what it must know: one statement. */
  abstract beat(request: BeatRequest): Promise<BeatAnswer>;
  /** The nodes with a row, oldest first. */
  abstract nodes(): Promise<readonly NodeView[]>;
  abstract setNodeState(node: NodeRef, state: 'running' | 'draining'): Promise<void>;
  /** Removes the row if the epoch still matches, and what is left of that epoch: notices, buckets without jobs. */
  abstract removeNode(node: NodeRef): Promise<void>;

  /**
   * Rejects with `NodeDeposedError`, which names the other process, when the node's id has been registered under a newer epoch, and
   * with `NodeCordonedError` while the node is drained by hand. With an `id` it may be repeated: what a call has opened whose answer was
   * lost is the answer to the next one.
   */
  abstract openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id?: string): Promise<BucketRef>;
  /**
   * Streams whose jobs have been due for long, and that no active bucket of a live node serves but, perhaps, a fallback bucket of the
   * asking node that it does not know; not those of paused lanes, nor of lanes that have an active fallback bucket. Cheap at any backlog.
   */
  abstract starving(request: StarvingRequest): Promise<StarvingAnswer>;
  /** A bucket for all priorities of a lane; one for each lane in the cluster is active. `undefined`: there is one, or the node may have none. */
  abstract openFallback(request: FallbackRequest): Promise<BucketRef | undefined>;
  /** Whether such a bucket is still of use. */
  abstract fallbackNeeded(request: FallbackNeedRequest): Promise<FallbackNeed>;
  /**
   * Compare-and-set by (id, epoch, from). False: somebody else moved it. `ready_to_delete` deletes the row; false as well,
   * and the bucket stays, when it still holds jobs. May be repeated: true when it is at `to` already, or gone after `ready_to_delete`.
   */
  abstract setBucketStatus(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean>;
  /** Takes back what older epochs of `node.id` hold: crash charge, `crashed` executions, dead letter beyond the budget. */
  abstract rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport>;
  /**
   * Takes back, on the same terms, what belongs to nodes past the grace or to no node at all, bucket by bucket. Safe from many
   * nodes at once: each bucket is drained by one of them. What fails is reported, and left to the next call.
   */
  abstract rescueLost(request: RescueRequest, signal?: AbortSignal): Promise<LostReport>;
  /**
   * Takes back, on the same terms, what is running in buckets that do not exist, whoever's they were. Cheap when there is
   * nothing, however many jobs run. An abort of `signal` ends it between two chunks.
   */
  abstract rescueOrphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport>;

  /**
   * Inserts jobs: all in one statement when none has a key; keyed ones a statement each, sorted by key.
   * All or nothing within one call: a job that is `held`, `fenced` or `disabled` means that nothing of this call was inserted.
   * With `transaction` it happens inside the caller's, which stays usable when a job is refused.
   */
  abstract insert(jobs: readonly NewJob[], transaction?: StoreTransaction): Promise<readonly Inserted[]>;

  /**
   * Inserts jobs that have no keys and are due now as claims of a bucket, begun: all of them or none. It may decline for any reason,
   * and must when the bucket could not claim them or a parent's claim is lost; they then go through {@link JobStore.insert}.
   *
   * @returns the claims; none when it declines, which is what the default does.
   */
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

  /** For one bucket, all or nothing: records outcomes and progress, and claims. The worker asks for one of the two at a time. */
  abstract exchange(request: ExchangeRequest): Promise<ExchangeAnswer>;
  abstract probe(request: ProbeRequest): Promise<ProbeAnswer>;
  abstract foreign(request: ForeignRequest): Promise<readonly ForeignStream[]>;
  abstract reconcile(request: ReconcileRequest): Promise<ReconcileAnswer>;
  /**
   * Adds to the closed execution `(jobId, claimSeq)` what its worker had to say after it was closed without it (crashed,
   * released, canceled, or timed out), once, and changes nothing else. True when it was taken.
   */
  abstract recordLate(late: LateOutcome): Promise<boolean>;
  abstract get(id: string): Promise<JobView | undefined>;
  /** Oldest first. With `last`, those before the last so many may be left out. */
  abstract executions(id: string, last?: number): Promise<readonly ExecutionView[]>;
  abstract cancel(id: string): Promise<Canceled>;
  abstract redrive(id: string): Promise<Redriven>;
  /** Which session keeps the row of a job locked now, for people. `undefined`: none, or it cannot be told. */
  abstract holderOf(id: string): Promise<RowHolder | undefined>;

  /** One page, newest ids first. Lookups by time of end spare the days outside of it. */
  abstract find(query: JobQuery, page: PageRequest): Promise<FoundJobs>;
  /** Exact at the moment of the statement, and costs accordingly. */
  abstract count(query: JobQuery): Promise<number>;
  /** How many jobs {@link JobStore.control} would act on now. */
  abstract countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number>;
  /** What the action would mean for those of these jobs that have steps. For stores with the feature `steps`. */
  countWorkflows?(action: 'cancel' | 'redrive', query: JobQuery): Promise<WorkflowCounts>;
  /**
   * Does `action` to the jobs that `query` means, some hundreds a step, each step a transaction of its own. Call it again with
   * `next` until that is `undefined`. Waits a moment for rows that somebody holds.
   */
  abstract control(action: ControlAction, query: JobQuery, place?: ControlPlace): Promise<ControlStep>;
  /**
   * One statement for all of `ids` (give it some thousands at most), cheap while most of them are live. Each id is in one of
   * the answer's lists, or live. Without `everywhere` the days that the ids rule out by their time are spared, and what is
   * `absent` may still be there: ids are made by the clocks of nodes, which may be wrong.
   */
  abstract ended(ids: readonly string[], everywhere?: boolean): Promise<EndedAnswer>;
  /** The same, with the state and progress of those of `ids` that are in `marks`. The default asks {@link JobStore.find} too. */
  async watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer> {
    return withFoundStates(this, await this.ended(ids, everywhere), marks);
  }

  /* eslint-disable @typescript-eslint/no-unused-vars */
  /**
   * Keeps lines for as long as their job, outside of any caller's transaction; one that is there already is passed over. Then drops
   * the oldest lines of those jobs that are beyond `limits`, and counts them in the `gap` of the next. The default refuses.
   */
  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void> {
    const problem =
      'the jobStore keeps no logs; give it appendLogs, logs and deleteLogs, or leave keepLogs out';
    return Promise.reject(new InvalidOptionError([{ option: 'keepLogs', problem }]));
  }
  /** Oldest first; none when there is no such job. */
  logs(id: string): Promise<readonly StoredLogLine[]> {
    return Promise.resolve([]);
  }
  /** Of jobs that have succeeded with `history: 'drop'`. */
  deleteLogs(ids: readonly string[]): Promise<void> {
    return Promise.resolve();
  }
  /** Likewise. */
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
  /** Sets whom the store tells when its database has crashed or failed over. A store that cannot lose acknowledged commits does not need this method. */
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

  /** Lanes with due jobs that no node in state `running` has registered (some, when there are many). Cheap at any backlog. */
  abstract unservedLanes(): Promise<readonly UnservedLane[]>;

  /** Failure handlers that no registered node has had for so long are no longer called. Returns the jobs that they were of. */
  abstract forgetFailureHandlers(ageMs: number): Promise<readonly string[]>;

  /** Makes the day partitions that are missing, `days` ahead. Returns how many days ahead now exist. */
  abstract ensurePartitions(days: number): Promise<number>;
  /** Forgets what is past its time. May take long; an abort of `signal` ends it at the next step, which the next round finishes. */
  abstract retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionReport>;

  /** The store's time. For tests and for people: what the engine compares, it compares in the database. */
  abstract now(): Promise<Date>;
  /** Moves this store's clock by an offset (tests only; refused under NODE_ENV=production). */
  abstract travel(offsetMs: number): void;
}

/** A job that enters the live table. */
export interface NewJob {
  /** UUIDv7. */
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: PriorityRank;
  /** The payload as JSON text, already checked by the codec. */
  readonly payload: string;
  /** Due this long after the insert (database clock); 0 is now. Exactly one of `delayMs` and `runAt` counts: `runAt` wins. */
  readonly delayMs: number;
  /** An absolute due time. */
  readonly runAt?: Date;
  readonly maxRetries?: number;
  readonly backoff?: ResolvedBackoff;
  readonly timeoutMs?: number;
  readonly businessKey?: string;
  /** What happens when a live job holds the business key. Default `reject`. */
  readonly onConflict?: 'reject' | 'return' | 'replace';
  readonly idempotencyKey?: { readonly key: string; readonly expiresInMs: number };
  readonly tags: readonly string[];
  /** JSON text. */
  readonly metadata?: string;
  /** The trace context of the enqueue, in ASCII, to be given back with each claim. A store that drops it cuts traces in two. */
  readonly trace?: string;
  /** It enters as `waiting`, and starts by an admission. For stores with the feature `limits`, as is the next. */
  readonly limits?: JobTurns;
  /** As the caller gave it: kept for the node that has to find the job's turns. */
  readonly limitKey?: string;
  /**
   * Its place in a batch. The jobs of one call are the next ones of one batch, and are `fenced` if it has others in these places or
   * takes no more. For stores with the feature `steps`.
   */
  readonly batch?: { readonly id: string; readonly index: number };
  /**
   * `performance.now()` at the call of the enqueue. Signals count from that moment, so a store with the feature `steps` dates the
   * job's creation back to it.
   */
  readonly calledAtMs?: number;
  /** The call has returned before the job is saved, so its caller may already have sent a signal. */
  readonly isBuffered?: true;
  /** Its definition has `history: 'drop'`, or is unknown. So the job may leave no row once it has succeeded. */
  readonly mayDropHistory?: true;
  /** With it the insert is fenced: it happens only while that claim stands, and records the parent. */
  readonly parent?: { readonly id: string; readonly claimSeq: string };
}

/** What became of one {@link NewJob}. */
export type Inserted =
  | { readonly outcome: 'created'; readonly id: string; readonly replaced?: string }
  /** An idempotent repeat, or `onConflict: 'return'`. */
  | { readonly outcome: 'existing'; readonly id: string }
  /** A live job holds the business key (`running`: `replace` refuses to touch it). */
  | { readonly outcome: 'held'; readonly holder?: string; readonly running: boolean }
  /** The parent's claim no longer stands. */
  | { readonly outcome: 'fenced' }
  /** Every live node that serves the lane has switched the priority off: `nodes` are their ids. */
  | { readonly outcome: 'disabled'; readonly nodes: readonly string[] }
  /** Nothing is wrong with it, but another job of the call is `held` or `disabled`. */
  | { readonly outcome: 'left_out' };

/** The answers of one call, of those that its jobs would have had alone: beside one that is `held`, none is created. */
export function allOrNothing(answers: readonly Inserted[]): readonly Inserted[] {
  if (!answers.some(({ outcome }) => outcome === 'held')) return answers;
  const unborn = new Set(answers.flatMap((answer) => (answer.outcome === 'created' ? [answer.id] : [])));
  return answers.map((answer) =>
    'id' in answer && unborn.has(answer.id) ? { outcome: 'left_out' } : answer,
  );
}

/**
 * The caller's transaction. The store only needs to send statements into it; `query` returns rows.
 * `stores/postgres/transactions/callers-transactions.ts` makes one of what the app gives. Clients other than TypeORM get each parameter as text:
 * cast it (`$1::int`), and answer in text.
 */
export interface StoreTransaction {
  /**
   * Unique to one transaction or savepoint, if it is known to end without our doing: what is written for it is written
   * inside it or not at all. See {@link JobStore.enlist}.
   */
  readonly mark?: string;
  /** Ratchet began it for a handler or step. The store's statements keep the database role that it has at {@link JobStore.enlist}. */
  readonly isForHandler?: boolean;
  /**
   * Its client does not tell of savepoints, and its commit does not wait for us: each call brings a new mark. Those that sort
   * from the first of `spentMarks` to before the second may be forgotten.
   */
  readonly unheard?: { readonly spentMarks: readonly [from: string, before: string] };
  query(text: string, parameters: readonly unknown[]): Promise<Record<string, unknown>[]>;
  /** The store calls this when the connection cannot write, so that its pool can replace it. Must not throw. */
  onReadOnly?(): void;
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

export interface EndedTransaction {
  readonly id: string;
  readonly committed: boolean;
}

/** What a late worker has to say of a claim that was closed without it. */
export interface LateOutcome {
  readonly jobId: string;
  readonly claimSeq: string;
  readonly outcome: ExecutionOutcome;
  readonly error?: string;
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
  /** Jobs may have limits for the whole cluster. Only the store for PostgreSQL can say so. */
  readonly limits?: boolean;
  /** Likewise steps, signals and batches. */
  readonly steps?: boolean;
}
