/**
 * Follows an execution, and warns about handler code that loses work or signals. `JobSteps` creates one instance for each
 * execution. The warnings never change how the job runs.
 */
import { showValue } from '../../errors/wording.js';
import { megabytes } from './record-loader.js';
import type { Replay } from './replay.js';
import type { Branch } from './step-arguments.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';

const MANY_BYTES = 100_000_000;

export class StepWarnings {
  #hasLeft = false;
  #hasReturned = false;
  #answerCount = 0;
  /**
   * Remembers the latest wait for each pair of signal name and key. `answerCount` is the number of step results that
   * the handler had received when that wait started. Results that are replayed from earlier executions are not counted.
   */
  #signalWaits: Map<string, { readonly name: string; readonly answerCount: number }> | undefined;

  constructor(
    private readonly log: JobWarnings,
    private readonly replay: Replay,
  ) {}

  checkSize(): void {
    if (this.replay.records.bytes > MANY_BYTES) this.log.warn('STEPS_LARGE', { size: megabytes(MANY_BYTES) });
  }

  answered(): void {
    this.#answerCount += 1;
  }

  /**
   * Warns if the handler has moved on and waits for a signal again, while an earlier wait for that signal is still
   * open. The earlier wait has probably lost a `Promise.race`.
   */
  waitsFor(name: string, branches: readonly Branch[]): void {
    for (const { signal, key } of branches) {
      if (signal === undefined) continue;
      const source = JSON.stringify([signal, key]);
      const earlier = this.#signalWaits?.get(source);
      (this.#signalWaits ??= new Map()).set(source, { name, answerCount: this.#answerCount });
      if (!earlier || earlier.answerCount === this.#answerCount) continue;
      if (this.replay.records.get(earlier.name)?.state === 'open')
        this.log.warn('EARLIER_WAIT_OPEN', { earlier: earlier.name, signal, name });
    }
  }

  /** Inside a transaction, a suspension rejects the pending call, so the handler is expected to continue. */
  suspended(): void {
    const { records, calls } = this.replay;
    if (!records.isUndoing && !calls.hasCallInTransaction) this.#hasLeft = true;
  }

  /**
   * Called when the handler returns, throws or uses `ctx` after the execution has stopped. Warns if the job had been
   * suspended, for example for a sleep. In that case, the handler must still have been running async work outside any
   * step.
   */
  handlerContinued(what: string): void {
    if (this.#hasLeft) this.log.warn('WORK_OUTSIDE_STEP', { what });
  }

  /** @param forgotten - A call that the handler has not awaited, such as `ctx.step("charge")`. */
  handlerReturned(forgotten: string | undefined): void {
    this.#hasReturned = true;
    if (forgotten !== undefined) this.log.warn('STEP_NOT_AWAITED', { call: forgotten });
  }

  /** Called for a step or wait that does not start, because the execution has stopped. */
  lateCall(method: string, name: unknown): void {
    if (this.#hasReturned) this.log.warn('STEP_NOT_AWAITED', { call: `ctx.${method}(${showValue(name)})` });
    else this.handlerContinued(`called ctx.${method}`);
  }
}
