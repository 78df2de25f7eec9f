/**
 * Declares and validates the options that `@Recurring` and `RecurringScheduler` share, and builds a schedule from them
 * with all defaults filled in.
 */
import { ratchetError } from '../errors/catalogue.js';
import { defined } from '../support/collections/defined.js';
import { pick } from '../support/collections/pick.js';
import {
  accept,
  type Input,
  type InputRefusal,
  type ReadFields,
  readInput,
  type RulesFor,
} from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { Backoff } from '../jobs/definition/backoff.js';
import { readJobName } from '../jobs/definition/define-job.js';
import { SCHEDULE_ATTRIBUTES } from '../jobs/definition/job-attributes.js';
import type { JobDefinition } from '../jobs/definition/job-definition.js';
import { JOB_RULES, NO_RETRIES_AT_MOST_ONCE } from '../jobs/rules/job-rules.js';
import { readNewLane } from '../jobs/rules/lane-names.js';
import { type JobPriority, rankOf } from '../jobs/definition/priority.js';
import type { JobTemplate, Misfire, Overlap, ScheduleSpec } from '../jobs/definition/recurrence.js';
import { readScheduleDate, resolveDates } from './schedule-dates.js';
import { everyText, type RecurrenceRule, type StoredRule } from './time/recurrence-rule.js';

/** The options of a recurring schedule, for both `@Recurring` and `RecurringScheduler.create`. */
export interface ScheduleOptions {
  /**
   * A display name.
   *
   * The name can have 1 to 200 characters.
   *
   * @defaultValue the id
   */
  name?: string | undefined;
  /**
   * An IANA time zone.
   *
   * The cron expression is evaluated in this zone, such as `'Europe/Lisbon'`. The default is a module option.
   *
   * The zone's rules come with Node.js (`process.versions.tz`). A process with old rules may calculate a wrong time, but no
   * due time runs twice.
   *
   * @defaultValue `recurring.timeZone` (UTC)
   */
  timeZone?: string | undefined;
  /**
   * The schedule's start.
   *
   * Pass the earliest due time, as a `Date` or an ISO 8601 string. A string without a UTC offset is a local time in
   * `timeZone`, and a date such as `'2027-03-01'` means the start of that day. An interval is first due at exactly this
   * time, and is counted from it. Without `from`, the schedule starts when it is created.
   *
   * The date may be in the past, but there are no runs for the time before the schedule existed. `from` and `until` are stored
   * as instants, so if `update` changes the time zone, pass local dates again to move them too.
   *
   * @see docs/schedules.md#times
   * @defaultValue none
   */
  from?: Date | string | undefined;
  /**
   * The schedule's end.
   *
   * Pass the latest due time, in the same forms as `from`. A date such as `'2027-03-31'` includes that whole day. After
   * its last occurrence, the schedule stays stored and is shown as `ended`.
   *
   * - An occurrence exactly at this time runs too.
   * - The date restricts `ctx.scheduledFor`, so a queued, retried or missed occurrence can run later. Jitter never delays a
   *   job beyond this time.
   * - If `update` moves or removes the date, an ended schedule continues with its next occurrence from now. Queued occurrences
   *   outside the new dates are skipped, but jobs that exist still run.
   *
   * @see docs/schedules.md#times
   * @defaultValue never
   */
  until?: Date | string | undefined;
  /**
   * With `false`, the schedule is never due. The configuration can set this, and the times.
   *
   * A disabled schedule stays stored.
   *
   * @see docs/schedules.md#settings-from-the-configuration
   * @defaultValue `true`
   */
  enabled?: boolean | undefined;
  /**
   * The priority of the schedule's jobs.
   *
   * @defaultValue the priority in the job's definition, or else `'normal'`
   */
  priority?: JobPriority | undefined;
  /**
   * The lane of the schedule's jobs.
   *
   * @defaultValue the lane in the job's definition, or else `'default'`
   */
  lane?: string | undefined;
  /**
   * How often each job is retried.
   *
   * With `overlap: 'skip'`, the module's retries end before the next occurrence. See docs/schedules.md#retries.
   *
   * Ratchet assumes that a retry takes as long as the failed execution. If the retry would not end at least a second before
   * the next occurrence, the job fails permanently. A late or slow retry can still make a run skip, with a warning.
   * Compensations, and steps with their own `maxRetries`, use all their retries.
   *
   * A schedule from `create` keeps the value that it has stored, which `get` shows. To remove that value, create the schedule
   * again with `ifExists: 'replace'`.
   *
   * @defaultValue the `maxRetries` in the job's definition, or else that of the module
   */
  maxRetries?: number | undefined;
  /**
   * The delay before a failed job is retried.
   *
   * @defaultValue the `backoff` in the job's definition, or else the module's default
   */
  backoff?: Backoff | undefined;
  /**
   * The maximum time that one execution of a job may run.
   *
   * @defaultValue the `timeout` in the job's definition, or else the module's `timeout`, which is unset by default
   */
  timeout?: Duration | undefined;
  /**
   * The tags of the schedule and of its jobs. There can be up to 20 tags, each of 1 to 100 characters.
   *
   * @defaultValue no tags
   */
  tags?: readonly string[] | undefined;
  /**
   * What happens to runs that were missed during an outage.
   *
   * A run is missed if no node could start it in time. `'once'` runs one job for all missed runs, `'skip'` drops them,
   * and `{ catchUp: n }` runs the newest `n`.
   *
   * - `n` can be 1 to 1000.
   * - An occurrence that is at most 10 seconds late is on time, and runs with every setting. `'once'` then adds no further
   *   run. If several were due in the 10 seconds before a node started or a dormancy ended, only the latest is on time.
   * - While a schedule is paused or disabled, its due times do not count as missed.
   *
   * @see docs/schedules.md#missed-runs
   * @defaultValue `'once'`
   */
  misfire?: Misfire | undefined;
  /**
   * What happens if the previous job has not ended.
   *
   * `'skip'` drops the occurrence that is due, `'queue'` runs it after that job, and `'allow'` runs both jobs in
   * parallel.
   *
   * A job that is paused, or waits for a retry or its jitter, has not ended. With `'queue'`, an occurrence is skipped with a
   * warning if 1000 are already waiting. With `'skip'`, a `catchUp` run waits for the earlier job, and occurrences that a node
   * finds due at once run one after another.
   *
   * @see docs/schedules.md#overlapping-runs
   * @defaultValue `'skip'`
   */
  overlap?: Overlap | undefined;
  /**
   * The longest random delay of each job: at most a day, and shorter than `every`. With a cron expression, too much
   * jitter makes runs skip.
   *
   * Jitter keeps schedules with the same times from starting together. Every node computes the same delay for an
   * occurrence. A job that is still delayed overlaps with the next occurrence.
   *
   * @defaultValue `0`
   */
  jitter?: Duration | undefined;
}

export const SCHEDULE_LIMITS = Object.freeze({
  idLength: 200,
  nameLength: 200,
  catchUp: 1_000,
  jitterMs: 86_400_000,
});

export const SCHEDULE_RULES = {
  name: accept.text(SCHEDULE_LIMITS.nameLength),
  // Only the type is checked here. `parseRule` checks that the time zone exists when it parses the expression.
  timeZone: accept.when((value) => typeof value === 'string', 'an IANA time zone, such as "Europe/Lisbon"'),
  from: readScheduleDate,
  until: readScheduleDate,
  enabled: accept.flag,
  priority: JOB_RULES.priority,
  lane: readNewLane,
  maxRetries: JOB_RULES.maxRetries,
  backoff: JOB_RULES.backoff,
  timeout: JOB_RULES.timeout,
  tags: JOB_RULES.tags,
  misfire: readMisfire,
  overlap: accept.oneOf<Overlap>(['skip', 'queue', 'allow']),
  jitter: readJitter,
} satisfies RulesFor<ScheduleOptions>;

type ScheduleFields = ReadFields<typeof SCHEDULE_RULES>;

/** The validated {@link ScheduleOptions}, before defaults are applied. */
export interface ReadScheduleOptions extends Omit<ScheduleFields, 'timeout' | 'jitter'> {
  readonly timeoutMs?: number;
  readonly jitterMs?: number;
}

export function scheduleOptionsOf({ timeout, jitter, ...sameName }: ScheduleFields): ReadScheduleOptions {
  return { ...sameName, timeoutMs: timeout, jitterMs: jitter };
}

/**
 * Returns a function that creates the error for an invalid schedule option.
 *
 * @param owner - The method or call to name in the error, such as `ReportJobs.daily` or `create("digest")`.
 */
export function scheduleRefusal(owner: string): InputRefusal {
  return (...fault) => ratchetError('INVALID_RECURRING_OPTION', owner, ...fault);
}

/**
 * Validates a schedule id. The schedule's jobs may be named after the id, so the id must not end in a suffix that
 * Ratchet reserves for job names.
 */
export function readScheduleId(input: Input): string {
  return readJobName(input, SCHEDULE_LIMITS.idLength);
}

/**
 * Returns the default id of a schedule, which is `owner` (`Class.method`), after checking that it is a valid id. Error
 * messages use `path` to name the option with which the user can set another id.
 */
export function defaultScheduleId(owner: string, path: string, refusal: InputRefusal): string {
  if (!owner.startsWith('an anonymous class')) return readInput(owner, path, refusal, readScheduleId);
  throw refusal(
    path,
    undefined,
    'must be set, because an anonymous class has no name to use in the default id.',
  );
}

function readMisfire(input: Input): Misfire {
  if (input.value === 'skip' || input.value === 'once') return input.value;
  const max = SCHEDULE_LIMITS.catchUp;
  const allowed = `'skip', 'once' or { catchUp: n }, where n is an integer from 1 to ${max}`;
  return input.fields({ catchUp: accept.integer(1, max) }, { allowed, required: ['catchUp'] });
}

function readJitter(input: Input): number {
  const ms = accept.duration(input);
  return ms <= SCHEDULE_LIMITS.jitterMs ? ms : input.refuse('a duration of at most 1 day');
}

/**
 * Rejects a jitter that is as long as the interval, or longer. The delayed job could still be waiting when the next
 * occurrence is due, and that occurrence would be skipped. Cron expressions have no fixed interval, so they are not
 * checked.
 *
 * @param owner - The method or call to name in the error, such as `ReportJobs.daily` or `create("digest")`.
 * @throws `INVALID_RECURRING_OPTION`
 */
export function refuseLongJitter(owner: string, jitterMs: number | undefined, rule: RecurrenceRule): void {
  const { everyMs } = rule;
  if (!jitterMs || everyMs === undefined || jitterMs < everyMs) return;
  const interval = everyText(everyMs).slice('@every '.length);
  const allowed =
    `a duration shorter than the interval of ${interval} (${everyMs} ms). ` +
    'Otherwise a job that is delayed by jitter could overlap with the next occurrence.';
  throw ratchetError('INVALID_RECURRING_OPTION', owner, 'jitter', jitterMs, allowed);
}

/** The fields that identify a schedule and its origin. `ScheduleOptions` cannot change these fields. */
export type ScheduleIdentity = Pick<ScheduleSpec, 'id' | 'origin' | 'owner' | 'scope' | 'businessKey'>;

/**
 * Builds the template for a schedule's jobs from the job definition, before the schedule's options are applied.
 *
 * @param payload - The payload as a JSON string.
 */
export function templateOf(definition: JobDefinition, payload: string): JobTemplate {
  return {
    name: definition.name,
    version: definition.version,
    lane: definition.lane,
    priority: rankOf(definition.priority),
    payload,
    maxRetries: undefined,
    backoff: undefined,
    timeoutMs: undefined,
    tags: [],
    ...(definition.encrypted === false && { isPlain: true }),
  };
}

/** @throws `INVALID_RECURRING_OPTION` if the schedule would give retries to a job with `atMostOnce`. */
export function refuseRetries(owner: string, job: JobDefinition, { maxRetries }: ReadScheduleOptions): void {
  if (job.atMostOnce && maxRetries)
    throw scheduleRefusal(owner)('maxRetries', maxRetries, NO_RETRIES_AT_MOST_ONCE);
}

/**
 * Builds a complete schedule from its options, with all defaults filled in.
 *
 * @param owner - The method or call to name in an error, such as `ReportJobs.daily` or `create("digest")`.
 * @throws `INVALID_RECURRING_OPTION` if `until` is earlier than `from`.
 */
export function scheduleSpecOf(
  identity: ScheduleIdentity,
  rule: StoredRule,
  template: JobTemplate,
  options: ReadScheduleOptions,
  owner = identity.owner ?? identity.id,
): ScheduleSpec {
  const defaults: ScheduleSpec = {
    ...identity,
    name: identity.id,
    expression: rule.expression,
    timeZone: rule.timeZone,
    ...defined(resolveDates(options, rule.timeZone, scheduleRefusal(owner))),
    template,
    misfire: 'once',
    overlap: 'skip',
    jitterMs: 0,
    enabled: true,
  };
  return withOptions(defaults, options);
}

/** Returns a copy of the schedule with the options applied. The expression, time zone and dates are not changed. */
export function withOptions(spec: ScheduleSpec, options: ReadScheduleOptions): ScheduleSpec {
  const { template } = spec;
  const { priority } = options;
  return {
    ...spec,
    name: options.name ?? spec.name,
    misfire: options.misfire ?? spec.misfire,
    overlap: options.overlap ?? spec.overlap,
    jitterMs: options.jitterMs ?? spec.jitterMs,
    enabled: options.enabled ?? spec.enabled,
    template: {
      ...template,
      lane: options.lane ?? template.lane,
      priority: priority === undefined ? template.priority : rankOf(priority),
      ...defined(pick(options, SCHEDULE_ATTRIBUTES)),
      backoff: options.backoff ?? template.backoff,
      timeoutMs: options.timeoutMs ?? template.timeoutMs,
      tags: options.tags ?? template.tags,
    },
  };
}
