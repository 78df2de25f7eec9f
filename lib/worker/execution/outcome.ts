/**
 * Turns the result or error of a handler into a settlement, which is the outcome that the store records. This includes
 * the decision whether and when to retry. `Execution` and the code for steps call this. The file also has the logger
 * for lines about one execution.
 */
import { describeError, errorText } from '../../errors/describe-error.js';
import { ClaimLostError } from '../../errors/execution-errors.js';
import { tenantOf, withTenant } from '../../jobs/job-extras.js';
import { failedStepPrefix } from '../../errors/step-errors.js';
import { cleanText, showValue } from '../../errors/wording.js';
import { MAX_DURATION_MS } from '../../support/input/values.js';
import type { RatchetWarningCode } from '../../support/warnings/catalogue.js';
import type { ResolvedBackoff } from '../../jobs/backoff.js';
import { cancelText } from '../../jobs/cancel-reason.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import {
  hasRetryAfter,
  MIN_BACKOFF_MS,
  type Outage,
  outageDelayMs,
  outageOf,
  UNTIMED_OUTAGE,
} from '../../jobs/outage.js';
import { encodeResult } from '../../jobs/payload-codec.js';
import { RETRIES_CAPPED } from '../../jobs/recurrence.js';
import {
  DefaultRetryPolicy,
  type FailedExecution,
  isUnrecoverable,
  type RetryPolicy,
} from '../../jobs/retry-policy.js';
import { type LineLogger, neverThrowing } from '../../support/logging/line-logger.js';
import { hasMethod } from '../../jobs/lazy-values.js';
import type { Details, EngineLogger } from '../../support/logging/engine-logger.js';
import { withLogFields } from '../../support/logging/log-fields.js';
import { redactedHeadline, redactErrorText } from '../../support/logging/redact-error.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { realTime, wallClockMs } from '../../support/timing/clock.js';
import type { BreakerWatch } from '../limits/breakers.js';
import type { HandlerEnd, ReplayEnd } from '../steps/replay.js';
import type { FailedStep, Step, StepDelay, StepsLog, StepsOutcome } from '../steps/step.js';
import { isFaultOfDatabase } from './failed-calls.js';

export type ExecutionSettings = Pick<
  WorkerSettings,
  | 'maxRetries'
  | 'backoff'
  | 'timeoutMs'
  | 'limits'
  | 'keepLogs'
  | 'permitGraceMs'
  | 'context'
  | 'onError'
  | 'retriesScheduledJobs'
>;

/**
 * The codes of errors that are never retried. Their cause lies in a saved step, in the handler's code or in the job's
 * age, so every retry would throw them again.
 */
const NEVER_RETRIED_CODES = new Set([
  'STEP_FAILED',
  'BATCH_FAILED',
  'INVALID_STEP',
  'STEPS_UNSUPPORTED',
  'STEPS_TOO_LARGE',
  'JOB_EXPIRED',
]);

/** The retry settings with which a step overrides the settings of its job. */
type RetrySettings = Pick<Step, 'maxRetries' | 'backoff'>;

interface Deadline {
  read(): Promise<void>;
  allows(delayMs: number): boolean;
  wouldAllow(delayMs: number): boolean;
}

/** How often an execution asks whether its breaker has closed, while the breaker holds the retry of a step. */
const BREAKER_POLL_MS = 1_000;
/** The time that parallel steps get to end, on top of the breaker's hold, before a held retry starts anyway. */
const PARALLEL_STEPS_MS = 5_000;

const FALLBACK_POLICY = new DefaultRetryPolicy();

/**
 * Builds the settlements of one execution. This class never throws, regardless of what the handler returned or threw.
 * A setting is taken from the job first, then from the job's definition, and then from the module.
 */
export class SettlementMaker implements StepsOutcome {
  #hasAdvanced = false;
  /** True if the deadline of a scheduled job has refused the last retry that it was asked about. */
  #isCapped = false;
  /** The last value that the handler passed to `hold` and that could not be read as a time. */
  #unreadable: { readonly retryAfter: unknown } | undefined;
  /** Set while an open breaker holds a retry that is due. The times are monotonic. */
  #heldRetry: { readonly untilMs: number; askAtMs: number } | undefined;
  /** How often this execution has retried a step although a breaker was open. */
  #forcedRetries = 0;
  /** The policy's answers for `ctx.isLastAttempt`, by `#attemptKey`. */
  #forecasts: Map<string, { readonly delayMs: number | undefined; readonly isFree?: boolean }> | undefined;
  /** The delay that was decided when the job failed. `Infinity` means that the job is not retried. */
  #decidedMs: number | undefined;

  constructor(
    private readonly job: ClaimedJob,
    private readonly definition: JobDefinition,
    private readonly settings: ExecutionSettings,
    private readonly policy: RetryPolicy,
    private readonly log: ExecutionLog,
    /** Is notified of each failure, if the app has hooks. */
    private readonly hooks?: { jobFailed(error: unknown, willRetry: boolean): void },
    /** Is notified of each failed attempt of the job or a step, if a limit of the job has a circuit breaker. */
    private readonly breakers?: BreakerWatch,
    /** True if the store measures how long an outage lasts. A failed trial could otherwise be repeated for ever. */
    private readonly measuresOutages = false,
    /** Set for a scheduled job with default retries. */
    private readonly deadline?: Deadline,
  ) {}

  /**
   * True once this execution has saved a step. The job has then made progress, so its earlier failures no longer count
   * against its retries.
   */
  get hasAdvanced(): boolean {
    return this.#hasAdvanced;
  }

  get maxRetries(): number {
    return this.#maxRetries();
  }

  /**
   * Returns the delay that a plain error would get now, or `Infinity` if it would not be retried. After a failure, this
   * is the real delay. Unlike `failed` and `stepDelay`, this notifies no breaker and no hook.
   */
  forecastDelayMs(step?: FailedStep, areStepsFailing = false): number {
    if (this.#decidedMs !== undefined) return this.#decidedMs;
    if (areStepsFailing && !step) return Infinity;
    this.#forecasts ??= new Map();
    const forecasts = this.#forecasts;
    const key = this.#attemptKey(step);
    if (!forecasts.has(key)) {
      // This entry ends the recursion if the policy itself reads `ctx.isLastAttempt`.
      forecasts.set(key, { delayMs: this.#failuresBefore(step) < this.#maxRetries(step) ? 0 : undefined });
      const error = new Error(
        'This placeholder asks the RetryPolicy for ctx.isLastAttempt. Nothing has failed.',
      );
      const isTrial =
        this.hasBreaker && this.job.isTrial === true && (step !== undefined || this.measuresOutages);
      const { outageMs = 0 } = step ?? this.job;
      const freeMs = isTrial
        ? this.#delayInOutageMs(error, outageMs, step?.isCompensation === true, step)
        : undefined;
      const delayMs = freeMs ?? this.#nextDelayMs(error, this.#failuresBefore(step), step);
      forecasts.set(key, { delayMs, isFree: freeMs !== undefined });
    }
    const { delayMs, isFree } = forecasts.get(key) ?? {};
    if (delayMs === undefined) return Infinity;
    return isFree || this.#deadlineOf(step)?.wouldAllow(delayMs) !== false ? delayMs : Infinity;
  }

  markAdvanced(): void {
    this.#hasAdvanced = true;
  }

  /**
   * One postponement outlasts any outage of the job's own database, because no job starts meanwhile. A second failure in
   * a row counts, because the call may go to another database, and each execution repeats the work before the call.
   */
  excusesCall(error: unknown): boolean {
    const isFirst = this.job.outageMs === undefined || this.#hasAdvanced;
    return this.measuresOutages && isFirst && isFaultOfDatabase(error);
  }

  stepStarted(name: string): void {
    this.breakers?.startedStep(name);
  }

  stepSucceeded(name: string, isRetry: boolean): void {
    this.breakers?.ranStep(name, isRetry);
  }

  succeeded(value: unknown): Settlement {
    if (typeof value === 'object') warnOfUnawaitedItems(value, this.log);
    const drop = this.definition.history === 'drop';
    const result = drop ? undefined : encodeResult(value, this.settings.limits.resultBytes);
    if (result?.replaced !== undefined) this.log.warn('RESULT_NOT_STORED', { error: result.replaced });
    const { id, claimSeq } = this.job;
    const outcome = 'succeeded';
    if (result) return { id, claimSeq, outcome, result: result.text };
    return drop ? { id, claimSeq, outcome, drop } : { id, claimSeq, outcome };
  }

  snoozed(delayMs: number): Settlement {
    return { ...this.#claim(), outcome: 'snoozed', delayMs };
  }

  /** Returns the settlement for `ctx.cancel`. */
  canceled(reason: string): Settlement {
    return { ...this.left({ left: 'canceled', reason }), byHandler: true };
  }

  /** Returns a settlement that releases the job, with its counters and due time unchanged. */
  released(cause: unknown): Settlement {
    return { ...this.#claim(), outcome: 'released', error: this.errorOf(cause) };
  }

  /**
   * Works like `failed`, except that an error that reports the outage of a service snoozes the job. After a day of
   * continuous outage, such an error counts as a failure.
   */
  threw(error: unknown, nowMs: number): Settlement {
    const outage = this.#outageOf(error, nowMs);
    if (!outage) return this.failed(error);
    const delayMs = outageDelayMs(outage, this.job.outageMs ?? 0, this.#backoff());
    if (delayMs === undefined) return { ...this.failed(error), outage: true };
    this.breakers?.failed(error);
    return { ...this.snoozed(delayMs), error: this.errorOf(error), outage: true };
  }

  get hasBreaker(): boolean {
    return this.breakers !== undefined;
  }

  /** Returns the settlement for an error or a timeout. The failed trial of a breaker is snoozed, as for an outage. */
  failed(error: unknown): Settlement {
    return this.#failed(error, this.breakers?.failed(error) === true && this.job.isTrial === true, false);
  }

  /** Works like `failed` for the timeout of an undo, which is also excused if the breaker has opened while it ran. */
  async undoTimedOut(timeout: Error): Promise<Settlement> {
    return this.#failed(
      timeout,
      this.breakers?.failed(timeout) === true && (await this.breakers.isOpen()),
      true,
    );
  }

  #failed(error: unknown, isBreakerOpen: boolean, isUndoing: boolean): Settlement {
    const { job } = this;
    const isOutage = isBreakerOpen && this.measuresOutages;
    const freeMs = isOutage ? this.#delayInOutageMs(error, job.outageMs ?? 0, isUndoing) : undefined;
    const delayMs = freeMs ?? this.#retryDelayMs(error);
    this.#decidedMs = delayMs ?? Infinity;
    this.hooks?.jobFailed(error, delayMs !== undefined);
    const failure = { ...this.#claim(), error: this.errorOf(error) };
    if (delayMs === undefined)
      return { ...failure, error: this.#finalError(failure.error), outcome: 'failed' };
    const outcome = freeMs === undefined ? 'retried' : 'snoozed';
    return { ...failure, outcome, delayMs, ...(isOutage && { outage: true }) };
  }

  /**
   * Decides how to retry a step that threw, by the same rules as for a job. `delayMs` is undefined if the step is not
   * retried.
   */
  async stepDelay(error: unknown, step: FailedStep): Promise<StepDelay> {
    const { breakers } = this;
    const { outageMs, isCompensation } = step;
    const outage = this.#outageOf(error, wallClockMs());
    // A failed compensation leaves the job half undone, so it is also excused if the breaker has opened while it ran.
    const isBreakerOpen =
      breakers?.failed(error, step.name) === true &&
      (isCompensation || this.#forcedRetries > 0 ? await breakers.isOpen() : this.job.isTrial === true);
    const freeMs = outage
      ? outageDelayMs(outage, outageMs, this.#backoff(step))
      : isBreakerOpen
        ? this.#delayInOutageMs(error, outageMs, isCompensation, step)
        : undefined;
    if (this.deadline && freeMs === undefined) await this.deadline.read();
    return {
      delayMs: freeMs ?? this.#retryDelayMs(error, step),
      isCharged: freeMs === undefined,
      isReported: freeMs === undefined || !outage,
      isOutage: outage !== undefined || isBreakerOpen,
      isBreakerOpen,
    };
  }

  /**
   * An open breaker holds the retry, so that the job is suspended when its parallel steps end. But those steps may be
   * waiting for the retry's result, and would then never end. So the retry is only held for a time, which doubles.
   */
  async mayRetryInPlace(): Promise<boolean> {
    const { breakers } = this;
    const nowMs = realTime.monotonicMs();
    const patienceMs = ((breakers?.holdMs ?? 0) + PARALLEL_STEPS_MS) * 2 ** this.#forcedRetries;
    const held = (this.#heldRetry ??= { untilMs: nowMs + patienceMs, askAtMs: nowMs });
    if (nowMs < held.askAtMs) return false;
    held.askAtMs = nowMs + BREAKER_POLL_MS;
    if (await breakers?.isOpen()) {
      if (nowMs < held.untilMs) return false;
      this.#forcedRetries += 1;
    }
    this.#heldRetry = undefined;
    return true;
  }

  /**
   * Returns how long to put a limit on hold if the handler passed an unreadable `Retry-After` value to `hold`. The
   * value is also remembered. If the handler then throws an error with the same `retryAfter`, the job is snoozed
   * without using a retry, because the service clearly needs a pause.
   */
  backoffInsteadOf(retryAfter: unknown): number {
    this.#unreadable = { retryAfter };
    return outageDelayMs(UNTIMED_OUTAGE, this.job.outageMs ?? 0, this.#backoff()) ?? 0;
  }

  /** Returns a settlement with which Ratchet itself snoozes the job during an outage. */
  snoozedFor(why: string, delayMs: number): Settlement {
    return { ...this.snoozed(delayMs), error: cleanText(why, this.settings.limits.errorBytes), outage: true };
  }

  releasedFor(why: string): Settlement {
    return { ...this.#claim(), outcome: 'released', error: `The job was released, because ${why}.` };
  }

  /**
   * Returns the settlement for a job with steps whose execution ends before the handler has finished, for example to
   * sleep or to wait for a signal. `Setbacks` handles the cases `lost` and `outage`.
   */
  left(end: Exclude<Extract<ReplayEnd, { left: string }>, { left: 'lost' | 'outage' }>): Settlement {
    switch (end.left) {
      case 'waiting':
        return { ...this.snoozed(0), steps: 'waits' };
      case 'released':
        return this.releasedFor(end.why);
      case 'canceling':
        return this.canceled(end.reason);
      case 'canceled':
        return {
          ...this.#claim(),
          outcome: 'failed',
          steps: 'canceled',
          ...(end.reason !== undefined && {
            error: cleanText(cancelText(end.reason), this.settings.limits.errorBytes),
          }),
        };
      case 'failed':
        this.#decidedMs = Infinity;
        if ('cause' in end) {
          this.hooks?.jobFailed(end.cause, false);
          this.breakers?.failed(end.cause);
        }
        return {
          ...this.#claim(),
          outcome: 'failed',
          error: this.#finalError(cleanText(end.text, this.settings.limits.errorBytes)),
          steps: 'final',
        };
    }
  }

  /**
   * Returns the outcome of a handler that ended too late, for example after a timeout or abort. The retry policy is not
   * called, because this outcome no longer changes the job.
   */
  late(end: HandlerEnd, isTransactional: boolean, snoozeMs: number | undefined): LateOutcome {
    const { id: jobId, claimSeq } = this.job;
    if (!('error' in end) && !isTransactional)
      return { jobId, claimSeq, outcome: snoozeMs === undefined ? 'succeeded' : 'snoozed' };
    // A transactional handler that returns late counts as failed, because all of its writes were rolled back.
    const error = 'error' in end ? end.error : new ClaimLostError(jobId, claimSeq);
    return { jobId, claimSeq, outcome: 'failed', error: this.errorOf(error) };
  }

  /** Returns the string to store for an error, truncated to `limits.errorBytes`. */
  errorOf(error: unknown): string {
    return cleanText(errorText(error), this.settings.limits.errorBytes);
  }

  #outageOf(error: unknown, nowMs: number): Outage | undefined {
    const held = this.#unreadable;
    this.#unreadable = undefined;
    if (isUnrecoverable(error)) return undefined;
    const outage = outageOf(error, nowMs);
    return outage ?? (held && hasRetryAfter(error, held.retryAfter) ? UNTIMED_OUTAGE : undefined);
  }

  #backoff(step?: RetrySettings): ResolvedBackoff {
    return step?.backoff ?? this.job.backoff ?? this.definition.backoff ?? this.settings.backoff;
  }

  /**
   * Returns the delay after a failure under an open breaker, which uses no retry. The delay is that of a first retry, and
   * does not grow, because the breaker spaces the trials. Returns undefined if the error would not get a first retry, or if
   * the outage has lasted too long.
   *
   * @param isUndoing - True for an undo, which is repeated even if the job or its step allows no retry.
   */
  #delayInOutageMs(
    error: unknown,
    sinceMs: number,
    isUndoing: boolean,
    step?: RetrySettings,
  ): number | undefined {
    const backoff = this.#backoff(step);
    const maxRetries = Math.max(this.#maxRetries(step), Number(isUndoing));
    const delayMs = this.#nextDelayMs(error, 0, { maxRetries, backoff });
    if (delayMs === undefined) return undefined;
    return outageDelayMs({ retryAfterMs: Math.max(delayMs, MIN_BACKOFF_MS) }, sinceMs, backoff);
  }

  #maxRetries(step?: RetrySettings): number {
    return step?.maxRetries ?? this.job.maxRetries ?? this.definition.maxRetries ?? this.settings.maxRetries;
  }

  #failuresBefore(step?: FailedStep): number {
    return step?.failures ?? (this.#hasAdvanced ? 0 : this.job.failures);
  }

  #attemptKey(step?: FailedStep): string {
    return `${this.#failuresBefore(step)} ${step?.name ?? ''}`;
  }

  #deadlineOf(step?: FailedStep): Deadline | undefined {
    return step?.isCompensation || step?.maxRetries !== undefined ? undefined : this.deadline;
  }

  /** Works like `#nextDelayMs`, but also ends the default retries of a scheduled job at its deadline. */
  #retryDelayMs(error: unknown, step?: FailedStep): number | undefined {
    let delayMs = this.#nextDelayMs(error, this.#failuresBefore(step), step);
    // The delay of the forecast is kept, because a new jitter could fall on the other side of a deadline.
    if (delayMs !== undefined && this.policy.constructor === DefaultRetryPolicy)
      delayMs = this.#forecasts?.get(this.#attemptKey(step))?.delayMs ?? delayMs;
    // The handler may have caught a capped step, and failed for another reason.
    if (describeError(error).code !== 'STEP_FAILED') this.#isCapped = false;
    const deadline = this.#deadlineOf(step);
    if (delayMs === undefined || !deadline) return delayMs;
    this.#isCapped = !deadline.allows(delayMs);
    return this.#isCapped ? undefined : delayMs;
  }

  #finalError(text: string): string {
    if (!this.#isCapped) return text;
    return `${cleanText(text, this.settings.limits.errorBytes - RETRIES_CAPPED.length - 1)}\n${RETRIES_CAPPED}`;
  }

  #nextDelayMs(error: unknown, failuresBefore: number, step?: RetrySettings): number | undefined {
    if (NEVER_RETRIED_CODES.has(describeError(error).code ?? '')) return undefined;
    const failure: FailedExecution = {
      name: this.job.name,
      error,
      failures: failuresBefore + 1,
      maxRetries: this.#maxRetries(step),
      backoff: this.#backoff(step),
    };
    try {
      const delayMs: unknown = this.policy.nextDelayMs(failure);
      if (delayMs === undefined) return undefined;
      if (typeof delayMs === 'number' && delayMs >= 0 && delayMs <= MAX_DURATION_MS)
        return Math.round(delayMs);
      const problem = `returned ${redactSecrets(showValue(delayMs))}, which is not a valid delay in milliseconds`;
      this.log.warn('RETRY_POLICY_FAILED', { problem });
    } catch (fault) {
      this.log.warn('RETRY_POLICY_FAILED', { problem: 'threw an error', headline: redactedHeadline(fault) });
    }
    return FALLBACK_POLICY.nextDelayMs(failure);
  }

  #claim(): Pick<Settlement, 'id' | 'claimSeq' | 'advanced'> {
    const { id, claimSeq } = this.job;
    return this.#hasAdvanced ? { id, claimSeq, advanced: true } : { id, claimSeq };
  }
}

/**
 * Returns the outcome that users see, which differs from the stored outcome in three cases. `waited` (the job was
 * suspended) is stored as a snooze. `canceled` (the handler called `ctx.cancel`) and `undone` (a canceled job finished
 * its compensations) are stored as failures.
 */
export function outcomeOf({
  outcome,
  steps,
  byHandler,
}: Settlement): Settlement['outcome'] | 'waited' | 'canceled' | 'undone' {
  if (byHandler) return 'canceled';
  if (steps === 'waits') return 'waited';
  return steps === 'canceled' ? 'undone' : outcome;
}

/** Never throws, because the result can be any value, such as a revoked proxy. */
const warnOfUnawaitedItems = neverThrowing((result: unknown, log: ExecutionLog) => {
  if (Array.isArray(result) && result.some((item) => hasMethod(item, 'then')))
    log.warn('PROMISES_NOT_AWAITED');
});

/** Logs what happens to a job after its failure has been recorded. `failures` includes this failure. */
export function logFailure(
  job: LoggedJob,
  { error = '', delayMs, steps }: Settlement,
  outcome: string,
  failures: number,
  logger: EngineLogger,
): void {
  const log = new ExecutionLog(job, logger);
  const first = failedStepPrefix(error) + redactErrorText(error.split('\n', 1).join()).slice(0, 500);
  const cause = `Failure ${failures}: ${first}`;
  if (steps === 'final')
    log.warn('JOB_FAILED', { outcome: 'was moved to the dead letter', cause: `Cause: ${first}` });
  else if (outcome === 'failed')
    log.warn('JOB_FAILED', { outcome: 'failed permanently and was moved to the dead letter', cause });
  else if (outcome === 'undoing')
    log.warn('JOB_FAILED', {
      outcome: 'failed permanently, and ends after any compensations have run',
      cause,
    });
  else if (outcome === 'retried') log.debug(`The job will be retried in ${delayMs} ms. ${cause}`);
}

export type LoggedJob = Pick<ClaimedJob, 'id' | 'name'> &
  Partial<Pick<ClaimedJob, 'executions' | 'metadata'>> & { readonly tenant?: string | undefined };

/** Calls `write`, and adds the job's id, name, execution and tenant to the lines of structured loggers. Never throws. */
export const logAbout = neverThrowing((job: LoggedJob, write: () => void): void => {
  const fields = { jobId: job.id, jobName: job.name, execution: job.executions };
  withLogFields(withTenant(fields, job.tenant ?? tenantOf(job.metadata)), write);
});

/** Logs the worker's own lines about one execution. Each line starts with the job's name and id. */
export class ExecutionLog implements StepsLog {
  constructor(
    private readonly job: LoggedJob,
    readonly logger: EngineLogger,
  ) {}

  error(line: string, stack?: string): void {
    this.#write('error', line, stack);
  }

  warn<Code extends RatchetWarningCode>(code: Code, ...details: Details<Code, 'jobName'>): void {
    const logger = this.logger.writingTo({ warn: (line) => this.#write('warn', line) });
    logger.forJob(this.job.name).warn(code, ...details);
  }

  debug(line: string): void {
    this.#write('debug', line);
  }

  #write(level: keyof LineLogger, line: string, stack?: string): void {
    const { job } = this;
    const { lines } = this.logger.named('RatchetExecutor');
    logAbout(job, () => lines[level](`Job "${job.name}" (${job.id}): ${line}`, stack));
  }
}
