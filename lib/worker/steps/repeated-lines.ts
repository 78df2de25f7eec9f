/**
 * Keeps `ctx.logger` from repeating its lines in every replay. The code between the steps is silent for as long as it repeats what an
 * earlier execution has run. If the handler ends there, or reaches a new step, the lines since its last step were no repeats, and are written after all.
 */
import type { Replay } from './replay.js';

const MAX_HELD_LINES = 100;

export class RepeatedLines {
  #held: (() => void)[] = [];
  /** The job left at a wait, so all code up to that wait has run, including the code after its last recorded answer. */
  #awaitsNewAnswer: boolean;

  constructor(private readonly replay: Replay) {
    this.#awaitsNewAnswer = replay.records.hasOpenWait;
  }

  write(line: () => void): void {
    const { replay } = this;
    const isRepeated = !replay.isEnding && (replay.isCatchingUp || this.#awaitsNewAnswer);
    if (!isRepeated && !replay.records.isUndoing) line();
    else if (this.#held.push(line) > MAX_HELD_LINES) this.#held.shift();
  }

  /** The handler has reached its next step, so the lines before it were repeats. */
  forget(): void {
    this.#held.length = 0;
  }

  /** The handler gets an answer that it never had before. */
  goOn(): void {
    if (this.#awaitsNewAnswer) this.forget();
    this.#awaitsNewAnswer = false;
  }

  flush(): void {
    for (const line of this.#held.splice(0)) line();
  }
}
