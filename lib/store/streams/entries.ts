/**
 * The format of a stream's entries, for the worker that writes them and the client that reads or copies them. Each value
 * belongs to an _attempt_: one call of a step's function, or one stretch of the handler's own code. Values are only ever
 * dropped by the attempt.
 *
 * `changes` is a JSON array with the new state of some attempts. `values` is a JSON array of runs, and each run is an array
 * with the number of an attempt and then some of its values.
 */
import { jsonText } from '../../jobs/values/json-writer.js';
import type { StreamEntry } from './stream-entry.js';

/** An entry of this length gets no further values, so that a reader can page through any stream. */
const MAX_ENTRY_LENGTH = 128_000;

export interface StreamAttempt {
  /** Counts the attempts of one job that have emitted a value, from 1. */
  readonly no: number;
  /** The name of the step. Absent for the handler's own code. */
  readonly step?: string | undefined;
  /** For the handler's own code: the `answerNo` of the last result that it had received, or 0 before the first. */
  readonly after?: number | undefined;
  /** The number of values and their size as JSON. Both can be too low for an attempt that was interrupted. */
  readonly count: number;
  readonly bytes: number;
  /**
   * Set if the handler's own code has emitted between ticks while a step was pending. It is the number of the latest record
   * at the last such value.
   */
  readonly besideNo?: number | undefined;
  /** True if the handler's own code has gone on to a wait, so that these values are complete. */
  readonly isSealed?: true | undefined;
  readonly isDropped?: true | undefined;
}

export type ValueRun = readonly [attempt: number, ...values: unknown[]];

/** Collects the content of one entry. */
export class EntryDraft {
  #changes: Map<number, StreamAttempt> | undefined;
  #runs = '';
  #lastAttempt = 0;

  get length(): number {
    return this.#runs.length;
  }

  get isFull(): boolean {
    return this.#runs.length >= MAX_ENTRY_LENGTH;
  }

  note(attempt: StreamAttempt): void {
    (this.#changes ??= new Map()).set(attempt.no, attempt);
  }

  add(attempt: number, json: string): void {
    this.#runs += attempt === this.#lastAttempt ? `,${json}` : `${this.#runs && '],'}[${attempt},${json}`;
    this.#lastAttempt = attempt;
  }

  toEntry(no: number, writer: string): StreamEntry {
    const changes = this.#changes && jsonText([...this.#changes.values()]);
    return { no, writer, changes, values: this.#runs ? `[${this.#runs}]]` : '[]' };
  }
}

export function changesIn(changes: string | undefined): StreamAttempt[] {
  return changes === undefined ? [] : (JSON.parse(changes) as StreamAttempt[]);
}

export function runsIn({ values }: StreamEntry): ValueRun[] {
  return JSON.parse(values) as ValueRun[];
}

/** Returns the last known state of each attempt, by its number. */
export function attemptsIn(changes: readonly string[]): Map<number, StreamAttempt> {
  return new Map(changes.flatMap(changesIn).map((attempt) => [attempt.no, attempt]));
}
