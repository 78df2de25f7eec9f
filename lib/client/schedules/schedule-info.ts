/** The public view of a schedule, and the conversion from the store's row. Used by `RecurringScheduler`. */
import type { ResolvedBackoff } from '../../jobs/definition/backoff.js';
import { SCHEDULE_ATTRIBUTES, type ScheduleAttribute } from '../../jobs/definition/job-attributes.js';
import { type JobPriority, priorityOf } from '../../jobs/definition/priority.js';
import type { Misfire, Overlap, RecurringScope } from '../../jobs/definition/recurrence.js';
import { unscoped } from '../../jobs/rules/tenants.js';
import type { RuleCache } from '../../schedules/time/recurrence-rule.js';
import type { OccurrenceRow, ScheduleRow } from '../../store/schedules/schedule-store.js';
import { pick } from '../../support/collections/pick.js';
import { tenantOfSchedule } from './tenant-schedules.js';

/** One occurrence of a schedule, with its outcome. */
export type RecurringOccurrence = OccurrenceRow;

/** The settings and the current state of a recurring schedule. */
export interface RecurringScheduleInfo {
  readonly id: string;
  /** The display name. It defaults to the id. */
  readonly name: string;
  /** The cron expression as it was given. An interval is shown as `@every 15s`. */
  readonly expression: string;
  readonly timeZone: string;
  /** The earliest time at which the schedule is due, if the option `from` is set. */
  readonly from?: Date | undefined;
  /** The latest time at which the schedule is due, if the option `until` is set. */
  readonly until?: Date | undefined;
  /**
   * True if the schedule has no occurrence left before its `until`. A later `until` lets the schedule continue. The
   * value is `undefined` for a schedule without `until`.
   */
  readonly ended?: boolean | undefined;
  /** `annotation` if the schedule was declared with `@Recurring`, or `api` if it was made with `create`. */
  readonly origin: 'annotation' | 'api';
  /** The class and method that have the `@Recurring` decorator, such as `ReportJobs.daily`. */
  readonly owner: string | undefined;
  /** The tenant of the schedule and of its jobs. See the module option `context.tenant`. */
  readonly tenant?: string | undefined;
  readonly businessKey: string | undefined;
  readonly misfire: Misfire;
  readonly overlap: Overlap;
  /** The maximum random delay of each run, in milliseconds. */
  readonly jitterMs: number;
  readonly scope: RecurringScope;
  readonly enabled: boolean;
  readonly paused: boolean;
  /**
   * Why the schedule does not run, or `undefined` if there is no problem. There are two kinds of fault:
   *
   * - The stored schedule cannot be read or fired. Change the schedule or resume it to try again.
   * - `PRIORITY_DISABLED`: every node that serves the lane has disabled the schedule's priority. The schedule runs
   *   again as soon as one node enables that priority.
   */
  readonly fault: string | undefined;
  /**
   * True if no live node declares this `@Recurring` schedule. The schedule then creates no jobs, and its jobs wait until
   * a node declares it again. The value is `undefined` for a schedule that was made with `create`, which is never dormant.
   *
   * - A starting node counts once it has saved its schedules. A node stops counting when it begins to shut down, or when its
   *   `heartbeat.grace` has passed.
   * - A running job finishes its attempt or its undo. On MongoDB, the attempt of a transactional handler is rolled back.
   * - A triggered or redriven job waits too, even if a node still has the `@Job`. A job that you enqueue yourself runs.
   * - The waiting jobs are `paused`, so they are no backlog and raise no alert. While no worker at all is alive, they stay
   *   `pending`, and the alerts apply.
   * - When the schedule returns, a job that you had paused stays paused. To keep any other job from continuing, cancel it.
   * - You can pause and resume a dormant schedule. Due times up to the last `resume` never run.
   */
  readonly dormant?: boolean | undefined;
  /** Since when the schedule is dormant. The value is `undefined` until some worker has been alive without the schedule. */
  readonly dormantSince?: Date | undefined;
  /**
   * When the schedule was removed, because it had been dormant for `recurring.convergence`.
   *
   * If the decorator comes back, the schedule starts at its next due time, with a warning. The runs since the removal count in
   * `ctx.missed`, and do not run. After `retention.history`, a removed schedule is deleted, and would come back as a new
   * schedule without `ctx.lastSucceeded`.
   */
  readonly removedAt: Date | undefined;
  /**
   * The next due time, without jitter. It is `undefined` if the schedule is never due, or if each node keeps its own
   * time (`scope: 'node'`). A dormant schedule continues from this time, which may lie in the past.
   */
  readonly nextOccurrence: Date | undefined;
  /** The time of the latest occurrence that became a job. */
  readonly lastOccurrence: Date | undefined;
  /**
   * The number of the schedule's jobs that have not ended, capped at 1000. With `overlap: 'skip'`, occurrences are
   * skipped while this is above 0.
   */
  readonly liveJobs: number;
  /** The number of occurrences that are waiting for an earlier job of the schedule to end. */
  readonly waiting: number;
  /**
   * True if no live node has a handler for the schedule's jobs. With `scope: 'node'`, true if no live node has the
   * method.
   */
  readonly handlerMissing: boolean;
  /**
   * The job that each occurrence creates.
   *
   * These are the schedule's own settings, without the other settings of the job's definition.
   */
  readonly job: {
    readonly name: string;
    readonly version: number;
    readonly lane: string;
    readonly priority: JobPriority;
    readonly payload: unknown;
    /**
     * The maximum number of retries for the schedule's jobs. If `undefined`, the node that runs a job takes the value
     * from the job's definition. The same applies to `backoff` and `timeoutMs`.
     */
    readonly maxRetries: number | undefined;
    readonly backoff: ResolvedBackoff | undefined;
    readonly timeoutMs: number | undefined;
  };
  readonly tags: readonly string[];
  readonly createdAt: Date;
  readonly updatedAt: Date;
  /**
   * Set if the schedule's payload or context cannot be decrypted. `job.payload` may then be the placeholder
   * `"[encrypted]"`. The error says why, and has the code `ENCRYPTION_KEY_UNAVAILABLE` or `DECRYPTION_FAILED`.
   */
  readonly unreadable?: Error;
}

/** One page of `RecurringScheduler.list`. */
export interface RecurringSchedulePage {
  /** The schedules of this page, sorted by id. */
  readonly schedules: readonly RecurringScheduleInfo[];
  /** Pass this value as `after` to get the next page. It is `undefined` on the last page. */
  readonly after: string | undefined;
}

function switchedOff({ lane, priority }: ScheduleRow['template']): string {
  return (
    `PRIORITY_DISABLED: Priority "${priorityOf(priority)}" of lane "${lane}" is disabled on every node that serves the lane. ` +
    'Occurrences are skipped until a node has a bucket for this priority.'
  );
}

/**
 * Converts the store's row to the public `RecurringScheduleInfo`.
 *
 * @param now - The store's time. It is needed only for a schedule with `until`.
 * @param field - The module option `context.tenant`.
 */
export function scheduleInfo(
  row: ScheduleRow,
  rules: RuleCache,
  now?: Date,
  field?: string,
): RecurringScheduleInfo {
  const tenant = tenantOfSchedule(row, field);
  const nextOccurrence = nextOf(row, rules);
  const ended = row.until && now && !nextOccurrence && hasEnded(row, rules, now, row.until);
  const { template } = row;
  const { name, version, lane, backoff, timeoutMs, tags } = template;
  const attributes: Pick<RecurringScheduleInfo['job'], ScheduleAttribute> = pick(
    template,
    SCHEDULE_ATTRIBUTES,
  );
  return {
    id: row.id,
    name: row.name,
    expression: row.expression,
    timeZone: row.timeZone,
    from: row.from,
    until: row.until,
    ended,
    origin: row.origin,
    owner: row.owner,
    ...(tenant !== undefined && { tenant }),
    businessKey: row.businessKey && unscoped(row.businessKey).key,
    misfire: row.misfire,
    overlap: row.overlap,
    jitterMs: row.jitterMs,
    scope: row.scope,
    enabled: row.enabled,
    paused: row.paused,
    fault: row.fault ?? (row.switchedOff && !ended ? switchedOff(template) : undefined),
    dormant: row.origin === 'annotation' ? row.dormant : undefined,
    dormantSince: row.dormant ? row.dormantSince : undefined,
    removedAt: row.removedAt,
    nextOccurrence,
    lastOccurrence: row.lastAt,
    liveJobs: row.liveJobs,
    waiting: row.waiting,
    handlerMissing: !row.served,
    job: {
      name,
      version,
      lane,
      priority: priorityOf(template.priority),
      payload: payloadOf(template.payload),
      ...attributes,
      backoff,
      timeoutMs,
    },
    tags,
    createdAt: row.createdAt,
    updatedAt: row.updatedAt,
    ...(template.unreadable && { unreadable: template.unreadable }),
  };
}

/**
 * Returns the schedule's next due time. If the schedule's expression cannot be parsed, returns the stored due time
 * instead. The parse error is reported by the node that fires the schedule.
 */
function nextOf(row: ScheduleRow, rules: RuleCache): Date | undefined {
  try {
    return row.nextAt && rules.dueAt(row, row.nextAt);
  } catch {
    return row.nextAt;
  }
}

/** A paused schedule, or one with the scope `node`, has no stored due time. So the rule decides. */
function hasEnded(row: ScheduleRow, rules: RuleCache, now: Date, until: Date): boolean {
  try {
    return rules.of(row).next(now, row.anchor) === undefined;
  } catch {
    return until < now;
  }
}

/** Returns `undefined` for invalid JSON, so that one manually corrupted row does not make a whole list fail. */
function payloadOf(text: string): unknown {
  try {
    return JSON.parse(text) as unknown;
  } catch {
    return undefined;
  }
}
