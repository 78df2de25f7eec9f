/**
 * Declares the public types of batches, and computes the ids that the client and the stores use for batches and their
 * jobs. The jobs of a batch have consecutive ids that follow the batch's own id. So a store finds them, in the order of
 * their payloads, as one range of its primary key, and needs no extra column or index.
 */
import type { Duration } from '../../support/input/values.js';
import { newId } from '../../support/randomness.js';
import type { EnqueueOverrides, EnqueueWhen } from './enqueue-options.js';
import type { RenameOptions } from './steps.js';
import type { JobStatus } from '../job-status.js';
import type { StoredResult } from '../values/recorded.js';

/**
 * The maximum number of jobs in a batch. Inside a batch, the last digits of a job's id hold its position. In other job
 * ids these digits are random, and usually exceed this maximum. So `batchIdOf` can rule out most jobs without a query.
 */
export const MAX_BATCH_JOBS = 2 ** 26 - 1;

/**
 * The length of the first part of a UUIDv7, which holds the timestamp and the counter and is unique by itself. The
 * remaining 8 hex digits are normally random. For a job in a batch, they hold the job's position instead.
 */
const ID_PREFIX_LENGTH = 28;

export const newBatchId = (): string => childId(newId(), -1);

/** Returns the id of the job at this index in the batch. The first job has the index 0. */
export const childId = (batchId: string, index: number): string =>
  batchId.slice(0, ID_PREFIX_LENGTH) + (index + 1).toString(16).padStart(8, '0');

/** Returns the id that the job's batch would have, or undefined if the job id cannot belong to a batch. */
export function batchIdOf(jobId: string): string | undefined {
  return Number.parseInt(jobId.slice(ID_PREFIX_LENGTH), 16) <= MAX_BATCH_JOBS
    ? childId(jobId, -1)
    : undefined;
}

/** The options that apply to all jobs of a batch. */
export interface BatchOptions extends EnqueueOverrides {
  /**
   * What happens to the batch when one of its jobs fails permanently or is canceled.
   *
   * - `'fail'`: the other jobs continue, and the batch fails when all have ended.
   * - `'failFast'`: the other jobs are canceled, and the batch fails.
   * - `'continue'`: the batch does not fail. Check its counts to see how many jobs failed.
   *
   * @defaultValue `'fail'`
   */
  onFailure?: 'fail' | 'failFast' | 'continue' | undefined;
  /**
   * The number of jobs that may fail. If more fail, the remaining jobs are canceled and the batch fails. Use this
   * instead of `onFailure`.
   */
  maxFailures?: number | undefined;
}

/**
 * The options of `ctx.call`. A call always creates its own job, so it takes no keys and no transaction.
 *
 * A call also refuses a definition with `debounce`.
 */
export type CallOptions = EnqueueOverrides & EnqueueWhen & RenameOptions;

/** The options of `enqueueBatch`. */
export interface EnqueueBatchOptions<Transaction> extends BatchOptions {
  /**
   * Commits all jobs of the batch with this transaction. Without a transaction, the jobs are committed 1 000 at a time.
   */
  transaction?: Transaction | undefined;
}

/** The number of jobs in a batch, in total and by outcome. */
export interface BatchCounts {
  /**
   * The number of jobs that have been enqueued. The number can still grow while the status of the batch is `sending`.
   */
  readonly total: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly canceled: number;
}

/** The current state of a batch. */
export interface BatchProgress extends BatchCounts {
  readonly id: string;
  /** The name of the batch's job definition. */
  readonly name: string;
  /**
   * `sending` means that jobs are still being enqueued. `stopping` means that the batch has failed, and its remaining
   * jobs are being canceled.
   */
  readonly status: 'sending' | 'running' | 'stopping' | 'succeeded' | 'failed';
  /** The number of jobs that have not ended yet. */
  readonly live: number;
  /** The id of the job that created this batch with `ctx.all`. Undefined for a batch from `enqueueBatch`. */
  readonly parentId: string | undefined;
}

/** One job of a batch. */
export interface BatchItem<Result = unknown> {
  /**
   * The position of the job's payload in the batch, starting at 0. If the list of an interrupted `ctx.all` has changed,
   * this is the order in which the payloads were enqueued.
   */
  readonly index: number;
  readonly id: string;
  /** Undefined if the job has ended and is no longer stored, because of `history: 'drop'` or retention. */
  readonly status: JobStatus | undefined;
  /** The value that the handler returned. Undefined unless the job has succeeded and its result was stored. */
  readonly result: StoredResult<Result> | undefined;
  /**
   * The reason why `result` is missing: the result was larger than `limits.resultBytes` or could not be read, or the
   * job is no longer stored.
   *
   * If this is set, reading `result` throws `RESULT_NOT_KEPT`. To skip such a job, check this field first.
   */
  readonly resultNotKept?: string;
  readonly error: string | undefined;
}

/** One page of the jobs of a batch. */
export interface BatchPage<Result = unknown> {
  readonly items: readonly BatchItem<Result>[];
  /** The value to pass as `from` to get the next page. Undefined on the last page. */
  readonly next: number | undefined;
}

/** The jobs of a batch, in the order of their payloads. A `for await` loop reads them one page at a time. */
export interface BatchItems<Result = unknown> extends AsyncIterable<BatchItem<Result>> {
  readonly id: string;
  /**
   * Reads one page of jobs. A page has fewer jobs than `limit` if their results are large.
   * Rejects with the code `ENCRYPTION_KEY_UNAVAILABLE` or `DECRYPTION_FAILED` if a result or error cannot be decrypted.
   *
   * @param options - `from` is the index of the first job. `limit` is the page size, from 1 to 1 000, and 100 by
   * default.
   */
  page(options?: { from?: number | undefined; limit?: number | undefined }): Promise<BatchPage<Result>>;
}

/** A batch that has ended. */
export interface BatchResult<Result = unknown> extends BatchCounts, BatchItems<Result> {}

/** The handle that `enqueueBatch` returns. */
export interface BatchHandle<Result = unknown> extends BatchItems<Result> {
  /**
   * Returns the current state of the batch. This counts the jobs that have not ended, so it is slower for a large
   * batch.
   *
   * @throws `BATCH_NOT_FOUND` if the batch does not exist.
   */
  progress(): Promise<BatchProgress>;
  /**
   * Waits until the batch has ended. If `signal` is aborted first, the promise rejects with the abort reason.
   *
   * @throws BatchFailedError if the batch failed.
   * @throws `BATCH_NOT_FOUND` if the batch does not exist.
   * @throws `RESULT_ABANDONED` if the application closes first.
   * @throws A `TimeoutError` if `timeout` passes first. The batch keeps running.
   */
  result(options?: {
    timeout?: Duration | undefined;
    signal?: AbortSignal | undefined;
  }): Promise<BatchResult<Result>>;
  /** Cancels all jobs of the batch that have not ended. The batch then fails. */
  cancel(): Promise<void>;
}

/** The payloads of a batch, one for each job: an array, or any other sync or async iterable. */
export type BatchPayloads<Payload> = Iterable<Payload> | AsyncIterable<Payload>;
