/** Limits for the whole cluster as code declares them: their types, `defineLimit`, and the readers that `defineJob` shares with it. */
import { InvalidLimitError } from '../errors/limit-errors.js';
import {
  accept,
  type Input,
  type InputRefusal,
  isPlainObject,
  readInput,
  type RulesFor,
  textFault,
} from '../support/input/reader.js';
import { type Duration, DURATION_FORMS } from '../support/input/values.js';
import { JOB_LIMITS } from './job-rules.js';

/** Says whose job it is: a text of 1 to 200 characters, or a number. It gets the payload as the handler does. */
export type LimitKey<Payload> = KeyMethod<Payload>['key'];

/** A method, whose parameter TypeScript compares both ways: so a policy for one payload is still a `JobPolicy`. */
interface KeyMethod<Payload> {
  key(payload: Payload): string | number | bigint;
}

/** How many jobs may run at once in the whole cluster. (`forRoot({ concurrency })` is the slots of one node.) */
export interface ConcurrencyLimit<Payload = unknown> {
  limit: number;
  /** Each key has the limit to itself. @defaultValue none: one limit for all jobs */
  key?: LimitKey<Payload> | undefined;
  /**
   * With `limit: 1`: first in, first out, and a job that waits for its retry or snoozes keeps its place. `false` lets others pass it.
   *
   * @defaultValue `true`
   */
  ordered?: boolean | undefined;
  /**
   * While it is ordered: `'hold'` stops the line behind a job that is in the dead letter or paused, until that job is redriven or resumed.
   *
   * @defaultValue `'continue'`
   */
  onFailure?: 'continue' | 'hold' | undefined;
}

/** How many jobs may start in the whole cluster within any stretch of time of a length. Retries are starts, too. */
export interface RateLimit<Payload = unknown> {
  max: number;
  duration: Duration;
  /** Each key has the rate to itself. @defaultValue none: one rate for all jobs */
  key?: LimitKey<Payload> | undefined;
}

/** What `defineLimit` takes, and `defineJob` for a limit of the job's own. */
export interface LimitPolicy<Payload = unknown> {
  /** Jobs at once in the whole cluster; a number is short for `{ limit }`. The slots of one node are `forRoot({ concurrency })`. */
  concurrency?: number | ConcurrencyLimit<Payload> | undefined;
  /** Starts in the whole cluster. */
  rateLimit?: RateLimit<Payload> | undefined;
}

/** Whether jobs of one key start in the order of their enqueue, and whether a failed or paused one stops those behind it. */
export type LimitOrder = 'none' | 'kept' | 'held';

/** A limit: made by `defineLimit`, or by `defineJob` under the name of the job. Frozen. */
export interface LimitDefinition<Payload = unknown> {
  readonly name: string;
  readonly concurrency:
    | { readonly limit: number; readonly key: LimitKey<Payload> | undefined; readonly order: LimitOrder }
    | undefined;
  readonly rateLimit:
    | { readonly max: number; readonly durationMs: number; readonly key: LimitKey<Payload> | undefined }
    | undefined;
}

const MOST_LIMITS = 10;
export const YEAR_MS = 366 * 86_400_000;

const readKey = accept.when(
  (value): value is LimitKey<unknown> => typeof value === 'function',
  'a function that takes the payload and returns a text',
);

/** The numbers of a limit, for code and for changes at run time. */
export const LIMIT_RULES = {
  name: readName,
  count: accept.integer(1, 1_000_000_000),
  duration: accept.durationIn(1, YEAR_MS, `${DURATION_FORMS}, at most a year, above 0`),
  hold: accept.durationIn(0, YEAR_MS, `${DURATION_FORMS}, at most a year`),
};

export const LIMIT_POLICY_RULES = {
  concurrency: readConcurrency,
  rateLimit: readRateLimit,
} satisfies RulesFor<LimitPolicy>;

const made = new WeakSet();

/**
 * Makes a limit that several kinds of jobs share, in the whole cluster. Name it in their `limits`.
 *
 * @typeParam Payload - what its `key` functions need of a payload.
 * @throws InvalidLimitError with the key, the value and what is allowed.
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
    new InvalidLimitError(
      typeof name === 'string' ? `defineLimit(${JSON.stringify(name)})` : 'defineLimit',
      ...fault,
    );
  readInput(name, 'name', refusal, readName);
  return readInput(
    policy,
    'policy',
    refusal,
    (input) =>
      limitOf(name, input.fields(LIMIT_POLICY_RULES, { refuseUndefined: 'unknown keys' })) ??
      input.refuse('an object with concurrency, rateLimit or both'),
  );
}

/** Undefined: nothing is limited. */
export function limitOf(
  name: string,
  { concurrency, rateLimit }: Partial<LimitDefinition>,
): LimitDefinition | undefined {
  if (!concurrency && !rateLimit) return undefined;
  const limit = Object.freeze({ name, concurrency, rateLimit });
  made.add(limit);
  return limit;
}

/** The option `limits` of a job. */
export function readLimits(input: Input): readonly LimitDefinition[] {
  const { value } = input;
  if (!Array.isArray(value) || value.length > MOST_LIMITS)
    input.refuse(`an array of at most ${MOST_LIMITS} limits that defineLimit() returned`);
  const allowed =
    'what defineLimit() returned; it must have run before this line, so look for a circular import';
  const read = accept.when((one): one is LimitDefinition => made.has(one as object), allowed);
  return [...new Set(Array.from(value, (limit, index) => read(input.item(index, limit))))];
}

/** Whether two limits of one name say the same. Their key functions may differ, as the payloads of their jobs do. */
export function areSameLimit(one: LimitDefinition, other: LimitDefinition): boolean {
  const text = ({ concurrency, rateLimit }: LimitDefinition): string =>
    [
      concurrency && [concurrency.limit, concurrency.order, !concurrency.key].join(),
      rateLimit && [rateLimit.max, rateLimit.durationMs, !rateLimit.key].join(),
    ].join(';');
  return text(one) === text(other);
}

/** A tab parts it from the key where both are stored. */
function readName(input: Input): string {
  const name = accept.text(JOB_LIMITS.nameLength)(input);
  return name.includes('\t') ? input.refuse('a name without a tab') : name;
}

function readConcurrency(input: Input): NonNullable<LimitDefinition['concurrency']> {
  const rules = {
    limit: LIMIT_RULES.count,
    key: readKey,
    ordered: accept.flag,
    onFailure: accept.oneOf(['continue', 'hold']),
  } satisfies RulesFor<ConcurrencyLimit>;
  const { limit, key, ordered, onFailure } = isPlainObject(input.value)
    ? input.fields(rules, { required: ['limit'] })
    : { limit: LIMIT_RULES.count(input) };
  if (ordered && limit > 1)
    input.at('ordered').refuse('true only with limit: 1; jobs that run at once have no order');
  const isOrdered = limit === 1 && ordered !== false;
  if (onFailure === 'hold' && !isOrdered)
    input
      .at('onFailure')
      .refuse("'hold' only with limit: 1 and without ordered: false; otherwise there is no line to hold");
  return Object.freeze({ limit, key, order: onFailure === 'hold' ? 'held' : isOrdered ? 'kept' : 'none' });
}

function readRateLimit(input: Input): NonNullable<LimitDefinition['rateLimit']> {
  const rules = {
    max: LIMIT_RULES.count,
    duration: LIMIT_RULES.duration,
    key: readKey,
  } satisfies RulesFor<RateLimit>;
  const { max, duration, key } = input.fields(rules, { required: ['max', 'duration'] });
  return Object.freeze({ max, durationMs: duration, key });
}

/** The options of `ctx.limit().hold()`. */
export interface HoldOptions {
  /**
   * `'key'` holds the jobs that have this job's key: that of the rate, or that of the concurrency if the rate has none. If the limit has
   * no key and exactly one other limit of the job has, that key is held. `'all'` holds every job under the limit.
   *
   * @defaultValue `'all'` if the limit has a rate without a key, and otherwise `'key'`
   */
  scope?: 'key' | 'all' | undefined;
}

/** What `ctx.limit()` returns. */
export interface JobLimit {
  /**
   * Lets no job start under this limit for so long, on any node. A longer hold that stands is not shortened. Resolves when the cluster
   * knows. Never rejects: a hold that could not be written is logged.
   *
   * @throws InvalidLimitError at once, for wrong options, or a duration that is not a string, a number, `null` or `undefined`.
   *
   * @param duration - milliseconds, a duration string, or the header `Retry-After` as it came: seconds, or a date. Seconds and dates hold
   * for a day at most, and with a `scope` so does every string. If the value is missing or is not a time, the hold lasts as long as the
   * job's backoff.
   */
  hold(duration: number | string | null | undefined, options?: HoldOptions): Promise<void>;
}

/** A key that a caller gives. */
export function readLimitKey(input: Input): string {
  return keyText(input.value) ?? input.refuse(KEY_WORDS);
}

/** Undefined: the value is no key. */
export function keyText(value: unknown): string | undefined {
  const text = typeof value === 'bigint' || Number.isFinite(value) ? String(value) : value;
  return textFault(text, JOB_LIMITS.keyLength) ? undefined : (text as string);
}

export const KEY_WORDS = `a number, or ${textFault(undefined, JOB_LIMITS.keyLength) ?? ''}`;
