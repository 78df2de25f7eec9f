/**
 * Implements `ctx`, the `JobContext` that a handler receives, and makes it available to `currentJob()`. `Execution`
 * creates one context for each run of a handler. Every job pays for that, so creating a context must stay cheap.
 */

import { setImmediate } from 'node:timers';
import type { LoggerService } from '@nestjs/common';
import { ratchetError } from '../../errors/catalogue.js';
import type { TransactionContext } from '../../store/transactions/transactions.js';
import type { TransactionOption } from '../../jobs/definition/transaction-types.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import { defined } from '../../support/collections/defined.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { Duration } from '../../support/input/values.js';
import type { BatchResult } from '../../jobs/definition/batches.js';
import { jobStorage } from '../../jobs/current-job.js';
import type { ChildEnqueueOptions, EnqueueArgs, JobHandle } from '../../jobs/definition/enqueue-options.js';
import type { ChildIntake, ParentClaim, StepsAwareContext } from '../../jobs/handler-registry.js';
import { JobContext, type RecurringContext } from '../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import type { CallRecorder } from '../../jobs/replayable-call.js';
import { extrasOf, forkOf, ownMetadata, tenantOf } from '../../jobs/values/job-extras.js';
import { isInternalLimit, type JobLimit, type LimitDefinition } from '../../jobs/definition/limits.js';
import { encodeProgress } from '../../jobs/values/result-codec.js';
import { type JobPriority, priorityOf } from '../../jobs/definition/priority.js';
import { type Recurrence, recurrenceOf } from '../../jobs/definition/recurrence.js';
import type { TimerWait } from '../../jobs/definition/steps.js';
import {
  CONTEXT_ATTRIBUTES,
  type ContextAttribute,
  type PlainContextAttribute,
} from '../../jobs/definition/job-attributes.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { type Clock, inOwnContext, isolated } from '../../support/timing/clock.js';
import type { JobSteps, WaitResult } from '../steps/job-steps.js';
import { EarlyCalls } from '../steps/started-call.js';
import type { FailedStep, StepsContext, StepScope } from '../steps/step.js';
import {
  readBranches,
  readCancelReason,
  readCleanup,
  readSignalBranches,
  readSnoozeMs,
  readTimer,
  timerWait,
} from '../steps/step-arguments.js';
import type { StreamWriter } from '../streams/stream-writer.js';
import { Cleanups } from './cleanups.js';
import { type CorrectCost, CostReports } from './cost-reports.js';
import { guardSignal } from './guarded-signal.js';
import { HandlerChildren } from '../steps/handler-children.js';
import { type HoldFallback, readHold } from './hold-arguments.js';
import type { ExecutionHooks } from './hooks.js';
import { JobLogger } from './job-logger.js';
import type { KeptLog } from './log-keeper.js';
import type { ExecutionLog } from './outcome.js';
import type { ExecutionProgress } from './progress.js';
import { DEFAULT_INSTANCE, type InstanceRoute } from '../../jobs/rules/instance-route.js';
import { bareKey } from '../../jobs/rules/job-rules.js';

/**
 * Pauses one key of a limit, such as one customer, for `forMs` milliseconds. During that time, the limit lets no job
 * with this key start.
 */
export type HoldLimit = (name: string, key: string, forMs: number) => Promise<void>;

/** The dependencies that all contexts of a node share. */
export interface ContextParts {
  readonly clock: Clock;
  readonly children: ChildIntake;
  readonly nodeId: string;
  readonly route: InstanceRoute | undefined;
  /** Implements `ctx.limit().hold()`. */
  readonly holdLimit: HoldLimit;
  /** Implements `ctx.reportCost`. */
  readonly correctCost: CorrectCost;
  readonly transactions: { readonly context: TransactionContext | undefined };
}

/** The members that a context needs from its `Execution`. */
export interface ContextOwner extends HoldFallback {
  readonly maxRetries: number;
  readonly deadline: Date | undefined;
  /** False if the mark of `atMostOnce` could not be lifted together with the handler's transaction. */
  readonly canSnooze: boolean;
  isLastAttempt(step: FailedStep | undefined): boolean;
  /**
   * Returns the object that runs the job's steps, and creates it on the first call.
   *
   * @throws `STEPS_UNSUPPORTED` if this job cannot have steps.
   */
  stepsFor(method: string): JobSteps;
  /**
   * The object that runs the job's steps. If an earlier execution saved steps, this is set from the start. Otherwise it
   * is undefined until the handler calls its first step.
   */
  readonly steps: JobSteps | undefined;
  readonly hooks: ExecutionHooks | undefined;
  /** True if the job shares the call of its handler with other jobs. */
  readonly isInChunk: boolean;
  /** True once the handler has called `ctx.cancel`. */
  readonly isCanceled: boolean;
  /** Cancels the job. Returns the error that stops the handler, or undefined if the handler must continue. */
  cancel(reason: string): Error | undefined;
  /** Creates the writer of the job's stream. */
  createStream(): StreamWriter;
  /** Implements `ctx.continue`, once `stepsFor` has accepted the job. */
  continueAs(payload: unknown): Promise<never>;
}

/**
 * Runs `work`, and everything that `work` starts, in the async context of the job. The job inherits no async context
 * from the request that happened to wake the worker.
 */
export function runInJob<T>(context: JobContext, work: () => T): T {
  return inOwnContext(() => jobStorage.run({ job: context, step: undefined }, work));
}

/**
 * Makes the compiler check that `JobContext` declares every job attribute, and that `ExecutionContext` has a getter for
 * each one that the constructor does not copy.
 */
type AttributeGetters = Pick<JobContext, ContextAttribute> &
  Record<Exclude<ContextAttribute, PlainContextAttribute>, unknown>;

/**
 * The context of one execution. For a job that a schedule created, it also serves as the `RecurringContext`. The abort
 * signal and the logger are created on first use, which keeps the context cheap.
 */
export class ExecutionContext
  extends JobContext
  implements RecurringContext, StepsContext, StepsAwareContext, AttributeGetters
{
  /** The decoded payload. This is set before the handler is called. */
  override payload: unknown = undefined;
  /** The id of the execution's trace, if tracing is on. This is set before the handler is called. */
  override traceId: string | undefined = undefined;
  override readonly idempotencyKey: string | undefined;
  override readonly tenant: string | undefined;
  override readonly instance: string;
  /** Undefined until the job emits a value, unless an earlier execution has done so. */
  stream: StreamWriter | undefined;
  readonly #job: ClaimedJob;
  readonly #parts: ContextParts;
  readonly #progress: ExecutionProgress;
  readonly #log: ExecutionLog;
  readonly #keptLog: KeptLog | undefined;
  readonly #owner: ContextOwner;
  /**
   * Caches the schedule data from the job's metadata. Undefined means not read yet, and null means that the job has no
   * schedule.
   */
  #recurrence: Recurrence | null | undefined;
  #metadata: unknown;
  #controller: AbortController | undefined;
  #abortReason: Error | undefined;
  #logger: JobLogger | undefined;
  #emit: ((value: unknown) => void) | undefined;
  #snoozeMs: number | undefined;
  #cleanups: Cleanups | undefined;
  #earlyCalls: EarlyCalls | undefined;
  #children: HandlerChildren | undefined;
  /** The calls of steps' functions that have not ended. */
  #runningSteps: Set<StepScope> | undefined;
  #costs: CostReports | undefined;
  #hasEnded = false;
  #hasRefusedCall = false;

  constructor(
    job: ClaimedJob,
    parts: ContextParts,
    progress: ExecutionProgress,
    log: ExecutionLog,
    kept: KeptLog | undefined,
    owner: ContextOwner,
  ) {
    super();
    this.#job = job;
    this.#parts = parts;
    this.#progress = progress;
    this.#log = log;
    this.#keptLog = kept;
    this.#owner = owner;
    for (const name of CONTEXT_ATTRIBUTES) Object.assign(this, { [name]: job[name] });
    this.idempotencyKey = job.idempotencyKey ? bareKey(job.idempotencyKey) : forkOf(job)?.id;
    this.tenant = job.metadata === undefined ? undefined : tenantOf(job.metadata);
    this.instance = parts.route?.name ?? DEFAULT_INSTANCE;
  }

  override get jobId(): string {
    return this.#job.id;
  }
  override get name(): string {
    return this.#job.name;
  }
  override get execution(): number {
    return this.#job.executions;
  }
  override get failures(): number {
    return this.#job.failures;
  }
  override get createdAt(): Date {
    return new Date(this.#job.createdAt);
  }
  override get maxRetries(): number {
    return this.#owner.maxRetries;
  }
  override get isLastAttempt(): boolean {
    const step = this.currentStep();
    return this.#owner.isLastAttempt(step?.isOver ? undefined : step?.asFailed?.());
  }
  override get claimSeq(): string {
    return this.#job.claimSeq;
  }
  override get lane(): string {
    return this.#job.lane;
  }
  override get priority(): JobPriority {
    return priorityOf(this.#job.priority);
  }
  override get tags(): readonly string[] {
    return this.#job.tags;
  }
  override get metadata(): unknown {
    return (this.#metadata ??= ownMetadata(this.#job.metadata));
  }
  override get businessKey(): string | undefined {
    return bareKey(this.#job.businessKey);
  }
  override get scheduledFor(): Date {
    return this.recurrence?.scheduledFor ?? this.#job.scheduledAt;
  }
  override get recurrence(): Recurrence | undefined {
    if (this.#recurrence === undefined)
      this.#recurrence = recurrenceOf(forkOf(this.#job)?.run ?? this.#job.metadata) ?? null;
    return this.#recurrence ?? undefined;
  }
  /**
   * The id of the schedule that created the job. For a job without a schedule this is an empty string, but the
   * `JobContext` type of such a job does not expose this getter.
   */
  get scheduleId(): string {
    return this.recurrence?.scheduleId ?? '';
  }
  get previous(): Date | undefined {
    return this.recurrence?.previous;
  }
  get lastSucceeded(): Date | undefined {
    return this.recurrence?.lastSucceeded;
  }
  get missed(): number {
    return this.recurrence?.missed ?? 0;
  }

  override get deadline(): Date | undefined {
    return this.#attemptTime()?.deadline ?? this.#owner.deadline;
  }

  override get signal(): AbortSignal {
    return this.#attemptTime()?.signal ?? this.#jobSignal();
  }

  jobSignalOr(other: AbortSignal): AbortSignal {
    return guardSignal(AbortSignal.any([this.#jobSignal(), other]), this.#log);
  }

  #jobSignal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      guardSignal(this.#controller.signal, this.#log);
      if (this.#abortReason) this.#controller.abort(this.#abortReason);
    }
    return this.#controller.signal;
  }

  /** Returns the timeout of the step's attempt in which the calling code runs. */
  #attemptTime(): StepScope['time'] {
    const step = this.#owner.steps && this.currentStep();
    return step?.isOver && !step.time?.abort ? undefined : step?.time;
  }

  override get logger(): LoggerService {
    return (this.#logger ??= new JobLogger(this, `node=${this.#parts.nodeId}`, this.#keptLog, (write) => {
      const { steps } = this.#owner;
      if (steps && !this.currentStep()) steps.log(write);
      else write();
    }));
  }

  /** The delay that the last call of `snooze` asked for. Undefined if the handler has not called `snooze`. */
  get snoozeMs(): number | undefined {
    return this.#snoozeMs;
  }

  override progress(value: unknown): void {
    if (this.#stopReason() || this.#progress.stopped) return;
    // Serialize the value immediately, because the handler may change the object before the report is sent.
    const encoded = encodeProgress(value === undefined ? null : value);
    const { steps } = this.#owner;
    if (steps && !this.currentStep()) steps.progress(() => this.#progress.set(encoded));
    else this.#progress.set(encoded);
  }

  /** The function is bound, because apps pass it to an event emitter. */
  override get emit(): (value: unknown) => void {
    return (this.#emit ??= (value) => this.emitHere(value));
  }

  protected emitHere(value: unknown): void {
    const scope = jobStorage.getStore();
    if (scope?.job === this) return this.emitIn(scope.step as StepScope | undefined, value);
    // A callback of a shared connection runs outside the job's async context.
    const [step, other] = [...(this.#runningSteps ?? [])].filter(({ time }) => !time?.abort);
    if (!step || !other || value === undefined) return this.emitIn(step, value);
    const problem =
      `The call came from a callback outside the job's async context, while the steps "${step.name}" and ` +
      `"${other.name}" were running. Call step.emit on the argument of the step instead.`;
    (this.stream ??= this.#owner.createStream()).fail(ratchetError('INVALID_STREAM_VALUE', problem));
  }

  emitIn(step: StepScope | undefined, value: unknown): void {
    const { steps, isCanceled } = this.#owner;
    if (value === undefined || step?.hasThrown || step?.time?.abort) return;
    // The values of a `catch` block must not describe an execution that is ending, or a replay that only collects compensations.
    if (!step && (isCanceled || steps?.stopReason || steps?.isUndoing)) return;
    if (this.#progress.stopped) {
      if (!this.#abortReason && !steps?.records.hasOpenWait)
        this.#log.warn('CALLED_TOO_LATE', { call: 'ctx.emit()', when: 'the execution had ended' });
      return;
    }
    const stream = (this.stream ??= this.#owner.createStream());
    if (step) stream.emitInStep(step.name, value);
    else stream.emitInHandler(steps, value);
  }

  override snooze(delay: Duration | Date): void {
    const ms = readSnoozeMs(this.name, delay, this.#parts.clock.now().getTime());
    const step = this.currentStep();
    if (step && !step.isOver) {
      const allowed =
        `cannot be set inside step "${step.name}", because the step would be recorded as done. ` +
        'Call ctx.snooze outside the step. To run the step again later, throw an error with retryAfter.';
      throw ratchetError('INVALID_STEP', 'ctx.snooze', 'delay', delay, allowed);
    }
    if (!this.#owner.canSnooze) {
      const allowed =
        'cannot be set in a transactional handler with atMostOnce. Enqueue a new job with a delay instead.';
      throw ratchetError('INVALID_SNOOZE', this.name, delay, allowed);
    }
    this.#snoozeMs = ms;
    // A late call does not throw, because the handler may be cleaning up after `ctx.signal` was aborted.
    if (this.#progress.stopped)
      this.#log.warn('CALLED_TOO_LATE', {
        call: 'ctx.snooze()',
        when: 'the execution had ended or was aborted',
      });
  }

  override limit(limit: string | LimitDefinition): JobLimit {
    const permits = (this.#job.permits ?? []).filter((each) => !isInternalLimit(each.limit));
    const name = (limit as Partial<LimitDefinition> | undefined)?.name ?? (limit as string);
    const permit = permits.find((each) => each.limit === name);
    if (!permit)
      throw ratchetError(
        'LIMIT_NOT_FOUND',
        name,
        permits.map((each) => each.limit),
        this.name,
      );
    return {
      hold: (duration, options) => {
        const { call, ...hold } = readHold(permit, permits, duration, options, this.#log, this.#owner);
        const run = async (keep?: (note: object) => void): Promise<void> => {
          await inOwnContext(() => this.#parts.holdLimit(hold.limit, hold.key, hold.forMs));
          keep?.({});
        };
        const identity = {
          kind: 'hold',
          name,
          keys: hold.key,
          tenant: null,
          inputs: [],
          isSafeToRepeat: true,
        };
        const holding = this.callRecorder()?.makeOnce({ identity, run, answerOf: () => undefined }) ?? run();
        return holding.catch((error: unknown) => this.#log.warn('HOLD_NOT_SAVED', { call, error }));
      },
      reportCost: (actual) => this.costs().report(actual, name, this.currentStep()),
    };
  }

  override reportCost(actual: unknown): Promise<void> {
    return this.costs().report(actual, undefined, this.currentStep());
  }

  costs(): CostReports {
    return (this.#costs ??= new CostReports(this.#job, this.#owner, this.#parts.correctCost));
  }

  override enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...[payload, options = {}]: EnqueueArgs<NoInfer<In>, ChildEnqueueOptions<TransactionOption>>
  ): Promise<JobHandle<Result>> {
    const enqueued = this.#enqueueChild(definition, payload, options) as Promise<JobHandle<Result>>;
    return (this.currentStep()?.children ?? (this.#children ??= new HandlerChildren())).watch(enqueued);
  }

  /**
   * Waits for the handler's pending `ctx.enqueue` calls, and gives the first rejection that no code has caught. Called after
   * the handler has ended. Returns no promise if there is nothing to wait for.
   */
  missedRefusal(): Promise<{ readonly error: unknown } | undefined> | undefined {
    return this.#children?.isOpen ? this.#children.missedRefusal() : undefined;
  }

  override step(name: string, run: unknown, options?: unknown): Promise<never> {
    return this.#withSteps('step', (steps) => steps.step(name, run, options) as Promise<never>);
  }

  override sleep(name: string, time: unknown, options?: unknown): Promise<void> {
    const branchesOf = (label: string) => [{ branch: 'time', ...readTimer(label, time) }];
    return this.#withSteps('sleep', (steps) =>
      steps.wait('sleep', name, options, branchesOf, () => undefined),
    );
  }

  override waitForSignal(name: string, signal: unknown, options?: unknown): Promise<never> {
    const branchesOf = (label: string) => readSignalBranches(label, signal, options, this.#parts.route);
    // A signal without a payload is stored as JSON null. Return undefined for that signal, because null tells the
    // handler that the wait timed out.
    const result: WaitResult<never> = ({ key, value }) =>
      (key === 'signal' ? (value ?? undefined) : null) as never;
    return this.#withSteps('waitForSignal', (steps) =>
      steps.wait('waitForSignal', name, options, branchesOf, result),
    );
  }

  override waitForAny(name: string, waits: unknown, options?: unknown): Promise<never> {
    const branchesOf = (label: string) => readBranches(label, waits, this.#parts.route);
    return this.#withSteps('waitForAny', (steps) =>
      steps.wait('waitForAny', name, options, branchesOf, (ended) => ended as never),
    );
  }

  override timer(time: unknown): TimerWait {
    return timerWait(time);
  }

  override commit(name: string, options?: unknown): Promise<void> {
    return this.#withSteps('commit', (steps) => steps.commit(name, options));
  }

  override changed(name: string, options?: unknown): Promise<boolean> {
    return this.#withSteps('changed', (steps) => steps.changed(name, options));
  }

  override all<Result>(
    name: string,
    definition: JobDefinition,
    payloads: unknown,
    options?: unknown,
  ): Promise<BatchResult<Result>> {
    return this.#withSteps(
      'all',
      (steps) => steps.all(name, definition, payloads, options) as Promise<BatchResult<Result>>,
    );
  }

  override call(name: string, definition: JobDefinition, ...[payload, options]: unknown[]): Promise<never> {
    return this.#withSteps(
      'call',
      (steps) => steps.call(name, definition, payload, options) as Promise<never>,
    );
  }

  override continue(payload: unknown): Promise<never> {
    return this.#withSteps('continue', () => this.#owner.continueAs(payload));
  }

  override defer(cleanup: unknown): void {
    const given = this.#withTransaction(undefined, readCleanup(cleanup));
    const { hooks } = this.#owner;
    const isInTransaction = hooks && this.parent().transaction !== undefined;
    const isFirst = !this.#cleanups;
    (this.#cleanups ??= new Cleanups(this.#log)).add(isInTransaction ? hooks.afterTransaction(given) : given);
    if (isFirst && this.#hasEnded) void this.#cleanups.run();
  }

  override cancel(reason: unknown): never {
    const stop = this.#attemptTime()?.abort ?? this.#owner.cancel(readCancelReason(reason));
    if (stop) throw stop;
    return undefined as never;
  }

  /**
   * Runs the cleanups that the handler passed to `defer`. Returns undefined if there is nothing to wait for. Never
   * rejects.
   */
  cleanUp(): Promise<void> | undefined {
    if (this.#hasEnded) return undefined;
    this.#hasEnded = true;
    return this.#cleanups?.run();
  }

  currentStep(): StepScope | undefined {
    const scope = jobStorage.getStore();
    return scope?.job === this ? (scope.step as StepScope | undefined) : undefined;
  }

  async runInStep<T>(step: StepScope, work: () => T, contextValues?: unknown): Promise<Awaited<T>> {
    const { hooks } = this.#owner;
    let call: () => unknown = hooks ? () => hooks.aroundStep(step.transaction, contextValues, work) : work;
    if (step.transaction !== undefined) call = this.#withTransaction(step.transaction, call);
    const running = (this.#runningSteps ??= new Set()).add(step);
    try {
      return (await isolated(() => jobStorage.run({ job: this, step, own: step.own }, call))) as Awaited<T>;
    } catch (error) {
      step.hasThrown = true;
      throw error;
    } finally {
      step.isOver = true;
      running.delete(step);
    }
  }

  asStep(step: StepScope, work: () => void): void {
    jobStorage.run({ job: this, step, own: step.own }, work);
  }

  failIfItHasSteps(error: unknown): boolean {
    const { steps } = this.#owner;
    steps?.handlerEnded({ error }, false);
    return steps !== undefined;
  }

  noteReturn(): void {
    this.#owner.steps?.handlerReturn.noteTurn();
  }

  takeRejection(error: unknown, isHandled: () => boolean): boolean {
    if (this.#owner.steps?.handlerReturn.takeRejection({ error, isHandled })) return true;
    return !this.#hasEnded && (this.#children?.takeRejection(error, isHandled) ?? false);
  }

  engineLogger(): EngineLogger {
    return this.#log.logger;
  }

  /** Returns what records the calling code's calls to Ratchet, or undefined if no replay can repeat that code. */
  callRecorder(): CallRecorder | undefined {
    const { steps, isInChunk } = this.#owner;
    if (isInChunk || this.#hasEnded || this.currentStep() || jobStorage.getStore()?.isUnrecorded)
      return undefined;
    return steps?.calls ?? (this.#earlyCalls ??= new EarlyCalls());
  }

  takeEarlyCalls(): EarlyCalls | undefined {
    const calls = this.#earlyCalls;
    this.#earlyCalls = undefined;
    return calls;
  }

  isJobCommitted(id: string): Promise<boolean> {
    return this.#parts.children.isCommitted(id);
  }

  holdProgress(): () => void {
    return this.#progress.hold();
  }

  /** Returns a function that calls `work` while the app's database client sees `handle` as the current transaction. */
  #withTransaction(handle: unknown, work: () => unknown): () => unknown {
    const context = this.#parts.transactions.context;
    // A lazy query starts when it is awaited, so that must happen inside the context too.
    return context ? () => context.run(handle, async () => await work()) : work;
  }

  /**
   * Passes a call such as `ctx.step` on to `JobSteps`. This method is not `async`, because the handler must get the
   * same promise object that `JobSteps` created. Only then can `JobSteps` mark a rejection after an abort as handled.
   */
  #withSteps<T>(method: string, call: (steps: JobSteps) => Promise<T>): Promise<T> {
    try {
      return call(this.#owner.stepsFor(method));
    } catch (error) {
      // From the second failed call on, reject in a later tick. Otherwise a handler that catches the error and calls
      // again in a loop would block the event loop.
      const tick = this.#hasRefusedCall ? new Promise(setImmediate) : Promise.resolve();
      this.#hasRefusedCall = true;
      return tick.then(() => {
        throw error;
      });
    }
  }

  /**
   * Once the execution has ended, calls such as `ctx.step` may reject. This method returns the error that they rejected
   * with, if any, so that `ctx.progress` and `ctx.enqueue` can be blocked too. Inside a step that is still running, it
   * returns undefined, because that step may still use both methods until it times out.
   */
  #stopReason(): Error | undefined {
    const { steps, isCanceled } = this.#owner;
    const reason =
      steps?.stopReason ?? (isCanceled ? new RatchetAbort('canceled', this.name, this.jobId) : undefined);
    return reason && this.currentStep()?.isOver !== false ? reason : this.#attemptTime()?.abort;
  }

  async #enqueueChild(
    definition: JobDefinition,
    payload: unknown,
    options: ChildEnqueueOptions<TransactionOption>,
  ): Promise<JobHandle> {
    const stopReason = this.#stopReason();
    if (stopReason) throw stopReason;
    const { children } = this.#parts;
    return await children.enqueueChild(this.parent(), definition, payload, options, this.callRecorder());
  }

  cleanupDepth(): number | undefined {
    return extrasOf(this.#job.metadata)?.cleanupDepth;
  }

  /** Returns the value that the module option `context` has saved with the job of `ctx`. */
  static savedWith(ctx: JobContext): unknown {
    return #job in ctx ? extrasOf(ctx.#job.metadata)?.context : undefined;
  }

  /**
   * Returns this job's claim, which the store checks before it saves a child job. Inside a transactional step, the
   * result includes the step's transaction.
   */
  protected parent(): ParentClaim {
    const transaction = this.currentStep()?.transaction;
    const stored = extrasOf(this.#job.metadata);
    const extras = this.#owner.isInChunk ? { ...stored, isInChunk: true as const } : stored;
    const claim = { id: this.jobId, claimSeq: this.claimSeq, ...defined({ extras }) };
    return transaction ? { ...claim, transaction } : claim;
  }

  /**
   * Aborts `ctx.signal`. If the handler has not read the signal yet, the signal will be created in the aborted state.
   */
  abort(reason: Error): void {
    this.#abortReason ??= reason;
    this.#controller?.abort(reason);
  }
}
