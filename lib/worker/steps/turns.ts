/**
 * Traces which answer has led to each `ctx` call of a handler. A turn is the code that runs when one step or wait is
 * answered, and turns form a tree. `HandlerCalls` reports the answers. `UnawaitedWork` and `LostWaits` read the tree to
 * learn about races between async functions, which the promises of the calls do not show (see promise-uses.ts).
 *
 * Answers are delivered one at a time, so the running code belongs to the latest answer. A result needs at least three
 * microtasks to pass through an async function and a race. Code that runs sooner has not come through a race.
 */
import { afterMicrotasks } from './answers.js';

/** How a turn follows from its parent. */
export type Link =
  /** The code has awaited the answer, with no race in between. */
  | 'direct'
  /** The code has also awaited work outside any step, so any branch of the handler may be running. */
  | 'unseen'
  /** The answer may have decided a race. */
  | 'race';

export interface Turn {
  /** The turn that made the call which was answered. Undefined if no call of an earlier turn is pending. */
  readonly parent: Turn | undefined;
  readonly link: Link;
  /** The number of answers before this turn. */
  readonly no: number;
  callCount: number;
}

interface Answer {
  readonly from: Turn;
  readonly mayDecideRace: boolean;
  microtasks: number;
  isOver: boolean;
  turn?: Turn;
}

const MAX_DIRECT_MICROTASKS = 2;

export class Turns {
  #answerCount = 0;
  /** The latest answer. Undefined as long as each call has ended before the next one was answered. */
  #answer: Answer | undefined;
  #sequential: Turn | undefined;

  get answerCount(): number {
    return this.#answerCount;
  }

  /**
   * Must be called just before the promise of a call is settled.
   *
   * @param hasRivals - True if other calls are pending.
   */
  noteAnswer(from: Turn, mayDecideRace: boolean, hasRivals: boolean): void {
    this.#answerCount += 1;
    this.#sequential = undefined;
    if (!hasRivals && !this.#answer) return;
    const answer: Answer = { from, mayDecideRace, microtasks: 0, isOver: false };
    this.#answer = answer;
    const count = (): void => {
      answer.microtasks += 1;
      if (answer.microtasks <= MAX_DIRECT_MICROTASKS) void Promise.resolve().then(count);
    };
    void Promise.resolve().then(count);
    afterMicrotasks(() => {
      answer.isOver = true;
      const link = mayDecideRace && !answer.turn ? 'race' : 'unseen';
      answer.turn = { parent: answer.turn ?? from, link, no: this.#answerCount, callCount: 0 };
    });
  }

  /** Returns the turn of the running code. */
  current(): Turn {
    const [answer, no] = [this.#answer, this.#answerCount];
    if (!answer) return (this.#sequential ??= { parent: undefined, link: 'direct', no, callCount: 0 });
    const isDirect = !answer.mayDecideRace && answer.microtasks <= MAX_DIRECT_MICROTASKS;
    return (answer.turn ??= { parent: answer.from, link: isDirect ? 'direct' : 'race', no, callCount: 0 });
  }

  /** False if the running code has awaited something other than a `ctx` call since the latest answer. */
  get isCausedByAnswer(): boolean {
    return this.#answer?.isOver === false;
  }
}
