/** The types of a kind of job: its policy, its definition, its handler and the handler's context. */
import type { LoggerService } from '@nestjs/common';
import type { StandardSchemaV1 } from '@standard-schema/spec';
import type { AnyTransaction, EntityManager } from './transaction-types.js';
import { LimitNotFoundError } from '../errors/limit-errors.js';
import { StepsUnsupportedError } from '../errors/step-errors.js';
import type { Duration } from '../support/input/values.js';
import type { Backoff, ResolvedBackoff } from './backoff.js';
import type { BatchOptions, BatchPayloads, BatchResult } from './batches.js';
import type { ChildEnqueueOptions, EnqueueArgs, JobHandle } from './enqueue-options.js';
import type { Observed } from './lazy-values.js';
import type { JobLimit, LimitDefinition, LimitPolicy } from './limits.js';
import type { JobPriority } from './priority.js';
import type { Recorded } from './recorded.js';
import type { Recurrence } from './recurrence.js';
import type { WithRetry } from './retry-option.js';
import type {
  SignalDefinition,
  SignalWait,
  SleepTime,
  StepContext,
  StepOptions,
  TimerWait,
  TransactionalStepContext,
  TransactionalStepOptions,
  Wait,
  WaitAnswer,
  WaitForSignalOptions,
} from './steps.js';
import type { Transactional } from './transactional.js';

/**
 * What is said once about a kind of job, because the process that enqueues need not have the handler. Its `concurrency` and `rateLimit`
 * are a limit for the whole cluster that has the name of the job.
 *
 * @typeParam Payload - what the `key` functions of its limits get.
 */
export interface JobPolicy<Payload = unknown> extends WithRetry, LimitPolicy<Payload> {
  /** Limits for the whole cluster that it shares with other jobs, made by `defineLimit`. Sizes in bytes are `forRoot({ limits })`. */
  limits?: readonly LimitDefinition<NoInfer<Payload>>[] | undefined;
  /** @defaultValue `'default'` */
  lane?: string | undefined;
  /** @defaultValue `'normal'` */
  priority?: JobPriority | undefined;
  /** Failures that are followed by another execution. @defaultValue `3` */
  maxRetries?: number | undefined;
  backoff?: Backoff | undefined;
  /** The longest that one execution may run. @defaultValue the module option `timeout`: none */
  timeout?: Duration | undefined;
  /** `'drop'` keeps nothing of a success. @defaultValue `'keep'` */
  history?: 'keep' | 'drop' | undefined;
  /** Keeps the lines of `ctx.logger` with the job, for `scheduler.logs(id)`. @defaultValue the module option `keepLogs`: `false` */
  keepLogs?: boolean | undefined;
  /** Raise it when the payload changes shape: nodes leave jobs of a newer version to nodes that know it. @defaultValue `1` */
  version?: number | undefined;
  /**
   * Makes a payload that an older version stored fit this one, at each execution, before the schema and within the timeout.
   * May be async; one that throws is a failure. The row keeps what was stored. Needs a `version` above 1. @defaultValue none: the schema gets it as it is
   */
  upcast?: ((stored: unknown, fromVersion: number) => unknown) | undefined;
}

declare const result: unique symbol;

/** The type of a result, made by {@link resultType}. */
export interface ResultType<out Result> {
  /** Never set: carries the type. */
  readonly [result]: Result;
}

/** A policy with the schema of its payload: any Standard Schema (zod, valibot, arktype, …). */
export interface JobPolicyWithSchema<Schema extends StandardSchemaV1, Result = unknown> extends JobPolicy<
  NoInfer<StandardSchemaV1.InferOutput<Schema>>
> {
  /** Checks the payload at `enqueue` (the input is stored) and again at the run (the handler gets the output). */
  schema?: Schema | undefined;
  /** The type of what the handler returns, {@link resultType}. For the compiler only. @defaultValue that of the type parameter */
  result?: ResultType<Result> | undefined;
}

declare const types: unique symbol;

/**
 * A kind of job: made by `defineJob`, imported by whoever enqueues and by whoever handles. Frozen.
 *
 * @typeParam In - what `enqueue` takes.
 * @typeParam Out - what the handler receives (the schema's output).
 * @typeParam Result - what the handler returns.
 */
export interface JobDefinition<In = unknown, Out = In, Result = unknown> {
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: JobPriority;
  /** Undefined: the engine's default. */
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
  readonly timeoutMs: number | undefined;
  readonly history: 'keep' | 'drop';
  /** Undefined: the module's option. */
  readonly keepLogs?: boolean | undefined;
  /** Its own and those that it shares. Undefined: none. */
  readonly limits?: readonly LimitDefinition[] | undefined;
  readonly schema: StandardSchemaV1 | undefined;
  readonly upcast: ((stored: unknown, fromVersion: number) => unknown) | undefined;
  /** Never set: carries the types. */
  readonly [types]?: { readonly in: In; readonly out: Out; readonly result: Result };
}

type TypesOf<Definition extends JobDefinition> = NonNullable<Definition[typeof types]>;

/** What `enqueue` takes for a definition. */
export type InputOf<Definition extends JobDefinition> = TypesOf<Definition>['in'];

/** What the handler of a definition receives. */
export type PayloadOf<Definition extends JobDefinition> = TypesOf<Definition>['out'];

/** What the handler of a definition returns. */
export type ResultOf<Definition extends JobDefinition> = TypesOf<Definition>['result'];

/** The context of a definition's handler. */
export type ContextOf<Definition extends JobDefinition> = JobContext<PayloadOf<Definition>>;

/** A method that may handle a job. Fewer parameters are fine. */
export type JobHandler<Out, Result, Context = JobContext<Out>> = (
  payload: Out,
  context: Context,
) => Result | PromiseLike<Result>;

/** What `@Job(definition)` returns: it only fits on a method that takes the payload and returns the result, or a promise or an Observable of it. */
export type JobDecorator<Out, Result, Context = JobContext<Out>> = <
  Method extends (payload: Out, context: Context) => Result | Observed<Result>,
>(
  target: object,
  key: string | symbol,
  descriptor: TypedPropertyDescriptor<Method>,
) => void;

/**
 * What a handler knows of its execution. An abstract class, not an interface: an interface in a decorated signature fails
 * to load under swc with ESM.
 *
 * @typeParam P - the payload that the handler receives.
 */
export abstract class JobContext<out P = unknown> {
  abstract readonly jobId: string;
  abstract readonly name: string;
  abstract readonly payload: P;
  /** 1 for the first execution; crashes and releases count too, also a crash of a node that had only claimed the job ahead. */
  abstract readonly execution: number;
  /** Failures charged so far. */
  abstract readonly failures: number;
  /** The fence of this claim: pass it on to systems that can reject a stale writer. */
  abstract readonly claimSeq: string;
  abstract readonly lane: string;
  abstract readonly priority: JobPriority;
  abstract readonly tags: readonly string[];
  abstract readonly metadata: unknown;
  abstract readonly businessKey: string | undefined;
  /** The one that it was enqueued with, also after its expiry: pass it on to systems that take one. */
  // Not abstract: subclasses that apps wrote before it was added must go on compiling.
  declare readonly idempotencyKey?: string | undefined;
  /** Of the OpenTelemetry trace that this execution is a part of, with `nestjs-ratchet/metrics`. */
  declare readonly traceId?: string | undefined;
  /** When it was to run; of an occurrence of a recurring schedule the planned time, however often it was tried since. */
  abstract readonly scheduledFor: Date;
  /** Which occurrence of a recurring schedule it stands for; `undefined` for a job that nobody scheduled. */
  abstract readonly recurrence: Recurrence | undefined;
  /** When the timeout strikes, if the job has one. */
  abstract readonly deadline: Date | undefined;
  /** Aborted with a `RatchetAbort` (see its `reason`) on timeout, cancel, shutdown, or when the claim was lost. */
  abstract readonly signal: AbortSignal;
  /** Nest-style logger whose lines carry job, execution, node and trace. With `keepLogs` they are kept with the job. Never throws. */
  abstract readonly logger: LoggerService;
  /** Keeps the last value; written at most once a second. JSON. Never throws for a lost claim. */
  abstract progress(value: unknown): void;
  /** Ends this execution, uncharged, and runs the job again after `delay`. The last call wins; a throw after it is a failure. */
  abstract snooze(delay: Duration): void;
  /**
   * One of the limits of this job; its own has the name of the job.
   *
   * @throws LimitNotFoundError when the job has no such limit.
   *
   * @example
   * if (response.status === 429) await ctx.limit('stripe').hold('30s');
   */
  limit(limit: string | LimitDefinition): JobLimit {
    throw new LimitNotFoundError(typeof limit === 'string' ? limit : limit.name, [], this.name);
  }
  /**
   * Enqueues a child of this job: it happens only while this execution holds its claim, and the child records its parent.
   * (`JobScheduler.enqueue` inside a handler is an independent enqueue.)
   *
   * @throws ClaimLostError when this execution no longer owns the job.
   */
  abstract enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...args: EnqueueArgs<NoInfer<In>, ChildEnqueueOptions<AnyTransaction>>
  ): Promise<JobHandle<Result>>;

  /* eslint-disable @typescript-eslint/no-unused-vars -- the defaults are for contexts that apps have written */
  /**
   * Runs `run` once, and records what it returns. When the job goes on after a crash, a retry or a wait, the handler begins at its top, and
   * this call answers from the record. A step that was cut off before its record runs again, with the same `idempotencyKey`.
   *
   * An Observable that `run` returns is subscribed to. Its last value is the result, or `undefined` when it emits none.
   *
   * @param name - once in a job; 1 to 200 characters.
   * @returns the result as JSON brings it back, also the first time.
   * @throws StepFailedError once it has no retries left; InvalidStepError.
   *
   * @example
   * const charge = await ctx.step('charge', ({ idempotencyKey }) => payments.charge(order, idempotencyKey), {
   *   compensate: ({ id }) => payments.refund(id),
   * });
   */
  step<Result, Transaction = EntityManager>(
    name: string,
    run: (
      step: TransactionalStepContext<Transaction>,
    ) => Result | PromiseLike<Result> | NoInfer<Observed<Result>>,
    options: TransactionalStepOptions<NoInfer<Result>, Transaction>,
  ): Promise<Recorded<Result>>;
  step<Result>(
    name: string,
    run: (step: StepContext) => Result | PromiseLike<Result> | NoInfer<Observed<Result>>,
    options?: StepOptions<NoInfer<Result>>,
  ): Promise<Recorded<Result>>;
  step(name: string, run: unknown, options?: unknown): Promise<unknown> {
    return noSteps('step');
  }
  /**
   * Waits without a slot. Like every wait it leaves the handler at this line: `catch` and `finally` do not run, and plain async work beside
   * it is cut off. The time counts from when the job first comes here.
   */
  sleep(name: string, time: SleepTime): Promise<void> {
    return noSteps('sleep');
  }
  /**
   * Waits for the next signal of a key that this job has not taken yet, and answers its payload; null after `timeout`. Signals count from the
   * job's enqueue on, however early they come.
   */
  waitForSignal<Payload>(
    name: string,
    signal: SignalDefinition<Payload> | SignalWait<Payload>,
    options?: WaitForSignalOptions & { timeout?: undefined },
  ): Promise<Payload>;
  waitForSignal<Payload>(
    name: string,
    signal: SignalDefinition<Payload> | SignalWait<Payload>,
    options: WaitForSignalOptions,
  ): Promise<Payload | null>;
  waitForSignal(name: string, signal: unknown, options?: unknown): Promise<unknown> {
    return noSteps('waitForSignal');
  }
  /**
   * Waits for the first of several things, and answers its name with its value.
   *
   * @example
   * const end = await ctx.waitForAny('delivery', { delivered: Delivered.for(order.id), late: ctx.timer('3d') });
   */
  waitForAny<Waits extends Record<string, Wait>>(name: string, waits: Waits): Promise<WaitAnswer<Waits>> {
    return noSteps('waitForAny');
  }
  /** A time for {@link JobContext.waitForAny}. */
  timer(time: SleepTime): TimerWait {
    throw new StepsUnsupportedError('ctx.timer', OWN_CONTEXT);
  }
  /** The point of no return: the steps before it are never undone. */
  commit(name: string): Promise<void> {
    return noSteps('commit');
  }
  /** For new code in the middle of a handler: true for jobs that had not passed this line when it came. The answer is recorded. */
  changed(name: string): Promise<boolean> {
    return noSteps('changed');
  }
  /**
   * Enqueues a job for each payload, and waits without a slot until all have ended. After a crash the payloads that were sent are passed
   * over, so they must come in the same order each time.
   *
   * @throws BatchFailedError when more of them have failed than the options allow.
   */
  all<In, Out, Result>(
    name: string,
    definition: JobDefinition<In, Out, Result>,
    payloads: BatchPayloads<NoInfer<In>>,
    options?: BatchOptions,
  ): Promise<BatchResult<Result>> {
    return noSteps('all');
  }
  /**
   * Runs `cleanup` when this execution ends, for any reason: also at a wait or a long retry, where `finally` does not run. Cleanups run in
   * reverse order, and each is awaited for up to 5 s. An error in a cleanup is logged and does not change the outcome of the job.
   *
   * @throws InvalidStepError when `cleanup` is not a function.
   *
   * @example
   * const release = await mutex.acquire();
   * ctx.defer(release);
   */
  defer(cleanup: () => unknown): void {
    throw new StepsUnsupportedError('ctx.defer', OWN_CONTEXT);
  }
  /* eslint-enable @typescript-eslint/no-unused-vars */
}

const OWN_CONTEXT =
  'needs the context that Ratchet gives a handler; in a test, run the job with RatchetTestingModule';

function noSteps(method: string): Promise<never> {
  return Promise.reject(new StepsUnsupportedError(`ctx.${method}`, OWN_CONTEXT));
}

/**
 * What a handler with `transactional` knows of its execution. Its children ({@link JobContext.enqueue}) are enqueued in its
 * transaction, unless the call names another.
 *
 * @typeParam P - the payload that the handler receives.
 */
export abstract class TransactionalJobContext<out P = unknown> extends JobContext<P> {
  /**
   * Of the transaction that the outcome is committed with. Good until the handler ends: await what you start on it. Its end is
   * Ratchet's; `manager.transaction(…)` makes a nested one.
   */
  abstract readonly manager: EntityManager;
  /** The same, or with the module option `handlerTransactions` that client's: {@link JobTransactionContext} gives it a type. */
  // Optional: contexts that apps wrote before it was added must go on compiling.
  declare readonly transaction?: unknown;
}

/**
 * {@link TransactionalJobContext} for any database client.
 *
 * @typeParam Transaction - what the client of the module option `handlerTransactions` hands to its callbacks. Not checked.
 * @typeParam P - the payload that the handler receives.
 */
export abstract class JobTransactionContext<out Transaction, out P = unknown> extends JobContext<P> {
  /** The outcome is committed with it. Good until the handler ends: await what you start on it. Its end is Ratchet's. */
  abstract readonly transaction: Transaction;
}

/**
 * What a `@Recurring` method knows of its execution. An abstract class, not an interface: an interface in a decorated signature
 * fails to load under swc with ESM.
 *
 * @typeParam P - the `payload` of the decorator; `undefined` without one.
 */
export abstract class RecurringContext<out P = unknown> extends JobContext<P> implements Recurrence {
  abstract readonly scheduleId: string;
  abstract readonly previous: Date | undefined;
  abstract readonly missed: number;
}

const RESULT_TYPE = Object.freeze({});

/**
 * Says, beside a schema, what the handler of a job returns: type parameters cannot be given in part, and the schema is one. For the
 * compiler only; nothing is checked when the job runs.
 *
 * @typeParam Result - what the handler returns, as JSON brings it back.
 *
 * @example
 * export const Resize = defineJob('image.resize', { schema: z.object({ url: z.url() }), result: resultType<{ bytes: number }>() });
 */
export function resultType<Result>(): ResultType<Result> {
  return RESULT_TYPE as ResultType<Result>;
}

/** Not a schema, say, which would look as if it checked what handlers return. */
export function isResultType(value: unknown): boolean {
  return value === RESULT_TYPE;
}

/** The context that a handler gets, by its options. */
export type ContextFor<T, P> = [T] extends [Transactional] ? TransactionalJobContext<P> : JobContext<P>;

/** The same as `@Job` offers it: the type of the transaction is the handler's to say. */
export type OfferedContext<T, P> = [T] extends [Transactional]
  ? ContextFor<T, P> & { readonly transaction: never }
  : JobContext<P>;
