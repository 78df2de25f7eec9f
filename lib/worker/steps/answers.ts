/**
 * Delivers the results of steps and waits to a handler one at a time, in a fixed order. The code calls such a result an
 * answer, even if it is an error. Each new answer is stored with a number, and a replay follows these numbers. So
 * parallel branches interleave in every replay as they did in the first run, and `Promise.race` has the same winner.
 * Each `Replay` owns one instance.
 *
 * An answer is delivered only after the promise callbacks of the previous answer have run. Otherwise the order in which
 * two branches continue would depend on how many `await`s each branch has.
 */
import { setImmediate } from 'node:timers';

export interface Answer {
  /**
   * Fetches a step result that was too large to be loaded with the other results. Called before `settle`. Never
   * rejects.
   */
  load?: (() => Promise<void>) | undefined;
  /** Resolves or rejects the promise that the handler is awaiting. */
  readonly settle: () => void;
}

export interface RecordedAnswer {
  readonly no: number;
  /**
   * True if the replayed handler might not call this step or wait. Later results are then delivered without waiting for
   * this result.
   */
  readonly isOptional: boolean;
}

interface Slot {
  readonly kind: 'recorded' | 'optional' | 'new';
  answer?: Answer;
}

/**
 * After delivering this many step results in one tick, a replay yields to the event loop, so that it does not block the
 * node.
 */
const MAX_ANSWERS_PER_TICK = 200;

/** The real `process.nextTick`, saved at import time, before a test can replace it with a fake timer. */
const nextTick = process.nextTick.bind(process);

/** Calls `callback` when all pending promise callbacks have run, and those that they have queued. */
export function afterMicrotasks(callback: () => void): void {
  void Promise.resolve().then(() => nextTick(callback));
}

export class Answers {
  /**
   * The results of steps and waits that the handler has not received yet, by their number in the delivery order. They
   * are inserted in ascending order, so the first entry is the next to deliver.
   */
  readonly #slots = new Map<number, Slot>();
  /** The results that have no number in the delivery order. They are delivered before all numbered results. */
  readonly #unordered: Answer[] = [];
  #lastNo = 0;
  #recordedCount = 0;
  #reservedCount = 0;
  #readyCount = 0;
  #state: 'resting' | 'pausing' | 'loading' | 'closed' = 'resting';
  #pausesInTick = 0;
  /** The pending call of `reserveInTurn`. There is at most one, because a job checks its waits in one place. */
  #awaitedTurn: { readonly slot: Slot; readonly start: () => void } | undefined;

  /** @param onRest - Called whenever no further result can be delivered to the handler for the moment. */
  constructor(private readonly onRest: () => void) {}

  /**
   * True if the result of a step or wait is being written, loaded or delivered, so that progress does not depend on the
   * handler.
   */
  get isFlowing(): boolean {
    return this.#state !== 'closed' && (this.#state !== 'resting' || this.#reservedCount > 0);
  }

  /**
   * True if a result is ready but cannot be delivered yet. An earlier result must be delivered first, and the handler
   * has not asked for it.
   */
  get isHolding(): boolean {
    return this.#state === 'resting' && this.#readyCount > 0 && this.#first()?.kind === 'recorded';
  }

  /**
   * True if the replay still has recorded results to deliver, not counting those that the handler may never ask for.
   */
  get hasRecorded(): boolean {
    return this.#recordedCount > 0;
  }

  /**
   * Sets the order in which a replay delivers the results of steps and waits.
   *
   * @param recorded - The results that earlier executions have stored, sorted by their number in the delivery order.
   */
  expect(recorded: readonly RecordedAnswer[], lastNo: number): void {
    for (const { no, isOptional } of recorded) {
      this.#slots.set(no, { kind: isOptional ? 'optional' : 'recorded' });
      if (!isOptional) this.#recordedCount += 1;
    }
    this.#lastNo = lastNo;
  }

  /**
   * Reserves the next position in the delivery order for a step result that is about to be stored. Later results are
   * held back until `give` or `drop` is called with the returned number.
   */
  reserve(): number {
    this.#lastNo += 1;
    if (this.#state === 'closed') return this.#lastNo;
    this.#slots.set(this.#lastNo, { kind: 'new' });
    this.#reservedCount += 1;
    return this.#lastNo;
  }

  /**
   * Works like `reserve`, but resolves only when the handler has reacted to the earlier results. The caller can then see
   * whether the handler still wants the result.
   */
  reserveInTurn(): Promise<number> {
    const no = this.reserve();
    const slot = this.#slots.get(no);
    if (!slot) return Promise.resolve(no);
    if (this.#state === 'resting') this.#pause();
    return new Promise((resolve) => (this.#awaitedTurn = { slot, start: () => resolve(no) }));
  }

  /**
   * Frees a position that `reserve` returned, when no result will be delivered for it. Later results can then proceed.
   */
  drop(no: number | undefined): void {
    const slot = no === undefined ? undefined : this.#slots.get(no);
    if (no === undefined || slot?.kind !== 'new') return;
    this.#remove(no, slot);
    this.#giveNext();
  }

  /**
   * Queues the result of a step or wait for delivery. Returns false after `close`, when the handler gets no more
   * results.
   */
  give(no: number | undefined, answer: Answer): boolean {
    if (this.#state === 'closed') return false;
    const slot = no === undefined ? undefined : this.#slots.get(no);
    if (slot) {
      slot.answer = answer;
      this.#readyCount += 1;
    } else this.#unordered.push(answer);
    if (slot?.kind === 'new') {
      this.#reservedCount -= 1;
      this.#giveNext();
    } else if (this.#state === 'resting') this.#pause();
    return true;
  }

  /**
   * Stops enforcing the recorded order of results. If the handler later calls a recorded step or wait, it gets the
   * result immediately.
   */
  giveUpOrder(): void {
    for (const [no, slot] of this.#slots) if (slot.kind !== 'new' && !slot.answer) this.#remove(no, slot);
    this.#giveNext();
  }

  close(): void {
    this.#state = 'closed';
    this.#startTurn();
    this.#slots.clear();
    this.#unordered.length = this.#recordedCount = 0;
  }

  #giveNext(): void {
    if (this.#state !== 'resting') return;
    const answer = this.#unordered[0] ?? this.#nextInOrder();
    if (!answer) {
      if (this.#awaitedTurn && this.#isNextOrBlocked(this.#awaitedTurn.slot)) this.#startTurn();
      return this.onRest();
    }
    if (answer.load) return this.#load(answer, answer.load);
    if (answer === this.#unordered[0]) this.#unordered.shift();
    else this.#remove(...(this.#slots.entries().next().value as [number, Slot]));
    answer.settle();
    if (this.#slots.size + this.#unordered.length > 0) this.#pause();
    else this.onRest();
  }

  #nextInOrder(): Answer | undefined {
    if (this.#readyCount === 0) return undefined;
    for (const [no, slot] of this.#slots) {
      if (slot.answer || slot.kind !== 'optional') return slot.answer;
      this.#remove(no, slot);
    }
    return undefined;
  }

  /** A recorded result that the handler has not asked for may never be delivered, so no caller waits for that. */
  #isNextOrBlocked(slot: Slot): boolean {
    for (const first of this.#slots.values())
      if (first.kind !== 'optional') return first === slot || first.kind === 'recorded';
    return true;
  }

  #startTurn(): void {
    this.#awaitedTurn?.start();
    this.#awaitedTurn = undefined;
  }

  #first(): Slot | undefined {
    return this.#slots.values().next().value;
  }

  #remove(no: number, slot: Slot): void {
    this.#slots.delete(no);
    if (slot.answer) this.#readyCount -= 1;
    else if (slot.kind === 'new') this.#reservedCount -= 1;
    if (slot.kind === 'recorded') this.#recordedCount -= 1;
  }

  #load(answer: Answer, load: () => Promise<void>): void {
    this.#state = 'loading';
    answer.load = undefined;
    void load().then(() => this.#resume('loading'));
  }

  /**
   * Delays the delivery of the next result until all pending promise callbacks have run. A `process.nextTick` that is
   * queued from a promise callback runs right after those callbacks. On a busy node, that is much faster than one
   * `setImmediate` for each result. After `MAX_ANSWERS_PER_TICK` results, delivery resumes from `setImmediate` instead.
   */
  #pause(): void {
    this.#state = 'pausing';
    if (this.#pausesInTick === 0) {
      setImmediate(() => {
        this.#pausesInTick = 0;
        this.#resume('pausing');
      });
    }
    this.#pausesInTick += 1;
    if (this.#pausesInTick < MAX_ANSWERS_PER_TICK) afterMicrotasks(() => this.#resume('pausing'));
  }

  #resume(from: 'pausing' | 'loading'): void {
    if (this.#state !== from) return;
    this.#state = 'resting';
    this.#giveNext();
  }
}
