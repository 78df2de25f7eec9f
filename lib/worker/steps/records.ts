/**
 * Holds the step records of one job in memory during an execution. It tracks which recorded steps the replayed handler
 * has not reached yet, which steps need a compensation, and which records a redrive deletes. `Replay` owns the
 * instance. This file does no I/O: its methods return the changes, and the caller must save them.
 */
import type { StepKind } from '../../jobs/definition/steps.js';
import { ITEMS } from '../../jobs/values/copied-items.js';
import { hasFailedJobs, planRedrive } from '../../store/rules/redrive-plan.js';
import { noteRecord } from '../../store/rules/workflows.js';
import { callValueOf, resultNameOf } from '../../store/steps/call-records.js';
import { isCopied } from '../../store/steps/copied-steps.js';
import {
  CALL_RESULT,
  ENQUEUED,
  FORMERLY,
  NOTES,
  ONCE,
  RETRY_WAIT,
  ROUND,
  SENT,
  type StepRecord,
  type StepWrite,
} from '../../store/steps/step-store.js';
import type { RecordedAnswer } from './answers.js';

/** Returns the record name for a step's compensation. */
export const undoOf = (step: string): string => `${NOTES.undo} ${step}`;
/** Returns the name of the internal record that stores the delay before a step is retried. */
export const retryOf = (step: string, tries: number): string => `${RETRY_WAIT}${tries} ${step}`;
/** Returns the name of the internal record which stores that the job is waiting for a batch of child jobs to end. */
export const endOf = (step: string): string => `@end ${step}`;
/** Returns the name of the internal record that lists the former names of a step (see step-names.ts). */
export const formerlyOf = (step: string): string => FORMERLY + step;
/** The name of the branch with which a job waits for the end of a batch. */
export const BATCH_BRANCH = 'batch';

const owedOf = (step: string): string => `@owed ${step}`;

/** The name of the internal record that stores a call of `ctx.cancel`, so that the cancel survives a crash. */
export const CANCEL = '@cancel';

/** The state that a job keeps across redrives. */
export interface Round {
  /**
   * How many times the job was redriven and started over after its compensations had run. The count is part of the
   * steps' idempotency keys, so that other systems do not ignore the repeated steps as duplicates.
   */
  readonly restarts: number;
  /**
   * The step records that a replayed handler is allowed to skip, as ranges of record numbers. They were written after a
   * step that a redrive runs again, and the handler may take a different path this time.
   */
  readonly optional: readonly (readonly [after: number, upTo: number])[];
  /**
   * True if every step gets a hashed idempotency key. The flag is set when a redrive makes the job start over. Older
   * releases of Ratchet do not set it.
   */
  readonly hashesAllKeys?: boolean;
  /**
   * The steps that an older release had already started, and that therefore keep their unhashed idempotency keys. Only
   * set once the job has switched to hashed keys.
   */
  readonly keptKeys?: readonly string[];
}

/**
 * A result that is longer than this is dropped from memory after it is written, because the handler needs it only once.
 */
const MAX_KEPT_RESULT_LENGTH = 1_000;

export interface CancelNote {
  readonly reason: string;
  /** True if the handler called `ctx.cancel` in a replay, before it had reached all of its recorded steps. */
  readonly isEarly: boolean;
}

export type UndoCause =
  | { readonly canceled: true; readonly supersededBy?: string }
  | { readonly error: string; readonly crashed?: true };

/** Returns true for Ratchet's internal records, which a handler never asks for. */
export const isInternal = ({ name }: Pick<StepRecord, 'name'>): boolean => name.startsWith('@');

export class Records {
  readonly #all = new Map<string, StepRecord>();
  /** The names of the loaded records that the handler must reach in this replay, but has not reached yet. */
  readonly #unreached = new Set<string>();
  #lastNo = 0;
  #lastCommitNo = 0;
  #lastAnswerNo = 0;
  #bytes = 0;
  #stoppedAtCall = false;
  #forgottenByRedrive: ReadonlySet<string> | undefined;

  constructor(loaded: readonly StepRecord[]) {
    if (loaded.length === 0) return;
    // `answerNo` stores the order in which the handler received its step results. Release 0.1.0 replayed
    // results in a different order, and the steps that it added depend on that order. So if that release has run
    // this job, drop `answerNo` from all records that ended before its last record.
    const unorderedUntil = Math.max(0, ...loaded.filter(isOfOlderRelease).map(({ endedAt = 0 }) => endedAt));
    const lastWaitNo = Math.max(
      0,
      ...loaded.filter((record) => record.kind === 'wait' && !isInternal(record)).map(({ no }) => no),
    );
    for (let record of loaded.toSorted((a, b) => a.no - b.no)) {
      const { answerNo = 0, endedAt = Infinity, isRolledBack, wroteRows, state, no } = record;
      this.#lastAnswerNo = Math.max(this.#lastAnswerNo, answerNo);
      if (endedAt < unorderedUntil) record = { ...record, answerNo: undefined };
      // The transaction around this step was rolled back, but the handler caught the error and went on to a sleep or
      // another wait. The step wrote no rows, so nothing was lost: treat it as committed. Otherwise the step would run
      // again each time the job resumes.
      if (isRolledBack && !wroteRows && state === 'succeeded' && no < lastWaitNo)
        record = { ...record, isRolledBack: false };
      this.put(record);
    }
    this.#expectAll();
    this.#stoppedAtCall = this.hasOpenWait;
  }

  /** True if the previous execution got as far as a wait, or as a failed step that a redrive now runs again. */
  get stoppedAtCall(): boolean {
    return this.#stoppedAtCall;
  }

  /** The highest number that a record has got, even if that record is not saved yet. */
  get lastNo(): number {
    return this.#lastNo;
  }

  /** The number of the latest record that a call of the handler has created. */
  get lastHandlerNo(): number {
    return Math.max(0, ...[...this.#all.values()].map((record) => (isInternal(record) ? 0 : record.no)));
  }

  /** True if the handler began a wait after the step of this record. */
  hasWaitAfter({ no }: StepRecord): boolean {
    return this.#names((later) => later.kind === 'wait' && !isInternal(later) && later.no > no).length > 0;
  }

  get size(): number {
    return this.#all.size;
  }

  /** The number of records that count against the limit of a job's steps. */
  get limitedCount(): number {
    const free = [ENQUEUED, SENT, FORMERLY, ONCE, CALL_RESULT, ITEMS, '@took '];
    return this.#names(({ name }) => !free.some((prefix) => name.startsWith(prefix))).length;
  }

  /** The approximate total size of the values and errors in all records. */
  get bytes(): number {
    return this.#bytes;
  }

  get isUndoing(): boolean {
    return this.#all.has(NOTES.undo);
  }

  /**
   * True if an earlier execution started a sleep or another wait that has not ended yet. The handler's code up to that
   * point has then already run.
   */
  get hasOpenWait(): boolean {
    return this.#names(({ kind, state }) => kind === 'wait' && state === 'open').length > 0;
  }

  /** The name of the first record that the replay has not reached yet, or undefined if it has reached all records. */
  get firstUnreached(): string | undefined {
    return this.#unreached.size === 0 ? undefined : this.#unreached.values().next().value;
  }

  get undoCause(): UndoCause | undefined {
    return this.valueOf(NOTES.undo) as UndoCause | undefined;
  }

  get cancelNote(): CancelNote | undefined {
    return this.valueOf(CANCEL) as CancelNote | undefined;
  }

  get round(): Round {
    return (this.valueOf(ROUND) ?? { restarts: 0, optional: [] }) as Round;
  }

  /** Returns the internal record in which to store `round`. */
  roundRecord(round: Round): StepRecord {
    return { ...(this.get(ROUND) ?? this.begin(ROUND, 'note')), value: JSON.stringify(round) };
  }

  /** Returns the name from which a step's idempotency key is made. A renamed step keeps the key of its first name. */
  keyNameOf(step: string): string {
    return (this.valueOf(formerlyOf(step)) as string[] | undefined)?.[0] ?? step;
  }

  /** True if this execution has deleted the step's record, so that the step runs again after a redrive. */
  wasForgottenByRedrive(step: string): boolean {
    return this.#forgottenByRedrive?.has(step) === true;
  }

  namesWith(prefix: string): string[] {
    return this.#names(({ name }) => name.startsWith(prefix));
  }

  openSteps(): string[] {
    return this.#names(({ kind, state }) => kind === 'step' && state === 'open');
  }

  /**
   * Returns the recorded results of steps and waits, in the order in which a replay must deliver them. A step that was
   * rolled back is included, because it runs again and its new result takes the same position.
   */
  recordedAnswers(): { readonly answers: RecordedAnswer[]; readonly lastNo: number } {
    const { round } = this;
    const answers: RecordedAnswer[] = [];
    for (const record of this.#all.values()) {
      const { answerNo: no, state, isRolledBack } = record;
      if (no !== undefined && !isInternal(record) && (state !== 'open' || isRolledBack))
        answers.push({ no, isOptional: isOptional(record, round) });
    }
    return { answers: answers.sort((a, b) => a.no - b.no), lastNo: this.#lastAnswerNo };
  }

  /** True if a redrive has kept the record, but runs an earlier step again. */
  isOptional(record: StepRecord): boolean {
    return isOptional(record, this.round);
  }

  /** Returns the `answerNo` of each result that a replay takes from its record. */
  keptAnswerNos(): number[] {
    return [...this.#all.values()].flatMap((record) => (needsRun(record) ? [] : (record.answerNo ?? [])));
  }

  get(name: string): StepRecord | undefined {
    return this.#all.get(name);
  }

  valueOf(name: string): unknown {
    const text = this.#all.get(name)?.value;
    return text === undefined ? undefined : JSON.parse(text);
  }

  /** Marks a record as reached by the handler, and returns the record. */
  markReached(name: string): StepRecord | undefined {
    this.#unreached.delete(name);
    return this.#all.get(name);
  }

  nextNo(): number {
    return (this.#lastNo += 1);
  }

  /** Creates an open record with the next number. The record is not added to this collection until `put` is called. */
  begin(name: string, kind: StepKind, compensates = false): StepRecord {
    return { name, no: this.nextNo(), kind, state: 'open', tries: 0, failures: 0, compensates };
  }

  put(record: StepRecord): void {
    this.#bytes += bytesOf(record) - bytesOf(this.#all.get(record.name));
    this.#all.set(record.name, record);
    this.#lastNo = Math.max(this.#lastNo, record.no);
    if (record.kind === 'commit') this.#lastCommitNo = Math.max(this.#lastCommitNo, record.no);
  }

  /** Adds a record that has been written to the store. Unlike `put`, this does not keep a large result in memory. */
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

  /**
   * Returns true if the step may need a compensation: it started after the last `ctx.commit`, and may have had an
   * effect. A failed step counts only if it has `compensateAlways`, or if an earlier attempt succeeded in a transaction
   * that was then rolled back.
   */
  isUndoable(record: StepRecord): boolean {
    const { kind, state, no } = record;
    if (kind !== 'step' || no <= this.#lastCommitNo || isInternal(record)) return false;
    return (
      state !== 'failed' || attemptNoteOf(record).earlier !== undefined || this.#all.has(owedOf(record.name))
    );
  }

  /**
   * To collect a job's compensations, the handler is replayed. Returns the record from which this step gets its result
   * in that replay, or undefined if the step gets no result.
   *
   * A step may have succeeded, been rolled back, and then run again without success. Such a step gets its first result,
   * so that the handler follows its original path to the later compensations. But if the handler caught the second
   * run's failure, the step gets that failure.
   */
  answerInUndo(record: StepRecord): StepRecord | undefined {
    const { earlier } = attemptNoteOf(record);
    const wasCaught = (): boolean => !((this.valueOf(NOTES.escaped) ?? []) as string[]).includes(record.name);
    if (!earlier || earlier.isUnseen || (record.state === 'failed' && wasCaught()))
      return record.state === 'open' ? undefined : record;
    return { ...record, state: 'succeeded', value: earlier.value };
  }

  /**
   * Returns true if any step could still be undone. Steps recorded without a compensation count too, because a deploy
   * may have added one.
   */
  hasUndoableSteps(): boolean {
    return this.#names((record) => this.isUndoable(record) && !this.#isUndone(record)).length > 0;
  }

  /**
   * Returns the steps since the last `ctx.commit` that still need their compensation, the latest step first. This
   * includes unfinished steps, which are run again before they are compensated.
   */
  owed(): StepRecord[] {
    return [...this.#all.values()]
      .filter((record) => record.compensates && this.isUndoable(record) && !this.#isUndone(record))
      .sort((a, b) => b.no - a.no);
  }

  /** True if the store would start an undo only because of a batch, although that batch has ended. */
  get hasOnlyEndedBatches(): boolean {
    const hasBatch = this.#names(({ kind }) => kind === 'batch').length > 0;
    return hasBatch && !this.isUndoing && this.owed().length + this.openBatches().length === 0;
  }

  succeededBatches(): StepRecord[] {
    return [...this.#all.values()].filter(({ kind, state }) => kind === 'batch' && state === 'succeeded');
  }

  /** Returns the ended batches whose failed jobs an operator can still redrive. */
  batchesWithFailedJobs(): StepRecord[] {
    return [...this.#all.values()].filter((record) => hasFailedJobs(record) && !isCopied(record));
  }

  openBatches(): StepRecord[] {
    return [...this.#all.values()].filter(({ kind, state }) => kind === 'batch' && state === 'open');
  }

  /**
   * Returns the changes that end the job's waits before its compensations run, or undefined if there is nothing to end.
   * This ends the handler's sleeps and signal waits, and the retry delays of its steps. The job keeps waiting for
   * unfinished batches, and for the retry delays of compensations.
   */
  endWaitsBesideUndo(): Pick<StepWrite, 'records' | 'forget' | 'unawait'> | undefined {
    const owed = this.owed().map(({ name }) => retryOf(undoOf(name), this.get(undoOf(name))?.tries ?? 0));
    const kept = new Set([...owed, ...this.openBatches().map(({ name }) => endOf(name))]);
    const open = this.#names(
      ({ kind, state, name }) => kind === 'wait' && state === 'open' && !kept.has(name),
    );
    if (open.length === 0) return undefined;
    const forget = open.filter((name) => isInternal({ name }));
    return { records: [], forget, unawait: open.filter((name) => !isInternal({ name })) };
  }

  /**
   * Applies a pending redrive to the records, and returns the changes to save. Returns undefined if the job was not
   * redriven. `planRedrive` decides which steps run again.
   */
  takeRedrive(): Pick<StepWrite, 'records' | 'forget' | 'undo'> | undefined {
    if (!this.#all.has(NOTES.redriven)) return undefined;
    const before = new Set(this.#all.keys());
    const { round } = this;
    const lastNo = this.#lastNo;
    const { continuesUndo, restartsAt, toRunAgain, reopened } = planRedrive(this.#all.values());
    // Delete the records of unfinished sleeps and signal waits. The store removed their timers and signal subscriptions
    // when the job went to the dead letter.
    const gone = [NOTES.redriven, ...this.#names(({ kind, state }) => kind === 'wait' && state === 'open')];
    const records: StepRecord[] = [];
    if (continuesUndo)
      gone.push(...this.#names(({ name, state }) => name.startsWith(undoOf('')) && state === 'failed'));
    else {
      const handlerRecords = [...this.#all.values()].filter((record) => !isInternal(record));
      const firstGone = Math.min(...toRunAgain.map(({ no }) => no), ...reopened.map(({ no }) => no));
      const isRestart = restartsAt !== undefined;
      gone.push(...toRunAgain.map(({ name }) => name));
      const forgotten = new Set(gone);
      this.#forgottenByRedrive = forgotten;
      const kept = new Set(
        handlerRecords.flatMap((record) => (forgotten.has(record.name) ? [] : notesOf(record))),
      );
      const isKept = ({ name }: StepRecord): boolean =>
        name === ROUND ||
        kept.has(name) ||
        [ENQUEUED, SENT, FORMERLY].some((prefix) => name.startsWith(prefix));
      gone.push(...this.#names((record) => isInternal(record) && !isKept(record) && !isCopied(record)));
      this.#stoppedAtCall = !isRestart && (this.#stoppedAtCall || firstGone < Infinity);
      const next: Round = {
        restarts: round.restarts + (isRestart ? 1 : 0),
        optional: firstGone < Infinity ? [...round.optional, [firstGone, lastNo]] : round.optional,
        hashesAllKeys: isRestart || round.hashesAllKeys,
        keptKeys: isRestart ? [] : round.keptKeys?.filter((name) => !gone.includes(name)),
      };
      if (restartsAt) records.push(...this.#callsBefore(restartsAt));
      records.push(
        ...reopened.map((record): StepRecord => ({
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
    return { records, forget, undo };
  }

  /** Returns the notes of `RecordedCalls` without the calls after this step, at which the job starts over. */
  #callsBefore(step: StepRecord): StepRecord[] {
    return this.namesWith(ENQUEUED).map((name) => {
      const calls = (this.valueOf(name) as { readonly no: number }[]).filter(({ no }) => no < step.no);
      return { ...(this.get(name) as StepRecord), value: JSON.stringify(calls), isSecret: true };
    });
  }

  #isUndone({ name }: StepRecord): boolean {
    return this.get(undoOf(name))?.state === 'succeeded';
  }

  /**
   * Collects the records that the handler must reach in this replay. Rolled back steps are left out, because they run
   * again and may return different results, which can lead the handler along a different path.
   */
  #expectAll(): void {
    this.#unreached.clear();
    this.#lastCommitNo = 0;
    const { round } = this;
    for (const record of this.#all.values()) {
      const { no, name, kind, isRolledBack, value } = record;
      // The job has taken the old path, so the code from before this call of `ctx.changed` still fits after a rollback.
      if (kind === 'changed' && value === 'false') continue;
      if (kind === 'commit') this.#lastCommitNo = Math.max(this.#lastCommitNo, no);
      if (!isInternal(record) && !isRolledBack && !isOptional(record, round)) this.#unreached.add(name);
    }
  }

  #names(which: (record: StepRecord) => boolean): string[] {
    return [...this.#all.values()].filter(which).map(({ name }) => name);
  }
}

/**
 * Returns true if the step has not ended, or succeeded in a transaction that was rolled back. A permanent failure stays
 * final even after a rollback.
 */
export function needsRun({ state, isRolledBack }: StepRecord): boolean {
  return state === 'open' || (state === 'succeeded' && isRolledBack === true);
}

/**
 * Returns the note which says that a failed step must be compensated. The stores ignore failed steps when they look for
 * owed compensations, so the note stands in for the step, with the same number.
 */
export function owedNote({ name, no }: StepRecord): StepRecord {
  return { ...noteRecord(owedOf(name)), no, compensates: true };
}

/** Returns the note which tells a redrive that this step or batch has `atMostOnce`. */
export function onceNote({ name }: Pick<StepRecord, 'name'>): StepRecord {
  return noteRecord(ONCE + name);
}

/** Returns the names of the internal records that must stay as long as this record does. */
function notesOf(record: StepRecord): string[] {
  const call = callValueOf(record);
  return [call ? resultNameOf(call.batchId) : owedOf(record.name), ONCE + record.name];
}

function bytesOf(record: StepRecord | undefined): number {
  if (!record) return 0;
  return (record.unloadedBytes ?? record.value?.length ?? 0) + (record.error?.length ?? 0);
}

function isOptional({ no }: StepRecord, { optional }: Round): boolean {
  return optional.some(([after, upTo]) => no > after && no <= upTo);
}

/**
 * Returns true if an older release wrote the record. The current release stores an `answerNo` with every result, except
 * a false result of `ctx.changed`.
 */
export function isOfOlderRelease(record: StepRecord): boolean {
  return (
    record.answerNo === undefined &&
    record.state !== 'open' &&
    record.kind !== 'changed' &&
    !isInternal(record)
  );
}

/**
 * The data that a step record holds in `value` while the step has not ended. If the step fails, the field `earlier` of
 * this type is kept, next to the error details.
 */
export interface AttemptNote {
  /** How long the service that the step calls has been down, measured as the sum of the retry delays so far. */
  readonly outageMs?: number | undefined;
  /** When the outage began. Only set under a breaker, whose holds make the waits longer than their delays. */
  readonly outageSinceMs?: number | undefined;
  /**
   * Set if the step's function has succeeded earlier, but its transaction was rolled back or its result could not be
   * stored. An undo must still compensate the step's effects. `isUnseen` means that the handler never got the result, so
   * a replay must not continue past the step.
   */
  readonly earlier?:
    | { readonly value?: string | undefined; readonly isUnseen?: boolean | undefined }
    | undefined;
}

export function attemptNoteOf({ state, value }: StepRecord): AttemptNote {
  return state === 'succeeded' || value === undefined ? {} : (JSON.parse(value) as AttemptNote);
}
