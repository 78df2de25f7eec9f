/**
 * Declares and validates the `chunk` option of `@Job`, with which one call of a handler runs many jobs. The types here
 * are public. `worker/chunks/` gathers the jobs and makes the call.
 */
import type { LoggerService } from '@nestjs/common';
import { accept, type Input, type RulesFor } from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import type { JobContext } from './job-context.js';
import type { Observed } from '../values/lazy-values.js';
import type { ChunkHandlerFault, HandlerKey, InferMethod } from './type-messages.js';

/** A value that sorts jobs into chunks. Keys are compared with `===`, so `1` and `'1'` are different keys. */
export type ChunkKey = string | number | bigint | boolean | null | undefined;

/**
 * The option `chunk` of `@Job`. It decides which jobs share one call of the handler.
 *
 * While a chunk gathers, its jobs have the status `running`. Each bucket of each node gathers its own chunks.
 *
 * - A shutdown or a pause releases these jobs at once, without using a retry.
 * - A crash counts for all gathered jobs. A job that was in two crashes, or has no redelivery left, runs alone. With
 *   `maxCrashRedeliveries: 0`, one crash fails all gathered jobs.
 * - The fullest chunks start early when a bucket has gathered 2 000 jobs for a handler (or twice `size`, if that is more), or
 *   64 MB of payloads.
 * - A job with `expiresIn` waits for at most half of the time that it has left.
 * - Limits and circuit breakers count jobs, not calls. An ordered job, a job with a `rateLimit` and a breaker's trial never
 *   wait for more jobs.
 * - A job whose payload is invalid fails alone, and never reaches the handler.
 * - The jobs of a `@Recurring` on the same method join chunks too.
 * - In tests, `runNext` runs the next job together with the due jobs of its key. `tester.drain()` starts a chunk that is not
 *   full when no other job is due, and first lets `wait` pass if `within` allows that.
 */
export interface ChunkOptions<Payload = unknown> {
  /** The most jobs in one call, up to 10 000. A full chunk starts once a slot is free. */
  readonly size: number;
  /**
   * How long a chunk waits for more jobs after the first. With `0`, it takes the jobs that are due.
   *
   * A chunk that a limit keeps from growing does not wait either. The wait uses no slot, and does not count towards the
   * timeout.
   *
   * @defaultValue `'1s'`
   */
  readonly wait?: Duration;
  /**
   * Returns a string or number for a payload. The jobs of a chunk share their key and tenant (docs/tenants.md).
   *
   * If this function throws, only that job fails. Without `key`, all jobs of the definition have the same key.
   *
   * @param context - The value that the module option `context` has saved with the job, if any.
   * @defaultValue none
   */
  // oxlint-disable-next-line typescript/no-invalid-void-type -- the function is called without its object
  key?(this: void, payload: Payload, context?: unknown): ChunkKey;
  /**
   * Retries in smaller chunks, so that one bad job does not take the others to the dead letter.
   *
   * The first retry keeps `size`, later retries are smaller, and a job's last attempt runs alone. Each attempt counts
   * as usual. With `size: 100` and three retries, the chunks have at most 100, 100, 10 and 1 jobs. A job without retries
   * always runs alone. A thrown `UnrecoverableError` still fails all jobs of its chunk.
   *
   * @defaultValue `false`
   */
  readonly split?: boolean;
}

/** One job of a chunk. A handler with the option `chunk` receives an array of these items. */
export interface ChunkItem<Payload = unknown> {
  /** The payload, as parsed by the schema of the definition. */
  readonly payload: Payload;
  /** The value that the module option `context` has saved with this job, if any. Children from this item's `ctx` inherit it. */
  readonly context?: unknown;
  /**
   * The context of this job alone. Steps and waits are rejected. `ctx.cancel` returns instead of throwing, so that the
   * handler can continue with the other jobs.
   */
  readonly ctx: { cancel(reason: string): void } & JobContext<Payload>;
  /**
   * Fails this job when the handler ends, as if its own handler had thrown `error`. The other jobs are not affected.
   * If you call this more than once, the first error counts.
   */
  readonly fail: (error: unknown) => void;
}

/**
 * The second argument of a handler with the option `chunk`. It describes the whole call.
 *
 * `currentJob()`, `REQUEST`, guards and interceptors get this context too. There, `payload`, `metadata` and `tags` hold only
 * what all jobs have in common. Likewise, `context.run` gets the saved top-level fields that are equal for all jobs, or
 * `undefined`.
 *
 * This is an abstract class, because an interface in the signature of a decorated method fails to load under swc with
 * ESM.
 */
export abstract class ChunkContext {
  /** The name of the jobs' definition. */
  abstract readonly name: string;
  abstract readonly lane: string;
  /** The tenant of all jobs of the chunk. See the module option `context.tenant`. */
  abstract readonly tenant: string | undefined;
  /** The earliest time at which a job of the chunk times out, or `undefined` if no job has a timeout. */
  abstract readonly deadline: Date | undefined;
  /** Is aborted when the signals of all jobs are aborted, as after a timeout or at the end of a shutdown. */
  abstract readonly signal: AbortSignal;
  /** A logger for lines about the whole call. Its lines are not kept with any job. */
  abstract readonly logger: LoggerService;
  /** Registers a function that runs when the handler has ended, before any outcome is recorded. */
  abstract defer(cleanup: () => unknown): void;
}

/**
 * What a handler with the option `chunk` returns: an array with one result for each item, in the order of the items. An
 * entry may also be a promise, or come from `Promise.allSettled`, and its rejection fails that job. If the definition
 * declares no result, the handler may return anything.
 *
 * No other value is stored. If the array has another length than the items, reading a job's result throws `RESULT_NOT_KEPT`. In
 * such an array, or in an array inside an object, a rejection fails all jobs, unless you have passed its error to `fail`. So
 * combine promises that serve the whole chunk with `Promise.all`, and do not use `{ status: 'rejected', reason }` as a result
 * of your own.
 */
export type ChunkResults<Result> = unknown extends Result
  ? unknown
  : // oxlint-disable-next-line typescript/no-invalid-void-type -- a definition can declare the result void
    [Result] extends [void]
    ? unknown
    : readonly ItemResult<Result>[];

/**
 * One entry of that array. The name keeps the compiler's messages short.
 *
 * @inline
 */
type ItemResult<Result> =
  | Result
  | undefined
  | PromiseLike<Result | undefined>
  | PromiseSettledResult<Result | undefined>;

/** The decorator that `@Job(definition, { chunk })` returns. It compiles only on a method that takes the items. */
export type ChunkDecorator<Payload, Result> = <
  Method extends (
    items: ChunkItem<Payload>[],
    chunk: ChunkContext,
  ) => ChunkResults<Result> | Observed<ChunkResults<Result>>,
  Given = Method,
>(
  target: object,
  key: HandlerKey<Given, Method, ChunkHandlerFault<Given, Payload, ChunkResults<Result>>>,
  descriptor: TypedPropertyDescriptor<Method> & InferMethod<Given>,
) => void;

/** The validated form of the `chunk` option. */
export interface ChunkSettings {
  readonly size: number;
  readonly waitMs: number;
  readonly key: ((payload: unknown, context?: unknown) => unknown) | undefined;
  readonly split?: boolean | undefined;
}

const MAX_CHUNK_SIZE = 10_000;
const DEFAULT_WAIT_MS = 1_000;

const CHUNK_RULES = {
  size: accept.integer(1, MAX_CHUNK_SIZE),
  wait: accept.duration,
  key: accept.callable<(payload: unknown) => unknown>(
    'a function of the payload, such as (payload) => payload.tenantId',
  ),
  split: accept.flag,
} satisfies RulesFor<ChunkOptions>;

export function readChunk(input: Input): ChunkSettings {
  const { size, wait, key, split } = input.fields(CHUNK_RULES, {
    allowed: "an object such as { size: 100, wait: '1s' }",
    required: ['size'],
  });
  if (input.beside('transactional') !== undefined)
    input.refuse(
      'cannot be combined with transactional, because each job of a chunk has its own outcome. ' +
        'Remove transactional, and open a transaction inside the handler.',
    );
  return { size, waitMs: wait ?? DEFAULT_WAIT_MS, key, split };
}

/**
 * Returns the size of the largest chunk that a job may join after `failures` failed attempts. With `split`, the size
 * falls evenly from the first retry to the last, and at least by half with each retry.
 */
export function chunkSizeFor({ size, split }: ChunkSettings, failures: number, maxRetries: number): number {
  if (!split) return size;
  if (failures >= maxRetries) return 1;
  // The first retry keeps its size, because a first failure is often temporary and small chunks cost more calls.
  if (failures <= 1) return size;
  const divisor = Math.max(2, size ** (1 / (maxRetries - 1)));
  return Math.max(1, Math.floor(size / divisor ** (failures - 1)));
}
