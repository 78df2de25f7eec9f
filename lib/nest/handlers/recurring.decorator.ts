/**
 * Defines the decorator `@Recurring`. The decorator validates the arguments when the class is loaded, and stores
 * metadata that `JobExplorer` finds at boot.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { accept, type Input, isPlainObject, readInput, type RulesFor } from '../../support/input/reader.js';
import type { ChunkContext, ChunkItem } from '../../jobs/definition/chunks.js';
import { readSharedLimits } from '../../jobs/definition/define-job.js';
import type {
  OfferedContext,
  RecurringContext,
  TransactionalJobContext,
} from '../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { LimitDefinition } from '../../jobs/definition/limits.js';
import { NO_EXPRESSION, type RecurringScope } from '../../jobs/definition/recurrence.js';
import {
  type JobOptions,
  readTransactional,
  type Transactional,
} from '../../jobs/definition/transactional.js';
import {
  readScheduleId,
  refuseLongJitter,
  SCHEDULE_RULES,
  type ScheduleOptions,
  scheduleOptionsOf,
  scheduleRefusal,
} from '../../schedules/schedule-options.js';
import { parseRule, type RuleSource } from '../../schedules/time/recurrence-rule.js';
import { zoneName } from '../../support/input/zone-name.js';
import { decoratedMethod, RECURRING_MARK, type RecurringDeclaration, type RecurringMark } from './marks.js';
import { readInstanceName } from '../../jobs/rules/instance-route.js';

/**
 * The options of `@Recurring`.
 *
 * Each worker saves its schedules at boot. After a change of the expression, the time zone, `enabled` or `scope`, the schedule
 * starts at its next due time. Other changes keep the due time, if it is still inside the schedule's dates. But after a change
 * of `from`, an interval is counted from the new date. A paused schedule stays paused, even if you delete its decorator and
 * add it again.
 *
 * Two methods that are the same function, as after `B.prototype.run = A.prototype.run`, each get the decorators of both.
 */
export interface RecurringOptions extends ScheduleOptions {
  /**
   * A unique id of up to 200 characters. Always set it.
   *
   * The id is permanent, and unique in the database. The default changes when you rename the class or the method, or
   * minify the code, and Ratchet then treats the schedule as a new one.
   *
   * @see docs/schedules.md#deploying-changes
   * @defaultValue `Class.method`
   */
  id?: string | undefined;
  /**
   * `'node'` runs the method on every node.
   *
   * - `'cluster'`: Each occurrence runs as a job, once in the whole cluster.
   * - `'node'`: Every node calls the method itself. There are no retries, and the runs are not stored in the database.
   *   Use this to refresh a local cache, for example.
   *
   * These rules apply with `'node'`:
   *
   * - A run is not a job, so you cannot use `priority`, `lane`, `limits`, `transactional`, `misfire`, `trigger`, `ctx.snooze`
   *   or `ctx.enqueue`. To create a job, call `scheduler.enqueue`.
   * - `overlap`, `jitter`, `ctx.lastSucceeded` and `overrides.schedules` apply to each process separately. Lists show the
   *   settings of the node that started last.
   * - A node that was frozen runs only the latest due time. A shutdown waits for a run that is in progress.
   * - Nodes notice a pause after about a second, or within a minute without a coordinator.
   *
   * @see docs/schedules.md#on-every-node
   * @defaultValue `'cluster'`
   */
  scope?: RecurringScope | undefined;
  /**
   * The instance or group that runs the schedule.
   *
   * The instance also stores the schedule. With a group, each occurrence runs once in every instance of that group.
   *
   * @see docs/scaling.md#named-instances
   * @defaultValue as in `@Job`, or `'default'`
   */
  instance?: string | undefined;
  /**
   * Stores the lines of `ctx.logger` with each job, so that you can read them with `scheduler.logs(id)`.
   *
   * @see docs/jobs/results.md#logs
   * @defaultValue the module option `keepLogs`, which is `false` by default
   */
  keepLogs?: boolean | undefined;
  /**
   * With `true`, the method never starts a second time for one occurrence, even after a crash.
   *
   * @see docs/handlers.md#at-most-once
   * @defaultValue `false`
   */
  atMostOnce?: boolean | undefined;
  /**
   * With `false`, the payload and the values of the jobs stay readable in the database although the module option
   * `encryption` is set.
   *
   * @see docs/security.md#what-stays-readable
   * @defaultValue `true`
   */
  encrypted?: boolean | undefined;
  /**
   * Limits from `defineLimit`, which the jobs of this schedule share with other jobs. Key functions get the `payload`.
   *
   * @see docs/limits.md
   * @defaultValue none
   */
  limits?: readonly LimitDefinition[] | undefined;
  /**
   * Runs the method in a transaction, which commits together with the job's success. Give the method's context the type
   * `RecurringContext & TransactionalJobContext`, or use `JobTransactionContext` to name the type of the transaction.
   *
   * @see docs/clients.md#transactional-handlers
   * @defaultValue none: no transaction
   */
  transactional?: Transactional | undefined;
}

/** The {@link RecurringOptions} for a method that takes a payload. */
export interface RecurringPayloadOptions<P> extends RecurringOptions {
  /**
   * The method's first argument, before the context.
   *
   * The value must be serializable as JSON. If the method also has `@Job`, pass what you would pass to `enqueue`. The
   * schema of the definition validates the payload at boot. If that schema transforms the payload, wrap it in {@link
   * payloadFor}. For a `@Job` without a payload, write `payload: undefined`.
   *
   * @defaultValue none
   */
  payload: P;
}

/**
 * The type of a `@Recurring` method whose schedule has no payload. The method may omit the `context` parameter.
 *
 * @typeParam T - The type of the option `transactional`.
 */
export type RecurringHandler<T = undefined> = (
  context: RecurringContext<undefined> &
    ([T] extends [Transactional] ? OfferedContext<T, undefined> : unknown),
) => unknown;

/**
 * The type of a `@Recurring` method whose schedule has a payload. The method may omit parameters. The context has a
 * transaction only with the option `transactional`.
 */
export type RecurringPayloadHandler<P> = (
  payload: P,
  context: RecurringContext<P> & TransactionalJobContext<P>,
) => unknown;

/** The decorator that `@Recurring` returns. It compiles only on a method that accepts the arguments of the schedule. */
export type RecurringDecorator<Handler extends (...parameters: never) => unknown> = <Method extends Handler>(
  target: object,
  key: string | symbol,
  descriptor: TypedPropertyDescriptor<Method>,
) => void;

/**
 * The type of the payload that a `@Recurring` method receives. TypeScript infers a literal payload as `readonly`. This
 * type removes that modifier, so that the method can declare an ordinary type.
 */
export type GivenPayload<P> = P extends PayloadFor<infer Out> ? Out : Writable<P>;

type Writable<T> = T extends (...parameters: never) => unknown
  ? T
  : T extends object
    ? { -readonly [K in keyof T]: Writable<T[K]> }
    : T;

/**
 * Runs a provider method with a payload, on the schedule that the module option `overrides.schedules[id]` sets. A worker
 * does not boot if the schedule is enabled and has no expression there.
 */
export function Recurring<const P, T extends Transactional | undefined = undefined>(
  options: RecurringPayloadOptions<P> & JobOptions<T> & { id: string },
): RecurringDecorator<
  | RecurringPayloadHandler<GivenPayload<P>>
  | ((items: ChunkItem<GivenPayload<P>>[], chunk: ChunkContext) => unknown)
  | ((
      payload: GivenPayload<P>,
      context: RecurringContext<GivenPayload<P>> & OfferedContext<T, GivenPayload<P>>,
    ) => unknown)
>;
/**
 * Runs a provider method on the schedule that the module option `overrides.schedules[id]` sets. A worker does not boot
 * if the schedule is enabled and has no expression there.
 */
export function Recurring<T extends Transactional | undefined = undefined>(
  options: RecurringOptions & JobOptions<T> & { id: string; payload?: never },
): RecurringDecorator<RecurringHandler<T>>;
/**
 * Runs a provider method on a schedule. Each occurrence runs once in the whole cluster, however many nodes there are.
 * The next due time is stored in the database.
 *
 * Each occurrence is an ordinary job named `<id>#recurring`. The job runs at least once, appears in `scheduler.find`,
 * and is retried if it fails.
 *
 * A method can have several `@Recurring` decorators and one `@Job`. With `@Job`, the schedule creates jobs of that
 * definition, with the option `payload` as their payload. The rules for providers and overrides are the same as for
 * {@link Job}.
 *
 * An invalid option, expression or time zone throws when the class is loaded, and the error names the class and the
 * method. If two methods use the same id, the boot fails.
 *
 * @param expression - A cron expression with five or six fields, an alias such as `@daily`, a `CronExpression` of
 * `@nestjs/schedule`, or an interval such as `{ every: '15s' }`.
 * @throws `INVALID_RECURRING_OPTION`, `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`, `JOB_DECORATOR_MISPLACED`
 *
 * @example
 * ```ts
 * @Injectable()
 * export class ReportJobs {
 *   @Recurring('0 6 * * *', { id: 'daily-digest', timeZone: 'Europe/Lisbon' })
 *   async digest(ctx: RecurringContext) {
 *     await this.reports.build({ until: ctx.scheduledFor, since: ctx.lastSucceeded });
 *   }
 * }
 * ```
 */
export function Recurring<const P, T extends Transactional | undefined = undefined>(
  expression: RuleSource,
  options: RecurringPayloadOptions<P> & JobOptions<T>,
): RecurringDecorator<
  | RecurringPayloadHandler<GivenPayload<P>>
  | ((items: ChunkItem<GivenPayload<P>>[], chunk: ChunkContext) => unknown)
  | ((
      payload: GivenPayload<P>,
      context: RecurringContext<GivenPayload<P>> & OfferedContext<T, GivenPayload<P>>,
    ) => unknown)
>;
/**
 * Runs a provider method on a schedule, without a payload. The method receives only the context. By default, each
 * occurrence runs as a job, once in the whole cluster.
 *
 * @param expression - A cron expression with five or six fields, an alias such as `@daily`, a `CronExpression` of
 * `@nestjs/schedule`, or an interval such as `{ every: '15s' }`.
 * @throws `INVALID_RECURRING_OPTION`, `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`, `JOB_DECORATOR_MISPLACED`
 */
export function Recurring<T extends Transactional | undefined = undefined>(
  expression: RuleSource,
  options?: RecurringOptions & JobOptions<T> & { payload?: never },
): RecurringDecorator<RecurringHandler<T>>;
export function Recurring(
  first: RuleSource | RecurringOptions,
  options?: RecurringOptions,
): RecurringDecorator<never> {
  return (target, key, descriptor) => {
    const { owner, method } = decoratedMethod('@Recurring', { target, key, descriptor });
    const hasOnlyOptions =
      options === undefined && isPlainObject(first) && 'id' in first && !('every' in first);
    const declaration = hasOnlyOptions
      ? readRecurring(owner, undefined, first)
      : readRecurring(owner, { source: first as RuleSource }, options);
    const earlier = Reflect.getOwnMetadata(RECURRING_MARK, method) as RecurringMark | undefined;
    if (declaration.id === undefined && earlier?.declarations.some(({ id }) => id === undefined)) {
      throw ratchetError(
        'JOB_DECORATOR_MISPLACED',
        owner,
        '@Recurring',
        'is used twice on this method without an id, so both schedules would get the same default id. ' +
          'Give each one its own id.',
      );
    }
    appendMark({ owner, declarations: [declaration] }, method);
    appendMark({ owner, declarations: [declaration] }, target, key);
  };
}

const RECURRING_RULES = {
  ...SCHEDULE_RULES,
  id: readScheduleId,
  scope: accept.oneOf<RecurringScope>(['cluster', 'node']),
  instance: readInstanceName,
  payload: accept.anything,
  keepLogs: accept.flag,
  atMostOnce: accept.flag,
  encrypted: accept.flag,
  limits: readSharedLimits,
  transactional: readTransactional,
} satisfies RulesFor<RecurringPayloadOptions<unknown>>;

/** The options that apply only to jobs. These options are rejected with `scope: 'node'`, which creates no jobs. */
const JOB_ONLY_OPTIONS = [
  'priority',
  'lane',
  'maxRetries',
  'backoff',
  'misfire',
  'keepLogs',
  'atMostOnce',
  'limits',
  'transactional',
] as const;

/**
 * Validates the arguments of one `@Recurring`. The module's default time zone is not known yet, so an expression
 * without a `timeZone` is checked in UTC. That is safe, because another zone shifts the times but cannot make a valid
 * expression invalid.
 *
 * @param owner - The class and the method, such as `ReportJobs.daily`.
 * @param timing - Undefined if the decorator leaves the expression to the configuration.
 * @throws `INVALID_RECURRING_OPTION`, `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`
 */
function readRecurring(
  owner: string,
  timing: { readonly source: RuleSource } | undefined,
  given: object | undefined,
): RecurringDeclaration {
  return readInput(given, 'options', scheduleRefusal(owner), (input) => {
    const fields = input.orEmpty().fields(RECURRING_RULES, { onUnknown: refuseOwnLimit });
    const {
      id,
      scope = 'cluster',
      payload,
      keepLogs,
      atMostOnce,
      encrypted,
      instance,
      limits,
      transactional,
      ...options
    } = fields;
    const jobOnlyOption = JOB_ONLY_OPTIONS.find((key) => key in fields);
    if (scope === 'node' && jobOnlyOption) {
      input
        .at(jobOnlyOption)
        .refuse(
          "cannot be combined with scope 'node', because each node then calls the method without creating a job.",
        );
    }
    const timeZone = zoneName(options.timeZone ?? 'UTC', owner);
    if (timing && options.enabled !== false)
      refuseLongJitter(
        owner,
        options.jitter,
        parseRule(timing.source, timeZone, { hashSeed: id ?? owner, owner }),
      );
    const source = timing?.source ?? NO_EXPRESSION;
    return {
      source: typeof source === 'string' ? source : { every: source.every },
      id,
      scope,
      ...(instance !== undefined && { instance }),
      options: scheduleOptionsOf(options),
      keepLogs,
      ...(atMostOnce && { atMostOnce }),
      ...(encrypted !== undefined && { encrypted }),
      ...(limits?.length && { limits }),
      ...(transactional && { transactional }),
      payload: given && Object.hasOwn(given, 'payload') ? { value: payload } : undefined,
    };
  });
}

/** Rejects the settings of a limit, which `defineJob` accepts but a schedule does not, and says where they belong. */
function refuseOwnLimit(input: Input, key: string): void {
  if (['concurrency', 'rateLimit', 'breaker'].includes(key))
    input.refuse('is not a known key. Set it in defineLimit, and list that limit in the option limits.');
}

/**
 * Appends `@Recurring` declarations to the metadata of `holder`, which is either the method or its class's prototype.
 * The metadata is stored on both, so that Ratchet can compare them at boot and notice if another decorator replaced the
 * method.
 */
function appendMark(mark: RecurringMark, holder: object, key?: string | symbol): void {
  const earlier = Reflect.getOwnMetadata(RECURRING_MARK, holder, key as string) as RecurringMark | undefined;
  const all = { ...mark, declarations: [...(earlier?.declarations ?? []), ...mark.declarations] };
  Reflect.defineMetadata(RECURRING_MARK, all, holder, key as string);
}

declare const output: unique symbol;

/** The result of {@link payloadFor}: a payload that carries the output type of a definition's schema. */
export interface PayloadFor<out Out> {
  /** Exists only for the compiler, and is never set at run time. */
  readonly [output]: Out;
}

/**
 * Types the `payload` of a `@Recurring` on a method whose `@Job` has a schema that transforms the payload. The compiler
 * checks the payload against the input type of the schema, and the method against the output type. At run time, this
 * function returns the payload unchanged.
 *
 * @param _definition - The definition of the `@Job` on the same method.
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
