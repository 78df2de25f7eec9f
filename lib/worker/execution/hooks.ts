/**
 * Calls the module options `context.run` and `onError` for one execution. An execution has `ExecutionHooks` only if
 * the app has set one of them. A job must never succeed unless its handler has run and succeeded, whatever `run` does,
 * and `onError` must never change a job.
 */
import { withoutRecording } from '../../jobs/current-job.js';
import { AsyncResource } from 'node:async_hooks';
import { isDeepStrictEqual } from 'node:util';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError, errorHeadline, errorText, propertyOf } from '../../errors/describe-error.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import type { FailedAttempt, HookContext, JobContextHooks } from '../../jobs/definition/job-hooks.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import { isolated, type InContext } from '../../support/timing/clock.js';
import type { ExecutionLog } from './outcome.js';

export class ExecutionHooks {
  /** Runs work in the async context in which the handler was called. Undefined until then, and without `context`. */
  inHandlersContext: InContext | undefined;
  #hadTransaction = false;
  #abandon: (() => void) | undefined;
  #reportedSteps: Set<unknown> | undefined;

  /**
   * @param saved - The context that is stored with the job.
   * @param inJob - Runs work in a new async context, which holds nothing but the job.
   */
  constructor(
    private readonly settings: Pick<WorkerSettings, 'context' | 'onError'>,
    private readonly saved: unknown,
    private readonly ctx: JobContext,
    private readonly inJob: InContext,
    private readonly log: ExecutionLog,
  ) {}

  /** Calls the handler inside `context.run`. */
  aroundHandler(invoke: () => Promise<unknown>): Promise<unknown> {
    const { context } = this.settings;
    if (!context) return invoke();
    const work = (): Promise<unknown> => {
      const resource = new AsyncResource('RatchetHandler');
      const inHandlersContext: InContext = (later) => resource.runInAsyncScope(() => isolated(later));
      this.inHandlersContext = inHandlersContext;
      this.#hadTransaction = (this.ctx as HookContext).transaction !== undefined;
      return invoke();
    };
    const abandoned = new Promise<void>((resolve) => (this.#abandon = resolve));
    return runInSavedContext(context, this.saved, this.ctx, work, abandoned);
  }

  /**
   * Calls the function of a step. A transactional step runs inside `context.run`, which sees the step's transaction.
   *
   * @param values - For a compensation, the values as they were at its step. If the handler has changed them since, an
   * outer call of `context.run` restores them.
   */
  aroundStep(transaction: unknown, values: unknown, work: () => unknown): unknown {
    const { context } = this.settings;
    if (!context) return work();
    const call = (): unknown =>
      transaction === undefined
        ? work()
        : runInSavedContext(context, this.capture(), withTransaction(this.ctx, transaction), work);
    if (values === undefined || isDeepStrictEqual(this.capture(), values)) return call();
    return runInSavedContext(context, values, withTransaction(this.ctx, undefined), call);
  }

  /** Returns the values of the calling code. They differ from the stored ones if the handler has switched its tenant. */
  capture(): unknown {
    try {
      return copyOf(this.settings.context?.capture()) ?? this.saved;
    } catch {
      // `capture` may work only inside a request.
      return this.saved;
    }
  }

  /** Returns a function that runs `cleanup` in the caller's context, but without the caller's transaction. */
  afterTransaction(cleanup: () => unknown): () => unknown {
    const { context } = this.settings;
    if (!context) return cleanup;
    const current = this.capture();
    return () => this.#inNewContext(context, current, cleanup);
  }

  /**
   * Notes that the execution is over. The handler of a suspended job never returns, so this resolves the promise of
   * `next`, and `run` can free what it holds.
   */
  close(): void {
    this.#abandon?.();
  }

  jobFailed(error: unknown, willRetry: boolean): void {
    // The original error of this step has been reported already.
    if (describeError(error).code === 'STEP_FAILED' && this.#reportedSteps?.has(propertyOf(error, 'step')))
      return;
    this.#report(error, { willRetry, step: undefined, isCompensation: false });
  }

  stepFailed(error: unknown, attempt: FailedAttempt): void {
    (this.#reportedSteps ??= new Set()).add(attempt.step);
    this.#report(error, attempt);
  }

  #report(thrown: unknown, attempt: FailedAttempt): void {
    const { onError, context } = this.settings;
    if (!onError) return;
    let isCalled = false;
    const call = (): unknown => {
      isCalled = true;
      return withoutRecording(() => onError(asError(thrown), this.ctx, attempt));
    };
    const inContext = async (): Promise<unknown> => {
      // The context of a transactional handler is not reused, because its transaction has ended when the job fails.
      if (this.inHandlersContext && !this.#hadTransaction) return this.inHandlersContext(call);
      if (!context) return this.inJob(call);
      // The error to report may be that of `run` itself, so the hook is called even if `run` fails again.
      return this.#inNewContext(context, this.saved, call).catch((error: unknown) => {
        if (isCalled) throw error;
        return this.inJob(call);
      });
    };
    // The hook starts after the outcome is decided, so that it cannot change the outcome through `ctx`.
    Promise.resolve()
      .then(inContext)
      .catch((error: unknown) =>
        this.log.error(
          `The option onError failed. This does not change the outcome of the job. ${errorHeadline(error)}`,
          errorText(error),
        ),
      );
  }

  #inNewContext(context: JobContextHooks, saved: unknown, work: () => unknown): Promise<unknown> {
    return this.inJob(() => runInSavedContext(context, saved, withTransaction(this.ctx, undefined), work));
  }
}

/**
 * Calls `work` inside `context.run`, at most once. Returns the result of `work`, even if `run` does not pass it on, and
 * does not settle before `work` has.
 *
 * @param abandoned - Resolves the promise that `run` got from `next`, in case `work` never ends.
 * @throws the error of `run`, or else that of `work`. `CONTEXT_RUN_FAILED` if `run` has ended without calling `next`.
 */
export async function runInSavedContext(
  hooks: JobContextHooks,
  saved: unknown,
  ctx: JobContext,
  work: () => unknown,
  abandoned?: Promise<void>,
): Promise<unknown> {
  let working: Promise<unknown> | undefined;
  let given: Promise<unknown> | undefined;
  let hasRunEnded = false;
  const next = (): Promise<unknown> => {
    if (given) return given;
    // The attempt has already failed, so the handler must not start. A rejection would be unhandled.
    if (hasRunEnded) return Promise.resolve();
    working = new Promise((resolve) => resolve(work()));
    given = abandoned ? Promise.race([working, abandoned]) : working;
    given.catch(ignore);
    return given;
  };
  try {
    // `run` gets a copy, because nestjs-cls writes into the object that it is given, and child jobs inherit `saved`.
    await hooks.run(copyOf(saved), ctx as HookContext, next);
  } catch (error) {
    hasRunEnded = true;
    await working?.catch(ignore);
    throw error;
  }
  hasRunEnded = true;
  if (!working) throw ratchetError('CONTEXT_RUN_FAILED', ctx.name);
  return working;
}

const ignore = (): void => undefined;

export function copyOf(value: unknown): unknown {
  return value === undefined ? undefined : JSON.parse(JSON.stringify(value));
}

/** Returns a view of `ctx` with another `transaction`. */
function withTransaction(ctx: JobContext, transaction: unknown): JobContext {
  if ((ctx as HookContext).transaction === transaction) return ctx;
  return new Proxy(ctx, {
    get: (target, key): unknown => {
      if (key === 'transaction') return transaction;
      // The methods use private fields, which a proxy does not have.
      const member: unknown = Reflect.get(target, key);
      return typeof member === 'function' && key !== 'constructor' ? member.bind(target) : member;
    },
  });
}

/** Returns an error as it is. Any other thrown value, such as a string, becomes the `cause` of a new error. */
function asError(thrown: unknown): Error {
  const isError = Error.isError(thrown) || typeof propertyOf(thrown, 'stack') === 'string';
  return isError ? (thrown as Error) : new Error(describeError(thrown).message, { cause: thrown });
}
