/**
 * Reports the failures of jobs, and the results of trial jobs, to the circuit breakers of their limits. `Execution`
 * calls this for jobs with limits. The store counts the failures of all nodes, and decides when a breaker opens or
 * closes. A job that succeeds sends nothing, unless it is a trial.
 */
import { RatchetError } from '../../errors/ratchet-error.js';
import { counted, showValue } from '../../errors/wording.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { isUnrecoverable } from '../../jobs/definition/retry-policy.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { roundedDuration } from '../../store/findings/words.js';
import {
  type BreakerChange,
  type BreakerReport,
  declaredBreaker,
  type LimitStore,
} from '../../store/limits/limit-store.js';
import { breakerKeyOf, claimedAtMs } from '../../store/rules/breaker.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import { inOwnContext, realTime } from '../../support/timing/clock.js';
import { LocalSteps } from './local-steps.js';
import { shownKey } from '../../jobs/rules/permits.js';

/** A node warns when this many trials of one job name have succeeded or snoozed in a row without closing their breaker. */
const MAX_EMPTY_TRIALS = 5;

export interface BreakersParts {
  readonly store: Pick<LimitStore, 'reportToBreakers' | 'isBreakerOpen'>;
  readonly events: EngineEvents;
  /** Called after reports were sent, with the changes that they made to breakers. */
  readonly onSent?: (changes: readonly BreakerChange['change'][]) => void;
}

/** Reports the outcome of one execution to its breakers. The methods never throw. */
export interface BreakerWatch {
  /** The longest `hold` of the job's breakers. */
  readonly holdMs: number;
  /**
   * Notes that the handler, or an attempt of one of its steps, has thrown or timed out. Returns true if the error counts
   * as a failure of the service.
   */
  failed(error: unknown, step?: string): boolean;
  /** The error of a handler that an undo replays may be old or new. So it neither counts, nor lets this trial close the breaker. */
  threwInUndo(error: unknown): void;
  startedStep(name: string): void;
  /** Notes that a step or a compensation has run and succeeded. */
  ranStep(name: string, isRetry: boolean): void;
  /** Notes the outcome. An execution that was aborted has none. Nothing is reported after this call. */
  ended(settlement?: Settlement): void;
  /** True for a trial. For any other job, this asks the store whether one of the job's breakers is open now. */
  isOpen(): Promise<boolean>;
}

export class Breakers {
  readonly #logger: EngineLogger;
  readonly #localSteps: LocalSteps;
  readonly #perTenantLimits = new Set<string>();
  #queued: BreakerReport[] = [];
  #sending: Promise<void> | undefined;
  /** The names of the jobs that have failed in a replay without calling `ctx.step`, and so work outside steps. */
  readonly #stepless = new Set<string>();
  /** Counts, by job name, the trials in a row that have succeeded or snoozed, and proved nothing. */
  readonly #emptyTrials = new Map<string, number>();

  constructor(private readonly parts: BreakersParts) {
    this.#logger = parts.events.logger.named('RatchetLimits');
    this.#localSteps = new LocalSteps(this.#logger);
  }

  /**
   * Resolves when all reports have been sent, or is undefined if there are none. Until then, the node must not claim
   * jobs with limits, because a report may open a breaker. The promise never rejects.
   */
  get sending(): Promise<void> | undefined {
    return this.#sending;
  }

  /**
   * Returns undefined if no limit of the job has a breaker.
   *
   * @param replay - Given if earlier executions of the job have recorded steps or waits.
   */
  watch(
    job: ClaimedJob,
    definition: JobDefinition,
    replay?: { hasCalledStep(): boolean },
  ): BreakerWatch | undefined {
    const targets = (definition.limits ?? []).flatMap((limit) => {
      if (limit.perTenant) this.#perTenantLimits.add(limit.name);
      const breaker = declaredBreaker(definition, limit);
      const permit = breaker && job.permits?.find((candidate) => candidate.limit === limit.name);
      return breaker && permit ? [{ limit: limit.name, key: breakerKeyOf(breaker, permit), breaker }] : [];
    });
    if (targets.length === 0) return undefined;

    const claim = { id: job.id, claimSeq: job.claimSeq };
    const claimedAt = new Date(claimedAtMs(job));
    let owesVerdict = job.isTrial === true;
    let hasEnded = false;
    let hasFailed = false;
    let hasRunStep = false;
    const holdMs = Math.max(...targets.map(({ breaker }) => breaker.holdMs));
    /** The steps of a trial that have succeeded, and that may have called the service. */
    const steps: string[] = [];
    /** A timeout names no step, so it counts as a failure of the steps that are running. */
    const running = new Set<string>();
    const execution = { jobName: job.name, breakers: targets, beganMs: realTime.monotonicMs() };
    // A job that waits before its first step may not have called the service. A replay may only repeat recorded results,
    // unless the handler has failed and has no steps. A handler with steps closes the breaker when one of them runs.
    const worksOutsideSteps = (): boolean =>
      !replay || (!replay.hasCalledStep() && (job.failures > 0 || this.#stepless.has(job.name)));
    const showsRecovery = ({ outcome, outage }: Settlement): boolean =>
      !hasFailed &&
      (steps.length > 0 ? outcome !== 'released' && !outage : outcome === 'succeeded' && worksOutsideSteps());
    const report = (verdict: BreakerReport['verdict']): void => {
      owesVerdict = false;
      if (verdict !== 'none' && (this.#emptyTrials.get(job.name) ?? 0) < MAX_EMPTY_TRIALS)
        this.#emptyTrials.delete(job.name);
      for (const target of targets) this.#queued.push({ ...target, claim, claimedAt, verdict });
      this.#sending ??= inOwnContext(() => this.#send());
    };
    return {
      holdMs,
      failed: (error, step) => {
        hasFailed = true;
        const counts = countsAsFailure(error);
        if (counts && replay?.hasCalledStep() === false) this.#stepless.add(job.name);
        if (counts) this.#localSteps.failed(execution, step === undefined ? [...running] : [step]);
        if (step !== undefined) running.delete(step);
        if (counts && !hasEnded) report('failed');
        return counts;
      },
      threwInUndo: (error) => void (hasFailed ||= countsAsFailure(error)),
      startedStep: (name) => void running.add(name),
      ranStep: (name, isRetry) => {
        hasRunStep = true;
        running.delete(name);
        if (owesVerdict && (isRetry || !this.#localSteps.mayBeLocal(job.name, name, holdMs)))
          steps.push(name);
      },
      ended: (settlement) => {
        hasEnded = true;
        if (!owesVerdict) return;
        const hasRecovered = settlement && showsRecovery(settlement);
        const hasSucceeded = settlement?.outcome === 'succeeded';
        const hasSnoozed = settlement?.outcome === 'snoozed' && !settlement.outage;
        if (!hasRecovered && !hasRunStep && (hasSucceeded || hasSnoozed)) this.#noteEmptyTrial(job.name);
        // A job that has run from start to end closes the breaker whatever its steps are.
        if (hasRecovered) this.#localSteps.closed(execution, hasSucceeded && !replay ? [] : steps, holdMs);
        report(hasRecovered ? 'succeeded' : 'none');
      },
      isOpen: async () =>
        job.isTrial === true ||
        (await inOwnContext(() => Promise.all(targets.map((target) => this.#isOpen(target))))).includes(true),
    };
  }

  /** A breaker that cannot be read counts as open, because one more attempt is better than a job that stays half undone. */
  async #isOpen({ limit, key }: Pick<BreakerReport, 'limit' | 'key'>): Promise<boolean> {
    const { store } = this.parts;
    await this.#sending;
    try {
      return await store.isBreakerOpen(limit, key);
    } catch {
      return true;
    }
  }

  #noteEmptyTrial(name: string): void {
    const count = (this.#emptyTrials.get(name) ?? 0) + 1;
    this.#emptyTrials.set(name, count);
    if (count === MAX_EMPTY_TRIALS) this.#logger.warn('TRIALS_WITHOUT_STEP', { count, jobName: name });
  }

  /**
   * Sends the queued reports. A failed request is not repeated, because a repeat could count a failure twice. A breaker
   * then opens one failure later, or lets another trial through.
   */
  async #send(): Promise<void> {
    const { store, onSent } = this.parts;
    const changes: BreakerChange['change'][] = [];
    // Wait for the other jobs that end in this tick, such as the jobs of one chunk.
    await Promise.resolve();
    while (this.#queued.length > 0) {
      const reports = this.#queued;
      this.#queued = [];
      try {
        for (const change of await store.reportToBreakers(reports)) {
          changes.push(change.change);
          this.#announce(change);
        }
      } catch (error) {
        this.#logger.warn('BREAKER_REPORTS_NOT_SAVED', { count: reports.length, error });
      }
    }
    this.#sending = undefined;
    onSent?.(changes);
  }

  #announce({ report: { limit, key, breaker, claim }, change }: BreakerChange): void {
    if (change === 'freed') return;
    const { events } = this.parts;
    const shown = shownKey(key, this.#perTenantLimits.has(limit));
    const owners = Object.entries(shown).map(([kind, value]) => `${kind} ${showValue(value)} of `);
    const subject = `The circuit breaker of ${owners.reverse().join('')}limit ${showValue(limit)}`;
    const event = { limit, ...shown, jobId: claim.id };
    if (change === 'closed') {
      this.#logger.log(
        `${subject} has closed, because the trial job ${claim.id} ran without a failure. Jobs start again.`,
      );
      events.emit('breaker_closed', event);
      return;
    }
    const afterTrial = change === 'reopened';
    const why = afterTrial
      ? `stays open, because the trial job ${claim.id} failed`
      : `has opened after ${counted(breaker.failures, 'failure')} within ${roundedDuration(breaker.windowMs)}`;
    this.#logger.warn('BREAKER_OPEN', { subject, why, hold: roundedDuration(breaker.holdMs) });
    events.emit('breaker_opened', { ...event, forMs: breaker.holdMs, afterTrial });
  }
}

/**
 * True if the error suggests that the service behind the limit is failing. An unrecoverable error is a fault of the one
 * job. Apart from timeouts, so are Ratchet's own errors, such as an invalid payload. The error of a step that has no
 * retries left is one of those, so the step's last attempt counts only once.
 */
function countsAsFailure(error: unknown): boolean {
  if (isUnrecoverable(error)) return false;
  if (!(error instanceof RatchetError)) return true;
  if (error.code === 'OUTCOME_UNKNOWN') return error.cause !== undefined;
  return error.code === 'JOB_TIMEOUT' || error.code === 'STEP_TIMEOUT';
}
