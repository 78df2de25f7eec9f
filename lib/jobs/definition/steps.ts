/**
 * Declares the public types of steps, waits and signals, and implements `defineSignal`. `worker/steps/` runs the steps.
 * This file also defines the marks by which a job's stored version shows that the job has steps.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { ratchetError } from '../../errors/catalogue.js';
import type { DeclaredTransaction } from './transaction-types.js';
import { accept, type Input, type InputRule, readInput } from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import type { Backoff } from './backoff.js';
import { noteMissingChoices, signalChoice } from '../rules/tenant-choices.js';
import { JOB_LIMITS } from '../rules/job-rules.js';
import { readLimitKey } from './limits.js';
import type { Recorded } from '../values/recorded.js';
import type { Transactional } from './transactional.js';
import { instanceField, readInstanceName } from '../rules/instance-route.js';

/**
 * An offset that is added to a job's stored `version` when its first step is recorded. The offset tells a node that
 * the job has records to load, and survives every rescue and redrive. Stored jobs have this value, so it must never
 * change. A node subtracts the offset before it compares the version with that of its handler.
 */
export const STEPS_MARK = 2_100_000_000;

/**
 * The offset that releases up to 0.4.0 add instead of `STEPS_MARK` once a step has a hashed idempotency key. This release only
 * reads it, and it means the same as `STEPS_MARK`.
 */
export const HASHED_KEYS_MARK = 2_050_000_000;

/**
 * The highest `version` of a job with steps. Adding `STEPS_MARK` to a higher version would overflow the integer column.
 */
export const MAX_STEPS_VERSION = JOB_LIMITS.version - STEPS_MARK;

/**
 * Returns the version of a job's payload. The stored version of a job with steps includes an offset (`STEPS_MARK` or
 * `HASHED_KEYS_MARK`), which is subtracted here. `known` is the version of the job's definition, if the caller has the
 * definition.
 */
export function payloadVersion(stored: number, known = 0): number {
  if (stored <= known) return stored;
  if (stored > STEPS_MARK) return stored - STEPS_MARK;
  // If the definition's version is too high to allow steps, no offset was added to the stored version. The stored
  // number is then simply a newer payload version.
  const own = stored - HASHED_KEYS_MARK;
  return own > 0 && Math.max(own, known) <= MAX_STEPS_VERSION ? own : stored;
}

/** The context that the function of a step or of a compensation receives. */
export interface StepContext {
  /**
   * A key that is the same for every attempt of this step. Pass it to APIs that accept an idempotency key.
   *
   * The key is valid in an HTTP header, and has the form `<job id>:<step name>`. A compensation has the key of a step with the
   * name `@undo <step name>`. In two cases, the form is `<job id>.<restarts>.<hash of the name>` instead:
   *
   * - The name has a character that is not printable Latin-1, or ends with whitespace.
   * - The job was undone and then redriven. `<restarts>` counts those redrives.
   */
  readonly idempotencyKey: string;
  /** The number of this attempt, starting at 1. Crashes do not count. */
  readonly attempt: number;
  /**
   * Aborted when this attempt times out, or when the job is aborted. Inside the step, `ctx.signal` is the same object.
   *
   * A `ctx.signal` that you have read outside the step does not abort at the step's timeout.
   */
  readonly signal: AbortSignal;
  /**
   * Works like `ctx.emit`, and always counts the value as a part of this attempt. Use it in the callbacks of a connection that
   * was opened outside the step.
   */
  readonly emit: (value: unknown) => void;
}

/**
 * The context of a step with the option `transactional`.
 *
 * @typeParam Transaction - By default, the type that the app has declared in `RatchetTypes`, or else TypeORM's
 * `EntityManager`.
 */
export interface TransactionalStepContext<Transaction = DeclaredTransaction> extends StepContext {
  /**
   * The step's transaction, from the module option `dataSource` or `handlerTransactions`. Your writes in it are
   * committed together with the step's result.
   */
  readonly transaction: Transaction;
}

/** The option that every step, wait, batch and call has. */
export interface RenameOptions {
  /**
   * The name that this call had before a deploy, or several such names with the oldest first. Jobs that have recorded any of
   * the names continue, and a step keeps the idempotency key of its oldest name.
   *
   * - A job keeps the name under which it has recorded the call, and `scheduler.steps`, `explain` and the dashboard show that
   *   name. The field `step` of an error has the name in your code.
   * - No other call of the job may have one of the former names.
   * - A renamed step needs one more commit before it starts, because the old code may have started the step without leaving a
   *   record.
   * - If you had deployed the new name without `formerly`, the steps that this deploy has recorded keep their keys. Only a step
   *   that this deploy has interrupted before any record runs again with another key.
   *
   * @see docs/steps.md#renaming-a-step
   */
  formerly?: string | readonly string[] | undefined;
}

/** The options of `ctx.step`. */
export interface StepOptions<Result = unknown, Step = StepContext> extends RenameOptions {
  /**
   * How many times this step is retried after a failure.
   *
   * Each recorded step resets the job's own counts of failures and crashes, so a job that makes progress never runs out of
   * retries. A job that always crashes at the same point still reaches `maxCrashRedeliveries`.
   *
   * @defaultValue the job's `maxRetries`
   */
  maxRetries?: number | undefined;
  /**
   * The delay before a retry of this step.
   *
   * If the retry is due within a second, the job keeps its slot, as long as these pauses total at most 10% of the job's
   * `timeout` in one execution. Any other retry is a long retry: the execution ends, and the job is `waiting` until the retry
   * is due. To change that time, use `scheduler.reschedule` or the command `run-now`.
   *
   * @defaultValue the job's `backoff`
   */
  backoff?: Backoff | undefined;
  /**
   * How long each attempt of this step or of its compensation may run. A timeout aborts the step's `signal`, discards a
   * late result, and counts as a failed attempt with the code `STEP_TIMEOUT`.
   *
   * - If the function ignores its timeout, the job goes on after 250 ms, so a retry can overlap the function. The function
   *   keeps the job's slot and permits, and counts as hung.
   * - A timeout rolls back the transaction of a transactional step. Your own transaction around the step stays open until the
   *   function has ended, and is then rolled back.
   * - The job's own clock is paused while a step runs. The clock restarts whenever a step or wait ends, even one that has lost
   *   a race. If that clock runs out, the execution fails with `JOB_TIMEOUT`.
   * - If the job's `timeout` passes while the recorded steps are loaded, or while the database cannot record a finished step,
   *   the execution ends without using a retry. The node keeps trying to record such a step for up to a day.
   *
   * @defaultValue the job's `timeout`
   */
  timeout?: Duration | undefined;
  /**
   * With `true`, the function never starts a second time, unless you redrive the job. After a crash, a timeout or a
   * shutdown, `ctx.step` rejects with a `StepFailedError` whose `failure.code` is `OUTCOME_UNKNOWN`. The option cannot
   * be combined with retries or with `compensate`, so use `compensateAlways`.
   *
   * - Every error fails the step, even an error with `retryAfter` or from a database that is down. `compensateAlways` is
   *   retried as usual.
   * - Before it calls the function, Ratchet commits a mark, outside any transaction. A crash between that commit and the call
   *   also gives `OUTCOME_UNKNOWN`. A failover to a standby that lagged can lose the mark.
   * - Code from before you added the option runs the step without a mark.
   * - If your own transaction around the step rolls back, the step keeps its result if the transaction had written no rows by
   *   the step's end. Otherwise the step fails with `OUTCOME_UNKNOWN`.
   */
  atMostOnce?: boolean | undefined;
  /**
   * Undoes the step if the job fails permanently or is canceled. The function uses the step's retry settings, and runs
   * in a transaction if the step is transactional.
   *
   * The undo is a separate execution, which works in this order:
   *
   * 1. Children that have not ended are canceled and undone. Children that have succeeded are not undone. If a child's undo
   *    fails, that child stays in the dead letter, and the parent's undo continues.
   * 2. The handler is replayed to collect the compensations. After a crash, the replay may stop at the last step that must be
   *    undone. Variables that the handler assigns later may then be unset, so use only the `result` that this function gets.
   * 3. A step with `compensate` that was interrupted, or was waiting for a retry, runs again to get a result. The step has the
   *    same idempotency key and its remaining retries. If the step hangs, the undo waits, so set a `timeout`. A step that was
   *    rolled back with your own transaction runs again too. If that run fails, its compensation gets the result of the first
   *    run.
   * 4. The steps that finished after the last `ctx.commit` are compensated, beginning with the step that started last.
   *
   * Further rules:
   *
   * - The function runs in the async context, such as the tenant, of the call of `ctx.step`. So switch tenants outside steps,
   *   because a replay skips their functions.
   * - The function can overlap a step that ignores its abort signal. Ratchet waits up to 5 s for such a step on the same node,
   *   and not at all for a step on another node.
   * - If the step's result cannot be stored, the job fails, and the step is undone too. The function then gets the result
   *   without its large parts, which throw when they are read.
   * - A job learns of a newly deployed `compensate` in its next execution. If you cancel the job earlier, and the job had
   *   nothing else to undo, no undo runs.
   * - After a complete undo, a redrive runs everything again from the first undone step, including batches and steps without
   *   `compensate`. A wait then gets the oldest signal that the job has not received, even one from before the redrive.
   */
  compensate?: ((result: Recorded<Result>, step: Step) => unknown) | undefined;
  /**
   * Replaces `compensate` for a step that can have an effect although it fails, such as a charge whose reply times out.
   * If the step has failed or was interrupted, the undo calls this function with `undefined` as the result.
   * `stepIdempotencyKey` is the key that the step got.
   *
   * Unlike with `compensate`, the undo does not run an interrupted step again. The function is not called if you catch the
   * step's error and the job succeeds.
   */
  compensateAlways?:
    | ((
        result: Recorded<Result> | undefined,
        step: Step & { readonly stepIdempotencyKey: string },
      ) => unknown)
    | undefined;
}

/** The options of a step that runs in a transaction. */
export interface TransactionalStepOptions<
  Result = unknown,
  Transaction = DeclaredTransaction,
> extends StepOptions<Result, TransactionalStepContext<Transaction>> {
  /**
   * Runs the step in a transaction of the app's database client. The same transaction records the step, so its writes
   * are committed exactly once.
   *
   * - If the database is at fault, the step is postponed like a transactional handler, without using a retry.
   * - The step can conflict with another transaction, for example under `SERIALIZABLE`. If that happens in Ratchet's own
   *   statements or at the commit, the step is repeated without using a retry. A conflict in your own query is an ordinary
   *   failure.
   * - Inside a transaction that the handler has opened, the step still has a separate transaction. That transaction has only
   *   the writes that use the step's `transaction`.
   */
  transactional: Transactional;
}

/** A signal or a timer to pass to `ctx.waitForAny`. Create it with `Signal.for(key)` or `ctx.timer(…)`. */
export type Wait<Value = unknown> = SignalWait<Value> | TimerWait<Value>;

declare const value: unique symbol;

/** A signal to wait for. Create it with the `for` method of a signal definition. */
export interface SignalWait<Value = unknown> {
  readonly signal: string;
  readonly key: string;
  readonly sinceMs: number;
  readonly perTenant?: boolean | undefined;
  /** The `instance` of the signal's definition. */
  readonly instance?: string | undefined;
  /** Exists only for the compiler, and is never set at run time. */
  readonly [value]?: Value;
}

/** A timer to wait for. Create it with `ctx.timer`. */
export interface TimerWait<Value = null> {
  /** The delay in milliseconds, counted from when the job first reaches the wait. */
  readonly delayMs?: number;
  readonly until?: Date;
  /** Exists only for the compiler, and is never set at run time. */
  readonly [value]?: Value;
}

/**
 * The result of `ctx.waitForAny`. `key` names the wait that ended first. `value` is the signal's payload, or null for a
 * timer.
 */
export type WaitAnswer<Waits> = {
  [Key in keyof Waits & string]: {
    readonly key: Key;
    readonly value: Waits[Key] extends { readonly [value]?: infer Value } ? Value : never;
  };
}[keyof Waits & string];

/** How long to wait: a duration, or `{ until }` with a date. */
export type SleepTime = Duration | { until: Date };

export interface SignalWaitOptions {
  /**
   * Also accepts signals that were sent up to this long before the job was enqueued. At most 30 days. @defaultValue `0`
   *
   * Without this option, a job receives the signals that were sent after its `enqueue` call began. A job under an ordered limit
   * receives only those that were sent after its insert into the database, which happens before `enqueue` resolves. That
   * exception does not apply with `durability: 'buffered'`.
   */
  since?: Duration | undefined;
}

/** The options of `ctx.waitForSignal`. */
export interface WaitForSignalOptions extends SignalWaitOptions, RenameOptions {
  /** The key of the signal to wait for. Use it if you pass the signal's definition instead of `Signal.for(key)`. */
  key?: string | number | undefined;
  /** The longest time to wait. After this time, the wait returns null. @defaultValue no limit */
  timeout?: Duration | undefined;
}

/** The options of `JobScheduler.fork`. */
export interface ForkOptions<Transaction> {
  /**
   * The name of the first step, wait or batch that runs again. `JobScheduler.steps` lists the names. For a renamed step, pass
   * a list of its names. The first name that the job has recorded counts.
   *
   * A step that was recorded with `formerly` is also found by its former names.
   *
   * - The fork gets the result or the failure of each step that began before this one, even if that step ended later. If such a
   *   step has no result yet, the fork runs it too. If this step has failed or is running, the fork may also get the parallel
   *   steps that began later.
   * - A call to Ratchet before this step, such as `scheduler.enqueue`, gets the same handle or answer as in the original, even
   *   if its key contains `ctx.jobId`.
   * - The fork never receives a signal that the original has received, even with `since`. A wait that runs again needs a new
   *   signal.
   * - Of an earlier batch that has succeeded, the fork keeps a copy of the items, up to 100 MB for all batches. No cancel, undo
   *   or redrive of the fork reaches those children.
   * - If the original has taken the old path of `ctx.changed`, the fork takes the new path, unless a copied step comes after
   *   the call.
   * - This step and the later ones run again even with `atMostOnce`. An earlier step with that option never does: the fork gets
   *   its result, or its `OUTCOME_UNKNOWN`.
   *
   * `FORK_REFUSED` names the earliest step that the fork cannot take over. You can always fork from that step. The causes are:
   *
   * - The step was undone.
   * - The step has a compensation, no `ctx.commit` follows it, and the original is live or in the dead letter.
   * - The step ran in your own transaction, which has not committed.
   * - The step has `atMostOnce`, and is still running.
   * - The step is a `ctx.call` or `ctx.all` that has not finished, even if it has lost a race.
   */
  from: string | readonly string[];
  /**
   * The fork's business key, as for `enqueue`. If the key belongs to a tenant, that is the tenant of the original.
   *
   * @defaultValue none, even if the original has a key
   */
  businessKey?: string | undefined;
  /**
   * What happens if a live job holds `businessKey`, as for `enqueue`. `'replace'` and `'interrupt'` throw
   * `ORIGINAL_HOLDS_KEY` if that job is the original.
   *
   * If `'return'` finds a job, nothing is copied.
   *
   * @defaultValue `'reject'`
   */
  onConflict?: 'reject' | 'return' | 'replace' | 'interrupt' | undefined;
  /**
   * Creates the fork when this transaction commits. With `false`, the fork is created at once, even inside a transaction.
   *
   * @defaultValue the surrounding transaction, as for `enqueue`
   */
  transaction?: Transaction | undefined;
}

/** The options for sending a signal. */
export interface SignalOptions<Transaction> {
  /**
   * Identifies what the signal is about, such as an order or a user. The key must be a string of 1 to 200 characters,
   * or a number.
   *
   * @defaultValue none: the signal goes to the jobs that wait without a key
   */
  key?: string | number | undefined;
  /**
   * Deduplicates signals. Several signals with the same key and the same id count as one signal.
   *
   * The id of a `perTenant` signal counts within its tenant. `signalOrStart` drops a repeated id for 30 days, and starts no job
   * for it.
   */
  id?: string | number | undefined;
  /**
   * Sends the signal when this transaction commits. With `false`, the signal is sent at once, even inside a transaction.
   *
   * The signal counts as sent at the time of the call, and a job ignores the signals from before its enqueue. So in one
   * transaction, enqueue the job before you send the signal, or let the wait use `since`.
   *
   * @defaultValue the surrounding transaction, as for `enqueue`
   */
  transaction?: Transaction | undefined;
}

/**
 * A kind of signal, as a frozen object. Create it with `defineSignal`, and import it both where you send the signal and
 * where you wait for it.
 */
export interface SignalDefinition<Payload = unknown> {
  readonly name: string;
  readonly schema: StandardSchemaV1 | undefined;
  /** The instance or group that the signal belongs to. Undefined for the default instance. */
  readonly instance?: string | undefined;
  /** True if the signal reaches only the jobs of the tenant that sends it. Undefined if the definition does not say. */
  readonly perTenant?: boolean | undefined;
  /** Describes a wait for the next signal with this key. Pass the result to `ctx.waitForSignal` or `ctx.waitForAny`. */
  for(key?: string | number, options?: SignalWaitOptions): SignalWait<Payload>;
}

/** How long signals are stored: 30 days. */
export const SIGNAL_RETENTION_MS = 30 * 86_400_000;

/**
 * Validates an argument of a call such as `ctx.step` or `defineSignal`. Throws the error `INVALID_STEP` if the argument
 * is invalid.
 */
export function readStepInput<T>(call: string, path: string, given: unknown, rule: InputRule<T>): T {
  return readInput(given, path, (...fault) => ratchetError('INVALID_STEP', call, ...fault), rule);
}

/** Validates the name of a step or a signal. */
export function readStepName(input: Input): string {
  const name = accept.text(JOB_LIMITS.nameLength)(input);
  return name.startsWith('@')
    ? input.refuse('cannot start with "@", because Ratchet reserves such names.')
    : name;
}

export const SIGNAL_RULES = {
  key: readLimitKey,
  since: accept.durationIn(
    0,
    SIGNAL_RETENTION_MS,
    'a duration of at most 30 days. Older signals are deleted',
  ),
};

/**
 * Defines a kind of signal that jobs can wait for.
 *
 * @typeParam Payload - The data that the signal carries. The data must be JSON.
 * @param options - `schema` is any Standard Schema, and validates a payload when it is sent. The waiting job receives
 * the payload as it was sent, not the schema's output. `instance` is the instance or group of the jobs that wait for
 * the signal, and defaults to the instance without a name. An app with tenants must set `perTenant`. With `true`, a
 * signal reaches only the jobs of the tenant that sends it, and sending or waiting without a tenant throws
 * `TENANT_REQUIRED`. With `false`, a signal reaches the jobs of all tenants, whoever sends it.
 * @throws `INVALID_STEP` if the name or an option is invalid.
 *
 * @example
 * export const Delivered = defineSignal<{ signedBy: string }>('shipment.delivered');
 */
export function defineSignal<Payload = void>(
  name: string,
  options?: {
    schema?: StandardSchemaV1<Payload, unknown> | undefined;
    instance?: string | undefined;
    perTenant?: boolean | undefined;
  },
): SignalDefinition<Payload> {
  readStepInput('defineSignal', 'name', name, readStepName);
  const isSchema = (given: unknown): given is StandardSchemaV1 =>
    typeof (given as Partial<StandardSchemaV1> | null)?.['~standard'] === 'object';
  const { schema, instance, perTenant } = readStepInput('defineSignal', 'options', options, (input) =>
    input.orEmpty().fields({
      schema: accept.when(isSchema, 'a Standard Schema, such as a zod, valibot or arktype schema'),
      instance: readInstanceName,
      perTenant: accept.flag,
    }),
  );
  const call = `${name}.for`;
  const shared = { ...instanceField(instance), ...(perTenant !== undefined && { perTenant }) };
  if (perTenant === undefined) noteMissingChoices([signalChoice(name, instance)]);
  return Object.freeze({
    name,
    schema,
    ...shared,
    // Count the arguments, so that a key that is undefined by mistake is rejected instead of becoming a wait without a
    // key.
    for: (...given: [key?: unknown, options?: unknown]) =>
      notAwaitable(call, 'Pass it to ctx.waitForSignal or ctx.waitForAny.', {
        signal: name,
        ...shared,
        key: given.length === 0 ? '' : readStepInput(call, 'key', given[0], SIGNAL_RULES.key),
        sinceMs:
          readStepInput(call, 'options', given[1], (input) =>
            input.orEmpty().fields({ since: SIGNAL_RULES.since }),
          ).since ?? 0,
      }),
  });
}

/** Makes `await` and `Promise.race` reject for the description of a wait. They would otherwise continue at once. */
export function notAwaitable<Description extends Wait>(
  call: string,
  fix: string,
  wait: Description,
): Description {
  const value = (): never => {
    throw ratchetError(
      'INVALID_STEP',
      call,
      'the result',
      undefined,
      `cannot be awaited, because it only describes a wait. ${fix}`,
    );
  };
  // oxlint-disable-next-line unicorn/no-thenable -- `await` must find this method
  return Object.defineProperty(wait, 'then', { value });
}

/** A recorded step, wait or batch of a job. */
export interface StepInfo {
  /**
   * The name of the step. Names that start with `@` are Ratchet's own, such as `@undo`, or `@undo <step>` for a
   * compensation.
   */
  readonly name: string;
  readonly kind: StepKind;
  /** The job of a `ctx.call`. Such a call has the kind `batch`, and its `value` is the result of that job. */
  readonly child?: { readonly id: string; readonly name: string };
  /** `open` means that the step has started, is waiting, or will be retried. A running step appears within about a second. */
  readonly state: StepState;
  /**
   * The recorded result. For a sleep or a signal wait that has not ended, this describes what the job is waiting for.
   */
  readonly value: unknown;
  /** The error of the last failed attempt. */
  readonly error: string | undefined;
  /** The number of failed attempts. */
  readonly failures: number;
  /** True if the step has a `compensate` function. */
  readonly compensates: boolean;
  /** True if the compensation of this step has succeeded. The step's `state` stays `succeeded`. */
  readonly undone?: true;
  /** True if the job is a fork, and has taken over this step with its times from the original. */
  readonly copied?: true;
  /** Set if `value` or `error` cannot be decrypted, and is the placeholder `"[encrypted]"`. See `JobInfo.unreadable`. */
  readonly unreadable?: Error;
  readonly beganAt: Date;
  readonly endedAt: Date | undefined;
}

export type StepKind = 'step' | 'wait' | 'batch' | 'commit' | 'changed' | 'note';
export type StepState = 'open' | 'succeeded' | 'failed';
