/**
 * Follows an execution, and warns about handler code that may lose work. `JobSteps` creates one instance for each
 * execution. The warnings never change how the job runs.
 */
import { showValue } from '../../errors/wording.js';
import { megabytes } from './record-loader.js';
import type { Replay } from './replay.js';
import type { JobWarnings } from '../../support/logging/engine-logger.js';

const MANY_BYTES = 100_000_000;

export class StepWarnings {
  #hasLeft = false;
  #hasReturned = false;

  constructor(
    private readonly log: JobWarnings,
    private readonly replay: Replay,
  ) {}

  checkSize(): void {
    if (this.replay.records.bytes > MANY_BYTES) this.log.warn('STEPS_LARGE', { size: megabytes(MANY_BYTES) });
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

  handlerReturned(): void {
    this.#hasReturned = true;
  }

  /** @param call - A call that the job succeeds without, such as `ctx.sleep("pause")`. */
  leftBehind(call: string | undefined): void {
    if (call !== undefined) this.log.warn('STEP_NOT_AWAITED', { call });
  }

  /** Called for a step or wait that does not start, because the execution has stopped. */
  lateCall(method: string, name: unknown): void {
    if (this.#hasReturned && !this.#hasLeft) this.leftBehind(`ctx.${method}(${showValue(name)})`);
    else this.handlerContinued(`called ctx.${method}`);
  }
}
