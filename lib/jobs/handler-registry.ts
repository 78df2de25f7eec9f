/** What the worker needs of other rooms to run a job: its handler, and a way to enqueue its children. */
import type { AnyTransaction } from './transaction-types.js';
import type { BatchCounts, BatchResult } from './batches.js';
import type { ChildEnqueueOptions, JobHandle } from './enqueue-options.js';
import type { JobContext, JobDefinition } from './job-definition.js';
import type { AnnotatedSchedule } from './recurrence.js';
import type { TransactionSettings } from './transactional.js';
import type { Turn } from './turns.js';

/** A decorated method that discovery found, ready to be called. */
export interface RegisteredHandler {
  readonly definition: JobDefinition;
  /** `InvoiceJobs.send`, for logs and errors. */
  readonly owner: string;
  /** A failure handler: whose failures it is told of. */
  readonly failureOf?: JobDefinition;
  /** It runs in a transaction of the app's, and gets a `TransactionalJobContext`. */
  readonly transactional?: TransactionSettings;
  /** Of a schedule of scope `node`: this node calls it, and no job is ever for it. */
  readonly ofNode?: boolean;
  /** Calls the method on its instance (an instance of its own for request-scoped providers). Returns or throws what it does. */
  invoke(payload: unknown, context: JobContext): unknown;
}

/** What the context that Ratchet gives a handler offers to the code that calls that handler. */
export interface StepsAwareContext {
  /** Ends the execution with this error, if it has called steps. Such a handler can run again only in a replay. */
  failIfItHasSteps(error: unknown): boolean;
}

/** What the engine asks of discovery. Filled at init, read-only afterwards. */
export abstract class HandlerRegistry {
  abstract find(name: string): RegisteredHandler | undefined;
  /** Those that jobs may be for. */
  abstract all(): readonly RegisteredHandler[];
  /** What the methods are annotated with. */
  schedules(): readonly AnnotatedSchedule[] {
    return [];
  }
  /** The lanes that this process must serve: those of its handlers, and of the jobs that its schedules make. */
  lanes(): readonly string[] {
    const ofSchedules = this.schedules().filter(({ spec }) => spec.scope === 'cluster');
    return [
      ...this.all().map(({ definition }) => definition.lane),
      ...ofSchedules.map(({ spec }) => spec.template.lane),
    ];
  }
}

/** The claim on whose behalf a child is enqueued. */
export interface ParentClaim {
  readonly id: string;
  readonly claimSeq: string;
  /** Of a transactional handler: joined, unless the call names another. */
  readonly transaction?: unknown;
}

/** What `ctx.enqueue` calls. The insert is fenced: it happens only while the parent's claim stands. */
export abstract class ChildIntake {
  /** Rejects with `ClaimLostError` when the parent's claim no longer stands, else as `JobScheduler.enqueue` does. */
  abstract enqueueChild(
    parent: ParentClaim,
    definition: JobDefinition,
    payload: unknown,
    options: ChildEnqueueOptions<AnyTransaction>,
  ): Promise<JobHandle>;
}

export type BatchParent = ParentClaim & { readonly turns?: readonly Turn[] | undefined };

/** What `ctx.all` calls. */
export interface ChildBatches {
  /**
   * Reads the arguments, and returns what sends the jobs that the batch of that id does not have yet. That answers false when the parent's
   * claim is lost, or `isOver`.
   */
  prepare(
    call: string,
    definition: JobDefinition,
    payloads: unknown,
    options: unknown,
  ): (id: string, parent: BatchParent, isOver: () => boolean) => Promise<boolean>;
  /** Has its live jobs canceled. False: it was never begun. */
  stop(id: string): Promise<boolean>;
  /** Undefined: it has not ended. */
  endOf(id: string): Promise<{ readonly isGood: boolean; readonly counts: BatchCounts } | undefined>;
  result(id: string, counts: BatchCounts): BatchResult;
}
