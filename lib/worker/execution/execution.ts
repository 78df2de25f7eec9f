/**
 * Runs one claimed job, from the call of its handler to its settlement (the outcome that will be recorded).
 * `RunningJobs` and the test kit start jobs through `Executor`. An error of a handler must never escape from here. If a
 * handler ends after a timeout or abort, its result is a "late outcome", which does not change the job.
 */
import { type AbortKind, JobTimeoutError, RatchetAbort } from '../../errors/execution-errors.js';
import { StepsUnsupportedError } from '../../errors/step-errors.js';
import { hasRealLimit } from '../../jobs/features.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { extrasOf, tenantOf, withTenant } from '../../jobs/job-extras.js';
import { decodePayload } from '../../jobs/payload-codec.js';
import { type ResultWait, resultWaits } from '../../jobs/result-waits.js';
import { HASHED_KEYS_MARK, MAX_STEPS_VERSION, payloadVersion } from '../../jobs/steps.js';
import { MAX_PAUSE_MS } from '../../jobs/verdict.js';
import type { ExecutionTrace } from '../../events/instrumentation.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { Alarm, inOwnContext } from '../../support/timing/clock.js';
import type { BreakerWatch } from '../limits/breakers.js';
import { ExecutionEndedError } from '../steps/errors.js';
import { JobSteps } from '../steps/job-steps.js';
import type { Journal } from '../steps/journal.js';
import { endOfUnreadable, type HandlerEnd, type ReplayEnd } from '../steps/replay.js';
import type { FailedStep } from '../steps/step.js';
import {
  ExecutionContext,
  ExecutionProgress,
  NodeRunContext,
  runInJob,
  TransactionalExecutionContext,
} from './context.js';
import type { ExecutionParts, ExecutorParts, ListenerOf } from './executor-parts.js';
import { HeldWorkflows } from './held-workflows.js';
import { ExecutionHooks } from './hooks.js';
import { HungHandlerWatch } from './hung-handler-watch.js';
import type { KeptLog } from './log-keeper.js';
import { ExecutionLog, outcomeOf, SettlementMaker } from './outcome.js';
import { RetryDeadline } from './retry-deadline.js';
import { expiryOf, timeToExpiryMs } from './stored-extras.js';
import { Streaks } from './streaks.js';
import { watchTimeout } from './timeout-watch.js';
import { TransactionalRun } from './transactional-run.js';
import { missingHandler, whyNoSteps } from './unrunnable.js';

export type { ExecutorParts };
export type ExecutionListener = ListenerOf<Execution>;

/** If a job loses its claim twice within this time, the two losses count as consecutive, and its next run is delayed. */
const LOST_CLAIMS_GAP_MS = 10 * MAX_PAUSE_MS;
const LATE_CANCEL =
  'This call of ctx.cancel has no effect. Await the code that calls ctx.cancel, or use scheduler.cancel.';

/** An execution that reports through promises instead of a listener. The promises never reject. */
export type RunningExecution = Execution & {
  readonly settlement: Promise<Settlement>;
  readonly ended: Promise<LateOutcome | undefined>;
};

/**
 * Runs claimed jobs: decodes the payload, calls the handler, and turns the result or error into a settlement. The
 * executor depends on neither the store nor the worker's loops, so that the test kit can run jobs with the same code.
 */
export class Executor {
  readonly #parts: ExecutionParts;
  readonly #started = new Set<string>();
  #drain: { readonly isHalfOver: boolean } | undefined;

  constructor(parts: ExecutorParts) {
    const logger = parts.events.logger.named('RatchetExecutor', parts.clock);
    this.#parts = {
      ...parts,
      logger,
      hungHandlers: new HungHandlerWatch(parts.clock, logger),
      heldWorkflows: new HeldWorkflows(parts.clock),
      lostClaims: new Streaks(parts.clock, LOST_CLAIMS_GAP_MS),
      isDrainHalfOver: () => this.#drain?.isHalfOver === true,
    };
  }

  /**
   * Sets the deadline by which running jobs must finish when the node drains, for example at shutdown. Once half of the
   * time has passed, jobs start no new steps.
   */
  drainsUntil(deadline: { readonly isHalfOver: boolean }): void {
    this.#drain = deadline;
  }

  get hungHandlers(): Omit<HungHandlerWatch, 'watch'> {
    return this.#parts.hungHandlers;
  }

  get heldWorkflows(): Pick<HeldWorkflows, 'report'> {
    return this.#parts.heldWorkflows;
  }

  /**
   * Creates an execution without starting it, so that the caller can register it before calling `run()`.
   *
   * @param standIn - The handler through which the job takes part in the call for its chunk.
   */
  prepare(job: ClaimedJob, listener: ExecutionListener, standIn?: RegisteredHandler): Execution {
    this.#started.add(job.name);
    const handler = standIn ?? this.#parts.handlers.find(job.name) ?? missingHandler(job, this.#parts.logger);
    return new Execution(this.#parts, job, handler, listener);
  }

  /** Starts an execution that reports through promises. This suits callers that run few jobs and want to await them. */
  start(
    job: ClaimedJob,
    progressed: ExecutionListener['progressed'] = () => {},
    standIn?: RegisteredHandler,
    bufferedMs = 0,
  ): RunningExecution {
    let decide: (settlement: Settlement) => void;
    let end: (late: LateOutcome | undefined) => void;
    const decided: ExecutionListener['decided'] = (_, settlement) => decide(settlement);
    const listener: ExecutionListener = { progressed, decided, ended: (_, late) => end(late) };
    const execution = Object.assign(this.prepare(job, listener, standIn), {
      settlement: new Promise<Settlement>((resolve) => (decide = resolve)),
      ended: new Promise<LateOutcome | undefined>((resolve) => (end = resolve)),
    });
    execution.run(bufferedMs);
    return execution;
  }

  /** Returns the names of the jobs that were started since the last call. */
  takeStarted(): string[] {
    const names = [...this.#started];
    this.#started.clear();
    return names;
  }
}

/**
 * One attempt at one job. An execution is in one of three states:
 *
 * - `open`: the handler is running, and its result or error will become the settlement.
 * - `settled`: the settlement is decided, because the handler has ended or timed out. After a timeout the handler may
 *   still run.
 * - `cut`: the execution was aborted or released before it was settled, and will record nothing.
 *
 * A handler that ends after the `open` state produces a late outcome. The slot is not free until the handler ends.
 */
export class Execution {
  /** The time at which the execution was created, on the monotonic clock. */
  readonly beganMs: number;
  readonly #context: ExecutionContext;
  readonly #progress: ExecutionProgress;
  readonly #outcome: SettlementMaker;
  readonly #breakers: BreakerWatch | undefined;
  readonly #retryDeadline: RetryDeadline | undefined;
  readonly #log: ExecutionLog;
  readonly #keptLog: KeptLog | undefined;
  readonly #timeoutMs: number | undefined;
  /** Undefined unless the app has set the option `context` or `onError`. */
  readonly hooks: ExecutionHooks | undefined;
  readonly #transactional: TransactionalRun | undefined;
  #state: 'open' | 'settled' | 'cut' = 'open';
  /** The state of the handler. `waiting` means that the handler still waits for its transaction to start. */
  #handlerState: 'waiting' | 'running' | 'ended' = 'waiting';
  /** `late` means that `run` has returned, and the handler still waits for its transaction, its steps or its payload. */
  #callState: 'due' | 'late' | 'over' = 'due';
  /** How long the job waited on this node before the execution was created. */
  #bufferedMs = 0;
  /** The reason that the handler passed to `ctx.cancel`. Once set, the cancel is the only possible outcome. */
  #cancelReason: string | undefined;
  #advancedMs: number | undefined;
  #abortReason: Error | undefined;
  #isShutDown = false;
  #trace: ExecutionTrace | undefined;
  /** Undefined until the handler calls its first step. For a job that has step records, this is set from the start. */
  #steps: JobSteps | undefined;
  /** Cancels the timeout or, after an abort, the check for a hung handler. */
  #unwatch: (() => void) | undefined;
  /**
   * After a timeout or cancel, a handler that still runs keeps its limit permits for the time `permitGrace`. This alarm
   * fires when that time is over.
   */
  #permitAlarm: Alarm | undefined;
  /** Set if the outcome of a timeout must wait for the database. Resolves once that outcome is decided. */
  #timingOut: Promise<void> | undefined;

  constructor(
    private readonly parts: ExecutionParts,
    readonly job: ClaimedJob,
    readonly handler: RegisteredHandler,
    private readonly listener: ExecutionListener,
  ) {
    const { clock, settings } = parts;
    const { definition } = handler;
    const log = new ExecutionLog(job, parts.logger);
    const progress = new ExecutionProgress(
      clock,
      (value) => {
        this.#advancedMs = clock.monotonicMs();
        listener.progressed({ id: job.id, claimSeq: job.claimSeq, value });
      },
      log,
    );
    const Context = handler.transactional
      ? TransactionalExecutionContext
      : handler.ofNode
        ? NodeRunContext
        : ExecutionContext;
    this.beganMs = clock.monotonicMs();
    if ((definition.keepLogs ?? settings.keepLogs) && !handler.ofNode)
      this.#keptLog = parts.logs.open(job, definition);
    if (definition.history === 'drop' && job.claimSeq !== '1')
      parts.logs.deleteAfterSuccess(job.name, 'errors');
    this.#context = new Context(job, parts, progress, log, this.#keptLog, this);
    this.#progress = progress;
    if (settings.context ?? settings.onError) {
      const saved = extrasOf(job.metadata)?.context;
      const hooks = handler.isBuiltIn ? { ...settings, context: undefined } : settings;
      this.hooks = new ExecutionHooks(hooks, saved, this.#context, (work) => this.#inJob(work), log);
    }
    const replay = this.#hasRecords()
      ? { hasCalledStep: () => this.#steps?.hasCalledStep === true }
      : undefined;
    this.#breakers = job.turns && parts.breakers?.watch(job, definition, replay);
    if (settings.retriesScheduledJobs && (job.maxRetries ?? definition.maxRetries) === undefined)
      this.#retryDeadline = RetryDeadline.of(job, parts, log, () => this.#steps?.isUndoing === true);
    this.#outcome = new SettlementMaker(
      parts,
      job,
      definition,
      log,
      this.hooks,
      this.#breakers,
      this.#retryDeadline,
    );
    this.#log = log;
    this.#timeoutMs = job.timeoutMs ?? definition.timeoutMs ?? settings.timeoutMs;
    if (this.#context instanceof TransactionalExecutionContext)
      this.#transactional = this.#transactionalRun(this.#context);
  }

  /** The commit state of a transactional handler, which records its own outcome. Undefined for other handlers. */
  get commit(): TransactionalRun['commit'] | undefined {
    return this.#transactional?.commit;
  }

  get isInChunk(): boolean {
    return this.handler.member !== undefined;
  }

  get isCanceled(): boolean {
    return this.#cancelReason !== undefined;
  }

  get steps(): JobSteps | undefined {
    return this.#steps;
  }

  get resultWaits(): Iterable<ResultWait> {
    return resultWaits.get(this.#context) ?? [];
  }

  /** When the handler started, last reported progress or last finished a step. Undefined if the job has a timeout. */
  get quietSinceMs(): number | undefined {
    return this.#timeoutMs === undefined ? (this.#advancedMs ?? this.beganMs) : undefined;
  }

  get awaitsTransaction(): boolean {
    return this.#handlerState === 'waiting';
  }

  /** True if the handler has yet to be called. A rate limit must not count the job as started before that call. */
  get awaitsCall(): boolean {
    return this.#callState === 'late';
  }

  /**
   * Starts the execution. The listener is notified of the end asynchronously, in the async context of this call.
   *
   * @param bufferedMs - How long the job has waited on this node since it was claimed.
   */
  run(bufferedMs = 0): void {
    this.#bufferedMs = bufferedMs;
    this.#start();
    if (this.#callState === 'due') this.#callState = 'late';
  }

  #start(): void {
    const transactional = this.#transactional;
    const context = this.#context;
    this.#trace = this.parts.events.tracer?.execute(this.job);
    context.traceId = this.#trace?.traceId;
    const { unreadable } = this.job;
    if (unreadable) return void Promise.resolve().then(() => this.#end(endOfUnreadable(unreadable)));
    if (transactional) {
      void this.#inJob(() => transactional.run())
        .finally(() => context.cleanUp())
        .then((late) => this.#notifyEnded(late));
      return;
    }
    this.#markHandlerStarted();
    if (this.#hasRecords() && this.parts.steps && !this.handler.chunk)
      this.#inJob(() => this.stepsFor('step').resume(() => this.#runHandler()));
    else this.#runHandler();
  }

  /**
   * Returns the job's steps, for a call such as `ctx.step`.
   * @throws StepsUnsupportedError if this job cannot have steps.
   */
  stepsFor(method: string): JobSteps {
    if (this.#steps) return this.#steps;
    const { job, handler } = this;
    const { steps: node, transactions, settings, events, clock, isDrainHalfOver } = this.parts;
    const refuse = (why?: string): never => {
      throw new StepsUnsupportedError(`ctx.${method}`, why);
    };
    const obstacle = whyNoSteps(handler);
    if (obstacle) refuse(obstacle);
    if (payloadVersion(job.version, handler.definition.version) > MAX_STEPS_VERSION)
      refuse(`needs a job whose version is at most ${MAX_STEPS_VERSION}.`);
    if (handler.definition.history === 'drop') this.parts.logs.deleteAfterSuccess(job.name, 'steps');
    this.#steps = new JobSteps({
      node: node ?? refuse(),
      job,
      owner: handler.owner,
      transactions,
      outcome: this.#outcome,
      log: this.#log,
      context: this.#context,
      hooks: this.hooks,
      resultBytes: settings.limits.resultBytes,
      stepBytes: settings.limits.stepBytes,
      timeoutMs: this.#timeoutMs,
      timeLeftMs: () => this.beganMs + (this.#timeoutMs ?? Infinity) - clock.monotonicMs(),
      isDrainHalfOver,
      onAdvance: () => this.#outcome.markAdvanced(),
      onEnded: ({ name: step, state, error, tookMs = 0 }) => {
        this.#advancedMs = clock.monotonicMs();
        const failed = state === 'failed';
        events.meter?.stepEnded(job, failed);
        if (!events.heard('step')) return;
        const event = { jobId: job.id, name: job.name, lane: job.lane, step, failed, error, tookMs };
        events.emit('step', withTenant(event, tenantOf(job.metadata)));
      },
      onEnd: (end) => this.#end(end),
    });
    // The first step can be called after the handler has ended or the claim was released. Such a step must not run.
    if (this.#handlerState === 'ended') this.#steps.handlerEnded({ result: undefined }, false);
    else if (this.#state !== 'open')
      this.#steps.abort(this.#abortReason ?? new RatchetAbort('shutdown', job.name, job.id));
    else if (this.#cancelReason !== undefined) this.#steps.endAsCanceled(this.#cancelReason);
    return this.#steps;
  }

  /**
   * Implements `ctx.cancel`. Returns the error that stops the handler, or undefined if the handler must continue. The
   * call has no effect once the execution is ending, because a `catch` block may then be handling a timeout or shutdown.
   *
   * @throws StepsUnsupportedError if the store cannot record the cancel.
   */
  cancel(reason: string): Error | undefined {
    if (!this.parts.steps) throw new StepsUnsupportedError('ctx.cancel');
    const abort = new RatchetAbort('canceled', this.job.name, this.job.id);
    const isOpen = this.#state === 'open' && this.#handlerState !== 'ended' && !this.isCanceled;
    if (this.#timingOut && !this.#steps?.isUndoing) return this.#abortReason;
    const effect = this.#steps ? this.#steps.cancel(reason, isOpen) : isOpen ? 'accepted' : 'late';
    if (effect === 'accepted') this.#cancelReason = reason;
    // A job with steps aborts its signal later, when its running steps have finished.
    if (effect === 'accepted' && !this.#steps) this.#context.abort(abort);
    // A throw would end the handler's loop over the other jobs of the chunk.
    if (effect === 'skipped' || this.handler.chunk) return undefined;
    if (effect !== 'late' || this.isCanceled) return abort;
    return this.#abortReason ?? new ExecutionEndedError(this.job.name, 'its outcome is decided', LATE_CANCEL);
  }

  /** Aborts the handler's signal. Nothing is recorded, because this execution no longer holds the claim. */
  abort(kind: AbortKind): void {
    if (this.#timingOut) this.#cut();
    // A cancel can still arrive after the shutdown. It must not restart the repeated warnings about a hung handler.
    if (this.#handlerState === 'ended' || this.#isShutDown) return;
    this.#isShutDown = kind === 'shutdown';
    this.#cut();
    this.#stop(kind);
  }

  /**
   * Notes that the claim is being released. The handler may run until it is aborted, but its transaction will not
   * commit.
   */
  markReleased(): void {
    if (this.#handlerState !== 'ended' || this.#timingOut) this.#cut();
  }

  /**
   * True if the job has recorded any steps. This can be read from the job's version, because recording the first step
   * adds a very large number to that version. No other claimed job can have a higher version than its handler.
   */
  #hasRecords(): boolean {
    return this.job.version > this.handler.definition.version && this.job.version > HASHED_KEYS_MARK;
  }

  #runHandler(): void {
    const onHandlerEnd = (how: HandlerEnd): void => {
      if ('error' in how && this.#steps?.isUndoing) this.#breakers?.threwInUndo(how.error);
      if (this.#steps) this.#steps.handlerEnded(how, this.#context.snoozeMs !== undefined);
      else this.#end(how);
    };
    this.#inJob(() => this.#invoke()).then(
      (result) => onHandlerEnd({ result }),
      (error: unknown) => onHandlerEnd({ error }),
    );
  }

  #end(how: ReplayEnd): void {
    if (this.#handlerState === 'ended') return;
    this.#markHandlerEnded();
    this.#steps?.close();
    this.hooks?.close();
    // Run the cleanups before the outcome is recorded. Otherwise the job's next execution could find that this
    // execution still holds a lock.
    const cleaning = this.#context.cleanUp();
    const reading = 'error' in how && this.#state === 'open' ? this.#retryDeadline?.read() : undefined;
    if (cleaning ?? reading ?? this.#timingOut)
      void Promise.all([cleaning, reading, this.#timingOut]).then(() => this.#report(how));
    else this.#report(how);
  }

  #report(how: ReplayEnd): void {
    if (!('left' in how)) return this.#notifyEnded(this.#settleHandlerEnd(how));
    if (this.#state === 'open') this.#record(this.#settlementOfLeft(how));
    // `removeTenant` waits for the late outcome of a canceled job.
    const error = this.#state === 'cut' && tenantOf(this.job.metadata) ? this.#abortReason : undefined;
    this.#notifyEnded(error && this.#lateOutcomeOf({ error }));
  }

  #notifyEnded(late: LateOutcome | undefined): void {
    this.#permitAlarm?.clear();
    this.listener.ended(this, late);
  }

  #settlementOfLeft(end: Extract<ReplayEnd, { left: string }>): Settlement {
    // An outage between steps repeats no step, and a handler with recorded steps expects to be replayed. After a lost claim,
    // whoever took the job decides whether it runs again.
    if (end.left === 'lost' ? !end.isInDoubt : this.#steps?.hasRecords) this.#outcome.setStarted(false);
    if (end.left === 'lost') return this.#outcome.lostClaim();
    // A step can call `ctx.cancel` after the execution has begun to end for another reason.
    if (this.#cancelReason !== undefined) return this.#outcome.canceled(this.#cancelReason);
    return end.left === 'outage'
      ? this.#outcome.troubled("the job's steps could not continue", end.cause)
      : this.#outcome.left(end);
  }

  #inJob<T>(work: () => T): T {
    const trace = this.#trace;
    return runInJob(this.#context, trace ? () => trace.run(work) : work);
  }

  /** Calls the handler in the job's restored context, unless the job has expired. */
  #invoke(): Promise<unknown> {
    const { job, handler, hooks } = this;
    // The hooks see the stored payload until it is decoded.
    if (hooks) this.#context.payload = job.payload;
    if (job.metadata !== undefined || handler.definition.expiresInMs !== undefined) {
      const expired = this.#hasRecords() ? undefined : expiryOf(job, handler, this.#sinceClaimMs());
      if (expired) return Promise.reject(expired);
    }
    // The job of a chunk cannot wait for this read, because it must join the call in this tick.
    const reading = this.#retryDeadline?.readAhead();
    // A chunk is decoded while it is gathered, and `context.run` is called once for all of its jobs.
    if (handler.member) return this.#call(handler.member.payload);
    const call = () => (hooks ? hooks.aroundHandler(() => this.#decodeAndCall()) : this.#decodeAndCall());
    return reading ? reading.then(call) : call();
  }

  /** Decodes the payload and calls the handler. If there is nothing to decode, the handler starts synchronously. */
  #decodeAndCall(): Promise<unknown> {
    const { definition } = this.handler;
    const { payload } = this.job;
    const version = this.#hasRecords() ? payloadVersion(this.job.version) : this.job.version;
    if (!definition.schema && version >= definition.version) return this.#call(payload);
    return decodePayload(definition, payload, version).then((decoded) => this.#call(decoded));
  }

  /** Calls the handler. Not `async`, because each extra promise would run the async context hooks for every job. */
  #call(payload: unknown): Promise<unknown> {
    const context = this.#context;
    try {
      // Validating or upcasting the payload can outlast a timeout or cancel. The handler must not start in that case.
      if (this.#abortReason) throw this.#abortReason;
      if (this.isCanceled) return Promise.resolve();
      const obstacle = this.#hasRecords() && whyNoSteps(this.handler);
      if (obstacle) throw new StepsUnsupportedError('A job with recorded steps', obstacle);
      context.payload = payload;
      // An undo replays the handler in any case.
      this.#outcome.setStarted(!this.#steps?.isUndoing);
      const enclosed = this.#transactional?.enclose(() => this.handler.invoke(payload, context));
      return enclosed ?? Promise.resolve(this.handler.invoke(payload, context));
    } catch (error) {
      // oxlint-disable-next-line typescript/prefer-promise-reject-errors -- whatever the handler threw
      return Promise.reject(error);
    } finally {
      this.#endWaitForCall();
    }
  }

  #endWaitForCall(): void {
    const wasLate = this.#callState === 'late';
    this.#callState = 'over';
    if (wasLate) this.listener.began?.(this);
  }

  #settleHandlerEnd(end: HandlerEnd): LateOutcome | undefined {
    if (this.#state !== 'open') return this.#lateOutcomeOf(end);
    const settlement = this.#settlementOf(end);
    // An undo with nothing to undo would still appear in the log, the events and the job's timeline.
    const skipsUndo =
      settlement.outcome === 'failed' && !settlement.steps && this.#steps?.hasOnlyEndedBatches;
    this.#record(skipsUndo ? { ...settlement, steps: 'final' } : settlement);
    return undefined;
  }

  #transactionalRun(context: TransactionalExecutionContext): TransactionalRun {
    return new TransactionalRun(this.parts.transactions, this.#outcome, this.handler, context, {
      isOpen: () => this.#state === 'open',
      isCanceled: () => this.isCanceled,
      ranMs: () => this.parts.clock.monotonicMs() - this.beganMs,
      startHandler: () => {
        this.#markHandlerStarted();
        return this.#invoke();
      },
      beforeFailure: () => this.#retryDeadline?.read(),
      markHandlerEnded: () => this.#markHandlerEnded(),
      settlementOf: (end) => this.#settlementOf(end),
      withLastProgress: (settlement) => this.#withLastProgress(settlement),
      settle: (end) => this.#settleHandlerEnd(end),
      record: (settlement) => this.#record(settlement),
      committed: (settlement) => {
        this.#state = 'settled';
        this.#breakers?.ended(settlement);
        this.#trace?.end(settlement.outcome);
        // Leave the job's async context, because the event listeners that this call triggers are not part of the job.
        inOwnContext(() => this.listener.decided(this, settlement));
      },
      cut: () => this.#cut(),
    });
  }

  #markHandlerStarted(): void {
    this.#handlerState = 'running';
    const { clock } = this.parts;
    const timeoutMs = this.#timeoutMs;
    if (timeoutMs === undefined) return;
    this.#context.deadline = new Date(clock.now().getTime() + timeoutMs);
    this.#unwatch = watchTimeout(clock, timeoutMs, {
      onSoftLimit: (usedMs) => {
        if (this.handler.member?.isFirst !== false)
          this.#log.warn('TIMEOUT_NEAR', { handler: this.handler.owner, usedMs, timeoutMs });
        // A timeout is recorded synchronously, so the schedule is read in advance.
        return this.#retryDeadline?.read();
      },
      takeHeldUpMs: () => this.#steps?.takeHeldUpMs() ?? 0,
      onExpired: () => this.#timedOut(timeoutMs),
    });
  }

  /** Notes that the handler has ended, or will never be called. */
  #markHandlerEnded(): void {
    this.#handlerState = 'ended';
    this.#endWaitForCall();
    this.#keptLog?.end();
    this.#unwatch?.();
  }

  #cut(): void {
    if (this.#state !== 'open') return;
    this.#state = 'cut';
    this.#breakers?.ended();
    this.#trace?.end('aborted');
    this.#progress.stop();
  }

  /**
   * Passes the job's outcome to the listener immediately. If the handler returns or throws after this, that no longer
   * changes the job.
   */
  #record(settlement: Settlement): void {
    this.#state = 'settled';
    this.#breakers?.ended(settlement);
    // A cancel is an expected end, so its reason does not mark the span as failed.
    this.#trace?.end(outcomeOf(settlement), settlement.steps === 'canceled' ? undefined : settlement.error);
    if (this.handler.member && outcomeOf(settlement) === 'failed') this.handler.member.noteFailed?.();
    this.listener.decided(this, this.#withLastProgress(settlement));
  }

  #withLastProgress(settlement: Settlement): Settlement {
    this.#progress.stop();
    const { last } = this.#progress;
    return last === undefined ? settlement : { ...settlement, progress: last };
  }

  #settlementOf(end: HandlerEnd): Settlement {
    if (this.#cancelReason !== undefined) return this.#outcome.canceled(this.#cancelReason);
    // Handle the error in the job's async context, so that the app's RetryPolicy runs as part of the job. The run of a
    // schedule with `scope: 'node'` has no job that could be postponed.
    if ('error' in end && this.handler.ofNode) return this.#inJob(() => this.#outcome.failed(end.error));
    if ('error' in end)
      return this.#inJob(() => this.#outcome.threw(end.error, this.parts.clock.now().getTime()));
    const { snoozeMs } = this.#context;
    return snoozeMs === undefined ? this.#outcome.succeeded(end.result) : this.#outcome.snoozed(snoozeMs);
  }

  backoffInsteadOf(retryAfter: unknown): number {
    return this.#outcome.backoffInsteadOf(retryAfter);
  }

  get maxRetries(): number {
    return this.#outcome.maxRetries;
  }

  isLastAttempt(step: FailedStep | undefined): boolean {
    if (this.handler.ofNode) return true;
    const delayMs = this.#outcome.forecastDelayMs(step, this.#steps?.isFailing);
    if (delayMs === Infinity) return true;
    // A retry that is due after the job has expired never reaches the handler. A job with steps does not expire.
    return !this.#steps && this.#sinceClaimMs() + delayMs > timeToExpiryMs(this.job, this.handler);
  }

  #sinceClaimMs(): number {
    return this.#bufferedMs + this.parts.clock.monotonicMs() - this.beganMs;
  }

  #lateOutcomeOf(end: HandlerEnd): LateOutcome {
    return this.#outcome.late(end, this.#transactional !== undefined, this.#context.snoozeMs);
  }

  #timedOut(timeoutMs: number): void {
    if (this.#state !== 'open') return;
    // Record the timeout as the job's outcome before aborting the signal, because the signal's listeners run
    // synchronously inside abort().
    const timeout = new JobTimeoutError(this.job.name, timeoutMs);
    const journal = this.#steps && this.parts.steps?.journal;
    if (journal?.awaitsServer(this.job.id)) return this.#timeOutAfterWrites(journal, timeout);
    if (this.isCanceled) this.#record(this.#settlementOf({ error: timeout }));
    else if (this.#steps?.overdueWork)
      this.#record(this.#outcome.troubled(`${this.#steps.overdueWork} before the timeout`, timeout));
    else if (!this.#breakers || !this.#steps?.isUndoing) this.#record(this.#outcome.failed(timeout));
    else
      this.#timingOut = this.#outcome.undoTimedOut(timeout).then((settlement) => {
        if (this.#state === 'open') this.#record(settlement);
      });
    this.#stop('timeout');
  }

  /** Stops the handler now, but keeps the claim until its finished steps are recorded, because they would otherwise run again. */
  #timeOutAfterWrites(journal: Journal, timeout: Error): void {
    const isOver = (): boolean => this.#state !== 'open';
    this.#timingOut = journal.finishWrites(this.job, isOver).then(() => {
      if (isOver()) return;
      const excuse = "the database could not record the job's steps before the timeout";
      this.#record(
        this.isCanceled ? this.#settlementOf({ error: timeout }) : this.#outcome.troubled(excuse, timeout),
      );
      if (this.#handlerState === 'running') this.#watchAfterAbort('timeout');
    });
    this.#abortHandler('timeout');
  }

  #stop(kind: AbortKind): void {
    this.#watchAfterAbort(kind);
    this.#abortHandler(kind);
  }

  #watchAfterAbort(kind: AbortKind): void {
    this.#unwatch?.();
    // Only a running handler can hang. A handler that still waits for its transaction will never be called, and the
    // handler of a chunk continues for its other jobs.
    if (this.#handlerState === 'running' && (this.handler.member?.noteAbort() ?? true))
      this.#unwatch = this.parts.hungHandlers.watch({ job: this.job, kind, handler: this.handler });
    if (kind === 'timeout' || kind === 'canceled') this.#warnWhenPermitsExpire();
  }

  #abortHandler(kind: AbortKind): void {
    // Abort in the job's async context, so that listeners on the signal run as part of the job and not of the caller.
    const reason = new RatchetAbort(kind, this.job.name, this.job.id);
    this.#abortReason ??= reason;
    this.#inJob(() => this.#context.abort(reason));
    this.#transactional?.abort(reason);
    this.#steps?.abort(this.#abortReason);
  }

  #warnWhenPermitsExpire(): void {
    const { clock, settings } = this.parts;
    const graceMs = settings.permitGraceMs;
    if (!hasRealLimit(this.job.turns) || graceMs === 0 || this.#permitAlarm) return;
    this.#permitAlarm = new Alarm(clock, { background: true });
    this.#permitAlarm.set(graceMs, () =>
      this.#log.warn('PERMITS_EXPIRED', { handler: this.handler.owner, graceMs }),
    );
  }
}
