/**
 * Decides what it means that a handler with steps has returned. `JobSteps` creates one instance for each execution. The
 * job succeeds only when the work that the handler did not await is done, and if no step has failed without anyone noticing.
 */
import { setImmediate } from 'node:timers';
import { failedStepsIn } from './failed-steps.js';
import type { AnyCall } from './handler-calls.js';
import type { HandlerEnd, Replay } from './replay.js';
import type { StepWarnings } from './step-warnings.js';
import type { Turn } from './turns.js';
import { UnawaitedWork } from './unawaited-work.js';

/** A rejected promise that no code had handled at first. The handler may still await that promise. */
export interface Rejection {
  readonly error: unknown;
  isHandled(): boolean;
}

export class HandlerReturn {
  #rejections: Rejection[] | undefined;
  #returnedIn: Turn | undefined;
  /** The waits for a signal after whose start the handler has awaited something. */
  #outwaited: readonly AnyCall[] = [];
  #work: UnawaitedWork | undefined;
  #isFinishingWork = false;

  constructor(
    private readonly replay: Replay,
    private readonly warnings: StepWarnings,
  ) {}

  /** Must be called one microtask after the handler's method has returned. */
  noteTurn(): void {
    if (this.#returnedIn) return;
    const { turns, pending } = this.replay.calls;
    this.#returnedIn = turns.current();
    this.#outwaited = [...pending].filter(({ isFresh }) => !isFresh);
  }

  /** Returns false for a call that must not start, because the handler has returned and the call's branch has lost a race. */
  admit(call: AnyCall): boolean {
    return this.#work?.admit(call) ?? true;
  }

  noteAnswer(call: AnyCall, failure: { readonly error: unknown } | undefined): void {
    this.#work?.noteAnswer(call);
    if (!failure) return;
    this.#rejections ??= [];
    if (call.uses.isUsed) return;
    call.promise.whenSettled();
    this.#rejections.push({ error: failure.error, isHandled: () => call.uses.isUsed });
  }

  /** Returns true if this rejection of an async function will fail the job, unless some code handles it in time. */
  takeRejection(rejection: Rejection): boolean {
    const { isEnding, records } = this.replay;
    if (isEnding || records.isUndoing) return false;
    if (!this.#isFinishingWork && failedStepsIn(rejection.error).length === 0) return false;
    (this.#rejections ??= []).push(rejection);
    return true;
  }

  /** Calls `onEnd` with the handler's real end, unless the execution ends first, for example to wait for a retry. */
  returned(result: unknown, onEnd: (end: HandlerEnd) => void): void {
    const { replay } = this;
    this.warnings.handlerReturned();
    if (replay.calls.pending.size === 0 && !this.#rejections) return onEnd({ result });
    const work = new UnawaitedWork(
      replay,
      this.#returnedIn ?? replay.calls.turns.current(),
      new Set(this.#outwaited),
    );
    const end = (): void => {
      if (replay.isEnding) return replay.advance();
      const unhandled = this.#rejections?.find((rejection) => !rejection.isHandled());
      if (!unhandled) this.warnings.leftBehind(work.leftBehind);
      onEnd(unhandled ? { error: unhandled.error } : { result });
    };
    this.#isFinishingWork = work.exists;
    if (!this.#isFinishingWork && !this.#rejections) return end();
    this.#work = work;
    replay.setHandlerAwaited(false);
    const holdsJob = (call: AnyCall): boolean => work.holdsJob(call);
    replay.calls.isAwaited = holdsJob;
    // Node reports an unhandled rejection only at the end of the tick.
    if (this.#isFinishingWork) void work.finish().then(end);
    else setImmediate(end);
    replay.advance();
  }
}
