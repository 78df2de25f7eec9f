/** From what a handler returned or threw to the settlement that is recorded, and the log lines about it. */
import { describeError, errorText } from '../../errors/describe-error.js';
import { cleanText, showValue } from '../../errors/wording.js';
import { MAX_DURATION_MS } from '../../support/input/values.js';
import type { ResolvedBackoff } from '../../jobs/backoff.js';
import type { JobDefinition } from '../../jobs/job-definition.js';
import { hasRetryAfter, type Outage, outageDelayMs, outageOf, UNTIMED_OUTAGE } from '../../jobs/outage.js';
import { encodeResult } from '../../jobs/payload-codec.js';
import {
  DefaultRetryPolicy,
  type FailedExecution,
  isUnrecoverable,
  type RetryPolicy,
} from '../../jobs/retry-policy.js';
import { type LineLogger, loggerOf } from '../../support/logging/line-logger.js';
import { redactedHeadline, redactErrorText } from '../../support/logging/redact-error.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { ClaimedJob, Settlement } from '../../store/exchange.js';
import type { ReplayEnd } from '../steps/replay.js';
import type { Step } from '../steps/step.js';

export type ExecutionSettings = Pick<
  WorkerSettings,
  'maxRetries' | 'backoff' | 'timeoutMs' | 'limits' | 'keepLogs' | 'permitGraceMs'
>;

/** They come from a record or from the code, so each replay would throw them again. */
const ALWAYS_AGAIN = new Set([
  'STEP_FAILED',
  'BATCH_FAILED',
  'INVALID_STEP',
  'STEPS_UNSUPPORTED',
  'STEPS_TOO_LARGE',
]);

/** Of a step, where it says something else than its job. */
type RetrySettings = Pick<Step, 'maxRetries' | 'backoff'>;

const FALLBACK_POLICY = new DefaultRetryPolicy();

/**
 * Makes settlements of what a handler did. No I/O; never throws, whatever was returned or thrown. The job's own setting counts
 * first, then that of the handler's definition, then the module's.
 */
export class SettlementMaker {
  /** A step was recorded: the failures before it count no more. */
  hasAdvanced = false;
  /** What the handler last passed to `hold` that was not a time. */
  #unreadable: { readonly retryAfter: unknown } | undefined;

  constructor(
    private readonly job: ClaimedJob,
    private readonly definition: JobDefinition,
    private readonly settings: ExecutionSettings,
    private readonly policy: RetryPolicy,
    private readonly log: ExecutionLog,
  ) {}

  succeeded(value: unknown): Settlement {
    const drop = this.definition.history === 'drop';
    const result = drop ? undefined : encodeResult(value, this.settings.limits.resultBytes);
    if (result?.replaced !== undefined)
      this.log.warn(`the result is ${redactSecrets(result.replaced)} and is not kept`);
    const { id, claimSeq } = this.job;
    const outcome = 'succeeded';
    if (result) return { id, claimSeq, outcome, result: result.text };
    return drop ? { id, claimSeq, outcome, drop } : { id, claimSeq, outcome };
  }

  snoozed(delayMs: number): Settlement {
    return { ...this.#claim(), outcome: 'snoozed', delayMs };
  }

  /** Given back as it was, due when it was. */
  released(cause: unknown): Settlement {
    return { ...this.#claim(), outcome: 'released', error: this.errorOf(cause) };
  }

  /** As {@link SettlementMaker.failed}; but an error that says that a service is down snoozes the job, for a day in a row at most. */
  threw(error: unknown, nowMs: number): Settlement {
    const outage = this.#outageOf(error, nowMs);
    if (!outage) return this.failed(error);
    const delayMs = outageDelayMs(outage, this.job.outageMs ?? 0, this.#backoff());
    if (delayMs === undefined) return { ...this.failed(error), outage: true };
    return { ...this.snoozed(delayMs), error: this.errorOf(error), outage: true };
  }

  failed(error: unknown): Settlement {
    const text = this.errorOf(error);
    const delayMs = this.#nextDelayMs(error, this.hasAdvanced ? 0 : this.job.failures);
    return delayMs === undefined
      ? { ...this.#claim(), outcome: 'failed', error: text }
      : { ...this.#claim(), outcome: 'retried', error: text, delayMs };
  }

  /** What follows an attempt of a step that threw, by the same rules. Without a delay: nothing. */
  stepDelay(
    error: unknown,
    step: RetrySettings & { readonly failures: number; readonly outageMs: number },
  ): { readonly delayMs: number | undefined; readonly isCharged: boolean; readonly isOutage: boolean } {
    const outage = this.#outageOf(error, Date.now());
    const delayMs = outage && outageDelayMs(outage, step.outageMs, this.#backoff(step));
    if (delayMs !== undefined) return { delayMs, isCharged: false, isOutage: true };
    return {
      delayMs: this.#nextDelayMs(error, step.failures, step),
      isCharged: true,
      isOutage: outage !== undefined,
    };
  }

  /**
   * How long to hold a limit for a `Retry-After` that is not a time. By holding, the handler has said that its service wants a pause. So
   * if its next error has the same `retryAfter`, that error snoozes too, where it would otherwise use a retry.
   */
  backoffInsteadOf(retryAfter: unknown): number {
    this.#unreadable = { retryAfter };
    return outageDelayMs(UNTIMED_OUTAGE, this.job.outageMs ?? 0, this.#backoff()) ?? 0;
  }

  /** Snoozed by the engine, as a part of an outage. */
  snoozedFor(why: string, delayMs: number): Settlement {
    return { ...this.snoozed(delayMs), error: cleanText(why, this.settings.limits.errorBytes), outage: true };
  }

  releasedFor(why: string): Settlement {
    return { ...this.#claim(), outcome: 'released', error: `${why}; job released` };
  }

  /** Of an execution whose handler was left. For `lost` and `outage`, see setbacks.ts. */
  left(end: Exclude<Extract<ReplayEnd, { left: string }>, { left: 'lost' | 'outage' }>): Settlement {
    switch (end.left) {
      case 'waiting':
        return { ...this.snoozed(0), steps: 'waits' };
      case 'released':
        return this.releasedFor(end.why);
      case 'canceled':
        return { ...this.#claim(), outcome: 'failed', steps: 'canceled' };
      case 'failed':
        return {
          ...this.#claim(),
          outcome: 'failed',
          error: cleanText(end.text, this.settings.limits.errorBytes),
          steps: 'final',
        };
    }
  }

  /** The text to store for an error. */
  errorOf(error: unknown): string {
    return cleanText(errorText(error), this.settings.limits.errorBytes);
  }

  #outageOf(error: unknown, nowMs: number): Outage | undefined {
    const held = this.#unreadable;
    this.#unreadable = undefined;
    if (isUnrecoverable(error)) return undefined;
    return (
      outageOf(error, nowMs) ?? (held && hasRetryAfter(error, held.retryAfter) ? UNTIMED_OUTAGE : undefined)
    );
  }

  #backoff(step?: RetrySettings): ResolvedBackoff {
    return step?.backoff ?? this.job.backoff ?? this.definition.backoff ?? this.settings.backoff;
  }

  #nextDelayMs(error: unknown, failuresBefore: number, step?: RetrySettings): number | undefined {
    if (ALWAYS_AGAIN.has(describeError(error).code ?? '')) return undefined;
    const { job, definition, settings } = this;
    const failure: FailedExecution = {
      name: job.name,
      error,
      failures: failuresBefore + 1,
      maxRetries: step?.maxRetries ?? job.maxRetries ?? definition.maxRetries ?? settings.maxRetries,
      backoff: this.#backoff(step),
    };
    try {
      const delayMs: unknown = this.policy.nextDelayMs(failure);
      if (delayMs === undefined) return undefined;
      if (typeof delayMs === 'number' && delayMs >= 0 && delayMs <= MAX_DURATION_MS)
        return Math.round(delayMs);
      this.log.warn(
        `the RetryPolicy answered ${redactSecrets(showValue(delayMs))}, which is no delay in milliseconds; the default one decides`,
      );
    } catch (fault) {
      this.log.warn(`the RetryPolicy threw (${redactedHeadline(fault)}); the default one decides`);
    }
    return FALLBACK_POLICY.nextDelayMs(failure);
  }

  #claim(): Pick<Settlement, 'id' | 'claimSeq' | 'advanced'> {
    const { id, claimSeq } = this.job;
    return this.hasAdvanced ? { id, claimSeq, advanced: true } : { id, claimSeq };
  }
}

/** As people see it. To a store a wait is a kind of snooze, and the end of a cancel's undo a kind of failure. */
export function outcomeOf({ outcome, steps }: Settlement): Settlement['outcome'] | 'waited' | 'undone' {
  if (steps === 'waits') return 'waited';
  return steps === 'canceled' ? 'undone' : outcome;
}

/** Says what became of a failure that is recorded. `failures` includes it. */
export function logFailure(
  job: Pick<ClaimedJob, 'id' | 'name'>,
  { error = '', delayMs, steps }: Settlement,
  outcome: string,
  failures: number,
): void {
  const log = new ExecutionLog(job);
  const first = redactErrorText(error.split('\n', 1).join()).slice(0, 500);
  const which = `failure ${failures}, ${first}`;
  if (steps === 'final') log.warn(`it is in the dead letter now (${first})`);
  else if (outcome === 'failed') log.warn(`failed for good (${which}); it is in the dead letter`);
  else if (outcome === 'undoing') log.warn(`failed for good (${which}); its steps are undone now`);
  else if (outcome === 'retried') log.debug(`is tried again in ${delayMs} ms (${which})`);
}

/** The worker's lines about one execution. */
export class ExecutionLog {
  static readonly #logger = loggerOf('RatchetExecutor');

  constructor(private readonly job: Pick<ClaimedJob, 'id' | 'name'>) {}

  error(line: string, stack?: string): void {
    this.#say('error', line, stack);
  }

  warn(line: string): void {
    this.#say('warn', line);
  }

  debug(line: string): void {
    this.#say('debug', line);
  }

  #say(level: keyof LineLogger, line: string, stack?: string): void {
    ExecutionLog.#logger[level](`${this.job.name} (${this.job.id}): ${line}`, stack);
  }
}
