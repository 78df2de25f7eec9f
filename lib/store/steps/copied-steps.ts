/**
 * The rules by which the stores give a fork the step records of its original. `client/workflows/forks.ts` reads a `ForkSource`, and then
 * inserts a job with `CopiedSteps`.
 *
 * A copied record has a negative number. An undo only covers the numbers above that of the last `ctx.commit`, or above 0.
 * So no node undoes a copied step, not even a node of 0.4.0, which knows nothing of forks.
 */
import { StoreError } from '../faults/store-fault.js';
import type { CopiedSteps, StepRecord } from './step-store.js';

/** True if a fork has taken over this record from its original. */
export const isCopied = ({ no }: Pick<StepRecord, 'no'>): boolean => no < 0;

/** Results are copied inside the database, because they can be large. */
export const isReadForFork = ({ kind, state }: Pick<StepRecord, 'kind' | 'state'>): boolean =>
  kind === 'note' || kind === 'batch' || state === 'failed';

/** Returns the fields that the copy of a record keeps. */
export function copyOf(record: StepRecord, { noShift }: CopiedSteps): StepRecord {
  const { name, no, kind, state, value, error, tries, failures, answerNo } = record;
  return { name, no: no - noShift, kind, state, value, error, tries, failures, answerNo, compensates: false };
}

/**
 * Returns the original's records that a fork copies.
 *
 * @throws The error of `originalChanged`.
 */
export function recordsToCopy<Record extends StepRecord>(
  steps: CopiedSteps,
  all: readonly Record[],
): Record[] {
  const numbers = new Map(steps.records.map(({ name, no }) => [name, no]));
  const found = all.filter(({ name, no, state }) => numbers.get(name) === no && state !== 'open');
  if (found.length < numbers.size) throw originalChanged(steps);
  return found;
}

export function originalChanged({ originalId }: Pick<CopiedSteps, 'originalId'>): StoreError {
  const message = `The steps of job ${originalId} were changed or deleted while they were copied.`;
  return new StoreError('rolled_back', message, undefined);
}
