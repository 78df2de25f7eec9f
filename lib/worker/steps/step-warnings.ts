/**
 * Logs warnings about handler code that is allowed, but is probably a mistake. `JobSteps` creates one instance for each
 * execution. The warnings never change how the job runs.
 */
import { propertyOf } from '../../errors/describe-error.js';
import { showValue } from '../../errors/wording.js';
import { RETRY_WAIT } from '../../store/steps/step-store.js';
import type { AttemptParts } from './attempts.js';
import { isFirstWarning } from './node-steps.js';
import { megabytes } from './record-loader.js';
import type { Replay } from './replay.js';
import type { Branch } from './step-arguments.js';

const MANY_BYTES = 100_000_000;
const ONCE = 'This warning is logged once for each job name.';

export class StepWarnings {
  #hasWarnedOfSize = false;
  #hasLeft = false;
  #hasReturned = false;
  #answerCount = 0;
  /**
   * Remembers the latest wait for each pair of signal name and key. `answerCount` is the number of step results that
   * the handler had received when that wait started. Results that are replayed from earlier executions are not counted.
   */
  #signalWaits: Map<string, { readonly name: string; readonly answerCount: number }> | undefined;

  constructor(
    private readonly parts: Pick<AttemptParts, 'job' | 'node' | 'log'>,
    private readonly replay: Replay,
  ) {}

  checkSize(): void {
    if (this.replay.records.bytes <= MANY_BYTES || this.#hasWarnedOfSize) return;
    this.#hasWarnedOfSize = true;
    this.parts.log.warn(
      `The steps of this job have recorded more than ${megabytes(MANY_BYTES)}, ` +
        'and every replay has to read all of it. ' +
        'Store large results elsewhere, and return their ids from the steps. To enforce a limit, set limits.stepBytes.',
    );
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
      if (this.replay.records.get(earlier.name)?.state !== 'open') continue;
      this.#warnOnce(
        'lost race',
        `The wait "${earlier.name}" is still open, ` +
          `so it will receive the next signal "${signal}" instead of the wait "${name}". ` +
          'A wait that loses a Promise.race stays open. Instead of Promise.race, use ctx.waitForAny or the timeout ' +
          'option of ctx.waitForSignal.',
      );
    }
  }

  /**
   * Called when the job is suspended. Warns if this is for the long retry delay of a step, because the handler's
   * `catch` and `finally` blocks then do not run. No warning is needed inside a transaction, because the step call
   * rejects there, so those blocks do run.
   */
  leftAt(waits: readonly string[]): void {
    const { records, calls } = this.replay;
    if (records.isUndoing || calls.hasCallInTransaction) return;
    this.#hasLeft = true;
    const retry = waits.find((name) => name.startsWith(RETRY_WAIT));
    if (retry === undefined) return;
    const step = retry.slice(retry.indexOf(' ', RETRY_WAIT.length) + 1);
    this.#warnOnce(
      'long retry',
      `Step "${step}" will be retried later. Until then, the job leaves its handler without running the catch and ` +
        'finally blocks around the step. If the handler holds a lock or a connection, release it with ctx.defer.',
    );
  }

  /**
   * Called when the handler returns, throws or uses `ctx` after the execution has stopped. Warns if the job had been
   * suspended, for example for a sleep. In that case, the handler must still have been running async work outside any
   * step.
   */
  handlerContinued(what: string): void {
    if (!this.#hasLeft) return;
    this.#warnOnce(
      'cut off',
      `The handler ${what} after the job had already stopped at a wait or a long retry, ` +
        'because the handler was still ' +
        'awaiting async work outside any step. That code runs again only when the job continues. Move the async work ' +
        'into a step. A wait that lost a Promise.race stays open, and can also cause this warning.',
    );
  }

  /** @param forgotten - A call that the handler has not awaited, such as `ctx.step("charge")`. */
  handlerReturned(forgotten: string | undefined): void {
    this.#hasReturned = true;
    if (forgotten !== undefined) this.#notAwaited(forgotten);
  }

  /** Called for a step or wait that does not start, because the execution has stopped. */
  lateCall(method: string, name: unknown): void {
    if (this.#hasReturned) this.#notAwaited(`ctx.${method}(${showValue(name)})`);
    else this.handlerContinued(`called ctx.${method}`);
  }

  unmatchedChild(name: string): void {
    this.#warnOnce(
      'unmatched child',
      `A replay has enqueued the job "${name}", which may be a duplicate, because no recorded call of ctx.enqueue ` +
        'has the same payload and keys. Those may contain a time or a random value, or the first call has failed, ' +
        'or the job has started over or was started by older code. Move the call into ctx.step.',
    );
  }

  repeatedCall(method: string, options: unknown): void {
    if (propertyOf(options, method === 'signal' ? 'id' : 'idempotencyKey') !== undefined) return;
    this.#warnOnce(
      `repeated ${method}`,
      `The handler calls scheduler.${method} outside any step, so every replay repeats the call. ` +
        'Move the call into ctx.step.',
    );
  }

  differingPayload(label: string, index: number): void {
    this.#warnOnce(
      'differing payload',
      `${label} continues an interrupted batch, but its payload at index ${index} differs from the one that was ` +
        'already enqueued. So some payloads may run twice, and others never. Supply the same payloads in the same ' +
        'order in every execution: give the query an ORDER BY, or read the list in a step.',
    );
  }

  rerunAfterWait(step: string): void {
    this.#warnOnce(
      'rerun after wait',
      `Step "${step}" runs again after a wait, because the transaction around it was rolled back and the handler ` +
        'caught the error. Put the transaction and its catch block inside one step.',
    );
  }

  #notAwaited(call: string): void {
    this.#warnOnce(
      'not awaited',
      `The handler returned without awaiting ${call}, so the job can succeed although that work is not done. ` +
        'Await every step and wait, and use for…of or Promise.all instead of forEach. If the call is in a branch ' +
        'that lost a race, no change is needed.',
    );
  }

  #warnOnce(topic: string, line: string): void {
    const { node, job, log } = this.parts;
    if (isFirstWarning(node, job.name, topic)) log.warn(`${line} ${ONCE}`);
  }
}
