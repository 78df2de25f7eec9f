/**
 * Gives each attempt of a step or a compensation its own timeout. `Attempts` calls the function through `AttemptClocks`.
 * A timeout aborts the function's signal, and whatever the function returns afterwards is discarded. A function that does not
 * end soon is _abandoned_, and the job goes on without it.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { RatchetAbort } from '../../errors/execution-errors.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { mayBeAwaited } from '../../store/rules/interrupts.js';
import { noteRecord } from '../../store/rules/workflows.js';
import { ABANDONED } from '../../store/steps/step-store.js';
import { Alarm, type Clock, realTime, within } from '../../support/timing/clock.js';
import type { Replay } from './replay.js';
import type { AttemptTime, Step, StepsContext, StepScope, StepsLog } from './step.js';

/** The fraction of a timeout after which a warning is logged. */
export const SOFT_LIMIT = 0.8;

/** A function that heeds its signal gets this long to end, so that neither its retry nor the handler's cleanup overlaps it. */
const STOP_MS = 250;

export interface AttemptClockParts {
  readonly job: ClaimedJob;
  readonly owner: string;
  readonly clock: Clock;
  readonly log: StepsLog;
  readonly context: StepsContext;
  /** The job's timeout, which applies to each step without its own. */
  readonly timeoutMs: number | undefined;
  /** `ended` resolves when the abandoned function has ended. */
  readonly onAbandoned: (owner: string, ended: Promise<void>) => void;
}

class AttemptClock implements AttemptTime {
  abort: RatchetAbort | undefined;
  ended: Promise<void> | undefined;
  #controller: AbortController | undefined;
  #signal: AbortSignal | undefined;

  constructor(
    private readonly context: StepsContext,
    readonly deadline: Date,
  ) {}

  get signal(): AbortSignal {
    if (this.#signal) return this.#signal;
    this.#controller = new AbortController();
    if (this.abort) this.#controller.abort(this.abort);
    return (this.#signal = this.context.jobSignalOr(this.#controller.signal));
  }

  expire(abort: RatchetAbort): void {
    this.abort = abort;
    this.#controller?.abort(abort);
  }
}

export class AttemptClocks {
  /** The timeout of each running function. */
  readonly #running = new Map<AttemptClock, number>();
  #notedCount = 0;
  #restartedMs: number | undefined;

  constructor(
    private readonly parts: AttemptClockParts,
    private readonly replay: Replay,
  ) {}

  /** True while a function is running that its own timeout will end. */
  get isRunning(): boolean {
    return this.#running.size > 0;
  }

  /** The shortest timeout of the running functions, or Infinity. */
  get shortestTimeoutMs(): number {
    return Math.min(...this.#running.values());
  }

  /** True if the store has a note about an abandoned function, which only a late outcome of this execution can settle. */
  get hasNote(): boolean {
    return this.#notedCount > 0;
  }

  /** When the job's own timeout has last started anew, on the monotonic clock. That timeout rests while a step runs. */
  get restartedMs(): number | undefined {
    return this.isRunning ? this.parts.clock.monotonicMs() : this.#restartedMs;
  }

  /** Returns how many milliseconds Ratchet itself has delayed the handler since the previous call or restart. */
  takeHeldUpMs(): number {
    return this.replay.heldUp.take();
  }

  /** Gives the handler's code the whole timeout of the job again. */
  restart(): void {
    if (this.parts.timeoutMs === undefined) return;
    this.#restartedMs = this.parts.clock.monotonicMs();
    this.takeHeldUpMs();
  }

  /** Calls the step's function through `call`. Rejects with `STEP_TIMEOUT` if the attempt's time is over first. */
  run(step: Step, scope: StepScope, call: () => Promise<unknown>): Promise<unknown> {
    const { job, owner, clock, log, context } = this.parts;
    const timeoutMs = step.timeoutMs ?? this.parts.timeoutMs;
    if (timeoutMs === undefined) return call();
    const time = new AttemptClock(context, new Date(clock.now().getTime() + timeoutMs));
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const alarm = new Alarm(clock, { background: true });
    const handler = `${owner}, step "${step.name}"`;
    const usedMs = Math.floor(timeoutMs * SOFT_LIMIT);
    const stop = (): void => {
      alarm.clear();
      this.#running.delete(time);
      this.restart();
    };
    const expire = (): void => {
      // After an abort of the whole job, the execution waits for the function anyway.
      if (this.replay.isOver()) return;
      // The listeners of the signal run as a part of the step.
      const abort = new RatchetAbort('timeout', job.name, job.id, step.name);
      context.asStep(scope, () => time.expire(abort));
      void within(realTime, STOP_MS, ended).then((hasEnded) => {
        stop();
        if (!hasEnded) this.#abandon(handler, ended);
        reject(ratchetError('STEP_TIMEOUT', step.name, timeoutMs));
      });
    };
    alarm.set(usedMs, () => {
      if (!this.replay.isOver()) log.warn('TIMEOUT_NEAR', { handler, usedMs, timeoutMs });
      alarm.set(timeoutMs - usedMs, expire);
    });
    scope.time = time;
    this.#running.set(time, timeoutMs);
    const ended = call().then(
      (result) => (time.abort ? undefined : (stop(), resolve(result))),
      (error: unknown) => (time.abort ? undefined : (stop(), reject(error))),
    );
    time.ended = ended;
    return promise;
  }

  /** The note lets the successor of `onConflict: 'interrupt'` wait for the function, even after the job has left this node. */
  #abandon(handler: string, ended: Promise<void>): void {
    const { replay } = this;
    const { job, onAbandoned } = this.parts;
    onAbandoned(handler, ended);
    if (!mayBeAwaited(job) || replay.isOver()) return;
    const name = ABANDONED + job.claimSeq;
    if ((this.#notedCount += 1) === 1)
      replay.inBackground(() => replay.write({ records: [noteRecord(name)] }));
    void ended.then(() => {
      if (replay.isOver() || (this.#notedCount -= 1) > 0) return;
      replay.inBackground(() => replay.write({ records: [], forget: [name] }));
    });
  }
}
