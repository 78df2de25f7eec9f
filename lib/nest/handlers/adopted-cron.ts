/** The option `adoptCron`: reads a `@Cron` of @nestjs/schedule as a recurring schedule. */
import 'reflect-metadata';
import type { ModulesContainer } from '@nestjs/core';
import { CronNotAdoptableError, CronStillLocalError } from '../../errors/handler-errors.js';
import { nearest, showValue } from '../../errors/wording.js';
import { type InputRefusal, readInput } from '../../support/input/reader.js';
import { defaultScheduleId, readScheduleId, SCHEDULE_RULES } from '../../schedules/schedule-options.js';
import { withSlipsSpeltOut } from '../../schedules/time/cron-text.js';
import type { RecurringDeclaration } from './marks.js';

/** By the words of @nestjs/schedule 4 to 12, which is not imported: an app without it needs none of it. */
const SCHEDULER_TYPE = 'SCHEDULER_TYPE';
const CRON = 1;
const SCHEDULE_CRON_OPTIONS = 'SCHEDULE_CRON_OPTIONS';
const SCHEDULE_MODULE_OPTIONS = 'SCHEDULE_MODULE_OPTIONS';

/** What `@Cron` was given, of a method that @nestjs/schedule would run by cron; `cronTime` is the expression. */
export function cronOptionsOf(method: unknown): object | undefined {
  if (typeof method !== 'function' || Reflect.getMetadata(SCHEDULER_TYPE, method) !== CRON) return undefined;
  const options: unknown = Reflect.getMetadata(SCHEDULE_CRON_OPTIONS, method);
  return typeof options === 'object' && options !== null ? options : undefined;
}

/**
 * Its timers have random names, so they cannot be taken over one by one: it is one or the other. Asked when all providers are
 * made, since the options may come of a factory.
 *
 * @throws CronStillLocalError
 */
export function refuseLocalCron(modules: ModulesContainer): void {
  for (const { providers } of modules.values()) {
    const options = providers.get(SCHEDULE_MODULE_OPTIONS)?.instance as
      { readonly cronJobs?: unknown } | null | undefined;
    if (options?.cronJobs) throw new CronStillLocalError();
  }
}

/** A `@Cron` as the `@Recurring` that does the same. */
interface AdoptedCron {
  readonly declaration: RecurringDeclaration;
  /** It said no zone. */
  readonly zoneOfProcess: boolean;
  /** Its cron text, as it stands in the code. */
  readonly text: string;
}

/** What says how the timer of a process behaves, and means nothing to a schedule of the cluster. */
const IGNORED: readonly string[] = ['unrefTimeout'];
const MAPPED: readonly string[] = ['cronTime', 'name', 'timeZone', 'disabled', 'waitForCompletion'];

/** What cannot be done, and what to write instead. */
const REFUSED: Readonly<Record<string, string>> = {
  initialDelay:
    'no node may delay what belongs to all of them; leave it out (jobs run when their node is ready), or use @Interval',
  threshold:
    'leave it out: an occurrence counts as missed when no node saw to it within 10 s (misfire of @Recurring says what follows)',
  utcOffset: 'give a timeZone, such as "Europe/Lisbon" or "Etc/GMT-2" (which is 2 h east of Greenwich)',
};

const A_DATE =
  'a time that comes once is no schedule: enqueue a job with runAt, or give a cron text such as "0 6 * * *"';

/**
 * Maps what `@Cron` says. What it does not say is as it was under @nestjs/schedule, so that nothing else changes: no retries, runs
 * may overlap, what nobody was there for is not made up, and times are those of the process's own zone.
 *
 * @param owner - `ReportJobs.daily`: the class of the instance.
 * @throws CronNotAdoptableError
 */
export function adoptedCron(owner: string, options: object): AdoptedCron {
  const given = options as Readonly<Record<string, unknown>>;
  const refusal: InputRefusal = (path, value, allowed) =>
    new CronNotAdoptableError(owner, path, value, `allowed: ${allowed}`);
  refuseOthers(owner, given);
  const { cronTime, name, timeZone } = given;
  if (typeof cronTime !== 'string') throw new CronNotAdoptableError(owner, 'cronTime', cronTime, A_DATE);
  const zoneOfProcess = timeZone === undefined || timeZone === null || timeZone === '';
  return {
    declaration: {
      source: withSlipsSpeltOut(cronTime),
      id:
        name === undefined || name === null
          ? defaultScheduleId(owner, 'name', refusal)
          : readInput(name, 'name', refusal, readScheduleId),
      scope: 'cluster',
      payload: undefined,
      options: {
        timeZone: zoneOfProcess
          ? zoneOf(owner)
          : readInput(timeZone, 'timeZone', refusal, SCHEDULE_RULES.timeZone),
        enabled: !given['disabled'],
        overlap: given['waitForCompletion'] ? 'skip' : 'allow',
        misfire: 'skip',
        maxRetries: 0,
      },
    },
    zoneOfProcess,
    text: cronTime.trim(),
  };
}

function refuseOthers(owner: string, given: object): void {
  for (const [option, value] of Object.entries(given)) {
    if (value === undefined || value === null || IGNORED.includes(option) || MAPPED.includes(option))
      continue;
    const near = nearest(option, MAPPED);
    const unknown = `adoptCron knows ${MAPPED.join(', ')}${near === undefined ? '' : `; did you mean ${near}?`}`;
    throw new CronNotAdoptableError(owner, option, value, REFUSED[option] ?? unknown);
  }
}

/**
 * As the timers of the process read the clock on the wall. For a `TZ` that is empty, a path or a POSIX rule (`UTC0`, `JST-9`), Node.js has
 * no name of a zone, and goes by a fixed offset.
 */
function zoneOf(owner: string): string {
  const name = new Intl.DateTimeFormat().resolvedOptions().timeZone as string | undefined;
  if (name !== undefined && !/^(Etc\/Unknown$|(GMT)?[+-])/.test(name)) return name;
  const hoursWest = new Date().getTimezoneOffset() / 60;
  if (hoursWest === 0) return 'UTC';
  if (Number.isInteger(hoursWest)) return `Etc/GMT${hoursWest > 0 ? '+' : ''}${hoursWest}`;
  const mend = `the zone of this process (TZ=${showValue(process.env['TZ'])}) has no name: give a timeZone, or set TZ to one such as "Asia/Kolkata"`;
  throw new CronNotAdoptableError(owner, 'timeZone', undefined, mend);
}
