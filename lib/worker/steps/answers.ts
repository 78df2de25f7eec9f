/**
 * Gives a handler its answers (the results and failures of steps, and the ends of waits) one at a time, in a fixed order. Each new answer
 * gets a number that is stored with its record, and a replay follows these numbers. Parallel branches therefore take turns in a replay
 * exactly as they did the first time, and `Promise.race` has the same winner.
 *
 * An answer is given only after the promise callbacks of the answer before it have run. Otherwise the order in which two branches continue
 * would depend on how many `await`s each of them has.
 */
import { setImmediate } from 'node:timers';

export interface Answer {
  /** Fetches what `settle` needs. It never rejects. */
  load?: (() => Promise<void>) | undefined;
  readonly settle: () => void;
}

export interface RecordedAnswer {
  readonly no: number;
  /** The handler may not ask for this answer again, so no later answer waits for it. */
  readonly isOptional: boolean;
}

interface Slot {
  readonly kind: 'recorded' | 'optional' | 'new';
  answer?: Answer;
}

/** A long replay lets the event loop run after so many answers. */
const MAX_ANSWERS_PER_TICK = 200;

/** This reference is taken at import, before a test can replace the function with a fake timer. */
const nextTick = process.nextTick.bind(process);

export class Answers {
  /** A map keeps the order of insertion, which is the order of the numbers. */
  readonly #slots = new Map<number, Slot>();
  /** Answers without a place in the order. They go first. */
  readonly #unordered: Answer[] = [];
  #lastNo = 0;
  #recordedCount = 0;
  #reservedCount = 0;
  #readyCount = 0;
  #state: 'resting' | 'pausing' | 'loading' | 'closed' = 'resting';
  #pausesInTick = 0;

  /** @param onRest - is called when no further answer can be given for now. */
  constructor(private readonly onRest: () => void) {}

  /** An answer is on its way, whatever the handler does. */
  get isFlowing(): boolean {
    return this.#state !== 'closed' && (this.#state !== 'resting' || this.#reservedCount > 0);
  }

  /** An answer is held back, because the handler has not asked for an earlier one yet. */
  get isHolding(): boolean {
    return this.#state === 'resting' && this.#readyCount > 0 && this.#first()?.kind === 'recorded';
  }

  /** The replay has recorded answers left to give. */
  get hasRecorded(): boolean {
    return this.#recordedCount > 0;
  }

  /** @param recorded - sorted by number. */
  expect(recorded: readonly RecordedAnswer[], lastNo: number): void {
    for (const { no, isOptional } of recorded) {
      this.#slots.set(no, { kind: isOptional ? 'optional' : 'recorded' });
      if (!isOptional) this.#recordedCount += 1;
    }
    this.#lastNo = lastNo;
  }

  /** Returns the number for an answer that is about to be written. Later answers wait until `give` or `drop` is called with it. */
  reserve(): number {
    this.#lastNo += 1;
    if (this.#state === 'closed') return this.#lastNo;
    this.#slots.set(this.#lastNo, { kind: 'new' });
    this.#reservedCount += 1;
    return this.#lastNo;
  }

  drop(no: number | undefined): void {
    const slot = no === undefined ? undefined : this.#slots.get(no);
    if (no === undefined || slot?.kind !== 'new') return;
    this.#remove(no, slot);
    this.#giveNext();
  }

  /** Returns false when the handler gets no more answers. */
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

  /** Stops waiting for the recorded answers that the handler has not asked for. It gets them at once if it asks later. */
  giveUpOrder(): void {
    for (const [no, slot] of this.#slots) if (slot.kind !== 'new' && !slot.answer) this.#remove(no, slot);
    this.#giveNext();
  }

  close(): void {
    this.#state = 'closed';
    this.#slots.clear();
    this.#unordered.length = this.#recordedCount = 0;
  }

  #giveNext(): void {
    if (this.#state !== 'resting') return;
    const answer = this.#unordered[0] ?? this.#nextInOrder();
    if (!answer) return this.onRest();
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
   * Waits until all pending promise callbacks have run. A tick that is queued from such a callback runs right after them, which is much
   * faster on a busy node than a turn of the event loop for each answer. The immediate takes over when the ticks are used up.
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
    if (this.#pausesInTick < MAX_ANSWERS_PER_TICK)
      void Promise.resolve().then(() => nextTick(() => this.#resume('pausing')));
  }

  #resume(from: 'pausing' | 'loading'): void {
    if (this.#state !== from) return;
    this.#state = 'resting';
    this.#giveNext();
  }
}
