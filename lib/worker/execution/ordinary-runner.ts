/**
 * Runs a handler that has no transaction of its own, for its `Execution`. Any such handler can call a step. From then on, and from
 * the start for a job with recorded steps, `JobSteps` decides when the run ends, because a step can outlast the handler, and the
 * handler of a suspended job never returns.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { tenantOf, withTenant } from '../../jobs/values/job-extras.js';
import { MAX_STEPS_VERSION, payloadVersion } from '../../jobs/definition/steps.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import type { StepRecord } from '../../store/steps/step-store.js';
import type { BreakerWatch } from '../limits/breakers.js';
import { continuationOf } from '../steps/continuation.js';
import { JobSteps } from '../steps/job-steps.js';
import type { Journal } from '../steps/journal.js';
import { endOfUnreadable, type HandlerEnd, type ReplayEnd } from '../steps/replay.js';
import type { InContext } from '../../support/timing/clock.js';
import { AbandonedSteps } from './abandoned-steps.js';
import type { ExecutionContext } from './context.js';
import type { Decision } from './decision.js';
import type { ExecutionParts } from './executor-parts.js';
import { type HandlerCall, hasRecords } from './handler-call.js';
import type { ExecutionHooks } from './hooks.js';
import type { SettlementMaker } from './outcome.js';
import type { ExecutionProgress } from './progress.js';
import { endOfHandler, type RunEnd, type Runner, type Stages } from './runner.js';
import { whyNoSteps } from './unrunnable.js';

export interface OrdinaryParts {
  readonly node: Pick<
    ExecutionParts,
    'steps' | 'transactions' | 'settings' | 'events' | 'clock' | 'logs' | 'isDrainHalfOver' | 'hungHandlers'
  >;
  readonly job: ClaimedJob;
  readonly handler: RegisteredHandler;
  readonly context: ExecutionContext;
  readonly hooks: ExecutionHooks | undefined;
  readonly outcome: SettlementMaker;
  readonly progress: ExecutionProgress;
  readonly breakers: BreakerWatch | undefined;
  readonly decision: Decision;
  readonly call: Pick<HandlerCall, 'hasEnded' | 'abortReason'>;
  readonly stages: Stages;
  readonly inJob: InContext;
  readonly beganMs: number;
  readonly timeoutMs: number | undefined;
}

export class OrdinaryRunner implements Runner {
  abandoned: AbandonedSteps | undefined;
  #steps: JobSteps | undefined;
  /** True once `ctx.continue` has taken the place of the handler's own end. */
  #isContinuing = false;

  constructor(private readonly parts: OrdinaryParts) {}

  get steps(): JobSteps | undefined {
    return this.#steps;
  }

  run(): void {
    const { job, handler, stages, inJob } = this.parts;
    const { unreadable } = job;
    if (unreadable) return void Promise.resolve().then(() => this.#end(endOfUnreadable(unreadable)));
    stages.startTimeout();
    if (hasRecords(job, handler) && !handler.chunk)
      inJob(() => this.stepsFor('step').resume(() => this.#callHandler()));
    else this.#callHandler();
  }

  enclose(invoke: () => unknown): Promise<unknown> {
    return Promise.resolve(invoke());
  }

  stepsFor(method: string): JobSteps {
    if (this.#steps) return this.#steps;
    const { job, call, decision } = this.parts;
    const steps = (this.#steps = this.#createSteps(method));
    // The first step can be called after the handler has ended or the claim was released. Such a step must not run.
    if (call.hasEnded) steps.handlerEnded({ result: undefined }, false);
    else if (!decision.isOpen)
      steps.abort(call.abortReason ?? new RatchetAbort('shutdown', job.name, job.id));
    else if (decision.cancelReason !== undefined) steps.endAsCanceled(decision.cancelReason);
    return steps;
  }

  continueAs(payload: unknown): Promise<never> {
    const { node, job, handler, context } = this.parts;
    if (!this.#isContinuing) {
      const making = continuationOf(node.steps, job, handler, context, payload);
      this.#isContinuing = true;
      void Promise.resolve().then(() => context.noteReturn());
      making.then(
        (continuation) => this.#handlerReturned(continuation),
        (error: unknown) => this.#handlerEnded({ error }),
      );
    }
    return new Promise(() => undefined);
  }

  settlementOfTimeout(timeout: Error): Settlement | Promise<Settlement | undefined> {
    const { job, outcome, decision, node, context } = this.parts;
    const steps = this.#steps;
    const journal = (steps ?? context.stream) && node.steps.journal;
    if (journal?.awaitsServer(job.id)) return this.#timeOutAfterWrites(journal, timeout);
    const cancellation = decision.cancellation();
    if (cancellation) return cancellation;
    if (steps?.overdueWork) return outcome.troubled(`${steps.overdueWork} before the timeout`, timeout);
    return steps?.isUndoing && outcome.hasBreaker ? outcome.undoTimedOut(timeout) : outcome.failed(timeout);
  }

  abort(reason: Error): void {
    this.#steps?.abort(reason);
  }

  #callHandler(): void {
    const { stages, inJob } = this.parts;
    inJob(() => stages.callHandler()).then(
      (result) => this.#isContinuing || this.#handlerReturned(result),
      (error: unknown) => this.#isContinuing || this.#handlerEnded({ error }),
    );
  }

  #handlerReturned(result: unknown): void {
    const enqueues = this.parts.context.missedRefusal();
    if (enqueues) void enqueues.then((missed) => this.#handlerEnded(missed ?? { result }));
    else this.#handlerEnded({ result });
  }

  #handlerEnded(end: HandlerEnd): void {
    const steps = this.#steps;
    if (!steps) return this.#end(end);
    if ('error' in end && steps.isUndoing) this.parts.breakers?.threwInUndo(end.error);
    steps.handlerEnded(end, this.parts.context.snoozeMs !== undefined);
  }

  #end(end: ReplayEnd): void {
    // A step that is called after the end creates a `JobSteps`, which reports an end of its own.
    if (this.parts.call.hasEnded) return;
    this.#steps?.close();
    if ('left' in end && end.left === 'waiting') this.parts.context.stream?.seal();
    this.parts.stages.finish('left' in end ? this.#endOfLeft(end) : this.#endOfHandler(end));
  }

  #endOfHandler(handler: HandlerEnd): RunEnd {
    if (!('error' in handler) || !this.#steps?.hasOnlyEndedBatches) return endOfHandler(handler);
    // An undo with nothing to undo would still appear in the log, the events and the job's timeline.
    const withoutUndo = (): Settlement => {
      const settlement = this.parts.decision.settlementOf(handler);
      return settlement.outcome === 'failed' && !settlement.steps
        ? { ...settlement, steps: 'final' }
        : settlement;
    };
    return { ...endOfHandler(handler), settlement: withoutUndo };
  }

  #endOfLeft(end: Extract<ReplayEnd, { left: string }>): RunEnd {
    const { job, call } = this.parts;
    // `removeTenant` waits for the late outcome of a canceled job.
    const error = call.abortReason && tenantOf(job.metadata) ? call.abortReason : undefined;
    return { settlement: () => this.#settlementOfLeft(end), lateIfCut: error && { error } };
  }

  #settlementOfLeft(end: Extract<ReplayEnd, { left: string }>): Settlement {
    const { outcome, decision } = this.parts;
    // An outage between steps repeats no step, and a handler with recorded steps expects to be replayed. After a lost claim,
    // whoever took the job decides whether it runs again.
    if (end.left === 'lost' ? !end.isInDoubt : this.#steps?.hasRecords) outcome.setStarted(false);
    if (end.left === 'lost') return outcome.lostClaim();
    // A step can call `ctx.cancel` after the execution has begun to end for another reason.
    const cancellation = decision.cancellation();
    if (cancellation) return cancellation;
    return end.left === 'outage'
      ? outcome.troubled("the job's steps could not continue", end.cause)
      : outcome.left(end);
  }

  /** Keeps the claim until the finished steps are recorded, because they would otherwise run again. */
  async #timeOutAfterWrites(journal: Journal, timeout: Error): Promise<Settlement | undefined> {
    const { job, outcome, decision } = this.parts;
    await journal.finishWrites(job, () => !decision.isOpen);
    if (!decision.isOpen) return undefined;
    const excuse = "the database could not record the job's steps before the timeout";
    return decision.cancellation() ?? outcome.troubled(excuse, timeout);
  }

  #createSteps(method: string): JobSteps {
    const { node, job, handler, context, hooks, outcome, beganMs, timeoutMs } = this.parts;
    const { settings, clock } = node;
    const refuse = (why: string): never => {
      throw ratchetError('STEPS_UNSUPPORTED', `ctx.${method}`, why);
    };
    const obstacle = whyNoSteps(job, handler);
    if (obstacle) refuse(obstacle);
    if (payloadVersion(job.version, handler.definition.version) > MAX_STEPS_VERSION)
      refuse(`needs a job whose version is at most ${MAX_STEPS_VERSION}.`);
    if (handler.definition.history === 'drop') node.logs.deleteAfterSuccess(job.name, 'steps');
    return new JobSteps({
      node: node.steps,
      job,
      owner: handler.owner,
      transactions: node.transactions,
      outcome,
      log: outcome.log,
      context,
      hooks,
      resultBytes: settings.limits.resultBytes,
      stepBytes: settings.limits.stepBytes,
      timeoutMs,
      clock,
      timeLeftMs: () =>
        (this.#steps?.clocks.restartedMs ?? beganMs) + (timeoutMs ?? Infinity) - clock.monotonicMs(),
      isDrainHalfOver: node.isDrainHalfOver,
      onAdvance: () => {
        outcome.markAdvanced();
        this.#steps?.clocks.restart();
      },
      onAbandoned: (owner, ended) =>
        (this.abandoned ??= new AbandonedSteps(job, node.hungHandlers, node.steps.abandoned)).add(
          owner,
          ended,
        ),
      onEnded: (record) => this.#reportStep(record),
      onEnd: (end) => this.#end(end),
    });
  }

  #reportStep({ name: step, state, error, tookMs = 0 }: StepRecord): void {
    const { job, progress } = this.parts;
    const { events } = this.parts.node;
    const failed = state === 'failed';
    progress.noteAdvance();
    events.meter?.stepEnded(job, failed);
    if (!events.hasListeners('step')) return;
    const event = { jobId: job.id, name: job.name, lane: job.lane, step, failed, error, tookMs };
    events.emit('step', withTenant(event, tenantOf(job.metadata)));
  }
}
