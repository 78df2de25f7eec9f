/**
 * Declares the settings of a recurring schedule, and the metadata that marks a job as one of its occurrences.
 * `schedules/`, the client and the stores share these types. The PostgreSQL store writes the same metadata in SQL.
 */
import type { ResolvedBackoff } from './backoff.js';
import type { PlainAttributes } from './job-attributes.js';
import { withExtras } from '../values/job-extras.js';
import { isoText, jsonText } from '../values/json-writer.js';
import type { PriorityRank } from './priority.js';

/** The policy for occurrences that were missed, because no node was running when they were due. */
export type Misfire =
  /** No missed occurrence runs. */
  | 'skip'
  /** One run replaces all missed occurrences. `ctx.missed` is the number of other occurrences that were missed. */
  | 'once'
  /**
   * Runs up to `catchUp` missed occurrences. The most recent ones are chosen, and they run in their original order.
   * They run one at a time, unless `overlap` is `'allow'`.
   */
  | { readonly catchUp: number };

/**
 * What to do if an occurrence is due while an earlier job of the same schedule has not ended. That includes a job that
 * is pending, running, paused or waiting for a retry.
 */
export type Overlap =
  /** The occurrence does not run, and is recorded as skipped. */
  | 'skip'
  /** The occurrence waits, and its job is created when the earlier job has ended. */
  | 'queue'
  /** The job of the occurrence is created immediately. */
  | 'allow';

/**
 * With `cluster`, each occurrence runs once in the whole cluster. With `node`, each occurrence runs on every node that
 * has the handler, in memory and without a stored job.
 */
export type RecurringScope = 'cluster' | 'node';

/** The occurrence of a recurring schedule that a job runs for. */
export interface Recurrence {
  readonly scheduleId: string;
  /** The planned time of the occurrence. Delays, jitter and the clock of this node do not affect it. */
  readonly scheduledFor: Date;
  /** The planned time of the previous run. `undefined` for the first run. */
  readonly previous: Date | undefined;
  /** The planned time of the latest run that had succeeded when this run's job was created, if any run had. */
  readonly lastSucceeded?: Date | undefined;
  /** The number of occurrences since the previous run that were missed and will not run. */
  readonly missed: number;
}

/**
 * The metadata keys that mark a job as an occurrence of a schedule. PostgreSQL has an index on `ratchet:schedule`, to
 * find a schedule's jobs.
 */
export const RECURRENCE_KEYS = {
  schedule: 'ratchet:schedule',
  scheduledFor: 'ratchet:scheduledFor',
  previous: 'ratchet:previous',
  missed: 'ratchet:missed',
} as const;

/**
 * The metadata key for `lastSucceeded`, with null if no run has succeeded. Without the key, `previous` applies. That is
 * the usual case, and also the best guess for a job that an older release has created.
 */
export const LAST_SUCCEEDED_KEY = 'ratchet:lastSucceeded';

/**
 * A schedule's jobs are named after the schedule's id, followed by this suffix. If the method also has a `@Job`
 * decorator, that job's name is used instead.
 */
export const RECURRING_SUFFIX = '#recurring';

/** The last line of the stored error of a job whose default retries have ended early. `explain` looks for this line. */
export const RETRIES_CAPPED =
  'The job was not retried, because its schedule would have skipped the next run.';

/** Reads the occurrence from a job's metadata. Returns undefined if no schedule created the job. */
export function recurrenceOf(metadata: unknown): Recurrence | undefined {
  if (typeof metadata !== 'object' || metadata === null) return undefined;
  const fields = metadata as Record<string, unknown>;
  const scheduleId = fields[RECURRENCE_KEYS.schedule];
  const scheduledFor = fields[RECURRENCE_KEYS.scheduledFor];
  if (typeof scheduleId !== 'string' || typeof scheduledFor !== 'string') return undefined;
  const previous = fields[RECURRENCE_KEYS.previous];
  const missed = fields[RECURRENCE_KEYS.missed];
  const { [LAST_SUCCEEDED_KEY]: lastSucceeded = previous } = fields;
  return {
    scheduleId,
    scheduledFor: new Date(scheduledFor),
    previous: typeof previous === 'string' ? new Date(previous) : undefined,
    ...(typeof lastSucceeded === 'string' && { lastSucceeded: new Date(lastSucceeded) }),
    missed: typeof missed === 'number' ? missed : 0,
  };
}

/**
 * Returns the metadata that marks a job as this occurrence, as JSON text. `recurrenceOf` reads it back.
 *
 * @param extras - The extras of the schedule's job template.
 */
export function recurrenceMetadata(
  { scheduleId, scheduledFor, previous, lastSucceeded, missed }: Recurrence,
  extras?: string,
): string {
  const metadata = jsonText({
    [RECURRENCE_KEYS.schedule]: scheduleId,
    [RECURRENCE_KEYS.scheduledFor]: isoText(scheduledFor),
    ...(previous ? { [RECURRENCE_KEYS.previous]: isoText(previous) } : {}),
    ...(lastSucceeded?.getTime() !== previous?.getTime() && {
      [LAST_SUCCEEDED_KEY]: lastSucceeded ? isoText(lastSucceeded) : null,
    }),
    [RECURRENCE_KEYS.missed]: missed,
  });
  return extras === undefined ? metadata : withExtras(metadata, extras);
}

/** The job that a schedule creates for each occurrence. A store must give that job every attribute that is set here. */
export interface JobTemplate extends Readonly<PlainAttributes> {
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: PriorityRank;
  /** The payload as JSON text. */
  readonly payload: string;
  /** If undefined, the value comes from the job's definition on the node that runs the job. */
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
  readonly timeoutMs: number | undefined;
  readonly tags: readonly string[];
  /**
   * A JSON object that each job gets in its metadata, under the key `ratchet:extras`. It holds the captured context.
   */
  readonly extras?: string | undefined;
  /** Set if the job's definition has `encrypted: false`. A store ignores this field. */
  readonly isPlain?: true;
  /** Says why some values are only placeholders. Ratchet's encryption sets this field, and stores never do. */
  readonly unreadable?: Error;
}

/** True if the template has a payload or a context that the module option `encryption` would encrypt. */
export function needsDataKey({ isPlain, payload, extras }: JobTemplate): boolean {
  return !isPlain && (payload !== 'null' || 'context' in (JSON.parse(extras ?? '{}') as object));
}

/** The period in which a schedule is due. Both ends are included. */
export interface ScheduleDates {
  readonly from?: Date | undefined;
  readonly until?: Date | undefined;
}

/** The settings of a recurring schedule. */
export interface ScheduleSpec extends ScheduleDates {
  readonly id: string;
  /** The display name of the schedule. */
  readonly name: string;
  /** When the schedule runs, in the normalized form of `RecurrenceRule.expression`. */
  readonly expression: string;
  readonly timeZone: string;
  readonly origin: 'annotation' | 'api';
  /**
   * The decorated class and method, such as `ReportJobs.daily`. Undefined for a schedule that was created through the
   * API.
   */
  readonly owner: string | undefined;
  readonly template: JobTemplate;
  readonly misfire: Misfire;
  readonly overlap: Overlap;
  readonly jitterMs: number;
  readonly scope: RecurringScope;
  readonly enabled: boolean;
  readonly businessKey: string | undefined;
}

/** The expression of a decorated schedule that has no valid expression in this process. This value is never stored. */
export const NO_EXPRESSION = '';

/** A validated schedule that a method in this process declares with a decorator. */
export interface AnnotatedSchedule {
  readonly spec: ScheduleSpec;
  /**
   * The name under which the method's handler is registered. A schedule with scope `node` calls that handler directly.
   */
  readonly jobName: string;
  /** False if the method receives only the context, without a payload. */
  readonly takesPayload: boolean;
  /** The schedule's entry in the module option `overrides.schedules`. `spec` already has these values. */
  readonly override?: {
    readonly expression?: unknown;
    readonly timeZone?: string | undefined;
    readonly enabled?: boolean | undefined;
  };
  /** Present if the schedule comes from a `@Cron` decorator of @nestjs/schedule, through the option `adoptCron`. */
  readonly adopted?: {
    /** True if the `@Cron` decorator has no time zone, so the time zone of the process applies. */
    readonly zoneOfProcess: boolean;
    /** The cron expression as written in the decorator. */
    readonly text: string;
  };
}
