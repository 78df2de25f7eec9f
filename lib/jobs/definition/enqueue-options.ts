/**
 * Declares the options that the enqueue methods take, and the handle that they return. `client/enqueue/job-maker.ts` validates
 * the options.
 */
import type { DefaultTransaction } from './transaction-types.js';
import type { Duration } from '../../support/input/values.js';
import type { Backoff } from './backoff.js';
import type { PlainAttributes } from './job-attributes.js';
import type { JobStatus } from '../job-status.js';
import type { JobPriority } from './priority.js';
import type { StoredResult } from '../values/recorded.js';

/** An idempotency key with its own expiry. */
export interface IdempotencyKey {
  key: string;
  /**
   * How long another enqueue with this key returns the first job instead of creating a new job. This period ends even if
   * that job is still live.
   *
   * @defaultValue the module option `idempotencyExpiry`, which defaults to `'24h'`, or longer while the job is live
   */
  expiresIn?: Duration | undefined;
}

/**
 * When a job is due. Pass either `delay` or `runAt`. Without either, the job is due immediately.
 *
 * @inline
 */
export type EnqueueWhen =
  | {
      /**
       * How long until the job is due.
       *
       * The delay counts from when the job is inserted, by the database's clock.
       *
       * @see docs/enqueueing.md#delaying-a-job
       */
      delay?: Duration | undefined;
      runAt?: undefined;
    }
  | {
      delay?: undefined;
      /**
       * The due time, instead of `delay`.
       *
       * With a time in the past, the job is due immediately.
       *
       * @see docs/enqueueing.md#delaying-a-job
       */
      runAt?: Date | undefined;
    };

/**
 * The options of a single job, which add to or override the settings of its definition.
 *
 * @inline
 */
export interface EnqueueOverrides extends PlainAttributes {
  /** How urgent the job is. @defaultValue the definition's `priority` */
  priority?: JobPriority | undefined;
  /** The lane (queue) in which the job runs. @defaultValue the definition's `lane` */
  lane?: string | undefined;
  /** Up to 20 labels for finding the job, each of 1 to 100 characters. @see docs/jobs/defining.md#tags */
  tags?: readonly string[] | undefined;
  /** The delay before a retry. @defaultValue the definition's `backoff` at the time of the failure */
  backoff?: Backoff | undefined;
  /**
   * How long the handler may run, or each attempt of its steps. @defaultValue the definition's `timeout` at the time of the execution
   */
  timeout?: Duration | undefined;
  /**
   * How late the job may still start.
   *
   * The age counts from the first due time. A job that is too old fails with the code `JOB_EXPIRED`.
   *
   * A job expires only when a node claims it, so a job in a paused lane keeps its status. A job that has recorded a step, a
   * failed attempt of a step or a sleep no longer expires. A redrive starts the time again.
   *
   * @see docs/enqueueing.md#expiry
   * @defaultValue the definition's `expiresIn` at the time of each attempt
   */
  expiresIn?: Duration | undefined;
  /** Up to 16 kB of JSON, which the handler reads as `ctx.metadata`. */
  metadata?: unknown;
  /**
   * The job's key, such as a customer id, for limits that count each key separately.
   *
   * Pass a string of 1 to 200 characters, or a number. It is used instead of the values that the limits' `key`
   * functions return. If no limit has a `key` function, the definition's own `concurrency` and `rateLimit` apply to
   * each `limitKey` separately.
   *
   * @see docs/limits.md#options
   */
  limitKey?: string | number | undefined;
}

/**
 * The keys that prevent duplicate jobs. Both kinds of key are global, so jobs of different definitions can conflict.
 *
 * A call that is rejected because of a key saves nothing, and leaves your transaction usable. If an open transaction has just
 * used the key, a call outside a transaction waits up to 2 s (5 s on MongoDB), and then throws `ENQUEUE_CONFLICT`, even with a
 * spool.
 *
 * @inline
 */
export interface EnqueueKeys {
  /** A key of 1 to 200 characters that only one job can hold at a time. The key is free again when that job ends. */
  businessKey?: string | undefined;
  /**
   * What to do if a job of the same name holds the business key. A job of another name always causes a
   * `BusinessKeyHeldError`.
   *
   * - `'reject'`: throw a `BusinessKeyHeldError`.
   * - `'return'`: return the handle of the other job, with `created: false`.
   * - `'replace'`: cancel the other job and enqueue this job instead, in one commit. Throws if the other job is running,
   *   was claimed ahead, or has steps to undo.
   * - `'interrupt'`: cancel the other job even if it is running, and enqueue this job instead. This job starts when the
   *   other job's handler has ended and its steps are undone.
   *
   * After `'replace'` or `'interrupt'`, the old job's `cancelReason`, and the `reason` of its `JobCanceledError`, is
   * `superseded by <id>`. These details apply to `'interrupt'`:
   *
   * - The new job waits up to `permitGrace` for the old handler, and for all of that time if the old job's node has died. That
   *   includes a handler or step that ignores its timeout, even if the old job is waiting for a retry. The time counts from the
   *   end of that execution.
   * - The new job fails with `PREDECESSOR_NOT_UNDONE` if the undo fails or takes more than an hour. In an ordered queue, the
   *   new job keeps its position, and waits behind the old job for as long as the undo takes.
   * - Both waits cover the descendants from the old job's `ctx.call` and `ctx.all`. Ratchet checks the handlers of the first
   *   100 children that were running. In a `ctx.all`, it misses a child without steps that a node has claimed ahead.
   * - A job that interrupts or replaces a waiting job takes over its wait. If you cancel the waiting job instead, the key is
   *   free, and the next job does not wait.
   * - During its undo, the old job no longer holds the key. But `ctx.businessKey` stays the same, and a filter by that key
   *   finds both jobs.
   * - `JobScheduler.fork` takes this value too, but the SQL function `enqueue` does not.
   *
   * @defaultValue `'reject'`
   */
  onConflict?: 'reject' | 'return' | 'replace' | 'interrupt' | undefined;
  /**
   * A key of 1 to 200 characters that makes the enqueue safe to repeat. Until the key expires, another enqueue with the
   * same key returns the first job with `created: false`, even if that job has ended. All job names share one set of keys.
   * A key of another job name throws `IDEMPOTENCY_KEY_HELD`. Unless the key has its own `expiresIn`, it does not expire
   * while its job is live.
   */
  idempotencyKey?: string | IdempotencyKey | undefined;
}

/**
 * The option that enqueues jobs inside your own transaction.
 *
 * @inline
 */
export interface EnqueueTransaction<Transaction = DefaultTransaction> {
  /**
   * Saves the job in your transaction.
   *
   * Pass an active transaction, as your database client passes it to a transaction callback. The jobs exist only if
   * this transaction commits. With `false`, the jobs are committed separately, even inside a transaction.
   * Inside `dataSource.transaction()`, the default is that transaction.
   *
   * @see docs/enqueueing.md#in-your-transaction
   */
  transaction?: Transaction | undefined;
}

/** The options of one job within `enqueueMany`. */
export type EnqueueItemOptions = EnqueueOverrides & EnqueueKeys & EnqueueWhen;

/** The default durability. The call resolves when the job is committed, or has been written in your transaction. */
export interface SavedDurability {
  /**
   * `'buffered'` returns without waiting for the commit.
   *
   * - `'saved'`: the call resolves when the job is committed.
   * - `'buffered'`: the call resolves immediately, and the job is saved a moment later, together with other jobs. The
   *   handle's `saved` promise reports the result. This cannot be combined with `businessKey`, `idempotencyKey` or a
   *   transaction.
   *
   * @see docs/enqueueing.md#without-waiting-for-the-commit
   * @defaultValue `'saved'`
   */
  durability?: 'saved' | undefined;
}

/**
 * Makes the call resolve immediately. Until `JobHandle.saved` resolves, the job exists only in the memory of this
 * process.
 *
 * - The jobs are saved in the order of the calls. A job's `createdAt` is the time of its call.
 * - A shutdown saves the jobs. After `drainTimeout`, the rest go to the spool, or fail with `ENQUEUE_ABANDONED` or
 *   `ENQUEUE_IN_DOUBT`.
 * - When the buffer has reached a size in the module option `intake`, a call waits. Once the waiting calls hold as much as the
 *   buffer, further calls reject with `INTAKE_FULL`. An empty buffer accepts a call of any size.
 */
export interface BufferedDurability<Transaction = never> {
  durability: 'buffered';
  /** Pass `false` to buffer a job inside a transaction that the module option `transaction` finds. */
  transaction?: Extract<Transaction, false | null> | undefined;
}

/** The options of `enqueue`. */
export type EnqueueOptions<Transaction = DefaultTransaction> = EnqueueItemOptions &
  EnqueueTransaction<Transaction> &
  SavedDurability;

/**
 * The options of an `enqueue` that resolves before the job is saved. Business keys and idempotency keys are not
 * allowed, because only the database can say whether a key is taken.
 */
export type BufferedEnqueueOptions<Transaction = never> = EnqueueOverrides &
  EnqueueWhen &
  BufferedDurability<Transaction> & { [Key in keyof EnqueueKeys]?: undefined };

/**
 * The options of `enqueueNamed`. These options include the payload's `version`, because the call has no definition to
 * take it from.
 */
export type EnqueueNamedOptions<Transaction = DefaultTransaction> = (
  | EnqueueOptions<Transaction>
  | BufferedEnqueueOptions<Transaction>
) & {
  /**
   * For `enqueueNamed`: the version of the payload's format.
   *
   * @see docs/enqueueing.md#without-the-definition
   * @defaultValue the definition's `version` if this process has the definition. Otherwise the worker finds it out.
   */
  version?: number | undefined;
  /**
   * For `enqueueNamed`: keeps the job in order among the jobs of this key.
   *
   * Pass the key that the definition's `debounce` or ordered limit computes for this payload: a string of 1 to 200
   * characters, or a number. The job then takes its position at once. If the worker computes another key, it moves the
   * job and logs a warning. A process that has the definition computes the key itself.
   *
   * - If neither `debounce` nor the ordered limit has a key function, any value will do. If you pass `limitKey` for an ordered
   *   limit, both options need the same value.
   * - Until the first worker for a job name has started, jobs of other names can overtake its jobs under a shared limit.
   * - Later calls overtake a job with `delay` or `runAt`.
   * - A job counts as a later job of this key until a worker has checked the key. So a wrong value can cancel the retry of
   *   another key's debounced job.
   *
   * @see docs/enqueueing.md#without-the-definition
   * @defaultValue none: the job gets its key when a node first claims it, so later jobs can overtake it
   */
  orderKey?: string | number | undefined;
};

/**
 * The options of `ctx.enqueue`. There is no `durability`, because a child job must be saved while its parent is still
 * running.
 */
export type ChildEnqueueOptions<Transaction = DefaultTransaction> = EnqueueItemOptions &
  EnqueueTransaction<Transaction>;

/** The options of a whole `enqueueMany` call: the defaults for its jobs, and the transaction. */
export type EnqueueManyOptions<Transaction = DefaultTransaction> = EnqueueOverrides &
  EnqueueWhen &
  EnqueueTransaction<Transaction> &
  SavedDurability;

/**
 * The options of an `enqueueMany` call that resolves before its jobs are saved. Its items cannot have a business key or
 * an idempotency key.
 */
export type BufferedEnqueueManyOptions<Transaction = never> = EnqueueOverrides &
  EnqueueWhen &
  BufferedDurability<Transaction>;

/** The arguments of `enqueue` after the definition. The payload is optional if the definition takes no payload. */
export type EnqueueArgs<In, Options = EnqueueOptions | BufferedEnqueueOptions> = undefined extends In
  ? [payload?: In, options?: Options]
  : [payload: In, options?: Options];

/** One job of `enqueueMany`. */
export interface EnqueueManyItem<In> {
  payload: In;
  options?: EnqueueItemOptions | undefined;
}

/** The options of `JobHandle.result()`. */
export interface ResultOptions {
  /** The longest time to wait for the result. @defaultValue no limit: the call waits until the job has ended */
  timeout?: Duration | undefined;
  /** Aborting this signal stops the waiting. The job is not canceled. */
  signal?: AbortSignal | undefined;
}

/** The handle that `enqueue` returns for a job. */
export interface JobHandle<Result = unknown> {
  /** The id of the job, a UUIDv7. If `created` is false, this is the id of the existing job. */
  readonly id: string;
  /**
   * False if no new job was created. That happens if the idempotency key was already used, if another job holds the
   * business key and `onConflict` is `'return'`, or if a debounced call was merged into a waiting job.
   */
  readonly created: boolean;
  /**
   * The name of the job with this `id`. The name is `undefined` for a handle from `JobScheduler.handle`, which does not
   * read the job.
   */
  readonly name?: string | undefined;
  /**
   * True if the database was away, so the job is in the spool until it is restored. Its idempotency key has not been
   * checked yet, so `created` is true even for a repeated key. `result()` then returns the result of the earlier job.
   */
  readonly spooled?: true;
  /**
   * Resolves when a job with `durability: 'buffered'` is committed. All jobs of one `enqueueMany` call are saved
   * together. For any other job the promise is already resolved, even if your own transaction has not committed yet.
   *
   * Awaiting `saved` is optional. If a job cannot be saved, Ratchet logs that and emits `job.unsaved`.
   *
   * @throws The error that the enqueue would have thrown without `'buffered'`. The job was not saved.
   * @throws `ENQUEUE_IN_DOUBT` if it is unknown whether the job was saved.
   * @throws `ENQUEUE_ABANDONED` if the application stopped before the job was saved.
   *
   * @example
   * const { saved } = await scheduler.enqueue(TrackClick, { page }, { durability: 'buffered' });
   * await saved; // only where it matters
   */
  readonly saved: Promise<void>;
  /**
   * Waits until the job has ended, on whichever node it runs. The call keeps waiting during retries. If the job was
   * enqueued in a transaction that is still open, the call also waits for the commit.
   *
   * All waiting calls in a process share one database query, which runs at most 20 times a second.
   *
   * A rejection that you ignore does not end the process. In a workflow, call this method inside a step, because a later replay
   * would reject once retention has deleted the job.
   *
   * @returns The value that the handler returned, as it was stored in JSON, or `undefined` if it returned nothing.
   * @throws JobFailedError if the job failed permanently.
   * @throws `RESULT_NOT_KEPT` if the job succeeded, but its result was too large to store or could not be read.
   * @throws JobCanceledError if the job was canceled.
   * @throws `JOB_NOT_FOUND` if the job's transaction was rolled back, the job could not be saved, or retention has
   * removed it.
   * @throws `RESULT_OF_DROPPED_JOB` if the job has `history: 'drop'` and is gone, as it is after a success.
   * @throws `RESULT_TIMEOUT` if `timeout` passes first. The job keeps running.
   * @throws `RESULT_ABANDONED` if the application closes first.
   * @throws `INVALID_RESULT_OPTION` if an option is invalid.
   * @throws `RESULT_OF_ITSELF` if a job waits for its own result.
   * @throws `RESULT_OF_UNCOMMITTED` if a job waits for a job that it enqueued in its own uncommitted transaction.
   * @throws The abort reason of `signal`, if the signal is aborted first.
   *
   * @example
   * const handle = await scheduler.enqueue(BuildReport, { month: '2026-11' });
   * const { pages } = await handle.result({ timeout: '30s' });
   */
  result(options?: ResultOptions): Promise<StoredResult<Result>>;
  /**
   * The status that the enqueue found. It is `'pending'` for a new job. For a repeated idempotency key, it is the status of
   * the first job, unless that job has been deleted. Otherwise, as for a spooled job, it can be `undefined`. The value never
   * changes, so use `JobScheduler.get` for the current status.
   *
   * @example
   * if (job.status === 'failed') await scheduler.redrive(job.id);
   */
  readonly status?: JobStatus | undefined;
}
