/**
 * Keeps `ctx.logger` from repeating its lines each time a handler is replayed. `JobSteps` passes in the lines that the
 * handler logs between steps, and they are held back during a replay. If the handler next reaches a recorded step, an
 * earlier execution has logged them, so they are discarded. If the handler ends or reaches a new step instead, they are
 * written. The values of `ctx.progress` follow the same rule, so that a replay does not report old progress again.
 */
import type { Replay } from './replay.js';

const MAX_HELD_LINES = 100;

export class RepeatedLines {
  #held: (() => void)[] = [];
  #heldProgress: (() => void) | undefined;
  /**
   * True if the job was suspended, for example in `ctx.sleep`, and the replayed handler has not received a new result
   * yet. An earlier execution has already run all code up to the call that suspended the job.
   */
  #awaitsNewAnswer: boolean;

  constructor(private readonly replay: Replay) {
    this.#awaitsNewAnswer = replay.records.hasOpenWait;
  }

  write(line: () => void): void {
    const { isEnding, records } = this.replay;
    if ((isEnding || !this.#isRepeated) && !records.isUndoing) line();
    else if (this.#held.push(line) > MAX_HELD_LINES) this.#held.shift();
  }

  writeProgress(report: () => void): void {
    const isHeld = this.#isRepeated || this.replay.records.isUndoing;
    this.#heldProgress = isHeld ? report : undefined;
    if (!isHeld) report();
  }

  /**
   * Discards the log lines that were held back. Called when it is clear that an earlier execution has logged them, for
   * example because the handler has reached a recorded step.
   */
  forget(): void {
    this.#held.length = 0;
    this.#heldProgress = undefined;
  }

  /** Called when a step or wait gives the handler a result that no earlier execution has received. */
  onNewAnswer(): void {
    if (this.#awaitsNewAnswer) this.forget();
    this.#awaitsNewAnswer = false;
  }

  flush(): void {
    for (const line of this.#held.splice(0)) line();
    // If the handler ends before it has reached its recorded steps, its lines help to find the cause, but its progress is old.
    if (!this.replay.isCatchingUp) this.#heldProgress?.();
    this.#heldProgress = undefined;
  }

  get #isRepeated(): boolean {
    return this.replay.isCatchingUp || this.#awaitsNewAnswer;
  }
}
