/**
 * Decides the outcome of one execution, at most once. The end of the handler, a timeout and an abort compete, and the
 * first of them wins. A decision is in one of three states, and never returns to the first:
 *
 * - `open`: the handler's result or error will become the settlement.
 * - `settled`: the settlement is decided, because the handler has ended or timed out. After a timeout the handler may
 *   still run.
 * - `cut`: the execution was aborted or released before it was settled, and will record nothing.
 *
 * If a handler ends after the `open` state, its result or error is a "late outcome", which does not change the job.
 */
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import type { ExecutionTrace } from '../../events/instrumentation.js';
import type { Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import type { Clock, InContext } from '../../support/timing/clock.js';
import type { BreakerWatch } from '../limits/breakers.js';
import type { HandlerEnd } from '../steps/replay.js';
import type { ExecutionContext } from './context.js';
import { outcomeOf, type SettlementMaker } from './outcome.js';
import type { ExecutionProgress } from './progress.js';
import type { RunEnd } from './runner.js';

export interface DecisionParts {
  readonly handler: RegisteredHandler;
  readonly context: Pick<ExecutionContext, 'snoozeMs'>;
  readonly outcome: SettlementMaker;
  readonly progress: ExecutionProgress;
  readonly breakers: BreakerWatch | undefined;
  readonly trace: ExecutionTrace | undefined;
  readonly clock: Clock;
  readonly inJob: InContext;
  readonly onSettled: (settlement: Settlement) => void;
}

export class Decision {
  /** The reason that the handler passed to `ctx.cancel`. Once set, the cancel is the only possible outcome. */
  cancelReason: string | undefined;
  #state: 'open' | 'settled' | 'cut' = 'open';
  #delayed: Promise<void> | undefined;

  constructor(private readonly parts: DecisionParts) {}

  get isOpen(): boolean {
    return this.#state === 'open';
  }

  get isCanceled(): boolean {
    return this.cancelReason !== undefined;
  }

  /** Set if the settlement of a timeout has had to wait for the database. Resolves once that wait is over. */
  get delayed(): Promise<void> | undefined {
    return this.#delayed;
  }

  /** Settles the execution as its run has ended. If the execution is no longer open, returns the late outcome instead. */
  settle(end: RunEnd): LateOutcome | undefined {
    const { outcome, context, handler, inJob } = this.parts;
    if (!this.isOpen) {
      const late = end.handler ?? (this.#state === 'cut' ? end.lateIfCut : undefined);
      return late && outcome.late(late, handler.transactional !== undefined, context.snoozeMs);
    }
    if (end.settlement) this.record(inJob(end.settlement));
    else if (end.handler) this.record(this.settlementOf(end.handler));
    return undefined;
  }

  /** Returns the settlement that follows from the handler's result or error. */
  settlementOf(end: HandlerEnd): Settlement {
    const { outcome, context, handler, clock, inJob } = this.parts;
    if (this.cancelReason !== undefined) return outcome.canceled(this.cancelReason);
    // Handle the error in the job's async context, so that the app's RetryPolicy runs as part of the job. The run of a
    // schedule with `scope: 'node'` has no job that could be postponed.
    if ('error' in end)
      return inJob(() =>
        handler.ofNode ? outcome.failed(end.error) : outcome.threw(end.error, clock.now().getTime()),
      );
    return context.snoozeMs === undefined ? outcome.succeeded(end.result) : outcome.snoozed(context.snoozeMs);
  }

  /** Returns the settlement for `ctx.cancel`, if the handler has called it. */
  cancellation(): Settlement | undefined {
    return this.cancelReason === undefined ? undefined : this.parts.outcome.canceled(this.cancelReason);
  }

  /** Passes the job's outcome on immediately. If the handler returns or throws after this, that no longer changes the job. */
  record(settlement: Settlement): void {
    const { breakers, trace, handler, onSettled } = this.parts;
    this.#state = 'settled';
    breakers?.ended(settlement);
    // A cancel is an expected end, so its reason does not mark the span as failed.
    trace?.end(outcomeOf(settlement), settlement.steps === 'canceled' ? undefined : settlement.error);
    if (handler.member && outcomeOf(settlement) === 'failed') handler.member.noteFailed?.();
    onSettled(this.withLastProgress(settlement));
  }

  /**
   * Records a settlement when it arrives, and then calls `onRecorded`. The end of the handler waits for that, so only an abort
   * or a release can come first.
   */
  recordLater(coming: Promise<Settlement | undefined>, onRecorded: () => void): void {
    this.#delayed = coming.then((settlement) => {
      if (!settlement || !this.isOpen) return;
      this.record(settlement);
      onRecorded();
    });
  }

  /** Closes the execution without an outcome, because it no longer holds its claim. */
  cut(): void {
    if (!this.isOpen) return;
    const { breakers, trace, progress } = this.parts;
    this.#state = 'cut';
    breakers?.ended();
    trace?.end('aborted');
    progress.stop();
  }

  /** Stops progress reports, and adds the last progress to the settlement. */
  withLastProgress(settlement: Settlement): Settlement {
    const { progress } = this.parts;
    progress.stop();
    return progress.last === undefined ? settlement : { ...settlement, progress: progress.last };
  }
}
