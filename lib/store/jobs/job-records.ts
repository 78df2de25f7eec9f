/**
 * Declares the part of a store that inserts, reads, changes and deletes jobs. `client/` calls it for `JobScheduler`,
 * and the worker calls it for job logs and retention.
 */
import type { RowHolder } from '../../errors/control-errors.js';
import type { BatchProgress } from '../../jobs/definition/batches.js';
import type { WorkflowCounts } from '../../jobs/job-filter.js';
import type {
  Canceled,
  ControlAction,
  ControlCursor,
  ControlStep,
  DiscardStep,
  EndedAnswer,
  ExecutionView,
  FailedInBatch,
  FailedWorkflows,
  FoundJobs,
  JobQuery,
  JobView,
  PageRequest,
  Redriven,
  WorkflowAction,
  WorkflowPage,
} from './job-control.js';
import type { LogLimits, StoredLogLine } from './job-logs.js';
import type { Inserted, NewJob } from './new-job.js';
import type { SpooledJob } from './spooled-job.js';
import type { RetentionRequest, RetentionResult } from '../upkeep/upkeep.js';
import type { WatchedAnswer, WatchMarks } from './watched-jobs.js';
import type { ClaimRef } from '../queue/exchange.js';

/**
 * Inserts, reads, changes and deletes jobs, and keeps their logs. `Tx` is the store's own type for a transaction of the
 * app.
 */
export interface JobRecords<Tx = unknown> {
  /**
   * Inserts all of the jobs or none, and returns one result for each job. If any result is `held`, `fenced` or
   * `disabled`, nothing is inserted.
   *
   * With `transaction`, the insert runs inside that transaction, which must stay usable when a job is rejected. An
   * error that is not a `StoreError` reaches the app unchanged. This lets a driver recognize its own errors and retry
   * the transaction.
   */
  insert(jobs: readonly NewJob[], transaction?: Tx): Promise<readonly Inserted[]>;

  /**
   * Inserts jobs from the spool like `insert`, and commits a receipt for each job with them, which lasts 30 days. A job
   * that has a receipt, or was saved earlier, is not inserted and is reported as `existing`. An idempotency key
   * counts from `acceptedAt`, whatever the order of the restores. All jobs of a `call` are skipped if one of them exists
   * or was recently discarded.
   */
  restore(jobs: readonly SpooledJob[]): Promise<readonly Inserted[]>;
  /** Maps each id that has a receipt to its job, which is an earlier job if the idempotency key was taken. */
  restoredIds(ids: readonly string[]): Promise<ReadonlyMap<string, string>>;

  /** Returns a live or ended job, or `undefined` if the job does not exist. */
  get(id: string): Promise<JobView | undefined>;
  /**
   * Lists the executions of a job, oldest first. With `last`, the store may return only that many of the newest
   * executions.
   */
  executions(id: string, last?: number): Promise<readonly ExecutionView[]>;
  /** Returns one page of matching jobs, newest ids first. */
  find(query: JobQuery, page: PageRequest): Promise<FoundJobs>;
  /** Returns the exact number of matching jobs. */
  count(query: JobQuery): Promise<number>;
  /**
   * Reports which of the jobs have ended or do not exist. The list can have a few thousand ids, and the call must be
   * cheap while most of the jobs are live.
   *
   * Each id is a UUIDv7, which contains a timestamp. Unless `everywhere` is true, the store may search only the history
   * near that time. A job that is reported as `absent` may then still exist.
   */
  ended(ids: readonly string[], everywhere?: boolean): Promise<EndedAnswer>;
  /**
   * Works like {@link JobRecords.ended}, and also returns the status and progress of the jobs that are being watched.
   * Their ids are the keys of `marks`.
   */
  watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer>;
  /**
   * Returns the progress of those of the batches that exist. `watched` names such batches in `openBatchIds`.
   */
  progressOfBatches(ids: readonly string[]): Promise<readonly BatchProgress[]>;

  /** Cancels one live job. */
  cancel(id: string): Promise<Canceled>;
  /**
   * Cancels the matching live jobs inside a transaction of the app. The query has `ids` or `businessKeys`. Claims must
   * pass over these jobs while the transaction is open. Without this method, `cancel` rejects a transaction.
   */
  cancelWithin?(query: JobQuery, transaction: Tx): Promise<Pick<ControlStep, 'matched' | 'changed'>>;
  /** Lists the jobs that `cancelWithin` would match, so that the engine can check their tenants without a second connection. */
  holdersWithin?(query: JobQuery, transaction: Tx): Promise<readonly KeyedJob[]>;
  /** Moves one failed job out of the dead letter, so that it runs again. */
  redrive(id: string): Promise<Redriven>;
  /**
   * Applies an action, such as cancel, to the next few hundred matching jobs. The result has a cursor, `next`. The
   * engine passes that cursor to the following call, until `next` is `undefined`. The store must wait only briefly for
   * a locked job. A call that does lengthy work may stop with the reason of `signal`.
   */
  control(
    action: ControlAction,
    query: JobQuery,
    cursor?: ControlCursor,
    signal?: AbortSignal,
  ): Promise<ControlStep>;
  /** Counts the jobs that {@link JobRecords.control} would change now. */
  countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number>;
  /** Counts how the action would affect the matching jobs that have steps. */
  countWorkflows(action: WorkflowAction, query: JobQuery): Promise<WorkflowCounts>;
  /** Returns those of up to 1 000 jobs that one action on all of them would count as `leftOut`. Changes nothing. */
  leftOutAmong(action: 'redrive' | 'discard', ids: readonly string[]): Promise<readonly string[]>;
  /**
   * Lists the next few hundred failed jobs that match and have steps, in the order of their ids.
   */
  failedWorkflows(query: JobQuery, page: WorkflowPage): Promise<FailedWorkflows>;
  /**
   * Counts the failed jobs in each of a few hundred batches. A batch without such jobs is left out. With `tenant`, only
   * that tenant's jobs count.
   */
  failedInBatches(
    batchIds: readonly string[],
    maxIds: number,
    tenant?: string,
  ): Promise<readonly FailedInBatch[]>;
  /**
   * Deletes the next few hundred ended jobs that match, each with its payload, executions, steps, logs and failure jobs.
   * The cursor works as in {@link JobRecords.control}. `isStillNeeded` in store/rules/discard.ts says which jobs must
   * be kept.
   *
   * If the query has tags, the last call also erases the errors, logs and steps of all jobs that no longer exist. If
   * `signal` stops that work, the signal's reason is the `failure`.
   */
  discard(query: JobQuery, cursor?: ControlCursor, signal?: AbortSignal): Promise<DiscardStep>;
  /**
   * Puts tags in front of the tags of live or ended jobs, and changes their metadata as `withInheritedTags` does. A job that was enqueued without its definition is then found by the tags of that definition.
   *
   * @param purpose - With `'claim'`, the calling node has just claimed the jobs, and waits for this call before it runs them.
   * With `'optional'`, the tags only save later work, so the store should skip a locked job or reject, instead of waiting.
   */
  addTags(jobs: readonly AddedTags[], purpose: TagsPurpose): Promise<void>;
  /**
   * Replaces the pins in the metadata of claimed jobs, as `withPins` does, and returns those claims. The pins make
   * every later execution get the same payload. A job whose claim is no longer held is left out, and so may a locked job be.
   */
  pinPayloads(jobs: readonly ClaimPins[]): Promise<readonly ClaimRef[]>;
  /**
   * Saves what an insert with `isScopeUnknown` must know. Only an app with tenants calls this method, for all of its jobs.
   */
  declareScopes(scopes: readonly DeclaredScope[]): Promise<void>;
  /** Deletes a tenant's idempotency keys and what its debounced jobs have left. Returns the number of deleted rows. */
  removeTenant(tenant: string): Promise<number>;
  /** Returns the database session that holds a lock on the job, for error messages. */
  holderOf?(id: string): Promise<RowHolder | undefined>;

  /**
   * Stores log lines, and skips lines that are already stored. The lines are kept for as long as their job exists. If a
   * job's log exceeds `limits`, the store deletes its oldest lines. The number of deleted lines is added to the `gap`
   * field of the first remaining line.
   */
  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void>;
  /** Lists the log lines of a job, oldest first. */
  logs(id: string): Promise<readonly StoredLogLine[]>;
  /** Deletes the log lines of jobs that have succeeded with `history: 'drop'`. */
  deleteLogs(ids: readonly string[]): Promise<void>;
  /** Deletes the step records and the errors of earlier executions, for jobs that have succeeded with `history: 'drop'`. */
  deleteSteps(ids: readonly string[]): Promise<void>;

  /**
   * Deletes data that is older than its retention period. When `signal` aborts, the method stops soon, and the next
   * call deletes the rest. The store must keep the jobs that still wait for the archive, and the jobs and signals
   * that a workflow or an ordered key still needs.
   */
  retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionResult>;

  /** Returns the current time of the store's clock. */
  now(): Promise<Date>;
  /**
   * Sets an offset that this connection adds to the store's clock. Only for tests: it throws under
   * `NODE_ENV=production`.
   */
  travel(offsetMs: number): void;
}

/** @inline */
export interface DeclaredScope {
  readonly name: string;
  /** False if the job's definition has `perTenant: false`. */
  readonly hasTenantKeys: boolean;
  /** True if the job or one of its limits is `perTenant`. */
  readonly needsTenant: boolean;
  /** The option `context.tenant`. Only a store that can be called without the app, as from SQL, needs it. */
  readonly tenantField?: string;
}

/** @inline */
export interface KeyedJob {
  readonly id: string;
  readonly businessKey?: string | undefined;
  readonly tenant?: string | undefined;
  readonly metadata?: unknown;
}

/** @inline */
export type TagsPurpose = 'claim' | 'action' | 'optional';

/**
 * The tags that {@link JobRecords.addTags} adds to one job.
 *
 * @inline
 */
export interface AddedTags {
  readonly id: string;
  readonly tags: readonly string[];
}

/**
 * The pins that {@link JobRecords.pinPayloads} stores for one job.
 *
 * @inline
 */
export interface ClaimPins extends ClaimRef {
  /** A string that the store does not read. */
  readonly pins: string;
}
