/** Warns about what a handler does that is allowed, but that its author probably did not intend. */
import { RETRY_WAIT } from '../../store/step-store.js';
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
  #answerCount = 0;
  /** For each signal and key, the last wait for it, and how many new answers the handler had got by then. */
  #signalWaits: Map<string, { readonly name: string; readonly answerCount: number }> | undefined;

  constructor(
    private readonly parts: Pick<AttemptParts, 'job' | 'node' | 'log'>,
    private readonly replay: Replay,
  ) {}

  checkSize(): void {
    if (this.replay.records.bytes <= MANY_BYTES || this.#hasWarnedOfSize) return;
    this.#hasWarnedOfSize = true;
    this.parts.log.warn(
      `The steps of this job have recorded more than ${megabytes(MANY_BYTES)}, and every replay reads all of it. ` +
        'Store large results elsewhere, and return their ids from the steps. The option limits.stepBytes sets a hard limit.',
    );
  }

  answered(): void {
    this.#answerCount += 1;
  }

  /** A handler that has moved on while its earlier wait for the same signal is still open has probably lost that wait in a race. */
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
        `The wait "${earlier.name}" is still open, so it takes the next signal "${signal}" before the wait "${name}" does. ` +
          'A wait that loses a Promise.race stays open. Use ctx.waitForAny, or the timeout of ctx.waitForSignal, instead.',
      );
    }
  }

  /** The job leaves its handler at these waits. Inside a transaction its calls reject instead, so the handler does clean up. */
  leftAt(waits: readonly string[]): void {
    const { records, calls } = this.replay;
    if (records.isUndoing || calls.hasCallInTransaction) return;
    this.#hasLeft = true;
    const retry = waits.find((name) => name.startsWith(RETRY_WAIT));
    if (retry === undefined) return;
    const step = retry.slice(retry.indexOf(' ', RETRY_WAIT.length) + 1);
    this.#warnOnce(
      'long retry',
      `Step "${step}" will be retried later, so the job leaves its handler until then. The catch and finally blocks around the step do not run. ` +
        'If the handler holds a lock or a connection, release it with ctx.defer.',
    );
  }

  /** The handler has done something. After the job has left it, that means that async work outside of a step was still running. */
  wentOn(what: string): void {
    if (!this.#hasLeft) return;
    this.#warnOnce(
      'cut off',
      `The handler ${what} after the job had left it at a wait or a long retry, because it was still awaiting something outside of a step. ` +
        'That part runs again only when the job goes on. Move that work into a step. A wait that lost a Promise.race stays open, and has the same effect.',
    );
  }

  #warnOnce(topic: string, line: string): void {
    const { node, job, log } = this.parts;
    if (isFirstWarning(node, job.name, topic)) log.warn(`${line} ${ONCE}`);
  }
}
