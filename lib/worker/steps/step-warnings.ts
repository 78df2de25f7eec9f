/** Warns about what a handler does that is allowed, but that its author probably did not intend. */
import { RETRY_WAIT } from '../../store/step-store.js';
import { type AttemptParts } from './attempts.js';
import { isFirstWarning } from './node-steps.js';
import { megabytes } from './record-loader.js';
import { type Replay } from './replay.js';

const MANY_BYTES = 100_000_000;
const ONCE = 'This warning is logged once for each job name.';

export class StepWarnings {
  #hasWarnedOfSize = false;
  #hasLeft = false;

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
      `The handler ${what} after the job had left it at a wait, because it was still awaiting something outside of a step. ` +
        'That part runs again only when the wait ends. Move that work into a step. To wait for the first of several things, use ctx.waitForAny.',
    );
  }

  #warnOnce(topic: string, line: string): void {
    const { node, job, log } = this.parts;
    if (isFirstWarning(node, job.name, topic)) log.warn(`${line} ${ONCE}`);
  }
}
