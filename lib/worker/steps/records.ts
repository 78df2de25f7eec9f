/** The records of one job as an execution knows them: which it has met again, what is owed an undo, and what a redrive forgets. No I/O. */
import { type StepKind } from '../../jobs/steps.js';
import { NOTES, RETRY_WAIT, type StepRecord, type StepWrite } from '../../store/step-store.js';

/** The names of the records that belong to a step. */
export const undoOf = (step: string): string => `${NOTES.undo} ${step}`;
export const retryOf = (step: string, tries: number): string => `${RETRY_WAIT}${tries} ${step}`;
export const endOf = (step: string): string => `@end ${step}`;

/** The failed steps whose errors the handler did not catch. */
export const ESCAPED = '@escaped';
/** What redrives have left: a {@link Round}. */
const ROUND = '@round';

interface Round {
  /** How often the job began anew after an undo. Steps that run again then must not be taken for repeats by other systems. */
  readonly restarts: number;
  /** Records of these numbers came after a failure that is forgotten, so the handler may not come to them again. */
  readonly optional: readonly (readonly [after: number, upTo: number])[];
}

export type UndoCause = { readonly canceled: true } | { readonly error: string; readonly crashed?: true };

const isOwn = ({ name }: Pick<StepRecord, 'name'>): boolean => name.startsWith('@');

export class Records {
  readonly #all = new Map<string, StepRecord>();
  /** Loaded, and the handler has not come to them yet. */
  readonly #unmet = new Set<string>();
  #lastNo = 0;

  constructor(loaded: readonly StepRecord[]) {
    if (loaded.length === 0) return;
    for (const record of loaded.toSorted((a, b) => a.no - b.no)) this.put(record);
    this.#expectAll();
  }

  get size(): number {
    return this.#all.size;
  }

  /** The first that the replay has yet to come to. */
  get firstUnmet(): string | undefined {
    return this.#unmet.size === 0 ? undefined : this.#unmet.values().next().value;
  }

  get undoCause(): UndoCause | undefined {
    return this.valueOf(NOTES.undo) as UndoCause | undefined;
  }

  get restarts(): number {
    return this.#round().restarts;
  }

  get(name: string): StepRecord | undefined {
    return this.#all.get(name);
  }

  valueOf(name: string): unknown {
    const text = this.#all.get(name)?.value;
    return text === undefined ? undefined : JSON.parse(text);
  }

  meet(name: string): StepRecord | undefined {
    this.#unmet.delete(name);
    return this.#all.get(name);
  }

  nextNo(): number {
    return (this.#lastNo += 1);
  }

  /** One that is open, with the next number. It is not kept before it is `put`. */
  begin(name: string, kind: StepKind, compensates = false): StepRecord {
    return { name, no: this.nextNo(), kind, state: 'open', tries: 0, failures: 0, compensates };
  }

  put(record: StepRecord): void {
    this.#all.set(record.name, record);
    this.#lastNo = Math.max(this.#lastNo, record.no);
  }

  forget(name: string): void {
    this.#all.delete(name);
  }

  /** The steps since the last commit that have a compensation to run, or may have once they are run again; the last one first. */
  owed(): StepRecord[] {
    const all = [...this.#all.values()];
    const line = Math.max(0, ...all.filter(({ kind }) => kind === 'commit').map(({ no }) => no));
    return all
      .filter(
        ({ compensates, state, no, name }) =>
          compensates && state !== 'failed' && no > line && this.get(undoOf(name))?.state !== 'succeeded',
      )
      .sort((a, b) => b.no - a.no);
  }

  openBatches(): StepRecord[] {
    return [...this.#all.values()].filter(({ kind, state }) => kind === 'batch' && state === 'open');
  }

  /** Ends those of the handler, and of the retries of its steps: an undo does not sit out their backoff. Undefined: there is none. */
  endWaitsBesideUndo(): Pick<StepWrite, 'records' | 'forget' | 'unawait'> | undefined {
    const owed = this.owed().map(({ name }) => retryOf(undoOf(name), this.get(undoOf(name))?.tries ?? 0));
    const kept = new Set([...owed, ...this.openBatches().map(({ name }) => endOf(name))]);
    const open = this.#names(
      ({ kind, state, name }) => kind === 'wait' && state === 'open' && !kept.has(name),
    );
    if (open.length === 0) return undefined;
    const forget = open.filter((name) => isOwn({ name }));
    return { records: [], forget, unawait: open.filter((name) => !isOwn({ name })) };
  }

  /**
   * Takes a redrive in, and returns the write that makes it last; undefined when there was none. An undo that failed goes on. Otherwise
   * the steps that failed the job run again; and after an undo so does all from the first step that was undone, since what followed built on it.
   */
  takeRedrive(): Pick<StepWrite, 'records' | 'forget' | 'undo'> | undefined {
    if (!this.#all.has(NOTES.redriven)) return undefined;
    const before = new Set(this.#all.keys());
    const round = this.#round();
    const lastNo = this.#lastNo;
    const undoGoesOn = this.#all.has(NOTES.undo) && !this.#all.has(NOTES.undone);
    // Their branches went with the live row.
    const gone = [NOTES.redriven, ...this.#names(({ kind, state }) => kind === 'wait' && state === 'open')];
    const records: StepRecord[] = [];
    if (undoGoesOn)
      gone.push(...this.#names(({ name, state }) => name.startsWith(undoOf('')) && state === 'failed'));
    else {
      const own = [...this.#all.values()].filter((record) => !isOwn(record));
      const undoneFrom = Math.min(
        ...own.filter(({ name }) => this.#all.has(undoOf(name))).map(({ no }) => no),
      );
      const lastGood = Math.max(0, ...own.filter(({ state }) => state === 'succeeded').map(({ no }) => no));
      const escaped = (this.valueOf(ESCAPED) ?? []) as string[];
      const failed = own.filter(
        ({ state, no, name }) =>
          state === 'failed' && no < undoneFrom && (no > lastGood || escaped.includes(name)),
      );
      // A batch keeps its jobs: they are redriven by themselves. One that an undo has stopped is sent anew.
      const again = failed.filter(({ kind }) => kind === 'batch');
      const stopped = this.#all.has(NOTES.undone) ? this.openBatches() : [];
      const anew = [
        ...own.filter(({ no }) => no >= undoneFrom),
        ...failed.filter(({ kind }) => kind !== 'batch'),
        ...stopped,
      ];
      gone.push(
        ...anew.map(({ name }) => name),
        ...this.#names((record) => isOwn(record) && record.name !== ROUND),
      );
      const firstGone = Math.min(...anew.map(({ no }) => no), ...again.map(({ no }) => no));
      const value = JSON.stringify({
        restarts: round.restarts + (undoneFrom < Infinity ? 1 : 0),
        optional: firstGone < Infinity ? [...round.optional, [firstGone, lastNo]] : round.optional,
      } satisfies Round);
      records.push(
        ...again.map((record): StepRecord => ({
          ...record,
          state: 'open',
          error: undefined,
          tries: record.tries + 1,
        })),
        { ...(this.get(ROUND) ?? this.begin(ROUND, 'note')), no: lastNo + 1, value },
      );
    }
    for (const name of gone) this.forget(name);
    for (const record of records) this.put(record);
    this.#expectAll();
    const undo = this.owed().length + this.openBatches().length > 0 ? 'owed' : 'none';
    return { records, forget: [...before].filter((name) => !this.#all.has(name)), undo };
  }

  #round(): Round {
    return (this.valueOf(ROUND) ?? { restarts: 0, optional: [] }) as Round;
  }

  #expectAll(): void {
    this.#unmet.clear();
    const { optional } = this.#round();
    const isDue = ({ no }: StepRecord): boolean =>
      !optional.some(([after, upTo]) => no > after && no <= upTo);
    for (const name of this.#names((record) => !isOwn(record) && isDue(record))) this.#unmet.add(name);
  }

  #names(which: (record: StepRecord) => boolean): string[] {
    return [...this.#all.values()].filter(which).map(({ name }) => name);
  }
}
