/**
 * Declares what the worker needs from other folders to run a job: the job's handler, and a way to enqueue child jobs.
 * `nest/handlers/` and `client/` implement these types, so the worker does not import those folders.
 */
import type { TransactionOption } from './definition/transaction-types.js';
import type { BatchCounts, BatchPage, BatchResult } from './definition/batches.js';
import type { ChunkSettings } from './definition/chunks.js';
import type { ChildEnqueueOptions, JobHandle } from './definition/enqueue-options.js';
import type { JobContext } from './definition/job-context.js';
import type { JobDefinition } from './definition/job-definition.js';
import type { JobExtras } from './values/job-extras.js';
import type { AnnotatedSchedule } from './definition/recurrence.js';
import type { TransactionSettings } from './definition/transactional.js';
import type { CallRecorder } from './replayable-call.js';
import type { Permit } from './rules/permits.js';
import type { JobWithResult } from './values/result-codec.js';
import type { TerminalJobStatus } from './job-status.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';

/** A decorated method, or a function from `RatchetHandlers`, that is ready to be called. */
export interface RegisteredHandler {
  readonly definition: JobDefinition;
  /** The class and method name for logs and errors, such as `InvoiceJobs.send`. */
  readonly owner: string;
  /** For a failure handler, the definition of the job whose failures it handles. */
  readonly failureOf?: JobDefinition;
  /**
   * Set if the handler runs in a transaction of the app's database client. The handler then gets a
   * `TransactionalJobContext`.
   */
  readonly transactional?: TransactionSettings;
  /**
   * True for the method of a schedule with scope `node`. The node calls such a method directly, without a stored job.
   */
  readonly ofNode?: boolean;
  /** True for a handler of Ratchet itself. The app's `context.run` is not called for it, because no context was saved. */
  readonly isBuiltIn?: boolean;
  /** True for a function from `RatchetHandlers`. */
  readonly isFunction?: boolean;
  /** Set if one call of the method runs many jobs. `invoke` then calls the method with a chunk of one job. */
  readonly chunk?: ChunkHandler;
  /** Set on the stand-in handler through which one job takes part in the call for its chunk. */
  readonly member?: ChunkMember;
  /**
   * Calls the method on its provider, and returns or throws what the method does. A request-scoped provider gets a new
   * instance for each call.
   */
  invoke(payload: unknown, context: JobContext): unknown;
}

export interface ChunkHandler extends ChunkSettings {
  /** Calls the method. `context` stands for the whole chunk, and is also the method's second argument. */
  call(items: readonly unknown[], context: JobContext): unknown;
}

/**
 * One job's part in the call for a chunk. The job's execution must call `invoke` synchronously when it starts, call
 * `joinLate`, or take no part, because the method is called right after all executions of the chunk have started.
 */
export interface ChunkMember {
  /** The payload, which was already decoded while the chunk was gathered. */
  readonly payload: unknown;
  /** True for the first job of the chunk. Only that job logs warnings that concern the whole call. */
  readonly isFirst: boolean;
  /** Notes that the job was aborted. Returns true if it was the last job for which the method had to keep running. */
  noteAbort(): boolean;
  /** Makes the call wait until the job has invoked the handler, or until `calling` has settled without that. */
  joinLate(calling: Promise<unknown>): void;
  /** Calls `listener` if the call has to wait for jobs that join late. The promise resolves when they have joined. */
  whenDelayed(listener: (othersJoined: Promise<unknown>) => void): void;
  /** Notes that the job has failed permanently. */
  noteFailed?(): void;
}

/** Internal methods of the job context, for `JobScheduler` and for the code that calls a handler through Nest's interceptors. */
export interface StepsAwareContext {
  /**
   * Called when an interceptor tries to call the handler again after the handler has thrown `error`. A handler that has
   * used steps cannot be called twice in one execution. For such a handler, this method ends the execution with `error`
   * and returns true.
   */
  failIfItHasSteps(error: unknown): boolean;
  /** Called one microtask after the handler's method has returned, so that the engine can tell what the method had awaited. */
  noteReturn(): void;
  /** Returns true if this unhandled rejection will fail the job, because a step or a forgotten branch has failed. */
  takeRejection(error: unknown, isHandled: () => boolean): boolean;
  /** See `recorderOfCaller`. */
  callRecorder(): CallRecorder | undefined;
  /** See `JobExtras.cleanupDepth`. */
  cleanupDepth(): number | undefined;
  /** Returns the ids of all jobs of a chunk. Only the context of a whole chunk has this method. */
  jobIds?(): readonly string[];
  engineLogger(): EngineLogger;
}

/**
 * Follows the handlers that are added or removed after `HandlerRegistry.watch`. The registry calls `added` and `removed`
 * in the tick of the change, and the app's call waits for their promises, which must not reject.
 */
export interface HandlerWatcher {
  /** Throws if this process cannot run the handler, which is then not added. */
  check?(handler: RegisteredHandler): void;
  added?(handler: RegisteredHandler): Promise<void> | void;
  /** Called again if the app unregisters the job again, because that call must also wait for the running jobs. */
  removed?(handler: RegisteredHandler): Promise<void> | void;
}

/**
 * Gives the engine the handlers and schedules of this process. Handlers can come and go at any time, so code that keeps
 * anything derived from `all()` must call `watch`.
 */
export abstract class HandlerRegistry {
  protected readonly watchers: HandlerWatcher[] = [];

  watch(watcher: HandlerWatcher): void {
    this.watchers.push(watcher);
  }
  abstract find(name: string): RegisteredHandler | undefined;
  /** Returns the last handler of a job that was unregistered. That handler cannot run jobs. */
  findRemoved?(name: string): RegisteredHandler | undefined;
  /** Returns the oldest of the handlers that use a limit. */
  firstUserOf?(limit: string): RegisteredHandler | undefined;
  /** Returns the handlers that run stored jobs. The methods of schedules with scope `node` are not included. */
  abstract all(): readonly RegisteredHandler[];
  /** Returns the definition of a job whose handler is in this process, but belongs to another instance. */
  // oxlint-disable-next-line no-unused-vars -- a registry without other instances needs no name
  findElsewhere(name: string): JobDefinition | undefined {
    return undefined;
  }
  /** Returns the recurring schedules that are declared with decorators. */
  schedules(): readonly AnnotatedSchedule[] {
    return [];
  }
  /** Returns the lanes that this process must serve. */
  lanes(): readonly string[] {
    return this.currentLanes();
  }
  /** Returns the lanes of the handlers, and of the jobs that the schedules create. */
  currentLanes(): readonly string[] {
    const clusterSchedules = this.schedules().filter(({ spec }) => spec.scope === 'cluster');
    return [
      ...this.all().map(({ definition }) => definition.lane),
      ...clusterSchedules.map(({ spec }) => spec.template.lane),
    ];
  }
}

/** The claim of the parent job that enqueues a child. */
export interface ParentClaim {
  readonly id: string;
  readonly claimSeq: string;
  /**
   * The transaction of a transactional handler. The child is enqueued in this transaction, unless the call passes
   * another transaction or `false`.
   */
  readonly transaction?: unknown;
  /** The values that are stored with the parent job. Children inherit the parent's context and tags from them. */
  readonly extras?: JobExtras | undefined;
}

/**
 * Enqueues child jobs for `ctx.enqueue`. The insert is fenced: it happens only while the parent's claim is still held.
 */
export abstract class ChildIntake {
  /**
   * Enqueues one child. Rejects with `CLAIM_LOST` if the parent has lost its claim, and otherwise like
   * `JobScheduler.enqueue`.
   *
   * @param recorder - Set if a replay of the parent could repeat the call.
   */
  abstract enqueueChild(
    parent: ParentClaim,
    definition: JobDefinition,
    payload: unknown,
    options: ChildEnqueueOptions<TransactionOption>,
    recorder?: CallRecorder,
  ): Promise<JobHandle>;
  abstract isCommitted(id: string): Promise<boolean>;
}

export interface BatchParent extends ParentClaim {
  readonly permits?: readonly Permit[] | undefined;
  readonly sentNotes: SentNotes;
}

/** Keeps fingerprints of the payloads that a `ctx.all` enqueues, for an execution that has to continue that batch. */
export interface SentNotes {
  /** Returns the fingerprints of each insert, by the index of its first job. */
  read(): ReadonlyMap<number, readonly string[]>;
  write(from: number, prints: readonly string[], isPlain: boolean): Promise<void>;
  /** Deletes the fingerprints of the inserts that begin at this index or later. */
  forgetFrom(index: number): Promise<void>;
}

/**
 * Enqueues the jobs of the batch `id`, and skips those that the batch already has. Resolves to false if it stopped
 * early, because the parent job lost its claim or `isOver` returned true.
 */
export type SendBatch = (id: string, parent: BatchParent, isOver: () => boolean) => Promise<boolean>;

/** The child of a `ctx.call` that has ended. */
export interface EndedChild extends JobWithResult {
  readonly status: TerminalJobStatus;
  readonly error: string | undefined;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
}

/** Returns up to `limit` items of a batch, starting at the index `from`. */
export type PageReader = (from: number, limit: number) => Promise<BatchPage>;

/** Creates and tracks the batches of `ctx.all` and `ctx.call`. */
export interface ChildBatches {
  /** Validates the arguments of `ctx.all`, and returns the function that enqueues the child jobs. */
  prepare(call: string, definition: JobDefinition, payloads: unknown, options: unknown): SendBatch;
  /** Works like `prepare` for the single child of a `ctx.call`. */
  prepareCall(call: string, definition: JobDefinition, payload: unknown, options: unknown): SendBatch;
  /**
   * Resolves to the end of the job in a call's batch, or says why the store has none.
   *
   * @throws if the job's result or error cannot be decrypted.
   */
  childOf(id: string): Promise<EndedChild | 'live' | 'deleted'>;
  exists(id: string): Promise<boolean>;
  /** Requests the cancellation of the batch's live jobs. Resolves to false if the batch was never created. */
  stop(id: string): Promise<boolean>;
  /** Resolves to the outcome and the counts of the batch, or to undefined if the batch has not ended. */
  endOf(id: string): Promise<{ readonly isGood: boolean; readonly counts: BatchCounts } | undefined>;
  /** True if one of the `total` jobs of an ended batch has started work with `atMostOnce`, itself or through a child. */
  hasOnceWork(id: string, total: number): Promise<boolean>;
  result(id: string, counts: BatchCounts, pages?: PageReader): BatchResult;
}

/** Returns the names of the jobs whose definitions have `encrypted: false`. */
export function plainNamesOf(handlers: readonly RegisteredHandler[]): string[] {
  return handlers.flatMap(({ definition }) => (definition.encrypted === false ? definition.name : []));
}
