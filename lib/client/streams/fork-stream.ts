/** Builds the stream with which a fork starts, for `forkJob`. The fork gets the values of its copied steps, and the handler's values between them. */
import { attemptsIn, EntryDraft, runsIn, type StreamAttempt } from '../../store/streams/entries.js';
import { originalChanged } from '../../store/steps/copied-steps.js';
import { noteRecord } from '../../store/rules/workflows.js';
import { type ForkSource, RUNNING, type StepRecord } from '../../store/steps/step-store.js';
import type { StreamEntry } from '../../store/streams/stream-entry.js';
import type { StreamStore } from '../../store/streams/stream-store.js';
import { encodeStreamValue } from '../../jobs/values/stream-value.js';

const PAGE = { entries: 5_000, bytes: 4_000_000 };

/**
 * Adds a note for each step that has emitted values but has no record, as a step gets when it runs for a second. A user who has
 * seen the step's values can then fork from that step.
 */
export async function withEmittingSteps(
  store: Pick<StreamStore, 'outlines'>,
  jobId: string,
  source: ForkSource | undefined,
): Promise<ForkSource | undefined> {
  if (!source) return undefined;
  const [outline] = await store.outlines([jobId], 'app');
  const names = new Set(source.records.map(({ name }) => name));
  const notes = [...attemptsIn(outline?.changes ?? []).values()].flatMap(({ step, isDropped }) =>
    step === undefined || isDropped || names.has(step) || names.has(RUNNING + step)
      ? []
      : noteRecord(RUNNING + step),
  );
  return { ...source, records: [...source.records, ...notes] };
}

/**
 * @param copied - The records that the fork copies. They must have been read before this call, so that their values are complete.
 * @throws The error of a value that cannot be decrypted, or that of `originalChanged`.
 */
export async function streamOfFork(
  store: Pick<StreamStore, 'outlines' | 'read'>,
  originalId: string,
  forkId: string,
  copied: readonly StepRecord[],
): Promise<StreamEntry[]> {
  const [{ changes, lastNo } = { changes: [], lastNo: 0 }] = await store.outlines([originalId], 'app');
  const attempts = attemptsOfFork(attemptsIn(changes).values(), copied);
  if (attempts.size === 0) return [];
  let draft = new EntryDraft();
  for (const attempt of attempts.values()) draft.note(attempt);
  const drafts = [draft];
  for (let from = 1; from <= lastNo;) {
    const page = await store.read([{ jobId: originalId, from, count: PAGE.entries }], PAGE.bytes);
    if (page.entries.length === 0) throw originalChanged({ originalId });
    for (const entry of page.entries.toSorted((one, other) => one.no - other.no)) {
      if (entry.no > lastNo) break;
      if (entry.no !== from++) throw originalChanged({ originalId });
      if (entry.unreadable) throw entry.unreadable;
      for (const [no, ...values] of runsIn(entry)) {
        const attempt = attempts.get(no);
        if (!attempt) continue;
        for (const value of values) {
          if (draft.isFull) drafts.push((draft = new EntryDraft()));
          draft.add(attempt.no, encodeStreamValue(value));
        }
      }
    }
  }
  // No event id of the original may fit the fork.
  const writer = forkId.slice(-12);
  return drafts.map((one, index) => one.toEntry(index + 1, writer));
}

/**
 * Maps the numbers of the attempts to copy to their copies, which are numbered from 1. The handler's code after the last copied
 * result runs anew in the fork, so its values are left out.
 */
function attemptsOfFork(
  all: Iterable<StreamAttempt>,
  copied: readonly StepRecord[],
): Map<number, StreamAttempt> {
  const names = new Set(copied.map(({ name }) => name));
  const answerNos = new Set([0, ...copied.flatMap(({ answerNo }) => answerNo ?? [])]);
  const lastAnswerNo = answerNos.values().reduce((last, no) => Math.max(last, no));
  const kept = [...all].filter(({ step, after = 0, isDropped }) => {
    return (
      !isDropped && (step === undefined ? answerNos.has(after) && after < lastAnswerNo : names.has(step))
    );
  });
  return new Map(
    kept.map((attempt, index) => [attempt.no, { ...attempt, no: index + 1, besideNo: undefined }]),
  );
}
