/**
 * Saves what a replay learns about steps that have already ended, for `JobSteps`. The handler does not wait for these writes,
 * but the execution does not end before they are done.
 */
import { NOTES, type StepRecord } from '../../store/steps/step-store.js';
import { owedNote } from './records.js';
import type { Replay, Write } from './replay.js';

export class BackgroundNotes {
  /**
   * The names of the failed steps whose errors the handler did not catch, or that failed while the execution was
   * ending.
   */
  #escaped: Set<string> | undefined;

  constructor(private readonly replay: Replay) {}

  /**
   * Records that a step which has already run now has a `compensate` function, because a deploy added one. From then
   * on, the job must run its compensations if it fails permanently or is canceled.
   */
  noteCompensation(record: StepRecord): void {
    const { records } = this.replay;
    if (!records.isUndoable(record)) return;
    records.put({ ...record, compensates: true });
    this.write({ records: [], compensable: [record.name], undo: 'owed' });
  }

  /** Records that a deploy has added `compensateAlways` to a step that had already failed. */
  noteOwed(record: StepRecord): void {
    const { records } = this.replay;
    const note = owedNote(record);
    if (records.get(note.name)) return;
    records.put(note);
    if (records.isUndoable(record)) this.write({ records: [note], undo: 'owed' });
  }

  /** Records which failed steps the handler did not catch, so that a redrive runs those steps again. */
  noteEscaped(names: readonly string[]): void {
    const { records, isOver } = this.replay;
    const failed = names.filter((name) => records.get(name)?.state === 'failed');
    if (failed.length === 0 || isOver()) return;
    // Each write replaces the whole list, so the set also keeps the names from earlier executions and from writes that
    // are still in flight.
    const escaped = (this.#escaped ??= new Set(records.valueOf(NOTES.escaped) as string[] | undefined));
    for (const name of failed) escaped.add(name);
    const note = records.get(NOTES.escaped) ?? records.begin(NOTES.escaped, 'note');
    this.write({ records: [{ ...note, value: JSON.stringify([...escaped]) }] });
  }

  write(write: Write): void {
    this.replay.inBackground(() => this.replay.write(write));
  }
}
