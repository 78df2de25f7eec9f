/** Steps and waits as a handler sees them, and signals. */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import type { EntityManager } from './transaction-types.js';
import { InvalidStepError } from '../errors/step-errors.js';
import { accept, type Input, type InputRule, readInput } from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import type { Backoff } from './backoff.js';
import { JOB_LIMITS } from './job-rules.js';
import { readLimitKey } from './limits.js';
import type { Recorded } from './recorded.js';
import type { WithRetry } from './retry-option.js';
import type { Transactional } from './transactional.js';

/**
 * Added to the `version` in the row of a job with its first record. Nodes leave jobs of a newer version than theirs, so those of releases
 * without steps never run such a job from the top, also after they have rescued or redriven it. Nodes that know steps take it off.
 */
export const STEPS_MARK = 2_100_000_000;

/**
 * Takes the place of `STEPS_MARK` before a step of the job gets an idempotency key in the hashed format. Nodes of schema 11 would give that
 * step another key. They do not know this mark, so they take the job for one of a newer version and leave it alone.
 */
export const HASHED_KEYS_MARK = 2_050_000_000;

/** With the mark it still fits the column. */
export const MOST_STEPS_VERSION = JOB_LIMITS.version - STEPS_MARK;

/** The version that stored the payload of a job, of the one in its row. `known`: that of its definition, where there is one. */
export function ownVersion(stored: number, known = 0): number {
  if (stored <= known) return stored;
  if (stored > STEPS_MARK) return stored - STEPS_MARK;
  // A definition whose version is too high for steps meets a newer plain job here, not a mark.
  const own = stored - HASHED_KEYS_MARK;
  return own > 0 && Math.max(own, known) <= MOST_STEPS_VERSION ? own : stored;
}

/** What the function of a step, or of its compensation, is given. */
export interface StepContext {
  /** The same for every attempt of this step: pass it on to systems that take one. */
  readonly idempotencyKey: string;
  /** 1 for the first. Crashes are not counted. */
  readonly attempt: number;
  /** `ctx.signal`. */
  readonly signal: AbortSignal;
}

/** The same of a step with `transactional`. */
export interface TransactionalStepContext<Transaction = EntityManager> extends StepContext {
  /** What you write with it is committed together with the step's record. Of the `dataSource`, or of `handlerTransactions`. */
  readonly transaction: Transaction;
}

export interface StepOptions<Result = unknown, Step = StepContext> extends WithRetry {
  /** Failures of this step that are followed by another attempt. @defaultValue the job's */
  maxRetries?: number | undefined;
  /** @defaultValue the job's */
  backoff?: Backoff | undefined;
  /** Undoes the step when the job fails for good or is canceled. It is retried as the step is, and transactional if that is. */
  compensate?: ((result: Recorded<Result>, step: Step) => unknown) | undefined;
}

export interface TransactionalStepOptions<Result = unknown, Transaction = EntityManager> extends StepOptions<
  Result,
  TransactionalStepContext<Transaction>
> {
  /** The step runs in a transaction of the app's database client, which also records it: its rows are written exactly once. */
  transactional: Transactional;
}

/** Something that `ctx.waitForAny` can wait for: `Signal.for(key)` or `ctx.timer(…)`. */
export type Wait<Value = unknown> = SignalWait<Value> | TimerWait<Value>;

declare const value: unique symbol;

export interface SignalWait<Value = unknown> {
  readonly signal: string;
  readonly key: string;
  readonly sinceMs: number;
  /** Never set: carries the type. */
  readonly [value]?: Value;
}

export interface TimerWait<Value = null> {
  /** Counted from when the job first comes to the wait. */
  readonly delayMs?: number;
  readonly until?: Date;
  /** Never set: carries the type. */
  readonly [value]?: Value;
}

/** What `ctx.waitForAny` answers: the name of what came first, with the payload of a signal, or null of a timer. */
export type WaitAnswer<Waits> = {
  [Key in keyof Waits & string]: {
    readonly key: Key;
    readonly value: Waits[Key] extends { readonly [value]?: infer Value } ? Value : never;
  };
}[keyof Waits & string];

/** A stretch of time, or its end. */
export type SleepTime = Duration | { until: Date };

export interface SignalWaitOptions {
  /** Signals count that were sent up to so long before the job was enqueued. @defaultValue `0` */
  since?: Duration | undefined;
}

export interface WaitForSignalOptions extends SignalWaitOptions {
  /** Of the signal, where its definition is given instead of `for(key)`. */
  key?: string | number | undefined;
  /** After so long the wait answers null. @defaultValue none */
  timeout?: Duration | undefined;
}

export interface SignalOptions<Transaction> {
  /** Whom it concerns: an order, a user. A text of 1 to 200 characters, or a number. @defaultValue none: the jobs that wait without a key */
  key?: string | number | undefined;
  /** Signals of one key with the same id count once. */
  id?: string | number | undefined;
  /** It is sent when that transaction commits. @defaultValue the one that the module option `transaction` finds */
  transaction?: Transaction | undefined;
}

/** A kind of signal: made by `defineSignal`, imported by whoever sends it and whoever waits for it. Frozen. */
export interface SignalDefinition<Payload = unknown> {
  readonly name: string;
  readonly schema: StandardSchemaV1 | undefined;
  /** The wait for the next such signal of a key. */
  for(key?: string | number, options?: SignalWaitOptions): SignalWait<Payload>;
}

/** Signals are kept so long. */
export const SIGNAL_RETENTION_MS = 30 * 86_400_000;

/** Reads an argument of a call that belongs to steps. */
export function readStepInput<T>(call: string, path: string, given: unknown, rule: InputRule<T>): T {
  return readInput(given, path, (...fault) => new InvalidStepError(call, ...fault), rule);
}

/** Of a step or a signal. */
export function readStepName(input: Input): string {
  const name = accept.text(JOB_LIMITS.nameLength)(input);
  return name.startsWith('@') ? input.refuse('a name that does not begin with "@"') : name;
}

export const SIGNAL_RULES = {
  key: readLimitKey,
  since: accept.durationIn(
    0,
    SIGNAL_RETENTION_MS,
    'a duration of at most 30 days, for which signals are kept',
  ),
};

/**
 * Says once what a kind of signal is.
 *
 * @typeParam Payload - what it carries; it must be JSON.
 * @param options - `schema`: any Standard Schema, which checks a payload when it is sent. What is sent is what a wait gets.
 * @throws InvalidStepError
 *
 * @example
 * export const Delivered = defineSignal<{ signedBy: string }>('shipment.delivered');
 */
export function defineSignal<Payload = void>(
  name: string,
  options?: { schema?: StandardSchemaV1<Payload, unknown> | undefined },
): SignalDefinition<Payload> {
  readStepInput('defineSignal', 'name', name, readStepName);
  const isSchema = (given: unknown): given is StandardSchemaV1 =>
    typeof (given as Partial<StandardSchemaV1> | null)?.['~standard'] === 'object';
  const { schema } = readStepInput('defineSignal', 'options', options, (input) =>
    input.orEmpty().fields({ schema: accept.when(isSchema, 'a Standard Schema (zod, valibot, arktype, …)') }),
  );
  const call = `${name}.for`;
  return Object.freeze({
    name,
    schema,
    // By the number of arguments: an id that is undefined by mistake must not become a wait for everybody's signals.
    for: (...given: [key?: unknown, options?: unknown]) => ({
      signal: name,
      key: given.length === 0 ? '' : readStepInput(call, 'key', given[0], SIGNAL_RULES.key),
      sinceMs:
        readStepInput(call, 'options', given[1], (input) =>
          input.orEmpty().fields({ since: SIGNAL_RULES.since }),
        ).since ?? 0,
    }),
  });
}

/** One recorded part of a job, as people see it. */
export interface StepInfo {
  /** Those that begin with `@` are Ratchet's own: `@undo`, and `@undo <step>` for a compensation. */
  readonly name: string;
  readonly kind: StepKind;
  /** `open`: it has begun, waits, or is to be tried again. */
  readonly state: StepState;
  /** What it answered; of an open wait, what it waits for. */
  readonly value: unknown;
  /** Of its last attempt that failed. */
  readonly error: string | undefined;
  /** Attempts that failed. */
  readonly failures: number;
  readonly compensates: boolean;
  /** The compensation of this step has succeeded. Its `state` stays `succeeded`. */
  readonly undone?: true;
  readonly beganAt: Date;
  readonly endedAt: Date | undefined;
}

export type StepKind = 'step' | 'wait' | 'batch' | 'commit' | 'changed' | 'note';
export type StepState = 'open' | 'succeeded' | 'failed';
