/** `@Recurring`. It checks its arguments and leaves a mark for discovery. */
import { JobDecoratorMisplacedError } from '../../errors/handler-errors.js';
import { accept, readInput, type RulesFor } from '../../support/input/reader.js';
import type { JobDefinition, RecurringContext, TransactionalJobContext } from '../../jobs/job-definition.js';
import type { RecurringScope } from '../../jobs/recurrence.js';
import {
  readScheduleId,
  refuseLongJitter,
  SCHEDULE_RULES,
  type ScheduleOptions,
  scheduleOptionsOf,
  scheduleRefusal,
} from '../../schedules/schedule-options.js';
import { parseRule, type RuleSource } from '../../schedules/time/recurrence-rule.js';
import { decoratedMethod, RECURRING_MARK, type RecurringDeclaration, type RecurringMark } from './marks.js';

/** What `@Recurring` takes beside the expression. */
export interface RecurringOptions extends ScheduleOptions {
  /**
   * What the schedule is known by, for good: unique in the database, 1 to 200 characters. Give one. The default changes when
   * somebody renames the class or the method, or minifies the program, and then it is another schedule.
   *
   * @defaultValue `Class.method`
   */
  id?: string | undefined;
  /**
   * `cluster`: one run of each occurrence for all nodes, as a job. `node`: each node calls the method for itself, in memory, without
   * retries and without a trace in the database: for caches.
   *
   * @defaultValue `'cluster'`
   */
  scope?: RecurringScope | undefined;
  /** Keeps the lines of `ctx.logger` with the job, for `scheduler.logs(id)`. @defaultValue the module option `keepLogs`: `false` */
  keepLogs?: boolean | undefined;
}

/** {@link RecurringOptions} of a method that takes a payload. */
export interface RecurringPayloadOptions<P> extends RecurringOptions {
  /**
   * The first parameter of the method. JSON; beside a `@Job` it is what `enqueue` would take for that definition, and checked by its
   * schema at boot: see {@link payloadFor} where that makes something else of it. For a `@Job` without a payload write
   * `payload: undefined`.
   */
  payload: P;
}

/** A method that a schedule may call. It may do without the parameter. */
export type RecurringHandler = (context: RecurringContext<undefined>) => unknown;

/** A method that a schedule with a payload may call. Fewer parameters are fine. (The context is only transactional if a `@Job` beside says so.) */
export type RecurringPayloadHandler<P> = (
  payload: P,
  context: RecurringContext<P> & TransactionalJobContext<P>,
) => unknown;

/** What `@Recurring` returns: it only fits on a method that takes what the schedule gives. */
export type RecurringDecorator<Handler extends (...parameters: never) => unknown> = <Method extends Handler>(
  target: object,
  key: string | symbol,
  descriptor: TypedPropertyDescriptor<Method>,
) => void;

/** What the method gets. A payload is written as a literal, which the compiler takes for a constant: the method need not. */
export type GivenPayload<P> = P extends PayloadFor<infer Out> ? Out : Writable<P>;

type Writable<T> = T extends (...parameters: never) => unknown
  ? T
  : T extends object
    ? { -readonly [K in keyof T]: Writable<T[K]> }
    : T;

/**
 * Calls a provider's method again and again: once in the whole cluster for each occurrence, whatever the number of nodes, with
 * the next due time kept in the database. An occurrence is a job of its own (`<id>#recurring`), so everything that is known of
 * jobs is true of it: it is at least once, found by `scheduler.find`, and may be retried if you say so.
 *
 * A method may have several, and beside them one `@Job`: then the jobs are that definition's, with the `payload`. Discovery has
 * the rules of {@link Job}. Wrong options, expressions and time zones fail when the class is loaded, by class and method; an id
 * that two methods have fails at boot.
 *
 * @param expression - five or six fields of cron, an alias (`@daily`), a `CronExpression` of @nestjs/schedule, or an interval:
 *   `{ every: '15s' }`.
 * @throws InvalidRecurringOptionError, InvalidRecurrenceError, InvalidTimeZoneError, JobDecoratorMisplacedError
 *
 * @example
 * ```ts
 * @Injectable()
 * export class ReportJobs {
 *   @Recurring('0 6 * * *', { id: 'daily-digest', timeZone: 'Europe/Lisbon' })
 *   async digest(ctx: RecurringContext) {
 *     await this.reports.build({ until: ctx.scheduledFor, since: ctx.previous });
 *   }
 * }
 * ```
 */
export function Recurring<const P>(
  expression: RuleSource,
  options: RecurringPayloadOptions<P>,
): RecurringDecorator<RecurringPayloadHandler<GivenPayload<P>>>;
export function Recurring(
  expression: RuleSource,
  options?: RecurringOptions & { payload?: never },
): RecurringDecorator<RecurringHandler>;
export function Recurring(expression: RuleSource, options?: RecurringOptions): RecurringDecorator<never> {
  return (target, key, descriptor) => {
    const { owner, method } = decoratedMethod('@Recurring', { target, key, descriptor });
    const declaration = readRecurring(owner, expression, options);
    const earlier = Reflect.getOwnMetadata(RECURRING_MARK, method) as RecurringMark | undefined;
    if (declaration.id === undefined && earlier?.declarations.some(({ id }) => id === undefined)) {
      throw new JobDecoratorMisplacedError(
        owner,
        '@Recurring',
        'stands beside another one without an id; give each an id, since the default is the same for both',
      );
    }
    add({ owner, declarations: [declaration] }, method);
    add({ owner, declarations: [declaration] }, target, key);
  };
}

const RECURRING_RULES = {
  ...SCHEDULE_RULES,
  id: readScheduleId,
  scope: accept.oneOf<RecurringScope>(['cluster', 'node']),
  payload: accept.anything,
  keepLogs: accept.flag,
} satisfies RulesFor<RecurringPayloadOptions<unknown>>;

/** What only a job has, and a run in the memory of a node has not. */
const OF_JOBS = ['priority', 'lane', 'maxRetries', 'backoff', 'retry', 'misfire', 'keepLogs'] as const;

/**
 * Reads one `@Recurring`. The rule is judged here, by the zone that is said or by UTC: another zone of the module's options
 * moves its times, and makes no right rule wrong.
 *
 * @param owner - `ReportJobs.daily`.
 * @throws InvalidRecurringOptionError, InvalidRecurrenceError, InvalidTimeZoneError
 */
function readRecurring(owner: string, source: RuleSource, given: object | undefined): RecurringDeclaration {
  return readInput(given, 'options', scheduleRefusal(owner), (input) => {
    const fields = input.orEmpty().fields(RECURRING_RULES);
    const { id, scope = 'cluster', payload, keepLogs, ...options } = fields;
    const ofJobs = OF_JOBS.find((key) => key in fields);
    if (scope === 'node' && ofJobs) {
      input.at(ofJobs).refuse("nothing with scope 'node': each node calls the method, and makes no job");
    }
    const rule = parseRule(source, options.timeZone ?? 'UTC', { hashSeed: id ?? owner, owner });
    refuseLongJitter(owner, options.jitter, rule);
    return {
      source: typeof source === 'string' ? source : { every: source.every },
      id,
      scope,
      options: scheduleOptionsOf(options),
      keepLogs,
      payload: given && Object.hasOwn(given, 'payload') ? { value: payload } : undefined,
    };
  });
}

/** A decorator in between may have replaced the method: discovery compares what the two places have. */
function add(mark: RecurringMark, place: object, key?: string | symbol): void {
  const earlier = (
    key === undefined
      ? Reflect.getOwnMetadata(RECURRING_MARK, place)
      : Reflect.getOwnMetadata(RECURRING_MARK, place, key)
  ) as RecurringMark | undefined;
  const all = { ...mark, declarations: [...(earlier?.declarations ?? []), ...mark.declarations] };
  if (key === undefined) Reflect.defineMetadata(RECURRING_MARK, all, place);
  else Reflect.defineMetadata(RECURRING_MARK, all, place, key);
}

declare const output: unique symbol;

/** What a definition's schema takes, where what it makes of it is asked for: by {@link payloadFor}. */
export interface PayloadFor<out Out> {
  /** Never set: carries the type. */
  readonly [output]: Out;
}

/**
 * The payload of a `@Recurring` beside a `@Job` whose schema makes something else of it: checked as `enqueue` checks it, where
 * the method takes what the schema makes. For the compiler only; at run time it is the payload itself.
 *
 * @param _definition - of the `@Job` beside it.
 *
 * @example
 * ```ts
 * @Job(Resize)
 * @Recurring('0 3 * * *', { id: 'nightly-resize', payload: payloadFor(Resize, { width: '640' }) })
 * async resize({ width }: PayloadOf<typeof Resize>) { … } // width is a number
 * ```
 */
export function payloadFor<In, Out, Result>(
  _definition: JobDefinition<In, Out, Result>,
  payload: NoInfer<In>,
): PayloadFor<Out> {
  return payload as PayloadFor<Out>;
}
