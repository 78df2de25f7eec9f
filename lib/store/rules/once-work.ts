/**
 * Reads from a job's step records which of its work has `atMostOnce`, and which of that work a redrive must not repeat.
 * `planRedrive` and the stores call these rules. They must match `isOnceNote` and `isKeptOnce` in `stores/postgres/sql/step-facts.ts`.
 */
import { NOTES, ONCE, STARTED, type StepRecord } from '../steps/step-store.js';

/** The fields of a record that a redrive's rules need. Only batches and the note `NOTES.escaped` need their `value`. */
export type StepOutline = Pick<StepRecord, 'name' | 'no' | 'kind' | 'state' | 'value'>;

/** True if the job has started any work with `atMostOnce`: its own handler, a step, or a batch. */
export function hasOnceWork(records: readonly StepOutline[]): boolean {
  return records.some(({ name }) => name === STARTED || name.startsWith(ONCE));
}

/** Returns the names of the failed steps whose errors the handler did not catch. */
export function escapedSteps(records: readonly StepOutline[]): unknown[] {
  // Version 0.3.0 encrypted this list, which then arrives as a string if only the store has read it.
  const listed: unknown = JSON.parse(records.find(({ name }) => name === NOTES.escaped)?.value ?? '[]');
  return Array.isArray(listed) ? listed : [];
}

/**
 * Returns the steps and batches with `atMostOnce` that keep their outcome, even if the job starts over before them. Such
 * work was not undone, and has either succeeded, or failed with an error after which the handler went on.
 */
export function keptOnce<Step extends StepOutline>(records: readonly Step[]): Step[] {
  if (!hasOnceWork(records)) return [];
  const names = new Set(records.map(({ name }) => name));
  const escaped = escapedSteps(records);
  const reachedNo = records
    .filter(({ name, state }) => !name.startsWith('@') && (state === 'succeeded' || escaped.includes(name)))
    .reduce((last, { no }) => Math.max(last, no), -Infinity);
  return records.filter(
    ({ name, no, state }) =>
      names.has(ONCE + name) &&
      !names.has(`${NOTES.undo} ${name}`) &&
      (state === 'succeeded' || (state === 'failed' && no < reachedNo && !escaped.includes(name))),
  );
}
