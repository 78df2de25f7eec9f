/**
 * Declares the types for finding and changing many jobs: filters, paging, and the options and results of bulk actions.
 * `JobScheduler` takes these types, and `client/job-arguments.ts` validates them.
 */
import type { Duration } from '../support/input/values.js';
import type { JobDefinition } from './definition/job-definition.js';
import type { JobStatus } from './job-status.js';
import type { JobPriority } from './definition/priority.js';
import type { TenantId } from './rules/tenants.js';
import type { TransactionOption } from './definition/transaction-types.js';

/** A single value, or a list of 1 to 10 000 values. */
export type OneOrMore<T> = T | readonly T[];

/** A time range that includes `from` and excludes `until`. You can omit either end. */
export interface TimeWindow {
  readonly from?: Date | undefined;
  readonly until?: Date | undefined;
}

/**
 * Selects the jobs that meet all given conditions. The search covers live jobs, the history and the dead letter.
 *
 * Every call rejects `undefined` for a condition that says whose jobs are meant: `id`, `tenant`, `tag`, `businessKey`,
 * `parentId`, `batchId` and `limitKey`. A search ignores any other condition that is `undefined`. Actions such as `cancel`
 * reject that too, because the action would otherwise change more jobs than you intended.
 *
 * @example
 * const filter: JobFilter = { name: SendInvoice, status: ['pending', 'paused'], created: { until: yesterday } };
 */
export interface JobFilter {
  readonly id?: OneOrMore<string>;
  /**
   * Matches jobs in any of these statuses: `pending`, `waiting` (for example for a limit or a signal), `running`,
   * `paused`, `succeeded`, `failed` (in the dead letter) or `canceled`.
   */
  readonly status?: OneOrMore<JobStatus> | undefined;
  /**
   * Matches the `pending`, `waiting` and `paused` jobs that have never run. A job that waits for a retry, or whose
   * handler is suspended, has started. A job that a node has claimed ahead is already `running`, and does not match.
   */
  readonly started?: false | undefined;
  /** Matches the workflows that are held, because their handler does not fit their recorded steps. */
  readonly held?: true | undefined;
  /** Matches the workflows that are held at the recorded step with this name. */
  readonly heldAt?: string | undefined;
  /**
   * Matches jobs by their definition or its name. The jobs of failure handlers are named `<name>#failed`. A definition
   * that belongs to another instance is rejected with `WRONG_INSTANCE`.
   */
  readonly name?: OneOrMore<string | JobDefinition> | undefined;
  /** Matches the jobs that were enqueued with this version of their definition. */
  readonly version?: number | undefined;
  readonly lane?: OneOrMore<string> | undefined;
  /** Matches the jobs that are running on the node with this id, or that have ended there. */
  readonly node?: OneOrMore<string> | undefined;
  readonly priority?: OneOrMore<JobPriority> | undefined;
  /** Matches the jobs of this tenant. In another tenant's context, no job matches. */
  readonly tenant?: TenantId;
  /** Matches jobs that have this tag. If you pass a list, a job must have all of the tags. */
  readonly tag?: OneOrMore<string>;
  readonly businessKey?: OneOrMore<string>;
  /** Matches the children of the job with this id, and the job of its failure handler. */
  readonly parentId?: string;
  /** Matches the failed jobs in an error group. `RatchetStatistics.deadLetter()` lists the groups. */
  readonly errorGroup?: OneOrMore<string> | undefined;
  /**
   * Matches the live and failed jobs under the limit with this name. Succeeded and canceled jobs never match, because
   * the history does not store limits.
   */
  readonly limit?: string | undefined;
  /** Matches the jobs that have this key under `limit`. Needs `limit`. */
  readonly limitKey?: string | number;
  /** Matches the jobs of a batch. Pass the `id` that `enqueueBatch` or `ctx.all` returned. */
  readonly batchId?: string;
  /** Matches jobs that were enqueued in this time range. */
  readonly created?: TimeWindow | undefined;
  /** Matches jobs whose due time is in this time range. */
  readonly scheduled?: TimeWindow | undefined;
  /** Matches jobs that ended in this time range. A live job never matches. */
  readonly ended?: TimeWindow | undefined;
}

/** The paging options of `find`. */
export interface FindOptions {
  /** The page size, from 1 to 1000. A page has fewer jobs if the jobs are large. @defaultValue `50` */
  readonly limit?: number | undefined;
  /**
   * The `cursor` that the previous page returned. Omit it for the first page, and pass the same filter for every page.
   *
   * A cursor does not expire. It is a position and not a snapshot, so later pages leave out the jobs that have stopped
   * matching, and usually those that were enqueued after the first call.
   */
  readonly cursor?: string | undefined;
}

/** The options of an action on all jobs that match a filter. */
export interface BulkOptions {
  readonly preview?: false | undefined;
  /**
   * Aborting this signal stops the action after the current chunk of a few hundred jobs. The result reports what was
   * done until then.
   */
  readonly signal?: AbortSignal | undefined;
}

/** The options of `cancel` for a job id, or for a filter with `id` or `businessKey`. */
export interface CancelOptions {
  /**
   * Makes the cancel part of this transaction, so that both are committed or rolled back together. The job does not
   * start while the transaction is open, and a running handler is aborted only after the commit.
   *
   * - The later jobs of the job's ordered key also wait for the commit. So does the outcome of a running handler.
   * - The business key is free for an enqueue in the same transaction, unless the job has steps to undo.
   * - If another transaction has locked the job, the call waits. On MongoDB, the call gets a write conflict, which
   *   `withTransaction` retries.
   * - On MongoDB, the locked job briefly delays the other jobs of its node.
   *
   * @defaultValue the transaction that an enqueue would join
   */
  readonly transaction?: TransactionOption | undefined;
}

/** The options of a preview, which counts the jobs that an action would affect and changes nothing. */
export interface PreviewOptions {
  readonly preview: true;
  /** Aborting this signal stops the counting after the current query. The call then rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/** The options of an action for which you know only at run time whether it is a preview. */
export interface MaybePreviewOptions {
  readonly preview?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** The effects that a `redrive`, `cancel` or `reschedule` would have on jobs with steps or `debounce`. A field is absent if its count is 0. */
export interface WorkflowCounts {
  /**
   * For `redrive`: the number of jobs whose steps were undone by their compensations. These jobs would run again from
   * the first undone step.
   */
  readonly startOver?: number;
  /**
   * The number of jobs whose compensations would run. For `cancel`, this includes unfinished child jobs in the batches
   * of the canceled jobs. For `redrive`, it counts the jobs whose compensations failed and would be continued.
   */
  readonly toUndo?: number;
  /**
   * For `redrive`: the number of matching jobs that would stay in the dead letter. Child jobs are left out if
   * their parent job, or a higher ancestor, has run its compensations. Redriving that job enqueues a new batch of
   * children. The count also includes the jobs in `superseded`. To run such a job anyway, use `redrive(id)`.
   *
   * In the result of `discard`: the number of matching jobs that were kept, because a batch, a parent job or a failure
   * handler still needs them. For `reschedule`: the number of matching jobs that sleep or wait at a step.
   */
  readonly leftOut?: number;
  /**
   * For `redrive`: how many of the jobs in `leftOut` are debounced jobs with an outdated payload, because a later job of
   * their key is live or has succeeded.
   *
   * - A job that was committed after the failure is a later job, even if its call came first. On PostgreSQL, this holds
   *   if the key had no other live job at that failure. A job that gets its key only at its first claim is later only if
   *   its call was.
   * - A success counts even after retention or `history: 'drop'` has deleted the job.
   * - The success of a job that overtook the failed job does not count if a newer call was merged into the failed job.
   *   That success may also not count if the job overtook before the failed job's first run.
   * - A job that has yet to undo its steps is always redriven, so that its compensations run.
   */
  readonly superseded?: number;
  /**
   * For `redrive`: the number of failed jobs that do not match the filter, but are redriven because their batch made a
   * matching parent fail.
   */
  readonly children?: number;
  /**
   * For `redrive`: the number of matching parents that will fail again, because their batch cannot succeed. That happens
   * if jobs of the batch were canceled, as with `onFailure: 'failFast'`.
   */
  readonly failAgain?: number;
  /**
   * For `redrive`: the number of jobs that would start work with `atMostOnce` again, which is their handler, a step or a
   * batch. This includes the jobs in `children`. The earlier run of that work may have taken effect.
   */
  readonly atMostOnce?: number;
}

/** The result of a preview. */
export interface BulkPreview extends WorkflowCounts {
  /** The number of jobs that match the filter and have a status that the action applies to. */
  readonly matched: number;
  /** See {@link BulkOutcome.waitingLeftOut}. */
  readonly waitingLeftOut?: number;
}

/** The result of an action on all jobs that match a filter. */
export interface BulkOutcome extends Pick<WorkflowCounts, 'leftOut'> {
  /** The number of jobs that match the filter and have a status that the action applies to. */
  readonly matched: number;
  /**
   * The number of jobs that the action changed. This can be less than `matched`, because an action skips some jobs:
   *
   * - Every action skips jobs that changed their status in the meantime.
   * - `cancel` skips jobs whose steps are being undone.
   * - `redrive` skips the jobs counted in `leftOut`, and jobs whose business key is in use by a live job.
   * - `move` skips jobs that already have the lane and the priority.
   * - `discard` and `reschedule` skip the jobs counted in `leftOut`.
   */
  readonly changed: number;
  /** See {@link WorkflowCounts.superseded}. */
  readonly superseded?: number;
  /** See {@link WorkflowCounts.children}. */
  readonly children?: number;
  /** See {@link WorkflowCounts.failAgain}. */
  readonly failAgain?: number;
  /**
   * The number of `waiting` jobs that did not match only because `status` has `pending` but not `waiting`. Absent if
   * there are none. For a cancel in a transaction, it is also absent if no second connection is free within 2 seconds.
   */
  readonly waitingLeftOut?: number;
  /** True if `signal` stopped the action before it had processed all jobs. */
  readonly aborted: boolean;
}

/** Where `JobScheduler.move` puts jobs. Pass at least one field. A job keeps the value that you leave out. */
export interface JobDestination {
  readonly lane?: string | undefined;
  readonly priority?: JobPriority | undefined;
}

/**
 * The new due time of a job: a date, a delay such as `'2h'`, or an object with one of them.
 *
 * @inline
 */
export type RescheduleTime = RescheduleWhen | Date | Exclude<Duration, number>;

/** The new due time of a job. Pass either `delay` or `runAt`. */
export type RescheduleWhen =
  | {
      /** How long from now the job is due, by the database's clock. With `0`, the job is due immediately. */
      readonly delay: Duration;
      readonly runAt?: undefined;
    }
  | {
      readonly delay?: undefined;
      /** The time at which the job is due. With a time in the past, the job is due immediately. */
      readonly runAt: Date;
    };
