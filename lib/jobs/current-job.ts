/**
 * Lets any code find the job that it is running in. The worker enters `jobStorage` before it calls a handler or a step.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { EngineLogger, type JobWarnings } from '../support/logging/engine-logger.js';
import type { StepsAwareContext } from './handler-registry.js';
import type { JobContext } from './definition/job-context.js';
import type { CallRecorder } from './replayable-call.js';

/** Holds the job and the step that the current code runs in. */
export const jobStorage = new AsyncLocalStorage<{
  readonly job: JobContext;
  readonly step: unknown;
  /** The `OwnTransaction` of a transactional handler or step. */
  readonly own?: unknown;
  /** Set for the hooks that an ORM fires while it ends that transaction. Only hooks before the commit are `inside` it. */
  readonly hooks?: 'inside' | 'outside';
  /** Set for code that a replay does not repeat, although it runs outside the job's steps. */
  readonly isUnrecorded?: true;
}>();

/** The part of `step` in `jobStorage` that a store uses. */
export interface TransactionUser {
  /**
   * Reports that the step uses a transaction which its handler has begun. The step then counts as done only if that
   * transaction commits. A statement of the step must wait for the result.
   */
  useTransaction?(handle: unknown): Promise<unknown> | undefined;
}

/**
 * Returns the context of the job that the calling code runs in, at any call depth. Returns `undefined` outside a job.
 * Use it for logs and traces. Other code that needs the context should take it as a parameter.
 */
export function currentJob(): JobContext | undefined {
  return jobStorage.getStore()?.job;
}

/** Returns the logger of the instance that runs a job. A context that a test has made belongs to no instance. */
export function loggerOfJob(context: JobContext): EngineLogger {
  return (context as Partial<StepsAwareContext>).engineLogger?.() ?? new EngineLogger();
}

/** Returns the warnings that go to `ctx.logger`, and so are kept with the job. Nothing is created until one is logged. */
export function warningsOf(context: JobContext): JobWarnings {
  return {
    warn: (code, ...details) =>
      loggerOfJob(context)
        .writingTo(context.logger)
        .forJob(context.name)
        .warn(code, ...details),
  };
}

/** Returns undefined if no replay can repeat the calling code, as outside a job or inside a step. */
export function recorderOfCaller(): CallRecorder | undefined {
  const job = jobStorage.getStore()?.job as Partial<StepsAwareContext> | undefined;
  return job?.callRecorder?.();
}

/** Runs code that belongs to a job, but that a replay does not repeat, such as the hook `onError`. */
export function withoutRecording<T>(work: () => T): T {
  const scope = jobStorage.getStore();
  return scope ? jobStorage.run({ ...scope, isUnrecorded: true }, work) : work();
}
