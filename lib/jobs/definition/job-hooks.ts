/**
 * Declares the functions of the app that Ratchet calls around jobs: the module options `context` and `onError`.
 * `client/enqueue/job-origin.ts` calls `capture`, and `worker/execution/hooks.ts` calls the others.
 */
import type { JobContext } from './job-context.js';
import type { Recorded } from '../values/recorded.js';
import type { DeclaredTransaction, DefaultAmbient } from './transaction-types.js';

/**
 * The module option `context`. It carries values such as the tenant, the user and the request id from the code that
 * enqueues a job to the job's handler.
 *
 * @typeParam Saved - The value that `capture` returns. `forRoot` does not infer this type, so annotate the first
 * parameter of `run`.
 */
export interface JobContextHooks<Saved = unknown> {
  /**
   * Returns the JSON value to store with a new job, such as the user.
   *
   * Called synchronously when a job is enqueued, in the caller's async context. The value may have 16 kB. For `undefined`,
   * `null` and an empty object, nothing is stored. If this function throws, the enqueue rejects.
   */
  capture(): Saved | undefined;
  /**
   * `run(saved, ctx, next)` restores the saved value around each execution, and returns `next()`.
   *
   * `run` is called again around each transactional step, and must call `next` once. If `run` throws, or ends without
   * calling `next`, the attempt fails.
   *
   * - `run` cannot call the handler twice, replace its result or hide its error.
   * - When the job is suspended, as in `ctx.sleep`, the promise of `next` resolves to `undefined`.
   * - For a transactional handler, `ctx.transaction` is set inside `run`. Around a transactional step, `run` gets the step's
   *   transaction and the current value of `capture`. After a transaction, `run` is called without a transaction around the
   *   cleanups of `ctx.defer` and around `onError`.
   * - If `capture` does not find the job's tenant inside `run`, Ratchet uses the saved context for the handler's calls. Your
   *   own code then finds the tenant only in `ctx.tenant`.
   *
   * @param saved - The value of `capture` after a round trip through JSON. `undefined` if nothing was stored with the
   * job, as for the jobs of `@Recurring`.
   * @param next - Runs the handler, including its guards and interceptors.
   */
  run(saved: Recorded<Saved> | undefined, ctx: HookContext, next: () => Promise<unknown>): unknown;
}

/** The module option `context` with its settings. A service with {@link JobContextHooks} may use these names otherwise. */
export interface JobContextOptions<Saved = unknown> extends JobContextHooks<Saved> {
  /**
   * The field of the saved context that holds the tenant, such as `'tenantId'`. See docs/tenants.md.
   *
   * Ratchet then keeps the jobs of different tenants apart. The tenant is stored unencrypted.
   * A child inherits its parent's tenant, unless the handler enqueues the child in another tenant's context.
   *
   * While you deploy this option, nodes without it leave the jobs that have a tenant to the other nodes. Until the first worker
   * with the option has started, a call from SQL can overlook the very first key of a tenant, while that key is not committed.
   *
   * A job from before this option has no tenant in the database. If its saved context names a tenant, these rules apply:
   *
   * - Its children and keys belong to that tenant, which can read the job by id, and change it by id or `businessKey`.
   * - A tenant's enqueue throws `TENANT_CONFLICT` if it cannot read the context of the job that has its key. SQL's `enqueue`
   *   cannot read an encrypted context.
   * - An idempotency key whose job has been deleted counts as taken without a tenant. Another tenant's schedule or redrive
   *   cannot take a business key while such a job is live.
   * - An earlier schedule belongs to its context's tenant. Its jobs are stored with that tenant once you call `update(id, {})`.
   *
   * A waiting job without any tenant takes any tenant's workflow signal.
   *
   * After a deploy has changed `perTenant`, ordered and debounced jobs wait behind the earlier jobs of their key. A new debounced
   * call may get its own job instead of being merged. A job that has failed under `onFailure: 'hold'` before the change still
   * blocks the jobs from before the change. A later job waits only behind those of its own tenant.
   */
  tenant?: string | undefined;
  /**
   * Derives tags from the saved context, such as a tag with the request id. Not called for a job without a context, or
   * for the jobs of a schedule.
   */
  tags?: { tags(saved: Recorded<Saved>): readonly string[] }['tags'] | undefined;
  /**
   * The fields of the saved context that a schedule keeps for its jobs, besides the tenant.
   *
   * With `tenant`, the default ensures that a schedule does not keep the request id of its creation.
   *
   * @defaultValue none with `tenant`, and otherwise all
   */
  keepInSchedules?: readonly string[] | undefined;
}

/**
 * The functions that `fromCls` made for the module option `transaction`. A store without transactions ignores them. Each
 * maps to a check that returns true while `@nestjs-cls/transactional` has suspended the transaction for the calling code.
 */
export const optionalTransactions = new WeakMap<object, () => boolean>();

/**
 * The key in `context` under which `fromCls` offers the module option `transaction` if it cannot load the plugin, which the app
 * may have all the same. Spreading the result of `fromCls` then does not replace the app's own `transaction`.
 */
export const OFFERED_TRANSACTION = Symbol('ratchet: offered transaction');

/** The value that `context.getType()` returns in a guard or an interceptor of a handler. */
export const CONTEXT_TYPE = 'ratchet';

/** Each function keeps a guard or interceptor from replacing the restored context. It returns true if the handler must skip it. */
export const contextEnhancers = new Set<(enhancer: object) => boolean>();

/** One provider in Nest's container. `instance` changes when Nest creates the provider. */
export interface AppProvider {
  readonly token: unknown;
  readonly metatype: unknown;
  readonly instance: unknown;
}

export interface BootingApp {
  readonly providers: readonly AppProvider[];
  /** The functions in the module options `context` and `transaction`. */
  readonly hooks: readonly unknown[];
  /** See `OwnTransaction.instance`. */
  readonly instance: object;
}

/** Functions that are called whenever an instance of Ratchet boots, before any enqueue or job. */
export const bootObservers = new Set<(app: BootingApp) => void>();

/** The context of the job, as `context.run` receives it. */
export type HookContext = JobContext & {
  /** The transaction of a transactional handler or step. `undefined` if there is none. */
  // oxlint-disable-next-line typescript/no-unnecessary-type-arguments -- the types differ in an app without TypeORM
  readonly transaction: DeclaredTransaction<DefaultAmbient> | undefined;
};

/** The module option `onError`. The hook is not awaited, and its own errors are only logged. */
export type JobErrorHook = (error: Error, ctx: JobContext, attempt: FailedAttempt) => unknown;

/** Describes the attempt whose error `onError` receives. */
export interface FailedAttempt {
  /** False if this was the last attempt of the job, the step or the compensation. */
  readonly willRetry: boolean;
  /** The name of the step that failed, or whose compensation failed. `undefined` if the job itself failed. */
  readonly step: string | undefined;
  /** True if the error is from the compensation of `step`. */
  readonly isCompensation: boolean;
}

/**
 * `fromCls` has no logger, so its `capture` notes here that the store lacks the tenant's key. An enqueue clears the note
 * before its synchronous call of `capture`, and reads it afterwards. A mark on the result would be lost if the app copies it.
 */
export const lastCapture: { missingClsKey?: string | undefined } = {};
