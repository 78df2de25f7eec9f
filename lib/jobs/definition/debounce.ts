/**
 * Declares and validates the option `debounce` of `defineJob`.
 *
 * Debouncing has two parts. An enqueue merges its call into the job of the same key that has not started yet. A hidden
 * ordered limit lets the jobs of a key run one at a time, so the job with the last payload always runs last.
 * A job that has started never gets a new payload, because its handler may have used the job's id as an idempotency key.
 */
import type { Input, RulesFor } from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import { DEBOUNCE_SUFFIX } from '../rules/job-rules.js';
import { LIMIT_RULES, type LimitDefinition, type LimitKey, limitOf, readKeyFunction } from './limits.js';

/**
 * Merges the calls of `enqueue` that follow each other quickly into one job, which gets the last payload.
 *
 * The next job of a key waits until the previous job has ended, even beyond `maxWait`. An `idempotencyKey` is checked first, so
 * a repeated webhook does not bring back an old payload. The jobs of a schedule are not merged, but still wait for `period`. A
 * limit with a concurrency of 1 runs debounced jobs one at a time, but not in the order of their enqueues.
 *
 * A call in a transaction counts from its commit, so a job that commits later always runs, even if a newer call has run
 * meanwhile. Until that commit, the key is locked, and its waiting job does not start. Another call waits up to 2 s, and then
 * creates its own job, which can run before you commit. At isolation levels stricter than `READ COMMITTED`, a call also creates
 * its own job if another call came after your transaction began.
 *
 * An outdated job gives way if a later job of its key and tenant is live, even if paused, or has succeeded. The outdated job
 * ends as `canceled` with the reason `superseded by <id>`, so `result()` throws `JOB_CANCELED`, and the job cannot be redriven.
 *
 * - The job is checked when it is due again after a failure, a crash, an error with `retryAfter`, a postponement or a resume.
 *   So the later job waits for one such delay at most, and the command `run-now` on the outdated job ends that wait. The job is
 *   not checked after `ctx.snooze` or a shutdown.
 * - A first attempt runs unless the job was paused, so a reschedule can make an older payload run last. The first attempt after
 *   `redrive(id)` runs too.
 * - A job that has recorded a step, or a failed attempt of a step, never gives way. A job whose last attempt fails still fails.
 * - A job that is enqueued without its key, as from SQL without `orderKey`, gets that key at its first claim. It does not give
 *   way to a job that succeeded before then.
 * - If the database cannot answer the check, the job is postponed for 5 s, which uses no retry.
 */
export interface DebounceOptions<Payload = unknown> {
  /**
   * Only calls with the same definition and key are merged. Without `key`, the definition alone decides.
   *
   * The key must be a string of 1 to 200 characters, or a number.
   *
   * @defaultValue none: all calls for this definition are merged
   */
  key?: LimitKey<Payload> | undefined;
  /** The job is due when there has been no call for this long. */
  period: Duration;
  /**
   * The job is due at most this long after its first call. Without `maxWait`, steady calls postpone the job
   * indefinitely.
   *
   * @defaultValue none
   */
  maxWait?: Duration | undefined;
}

/** The times of the option `debounce`, in milliseconds. */
export interface DebounceTimes {
  readonly periodMs: number;
  readonly maxWaitMs: number | undefined;
}

const DEBOUNCE_RULES = {
  key: readKeyFunction,
  period: LIMIT_RULES.duration,
  maxWait: LIMIT_RULES.duration,
} satisfies RulesFor<DebounceOptions>;

export function readDebounce(input: Input): DebounceTimes & { readonly key: LimitKey<unknown> | undefined } {
  const { key, period, maxWait } = input.fields(DEBOUNCE_RULES, {
    required: ['period'],
    allowed: "an object such as { key: (payload) => payload.id, period: '30s' }",
  });
  if (maxWait !== undefined && maxWait < period)
    input.at('maxWait').refuse(`at least as long as the period, which is ${period} ms`);
  return { key, periodMs: period, maxWaitMs: maxWait };
}

/** Returns the hidden limit of a debounced definition. The limit must be the first of the definition's limits. */
export function debounceLimit(
  jobName: string,
  key: LimitKey<unknown> | undefined,
  perTenant?: boolean,
): LimitDefinition | undefined {
  return limitOf(jobName + DEBOUNCE_SUFFIX, {
    concurrency: Object.freeze({ limit: 1, key, order: 'kept' }),
    perTenant,
  });
}

/** Returns when a job is due after a call was merged into it. The SQL function `merge_job` has the same rule. */
export function dueAfterMerge(
  { periodMs, maxWaitMs = Infinity }: DebounceTimes,
  createdAt: Date,
  now: Date,
): Date {
  return new Date(Math.min(now.getTime() + periodMs, createdAt.getTime() + maxWaitMs));
}
