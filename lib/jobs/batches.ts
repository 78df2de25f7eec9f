/**
 * Batches as apps see them, and their ids. The jobs of a batch have the ids that follow its own, one by one. So every table finds them as
 * one range of its primary key, in the order of their payloads, and no job carries a column or pays for an index because of batches.
 */
import { uuidv7 } from 'uuidv7';
import type { Duration } from '../support/input/values.js';
import type { EnqueueOverrides } from './enqueue-options.js';
import type { JobStatus } from './job-status.js';

/** Also what tells most other ids from those of a batch's jobs, without a question to the database. */
export const MOST_BATCH_JOBS = 2 ** 26 - 1;

/** The part of a UUIDv7 that no two calls share: its time and its counter. The rest is random, and here it is a number. */
const STEM = 28;

export const newBatchId = (): string => childId(uuidv7(), -1);

/** Of the job with that index, from 0. */
export const childId = (batchId: string, index: number): string =>
  batchId.slice(0, STEM) + (index + 1).toString(16).padStart(8, '0');

/** The id that its batch has, if it is a job of one. Undefined: it is not. */
export function batchIdOf(jobId: string): string | undefined {
  return Number.parseInt(jobId.slice(STEM), 16) <= MOST_BATCH_JOBS ? childId(jobId, -1) : undefined;
}

/** For all jobs of a batch. */
export interface BatchOptions extends EnqueueOverrides {
  /**
   * What a job that fails for good, or is canceled, means for the batch. `'fail'`: the others go on, and the batch fails at its end.
   * `'failFast'`: the others are canceled. `'continue'`: nothing; look at its counts.
   *
   * @defaultValue `'fail'`
   */
  onFailure?: 'fail' | 'failFast' | 'continue' | undefined;
  /** Instead of `onFailure`: so many may fail. With one more the others are canceled, and the batch fails. */
  maxFailures?: number | undefined;
}

export interface EnqueueBatchOptions<Transaction> extends BatchOptions {
  /** All of its jobs are committed with it. Without one they are committed a thousand at a time. */
  transaction?: Transaction | undefined;
}

export interface BatchCounts {
  /** Jobs that are enqueued. While the batch is `sending` more may come. */
  readonly total: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly canceled: number;
}

/** How a batch stands. */
export interface BatchProgress extends BatchCounts {
  readonly id: string;
  /** Of its jobs. */
  readonly name: string;
  /** `stopping`: it has failed, and its live jobs are being canceled. */
  readonly status: 'sending' | 'running' | 'stopping' | 'succeeded' | 'failed';
  /** Jobs that have not ended. */
  readonly live: number;
  /** The job whose `ctx.all` made it. */
  readonly parentId: string | undefined;
}

/** One job of a batch. */
export interface BatchItem<Result = unknown> {
  /** Of its payload, from 0. */
  readonly index: number;
  readonly id: string;
  /** Undefined: it has ended, and nothing of it is kept (`history: 'drop'`, or retention). */
  readonly status: JobStatus | undefined;
  /** What the handler returned. Undefined unless the job has succeeded and its result was kept. */
  readonly result: Result | undefined;
  /** Why `result` is missing: it was larger than `limits.resultBytes` or unreadable, or nothing of the job is kept. */
  readonly resultNotKept?: string;
  readonly error: string | undefined;
}

export interface BatchPage<Result = unknown> {
  readonly items: readonly BatchItem<Result>[];
  /** The `from` of the next page; undefined on the last one. */
  readonly next: number | undefined;
}

/** The jobs of a batch in the order of their payloads. Iterating reads one page at a time. */
export interface BatchItems<Result = unknown> extends AsyncIterable<BatchItem<Result>> {
  readonly id: string;
  /** @param options - `limit`: 1 to 1 000, 100 by default. A page has fewer when results are large. */
  page(options?: { from?: number | undefined; limit?: number | undefined }): Promise<BatchPage<Result>>;
}

/** A batch that has ended. */
export interface BatchResult<Result = unknown> extends BatchCounts, BatchItems<Result> {}

/** What `enqueueBatch` returns. */
export interface BatchHandle<Result = unknown> extends BatchItems<Result> {
  /** Counts its live jobs, so it takes the longer the more there are. @throws BatchNotFoundError */
  progress(): Promise<BatchProgress>;
  /**
   * Waits for its end.
   *
   * @throws BatchFailedError, BatchNotFoundError; the reason of `signal`, and a `TimeoutError` after `timeout`.
   */
  result(options?: {
    timeout?: Duration | undefined;
    signal?: AbortSignal | undefined;
  }): Promise<BatchResult<Result>>;
  /** Cancels its live jobs; the batch fails. */
  cancel(): Promise<void>;
}

export type BatchPayloads<Payload> = Iterable<Payload> | AsyncIterable<Payload>;
