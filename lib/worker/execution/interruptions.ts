/**
 * Ends an execution before its handler does: after a timeout, an abort, a release or a call of `ctx.cancel`. `Execution`
 * forwards those here. The outcome is always decided before the handler's signal is aborted, because the signal's listeners
 * run synchronously, and must not be able to change the outcome.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { type AbortKind, RatchetAbort } from '../../errors/execution-errors.js';
import { hasRealLimit } from '../../jobs/rules/features.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { Alarm, type Clock, type InContext } from '../../support/timing/clock.js';
import type { ExecutionContext } from './context.js';
import type { Decision } from './decision.js';
import type { HandlerCall } from './handler-call.js';
import type { HungHandlerWatch } from './hung-handler-watch.js';
import type { OnceGuard } from './once-guard.js';
import type { ExecutionLog } from './outcome.js';
import type { RetryDeadline } from './retry-deadline.js';
import type { Runner } from './runner.js';
import { watchTimeout } from './timeout-watch.js';

const LATE_CANCEL =
  'This call of ctx.cancel has no effect. Await the code that calls ctx.cancel, or use scheduler.cancel.';

export interface InterruptionParts {
  readonly job: ClaimedJob;
  readonly handler: RegisteredHandler;
  readonly context: Pick<ExecutionContext, 'abort'>;
  readonly decision: Decision;
  readonly call: HandlerCall;
  readonly runner: Runner;
  readonly once: OnceGuard | undefined;
  readonly retryDeadline: RetryDeadline | undefined;
  readonly hungHandlers: HungHandlerWatch;
  readonly log: ExecutionLog;
  readonly clock: Clock;
  readonly inJob: InContext;
  readonly timeoutMs: number | undefined;
  readonly permitGraceMs: number;
}

export class Interruptions {
  /** Cancels the timeout or, after an abort, the check for a hung handler. */
  #unwatch: (() => void) | undefined;
  /**
   * After a timeout or cancel, a handler that still runs keeps its limit permits for the time `permitGrace`. This alarm
   * fires when that time is over.
   */
  #permitAlarm: Alarm | undefined;
  #isShutDown = false;
  /** When the timeout has started, by the date and by the monotonic clock. */
  #started: { readonly dateMs: number; readonly monotonicMs: number } | undefined;

  constructor(private readonly parts: InterruptionParts) {}

  /** True if the job's timeout, or that of a running step, will end a hang. */
  get hasTimeout(): boolean {
    return this.parts.timeoutMs !== undefined || this.parts.runner.steps?.clocks.isRunning === true;
  }

  /** When the handler's code outside its steps times out. */
  get deadline(): Date | undefined {
    const { timeoutMs = 0 } = this.parts;
    if (!this.#started) return undefined;
    const { dateMs, monotonicMs } = this.#started;
    return new Date(dateMs + (this.#restartedMs() ?? monotonicMs) - monotonicMs + timeoutMs);
  }

  /** The timeout of the code that is running now, which is a step or else the handler. Infinity if there is none. */
  get currentTimeoutMs(): number {
    const { timeoutMs = Infinity, runner } = this.parts;
    if (runner.steps?.clocks.isRunning) return runner.steps.clocks.shortestTimeoutMs;
    return this.#started ? timeoutMs : Infinity;
  }

  startTimeout(): void {
    const { timeoutMs, clock, handler, runner, retryDeadline, log } = this.parts;
    if (timeoutMs === undefined) return;
    this.#started = { dateMs: clock.now().getTime(), monotonicMs: clock.monotonicMs() };
    this.#unwatch = watchTimeout(clock, timeoutMs, {
      onSoftLimit: (usedMs) => {
        if (handler.member?.isFirst !== false)
          log.warn('TIMEOUT_NEAR', { handler: handler.owner, usedMs, timeoutMs });
        // A timeout is recorded synchronously, so the schedule is read in advance.
        return retryDeadline?.read();
      },
      restartedMs: () => this.#restartedMs(),
      takeHeldUpMs: () => runner.steps?.clocks.takeHeldUpMs() ?? 0,
      onExpired: () => this.#timeOut(timeoutMs),
    });
  }

  /** Steps run only after the call, so their time is the later one. */
  #restartedMs(): number | undefined {
    const { runner, call } = this.parts;
    return runner.steps?.clocks.restartedMs ?? call.restartedMs;
  }

  /** Called when the handler has ended, so that it can neither time out nor hang. */
  stopWatching(): void {
    this.#unwatch?.();
    this.#unwatch = undefined;
  }

  /** Aborts `ctx.signal` for a step that has ignored its own timeout, because that step may have been given the job's signal. */
  stopAbandoned(): void {
    const { job, context, inJob } = this.parts;
    inJob(() => context.abort(new RatchetAbort('timeout', job.name, job.id)));
    this.#warnWhenPermitsExpire();
  }

  /** Called when the execution frees its slot and its permits. */
  close(): void {
    this.#permitAlarm?.clear();
  }

  /** Aborts the handler's signal. Nothing is recorded, because this execution no longer holds the claim. */
  abort(kind: AbortKind): void {
    this.release();
    if (kind === 'shutdown') this.parts.runner.abandoned?.noteShutdown();
    // A cancel can still arrive after the shutdown. It must not restart the repeated warnings about a hung handler.
    if (this.parts.call.hasEnded || this.#isShutDown) return;
    this.#isShutDown = kind === 'shutdown';
    this.#watchForHang(kind);
    this.#abortHandler(kind);
  }

  /** Gives up the outcome, unless the handler has ended in time. The handler may run until it is aborted. */
  release(): void {
    const { call, decision } = this.parts;
    if (!call.hasEnded || decision.delayed) decision.cut();
  }

  /**
   * Implements `ctx.cancel`. Returns the error that stops the handler, or undefined if the handler must continue. The
   * call has no effect once the execution is ending, because a `catch` block may then be handling a timeout or shutdown.
   */
  cancel(reason: string): Error | undefined {
    const { job, handler, context, decision, call } = this.parts;
    const { steps } = this.parts.runner;
    if (decision.delayed && !steps?.isUndoing) return call.abortReason;
    const abort = new RatchetAbort('canceled', job.name, job.id);
    const isOpen = decision.isOpen && !call.hasEnded && !decision.isCanceled;
    const effect = steps ? steps.cancel(reason, isOpen) : isOpen ? 'accepted' : 'late';
    if (effect === 'accepted') decision.cancelReason = reason;
    // A job with steps aborts its signal later, when its running steps have finished.
    if (effect === 'accepted' && !steps) context.abort(abort);
    // A throw would end the handler's loop over the other jobs of the chunk.
    if (effect === 'skipped' || handler.chunk) return undefined;
    if (effect !== 'late' || decision.isCanceled) return abort;
    return (
      call.abortReason ?? ratchetError('EXECUTION_ENDED', job.name, 'its outcome is decided', LATE_CANCEL)
    );
  }

  /** The handler is always stopped at once. It counts as hung only from the time at which the timeout is recorded. */
  #timeOut(timeoutMs: number): void {
    const { job, decision, runner, call, once } = this.parts;
    if (!decision.isOpen) return;
    const timeout = ratchetError('JOB_TIMEOUT', job.name, timeoutMs);
    const settlement = runner.settlementOfTimeout(once?.errorOf(timeout) ?? timeout);
    const watch = (): void => (call.isRunning ? this.#watchForHang('timeout') : undefined);
    if ('then' in settlement) decision.recordLater(settlement, watch);
    else {
      decision.record(settlement);
      watch();
    }
    this.#abortHandler('timeout');
  }

  #abortHandler(kind: AbortKind): void {
    const { job, context, call, runner, inJob } = this.parts;
    const reason = (call.abortReason ??= new RatchetAbort(kind, job.name, job.id));
    // Abort in the job's async context, so that listeners on the signal run as part of the job and not of the caller.
    inJob(() => context.abort(reason));
    runner.abort(reason);
  }

  #watchForHang(kind: AbortKind): void {
    const { job, handler, call, hungHandlers } = this.parts;
    this.stopWatching();
    // Only a running handler can hang. A handler that still waits for its transaction will never be called, and the
    // handler of a chunk continues for its other jobs.
    if (call.isRunning && (handler.member?.noteAbort() ?? true))
      this.#unwatch = hungHandlers.watch({ job, kind, handler });
    if (kind === 'timeout' || kind === 'canceled') this.#warnWhenPermitsExpire();
  }

  #warnWhenPermitsExpire(): void {
    const { job, handler, clock, log, permitGraceMs: graceMs } = this.parts;
    if (!hasRealLimit(job.permits) || graceMs === 0 || this.#permitAlarm) return;
    this.#permitAlarm = new Alarm(clock, { background: true });
    this.#permitAlarm.set(graceMs, () => log.warn('PERMITS_EXPIRED', { handler: handler.owner, graceMs }));
  }
}
