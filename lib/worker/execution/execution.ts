/**
 * Runs one claimed job, from the call of its handler to its settlement (the outcome that will be recorded). `Executor`
 * creates the executions. An error of a handler must never escape from here.
 *
 * Every execution passes these stages, in this order. Each stage is a method of `Execution`.
 *
 * 1. `run`: the runner gets ready. For a transactional handler, it starts the transaction.
 * 2. `startTimeout`: the handler's time starts. The runner then loads the job's recorded steps, if there are any.
 * 3. `callHandler`: the handler runs. The runner then waits for running steps, or commits or rolls back.
 * 4. `stopTimeout`: the handler has ended, and can no longer be interrupted.
 * 5. `#cleanUp`: the functions of `ctx.defer` run. `#finishStream` then stores the last values of `ctx.emit`.
 * 6. `#settle`: the end of the run becomes the job's outcome.
 * 7. `#freeSlot`: the node gets the slot back.
 *
 * If the handler cannot be called, the runner skips to stage 4. A timeout or an abort skips no stage: it decides the outcome
 * early (interruptions.ts), and stage 6 then reports a late outcome. So the slot is not free until the handler ends.
 * After the timeout of a step, only stage 7 waits for the step's function.
 */
import type { AbortKind } from '../../errors/execution-errors.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { type ResultWait, resultWaits } from '../../jobs/result-waits.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { mayBeAwaited } from '../../store/rules/interrupts.js';
import type { JobSteps } from '../steps/job-steps.js';
import type { FailedStep } from '../steps/step.js';
import { StreamWriter } from '../streams/stream-writer.js';
import { type AssembledExecution, assembleExecution } from './assemble-execution.js';
import type { ContextOwner } from './context.js';
import type { ExecutionParts, ListenerOf } from './executor-parts.js';
import type { ExecutionHooks } from './hooks.js';
import { type CommitState, endOfHandler, type RunEnd, type Stages } from './runner.js';

export type ExecutionListener = ListenerOf<Execution>;

/** One attempt at one job. This class has no state of its own. `Decision` knows the outcome, and `HandlerCall` how far the handler is. */
export class Execution implements Stages, ContextOwner {
  /** The time at which the execution was created, on the monotonic clock. */
  readonly beganMs: number;
  readonly #parts: AssembledExecution;

  constructor(
    private readonly node: ExecutionParts,
    readonly job: ClaimedJob,
    readonly handler: RegisteredHandler,
    private readonly listener: ExecutionListener,
    bufferedMs: number,
  ) {
    this.beganMs = node.clock.monotonicMs();
    this.#parts = assembleExecution(node, this, bufferedMs, {
      onProgress: (report) => listener.progressed(report),
      onSettled: (settlement) => listener.decided(this, settlement),
    });
  }

  /** Starts the execution. The listener is notified of the end asynchronously, in the async context of this call. */
  run(): void {
    const { runner, call } = this.#parts;
    runner.run();
    if (call.isPending) call.whenCalled(() => this.listener.began?.(this));
  }

  startTimeout(): void {
    this.#parts.call.markPreparing();
    this.#parts.interruptions.startTimeout();
  }

  callHandler(): Promise<unknown> {
    return this.#parts.call.start(this.#parts.runner);
  }

  stopTimeout(): void {
    const { call, keptLog, interruptions } = this.#parts;
    if (call.hasEnded) return;
    call.markEnded();
    keptLog?.end();
    interruptions.stopWatching();
  }

  /** Runs the stages 4 to 7. Most jobs have nothing to wait for, and pass them without a promise. */
  finish(end: RunEnd): void {
    this.stopTimeout();
    const cleaning = this.#cleanUp(end);
    if (cleaning) void cleaning.then(() => this.#finishStream(end));
    else this.#finishStream(end);
  }

  /** A job must not succeed or wait with values that are missing. An error of the handler itself stays the outcome. */
  #finishStream(end: RunEnd): void {
    const { context, decision, progress } = this.#parts;
    const settle = (last: RunEnd): void => this.#freeSlot(this.#settle(last));
    if (!context.stream || !decision.isOpen) return settle(end);
    // This also refuses later values, which could not be stored before the outcome.
    progress.stop();
    context.stream.finish().then(
      () => settle(end),
      (error: unknown) => settle(end.isFailure || !decision.isOpen ? end : endOfHandler({ error })),
    );
  }

  /**
   * The cleanups run before the outcome is recorded. Otherwise the job's next execution could find that this execution still
   * holds a lock. The returned promise also covers what the outcome needs from the database, and never rejects.
   */
  #cleanUp({ isFailure, handler }: RunEnd): Promise<unknown> | undefined {
    const { hooks, context, decision, retryDeadline, once, call } = this.#parts;
    hooks?.close();
    const deferred = context.cleanUp();
    // A higher cost must be stored before the outcome lets the next job start. The cleanups may report a cost too.
    const saveCosts = (): Promise<void> | undefined => context.costs().end(call.wasInvoked);
    const cleaning = this.job.charges ? (deferred?.then(saveCosts) ?? saveCosts()) : deferred;
    const reading = once
      ? once.lift(decision.isOpen && context.snoozeMs !== undefined && !!handler && 'result' in handler)
      : isFailure && decision.isOpen
        ? retryDeadline?.read()
        : undefined;
    return (cleaning ?? reading ?? decision.delayed) && Promise.all([cleaning, reading, decision.delayed]);
  }

  #settle(end: RunEnd): LateOutcome | undefined {
    const { decision, call, runner } = this.#parts;
    const late = decision.settle(end);
    if (late || !runner.steps) return late;
    // A successor of the job must learn that the timed-out code has ended, even if that code has no outcome of its own.
    const { id: jobId, claimSeq } = this.job;
    const hasTimedOut = call.abortReason?.reason === 'timeout' && mayBeAwaited(this.job);
    return hasTimedOut || runner.steps.clocks.hasNote ? { jobId, claimSeq, outcome: 'failed' } : undefined;
  }

  #freeSlot(late: LateOutcome | undefined): void {
    const { runner, interruptions } = this.#parts;
    const abandoned = runner.abandoned?.ended;
    if (abandoned) {
      interruptions.stopAbandoned();
      return void abandoned.then(() => this.#freeSlot(late));
    }
    interruptions.close();
    this.listener.ended(this, late);
  }

  // The node uses the following members.

  /** Aborts the handler's signal. Nothing is recorded, because this execution no longer holds the claim. */
  abort(kind: AbortKind): void {
    this.#parts.interruptions.abort(kind);
  }

  /** Notes that the claim is being released. The handler may run until it is aborted, but its transaction will not commit. */
  markReleased(): void {
    this.#parts.interruptions.release();
  }

  /** The commit state of a transactional handler, which records its own outcome. Undefined for other handlers. */
  get commit(): CommitState | undefined {
    return this.#parts.runner.commit;
  }

  get awaitsTransaction(): boolean {
    return this.#parts.call.isWaiting;
  }

  /** True if the handler has yet to be called. A rate limit must not count the job as started before that call. */
  get awaitsCall(): boolean {
    return this.#parts.call.isPending;
  }

  get resultWaits(): Iterable<ResultWait> {
    return resultWaits.get(this.#parts.context) ?? [];
  }

  /** When the handler started, last reported progress or last finished a step. Undefined while a timeout applies. */
  get quietSinceMs(): number | undefined {
    const { interruptions, progress } = this.#parts;
    return interruptions.hasTimeout ? undefined : (progress.advancedMs ?? this.beganMs);
  }

  get currentTimeoutMs(): number {
    return this.#parts.interruptions.currentTimeoutMs;
  }

  // The handler's `ctx` uses the following members. `ContextOwner` describes them.

  get hooks(): ExecutionHooks | undefined {
    return this.#parts.hooks;
  }

  get deadline(): Date | undefined {
    return this.#parts.interruptions.deadline;
  }

  get canSnooze(): boolean {
    return !this.#parts.once || !this.handler.transactional;
  }

  get steps(): JobSteps | undefined {
    return this.#parts.runner.steps;
  }

  get isInChunk(): boolean {
    return this.handler.member !== undefined;
  }

  get isCanceled(): boolean {
    return this.#parts.decision.isCanceled;
  }

  get maxRetries(): number {
    return this.#parts.outcome.maxRetries;
  }

  stepsFor(method: string): JobSteps {
    return this.#parts.runner.stepsFor(method);
  }

  /** The job of a transactional handler is not marked, because that write could conflict with the handler's transaction. */
  createStream(): StreamWriter {
    const { node, job, handler } = this;
    if (handler.definition.history === 'drop') node.logs.deleteAfterSuccess(job.name, 'stream');
    const isNeeded = !handler.transactional && !extrasOf(job.metadata)?.hasStream;
    return new StreamWriter(
      node.streams,
      node.steps.journal,
      job,
      { isNeeded, mustWait: () => this.#parts.progress.isHeld },
      () => !this.#parts.decision.isOpen,
      (values, dropped) => node.events.meter?.streamed?.(job, values, dropped),
    );
  }

  cancel(reason: string): Error | undefined {
    return this.#parts.interruptions.cancel(reason);
  }

  continueAs(payload: unknown): Promise<never> {
    return this.#parts.runner.continueAs(payload);
  }

  isLastAttempt(step: FailedStep | undefined): boolean {
    return this.#parts.call.isLastAttempt(step, this.steps);
  }

  backoffInsteadOf(retryAfter: unknown): number {
    return this.#parts.outcome.backoffInsteadOf(retryAfter);
  }
}
