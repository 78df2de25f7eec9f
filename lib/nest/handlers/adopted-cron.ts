/**
 * Implements the module option `adoptCron`, which turns each `@Cron` method of @nestjs/schedule into a recurring
 * schedule. Handler discovery calls this file. This file must not import @nestjs/schedule, because apps need not have
 * that package.
 */
import 'reflect-metadata';
import type { ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import { listOf, nearest, showValue, wrongValue } from '../../errors/wording.js';
import { type InputRefusal, readInput } from '../../support/input/reader.js';
import { defaultScheduleId, readScheduleId, SCHEDULE_RULES } from '../../schedules/schedule-options.js';
import { normalizeLenientCron } from '../../schedules/time/cron-text.js';
import { realTime } from '../../support/timing/clock.js';
import type { RecurringDeclaration } from './marks.js';

/**
 * The metadata keys and tokens of @nestjs/schedule 4 to 12. The values are copied here, so that the package is not
 * needed.
 */
const SCHEDULER_TYPE = 'SCHEDULER_TYPE';
const CRON = 1;
const SCHEDULE_CRON_OPTIONS = 'SCHEDULE_CRON_OPTIONS';
const SCHEDULE_MODULE_OPTIONS = 'SCHEDULE_MODULE_OPTIONS';

/**
 * Returns the options of the `@Cron` decorator on a method, or `undefined` if it has none. `cronTime` is the
 * expression.
 */
export function cronOptionsOf(method: unknown): object | undefined {
  if (typeof method !== 'function' || Reflect.getMetadata(SCHEDULER_TYPE, method) !== CRON) return undefined;
  const options: unknown = Reflect.getMetadata(SCHEDULE_CRON_OPTIONS, method);
  return typeof options === 'object' && options !== null ? options : undefined;
}

/**
 * Throws if `ScheduleModule` also runs the `@Cron` methods. The timers of that module have random names, so Ratchet
 * cannot stop individual timers. Call this after all providers are created, because the options of `ScheduleModule` may
 * come from a factory.
 *
 * @throws `CRON_STILL_LOCAL`
 */
export function refuseLocalCron(modules: ModulesContainer): void {
  for (const { providers } of modules.values()) {
    const options = providers.get(SCHEDULE_MODULE_OPTIONS)?.instance as
      | { readonly cronJobs?: unknown }
      | null
      | undefined;
    if (options?.cronJobs) throw ratchetError('CRON_STILL_LOCAL');
  }
}

/** A `@Cron` decorator, translated into the equivalent `@Recurring` declaration. */
interface AdoptedCron {
  readonly declaration: RecurringDeclaration;
  /** True if `@Cron` has no `timeZone`, so that the time zone of the process applies. */
  readonly zoneOfProcess: boolean;
  /** The cron expression as it is written in the source code. */
  readonly text: string;
}

/**
 * Options of `@Cron` that only configure the timer in one process. These options have no meaning for a cluster-wide
 * schedule.
 */
const IGNORED_OPTIONS: readonly string[] = ['unrefTimeout'];
const SUPPORTED_OPTIONS: readonly string[] = [
  'cronTime',
  'name',
  'timeZone',
  'disabled',
  'waitForCompletion',
];

/** Options of `@Cron` that cannot be adopted, each with the advice that ends its error message. */
const UNSUPPORTED_OPTIONS: Readonly<Record<string, string>> = {
  initialDelay:
    'One node cannot delay a schedule that all nodes share, and jobs only run once their node is ready. ' +
    'Remove the option, or use @Interval.',
  threshold:
    'Remove the option. An occurrence counts as missed if no node creates its job within 10 s. ' +
    'To choose what happens then, use the misfire option of @Recurring.',
  utcOffset: 'Set timeZone instead, for example to "Europe/Lisbon" or to "Etc/GMT-2" (2 hours ahead of UTC).',
};

const DATE_ADVICE =
  'A schedule must repeat. For a single run, enqueue a job with runAt. ' +
  'Otherwise, pass a cron expression such as "0 6 * * *".';

/**
 * Translates the options of `@Cron` into a schedule declaration. The defaults match @nestjs/schedule, so that adopting
 * a method changes nothing else: there are no retries, runs may overlap, missed occurrences are skipped, and the time
 * zone of the process applies.
 *
 * @param owner - The class of the instance and the method, such as `ReportJobs.daily`.
 * @throws `CRON_NOT_ADOPTABLE`
 */
export function translateCron(owner: string, options: object): AdoptedCron {
  const given = options as Readonly<Record<string, unknown>>;
  const refusal: InputRefusal = (path, value, allowed) =>
    ratchetError(
      'CRON_NOT_ADOPTABLE',
      owner,
      path,
      value,
      `The option ${path} ${wrongValue(value, allowed)}`,
    );
  refuseUnsupportedOptions(owner, given);
  const { cronTime, name, timeZone } = given;
  if (typeof cronTime !== 'string')
    throw ratchetError('CRON_NOT_ADOPTABLE', owner, 'cronTime', cronTime, DATE_ADVICE);
  const zoneOfProcess = timeZone === undefined || timeZone === null || timeZone === '';
  return {
    declaration: {
      source: normalizeLenientCron(cronTime),
      id:
        name === undefined || name === null
          ? defaultScheduleId(owner, 'name', refusal)
          : readInput(name, 'name', refusal, readScheduleId),
      scope: 'cluster',
      payload: undefined,
      options: {
        timeZone: zoneOfProcess
          ? processTimeZone(owner)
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

function refuseUnsupportedOptions(owner: string, given: object): void {
  for (const [option, value] of Object.entries(given)) {
    if (
      value === undefined ||
      value === null ||
      IGNORED_OPTIONS.includes(option) ||
      SUPPORTED_OPTIONS.includes(option)
    )
      continue;
    const near = nearest(option, SUPPORTED_OPTIONS);
    const unknown =
      `The supported options are ${listOf(SUPPORTED_OPTIONS, 'and')}.` +
      (near === undefined ? '' : ` Did you mean ${near}?`);
    throw ratchetError('CRON_NOT_ADOPTABLE', owner, option, value, UNSUPPORTED_OPTIONS[option] ?? unknown);
  }
}

/**
 * Returns the time zone that the timers of this process use. If `TZ` is empty, a path or a POSIX rule (`UTC0`,
 * `JST-9`), Node.js has no zone name and uses a fixed offset. The result is then the zone with that offset. `EST` and
 * `MST` are fixed offsets too, and are not accepted as names.
 */
function processTimeZone(owner: string): string {
  const name = new Intl.DateTimeFormat().resolvedOptions().timeZone as string | undefined;
  if (name !== undefined && !/^(Etc\/Unknown$|[EM]ST$|(GMT)?[+-])/.test(name)) return name;
  const hoursWest = realTime.now().getTimezoneOffset() / 60;
  if (hoursWest === 0) return 'UTC';
  if (Number.isInteger(hoursWest)) return `Etc/GMT${hoursWest > 0 ? '+' : ''}${hoursWest}`;
  const fix =
    `The time zone of this process (TZ=${showValue(process.env['TZ'])}) has no IANA name. ` +
    'Set timeZone in @Cron, or set TZ to a name such as "Asia/Kolkata".';
  throw ratchetError('CRON_NOT_ADOPTABLE', owner, 'timeZone', undefined, fix);
}
