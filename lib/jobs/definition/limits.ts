/**
 * Declares the types of cluster-wide limits and implements `defineLimit`. `defineJob` and `RatchetLimits` use the same
 * validation rules.
 */
import { ratchetError } from '../../errors/catalogue.js';
import {
  accept,
  type Input,
  type InputRefusal,
  isPlainObject,
  readInput,
  type RulesFor,
  textFault,
} from '../../support/input/reader.js';
import { type Duration, DURATION_FORMS } from '../../support/input/values.js';
import { FEATURE_LIMIT, DEBOUNCE_SUFFIX, JOB_LIMITS } from '../rules/job-rules.js';
import { SCOPE_PREFIX } from '../rules/tenants.js';

/**
 * Returns the key by which a limit groups its jobs, such as a customer id. The limit applies to each key separately.
 * The key must be a string of 1 to 200 characters, or a number. The function receives the same payload as the handler,
 * and the job's saved context, which is `undefined` if the job has none.
 *
 * `enqueue` calls the function. Keys are compared exactly, and operators can see them. A job of a schedule, from SQL, or from
 * a process without the definition gets its key when a node claims it, and fails if its payload gives no key.
 */
export type LimitKey<Payload> = KeyMethod<Payload>['key'];

/**
 * The functions are declared as methods, because TypeScript checks method parameters bivariantly. That keeps a
 * policy for a specific payload assignable to `JobPolicy`.
 */
interface KeyMethod<Payload> {
  key(payload: Payload, context?: unknown): string | number | bigint;
  cost(payload: Payload, context?: unknown): number;
}

/**
 * Limits how many jobs run at once in the whole cluster. To set the slots of a single node, use
 * `forRoot({ concurrency })`.
 *
 * A handler or step that still runs after a timeout or cancel counts as running until it ends, for at most `permitGrace`. With
 * `limit: 1`, the next job of the key waits for it, and so do the job's own retry and compensations. `explain` and
 * `waitingFor.keptBy` name its job. The handler stops counting when a shutdown stops waiting for handlers, and at once when
 * you drain its bucket or after a failover.
 */
export interface ConcurrencyLimit<Payload = unknown> {
  /** How many jobs may run at once. `concurrency: 5` is short for `{ limit: 5 }`. */
  limit: number;
  /**
   * A function from the validated payload to a number, or a string of 1 to 200 characters.
   *
   * The limit applies to each key separately.
   *
   * @defaultValue none: all jobs share the limit
   */
  key?: LimitKey<Payload> | undefined;
  /**
   * Whether the jobs under `limit: 1` start in order.
   *
   * The order is that of the enqueues. A job that waits for a retry or is snoozed blocks the jobs behind it. Set this
   * to `false` to let those jobs go first.
   *
   * - The order holds across job names, lanes and nodes.
   * - A job from a transaction starts, after the commit, before the later jobs that no node has claimed yet.
   * - A redrive or a resume returns a job to its old position.
   * - Only one ordered limit decides the order of a job. From its other limits, the job only needs a free permit.
   * - `ctx.all` rejects a child that would wait behind an ancestor which waits for that child.
   *
   * @see docs/limits.md#running-jobs-in-order
   * @defaultValue `true`
   */
  ordered?: boolean | undefined;
  /**
   * `'hold'` makes ordered jobs wait behind a failed or paused job.
   *
   * They wait until that job is redriven from the dead letter, or resumed. With `'continue'`, the later jobs run.
   *
   * A failed job blocks all other jobs of its key. Retention keeps such a job, so the block does not expire. To end the block
   * without a redrive, discard the job or call `limits.unblock`. For a paused job, a cancel ends the block too.
   *
   * @see docs/limits.md#running-jobs-in-order
   * @defaultValue `'continue'`
   */
  onFailure?: 'continue' | 'hold' | undefined;
}

/**
 * Estimates how much of a rate a job uses, such as a number of tokens. The cost must be 0 or more, and may be a fraction.
 * The function receives the same arguments as a key function.
 *
 * - Fractions count to six decimal places.
 * - If the function throws or returns anything else, `enqueue` and `recurring.create` throw `INVALID_COST`. A job that gets
 *   its cost only when a node claims it fails with that error instead.
 * - After a debounce or a replace, the cost is that of the last payload.
 * - A job pays its estimate at each start, also after a retry, a snooze, a crash or a redrive, and as a fork.
 * - A job pays nothing when it continues after a wait, or after a snooze that follows a wait. Neither does it pay when it
 *   undoes its steps, or if its handler is never called.
 * - The retry of a step pays too. It waits for the budget like a new job, and frees its slot meanwhile. If a workflow signal
 *   or a child wakes a job whose next timer is such a retry, that execution pays.
 * - The retry of a step pays without waiting inside a transaction that the handler has begun. It also does so if parallel
 *   steps still run 5 seconds after it was due, a time that doubles with each such retry. The sum can then exceed `max`.
 */
export type LimitCost<Payload> = KeyMethod<Payload>['cost'];

/** Limits how many jobs start in the whole cluster within a sliding time window. A retry also counts as a start. */
export interface RateLimit<Payload = unknown> {
  /**
   * How many jobs may start within `duration`. With `cost`, the most that their costs may add up to.
   *
   * A job counts from the call of its handler, if that call comes within 5 seconds of the claim. A transaction, a chunk, a
   * replay, an asynchronous schema or `context.run` can delay the call.
   */
  max: number;
  /** A sliding period of up to a year. */
  duration: Duration;
  /**
   * A function from the validated payload to a number, or a string of 1 to 200 characters.
   *
   * The rate applies to each key separately.
   *
   * @defaultValue none: all jobs share the rate
   */
  key?: LimitKey<Payload> | undefined;
  /**
   * A function from the validated payload to the job's cost, such as an estimate of its tokens.
   *
   * The rate then adds up costs instead of counting starts. The handler can correct the estimate with `ctx.reportCost`. A job
   * whose cost is above `max` fails with `COST_ABOVE_LIMIT`.
   *
   * - Such a job fails without a retry when it is next in its queue, also if you have lowered `max` while it waited. You can
   *   redrive the job after you have raised `max` or fixed the function.
   * - The first job that does not fit keeps its cost free. Later jobs of any name, lane and node can use only what it leaves.
   *   A job of a higher priority, or one that continues after a wait, still goes first.
   * - A job with an estimate of 0 waits too, also while the sum is above `max`, because it may report a cost.
   * - A job with several budgets waits for those with a key first, so a tenant without budget holds back no other tenant.
   * - A waiting job loses its share when it reaches its `expiresIn`, and while its tenant, its key or another of its limits is
   *   paused or on hold. If no node can run the job, as in a paused lane, it loses its share within 35 seconds.
   * - A cost can count up to 0.5% longer than `duration`, but never shorter. A large `max` needs no more space or time.
   * - When a deploy adds `cost`, the budget starts empty. After a change of the function, a stored cost is computed again only
   *   if it is above `max`.
   *
   * @see docs/limits.md#a-budget-of-tokens
   * @defaultValue none: the rate counts starts
   */
  cost?: LimitCost<Payload> | undefined;
}

/**
 * A circuit breaker for the whole cluster. When too many jobs under the limit fail, the breaker opens, and the other
 * jobs wait without using retries. After `hold`, one trial job starts. The breaker closes if the trial succeeds, and
 * holds the limit again if the trial fails.
 *
 * - The trial is the job that has been due the longest, whatever its priority, but an ordered key keeps its order. The trial
 *   needs its other permits too.
 * - If the trial neither succeeds nor fails, as after a snooze, a cancel or a crash, the next trial starts.
 * - If no trial starts within a week after the hold, the breaker closes.
 * - In a workflow, call the service inside `ctx.step`. A trial closes the breaker if it runs a step or a compensation, and
 *   then ends, snoozes or waits without a failure. A replay that runs no step normally does not close the breaker.
 * - A step that does not call the service can close the breaker by mistake, which can cost the waiting jobs retries. A node
 *   that notices this warns.
 * - An open breaker also holds the retries of steps. But if a running parallel step outlasts the hold, the retry eventually
 *   starts anyway, and is not counted if it fails.
 * - A compensation that fails while the breaker is open or unreadable counts as a failed trial.
 * - While you deploy a new breaker, nodes with the old code respect its holds, but report no outcomes. After a hold, they
 *   start jobs as if the breaker were closed, and those jobs use retries. If the whole limit is new, they also ignore holds
 *   for jobs that an old process has enqueued.
 */
export interface BreakerOptions<Payload = unknown> {
  /**
   * How many failures within `window` open the breaker, from 1 to 1000. Successes do not reset the count.
   *
   * Each attempt of a job or step that throws or times out is a failure, unless the error is an `UnrecoverableError`.
   *
   * - A failure counts for all breakers of the job, because Ratchet cannot tell which service has failed.
   * - Ratchet's own errors do not count, as for an invalid payload, an expired job or a failed child. Neither does an error
   *   that the handler repeats in an undo, or the outcome of a job that was running when the breaker opened.
   * - A job that always fails looks like an outage if no other job can be the trial, as under an ordered key. To prevent that,
   *   throw an `UnrecoverableError` for bad data, or set this option above `maxRetries`.
   */
  failures: number;
  /** The sliding period in which the failures of all nodes are counted. */
  window: Duration;
  /** How long the open breaker holds the limit before each trial. @see docs/limits.md#holds */
  hold: Duration;
  /**
   * A key function, for a limit without `concurrency` or `rateLimit`.
   *
   * Each key gets its own breaker. In other limits, the breaker uses the key of `rateLimit` or `concurrency`.
   */
  key?: LimitKey<Payload> | undefined;
  /**
   * `'key'` for one breaker per key, or `'all'`. The key and the default are those of a hold.
   *
   * With `'all'`, all keys share one breaker.
   *
   * @see docs/limits.md#holds
   * @defaultValue `'all'` if the limit has a rate without a key, and otherwise `'key'`
   */
  scope?: 'key' | 'all' | undefined;
}

/**
 * The settings of a limit. `defineLimit` takes them for a shared limit, and `defineJob` for the job's own limit.
 *
 * - A job takes the permits of all its limits together, and only when a node is about to run it. A transactional handler
 *   already has its permits while it waits for a connection, even if a hold begins meanwhile.
 * - Keys are served in rotation. Ratchet compares the first waiting job of each key by priority and age, and a key's age
 *   restarts whenever the key starts a job. Against a job without limits, age counts from the due time.
 * - A job that continues after a wait or a long retry, or that undoes its steps, normally goes before the other jobs of its
 *   priority. It does not while its breaker is open, or if new jobs would starve.
 * - A node claims a job ahead only if each of the job's limits has a key, and none has a rate or a breaker.
 * - When a deploy adds a limit or a key, an earlier job is claimed once to compute its keys. That claim counts against any
 *   rate that the job already had.
 * - A limit that a deploy removes stays listed for at least 7 days, and while it is paused or has values from `limits.set`.
 * - A node leaves a permit free if a more urgent or older job needs that permit on another node. If that node is dead or busy,
 *   the permit stays unused for about a second.
 *
 * Normally, one node at a time starts jobs with limits. On PostgreSQL, several nodes do so at once if all of the following
 * holds. The order between keys is then approximate, and the order within a key stays exact.
 *
 * - Each due job in the lane has exactly one limit, which is ordered, allows one job for each key, and has no rate.
 * - No key has a breaker, a hold or an override of its own.
 * - The limit is not shared between lanes, or between nodes with different handlers.
 * - No backup or other transaction has been open for more than about 2 s while many jobs ran.
 */
export interface LimitPolicy<Payload = unknown> {
  /**
   * Limits running jobs in the cluster.
   *
   * A number is short for `{ limit }`. To set the slots of a single node, use `forRoot({ concurrency })`.
   *
   * @see docs/limits.md
   */
  concurrency?: number | ConcurrencyLimit<Payload> | undefined;
  /** Limits starts per period in the cluster. @see docs/limits.md */
  rateLimit?: RateLimit<Payload> | undefined;
  /**
   * A circuit breaker. It can be a limit's only setting.
   *
   * The breaker stops starting jobs, in the whole cluster, while too many of them fail.
   *
   * @see docs/limits.md#a-circuit-breaker
   */
  breaker?: BreakerOptions<Payload> | undefined;
  /**
   * `true` gives each tenant its own limit, and with `false` all tenants share the limit and its keys.
   *
   * In an app with tenants, a limit with a key must set this option. With `true`, an enqueue without a tenant throws
   * `TENANT_REQUIRED`.
   *
   * @see docs/tenants.md#limits-and-signals
   * @defaultValue `false` for a limit without a key
   */
  perTenant?: boolean | undefined;
}

/**
 * The order in which the jobs of one key start. With `none`, there is no guarantee. With `kept`, jobs start in the
 * order of their enqueue. With `held`, a failed or paused job also blocks the jobs behind it.
 */
export type LimitOrder = 'none' | 'kept' | 'held';

/**
 * A limit, as a frozen object. `defineLimit` creates a shared limit, and `defineJob` creates a limit that is named
 * after the job.
 *
 * @typeParam Key - Leave this out. It shortens the compiler's error when a job's payload lacks a field of the key or the cost.
 */
export interface LimitDefinition<Payload = unknown, Key = LimitKey<Payload>> {
  readonly name: string;
  readonly perTenant?: boolean | undefined;
  readonly concurrency:
    | { readonly limit: number; readonly key: Key | undefined; readonly order: LimitOrder }
    | undefined;
  readonly rateLimit:
    | {
        readonly max: number;
        readonly durationMs: number;
        readonly key: Key | undefined;
        readonly cost?: Key;
      }
    | undefined;
  readonly breaker?:
    | (BreakerNumbers & { readonly key?: Key | undefined; readonly scope?: BreakerOptions['scope'] })
    | undefined;
}

/** A breaker opens after `failures` failures within `windowMs`, and waits for `holdMs` before each trial job. */
export interface BreakerNumbers {
  readonly failures: number;
  readonly windowMs: number;
  readonly holdMs: number;
}

/**
 * True if Ratchet uses the limit for its own purposes. Such a limit is not listed, and users can neither define nor
 * change it.
 */
export function isInternalLimit(name: string): boolean {
  return name === FEATURE_LIMIT || name.endsWith(DEBOUNCE_SUFFIX);
}

const MAX_LIMITS = 10;
/** The store keeps the time of each failure that a breaker counts. */
export const MAX_BREAKER_FAILURES = 1_000;
export const YEAR_MS = 366 * 86_400_000;

export const readKeyFunction = accept.callable<LimitKey<unknown>>(
  'a function that takes the payload and returns a string',
);

/** The validation rules for a limit's values, both in a definition and when the limit is changed at run time. */
export const LIMIT_RULES = {
  name: readName,
  count: accept.integer(1, 1_000_000_000),
  duration: accept.durationIn(1, YEAR_MS, `a positive duration of at most one year (${DURATION_FORMS})`),
  hold: accept.durationIn(0, YEAR_MS, `a duration of at most one year (${DURATION_FORMS})`),
};

export const LIMIT_POLICY_RULES = {
  concurrency: readConcurrency,
  rateLimit: readRateLimit,
  breaker: readBreaker,
  perTenant: accept.flag,
} satisfies RulesFor<LimitPolicy>;

const definedLimits = new WeakSet();

/**
 * Defines a cluster-wide limit that several kinds of jobs can share. Add it to the `limits` option of each job.
 *
 * @typeParam Payload - The part of the payload that the limit's `key` and `cost` functions need.
 * @throws `INVALID_LIMIT` if the name or an option is invalid.
 *
 * @example
 * export const Stripe = defineLimit('stripe', { concurrency: 20, rateLimit: { max: 25, duration: '1s' } });
 * export const Refund = defineJob<{ chargeId: string }>('refund', { limits: [Stripe] });
 */
export function defineLimit<Payload = unknown>(
  name: string,
  policy: LimitPolicy<Payload>,
): LimitDefinition<Payload> {
  const refusal: InputRefusal = (...fault) =>
    ratchetError(
      'INVALID_LIMIT',
      typeof name === 'string' ? `defineLimit(${JSON.stringify(name)})` : 'defineLimit',
      ...fault,
    );
  readInput(name, 'name', refusal, readName);
  return readInput(policy, 'policy', refusal, (input) => {
    const limit =
      limitOf(name, input.fields(LIMIT_POLICY_RULES, { refuseUndefined: 'unknown keys' })) ??
      input.refuse('an object with concurrency, rateLimit or both, or with a breaker');
    if (limit.breaker?.scope === 'key' && !isKeyed(limit))
      input.at('breaker').at('scope').refuse("cannot be 'key', because the limit has no key function.");
    return limit;
  });
}

/**
 * Builds a frozen limit definition. Returns undefined if it would have no settings.
 *
 * @throws `INVALID_LIMIT` if the breaker has a key although the limit has other settings.
 */
export function limitOf(
  name: string,
  { concurrency, rateLimit, breaker, perTenant }: Partial<LimitDefinition>,
): LimitDefinition | undefined {
  if (!concurrency && !rateLimit && !breaker) return undefined;
  if (breaker?.key && (concurrency ?? rateLimit)) {
    const why =
      'cannot be combined with concurrency or rateLimit, because the breaker then uses their key. ' +
      'For a different key, give the breaker a limit of its own.';
    throw ratchetError('INVALID_LIMIT', `Limit ${JSON.stringify(name)}`, 'breaker.key', breaker.key, why);
  }
  // An open breaker puts the rate key on hold. A hold on anything wider would stop the other tenants too.
  const hasRateKey = (rateLimit ?? concurrency)?.key !== undefined;
  if (perTenant && (hasRateKey ? breaker?.scope === 'all' : breaker?.scope === 'key' && concurrency?.key)) {
    const why =
      'cannot be combined with perTenant and the keys of this limit. Give the breaker a perTenant limit of its own.';
    throw ratchetError(
      'INVALID_LIMIT',
      `Limit ${JSON.stringify(name)}`,
      'breaker.scope',
      breaker?.scope,
      why,
    );
  }
  const limit = Object.freeze({
    name,
    concurrency,
    rateLimit,
    ...(breaker && { breaker }),
    ...(perTenant !== undefined && { perTenant }),
  });
  definedLimits.add(limit);
  return limit;
}

/** True if the limit has a key function. */
export function isKeyed({ concurrency, rateLimit, breaker }: LimitDefinition): boolean {
  return (concurrency?.key ?? rateLimit?.key ?? breaker?.key) !== undefined;
}

/** Validates the `limits` option of a job, and removes duplicates. */
export function readLimits(input: Input): readonly LimitDefinition[] {
  const { value } = input;
  if (!Array.isArray(value) || value.length > MAX_LIMITS)
    input.refuse(`an array of at most ${MAX_LIMITS} limits from defineLimit()`);
  const allowed =
    'a limit from defineLimit(). The limit must be defined before the job, so check for a circular import.';
  const read = accept.when((one): one is LimitDefinition => definedLimits.has(one as object), allowed);
  return [...new Set(Array.from(value, (limit, index) => read(input.item(index, limit))))];
}

/**
 * True if two limits of the same name have the same settings. Their key functions may differ, because their jobs have
 * different payloads.
 */
export function areSameLimit(first: LimitDefinition, other: LimitDefinition): boolean {
  const text = ({ concurrency, rateLimit, breaker, perTenant }: LimitDefinition): string =>
    [
      perTenant === true,
      concurrency && [concurrency.limit, concurrency.order, !concurrency.key].join(),
      rateLimit && [rateLimit.max, rateLimit.durationMs, !rateLimit.key, !rateLimit.cost].join(),
      breaker && [breaker.failures, breaker.windowMs, breaker.holdMs, breaker.scope, !breaker.key].join(),
    ].join(';');
  return text(first) === text(other);
}

/**
 * Validates the name of a limit. A tab is not allowed, because it separates the name from the key where both are stored
 * together.
 */
function readName(input: Input): string {
  const name = accept.text(JOB_LIMITS.nameLength)(input);
  if (isInternalLimit(name))
    input.refuse(
      `cannot be "${FEATURE_LIMIT}" or end in "${DEBOUNCE_SUFFIX}", because Ratchet uses such limits itself.`,
    );
  return name.includes('\t') ? input.refuse('cannot contain a tab character.') : name;
}

function readConcurrency(input: Input): NonNullable<LimitDefinition['concurrency']> {
  const rules = {
    limit: LIMIT_RULES.count,
    key: readKeyFunction,
    ordered: accept.flag,
    onFailure: accept.oneOf(['continue', 'hold']),
  } satisfies RulesFor<ConcurrencyLimit>;
  const { limit, key, ordered, onFailure } = isPlainObject(input.value)
    ? input.fields(rules, { required: ['limit'], onUnknown: refuseMisplacedChoice })
    : { limit: LIMIT_RULES.count(input) };
  if (ordered && limit > 1)
    input.at('ordered').refuse('needs limit: 1, because jobs that run at the same time have no order.');
  const isOrdered = limit === 1 && ordered !== false;
  if (onFailure === 'hold' && !isOrdered)
    input
      .at('onFailure')
      .refuse(
        'needs limit: 1, and cannot be combined with ordered: false. ' +
          'A failed job can block the jobs behind it only if they are ordered.',
      );
  return Object.freeze({ limit, key, order: onFailure === 'hold' ? 'held' : isOrdered ? 'kept' : 'none' });
}

function readRateLimit(input: Input): NonNullable<LimitDefinition['rateLimit']> {
  const rules = {
    max: LIMIT_RULES.count,
    duration: LIMIT_RULES.duration,
    key: readKeyFunction,
    cost: accept.callable<LimitCost<unknown>>('a function that takes the payload and returns a number'),
  } satisfies RulesFor<RateLimit>;
  const { max, duration, key, cost } = input.fields(rules, {
    required: ['max', 'duration'],
    onUnknown: refuseMisplacedChoice,
  });
  return Object.freeze({ max, durationMs: duration, key, ...(cost && { cost }) });
}

function readBreaker(input: Input): NonNullable<LimitDefinition['breaker']> {
  const rules = {
    failures: accept.integer(1, MAX_BREAKER_FAILURES),
    window: LIMIT_RULES.duration,
    hold: LIMIT_RULES.duration,
    key: readKeyFunction,
    scope: accept.oneOf(['key', 'all']),
  } satisfies RulesFor<BreakerOptions>;
  const { failures, window, hold, key, scope } = input.fields(rules, {
    required: ['failures', 'window', 'hold'],
    allowed: "an object such as { failures: 5, window: '1m', hold: '30s' }",
    onUnknown: refuseMisplacedChoice,
  });
  if (key && scope === 'all')
    input.at('key').refuse("cannot be combined with scope: 'all'. Remove one of the two.");
  return Object.freeze({ failures, windowMs: window, holdMs: hold, key, scope });
}

function refuseMisplacedChoice(input: Input, key: string): void {
  if (key === 'perTenant' || key === 'limitPerTenant')
    input.refuse(
      'is not a known key. The choice applies to the whole limit, so set it one level higher: as perTenant in ' +
        'defineLimit, or as limitPerTenant in the definition of a job.',
    );
}

/** The options of `ctx.limit().hold()`. */
export interface HoldOptions {
  /**
   * Which jobs are put on hold.
   *
   * - `'key'`: the jobs that have the same key as this job. The key of the limit's `rateLimit` is used if there is one,
   *   and otherwise the key of its `concurrency`. A limit without any key uses the key of the job's other limits,
   *   provided that exactly one of them has a key.
   * - `'all'`: every job under the limit. Under a `perTenant` limit, every job of this job's tenant. That throws if the
   *   limit is held separately for each key.
   *
   * If `'key'` finds no key, or the keys of several other limits, Ratchet warns and holds the whole limit.
   *
   * @defaultValue `'all'` if the limit has a rate without a key, and otherwise `'key'`
   */
  scope?: 'key' | 'all' | undefined;
}

/** One of the limits of a running job, as `ctx.limit()` returns it. */
export interface JobLimit {
  /**
   * Stops jobs under this limit from starting, on any node, for the given time. An existing longer hold is not
   * shortened. The promise resolves when the hold has been stored. The promise never rejects: if the hold cannot be
   * stored, the error is logged.
   *
   * @throws `INVALID_LIMIT` synchronously, if the options are invalid, or if `duration` is not a string, a number,
   * `null` or `undefined`.
   *
   * @param duration - Milliseconds, a duration string, or the raw value of a `Retry-After` header (seconds or a date).
   * A header value is capped at one day. If you pass a `scope`, every string is capped at one day. If the value is
   * missing or is not a valid time, the hold lasts as long as the job's backoff.
   */
  hold(duration: number | string | null | undefined, options?: HoldOptions): Promise<void>;
  /**
   * Works like `ctx.reportCost`, but only for this limit. Use it if the job's rates count different things, such as input
   * tokens and output tokens.
   *
   * These rules apply to both methods:
   *
   * - The part above the estimate counts for one `duration` from the report. While the sum is above `max`, no job with a cost
   *   starts.
   * - In a workflow, the reports of different steps and attempts add up. A report between two steps counts like that of a
   *   step.
   * - The first report also replaces an estimate that was paid before a wait, and then counts in full for one `duration`. The
   *   estimate of an attempt that has failed without a report stays.
   * - In a chunk, report on the `ctx` of each item.
   * - If the database is unreachable, Ratchet warns and keeps trying to add a higher cost. A lower cost then frees nothing.
   *
   * @throws `INVALID_COST` synchronously, if the cost is invalid, or if this limit has no rate with a `cost`.
   */
  reportCost(actual: number | null | undefined): Promise<void>;
}

/** Validates a limit key that a caller has passed, and returns it as a string. */
export function readLimitKey(input: Input): string {
  return keyText(input.value) ?? input.refuse(ALLOWED_KEYS);
}

/** Converts a limit key to a string. Returns undefined if the value is not a valid key. */
export function keyText(value: unknown): string | undefined {
  const text = typeof value === 'bigint' || Number.isFinite(value) ? String(value) : value;
  return textFault(text, JOB_LIMITS.keyLength) || (text as string).startsWith(SCOPE_PREFIX)
    ? undefined
    : (text as string);
}

export const ALLOWED_KEYS =
  `a number, or a string of 1 to ${JOB_LIMITS.keyLength} characters ` +
  'without NUL characters or unpaired surrogates';
