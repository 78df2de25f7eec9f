import { type StepInfo } from '../../jobs/steps.js';
import {
  NOTES,
  RETRY_WAIT,
  type StepRecord,
  type StepWrite,
  type WaitBranch,
} from '../../store/step-store.js';
import { type UndoCause } from '../../worker/steps/records.js';

interface ListedRecord {
  readonly record: StepRecord;
  readonly beganAt: Date;
  readonly endedAt: Date | undefined;
}

/** A timer has its `until`. */
export interface ListedBranch extends WaitBranch {
  /** Signals that had been sent when it was written. */
  readonly signalsBefore: number;
}

/** What a job of the list remembers and waits for: its rows of `step` and `step_wait`, and the columns `waits`, `woken` and `undo`. */
export class ListedSteps {
  /** Its claims carry `STEPS_MARK`. */
  isMarked = false;
  /** It has left at a wait, and is due at its first timer. */
  waits = false;
  /** A wake came while it ran. */
  woken = false;
  undo: 'owed' | 'begun' | undefined;
  /** Of its open waits, in the order in which they began. */
  branches: ListedBranch[] = [];
  /** The signals that have ended its waits, by the name of the wait. */
  readonly took = new Set<string>();
  readonly #records = new Map<string, ListedRecord>();

  get records(): StepRecord[] {
    return [...this.#records.values()].map(({ record }) => record);
  }

  get firstTimer(): Date | undefined {
    return this.branches.flatMap(({ until }) => until ?? []).sort((a, b) => a.getTime() - b.getTime())[0];
  }

  write(
    { records, waits = [], forget = [], unawait = [], compensable = [], undo }: StepWrite,
    now: Date,
    signalsBefore: number,
  ): void {
    this.isMarked = true;
    if (undo && this.undo !== 'begun') this.undo = undo === 'owed' ? undo : undefined;
    if (waits.length > 0) this.waits = this.woken = false;
    for (const record of records) this.#put(record, now);
    for (const name of compensable) {
      const known = this.#records.get(name);
      if (known) this.#records.set(name, { ...known, record: { ...known.record, compensates: true } });
    }
    for (const wait of waits) {
      const until = wait.delayMs === undefined ? undefined : new Date(now.getTime() + wait.delayMs);
      this.branches.push({ ...wait, until: wait.until ?? until, signalsBefore });
    }
    for (const name of forget) this.#records.delete(name);
    for (const name of [...forget, ...unawait]) this.#unawait(name);
  }

  moveRetries(until: Date): void {
    this.branches = this.branches.map((one) => (one.step.startsWith(RETRY_WAIT) ? { ...one, until } : one));
  }

  endWait(
    name: string,
    answer: Pick<StepRecord, 'value' | 'answerNo'>,
    took: string | undefined,
    now: Date,
  ): void {
    const known = this.#records.get(name);
    if (known) this.#put({ ...known.record, state: 'succeeded', ...answer }, now);
    if (took !== undefined) this.took.add(took);
    this.#unawait(name);
  }

  beginUndo(cause: UndoCause, now: Date): void {
    this.undo = 'begun';
    this.#note(NOTES.undo, JSON.stringify(cause), now);
  }

  /** The records stay. */
  jobEnded(): void {
    this.branches = [];
    this.waits = this.woken = false;
    this.undo = undefined;
  }

  /** As the trigger of migration 11. */
  redriven(now: Date): void {
    if (!this.isMarked) return;
    this.#note(NOTES.redriven, undefined, now);
    if (this.#records.has(NOTES.undone)) return;
    if (this.#records.has(NOTES.undo)) this.undo = 'begun';
    else if (this.records.some(({ compensates, kind }) => compensates || kind === 'batch'))
      this.undo = 'owed';
  }

  infos(): StepInfo[] {
    return [...this.#records.values()].map(({ record, beganAt, endedAt }) => {
      const { name, kind, state, error, failures, compensates } = record;
      const value: unknown = record.value === undefined ? undefined : JSON.parse(record.value);
      return { name, kind, state, value, error, failures, compensates, beganAt, endedAt };
    });
  }

  #put(record: StepRecord, now: Date): void {
    const known = this.#records.get(record.name);
    const leastTries = known ? known.record.tries + (known.record.state === 'open' ? 0 : 1) : 0;
    if (record.tries < leastTries) return;
    this.#records.set(record.name, {
      record,
      beganAt: known?.beganAt ?? now,
      endedAt: record.state === 'open' ? undefined : now,
    });
  }

  #note(name: string, value: string | undefined, now: Date): void {
    this.#put(
      { name, no: 0, kind: 'note', state: 'succeeded', value, tries: 0, failures: 0, compensates: false },
      now,
    );
  }

  #unawait(name: string): void {
    this.branches = this.branches.filter(({ step }) => step !== name);
  }
}
