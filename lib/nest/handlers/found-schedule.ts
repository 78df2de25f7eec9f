/** Makes a schedule of a `@Recurring`, once its provider and the module's options are known. */
import { describeError } from '../../errors/describe-error.js';
import type { RatchetError } from '../../errors/ratchet-error.js';
import { InvalidRecurringOptionError, RecurringPayloadError } from '../../errors/recurring-errors.js';
import type { InputRefusal } from '../../support/input/reader.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { encodePayload, payloadText } from '../../jobs/payload-codec.js';
import { type AnnotatedSchedule, RECURRING_SUFFIX } from '../../jobs/recurrence.js';
import { defaultScheduleId, scheduleSpecOf, templateOf } from '../../schedules/schedule-options.js';
import { parseRule } from '../../schedules/time/recurrence-rule.js';
import type { RecurringDeclaration } from './marks.js';

/** What the module's options say of all schedules. */
export interface ScheduleDefaults {
  readonly timeZone: string;
  readonly payloadBytes: number;
}

/** Where a declaration was found. */
interface DeclaredOn {
  /** `ReportJobs.daily`: the class of the instance. */
  readonly owner: string;
  readonly method: string;
  /** Of the `@Job` beside it. */
  readonly job: JobDefinition | undefined;
}

/** A `@Recurring` of one provider: its schedule, and the definition of the jobs that it makes. */
export interface FoundSchedule {
  readonly schedule: AnnotatedSchedule;
  readonly definition: JobDefinition;
  /**
   * Asks the schema of the definition, which may take its time.
   *
   * @throws RecurringPayloadError
   */
  readonly verify: () => Promise<void>;
}

/**
 * Makes the schedule that a declaration stands for, in this app.
 *
 * @throws InvalidRecurringOptionError, InvalidRecurrenceError, InvalidTimeZoneError, RecurringPayloadError
 */
export function foundSchedule(
  declaration: RecurringDeclaration,
  { owner, method, job }: DeclaredOn,
  defaults: ScheduleDefaults,
): FoundSchedule {
  const { source, options, scope, payload, keepLogs } = declaration;
  const refusal: InputRefusal = (path, value, allowed) =>
    new InvalidRecurringOptionError(owner, path, value, `${allowed}; give the @Recurring an id of its own`);
  const id = declaration.id ?? defaultScheduleId(owner, 'id', refusal);
  if (job && scope === 'node') {
    const allowed = `'cluster': scope 'node' makes no jobs, so it needs a method without @Job("${job.name}")`;
    throw new InvalidRecurringOptionError(owner, 'scope', scope, allowed);
  }
  if (job && keepLogs !== undefined) {
    const allowed = `nothing beside @Job("${job.name}"): say it in that definition`;
    throw new InvalidRecurringOptionError(owner, 'keepLogs', keepLogs, allowed);
  }
  const rule = parseRule(source, options.timeZone ?? defaults.timeZone, { hashSeed: id, owner });
  const definition = job ?? definitionOf(id, declaration);
  const text = readable(owner, id, () => payloadText(definition, payload?.value, defaults.payloadBytes));
  // What the definition itself says need not be said of each job: a deploy mends those that wait, too.
  const own = job ? options : { ...options, maxRetries: undefined, backoff: undefined, timeoutMs: undefined };
  const spec = scheduleSpecOf(
    { id, origin: 'annotation', owner, scope, businessKey: undefined },
    rule,
    templateOf(definition, text),
    own,
  );
  const takesPayload = job !== undefined || payload !== undefined;
  return {
    schedule: { spec, method, jobName: definition.name, takesPayload },
    definition,
    verify: async () => {
      try {
        await encodePayload(definition, payload?.value, defaults.payloadBytes);
      } catch (error) {
        throw unreadable(owner, id, error);
      }
    },
  };
}

/** Of a method without `@Job`. Its name is longer than others may be. */
function definitionOf(id: string, { options, keepLogs }: RecurringDeclaration): JobDefinition {
  return Object.freeze({
    name: id + RECURRING_SUFFIX,
    version: 1,
    lane: options.lane ?? 'default',
    priority: options.priority ?? 'normal',
    maxRetries: options.maxRetries ?? 0,
    backoff: options.backoff,
    timeoutMs: options.timeoutMs,
    history: 'keep',
    keepLogs,
    schema: undefined,
    upcast: undefined,
  });
}

function readable<T>(owner: string, id: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw unreadable(owner, id, error);
  }
}

/** Its own errors name a job, which the reader of a boot error may never have heard of. */
function unreadable(owner: string, id: string, cause: unknown): RatchetError {
  return new RecurringPayloadError(owner, id, describeError(cause).message, { cause });
}
