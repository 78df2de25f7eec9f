/** The public argument and result types of the methods of `RecurringScheduler`. */
import type { AnyTransaction } from '../../jobs/definition/transaction-types.js';
import type { Duration } from '../../support/input/values.js';
import type { Backoff } from '../../jobs/definition/backoff.js';
import type { JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { Overlap } from '../../jobs/definition/recurrence.js';
import type { TenantId } from '../../jobs/rules/tenants.js';
import type { ScheduleOptions } from '../../schedules/schedule-options.js';
import type { RuleSource } from '../../schedules/time/recurrence-rule.js';

/** When a schedule is due. Give either `expression` or `every`, but not both. */
export type ScheduleTiming =
  | {
      /**
       * A cron expression with five or six fields, an alias such as `@daily`, or an interval such as
       * `{ every: '15s' }`.
       */
      expression: RuleSource;
      every?: undefined;
    }
  | {
      expression?: undefined;
      /** An interval from 1 second to 10 years. This is short for `expression: { every }`. */
      every: Duration;
    };

/** The payload for each job of the schedule. It is optional if the job's definition takes no payload. */
export type SchedulePayload<In> = undefined extends In ? { payload?: In } : { payload: In };

/** The schedule that you pass to `RecurringScheduler.create`. */
export type NewRecurringSchedule<In = unknown, Out = In, Result = unknown> = ScheduleTiming &
  ScheduleOptions & {
    /** The schedule's id, 1 to 200 characters. It must be unique in the database. */
    id: string;
    /** The definition of the job that each occurrence creates, as returned by `defineJob`. */
    job: JobDefinition<In, Out, Result>;
    /**
     * A key of 1 to 200 characters that no other schedule may have. Unless `overlap` is `'allow'`, the schedule's jobs
     * get this business key, and an occurrence is skipped while another job holds the key.
     *
     * Queued occurrences are skipped too. If an open transaction has enqueued a job with the key, the schedule waits for that
     * transaction, and can miss the run. `trigger(id, { overlap: 'allow' })` always creates a job, without the key if the key
     * is taken.
     *
     * @defaultValue none
     */
    businessKey?: string | undefined;
    /**
     * Creates the schedule as this tenant, for example outside a request. It needs the module option `context.tenant`.
     *
     * To give a tenant to an existing schedule that has none, also pass `ifExists: 'replace'`.
     *
     * @defaultValue the caller's tenant
     */
    tenant?: TenantId;
    /**
     * What to do if a schedule with this id already exists:
     *
     * - `'reject'` throws `RECURRING_SCHEDULE_EXISTS`.
     * - `'keep'` leaves the existing schedule unchanged.
     * - `'replace'` applies the new settings. The next due time stays the same unless the timing changes, so calling
     *   `create` at every boot causes no extra run.
     *
     * `'replace'` also replaces the context, but a caller without a tenant never replaces a tenant's context.
     *
     * @defaultValue `'reject'`
     */
    ifExists?: 'reject' | 'keep' | 'replace' | undefined;
  } & SchedulePayload<NoInfer<In>>;

/**
 * The settings that you can pass to `RecurringScheduler.update` without also passing `job`. An omitted setting keeps
 * its value, and `null` removes a setting.
 */
export type ScheduleChanges = Omit<ScheduleOptions, 'backoff' | 'timeout' | 'from' | 'until'> & {
  from?: Date | string | null | undefined;
  until?: Date | string | null | undefined;
  expression?: RuleSource | undefined;
  every?: Duration | undefined;
  backoff?: Backoff | null | undefined;
  timeout?: Duration | null | undefined;
  businessKey?: string | null | undefined;
};

/**
 * The changes that you pass to `RecurringScheduler.update`. If you pass `job`, its definition determines the type of
 * the payload. If you switch to a job with a different name, the schedule also takes over that job's lane, priority and
 * retry settings. Values that you pass explicitly take precedence.
 */
export type RecurringSchedulePatch<In = unknown, Out = In, Result = unknown> =
  | (ScheduleChanges & { job: JobDefinition<In, Out, Result> } & SchedulePayload<NoInfer<In>>)
  | (ScheduleChanges & {
      job?: undefined;
      /**
       * The new payload. It is validated against the job's definition if this process has the job's handler.
       *
       * The tags of the job's definition are derived again. In a process without the handler, pass `job` too for that.
       */
      payload?: unknown;
    });

/** The last argument of `create`, `update`, `pause`, `resume`, `delete` and `cancelRecurringJobByBusinessKey`. */
export interface ScheduleChangeOptions<Transaction = AnyTransaction> {
  /**
   * Makes the change part of this transaction, so that both are committed or rolled back together.
   *
   * - Until you commit, the schedule creates no jobs, and other changes to it wait.
   * - A rejected call leaves your transaction usable, except after `STORE_FAULT`. Then run the whole transaction again.
   * - Ratchet logs the change and emits its events after the commit. With clients other than TypeORM, it does so even if you
   *   have undone the change by rolling back to a savepoint.
   *
   * @defaultValue the transaction that an enqueue would join
   */
  transaction?: Transaction | undefined;
}

/** The options of `RecurringScheduler.trigger`. */
export interface TriggerOptions<Transaction = AnyTransaction> {
  /**
   * Replaces the schedule's payload for this run only. It is validated against the job's definition if this process has
   * the job's handler.
   *
   * The tags of the job's definition are also derived only in such a process.
   */
  payload?: unknown;
  /**
   * What to do if an earlier job of the schedule has not ended yet.
   *
   * @defaultValue the schedule's `overlap`
   */
  overlap?: Overlap | undefined;
  /**
   * Makes the run part of this transaction, so that the call sees the transaction's changes to the schedule.
   *
   * @defaultValue the transaction that an enqueue would join
   */
  transaction?: Transaction | undefined;
}

/** The result of `RecurringScheduler.trigger`. */
export interface TriggeredOccurrence {
  /**
   * Whether the run was enqueued. It is `skipped` or `waiting` if an earlier job of the schedule has not ended, or if
   * another job holds the schedule's business key (see `heldBy`).
   */
  readonly outcome: 'enqueued' | 'skipped' | 'waiting';
  readonly scheduledFor: Date;
  /** The handle of the new job. It is `undefined` unless `outcome` is `enqueued`. */
  readonly job: JobHandle | undefined;
  /** The id of the job that holds the schedule's business key, if the occurrence was skipped for that reason. */
  readonly heldBy?: string;
}

/** The options of `RecurringScheduler.cancelRecurringJobsByTag`. */
export interface CancelSchedulesOptions {
  /**
   * Also pauses the `@Recurring` schedules that have the tag, which cannot be deleted.
   *
   * @defaultValue `false`
   */
  pauseAnnotated?: boolean | undefined;
}

/** Selects the schedules that `RecurringScheduler.listAll` returns. */
export interface ListSchedulesFilter {
  /** Returns only schedules whose id, name or job name contains this text. Upper and lower case do not matter. */
  search?: string | undefined;
  /** Returns only schedules that have this tag. `undefined` is rejected. */
  tag?: string;
  /** Returns only the schedules of this tenant. `undefined` is rejected. */
  tenant?: TenantId;
  /**
   * `annotation` selects schedules declared with `@Recurring`, and `api` selects schedules made with `create`.
   *
   * @defaultValue both
   */
  origin?: 'annotation' | 'api' | undefined;
  /**
   * Also returns schedules that were removed because their `@Recurring` decorator no longer exists.
   *
   * @defaultValue `false`
   */
  removed?: boolean | undefined;
}

/** The options of `RecurringScheduler.list`. */
export interface ListSchedulesOptions extends ListSchedulesFilter {
  /** The page starts after this schedule id. Pass the `after` value of the previous page. */
  after?: string | undefined;
  /**
   * The maximum number of schedules in the page, from 1 to 1000.
   *
   * @defaultValue `50`
   */
  limit?: number | undefined;
}

/** The options of `RecurringScheduler.preview`. */
export interface PreviewScheduleOptions {
  /**
   * The id of the schedule to preview. It matters only if the expression contains `H`, whose value is derived from the
   * id.
   *
   * @defaultValue `'preview'`
   */
  id?: string | undefined;
  /**
   * The IANA time zone in which the expression is evaluated.
   *
   * @defaultValue the module option `recurring.timeZone`, or else `'UTC'`
   */
  timeZone?: string | undefined;
  /**
   * Returns the occurrences after this time. An interval is counted from this time. A string is read like the
   * option `from` of a schedule, and a date without a time includes an occurrence at the start of that day.
   *
   * @defaultValue the current time of the database
   */
  from?: Date | string | undefined;
  /**
   * Returns no occurrence after this time, like the option `until` of a schedule.
   *
   * @defaultValue none
   */
  until?: Date | string | undefined;
  /**
   * The number of occurrences to return, from 1 to 1000.
   *
   * @defaultValue `10`
   */
  count?: number | undefined;
}

/** The options of `RecurringScheduler.occurrences`. */
export interface OccurrencesOptions {
  /** Returns only occurrences that were scheduled for this time or later. */
  since?: Date | undefined;
  /**
   * Returns only occurrences that were scheduled before this time. To get the next page, pass `scheduledFor` of the
   * last occurrence.
   */
  before?: Date | undefined;
  /**
   * The maximum number of occurrences to return, from 1 to 1000.
   *
   * @defaultValue `50`
   */
  limit?: number | undefined;
}
