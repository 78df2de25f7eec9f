/** The options that `@Recurring` and `create()` share: their types, their rules, and the schedule that they make. */
import { InvalidRecurringOptionError } from '../errors/recurring-errors.js';
import {
  accept,
  type Input,
  type InputRefusal,
  type ReadFields,
  readInput,
  type RulesFor,
} from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { Backoff } from '../jobs/backoff.js';
import { reservedSuffixOf } from '../jobs/define-job.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import { JOB_RULES } from '../jobs/job-rules.js';
import { type JobPriority, rankOf } from '../jobs/priority.js';
import type { JobTemplate, Misfire, Overlap, ScheduleSpec } from '../jobs/recurrence.js';
import { readRetry, type WithRetry } from '../jobs/retry-option.js';
import { everyText, type RecurrenceRule, type StoredRule } from './time/recurrence-rule.js';

/** What a schedule may say beside when it is due and what it runs: the same for `@Recurring` and for `create()`. */
export interface ScheduleOptions extends WithRetry {
  /** For people: 1 to 200 characters. @defaultValue the id */
  name?: string | undefined;
  /** IANA time zone that the expression is read in. @defaultValue the module option `recurring.timeZone`, `'UTC'` */
  timeZone?: string | undefined;
  /** `false`: it is kept, and never due. @defaultValue `true` */
  enabled?: boolean | undefined;
  /** Of its jobs. @defaultValue that of the job's definition, `'normal'` without one */
  priority?: JobPriority | undefined;
  /** Of its jobs. @defaultValue that of the job's definition, `'default'` without one */
  lane?: string | undefined;
  /** Failures that are followed by another execution. @defaultValue what the job's definition says itself, else `0` */
  maxRetries?: number | undefined;
  /** The wait before another execution. @defaultValue that of the job's definition, else the module's */
  backoff?: Backoff | undefined;
  /** The longest that one execution may run. @defaultValue that of the job's definition, else none */
  timeout?: Duration | undefined;
  /** Of the schedule and of its jobs: at most 20, each 1 to 100 characters. @defaultValue none */
  tags?: readonly string[] | undefined;
  /** What becomes of occurrences that nobody was there for in time. @defaultValue `'once'` */
  misfire?: Misfire | undefined;
  /** What becomes of an occurrence while a job of the schedule is live. @defaultValue `'skip'` */
  overlap?: Overlap | undefined;
  /**
   * Delays each run by up to so much, at most a day, and below an `every` interval, since a run that waits for it is live: the same for
   * one occurrence on every node, and spread over schedules.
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
  // Whether there is such a zone is for `parseRule` to judge, with the expression.
  timeZone: accept.when((value) => typeof value === 'string', 'an IANA time zone, such as "Europe/Lisbon"'),
  enabled: accept.flag,
  priority: JOB_RULES.priority,
  lane: JOB_RULES.lane,
  maxRetries: JOB_RULES.maxRetries,
  backoff: JOB_RULES.backoff,
  retry: readRetry,
  timeout: JOB_RULES.timeout,
  tags: JOB_RULES.tags,
  misfire: readMisfire,
  overlap: accept.oneOf<Overlap>(['skip', 'queue', 'allow']),
  jitter: readJitter,
} satisfies RulesFor<ScheduleOptions>;

type ScheduleFields = ReadFields<typeof SCHEDULE_RULES>;

/** {@link ScheduleOptions}, checked, without defaults. */
export interface ReadScheduleOptions extends Omit<ScheduleFields, 'retry' | 'timeout' | 'jitter'> {
  readonly timeoutMs?: number;
  readonly jitterMs?: number;
}

export function scheduleOptionsOf({
  retry,
  timeout,
  jitter,
  ...sameName
}: ScheduleFields): ReadScheduleOptions {
  return { ...sameName, ...retry, timeoutMs: timeout, jitterMs: jitter };
}

/** @param owner - `ReportJobs.daily`, `create("digest")`. */
export function scheduleRefusal(owner: string): InputRefusal {
  return (...fault) => new InvalidRecurringOptionError(owner, ...fault);
}

/** Of a schedule: its jobs may be called after it, so it must not look like a name of another kind. */
export function readScheduleId(input: Input): string {
  const id = accept.text(SCHEDULE_LIMITS.idLength)(input);
  const suffix = reservedSuffixOf(id);
  return suffix ? input.refuse(`a text that does not end in "${suffix}"`) : id;
}

/** `Class.method` as the id of a schedule that was given none at `path`. */
export function defaultScheduleId(owner: string, path: string, refusal: InputRefusal): string {
  if (!owner.startsWith('an anonymous class')) return readInput(owner, path, refusal, readScheduleId);
  throw refusal(path, undefined, 'a text, since the class has no name that could be the default');
}

function readMisfire(input: Input): Misfire {
  if (input.value === 'skip' || input.value === 'once') return input.value;
  const most = SCHEDULE_LIMITS.catchUp;
  const allowed = `'skip', 'once', or { catchUp } with an integer from 1 to ${most}`;
  return input.fields({ catchUp: accept.integer(1, most) }, { allowed, required: ['catchUp'] });
}

function readJitter(input: Input): number {
  const ms = accept.duration(input);
  return ms <= SCHEDULE_LIMITS.jitterMs ? ms : input.refuse('a duration of at most 1d');
}

/**
 * A run that waits for its jitter counts as live: one as long as the interval makes the schedule skip its own occurrences. Cron texts
 * have no one interval, so they are not judged.
 *
 * @param owner - `ReportJobs.daily`, `create("digest")`.
 * @throws InvalidRecurringOptionError
 */
export function refuseLongJitter(owner: string, jitterMs: number | undefined, rule: RecurrenceRule): void {
  const { everyMs } = rule;
  if (!jitterMs || everyMs === undefined || jitterMs < everyMs) return;
  const interval = everyText(everyMs).slice('@every '.length);
  const allowed = `a duration below the interval (${interval}), in milliseconds: a run that waits for its jitter is live`;
  throw new InvalidRecurringOptionError(owner, 'jitter', jitterMs, allowed);
}

/** Who a schedule is, and what nobody can choose. */
export type ScheduleIdentity = Pick<ScheduleSpec, 'id' | 'origin' | 'owner' | 'scope' | 'businessKey'>;

/**
 * What every occurrence runs, before the options of the schedule. Retries that the definition does not mention are none: the
 * next occurrence comes anyway, and one that waits for its retry holds up the schedule.
 *
 * @param payload - JSON text.
 */
export function templateOf(definition: JobDefinition, payload: string): JobTemplate {
  return {
    name: definition.name,
    version: definition.version,
    lane: definition.lane,
    priority: rankOf(definition.priority),
    payload,
    maxRetries: definition.maxRetries === undefined ? 0 : undefined,
    backoff: undefined,
    timeoutMs: undefined,
    tags: [],
  };
}

/** A schedule with every default filled in. */
export function scheduleSpecOf(
  identity: ScheduleIdentity,
  rule: StoredRule,
  template: JobTemplate,
  options: ReadScheduleOptions,
): ScheduleSpec {
  const defaults: ScheduleSpec = {
    ...identity,
    name: identity.id,
    expression: rule.expression,
    timeZone: rule.timeZone,
    template,
    misfire: 'once',
    overlap: 'skip',
    jitterMs: 0,
    enabled: true,
  };
  return withOptions(defaults, options);
}

/** The schedule with what the options say of it; its rule is left alone. */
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
      maxRetries: options.maxRetries ?? template.maxRetries,
      backoff: options.backoff ?? template.backoff,
      timeoutMs: options.timeoutMs ?? template.timeoutMs,
      tags: options.tags ?? template.tags,
    },
  };
}
