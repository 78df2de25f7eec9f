/**
 * Calls the handler of one execution: checks the job's expiry, restores the app's context, decodes the payload, and invokes the
 * method. `Execution` starts this. A handler must not start once its execution was aborted or canceled.
 *
 * No method here is `async`, because each extra promise would run the async context hooks for every job.
 */
import type { RatchetAbort } from '../../errors/execution-errors.js';
import { ratchetError } from '../../errors/catalogue.js';
import type { RegisteredHandler } from '../../jobs/handler-registry.js';
import { isAtMostOnce } from '../../jobs/rules/features.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import { decodePayload, needsDecoding } from '../../jobs/values/stored-payload.js';
import type { PayloadDecoder } from '../../store/jobs/payload-decoder.js';
import { HASHED_KEYS_MARK } from '../../jobs/definition/steps.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { StepStore } from '../../store/steps/step-store.js';
import type { Clock } from '../../support/timing/clock.js';
import type { JobSteps } from '../steps/job-steps.js';
import { noteUnawaited } from '../steps/starting-signal.js';
import type { FailedStep } from '../steps/step.js';
import type { StreamWriter } from '../streams/stream-writer.js';
import type { ExecutionContext } from './context.js';
import type { Decision } from './decision.js';
import type { ExecutionHooks } from './hooks.js';
import type { OnceGuard } from './once-guard.js';
import type { SettlementMaker } from './outcome.js';
import type { RetryDeadline } from './retry-deadline.js';
import type { Runner } from './runner.js';
import { expiryOf, timeToExpiryMs } from './stored-extras.js';
import { whyNoSteps } from './unrunnable.js';

export interface CallParts {
  readonly job: ClaimedJob;
  readonly handler: RegisteredHandler;
  readonly context: ExecutionContext;
  readonly hooks: ExecutionHooks | undefined;
  readonly retryDeadline: RetryDeadline | undefined;
  readonly once: OnceGuard | undefined;
  readonly outcome: SettlementMaker;
  readonly decision: Pick<Decision, 'isCanceled'>;
  readonly payloads: PayloadDecoder | undefined;
  readonly createStream: () => StreamWriter;
  readonly steps: { readonly store: Pick<StepStore, 'changeInbox'> };
  readonly clock: Clock;
  /** When the node received the job, on the monotonic clock. */
  readonly claimedMs: number;
}

export class HandlerCall {
  /** False if the execution has ended before the handler, for example because the job has expired. */
  wasInvoked = false;
  /** Why the handler must stop. Only the first abort sets this. */
  abortReason: RatchetAbort | undefined;
  /**
   * The state only moves forward, and can skip to `ended`.
   *
   * - `waiting`: the handler waits for its transaction, and its timeout has not started.
   * - `preparing`: the job's steps are being loaded, or its payload is being decoded.
   * - `called`: the handler's method has been called.
   * - `ended`: the handler has ended, or will never be called.
   */
  #state: 'waiting' | 'preparing' | 'called' | 'ended' = 'waiting';
  #onCalled: (() => void) | undefined;
  /** The number of waits for Ratchet's own requests that delay the handler now. */
  #delays = 0;
  #delayEndedMs: number | undefined;

  constructor(private readonly parts: CallParts) {}

  get isWaiting(): boolean {
    return this.#state === 'waiting';
  }

  /** True if the handler has yet to be called. */
  get isPending(): boolean {
    return this.#state === 'waiting' || this.#state === 'preparing';
  }

  get isRunning(): boolean {
    return this.#state === 'preparing' || this.#state === 'called';
  }

  get hasEnded(): boolean {
    return this.#state === 'ended';
  }

  /** When the timeout has last started anew, because a request of Ratchet had delayed the call. The timeout rests meanwhile. */
  get restartedMs(): number | undefined {
    return this.#delays > 0 ? this.parts.clock.monotonicMs() : this.#delayEndedMs;
  }

  /** Calls `listener` when a pending handler has been called, or will never be called. */
  whenCalled(listener: () => void): void {
    this.#onCalled = listener;
  }

  markPreparing(): void {
    this.#state = 'preparing';
  }

  markEnded(): void {
    this.#advanceTo('ended');
  }

  /** Calls the handler in the job's restored context, unless the job has expired. */
  start(runner: Runner): Promise<unknown> {
    const { job, handler, hooks, context, once } = this.parts;
    // The hooks see the stored payload until it is decoded.
    if (hooks) context.payload = job.payload;
    const preparing = once ? once.check().then(() => this.#openStream(runner)) : this.#openStream(runner);
    handler.member?.whenDelayed((othersJoined) => void this.#delayedBy(othersJoined));
    if (!preparing) return this.#restoreContext(runner);
    const calling = this.#delayedBy(preparing).then(() => this.#restoreContext(runner));
    handler.member?.joinLate(calling);
    return calling;
  }

  /** Continues the stream that an earlier execution may have begun. Only the job of a transactional handler has no mark that says so. */
  #openStream(runner: Runner): Promise<void> | undefined {
    const { job, handler, context, createStream } = this.parts;
    const mayHaveStream =
      extrasOf(job.metadata)?.hasStream ?? (handler.transactional && job.claimSeq !== '1');
    return mayHaveStream ? (context.stream = createStream()).open(runner.steps?.records) : undefined;
  }

  #restoreContext(runner: Runner): Promise<unknown> {
    const { job, handler, hooks, retryDeadline } = this.parts;
    if (job.metadata !== undefined || handler.definition.expiresInMs !== undefined) {
      const expired = hasRecords(job, handler) ? undefined : expiryOf(job, handler, this.#sinceClaimMs());
      if (expired) return Promise.reject(expired);
    }
    // The job of a chunk cannot wait for this read, because it must join the call in this tick.
    const reading = retryDeadline?.readAhead();
    // A chunk is decoded while it is gathered, and `context.run` is called once for all of its jobs.
    if (handler.member) return this.#mark(runner, handler.member.payload);
    const call = () => (hooks ? hooks.aroundHandler(() => this.#decode(runner)) : this.#decode(runner));
    return reading ? reading.then(call) : call();
  }

  /** Implements `ctx.isLastAttempt`: true if no retry would reach the handler, or the step, after a failure now. */
  isLastAttempt(step: FailedStep | undefined, steps: JobSteps | undefined): boolean {
    const { job, handler, outcome } = this.parts;
    if (handler.ofNode) return true;
    const delayMs = outcome.forecastDelayMs(step, steps?.isFailing);
    if (delayMs === Infinity) return true;
    // A retry that is due after the job has expired never reaches the handler. A job with steps does not expire.
    return !steps && this.#sinceClaimMs() + delayMs > timeToExpiryMs(job, handler);
  }

  /** Decodes the payload and invokes the handler. If there is nothing to decode, the handler starts synchronously. */
  #decode(runner: Runner): Promise<unknown> {
    const { job, handler, payloads } = this.parts;
    const { definition, ofNode } = handler;
    if (!needsDecoding(definition, job)) return this.#mark(runner, job.payload);
    const { metadata } = job;
    // The run of a node's own schedule is not stored, and is never repeated.
    const decoding = new Promise((resolve) =>
      resolve(ofNode || !payloads ? decodePayload(definition, job) : payloads.decode(definition, job)),
    );
    return decoding.then((decoded) => {
      if (job.metadata !== metadata) runner.jobWasChanged?.();
      return this.#mark(runner, decoded);
    });
  }

  #mark(runner: Runner, payload: unknown): Promise<unknown> {
    const { once } = this.parts;
    if (!once) return this.#invoke(runner, payload);
    return this.#delayedBy(once.mark()).then(() => this.#invoke(runner, payload));
  }

  #delayedBy(request: Promise<unknown>): Promise<unknown> {
    this.#delays += 1;
    return request.finally(() => {
      this.#delays -= 1;
      this.#delayEndedMs = this.parts.clock.monotonicMs();
    });
  }

  #invoke(runner: Runner, payload: unknown): Promise<unknown> {
    const { job, handler, context, outcome, decision, once } = this.parts;
    try {
      // Validating or upcasting the payload can outlast a timeout or cancel. The handler must not start in that case.
      if (this.abortReason) throw this.abortReason;
      if (decision.isCanceled) return Promise.resolve();
      const obstacle = hasRecords(job, handler) && whyNoSteps(job, handler);
      if (obstacle) throw ratchetError('STEPS_UNSUPPORTED', 'A job with recorded steps', obstacle);
      context.payload = payload;
      once?.noteCall();
      this.wasInvoked = true;
      // An undo replays the handler in any case.
      outcome.setStarted(!runner.steps?.isUndoing);
      return runner.enclose(() => this.#run(runner, payload));
    } catch (error) {
      // oxlint-disable-next-line typescript/prefer-promise-reject-errors -- whatever the handler threw
      return Promise.reject(error);
    } finally {
      this.#advanceTo('called');
    }
  }

  #run(runner: Runner, payload: unknown): unknown {
    const { job, handler, context, steps } = this.parts;
    const startedBy = extrasOf(job.metadata)?.startedBy;
    if (!startedBy) return handler.invoke(payload, context);
    let hasReturned = false;
    return Promise.try(() => handler.invoke(payload, context))
      .then((result) => ((hasReturned = true), result))
      .finally(() => {
        if (runner.steps?.awaitedSignals?.has(startedBy.signal)) return undefined;
        const isDone = hasReturned && context.snoozeMs === undefined;
        return noteUnawaited(steps.store, job, startedBy.identity, isDone, context.signal);
      });
  }

  #advanceTo(state: 'called' | 'ended'): void {
    if (this.hasEnded) return;
    const wasPending = this.isPending;
    this.#state = state;
    if (wasPending) this.#onCalled?.();
  }

  #sinceClaimMs(): number {
    return this.parts.clock.monotonicMs() - this.parts.claimedMs;
  }
}

/** True if the job has recorded any steps. The records of a job with `atMostOnce` are only for `OnceGuard`. */
export function hasRecords(job: ClaimedJob, handler: RegisteredHandler): boolean {
  return hasStepsMark(job, handler) && !isAtMostOnce(job, handler.definition);
}

/**
 * True if the job has stored any record. This can be read from the job's version, because writing the first record
 * adds a very large number to that version. No other claimed job can have a higher version than its handler.
 */
export function hasStepsMark({ version }: ClaimedJob, { definition }: RegisteredHandler): boolean {
  return version > definition.version && version > HASHED_KEYS_MARK;
}
