/**
 * Runs one claimed job, from the call of its handler to its settlement (the outcome that will be recorded).
 * `RunningJobs` and the test kit start jobs through `Executor`. An error of a handler must never escape from here. If a
 * handler ends after a timeout or abort, its result is a "late outcome", which does not change the job.
 */
import {
  type AbortKind,
  ClaimLostError,
  JobTimeoutError,
  RatchetAbort,
} from '../../errors/execution-errors.js';
import { StepsUnsupportedError } from '../../errors/step-errors.js';
import { makeDefinition } from '../../jobs/define-job.js';
import type { ChildIntake, HandlerRegistry, RegisteredHandler } from '../../jobs/handler-registry.js';
import { decodePayload } from '../../jobs/payload-codec.js';
import type { RetryPolicy } from '../../jobs/retry-policy.js';
import { HASHED_KEYS_MARK, MAX_STEPS_VERSION, payloadVersion } from '../../jobs/steps.js';
import { redactedMessage } from '../../support/logging/redact-error.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { ExecutionTrace } from '../../events/instrumentation.js';
import type { ClaimedJob, ProgressReport, Settlement } from '../../store/exchange.js';
import type { LateOutcome } from '../../store/job-queue.js';
import { isOutage } from '../../store/store-fault.js';
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';
import { JobSteps } from '../steps/job-steps.js';
import type { NodeSteps } from '../steps/node-steps.js';
import type { HandlerEnd, ReplayEnd } from '../steps/replay.js';
import { NodeStopping } from '../store-retries.js';
import {
  ExecutionContext,
  ExecutionProgress,
  type HoldLimit,
  NodeRunContext,
  runInJob,
  TransactionalExecutionContext,
} from './context.js';
import type { SettlementWithin } from '../../store/transactions.js';
import type { HandlerTransaction } from './handler-transaction.js';
import type { StepTransactionSource } from './handler-transactions.js';
import type { KeptLog, LogKeeper } from './log-keeper.js';
import { ExecutionLog, type ExecutionSettings, outcomeOf, SettlementMaker } from './outcome.js';
import { type Affected, Setbacks } from './setbacks.js';
import { HungHandlerWatch } from './hung-handler-watch.js';

const NOT_IN_TRANSACTION =
  'cannot run in a transactional handler, because a rollback would undo work that is recorded as done. ' +
  'Remove the option transactional from @Job, and set it on the steps instead.';

/** The fraction of the timeout after which a warning is logged. */
const SOFT_LIMIT = 0.8;
/** The time for which a job is snoozed if this node has no handler for it. Afterwards any node can claim the job. */
const NO_HANDLER_DELAY_MS = 30_000;

export interface ExecutorParts {
  readonly settings: ExecutionSettings;
  readonly handlers: Pick<HandlerRegistry, 'find'>;
  readonly retryPolicy: RetryPolicy;
  readonly clock: Clock;
  readonly children: ChildIntake;
  readonly nodeId: string;
  readonly logs: Pick<LogKeeper, 'open' | 'deleteAfterSuccess'>;
  readonly events: EngineEvents;
  /**
   * True if the store can track how long a job has been waiting for an unavailable service. Only then may an error with
   * `retryAfter` snooze the job.
   */
  readonly outages?: boolean;
  /** Undefined if the store does not support steps. */
  readonly steps?: NodeSteps | undefined;
  /** Implements `ctx.limit().hold()`. */
  readonly holdLimit: HoldLimit;
  readonly transactions: StepTransactionSource;
}

/** The callbacks through which an execution reports to the code that started it. They must not throw. */
export interface ExecutionListener {
  /** Reports the job's progress, at most once a second. The last value is also stored with the job's outcome. */
  progressed(report: ProgressReport): void;
  /** Called when a transactional handler has received its transaction and has been invoked. */
  began?(execution: Execution): void;
  /**
   * Delivers the outcome to record (the settlement) as soon as the handler ends or times out. Never called if the
   * execution was aborted first.
   */
  decided(execution: Execution, settlement: Settlement): void;
  /**
   * Called when the handler has ended, perhaps long after a timeout. `late` is the handler's result or error, if it
   * came too late to become the job's outcome.
   */
  ended(execution: Execution, late: LateOutcome | undefined): void;
}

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
    this.#parts = {
      ...parts,
      hungHandlers: new HungHandlerWatch(parts.clock),
      setbacks: new Setbacks(parts.clock),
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

  get hungHandlers(): Pick<HungHandlerWatch, 'report'> {
    return this.#parts.hungHandlers;
  }

  /** Creates an execution without starting it, so that the caller can register it before calling `run()`. */
  prepare(job: ClaimedJob, listener: ExecutionListener): Execution {
    this.#started.add(job.name);
    const handler = this.#parts.handlers.find(job.name) ?? missingHandler(job);
    return new Execution(this.#parts, job, handler, listener);
  }

  /** Starts an execution that reports through promises. This suits callers that run few jobs and want to await them. */
  start(job: ClaimedJob, progressed: ExecutionListener['progressed'] = () => {}): RunningExecution {
    const listener: ExecutionListener = { progressed, decided: () => {}, ended: () => {} };
    const execution = Object.assign(this.prepare(job, listener), {
      settlement: new Promise<Settlement>(
        (resolve) => (listener.decided = (_, settlement) => resolve(settlement)),
      ),
      ended: new Promise<LateOutcome | undefined>((resolve) => (listener.ended = (_, late) => resolve(late))),
    });
    execution.run();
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
 * Returns a substitute handler that snoozes the job. A node claims only jobs that it has a handler for, so this should
 * not happen. Snoozing uses no retry, and keeps the job from being claimed in a tight loop.
 */
function missingHandler(job: ClaimedJob): RegisteredHandler {
  new ExecutionLog(job).warn(
    `This node has no handler for the job. The job can be claimed again in ${NO_HANDLER_DELAY_MS / 1_000} s. ` +
      'This does not use a retry.',
  );
  return {
    definition: makeDefinition('missing', {}),
    owner: 'no handler',
    invoke: (_, context) => Promise.resolve(context.snooze(NO_HANDLER_DELAY_MS)),
  };
}

type ExecutionParts = ExecutorParts & {
  readonly hungHandlers: HungHandlerWatch;
  readonly setbacks: Setbacks;
  readonly isDrainHalfOver: () => boolean;
};

/**
 * One attempt at one job. An execution is in one of three states:
 *
 * - `open`: the handler is running, and its result or error will become the settlement.
 * - `settled`: the settlement is decided, because the handler has ended or timed out. After a timeout the handler may
 *   still run.
 * - `cut`: the execution was aborted or released before it was settled, and will record nothing.
 *
 * A handler that ends after the `open` state produces a late outcome. The slot is not free until the handler ends.
 *
 * A transactional handler records its success as the last write of its own transaction. While that write may be in
 * flight (`commit` is `pending`), the execution cannot be aborted, and the lock on the job decides the outcome. Until
 * then the handler counts as running, because the statements and child jobs that it started are still awaited.
 *
 * After a failure, the transaction is rolled back first, and the job is then settled as usual. After an abort or
 * timeout it is rolled back immediately, even if the handler still runs, so that its locks cannot block the next
 * execution.
 */
export class Execution {
  /** The time at which the execution was created, on the monotonic clock. */
  readonly beganMs: number;
  readonly #context: ExecutionContext;
  readonly #progress: ExecutionProgress;
  readonly #outcome: SettlementMaker;
  readonly #log: ExecutionLog;
  readonly #keptLog: KeptLog | undefined;
  readonly #timeoutMs: number | undefined;
  #state: 'open' | 'settled' | 'cut' = 'open';
  /** The state of the handler. `waiting` means that the handler still waits for its transaction to start. */
  #handlerState: 'waiting' | 'running' | 'ended' = 'waiting';
  #commit: Execution['commit'];
  #abortReason: Error | undefined;
  #trace: ExecutionTrace | undefined;
  #transaction: HandlerTransaction | undefined;
  /** Undefined until the handler calls its first step. For a job that has step records, this is set from the start. */
  #steps: JobSteps | undefined;
  /** Cancels the timeout or, after an abort, the check for a hung handler. */
  #unwatch: (() => void) | undefined;
  /**
   * After a timeout or cancel, a handler that still runs keeps its limit permits for the time `permitGrace`. This alarm
   * fires when that time is over.
   */
  #permitAlarm: Alarm | undefined;

  constructor(
    private readonly parts: ExecutionParts,
    readonly job: ClaimedJob,
    private readonly handler: RegisteredHandler,
    private readonly listener: ExecutionListener,
  ) {
    const { clock, settings, retryPolicy } = parts;
    const { definition } = handler;
    const log = new ExecutionLog(job);
    const progress = new ExecutionProgress(
      clock,
      (value) => listener.progressed({ id: job.id, claimSeq: job.claimSeq, value }),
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
    this.#context = new Context(job, parts, progress, log, this.#keptLog, this);
    this.#progress = progress;
    this.#outcome = new SettlementMaker(job, definition, settings, retryPolicy, log);
    this.#log = log;
    this.#timeoutMs = job.timeoutMs ?? definition.timeoutMs ?? settings.timeoutMs;
    this.#commit = handler.transactional && 'none';
  }

  /**
   * The commit state of a transactional handler, which records its own outcome. Undefined for other handlers.
   *
   * - `none`: the transaction has not recorded an outcome.
   * - `pending`: the commit may be in flight. Only the database knows the result, so no other code may settle or
   *   release the claim.
   * - `done`: the outcome is committed.
   */
  get commit(): 'none' | 'pending' | 'done' | undefined {
    return this.#commit;
  }

  get steps(): JobSteps | undefined {
    return this.#steps;
  }

  get awaitsTransaction(): boolean {
    return this.#handlerState === 'waiting';
  }

  /** Starts the execution. The listener is notified of the end asynchronously, in the async context of this call. */
  run(): void {
    const context = this.#context;
    this.#trace = this.parts.events.tracer?.execute(this.job);
    context.traceId = this.#trace?.traceId;
    if (context instanceof TransactionalExecutionContext) {
      void this.#inJob(() => this.#runInTransaction(context))
        .finally(() => context.cleanUp())
        .then((late) => this.#notifyEnded(late));
      return;
    }
    this.#markHandlerStarted();
    if (this.#hasRecords() && this.parts.steps)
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
    if (handler.transactional) refuse(NOT_IN_TRANSACTION);
    if (handler.ofNode) refuse("needs a job, but a schedule with scope 'node' does not create jobs.");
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
      resultBytes: settings.limits.resultBytes,
      stepBytes: settings.limits.stepBytes,
      timeoutMs: this.#timeoutMs,
      timeLeftMs: () => this.beganMs + (this.#timeoutMs ?? Infinity) - clock.monotonicMs(),
      isDrainHalfOver,
      onAdvance: () => (this.#outcome.hasAdvanced = true),
      onEnded: ({ name: step, state, error, tookMs = 0 }) => {
        const failed = state === 'failed';
        events.meter?.stepEnded(job, failed);
        if (events.heard('step'))
          events.emit('step', { jobId: job.id, name: job.name, lane: job.lane, step, failed, error, tookMs });
      },
      onEnd: (end) => this.#end(end),
    });
    // The first step can be called after the handler has ended or the claim was released. Such a step must not run.
    if (this.#handlerState === 'ended') this.#steps.handlerEnded({ result: undefined }, false);
    else if (this.#state !== 'open')
      this.#steps.abort(this.#abortReason ?? new RatchetAbort('shutdown', job.name, job.id));
    return this.#steps;
  }

  /** Aborts the handler's signal. Nothing is recorded, because this execution no longer holds the claim. */
  abort(kind: AbortKind): void {
    if (this.#handlerState === 'ended') return;
    this.#cut();
    this.#stop(kind);
  }

  /**
   * Notes that the claim is being released. The handler may run until it is aborted, but its transaction will not
   * commit.
   */
  markReleased(): void {
    if (this.#handlerState !== 'ended') this.#cut();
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
    // Run the cleanups before the outcome is recorded. Otherwise the job's next execution could find that this
    // execution still holds a lock.
    const cleaning = this.#context.cleanUp();
    if (cleaning) void cleaning.then(() => this.#report(how));
    else this.#report(how);
  }

  #report(how: ReplayEnd): void {
    if (!('left' in how)) return this.#notifyEnded(this.#settleHandlerEnd(how));
    if (this.#state === 'open') this.#record(this.#settlementOfLeft(how));
    this.#notifyEnded(undefined);
  }

  #notifyEnded(late: LateOutcome | undefined): void {
    this.#permitAlarm?.clear();
    this.listener.ended(this, late);
  }

  #settlementOfLeft(end: Extract<ReplayEnd, { left: string }>): Settlement {
    if (end.left === 'lost') return this.parts.setbacks.lostClaim(this.#affected());
    return end.left === 'outage'
      ? this.#outage("the job's steps could not continue", end.cause)
      : this.#outcome.left(end);
  }

  #outage(what: string, cause: unknown): Settlement {
    return this.parts.setbacks.outage(this.#affected(), what, cause);
  }

  #affected(): Affected {
    return { job: this.job, outcome: this.#outcome, log: this.#log };
  }

  #inJob<T>(work: () => T): T {
    const trace = this.#trace;
    return runInJob(this.#context, trace ? () => trace.run(work) : work);
  }

  /** Decodes the payload and calls the handler. If there is nothing to decode, the handler starts synchronously. */
  #invoke(): Promise<unknown> {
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
      if (this.handler.transactional && this.#hasRecords())
        throw new StepsUnsupportedError('A job with recorded steps', NOT_IN_TRANSACTION);
      context.payload = payload;
      return Promise.resolve(this.handler.invoke(payload, context));
    } catch (error) {
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- whatever the handler threw
      return Promise.reject(error);
    }
  }

  #settleHandlerEnd(end: HandlerEnd): LateOutcome | undefined {
    if (this.#state !== 'open') return this.#lateOutcomeOf(end);
    this.#record(this.#settlementOf(end));
    return undefined;
  }

  async #runInTransaction(context: TransactionalExecutionContext): Promise<LateOutcome | undefined> {
    const transaction = await this.#beginTransaction();
    if (!transaction) return undefined;
    this.#transaction = transaction;
    context.enter(transaction.begun);
    if (transaction.begun.isStrict) this.#progress.hold();
    this.#markHandlerStarted();
    const invoked = this.#invoke();
    this.listener.began?.(this);
    const end: HandlerEnd = await invoked.then(
      (result) => ({ result }),
      (error: unknown) => ({ error }),
    );
    if (this.#state === 'open' && 'result' in end) return this.#complete(end, transaction, context);
    return this.#rollBackAndSettle(end, transaction);
  }

  /** Starts the handler's transaction. Returns undefined if the handler must not run, as after a lost claim. */
  async #beginTransaction(): Promise<HandlerTransaction | undefined> {
    const { transactions } = this.parts;
    try {
      const transaction = await transactions.begin(this.job, this.handler, this.#context.signal);
      if (transaction && this.#state === 'open') return transaction;
      await transaction?.rollBack();
      if (this.#state === 'open') this.#record(this.parts.setbacks.lostClaim(this.#affected()));
    } catch (error) {
      if (this.#state === 'open' && isOutage(error))
        this.#record(this.#outage("the job's transaction could not be started", error));
      else if (this.#state === 'open') this.#record(this.#outcome.failed(error));
    }
    this.#markHandlerEnded();
    return undefined;
  }

  async #complete(
    end: HandlerEnd,
    transaction: HandlerTransaction,
    context: TransactionalExecutionContext,
  ): Promise<LateOutcome | undefined> {
    let settlement = this.#settlementOf(end);
    const missed = await unlessAborted(context.signal, context.missedRefusal());
    if (missed || this.#isClosed()) return this.#rollBackAndSettle(missed ?? end, transaction);
    try {
      const completed = await transaction.complete(() => {
        if (this.#isClosed()) throw new ClaimLostError(this.job.id, this.job.claimSeq);
        this.#commit = 'pending';
        this.#markHandlerEnded();
        this.#progress.stop();
        settlement = this.#withProgress(settlement);
        return this.#withRunTime(settlement as SettlementWithin);
      });
      this.#commit = completed === 'recorded' ? 'done' : 'none';
      if (completed === 'recorded') {
        this.#state = 'settled';
        this.#trace?.end(settlement.outcome);
        // Leave the job's async context, because the event listeners that this call triggers are not part of the job.
        inOwnContext(() => this.listener.decided(this, settlement));
        return undefined;
      }
      if (completed !== 'lost') return this.#release(completed.excused);
    } catch (error) {
      // The node is stopping and will never learn whether the commit succeeded, so `commit` stays `pending`.
      if (error instanceof NodeStopping) return undefined;
      this.#commit = 'none';
      this.#markHandlerEnded();
      const serverFault = this.#isClosed() ? undefined : await transaction.serverFault(error);
      if (this.#isClosed()) return this.#lateOutcomeOf(end);
      this.#record(serverFault ? this.#outage(serverFault, error) : this.#outcome.failed(error));
      return undefined;
    }
    this.#cut();
    return this.#lateOutcomeOf(end);
  }

  async #rollBackAndSettle(
    end: HandlerEnd,
    transaction: HandlerTransaction,
  ): Promise<LateOutcome | undefined> {
    this.#markHandlerEnded();
    // Roll back before the failure is recorded, so that the next execution does not wait for this transaction's locks.
    await transaction.rollBack();
    this.#commit = 'none';
    if (this.#isClosed() || !('error' in end)) return this.#settleHandlerEnd(end);
    if (await transaction.excuses(end.error)) return this.#release(end.error);
    const serverFault = await transaction.serverFault(end.error);
    if (this.#isClosed() || !serverFault) return this.#settleHandlerEnd(end);
    this.#record(this.#outage(serverFault, end.error));
    return undefined;
  }

  /** Releases the job after an error that the handler did not cause. The job is due immediately, and uses no retry. */
  #release(cause: unknown): undefined {
    this.#log.warn(
      `The job is released and will run again. This does not use a retry. Cause: ${redactedMessage(cause)}`,
    );
    this.#record(this.#outcome.released(cause));
  }

  #markHandlerStarted(): void {
    this.#handlerState = 'running';
    const { clock } = this.parts;
    const timeoutMs = this.#timeoutMs;
    if (timeoutMs === undefined) return;
    const softMs = Math.floor(timeoutMs * SOFT_LIMIT);
    const alarm = new Alarm(clock, { background: true });
    this.#context.deadline = new Date(clock.now().getTime() + timeoutMs);
    this.#unwatch = () => alarm.clear();
    const expire = (): void => {
      const heldUpMs = this.#steps?.takeHeldUpMs() ?? 0;
      if (heldUpMs > 0) alarm.set(heldUpMs, expire);
      else this.#timedOut(timeoutMs);
    };
    alarm.set(softMs, () => {
      this.#log.warn(`${this.handler.owner} has used ${softMs} ms of its timeout of ${timeoutMs} ms.`);
      alarm.set(timeoutMs - softMs, expire);
    });
  }

  /**
   * True if the state is no longer `open`. This is a method because TypeScript would keep `#state` narrowed across an
   * `await`.
   */
  #isClosed(): boolean {
    return this.#state !== 'open';
  }

  /** Notes that the handler has ended, or will never be called. */
  #markHandlerEnded(): void {
    this.#handlerState = 'ended';
    this.#keptLog?.end();
    this.#unwatch?.();
  }

  #cut(): void {
    if (this.#state !== 'open') return;
    this.#state = 'cut';
    this.#trace?.end('aborted');
    this.#progress.stop();
  }

  /**
   * Passes the job's outcome to the listener immediately. If the handler returns or throws after this, that no longer
   * changes the job.
   */
  #record(settlement: Settlement): void {
    this.#state = 'settled';
    this.#progress.stop();
    this.#trace?.end(outcomeOf(settlement), settlement.error);
    this.listener.decided(this, this.#withProgress(settlement));
  }

  #withProgress(settlement: Settlement): Settlement {
    const { last } = this.#progress;
    return last === undefined ? settlement : { ...settlement, progress: last };
  }

  /** Adds the run time to the settlement, if the database has no start time for the job. */
  #withRunTime(settlement: SettlementWithin): SettlementWithin {
    return this.job.begun
      ? settlement
      : { ...settlement, ranMs: this.parts.clock.monotonicMs() - this.beganMs };
  }

  #settlementOf(end: HandlerEnd): Settlement {
    // Handle the error in the job's async context, so that the app's RetryPolicy runs as part of the job.
    if ('error' in end) return this.#inJob(() => this.#threw(end.error));
    const { snoozeMs } = this.#context;
    return snoozeMs === undefined ? this.#outcome.succeeded(end.result) : this.#outcome.snoozed(snoozeMs);
  }

  backoffInsteadOf(retryAfter: unknown): number {
    return this.#outcome.backoffInsteadOf(retryAfter);
  }

  #threw(error: unknown): Settlement {
    const { outages, clock } = this.parts;
    return outages && !this.handler.ofNode
      ? this.#outcome.threw(error, clock.now().getTime())
      : this.#outcome.failed(error);
  }

  /**
   * Returns the outcome of a handler that ended too late, for example after a timeout or abort. The retry policy is not
   * called, because this outcome no longer changes the job.
   */
  #lateOutcomeOf(end: HandlerEnd): LateOutcome {
    const { job } = this;
    const claim = { jobId: job.id, claimSeq: job.claimSeq };
    if ('error' in end) return { ...claim, outcome: 'failed', error: this.#outcome.errorOf(end.error) };
    // A transactional handler that returns late counts as failed, because all of its writes were rolled back.
    if (this.handler.transactional)
      return {
        ...claim,
        outcome: 'failed',
        error: this.#outcome.errorOf(new ClaimLostError(job.id, job.claimSeq)),
      };
    return { ...claim, outcome: this.#context.snoozeMs === undefined ? 'succeeded' : 'snoozed' };
  }

  #timedOut(timeoutMs: number): void {
    if (this.#state !== 'open') return;
    // Record the timeout as the job's outcome before aborting the signal, because the signal's listeners run
    // synchronously inside abort().
    const timeout = new JobTimeoutError(this.job.name, timeoutMs);
    const excuse = this.#steps?.awaitsTransactionOnly
      ? "a step's transaction could not be started before the timeout"
      : this.#steps && this.parts.steps?.journal.awaitsServer(this.job.id)
        ? "the database could not record the job's steps before the timeout"
        : undefined;
    this.#record(excuse ? this.#outage(excuse, timeout) : this.#outcome.failed(timeout));
    this.#stop('timeout');
  }

  #stop(kind: AbortKind): void {
    this.#unwatch?.();
    // Only a running handler can hang. A handler that still waits for its transaction will never be called.
    if (this.#handlerState === 'running')
      this.#unwatch = this.parts.hungHandlers.watch({ job: this.job, kind, owner: this.handler.owner });
    if (kind === 'timeout' || kind === 'canceled') this.#warnWhenPermitsExpire();
    // Abort in the job's async context, so that listeners on the signal run as part of the job and not of the caller.
    const reason = new RatchetAbort(kind, this.job.name, this.job.id);
    this.#abortReason ??= reason;
    this.#inJob(() => this.#context.abort(reason));
    void this.#transaction?.rollBack(reason);
    this.#steps?.abort(this.#abortReason);
  }

  #warnWhenPermitsExpire(): void {
    const { clock, settings } = this.parts;
    const graceMs = settings.permitGraceMs;
    if (!this.job.turns || graceMs === 0 || this.#permitAlarm) return;
    this.#permitAlarm = new Alarm(clock, { background: true });
    this.#permitAlarm.set(graceMs, () =>
      this.#log.warn(
        `${this.handler.owner} is still running at the end of permitGrace, ` +
          `${graceMs} ms after its timeout or cancel. ` +
          'Its permits are released, so the next job under the same limits may run at the same time. ' +
          'Make the handler stop when ctx.signal is aborted, or raise permitGrace.',
      ),
    );
  }
}

/** Waits for `work`, but resolves to undefined as soon as the signal is aborted. */
function unlessAborted<T>(signal: AbortSignal, work: Promise<T>): Promise<T | undefined> {
  if (signal.aborted) return Promise.resolve(undefined);
  return new Promise((resolve, reject) => {
    const aborted = (): void => resolve(undefined);
    signal.addEventListener('abort', aborted, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', aborted));
  });
}
