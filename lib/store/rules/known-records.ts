/**
 * Decides which step records a node still knows from an earlier load. The memory store and MongoDB call `withoutKnown` for
 * `loadPage`, and PostgreSQL has the same rule in SQL. The node's cache is used only after this check, so no code that
 * changes a record has to notify any cache.
 */
import { createHash } from 'node:crypto';
import type { RecordPage, RecordsFingerprint, StepRecord } from '../steps/step-store.js';

/** A store may keep a large value apart, under an id that it never uses again. */
type StoredRecord = StepRecord & { readonly valueId?: string | undefined };

/** True if the record is among the answered records up to this number. See `RecordsFingerprint`. */
export function isAnsweredUpTo({ state, answerNo, isRolledBack }: StepRecord, lastAnswerNo: number): boolean {
  return state !== 'open' && answerNo !== undefined && answerNo <= lastAnswerNo && !isRolledBack;
}

/** Takes all records of a job, and leaves out the known ones if those are unchanged. */
export function withoutKnown<Stored extends StoredRecord>(
  all: readonly Stored[],
  known: RecordsFingerprint | undefined,
): Pick<RecordPage, 'fingerprint' | 'omitsKnown'> & { readonly records: readonly Stored[] } {
  const knownNo = known?.lastAnswerNo ?? 0;
  const answered = all.filter((record) => isAnsweredUpTo(record, Infinity)).sort(inAnswerOrder);
  const textUpTo = (from: number, to: number): string =>
    answered
      .filter(({ answerNo = 0 }) => answerNo > from && answerNo <= to)
      .map(contentOf)
      .join('');
  const hash = createHash('sha256').update(textUpTo(-Infinity, knownNo));
  const omitsKnown = hash.copy().digest('base64') === known?.digest;
  const digest = hash.update(textUpTo(knownNo, Infinity)).digest('base64');
  return {
    records: omitsKnown ? all.filter((record) => !isAnsweredUpTo(record, knownNo)) : all,
    fingerprint: { lastAnswerNo: answered.at(-1)?.answerNo ?? 0, digest },
    omitsKnown,
  };
}

function inAnswerOrder(one: StepRecord, other: StepRecord): number {
  return (one.answerNo ?? 0) - (other.answerNo ?? 0) || (one.name < other.name ? -1 : 1);
}

function contentOf(record: StoredRecord): string {
  const { name, no, kind, state, value, valueId, error, tries, failures, compensates, answerNo } = record;
  return JSON.stringify([
    name,
    no,
    kind,
    state,
    value,
    valueId,
    error,
    tries,
    failures,
    compensates,
    answerNo,
  ]);
}
