/** The part of a store that apps use through `JobScheduler`: it inserts jobs, reads them and changes them by hand. */
import type { RowHolder } from '../errors/control-errors.js';
import type { WorkflowCounts } from '../jobs/job-filter.js';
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
import type { Inserted, NewJob } from './new-job.js';
import type { RetentionRequest, RetentionResult } from './upkeep.js';
import type { WatchedAnswer, WatchMarks } from './watched-jobs.js';

export interface JobRecords<Tx = unknown> {
  /** The conditions of a `JobQuery` that the store understands: `errorGroups`, `limit` and `batchId`. The engine rejects the others. */
  readonly features?: { readonly errorGroups?: boolean; readonly limits?: boolean; readonly steps?: boolean };

  /**
   * Inserts all of the jobs or none. If one job is `held`, `fenced` or `disabled`, nothing is inserted.
   * With `transaction`, the insert happens inside it, and the transaction stays usable when a job is rejected.
   * An error that is not a `StoreError` reaches the app unchanged, for a driver that retries a transaction only after its own errors.
   */
  insert(jobs: readonly NewJob[], transaction?: Tx): Promise<readonly Inserted[]>;

  get(id: string): Promise<JobView | undefined>;
  /** Lists the executions of a job, oldest first. With `last`, all but that many may be left out. */
  executions(id: string, last?: number): Promise<readonly ExecutionView[]>;
  /** Returns one page, newest ids first. */
  find(query: JobQuery, page: PageRequest): Promise<FoundJobs>;
  /** Counts exactly. */
  count(query: JobQuery): Promise<number>;
  /**
   * Says which of up to a few thousand jobs have ended or do not exist. It must be cheap while most of them are live. Without
   * `everywhere`, the store may search only the times that the ids suggest, so a job that is reported as `absent` may exist.
   */
  ended(ids: readonly string[], everywhere?: boolean): Promise<EndedAnswer>;
  /** Answers like {@link JobRecords.ended}, and adds the state and progress of the jobs in `marks`. */
  watched(ids: readonly string[], everywhere: boolean, marks: WatchMarks): Promise<WatchedAnswer>;

  cancel(id: string): Promise<Canceled>;
  redrive(id: string): Promise<Redriven>;
  /**
   * Applies an action to some hundreds of the matching jobs at once. The engine calls it again with `next` until that is `undefined`.
   * It waits only briefly for a job that is locked.
   */
  control(action: ControlAction, query: JobQuery, place?: ControlPlace): Promise<ControlStep>;
  /** Counts the jobs that {@link JobRecords.control} would change now. */
  countControllable(action: ControlAction['kind'], query: JobQuery): Promise<number>;
  /** Counts what the action would mean for the matching jobs that have steps. */
  countWorkflows?(action: 'cancel' | 'redrive', query: JobQuery): Promise<WorkflowCounts>;
  /** Names the session that holds a lock on a job, for error messages. */
  holderOf?(id: string): Promise<RowHolder | undefined>;

  /**
   * Keeps log lines for as long as their job, and skips lines that it already has. It then drops the oldest lines beyond `limits`, and
   * adds their number to the `gap` of the next line.
   */
  appendLogs(lines: readonly StoredLogLine[], limits: LogLimits): Promise<void>;
  /** Lists the log lines of a job, oldest first. */
  logs(id: string): Promise<readonly StoredLogLine[]>;
  /** Deletes the log lines of jobs that have succeeded with `history: 'drop'`. */
  deleteLogs(ids: readonly string[]): Promise<void>;
  /** Deletes the step records of jobs that have succeeded with `history: 'drop'`. */
  deleteSteps(ids: readonly string[]): Promise<void>;

  /** Deletes what is older than its retention. When `signal` aborts, it stops soon, and the next call does the rest. */
  retain(request: RetentionRequest, signal?: AbortSignal): Promise<RetentionResult>;

  /** Reads the store's clock. */
  now(): Promise<Date>;
  /** Sets the offset that this connection adds to the store's clock. It is for tests, and throws under `NODE_ENV=production`. */
  travel(offsetMs: number): void;
}
