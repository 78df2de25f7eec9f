/**
 * Keeps `ctx.logger` from repeating its lines in every replay. `JobSteps` passes in the lines that the handler logs
 * between steps. While the replay repeats code that an earlier execution has run, those lines are held back, and the
 * next recorded step discards them. If the handler ends or reaches a new step instead, the held lines are new and are
 * written.
 */
import type { Replay } from './replay.js';

const MAX_HELD_LINES = 100;

export class RepeatedLines {
  #held: (() => void)[] = [];
  /**
   * True from the start of a replay with an open wait until the handler gets a result that was not recorded before. An
   * earlier execution has run all code up to that wait, including the code after the last recorded result.
   */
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

  /**
   * Discards the held lines. Called when the handler reaches a step that shows that an earlier execution has logged
   * those lines.
   */
  forget(): void {
    this.#held.length = 0;
  }

  /** Called when a step or wait gives the handler a result that no earlier execution has received. */
  onNewAnswer(): void {
    if (this.#awaitsNewAnswer) this.forget();
    this.#awaitsNewAnswer = false;
  }

  flush(): void {
    for (const line of this.#held.splice(0)) line();
  }
}
