/** The records of one job as an execution knows them: which it has met again, what is owed an undo, and what a redrive forgets. No I/O. */
import type { StepKind } from '../../jobs/steps.js';
import { NOTES, RETRY_WAIT, type StepRecord, type StepWrite } from '../../store/step-store.js';
import type { RecordedAnswer } from './answers.js';

/** The names of the records that belong to a step. */
export const undoOf = (step: string): string => `${NOTES.undo} ${step}`;
export const retryOf = (step: string, tries: number): string => `${RETRY_WAIT}${tries} ${step}`;
export const endOf = (step: string): string => `@end ${step}`;

/** The failed steps whose errors the handler did not catch. */
export const ESCAPED = '@escaped';
/** What redrives have left: a {@link Round}. */
const ROUND = '@round';

export interface Round {
  /** How often the job began anew after an undo. Steps that run again then must not be taken for repeats by other systems. */
  readonly restarts: number;
  /** Records of these numbers came after a failure that is forgotten, so the handler may not come to them again. */
  readonly optional: readonly (readonly [after: number, upTo: number])[];
  /** Every step has a hashed key. A restart by an older release does not set this. */
  readonly hashesAllKeys?: boolean;
  /** Present once the job has hashed keys. It lists the steps that an older release had started, and that keep their keys. */
  readonly keptKeys?: readonly string[];
}

/** A larger result is dropped from memory once it is written, because the handler gets it only once. */
const MAX_KEPT_RESULT_LENGTH = 1_000;

export type UndoCause = { readonly canceled: true } | { readonly error: string; readonly crashed?: true };

/** The record is one of Ratchet's own, which no handler asks for. */
export const isOwn = ({ name }: Pick<StepRecord, 'name'>): boolean => name.startsWith('@');

export class Records {
  readonly #all = new Map<string, StepRecord>();
  /** Loaded, and the handler has not come to them yet. */
  readonly #unmet = new Set<string>();
  #lastNo = 0;
  #lastCommitNo = 0;
  #lastAnswerNo = 0;
  #bytes = 0;

  constructor(loaded: readonly StepRecord[]) {
    if (loaded.length === 0) return;
    // A node of an older release replays without the order, and the steps that it adds build on that. So the order counts only after them.
    const unorderedUntil = Math.max(0, ...loaded.filter(isOfOlderRelease).map(({ endedAt = 0 }) => endedAt));
    const lastWaitNo = Math.max(
      0,
      ...loaded.filter((one) => one.kind === 'wait' && !isOwn(one)).map(({ no }) => no),
    );
    for (let record of loaded.toSorted((a, b) => a.no - b.no)) {
      const { answerNo = 0, endedAt = Infinity, isRolledBack, wroteRows, state, no } = record;
      this.#lastAnswerNo = Math.max(this.#lastAnswerNo, answerNo);
      if (endedAt < unorderedUntil) record = { ...record, answerNo: undefined };
      // The handler caught this rollback and went on to a wait. A step that lost no writes must not repeat its effect after every wait.
      if (isRolledBack && !wroteRows && state === 'succeeded' && no < lastWaitNo)
        record = { ...record, isRolledBack: false };
      this.put(record);
    }
    this.#expectAll();
  }

  get size(): number {
    return this.#all.size;
  }

  /** The size of all values and errors. */
  get bytes(): number {
    return this.#bytes;
  }

  get isUndoing(): boolean {
    return this.#all.has(NOTES.undo);
  }

  /** The job left its handler at a wait, so an earlier execution has run all code up to there. */
  get hasOpenWait(): boolean {
    return this.#names(({ kind, state }) => kind === 'wait' && state === 'open').length > 0;
  }

  /** The first that the replay has yet to come to. */
  get firstUnmet(): string | undefined {
    return this.#unmet.size === 0 ? undefined : this.#unmet.values().next().value;
  }

  get undoCause(): UndoCause | undefined {
    return this.valueOf(NOTES.undo) as UndoCause | undefined;
  }

  get round(): Round {
    return (this.valueOf(ROUND) ?? { restarts: 0, optional: [] }) as Round;
  }

  /** Returns the record that stores `round`. */
  roundRecord(round: Round): StepRecord {
    return { ...(this.get(ROUND) ?? this.begin(ROUND, 'note')), value: JSON.stringify(round) };
  }

  openSteps(): string[] {
    return this.#names(({ kind, state }) => kind === 'step' && state === 'open');
  }

  /** Returns the answers that a replay gives in order. A step that was rolled back runs again, and its new result takes the same place. */
  recordedAnswers(): { readonly answers: RecordedAnswer[]; readonly lastNo: number } {
    const { round } = this;
    const answers: RecordedAnswer[] = [];
    for (const record of this.#all.values()) {
      const { answerNo: no, state, isRolledBack } = record;
      if (no !== undefined && !isOwn(record) && (state !== 'open' || isRolledBack))
        answers.push({ no, isOptional: isOptional(record, round) });
    }
    return { answers: answers.sort((a, b) => a.no - b.no), lastNo: this.#lastAnswerNo };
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
    this.#bytes += bytesOf(record) - bytesOf(this.#all.get(record.name));
    this.#all.set(record.name, record);
    this.#lastNo = Math.max(this.#lastNo, record.no);
    if (record.kind === 'commit') this.#lastCommitNo = Math.max(this.#lastCommitNo, record.no);
  }

  /** As `put`, but a large result is not kept in memory. */
  putWritten(record: StepRecord): void {
    const { value, state, kind } = record;
    const isResult = state === 'succeeded' && (kind === 'step' || kind === 'wait');
    if (!isResult || value === undefined || value.length <= MAX_KEPT_RESULT_LENGTH) this.put(record);
    else this.put({ ...record, value: undefined, unloadedBytes: Buffer.byteLength(value) });
  }

  forget(name: string): void {
    this.#bytes -= bytesOf(this.#all.get(name));
    this.#all.delete(name);
  }

  /** The step started after the last `ctx.commit`, and has not failed in every run. */
  isUndoable(record: StepRecord): boolean {
    const { kind, state, no } = record;
    if (kind !== 'step' || no <= this.#lastCommitNo || isOwn(record)) return false;
    return state !== 'failed' || attemptNoteOf(record).earlier !== undefined;
  }

  /**
   * Returns what a step answers in the replay of an undo, or undefined for no answer. The undo follows the recorded way even through steps
   * that were rolled back, and whose second run has not succeeded, because the later compensations lie on that way.
   */
  answerInUndo(record: StepRecord): StepRecord | undefined {
    const { earlier } = attemptNoteOf(record);
    const wasCaught = (): boolean => !((this.valueOf(ESCAPED) ?? []) as string[]).includes(record.name);
    if (!earlier || (record.state === 'failed' && wasCaught()))
      return record.state === 'open' ? undefined : record;
    return { ...record, state: 'succeeded', value: earlier.value };
  }

  /** Some step could be undone, if a deploy has given it a compensation. */
  hasUndoableSteps(): boolean {
    return this.#names((record) => this.isUndoable(record) && !this.#isUndone(record)).length > 0;
  }

  /** The steps since the last commit that have a compensation to run, or may have once they are run again; the last one first. */
  owed(): StepRecord[] {
    return [...this.#all.values()]
      .filter((record) => record.compensates && this.isUndoable(record) && !this.#isUndone(record))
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
  takeRedrive(): Pick<StepWrite, 'records' | 'forget' | 'undo' | 'hashesKeys'> | undefined {
    if (!this.#all.has(NOTES.redriven)) return undefined;
    const before = new Set(this.#all.keys());
    const { round } = this;
    const lastNo = this.#lastNo;
    const undoGoesOn = this.#all.has(NOTES.undo) && !this.#all.has(NOTES.undone);
    // Their branches went with the live job.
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
      const isRestart = undoneFrom < Infinity;
      const forgotten = new Set(gone);
      const next: Round = {
        restarts: round.restarts + (isRestart ? 1 : 0),
        optional: firstGone < Infinity ? [...round.optional, [firstGone, lastNo]] : round.optional,
        hashesAllKeys: isRestart || round.hashesAllKeys,
        keptKeys: isRestart ? [] : round.keptKeys?.filter((name) => !forgotten.has(name)),
      };
      records.push(
        ...again.map((record): StepRecord => ({
          ...record,
          state: 'open',
          error: undefined,
          tries: record.tries + 1,
        })),
        { ...this.roundRecord(next), no: lastNo + 1 },
      );
    }
    for (const name of gone) this.forget(name);
    for (const record of records) this.put(record);
    this.#expectAll();
    const undo = this.owed().length + this.openBatches().length > 0 ? 'owed' : 'none';
    const forget = [...before].filter((name) => !this.#all.has(name));
    return { records, forget, undo, hashesKeys: this.round.hashesAllKeys };
  }

  #isUndone({ name }: StepRecord): boolean {
    return this.get(undoOf(name))?.state === 'succeeded';
  }

  /** The steps of a transaction that was rolled back run again and may give other results, so the handler need not ask for them. */
  #expectAll(): void {
    this.#unmet.clear();
    this.#lastCommitNo = 0;
    const { round } = this;
    for (const record of this.#all.values()) {
      const { no, name, kind, isRolledBack } = record;
      if (kind === 'commit') this.#lastCommitNo = Math.max(this.#lastCommitNo, no);
      if (!isOwn(record) && !isRolledBack && !isOptional(record, round)) this.#unmet.add(name);
    }
  }

  #names(which: (record: StepRecord) => boolean): string[] {
    return [...this.#all.values()].filter(which).map(({ name }) => name);
  }
}

/** The step has not ended, or the transaction around it was rolled back. A permanent failure stays, also after a rollback. */
export function needsRun({ state, isRolledBack }: StepRecord): boolean {
  return state === 'open' || (state === 'succeeded' && isRolledBack === true);
}

function bytesOf(record: StepRecord | undefined): number {
  if (!record) return 0;
  return (record.unloadedBytes ?? record.value?.length ?? 0) + (record.error?.length ?? 0);
}

function isOptional({ no }: StepRecord, { optional }: Round): boolean {
  return optional.some(([after, upTo]) => no > after && no <= upTo);
}

/** Every answer of this release has a number, except a false `ctx.changed`. */
function isOfOlderRelease(record: StepRecord): boolean {
  return (
    record.answerNo === undefined && record.state !== 'open' && record.kind !== 'changed' && !isOwn(record)
  );
}

/** What the value of a step holds while the step is open, and beside its failure. */
export interface AttemptNote {
  /** For how long its service has been down, by the waits so far. */
  readonly outageMs?: number | undefined;
  /** The step succeeded once, in a transaction that was rolled back. Its effect outside the database still has to be undone. */
  readonly earlier?: { readonly value?: string | undefined } | undefined;
}

export function attemptNoteOf({ state, value }: StepRecord): AttemptNote {
  return state === 'succeeded' || value === undefined ? {} : (JSON.parse(value) as AttemptNote);
}
