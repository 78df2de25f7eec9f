/** Declares the public types of `createJobContext` and `createChunk`, with which a unit test calls a handler directly. */
import type { AbortKind } from '../../errors/execution-errors.js';
import type { ChunkContext, ChunkItem } from '../../jobs/definition/chunks.js';
import type { ChildEnqueueOptions } from '../../jobs/definition/enqueue-options.js';
import type { ContextAttribute } from '../../jobs/definition/job-attributes.js';
import type { RecurringContext } from '../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { SignalDefinition } from '../../jobs/definition/steps.js';
import type { TenantId } from '../../jobs/rules/tenants.js';
import type { JobLogLevel } from '../../store/jobs/job-logs.js';

/** The fields of a context that a test can set. */
export type ContextFields<Payload = unknown> = Pick<
  RecurringContext<Payload>,
  | 'jobId'
  | 'name'
  | 'payload'
  | 'execution'
  | 'failures'
  | 'createdAt'
  | 'maxRetries'
  | 'isLastAttempt'
  | 'claimSeq'
  | 'lane'
  | 'priority'
  | 'tags'
  | 'metadata'
  | 'businessKey'
  | 'idempotencyKey'
  | ContextAttribute
  | 'traceId'
  | 'scheduledFor'
  | 'deadline'
  | 'signal'
  | 'scheduleId'
  | 'previous'
  | 'lastSucceeded'
  | 'missed'
>;

/** The options of {@link createJobContext}. Every field of the context can be set, and all are optional. */
export type TestContextOptions<Payload = unknown> = {
  readonly [Key in keyof ContextFields]?: ContextFields<Payload>[Key] | undefined;
} & {
  /** The job's tenant, which its children inherit. */
  readonly tenant?: TenantId | undefined;
  /** The job's saved context, for the items of a chunk and the functions that derive keys and tags. */
  readonly context?: unknown;
  /** The object for `ctx.transaction`, `ctx.manager`, and the `transaction` of transactional steps. */
  readonly transaction?: unknown;
  /**
   * Results by step name, as if an earlier execution had recorded them. These steps do not run. This also works for
   * `ctx.changed` and `ctx.call`.
   */
  readonly steps?: Readonly<Record<string, unknown>> | undefined;
  /** The signals that have been sent. Each ends one wait. A wait without a matching signal ends by its timeout. */
  readonly signals?: readonly TestSignal[] | undefined;
  /**
   * For each name of a `ctx.all` or `ctx.call`, a function that returns the result of one child job. If the function throws,
   * that child has failed.
   */
  readonly batches?: Readonly<Record<string, BatchStub>> | undefined;
};

/** Stands in for the handler of the children of `ctx.all` or `ctx.call`. This is a method type, so that it may declare the payload. */
export type BatchStub = { run(payload: unknown, index: number): unknown }['run'];

/** A signal for the option `signals`. Without `key`, the signal matches every key. */
export interface TestSignal {
  readonly signal: SignalDefinition;
  readonly key?: string | number | undefined;
  readonly payload?: unknown;
}

/** The calls that a handler has made on its context so far. All lists are in the order of the calls. */
export interface RecordedCalls {
  /** The values of `ctx.progress`. */
  readonly progress: readonly unknown[];
  /** The values of `ctx.emit` and `step.emit`, also those that a step has emitted before it failed. Here a value that cannot be stored throws at once. */
  readonly emitted: readonly unknown[];
  /** The delay of the last `ctx.snooze`, in milliseconds. */
  readonly snoozeMs: number | undefined;
  /** The reason that was passed to `ctx.cancel`. */
  readonly cancelReason: string | undefined;
  /** Set if the handler has called `ctx.continue`. Here that call resolves, so that the test gets the handler back. */
  readonly continued: { readonly payload: unknown } | undefined;
  /** The jobs of `ctx.enqueue` and `ctx.all`, without the jobs of transactional steps that have failed. */
  readonly children: readonly {
    readonly id: string;
    readonly name: string;
    readonly payload: unknown;
    readonly options: ChildEnqueueOptions<unknown>;
  }[];
  /** The lines of `ctx.logger`. They are not printed. */
  readonly logs: readonly {
    readonly level: JobLogLevel;
    readonly message: unknown;
    readonly parameters: readonly unknown[];
  }[];
  /** The names of the steps, sleeps, waits and batches that the handler has reached. */
  readonly steps: readonly string[];
  /** The duration of each `ctx.sleep`, in milliseconds, by name. */
  readonly sleptMs: Readonly<Record<string, number>>;
  /** The calls of `ctx.limit(limit).hold(duration)`. */
  readonly holds: readonly { readonly limit: string; readonly duration: unknown }[];
  /** The calls of `ctx.reportCost` that had a cost. `limit` is only set for `ctx.limit(limit).reportCost`. */
  readonly costs: readonly { readonly limit?: string; readonly cost: number }[];
}

/** The context that {@link createJobContext} returns. It fits every kind of handler. */
export interface TestJobContext<Payload = unknown> extends RecurringContext<Payload> {
  /** The option `transaction`. The type is `never`, so that the context fits a handler of any database client. */
  readonly transaction: never;
  /** The option `transaction`, for a handler that uses TypeORM. */
  readonly manager: never;
  readonly recorded: RecordedCalls;
  /** Aborts `ctx.signal`, as Ratchet does for this reason. The default is `'canceled'`. */
  abort(reason?: AbortKind): void;
  /**
   * Calls the handler so that `currentJob()` returns this context, and then runs the functions of `ctx.defer`. A handler
   * that needs neither can be called without this method.
   */
  run<Result>(handler: () => Result): Promise<Awaited<Result>>;
  /** Runs the compensations of the completed steps in reverse order, as Ratchet does after a cancel or a failure. */
  undo(): Promise<void>;
}

/** One item of {@link TestChunk}. */
export interface TestChunkItem<Payload = unknown> extends ChunkItem<Payload> {
  readonly ctx: ChunkItem<Payload>['ctx'] & Pick<TestJobContext, 'recorded' | 'abort'>;
  /** The first error that the handler has passed to `fail`. */
  readonly error: unknown;
}

/** The two arguments of a handler with the option `chunk`. {@link createChunk} returns them. */
export interface TestChunk<Payload = unknown> {
  readonly items: TestChunkItem<Payload>[];
  readonly chunk: ChunkContext & Pick<TestJobContext, 'recorded' | 'abort' | 'run'>;
}

/** A definition whose handler receives this payload. */
export type DefinitionOf<Payload> = JobDefinition<unknown, Payload>;
