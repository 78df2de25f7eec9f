/** What a handler is given, and how the code that it calls finds it. */

import { AsyncResource } from 'node:async_hooks';
import { setMaxListeners } from 'node:events';
import { setImmediate } from 'node:timers';
import type { LoggerService } from '@nestjs/common';
import type { AppTransaction } from '../../store/transactions.js';
import type { AnyTransaction, EntityManager } from '../../jobs/transaction-types.js';
import { describeError } from '../../errors/describe-error.js';
import { InvalidSnoozeError, NodeRunError, NoEntityManagerError } from '../../errors/execution-errors.js';
import { LimitNotFoundError } from '../../errors/limit-errors.js';
import { InvalidStepError } from '../../errors/step-errors.js';
import { type Duration, DURATION_WORDS, durationMs } from '../../support/input/values.js';
import type { BatchResult } from '../../jobs/batches.js';
import { jobStorage } from '../../jobs/current-job.js';
import type { ChildEnqueueOptions, EnqueueArgs, JobHandle } from '../../jobs/enqueue-options.js';
import type { ChildIntake, ParentClaim, StepsAwareContext } from '../../jobs/handler-registry.js';
import {
  JobContext,
  type JobDefinition,
  type RecurringContext,
  type TransactionalJobContext,
} from '../../jobs/job-definition.js';
import type { JobLimit, LimitDefinition } from '../../jobs/limits.js';
import { type CleanJson, encodeProgress } from '../../jobs/payload-codec.js';
import { type JobPriority, priorityOf } from '../../jobs/priority.js';
import { type Recurrence, recurrenceOf } from '../../jobs/recurrence.js';
import type { TimerWait } from '../../jobs/steps.js';
import { redactedHeadline, redactedMessage } from '../../support/logging/redact-error.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { ContextAttribute } from '../../jobs/job-attributes.js';
import type { ClaimedJob } from '../../store/exchange.js';
import { Alarm, type Clock, inOwnContext } from '../../support/timing/clock.js';
import type { JobSteps, WaitResult } from '../steps/job-steps.js';
import type { StepsContext, StepScope } from '../steps/step.js';
import { readBranches, readCleanup, readSignalBranches, readTimer } from '../steps/step-arguments.js';
import { Cleanups } from './cleanups.js';
import { guardListeners } from './guarded-signal.js';
import { HandlerChildren } from './handler-children.js';
import { type HoldFallback, readHold } from './hold-arguments.js';
import { JobLogger } from './job-logger.js';
import type { KeptLog } from './log-keeper.js';
import type { ExecutionLog } from './outcome.js';

/** No job of that key starts under the limit for so long. */
export type HoldLimit = (name: string, key: string, forMs: number) => Promise<void>;

/** What all contexts of a node share. */
interface ContextParts {
  readonly children: ChildIntake;
  readonly nodeId: string;
  readonly holdLimit: HoldLimit;
}

/** The execution that a context belongs to. */
interface StepsOwner extends HoldFallback {
  /** @throws StepsUnsupportedError */
  stepsFor(method: string): JobSteps;
  /** Set from the first step on, or from the start of a job that has records. */
  readonly steps: JobSteps | undefined;
}

/** Runs `work` and all that it starts as part of a job, and of nothing else: whoever woke the worker is no part of it. */
export function runInJob<T>(context: JobContext, work: () => T): T {
  // A resource of its own: what a handler enters with `enterWith` must not stay behind for the next one.
  return inOwnContext(() =>
    new AsyncResource('RatchetJob').runInAsyncScope(() =>
      jobStorage.run({ job: context, step: undefined }, work),
    ),
  );
}

/** Makes the compiler ask for each attribute of a job, in `JobContext` and in `ExecutionContext`. */
type AttributeGetters = Pick<JobContext, ContextAttribute> & Record<ContextAttribute, unknown>;

/**
 * The context of one execution: a `JobContext`, which is a `RecurringContext` when it stands for an occurrence. Cheap to make:
 * signal and logger come into being when a handler asks for them.
 */
export class ExecutionContext
  extends JobContext
  implements RecurringContext, StepsContext, StepsAwareContext, AttributeGetters
{
  /** Set once the payload has been decoded, before the handler's first line. */
  override payload: unknown = undefined;
  /** Set once the timeout runs. */
  override deadline: Date | undefined = undefined;
  /** Set before the handler's first line. */
  override traceId: string | undefined = undefined;
  override readonly idempotencyKey: string | undefined;
  readonly #job: ClaimedJob;
  readonly #parts: ContextParts;
  readonly #progress: ExecutionProgress;
  readonly #log: ExecutionLog;
  readonly #kept: KeptLog | undefined;
  readonly #owner: StepsOwner;
  /** Null: there is none. */
  #recurrence: Recurrence | null | undefined;
  #controller: AbortController | undefined;
  #abortReason: Error | undefined;
  #logger: JobLogger | undefined;
  #snoozeMs: number | undefined;
  #cleanups: Cleanups | undefined;
  #hasEnded = false;
  #hasRefusedCall = false;
  #warned = false;

  constructor(
    job: ClaimedJob,
    parts: ContextParts,
    progress: ExecutionProgress,
    log: ExecutionLog,
    kept: KeptLog | undefined,
    owner: StepsOwner,
  ) {
    super();
    this.#job = job;
    this.#parts = parts;
    this.#progress = progress;
    this.#log = log;
    this.#kept = kept;
    this.#owner = owner;
    this.idempotencyKey = job.idempotencyKey;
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
    return this.#job.metadata;
  }
  override get businessKey(): string | undefined {
    return this.#job.businessKey;
  }
  override get scheduledFor(): Date {
    return this.recurrence?.scheduledFor ?? this.#job.scheduledAt;
  }
  override get recurrence(): Recurrence | undefined {
    if (this.#recurrence === undefined) this.#recurrence = recurrenceOf(this.#job.metadata) ?? null;
    return this.#recurrence ?? undefined;
  }
  /** Only jobs of schedules have one, and only methods of these see it. */
  get scheduleId(): string {
    return this.recurrence?.scheduleId ?? '';
  }
  get previous(): Date | undefined {
    return this.recurrence?.previous;
  }
  get missed(): number {
    return this.recurrence?.missed ?? 0;
  }

  override get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      // A handler may hand it to any number of requests at once, and it ends with its execution: no leak to warn of.
      setMaxListeners(Number.POSITIVE_INFINITY, this.#controller.signal);
      guardListeners(this.#controller.signal, (error) => {
        const [place = ''] = /(?<=\n {3}) at .*/.exec(describeError(error).stack ?? '') ?? [];
        this.#log.error(
          `a listener of its ctx.signal failed; the outcome of the job is not touched by it: ${redactedHeadline(error)}${redactSecrets(place)}`,
        );
      });
      if (this.#abortReason) this.#controller.abort(this.#abortReason);
    }
    return this.#controller.signal;
  }

  override get logger(): LoggerService {
    return (this.#logger ??= new JobLogger(this, this.#parts.nodeId, this.#kept, (write) => {
      const { steps } = this.#owner;
      if (steps && !this.currentStep()) steps.log(write);
      else write();
    }));
  }

  /** The wish of the last `snooze`; undefined for none. */
  get snoozeMs(): number | undefined {
    return this.#snoozeMs;
  }

  override progress(value: unknown): void {
    if (!this.#stopReason()) this.#progress.set(value);
  }

  override snooze(delay: Duration): void {
    const ms = durationMs(delay);
    if (ms === undefined) throw new InvalidSnoozeError(this.name, delay, DURATION_WORDS);
    const step = this.currentStep();
    if (step && !step.isOver) {
      const allowed = `a call in the handler itself: the step "${step.name}" would be recorded as done. To try it later, throw an error with retryAfter`;
      throw new InvalidStepError('ctx.snooze', 'delay', delay, allowed);
    }
    this.#snoozeMs = ms;
    if (this.#progress.stopped) this.#warnOfLateSnooze();
  }

  override limit(limit: string | LimitDefinition): JobLimit {
    const { turns = [] } = this.#job;
    const name = (limit as Partial<LimitDefinition> | undefined)?.name ?? (limit as string);
    const turn = turns.find((one) => one.limit === name);
    if (!turn)
      throw new LimitNotFoundError(
        name,
        turns.map((one) => one.limit),
        this.name,
      );
    return {
      hold: (duration, options) => {
        const { call, ...hold } = readHold(turn, turns, duration, options, this.#log, this.#owner);
        const holding = inOwnContext(() => this.#parts.holdLimit(hold.limit, hold.key, hold.forMs));
        return holding.catch((error: unknown) =>
          this.#log.warn(`${call} was not written, so other jobs go on starting: ${redactedMessage(error)}`),
        );
      },
    };
  }

  override enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...[payload, options = {}]: EnqueueArgs<NoInfer<In>, ChildEnqueueOptions<AnyTransaction>>
  ): Promise<JobHandle<Result>> {
    const enqueued = this.#enqueueChild(definition, payload, options) as Promise<JobHandle<Result>>;
    return this.currentStep()?.children?.watch(enqueued) ?? enqueued;
  }

  override step(name: string, run: unknown, options?: unknown): Promise<never> {
    return this.#withSteps('step', (steps) => steps.step(name, run, options) as Promise<never>);
  }

  override sleep(name: string, time: unknown): Promise<void> {
    const branchesOf = (label: string) => [{ branch: 'time', ...readTimer(label, time) }];
    return this.#withSteps('sleep', (steps) => steps.wait('sleep', name, branchesOf, () => undefined));
  }

  override waitForSignal(name: string, signal: unknown, options?: unknown): Promise<never> {
    const branchesOf = (label: string) => readSignalBranches(label, signal, options);
    // JSON has turned a signal without a payload into null, and null means the timeout.
    const result: WaitResult<never> = ({ key, value }) =>
      (key === 'signal' ? (value ?? undefined) : null) as never;
    return this.#withSteps('waitForSignal', (steps) => steps.wait('waitForSignal', name, branchesOf, result));
  }

  override waitForAny(name: string, waits: unknown): Promise<never> {
    const branchesOf = (label: string) => readBranches(label, waits);
    return this.#withSteps('waitForAny', (steps) =>
      steps.wait('waitForAny', name, branchesOf, (ended) => ended as never),
    );
  }

  override timer(time: unknown): TimerWait {
    return readTimer('ctx.timer', time);
  }

  override commit(name: string): Promise<void> {
    return this.#withSteps('commit', (steps) => steps.commit(name));
  }

  override changed(name: string): Promise<boolean> {
    return this.#withSteps('changed', (steps) => steps.changed(name));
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

  override defer(cleanup: unknown): void {
    const isFirst = !this.#cleanups;
    (this.#cleanups ??= new Cleanups(this.#log)).add(readCleanup(cleanup));
    if (isFirst && this.#hasEnded) void this.#cleanups.run();
  }

  /** Runs what the handler gave to `defer`. Returns undefined when there is nothing to wait for. Never rejects. */
  cleanUp(): Promise<void> | undefined {
    if (this.#hasEnded) return undefined;
    this.#hasEnded = true;
    return this.#cleanups?.run();
  }

  currentStep(): StepScope | undefined {
    const scope = jobStorage.getStore();
    return scope?.job === this ? (scope.step as StepScope | undefined) : undefined;
  }

  async runInStep<T>(step: StepScope, work: () => T): Promise<Awaited<T>> {
    try {
      return await jobStorage.run({ job: this, step }, work);
    } finally {
      step.isOver = true;
    }
  }

  failIfItHasSteps(error: unknown): boolean {
    const { steps } = this.#owner;
    steps?.handlerEnded({ error }, false);
    return steps !== undefined;
  }

  holdProgress(): () => void {
    return this.#progress.hold();
  }

  /** The handler gets the very promise that the steps have made, so that they can mark its rejection after an abort as handled. */
  #withSteps<T>(method: string, call: (steps: JobSteps) => Promise<T>): Promise<T> {
    try {
      return call(this.#owner.stepsFor(method));
    } catch (error) {
      // A loop that catches the error and calls again must not block the event loop.
      const turn = this.#hasRefusedCall ? new Promise(setImmediate) : Promise.resolve();
      this.#hasRefusedCall = true;
      return turn.then(() => {
        throw error;
      });
    }
  }

  /** A handler whose step was rejected because the execution ended can record nothing more. The steps that still run are not affected. */
  #stopReason(): Error | undefined {
    const reason = this.#owner.steps?.stopReason;
    return reason && this.currentStep()?.isOver !== false ? reason : undefined;
  }

  async #enqueueChild(
    definition: JobDefinition,
    payload: unknown,
    options: ChildEnqueueOptions<AnyTransaction>,
  ): Promise<JobHandle> {
    const stopReason = this.#stopReason();
    if (stopReason) throw stopReason;
    return await this.#parts.children.enqueueChild(this.parent(), definition, payload, options);
  }

  /** On whose behalf children are enqueued; inside a transactional step, in its transaction. */
  protected parent(): ParentClaim {
    const transaction = this.currentStep()?.transaction;
    const claim = { id: this.jobId, claimSeq: this.claimSeq };
    return transaction ? { ...claim, transaction } : claim;
  }

  /** Not thrown: the body may be cleaning up after its signal was aborted. */
  #warnOfLateSnooze(): void {
    if (this.#warned) return;
    this.#warned = true;
    this.#log.warn(
      'ctx.snooze() came after the execution had ended or was aborted, and does nothing; await what the handler starts',
    );
  }

  /** Aborts the signal, also one that nobody has asked for yet. */
  abort(reason: Error): void {
    this.#abortReason ??= reason;
    this.#controller?.abort(reason);
  }
}

/** The context of an execution that runs in a transaction. */
export class TransactionalExecutionContext extends ExecutionContext implements TransactionalJobContext {
  transaction: unknown;
  declare manager: EntityManager;
  readonly #children = new HandlerChildren();

  /** Once the transaction has begun, before the handler's first line. */
  enter({ handle, manager }: Pick<AppTransaction, 'handle' | 'manager'>): void {
    this.transaction = handle;
    const refuse = (): never => {
      throw new NoEntityManagerError(this.name);
    };
    if (manager) this.manager = manager;
    else Object.defineProperty(this, 'manager', { get: refuse });
  }

  override enqueue<In, Out, Result>(
    definition: JobDefinition<In, Out, Result>,
    ...rest: EnqueueArgs<NoInfer<In>, ChildEnqueueOptions<AnyTransaction>>
  ): Promise<JobHandle<Result>> {
    return this.#children.watch(super.enqueue(definition, ...rest));
  }

  /** Once the handler has ended and its children are in: the first refusal that it did not look at. */
  missedRefusal(): Promise<{ readonly error: unknown } | undefined> {
    return this.#children.missedRefusal();
  }

  protected override parent(): ParentClaim {
    return { ...super.parent(), transaction: this.transaction };
  }
}

/**
 * The context of a run of scope `node`, which has no job: what needs one is refused, and its progress is kept nowhere.
 */
export class NodeRunContext extends ExecutionContext {
  override snooze(): void {
    throw new NodeRunError('snooze', this.scheduleId, 'return, and wait for the next run');
  }

  override enqueue<Result>(): Promise<JobHandle<Result>> {
    const mend = 'inject JobScheduler and enqueue with that';
    return Promise.reject(new NodeRunError('enqueue', this.scheduleId, mend));
  }
}

/** The shortest time between two reports of one execution. */
const REPORT_EVERY_MS = 1_000;

/** Keeps the last `ctx.progress()` value of one execution, and hands it on at most once a second: the first at once. */
export class ExecutionProgress {
  #last: CleanJson | undefined;
  #alarm: Alarm | undefined;
  #pending = false;
  #warned = false;
  #stopped = false;
  #holdCount = 0;

  constructor(
    private readonly clock: Clock,
    private readonly report: (value: string) => void,
    private readonly log: ExecutionLog,
  ) {}

  /** The last value as JSON text. */
  get last(): string | undefined {
    return this.#last?.text;
  }

  /** The execution is settled, or its claim is lost: nothing that its body says counts any more. */
  get stopped(): boolean {
    return this.#stopped;
  }

  set(value: unknown): void {
    if (this.#stopped) return;
    // Written now, not when it is reported: the handler may go on changing the object.
    this.#last = encodeProgress(value === undefined ? null : value);
    if (this.#last.replaced !== undefined && !this.#warned) {
      this.#warned = true;
      this.log.warn(`ctx.progress: the value is ${redactSecrets(this.#last.replaced)} and is not kept`);
    }
    if (this.#holdCount > 0 || this.#alarm?.isSet) this.#pending = true;
    else this.#hand();
  }

  /**
   * Stops the reports until the returned function is called. A report changes the job, so a handler's or step's transaction that
   * reads from a snapshot would fail at its last write.
   */
  hold(): () => void {
    this.#holdCount += 1;
    return () => {
      this.#holdCount -= 1;
      if (this.#holdCount === 0 && this.#pending && !this.#stopped && !this.#alarm?.isSet) this.#hand();
    };
  }

  /** No more reports: the settlement carries the last value, or the claim is no longer ours. */
  stop(): void {
    this.#stopped = true;
    this.#alarm?.clear();
  }

  #hand(): void {
    this.#pending = false;
    if (this.#last) this.report(this.#last.text);
    this.#alarm ??= new Alarm(this.clock, { background: true });
    this.#alarm.set(REPORT_EVERY_MS, () => {
      if (this.#pending && this.#holdCount === 0) this.#hand();
    });
  }
}
