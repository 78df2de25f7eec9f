/**
 * The course of one execution that has steps: when something new may begin, and when the handler is left. It knows nothing of what steps do.
 *
 * - New work waits until the handler has come to all that is recorded. If it does not, its code has changed.
 * - While work is *busy* the execution does not end, whatever the handler does.
 * - When nothing is busy and waits are open, the database is asked. If nothing has come, the handler is left where it is: what it awaits
 *   never settles. Each such promise is a new one, since a shared one would keep every handler that ever awaited it.
 */
import { setImmediate } from 'node:timers';
import { type RenewedMap } from '../../collections/renewed-map.js';
import { StepsChangedError } from '../../errors/step-errors.js';
import { type ClaimRef } from '../../store/job-store.js';
import { type StepRecord, type StepWrite, type WaitBranch } from '../../store/step-store.js';
import { isOutage } from '../../store/store-fault.js';
import { Alarm, inOwnContext, realTime, Waiters } from '../../timing/clock.js';
import { type Journal, LOST } from './journal.js';
import { Records } from './records.js';

/** How an execution with steps ends. */
export type ReplayEnd =
  | { readonly result: unknown }
  | { readonly error: unknown }
  /** At a wait. */
  | { readonly left: 'waiting' }
  /** Its claim is lost, or it does not know what was written: it is given back, and the next replay reads the truth. */
  | { readonly left: 'lost' }
  /** The database was out of reach, which is not its fault: it comes back later. */
  | { readonly left: 'outage'; readonly cause: unknown }
  /** The undo is complete. */
  | { readonly left: 'canceled' }
  /** For good, and without a further undo. */
  | { readonly left: 'failed'; readonly text: string };

/** Thrown within work whose execution is over, so that it stops. It never reaches a handler. */
export class Halt extends Error {}

export const never = <T>(): Promise<T> => new Promise<T>(() => undefined);

export interface ReplayParts {
  readonly claim: ClaimRef;
  readonly owner: string;
  readonly journal: Pick<Journal, 'write' | 'look'>;
  /** So long new work waits for the handler to come to a recorded step, as in a parallel branch that does something else first. */
  readonly graceMs: number;
  /** Of the node: those that have busy work. */
  readonly busy: RenewedMap<Replay, true>;
  readonly onAdvance: () => void;
  /** Called once. */
  readonly onEnd: (end: ReplayEnd) => void;
}

export class Replay {
  records = new Records([]);
  readonly #parts: ReplayParts;
  /** Open waits, by name. */
  readonly #waits = new Map<string, () => void>();
  #caughtUp: Waiters | undefined;
  #grace: Alarm | undefined;
  #idle: Waiters | undefined;
  #busy = 0;
  /** Rises with whatever makes the answer to a look out of date. */
  #changes = 0;
  #looking = false;
  #aborted = false;
  /** The handler awaits what will never settle. */
  #parked = false;
  /** Decided, and told once nothing is busy. */
  #end: ReplayEnd | undefined;
  #told = false;

  constructor(parts: ReplayParts) {
    this.#parts = parts;
  }

  /** Nothing new begins. */
  get isEnding(): boolean {
    return this.#end !== undefined || this.#aborted;
  }

  /** Nobody waits for the database on its behalf. */
  readonly isOver = (): boolean => this.#aborted || this.#told;

  /** The first end counts, but for a lost claim: then nothing else can be recorded. */
  end(end: ReplayEnd): void {
    if (!this.#end || ('left' in end && end.left === 'lost')) this.#end = end;
    this.#caughtUp?.tell();
    this.#calm();
  }

  /** For an error of its own work. */
  fail(error: unknown): void {
    this.end(isOutage(error) ? { left: 'outage', cause: error } : { error });
  }

  /** Canceled, timed out or lost. The execution ends when the handler does, or comes to its next step. */
  abort(): void {
    this.#aborted = true;
    this.#caughtUp?.tell();
    this.#calm();
  }

  /** Earlier executions of its job on this node whose steps go on, after a cancel or a timeout: each resolves when they have ended. */
  stragglers(): Promise<void>[] {
    const { busy, claim } = this.#parts;
    return [...busy.keys()]
      .filter((other) => other !== this && other.#parts.claim.id === claim.id)
      .map((other) => (other.#idle ??= new Waiters()).wait());
  }

  park<T>(): Promise<T> {
    this.#parked = true;
    this.#calm();
    return never();
  }

  /** The handler has come to a name. */
  meet(name: string): StepRecord | undefined {
    const record = this.records.meet(name);
    if (!this.#grace?.isSet) return record;
    this.#grace.clear();
    this.#caughtUp?.tell();
    this.#calm();
    return record;
  }

  /** Fails the job, unless the handler has come to all that is recorded. */
  requireAllMet(how: string, waitedMs?: number): boolean {
    const { firstUnmet } = this.records;
    if (firstUnmet !== undefined) this.changed(firstUnmet, how, waitedMs);
    return firstUnmet === undefined;
  }

  changed(step: string, how: string, waitedMs?: number): void {
    this.end({
      left: 'failed',
      text: `StepsChangedError: ${new StepsChangedError(this.#parts.owner, step, how, waitedMs).message}`,
    });
  }

  /** Work that the execution does not end before. It begins within this call when nothing is left to replay. */
  async busy<T>(work: () => Promise<T>, { isNew = true } = {}): Promise<T> {
    this.#busy += 1;
    this.#parts.busy.set(this, true);
    this.#changes += 1;
    try {
      while (isNew && this.records.firstUnmet !== undefined && !this.isEnding) {
        this.#watchReplay();
        await (this.#caughtUp ??= new Waiters()).wait();
      }
      if (isNew && this.isEnding) throw new Halt();
      return await work();
    } finally {
      this.#busy -= 1;
      if (this.#busy === 0) {
        this.#parts.busy.delete(this);
        this.#idle?.tell();
      }
      this.#calm();
    }
  }

  /**
   * What a handler gets of work: its answer, or, once the execution is ending, a promise that never settles. An error fails the execution
   * past the handler: it is not recorded, so a `catch` would take a way that the next replay may not.
   */
  answer<T>(work: Promise<T>): Promise<T> {
    return work.then(
      (value) => (this.isEnding ? this.park() : value),
      (error: unknown) => {
        if (!(error instanceof Halt) && !this.isEnding) this.fail(error);
        return this.park();
      },
    );
  }

  /** Within busy work. @throws Halt, and what the database refuses. */
  write(write: Omit<StepWrite, keyof ClaimRef>): Promise<void> {
    const { id, claimSeq } = this.#parts.claim;
    const { records, waits, forget, unawait, undo, advances, tookMs } = write;
    return this.#parts.journal
      .write({ id, claimSeq, records, waits, forget, unawait, undo, advances, tookMs }, this.isOver)
      .then((answer) => (answer === LOST ? this.lose() : this.written(write)));
  }

  written({ records, forget = [], advances }: Omit<StepWrite, keyof ClaimRef>): void {
    for (const name of forget) this.records.forget(name);
    for (const record of records) this.records.put(record);
    if (advances) this.#parts.onAdvance();
  }

  lose(): never {
    this.end({ left: 'lost' });
    throw new Halt();
  }

  /** The parts of the write that opens a wait. `shown` says to people what it waits for. */
  opening(
    name: string,
    branches: readonly Omit<WaitBranch, 'step'>[],
    shown?: unknown,
  ): Required<Pick<StepWrite, 'records' | 'waits'>> {
    return {
      records: [
        {
          ...this.records.begin(name, 'wait'),
          value: shown === undefined ? undefined : JSON.stringify(shown),
        },
      ],
      waits: branches.map((branch) => ({ step: name, ...branch })),
    };
  }

  /** For a wait that is written. Not within busy work. Resolves when it has its answer; never, when the handler is left. */
  answered(name: string): Promise<void> {
    if (this.records.get(name)?.state !== 'open') return Promise.resolve();
    this.#changes += 1;
    return new Promise((resolve) => {
      this.#waits.set(name, resolve);
      this.#calm();
    });
  }

  #watchReplay(): void {
    if (this.#grace?.isSet) return;
    (this.#grace ??= new Alarm(realTime)).set(this.#parts.graceMs, () =>
      this.requireAllMet('no longer comes to', this.#parts.graceMs),
    );
  }

  #calm(): void {
    if (this.#busy > 0 || this.#told) return;
    const isLeft = this.#parked || this.#waits.size > 0;
    const end = this.#end ?? (this.#aborted && isLeft ? ({ left: 'lost' } as const) : undefined);
    if (end) {
      this.#told = true;
      this.#grace?.clear();
      // The end of a wait resumes nobody any more.
      this.#waits.clear();
      void Promise.resolve().then(() => inOwnContext(() => this.#parts.onEnd(end)));
    } else if (this.#waits.size > 0 && !this.#looking) {
      if (this.records.firstUnmet !== undefined && !this.records.undoCause) return this.#watchReplay();
      this.#looking = true;
      void this.#look();
    }
  }

  /** Never rejects. */
  async #look(): Promise<void> {
    const { journal, claim, onAdvance } = this.#parts;
    const changes = this.#changes;
    try {
      const found = await journal.look(claim, this.isOver);
      const record = found && found !== LOST ? this.records.get(found.name) : undefined;
      if (found === LOST) this.end({ left: 'lost' });
      else if (found && record) {
        this.records.put({ ...record, state: 'succeeded', value: found.value });
        if (!found.name.startsWith('@')) onAdvance();
        if (!this.isEnding) this.#waits.get(found.name)?.();
        if (!this.isEnding) this.#waits.delete(found.name);
        // What it has resumed may begin work, or end the handler, before the next look.
        await new Promise(setImmediate);
      } else if (changes === this.#changes && this.#busy === 0) this.end({ left: 'waiting' });
    } catch (error) {
      this.end({ error });
    }
    this.#looking = false;
    this.#calm();
  }
}
