/**
 * Turns the result or error of a handler into a settlement, which is the outcome that the store records. `Execution` and
 * the code for steps call this. For a failure, this file only gathers the facts and reports the result, because
 * `verdictOn` alone decides about retries. The file also has the logger for lines about one execution.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError, errorHeadline, errorText, propertyOf } from '../../errors/describe-error.js';
import { isKeyUnavailable } from '../../errors/encryption-error.js';
import { extrasOf, tenantOf, withTenant } from '../../jobs/values/job-extras.js';
import { failedStepPrefix, HELD_PREFIX, heldText, type StepsChange } from '../../errors/step-errors.js';
import { cleanText, showValue } from '../../errors/wording.js';
import { redactErrorText } from '../../errors/secret-text.js';
import { MAX_DURATION_MS } from '../../support/input/values.js';
import type { RatchetWarningCode } from '../../support/warnings/catalogue.js';
import type { ResolvedBackoff } from '../../jobs/definition/backoff.js';
import { cancelText, replacedText } from '../../jobs/values/cancel-reason.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import {
  DATABASE_FAULT,
  hasRetryAfter,
  KEY_FAULT,
  outageDelayMs,
  outageOf,
  UNTIMED_OUTAGE,
} from '../../jobs/rules/outage.js';
import { isAtMostOnce } from '../../jobs/rules/features.js';
import { encodeResult } from '../../jobs/values/result-codec.js';
import { RETRIES_CAPPED } from '../../jobs/definition/recurrence.js';
import {
  DefaultRetryPolicy,
  type FailedExecution,
  isUnrecoverable,
  type RetryPolicy,
} from '../../jobs/definition/retry-policy.js';
import {
  type Cause,
  type Facts,
  mayRepeat,
  type Trouble,
  type Verdict,
  verdictOn,
} from '../../jobs/rules/verdict.js';
import { at } from '../../support/input/shapes.js';
import { type LineLogger, neverThrowing } from '../../support/logging/line-logger.js';
import type { Details, EngineLogger } from '../../support/logging/engine-logger.js';
import { withLogFields } from '../../support/logging/log-fields.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import { roundedDuration } from '../../store/findings/words.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { realTime, wallClockMs } from '../../support/timing/clock.js';
import type { BreakerWatch } from '../limits/breakers.js';
import type { HandlerEnd, ReplayEnd } from '../steps/replay.js';
import { continuedResult } from '../../jobs/values/continuation.js';
import { Continuation } from '../steps/continuation.js';
import type { FailedStep, StepsLog, StepsOutcome } from '../steps/step.js';
import { StreamUnconfirmed } from '../streams/stream-writer.js';
import { troubleIn } from '../steps/trouble.js';
import type { HeldWorkflows } from './held-workflows.js';
import { MarkUnconfirmed } from './once-guard.js';
import type { CostReports } from './cost-reports.js';
import type { Streaks } from './streaks.js';
import { PinsNotStored } from '../../store/jobs/payload-decoder.js';

export type ExecutionSettings = Pick<
  WorkerSettings,
  | 'maxRetries'
  | 'maxCrashRedeliveries'
  | 'backoff'
  | 'timeoutMs'
  | 'limits'
  | 'keepLogs'
  | 'permitGraceMs'
  | 'context'
  | 'onError'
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
  'INVALID_STREAM_VALUE',
  'STREAM_TOO_LARGE',
  'INVALID_COST',
  'JOB_EXPIRED',
  'OWN_BUSINESS_KEY',
  'OUTCOME_UNKNOWN',
  'VALUE_NOT_STORED',
  'RESULT_NOT_KEPT',
  'RESULT_OF_DROPPED_JOB',
]);
const CALL_CODES = ['JOB_FAILED', 'JOB_CANCELED'];

/** The texts of these errors blame the handler, so an outage is described by their causes. */
const BLAMES_HANDLER: readonly unknown[] = ['TRANSACTION_BROKEN', 'TRANSACTION_CUT_OFF'];
const UNCONFIRMED = 'the node could not confirm its claim on the job or its last write';

/** The parts of the node that all of its executions share. */
export interface OutcomeParts {
  readonly settings: ExecutionSettings;
  readonly retryPolicy: RetryPolicy;
  /** True in the test kit, where a job whose steps have changed fails at once instead of being held. */
  readonly failsOnChangedSteps?: true;
  readonly lostClaims: Streaks;
  readonly heldWorkflows: Pick<HeldWorkflows, 'add'>;
}

interface Deadline {
  readonly leftMs: number;
  read(): Promise<void>;
  noteForecast(): void;
  noteVerdict(isSkipped: boolean): void;
}

/** How often an execution asks whether its breaker has closed, while the breaker holds the retry of a step. */
const BREAKER_POLL_MS = 1_000;
/** The time that parallel steps get to end, on top of the breaker's hold, before a held retry starts anyway. */
const PARALLEL_STEPS_MS = 5_000;

const FALLBACK_POLICY = new DefaultRetryPolicy();
const PLACEHOLDER = 'This placeholder asks the RetryPolicy for ctx.isLastAttempt. Nothing has failed.';

/**
 * Builds the settlements of one execution. This class never throws, regardless of what the handler returned or threw.
 * A setting is taken from the job first, then from the job's definition, and then from the module.
 */
export class SettlementMaker implements StepsOutcome {
  /**
   * True once this execution has saved a step. The job has then made progress, so its earlier failures no longer count
   * against its retries.
   */
  #hasAdvanced = false;
  /** True if another execution would repeat work of the handler. */
  #hasStarted = false;
  /** `ended` means that a step has used a retry for an error of its own, so that later trouble does not continue an outage. */
  #outage: 'unexcused' | 'ended' | undefined;
  /** True if the deadline of a scheduled job has refused the last retry that it was asked about. */
  #isCapped = false;
  /** The last value that the handler passed to `hold` and that could not be read as a time. */
  #unreadable: { readonly retryAfter: unknown } | undefined;
  /** Set while an open breaker or a budget holds a retry that is due. The times are monotonic. */
  #heldRetry: { readonly untilMs: number; askAtMs: number } | undefined;
  /** How often this execution has retried a step although that retry was held. */
  #forcedRetries = 0;
  /** The policy's answers for `ctx.isLastAttempt`, by the counts and the name of the step. */
  #forecasts: Map<string, number | undefined> | undefined;
  /** The delay that was decided when the job failed. `Infinity` means that the job is not retried. */
  #decidedMs: number | undefined;

  constructor(
    private readonly parts: OutcomeParts,
    readonly job: ClaimedJob,
    private readonly definition: JobDefinition,
    readonly log: ExecutionLog,
    /** Is notified of each failure, if the app has hooks. */
    private readonly hooks?: { jobFailed(error: unknown, willRetry: boolean): void },
    /** Is notified of each failed attempt of the job or a step, if a limit of the job has a circuit breaker. */
    private readonly breakers?: BreakerWatch,
    /** Set for a scheduled job with default retries. */
    private readonly deadline?: Deadline,
    readonly costs?: CostReports,
  ) {}

  get maxRetries(): number {
    return this.#maxRetries();
  }

  /**
   * Returns the delay that a plain error would get now, or `Infinity` if it would not be retried. After a failure, this
   * is the real delay. Unlike `failed` and `stepFailed`, this notifies no breaker and no hook.
   */
  forecastDelayMs(step?: FailedStep, areStepsFailing = false): number {
    if (this.#decidedMs !== undefined) return this.#decidedMs;
    if (areStepsFailing && !step) return Infinity;
    this.#deadlineOf(step)?.noteForecast();
    const facts = this.#facts(step, this.hasBreaker && this.job.isTrial, this.#policy(undefined, step));
    return verdictOn({ kind: 'error' }, facts).delayMs ?? Infinity;
  }

  setStarted(hasStarted: boolean): void {
    this.#hasStarted = hasStarted;
  }

  markAdvanced(): void {
    this.#hasAdvanced = true;
  }

  stepStarted(name: string): void {
    this.breakers?.startedStep(name);
  }

  stepSucceeded(name: string, isRetry: boolean): void {
    this.breakers?.ranStep(name, isRetry);
  }

  succeeded(value: unknown): Settlement {
    if (value instanceof Continuation)
      return { ...this.succeeded(continuedResult(value.successor.job.id)), successor: value.successor };
    const drop = this.definition.history === 'drop' && !extrasOf(this.job.metadata)?.isCalled;
    const result = drop ? undefined : encodeResult(value, this.parts.settings.limits.resultBytes);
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

  get hasBreaker(): boolean {
    return this.breakers !== undefined;
  }

  /** Returns the settlement for an error that the handler has thrown. */
  threw(error: unknown, nowMs: number): Settlement {
    if (error instanceof MarkUnconfirmed || error instanceof StreamUnconfirmed) return this.lostClaim();
    if (error instanceof PinsNotStored) {
      if (error.cause === undefined) return this.lostClaim();
      return this.troubled('the generated values of the payload could not be stored', error.cause);
    }
    const trouble = troubleIn(error);
    if (trouble) return this.troubled('the database failed a call of the handler', error, trouble);
    return this.failed(error, this.#causeOf(error, nowMs));
  }

  /** Returns the settlement for an error or a timeout. */
  failed(error: unknown, cause: Cause = plainCauseOf(error)): Settlement {
    return this.#settle(error, cause, this.breakers?.failed(error) === true && this.job.isTrial === true);
  }

  /** Works like `failed` for the timeout of an undo, which is also excused if the breaker has opened while it ran. */
  async undoTimedOut(timeout: Error): Promise<Settlement> {
    const isBreakerOpen = this.breakers?.failed(timeout) === true && (await this.breakers.isOpen());
    return this.#settle(timeout, { kind: 'timeout' }, isBreakerOpen, true);
  }

  /**
   * Returns the settlement for an execution that could not continue because of the database or the app's database client.
   * If the job is postponed, the reason is logged.
   *
   * @param what - A clause that says what failed, such as "the job's transaction could not be started".
   */
  troubled(what: string, error: unknown, trouble: Trouble = { kind: 'databaseDown' }): Settlement {
    const shown = BLAMES_HANDLER.includes(describeError(error).code) ? (at(error, 'cause') ?? error) : error;
    return this.#postpone(trouble, error, `${what}: ${describeError(shown).message}`);
  }

  /**
   * Returns the settlement for an execution whose claim seems to be lost, or whose commit has an unknown result. The claim
   * may in fact still be valid, for example if an outdated server answered after a database failover. So the job is
   * released, which has no effect if the claim really is lost. If this happens twice or more in a row, the job's next
   * run is delayed. An execution that has saved a step starts the count again.
   */
  lostClaim(): Settlement {
    const { lostClaims } = this.parts;
    if (this.#hasAdvanced) lostClaims.forget(this.job.id);
    const trouble = lostClaims.add(this.job.id, 'unconfirmed');
    if (this.excuse(trouble)?.delayMs === 0) {
      this.log.warn('CLAIM_UNCONFIRMED', { reason: UNCONFIRMED });
      return this.releasedFor(UNCONFIRMED);
    }
    const advice = "Check that all of the app's connections lead to the primary database.";
    const why =
      trouble.count > 1 ? `${UNCONFIRMED}, ${trouble.count} times in a row. ${advice}` : UNCONFIRMED;
    return this.#postpone(trouble, new Error(why), why);
  }

  /** Returns the verdict if the trouble uses no retry. This asks neither the retry policy nor a breaker. */
  excuse(trouble: Trouble, step?: FailedStep): Verdict | undefined {
    const facts = this.#facts(step);
    const verdict = verdictOn(trouble, facts);
    if (!mayRepeat(trouble, facts)) this.log.warn('JOB_NOT_POSTPONED');
    if (verdict.usesRetry) this.#outage = 'unexcused';
    return verdict.usesRetry ? undefined : verdict;
  }

  /** A hold is stored as an ordinary snooze in an outage. So the outage's clock gives the delay, and ends the hold after a day. */
  holdDelayMs(): number | undefined {
    if (this.parts.failsOnChangedSteps) return undefined;
    const outageMs = this.#isInOtherOutage ? 0 : (this.job.outageMs ?? 0);
    return verdictOn({ kind: 'changedSteps' }, { ...this.#facts(), outageMs }).delayMs;
  }

  /** Decides how to retry a step that threw, by the same rules as for a job. */
  async stepFailed(error: unknown, step: FailedStep): Promise<Verdict & { isBreakerOpen: boolean }> {
    const { breakers } = this;
    const cause = this.#causeOf(error, wallClockMs());
    // A failed compensation leaves the job half undone, so it is also excused if the breaker has opened while it ran.
    const isBreakerOpen =
      breakers?.failed(error, step.name) === true &&
      (step.isCompensation || this.#forcedRetries > 0 ? await breakers.isOpen() : this.job.isTrial === true);
    if (this.deadline) await this.deadline.read();
    const facts = this.#facts(step, isBreakerOpen, this.#policy({ error }, step));
    const verdict = this.#judge(error, cause, facts, step);
    if (verdict.usesRetry) this.#outage = this.#outage === 'unexcused' ? undefined : 'ended';
    return { ...verdict, isBreakerOpen };
  }

  /**
   * An open breaker or a rate with a cost holds the retry, so that the job is suspended when its parallel steps end. But those steps may be
   * waiting for the retry's result, and would then never end. So the retry is only held for a time, which doubles.
   */
  async mayRetryInPlace(): Promise<boolean> {
    const { breakers } = this;
    const nowMs = realTime.monotonicMs();
    const patienceMs = ((breakers?.holdMs ?? 0) + PARALLEL_STEPS_MS) * 2 ** this.#forcedRetries;
    const held = (this.#heldRetry ??= { untilMs: nowMs + patienceMs, askAtMs: nowMs });
    if (nowMs < held.askAtMs) return false;
    held.askAtMs = nowMs + BREAKER_POLL_MS;
    if (this.costs || (await breakers?.isOpen())) {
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

  releasedFor(why: string): Settlement {
    return { ...this.#claim(), outcome: 'released', error: `The job was released, because ${why}.` };
  }

  /**
   * Returns the settlement for a job with steps whose execution ends before the handler has finished, for example to
   * sleep or to wait for a signal. `lostClaim` and `troubled` handle the cases `lost` and `outage`.
   */
  left(end: Exclude<Extract<ReplayEnd, { left: string }>, { left: 'lost' | 'outage' }>): Settlement {
    switch (end.left) {
      case 'waiting':
        return {
          ...this.snoozed(0),
          steps: 'waits',
          ...(this.costs && { carried: this.costs.carry(end.isForRetry) }),
        };
      case 'released':
        return this.releasedFor(end.why);
      case 'held':
        return this.#hold(end.change, end.delayMs);
      case 'canceling':
        return this.canceled(end.reason);
      case 'canceled':
        return {
          ...this.#claim(),
          outcome: 'failed',
          steps: 'canceled',
          ...(end.supersededBy !== undefined && { error: replacedText(end.supersededBy) }),
          ...(end.reason !== undefined && { error: this.#clean(cancelText(end.reason)) }),
        };
      case 'failed':
        if ('cause' in end) this.failed(end.cause, { kind: 'permanent' });
        // The text may quote the error that started an undo, and 0.4.0 stored that error with its secrets.
        return {
          ...this.#claim(),
          outcome: 'failed',
          error: this.#finalError(redactErrorText(end.text)),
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
    const error = 'error' in end ? end.error : ratchetError('CLAIM_LOST', jobId, claimSeq);
    return { jobId, claimSeq, outcome: 'failed', error: this.errorOf(error) };
  }

  /** Returns the string to store for an error, truncated to `limits.errorBytes`. */
  errorOf(error: unknown): string {
    return this.#clean(errorText(error));
  }

  /** True if the store's clock for outages is running for something other than changed steps. */
  get #isInOtherOutage(): boolean {
    return this.job.outageMs !== undefined && !this.job.lastError?.startsWith(HELD_PREFIX);
  }

  #hold(change: StepsChange, delayMs: number): Settlement {
    // A plain snooze resets the store's clock, so that the hold that follows gets its whole day.
    if (this.#isInOtherOutage) return this.snoozed(0);
    const { id: jobId, name } = this.job;
    const error = this.#clean(heldText(change));
    this.parts.heldWorkflows.add({ name, step: change.step, jobId }, delayMs);
    this.log.warn('JOB_HELD', { delay: roundedDuration(delayMs), cause: error.slice(HELD_PREFIX.length) });
    return { ...this.snoozed(delayMs), error, outage: true, isHeld: true };
  }

  #postpone(trouble: Trouble, error: unknown, why: string): Settlement {
    const isKeyFault = isKeyUnavailable(error);
    const delayMs = this.excuse(isKeyFault ? { kind: 'missingKey' } : trouble)?.delayMs;
    // A claim that is in doubt says nothing about the service behind a breaker.
    const fail = (): Settlement =>
      trouble.kind === 'unconfirmed' ? this.#settle(error, trouble, false) : this.failed(error, trouble);
    const settlement = delayMs === undefined ? fail() : this.snoozed(delayMs);
    // `KeyRing` logs the cause of a missing key.
    if (isKeyFault)
      return {
        ...settlement,
        error: this.#clean(KEY_FAULT + describeError(error).message),
        outage: true,
        isKeyFault,
      };
    if (delayMs === undefined) return settlement;
    this.log.warn('JOB_POSTPONED', { seconds: delayMs / 1_000, error: why });
    return { ...settlement, error: this.#clean(DATABASE_FAULT + why), outage: true };
  }

  #settle(error: unknown, cause: Cause, isBreakerOpen: boolean, isUndoing = false): Settlement {
    const facts = this.#facts(undefined, isBreakerOpen, this.#policy({ error }));
    const subject = isUndoing ? 'compensation' : 'job';
    const { delayMs, usesRetry, reason, isOutage } = this.#judge(error, cause, { ...facts, subject });
    if (reason !== 'retryAfter') {
      this.#decidedMs = delayMs ?? Infinity;
      this.hooks?.jobFailed(error, delayMs !== undefined);
    }
    const failure = { ...this.#claim(), error: this.errorOf(error) };
    if (delayMs === undefined)
      return { ...failure, outcome: 'failed', error: this.#finalError(failure.error) };
    const outcome = usesRetry ? 'retried' : 'snoozed';
    return { ...failure, outcome, delayMs, ...(isOutage && { outage: true }) };
  }

  /** Returns the verdict on a real failure, and notes whether the deadline of a scheduled job has refused the retry. */
  #judge(error: unknown, cause: Cause, facts: Facts, step?: FailedStep): Verdict {
    const verdict = verdictOn(cause, facts);
    // The error of a capped step keeps that mark. But the handler may have caught it, and failed for another reason.
    if (!verdict.usesRetry || describeError(error).code === 'STEP_FAILED') return verdict;
    this.#isCapped = verdict.reason === 'deadline';
    this.#deadlineOf(step)?.noteVerdict(this.#isCapped);
    return verdict;
  }

  #facts(step?: FailedStep, isBreakerOpen = false, policy: Facts['policy'] = () => undefined): Facts {
    const { job } = this;
    return {
      subject: !step ? 'job' : step.isCompensation ? 'compensation' : 'step',
      failures: step?.failures ?? (this.#hasAdvanced ? 0 : job.failures),
      maxRetries: this.#maxRetries(step),
      handlerRetries: this.#hasStarted ? this.#maxRetries() : undefined,
      maxCrashRedeliveries: this.parts.settings.maxCrashRedeliveries,
      hasHadOnlyRun: this.#isAtMostOnce(step) && (step !== undefined || this.#hasStarted),
      backoff: this.#backoff(step),
      policy,
      outageMs: (step ?? job).outageMs ?? 0,
      postponedMs: this.#hasAdvanced || this.#outage === 'ended' ? undefined : job.outageMs,
      isBreakerOpen,
      deadlineMs: this.#deadlineOf(step)?.leftMs ?? Infinity,
    };
  }

  #causeOf(error: unknown, nowMs: number): Cause {
    const held = this.#unreadable;
    this.#unreadable = undefined;
    const isHeld = held && hasRetryAfter(error, held.retryAfter);
    const outage = !isUnrecoverable(error) && (outageOf(error, nowMs) ?? (isHeld && UNTIMED_OUTAGE));
    return outage ? { kind: 'retryAfter', outage } : plainCauseOf(error);
  }

  #backoff(step?: FailedStep): ResolvedBackoff {
    return step?.backoff ?? this.job.backoff ?? this.definition.backoff ?? this.parts.settings.backoff;
  }

  #isAtMostOnce(step?: FailedStep): boolean {
    return step ? step.atMostOnce : isAtMostOnce(this.job, this.definition);
  }

  #maxRetries(step?: FailedStep): number {
    if (this.#isAtMostOnce(step)) return 0;
    return (
      step?.maxRetries ?? this.job.maxRetries ?? this.definition.maxRetries ?? this.parts.settings.maxRetries
    );
  }

  #deadlineOf(step?: FailedStep): Deadline | undefined {
    return step?.isCompensation || step?.maxRetries !== undefined ? undefined : this.deadline;
  }

  /** Without `thrown`, the returned function makes a forecast, and remembers its answers. */
  #policy(thrown: { readonly error: unknown } | undefined, step?: FailedStep): Facts['policy'] {
    return (failures, maxRetries) => {
      const key = `${failures} ${maxRetries} ${step?.name ?? ''}`;
      const counts = { name: this.job.name, failures, maxRetries, backoff: this.#backoff(step) };
      if (thrown) {
        const delayMs = this.#askPolicy({ ...counts, ...thrown });
        // The delay of the forecast is kept, because a new jitter could fall on the other side of a deadline.
        const keepsForecast =
          delayMs !== undefined && this.parts.retryPolicy.constructor === DefaultRetryPolicy;
        return keepsForecast ? (this.#forecasts?.get(key) ?? delayMs) : delayMs;
      }
      const forecasts = (this.#forecasts ??= new Map<string, number | undefined>());
      if (forecasts.has(key)) return forecasts.get(key);
      // This entry ends the recursion if the policy itself reads `ctx.isLastAttempt`.
      forecasts.set(key, failures <= maxRetries ? 0 : undefined);
      return forecasts.set(key, this.#askPolicy({ ...counts, error: new Error(PLACEHOLDER) })).get(key);
    };
  }

  #askPolicy(failure: FailedExecution): number | undefined {
    try {
      const delayMs: unknown = this.parts.retryPolicy.nextDelayMs(failure);
      if (delayMs === undefined) return undefined;
      if (typeof delayMs === 'number' && delayMs >= 0 && delayMs <= MAX_DURATION_MS)
        return Math.round(delayMs);
      const problem = `returned ${redactSecrets(showValue(delayMs))}, which is not a valid delay in milliseconds`;
      this.log.warn('RETRY_POLICY_FAILED', { problem });
    } catch (fault) {
      this.log.warn('RETRY_POLICY_FAILED', { problem: 'threw an error', headline: errorHeadline(fault) });
    }
    return FALLBACK_POLICY.nextDelayMs(failure);
  }

  #finalError(text: string): string {
    if (!this.#isCapped) return this.#clean(text);
    return `${this.#clean(text, RETRIES_CAPPED.length + 1)}\n${RETRIES_CAPPED}`;
  }

  #clean(text: string, reservedBytes = 0): string {
    return cleanText(text, this.parts.settings.limits.errorBytes - reservedBytes);
  }

  #claim(): Pick<Settlement, 'id' | 'claimSeq' | 'advanced'> {
    const { id, claimSeq } = this.job;
    return this.#hasAdvanced ? { id, claimSeq, advanced: true } : { id, claimSeq };
  }
}

function plainCauseOf(error: unknown): Cause {
  const { code = '' } = describeError(error);
  // The error of a `ctx.call` is recorded, unlike the same error from `result()`.
  if (CALL_CODES.includes(code) && propertyOf(error, 'step') !== undefined) return { kind: 'permanent' };
  if (NEVER_RETRIED_CODES.has(code)) return { kind: 'permanent' };
  return { kind: code === 'JOB_TIMEOUT' || code === 'STEP_TIMEOUT' ? 'timeout' : 'error' };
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

/** Logs what happens to a job after its failure has been recorded. `failures` includes this failure. */
export function logFailure(
  job: LoggedJob,
  { error = '', delayMs, steps }: Settlement,
  outcome: string,
  failures: number,
  logger: EngineLogger,
): void {
  const log = new ExecutionLog(job, logger);
  const first = failedStepPrefix(error) + error.split('\n', 1).join().slice(0, 500);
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
