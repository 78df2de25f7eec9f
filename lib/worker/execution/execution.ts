/** One attempt at one job, from the call of its handler to its settlement. */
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
import { HASHED_KEYS_MARK, MOST_STEPS_VERSION, ownVersion } from '../../jobs/steps.js';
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
import { Stragglers } from './stragglers.js';

const NOT_IN_TRANSACTION =
  'cannot run in a transactional handler, whose rollback would undo what is recorded as done; leave transactional out of @Job, and give it to the steps';

/** The part of a timeout after which the handler's owner is warned. */
const SOFT_LIMIT = 0.8;
/** A job that came to a node without its handler tries again after this long, on whatever node claims it then. */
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
  /** The store keeps count of outages, so that errors with `retryAfter` may snooze. */
  readonly outages?: boolean;
  /** Without it handlers have no steps. */
  readonly steps?: NodeSteps | undefined;
  /** For `ctx.limit()`. */
  readonly holdLimit: HoldLimit;
  readonly transactions: StepTransactionSource;
}

/** What an execution tells its owner. None of it may throw. */
export interface ExecutionListener {
  /** At most once a second; the last value rides on the settlement too. */
  progressed(report: ProgressReport): void;
  /** A transactional handler has its transaction, and was called. */
  began?(execution: Execution): void;
  /** What to record, as soon as that is known: the handler's end, or its timeout. Never called for one that was aborted before. */
  decided(execution: Execution, settlement: Settlement): void;
  /** The handler has ended, perhaps long after a timeout. `late` is what it said, when the settlement did not carry that. */
  ended(execution: Execution, late: LateOutcome | undefined): void;
}

/** An execution with promises in place of a listener. They never reject. */
export type RunningExecution = Execution & {
  readonly settlement: Promise<Settlement>;
  readonly ended: Promise<LateOutcome | undefined>;
};

/**
 * Runs claimed jobs: decodes the payload, calls the handler, and makes of what it does the settlement to record. It knows no store and
 * no loop, so that the test kit runs jobs by the same code. Nothing that a handler does escapes it.
 */
export class Executor {
  readonly #parts: ExecutionParts;
  readonly #started = new Set<string>();
  #drain: { readonly isHalfOver: boolean } | undefined;

  constructor(parts: ExecutorParts) {
    this.#parts = {
      ...parts,
      stragglers: new Stragglers(parts.clock),
      setbacks: new Setbacks(parts.clock),
      isDrainHalfOver: () => this.#drain?.isHalfOver === true,
    };
  }

  /** The node drains. Jobs start no new step in the second half of that time. */
  drainsUntil(deadline: { readonly isHalfOver: boolean }): void {
    this.#drain = deadline;
  }

  get stragglers(): Pick<Stragglers, 'report'> {
    return this.#parts.stragglers;
  }

  /** The owner takes note of it, and then calls {@link Execution.run}. */
  prepare(job: ClaimedJob, listener: ExecutionListener): Execution {
    this.#started.add(job.name);
    const handler = this.#parts.handlers.find(job.name) ?? missingHandler(job);
    return new Execution(this.#parts, job, handler, listener);
  }

  /** For those who run few jobs, and would rather await them. */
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

  /** The names of the jobs that it started since it was last asked. */
  takeStarted(): string[] {
    const names = [...this.#started];
    this.#started.clear();
    return names;
  }
}

/** Claims ask for the handlers that a node has, so this is a fault; it must cost the job nothing and must not spin. */
function missingHandler(job: ClaimedJob): RegisteredHandler {
  new ExecutionLog(job).warn(
    `this node has no handler for it; given back for ${NO_HANDLER_DELAY_MS / 1_000} s`,
  );
  return {
    definition: makeDefinition('missing', {}),
    owner: 'no handler',
    invoke: (_, context) => Promise.resolve(context.snooze(NO_HANDLER_DELAY_MS)),
  };
}

type ExecutionParts = ExecutorParts & {
  readonly stragglers: Stragglers;
  readonly setbacks: Setbacks;
  readonly isDrainHalfOver: () => boolean;
};

/**
 * One attempt at one job.
 *
 * - `open`: the body runs and its end will be the settlement.
 * - `settled`: the settlement is given: by the body's end, or by the timeout while the body goes on.
 * - `cut`: aborted before it was settled; nothing will be recorded under its claim.
 *
 * Whatever the body does once it is no longer `open` is a late outcome. The slot is free when the body ends, not before.
 *
 * In a transaction a success is settled by the transaction's own last write: while that may be under way (`commit` is
 * `pending`) nothing cuts the execution off any more, and the job's lock decides. Until then the body counts as running, since what
 * it left behind is waited for. Everything else rolls back first, and is then settled as ever; what is aborted or timed out is
 * rolled back at once, however long its body goes on: it must not keep its locks from the next execution.
 */
export class Execution {
  /** On the monotonic clock. */
  readonly beganMs: number;
  readonly #context: ExecutionContext;
  readonly #progress: ExecutionProgress;
  readonly #outcome: SettlementMaker;
  readonly #log: ExecutionLog;
  readonly #kept: KeptLog | undefined;
  readonly #timeoutMs: number | undefined;
  #state: 'open' | 'settled' | 'cut' = 'open';
  /** `waiting`: for its transaction. */
  #body: 'waiting' | 'running' | 'ended' = 'waiting';
  #commit: Execution['commit'];
  #abortReason: Error | undefined;
  #trace: ExecutionTrace | undefined;
  #transaction: HandlerTransaction | undefined;
  /** From the first step on, or from the start of a job that has records. */
  #steps: JobSteps | undefined;
  /** Ends what watches the body: its timeout, or once it was aborted the look whether it goes on all the same. */
  #unwatch: (() => void) | undefined;
  /** Rings when the permits that it keeps after a timeout or cancel expire. */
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
      this.#kept = parts.logs.open(job, definition);
    this.#context = new Context(job, parts, progress, log, this.#kept, this);
    this.#progress = progress;
    this.#outcome = new SettlementMaker(job, definition, settings, retryPolicy, log);
    this.#log = log;
    this.#timeoutMs = job.timeoutMs ?? definition.timeoutMs ?? settings.timeoutMs;
    this.#commit = handler.transactional && 'none';
  }

  /**
   * Of an execution that records its outcome itself, in its own transaction. `pending`: that may be happening now, so that only
   * the database knows, and nobody else may speak for the claim. `done`: its settlement is recorded. Undefined for all others.
   */
  get commit(): 'none' | 'pending' | 'done' | undefined {
    return this.#commit;
  }

  get steps(): JobSteps | undefined {
    return this.#steps;
  }

  get awaitsTransaction(): boolean {
    return this.#body === 'waiting';
  }

  /** Its end is told later, never within this call, and in the async context of this call. */
  run(): void {
    const context = this.#context;
    this.#trace = this.parts.events.tracer?.execute(this.job);
    context.traceId = this.#trace?.traceId;
    if (context instanceof TransactionalExecutionContext) {
      void this.#inJob(() => this.#runWithin(context))
        .finally(() => context.cleanUp())
        .then((late) => this.#notifyEnded(late));
      return;
    }
    this.#bodyBegins();
    if (this.#hasRecords() && this.parts.steps)
      this.#inJob(() => this.stepsFor('step').resume(() => this.#runBody()));
    else this.#runBody();
  }

  /** For its context. @throws StepsUnsupportedError */
  stepsFor(method: string): JobSteps {
    if (this.#steps) return this.#steps;
    const { job, handler } = this;
    const { steps: node, transactions, settings, events, clock, isDrainHalfOver } = this.parts;
    const refuse = (why?: string): never => {
      throw new StepsUnsupportedError(`ctx.${method}`, why);
    };
    if (handler.transactional) refuse(NOT_IN_TRANSACTION);
    if (handler.ofNode) refuse("needs a job, and a schedule of scope 'node' makes none");
    if (ownVersion(job.version, handler.definition.version) > MOST_STEPS_VERSION)
      refuse(`needs a version of at most ${MOST_STEPS_VERSION}`);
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
    // The first call may come late: after the handler has ended, or after the claim was released.
    if (this.#body === 'ended') this.#steps.handlerEnded({ result: undefined }, false);
    else if (this.#state !== 'open')
      this.#steps.abort(this.#abortReason ?? new RatchetAbort('shutdown', job.name, job.id));
    return this.#steps;
  }

  /** Aborts the handler's signal. It settles nothing: the claim is no longer ours to settle. */
  abort(kind: AbortKind): void {
    if (this.#body === 'ended') return;
    this.#cut();
    this.#stop(kind);
  }

  /** The claim is being given back; the body may go on until it is aborted, but a transaction is not committed. */
  handedBack(): void {
    if (this.#body !== 'ended') this.#cut();
  }

  /** Only the mark of steps makes a claimed job newer than its handler. */
  #hasRecords(): boolean {
    return this.job.version > this.handler.definition.version && this.job.version > HASHED_KEYS_MARK;
  }

  #runBody(): void {
    const over = (how: HandlerEnd): void => {
      if (this.#steps) this.#steps.handlerEnded(how, this.#context.snoozeMs !== undefined);
      else this.#end(how);
    };
    this.#inJob(() => this.#invoke()).then(
      (result) => over({ result }),
      (error: unknown) => over({ error }),
    );
  }

  #end(how: ReplayEnd): void {
    if (this.#body === 'ended') return;
    this.#bodyDone();
    this.#steps?.close();
    // The cleanups come before the settlement, so that the next execution of the job does not find a lock still held.
    const cleaning = this.#context.cleanUp();
    if (cleaning) void cleaning.then(() => this.#report(how));
    else this.#report(how);
  }

  #report(how: ReplayEnd): void {
    if (!('left' in how)) return this.#notifyEnded(this.#ended(how));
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
      ? this.#outage('its steps could not go on', end.cause)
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

  /** With nothing to decode, the handler's first line runs within this call. */
  #invoke(): Promise<unknown> {
    const { definition } = this.handler;
    const { payload } = this.job;
    const version = this.#hasRecords() ? ownVersion(this.job.version) : this.job.version;
    if (!definition.schema && version >= definition.version) return this.#call(payload);
    return decodePayload(definition, payload, version).then((decoded) => this.#call(decoded));
  }

  /** Not `async`: each promise costs every job the hooks of the async context. */
  #call(payload: unknown): Promise<unknown> {
    const context = this.#context;
    try {
      // A schema or an upcast may end after the timeout, or after a cancel: too late to begin.
      if (this.#abortReason) throw this.#abortReason;
      if (this.handler.transactional && this.#hasRecords())
        throw new StepsUnsupportedError('a job with recorded steps', NOT_IN_TRANSACTION);
      context.payload = payload;
      return Promise.resolve(this.handler.invoke(payload, context));
    } catch (error) {
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- whatever the handler threw
      return Promise.reject(error);
    }
  }

  #ended(end: HandlerEnd): LateOutcome | undefined {
    if (this.#state !== 'open') return this.#late(end);
    this.#record(this.#settlementOf(end));
    return undefined;
  }

  async #runWithin(context: TransactionalExecutionContext): Promise<LateOutcome | undefined> {
    const transaction = await this.#begin();
    if (!transaction) return undefined;
    this.#transaction = transaction;
    context.enter(transaction.begun);
    if (transaction.begun.isStrict) this.#progress.hold();
    this.#bodyBegins();
    const invoked = this.#invoke();
    this.listener.began?.(this);
    const end: HandlerEnd = await invoked.then(
      (result) => ({ result }),
      (error: unknown) => ({ error }),
    );
    if (this.#state === 'open' && 'result' in end) return this.#complete(end, transaction, context);
    return this.#undo(end, transaction);
  }

  /** Undefined: there is nothing to run. */
  async #begin(): Promise<HandlerTransaction | undefined> {
    const { transactions } = this.parts;
    try {
      const transaction = await transactions.begin(this.job, this.handler, this.#context.signal);
      if (transaction && this.#state === 'open') return transaction;
      await transaction?.rollBack();
      if (this.#state === 'open') this.#record(this.parts.setbacks.lostClaim(this.#affected()));
    } catch (error) {
      if (this.#state === 'open' && isOutage(error))
        this.#record(this.#outage('its transaction could not begin', error));
      else if (this.#state === 'open') this.#record(this.#outcome.failed(error));
    }
    this.#bodyDone();
    return undefined;
  }

  async #complete(
    end: HandlerEnd,
    transaction: HandlerTransaction,
    context: TransactionalExecutionContext,
  ): Promise<LateOutcome | undefined> {
    let settlement = this.#settlementOf(end);
    const missed = await unlessAborted(context.signal, context.missedRefusal());
    if (missed || this.#isCut()) return this.#undo(missed ?? end, transaction);
    try {
      const completed = await transaction.complete(() => {
        if (this.#isCut()) throw new ClaimLostError(this.job.id, this.job.claimSeq);
        this.#commit = 'pending';
        this.#bodyDone();
        this.#progress.stop();
        settlement = this.#withProgress(settlement);
        return this.#withRun(settlement as SettlementWithin);
      });
      this.#commit = completed === 'recorded' ? 'done' : 'none';
      if (completed === 'recorded') {
        this.#state = 'settled';
        this.#trace?.end(settlement.outcome);
        // Listeners of events are no part of the job.
        inOwnContext(() => this.listener.decided(this, settlement));
        return undefined;
      }
      if (completed !== 'lost') return this.#givenBack(completed.excused);
    } catch (error) {
      // Nobody will know any more, here: it stays pending.
      if (error instanceof NodeStopping) return undefined;
      this.#commit = 'none';
      this.#bodyDone();
      const serverFault = this.#isCut() ? undefined : await transaction.serverFault(error);
      if (this.#isCut()) return this.#late(end);
      this.#record(serverFault ? this.#outage(serverFault, error) : this.#outcome.failed(error));
      return undefined;
    }
    this.#cut();
    return this.#late(end);
  }

  async #undo(end: HandlerEnd, transaction: HandlerTransaction): Promise<LateOutcome | undefined> {
    this.#bodyDone();
    // Before its failure is recorded: the next execution must not wait for what this one holds.
    await transaction.rollBack();
    this.#commit = 'none';
    if (this.#isCut() || !('error' in end)) return this.#ended(end);
    if (await transaction.excuses(end.error)) return this.#givenBack(end.error);
    const serverFault = await transaction.serverFault(end.error);
    if (this.#isCut() || !serverFault) return this.#ended(end);
    this.#record(this.#outage(serverFault, end.error));
    return undefined;
  }

  /** Not the handler's doing: uncharged, and due at once. */
  #givenBack(cause: unknown): undefined {
    this.#log.warn(`it is given back, uncharged: ${redactedMessage(cause)}`);
    this.#record(this.#outcome.released(cause));
  }

  #bodyBegins(): void {
    this.#body = 'running';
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
      this.#log.warn(`${this.handler.owner} has used ${softMs} ms of its timeout of ${timeoutMs} ms`);
      alarm.set(timeoutMs - softMs, expire);
    });
  }

  /** A method, since TypeScript takes a state that was looked at before an `await` for granted. */
  #isCut(): boolean {
    return this.#state !== 'open';
  }

  /** There is no body any more, or will never be one. */
  #bodyDone(): void {
    this.#body = 'ended';
    this.#kept?.end();
    this.#unwatch?.();
  }

  #cut(): void {
    if (this.#state !== 'open') return;
    this.#state = 'cut';
    this.#trace?.end('aborted');
    this.#progress.stop();
  }

  /** The settlement, given at once; what comes after it is late. */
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

  /** With the time since it began, where the database does not know it. */
  #withRun(settlement: SettlementWithin): SettlementWithin {
    return this.job.begun
      ? settlement
      : { ...settlement, ranMs: this.parts.clock.monotonicMs() - this.beganMs };
  }

  #settlementOf(end: HandlerEnd): Settlement {
    // The application's RetryPolicy is a part of the job.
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

  /** For the closed execution; the job is past it, so nobody is asked for a retry. */
  #late(end: HandlerEnd): LateOutcome {
    const { job } = this;
    const claim = { jobId: job.id, claimSeq: job.claimSeq };
    if ('error' in end) return { ...claim, outcome: 'failed', error: this.#outcome.errorOf(end.error) };
    // It returned, and nothing of it was kept.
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
    // Settled first: what listens on the signal runs within abort().
    const timeout = new JobTimeoutError(this.job.name, timeoutMs);
    const excuse = this.#steps?.awaitsTransactionOnly
      ? 'the transaction of its step could not begin before the timeout'
      : this.#steps && this.parts.steps?.journal.awaitsServer(this.job.id)
        ? 'the database could not record its steps before the timeout'
        : undefined;
    this.#record(excuse ? this.#outage(excuse, timeout) : this.#outcome.failed(timeout));
    this.#stop('timeout');
  }

  #stop(kind: AbortKind): void {
    this.#unwatch?.();
    // One that waits for its transaction ignores nothing: it never begins.
    if (this.#body === 'running')
      this.#unwatch = this.parts.stragglers.watch({ job: this.job, kind, owner: this.handler.owner });
    if (kind === 'timeout' || kind === 'canceled') this.#warnWhenPermitsExpire();
    // Listeners on the signal are part of the job, whoever canceled it.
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
        `${this.handler.owner} is still running at the end of permitGrace, ${graceMs} ms after its timeout or cancel. Its permits are ` +
          'released, so the next job of its limits may overlap it. Let it stop at ctx.signal, or raise permitGrace.',
      ),
    );
  }
}

/** Undefined when it was aborted first. */
function unlessAborted<T>(signal: AbortSignal, work: Promise<T>): Promise<T | undefined> {
  if (signal.aborted) return Promise.resolve(undefined);
  return new Promise((resolve, reject) => {
    const aborted = (): void => resolve(undefined);
    signal.addEventListener('abort', aborted, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', aborted));
  });
}
