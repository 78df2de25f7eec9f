/**
 * Builds the internal records of a fork from those of its original: the calls to Ratchet before the step `from`, the records
 * that a replay may skip, and the items of the copied batches. `forks.ts` calls this file. All numbers are shifted like
 * those of the copied records.
 */
import { UNREADABLE } from '../../encryption/values.js';
import { ratchetError } from '../../errors/catalogue.js';
import { showValue } from '../../errors/wording.js';
import { childId } from '../../jobs/definition/batches.js';
import { keylessGroup } from '../../jobs/replayable-call.js';
import { type CopiedItem, itemsName, itemsNamed } from '../../jobs/values/copied-items.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import type { JobView } from '../../store/jobs/job-control.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import type { ForkPlan } from '../../store/rules/fork-plan.js';
import { noteRecord } from '../../store/rules/workflows.js';
import { callValueOf, resultNameOf } from '../../store/steps/call-records.js';
import { isCopied } from '../../store/steps/copied-steps.js';
import { ENQUEUED, FORMERLY, ONCE, ROUND, type StepRecord } from '../../store/steps/step-store.js';
import { iteratePages } from '../job-reading.js';

/** One record holds at most this many items, and ends with the item that exceeds `PAGE_LENGTH`. */
const PAGE_ITEMS = 1_000;
const PAGE_LENGTH = 500_000;
/** The items pass through the memory of the calling process, and are written in one transaction. */
const MAX_ITEMS_LENGTH = 100_000_000;

/** The fields of a recorded call that a fork changes. */
interface RecordedCall {
  readonly no: number;
  readonly group?: string;
  readonly isPlain?: boolean;
}

/** Returns what makes the numbers before `from` negative. In a fork, they may be negative already. */
export const noShiftOf = ({ from }: ForkPlan): number => Math.max(from.no, 0);

/** A note stays open, so that the fork's executions can replace it. */
const noteOf = (name: string, value: unknown): StepRecord => ({
  ...noteRecord(name, JSON.stringify(value)),
  no: -1,
  state: 'open',
});

/** Returns the internal records that belong to the copied steps, and are copied with them. */
export function companionsOf(records: readonly StepRecord[], { copied }: ForkPlan): StepRecord[] {
  const steps = new Set(copied.map(({ name }) => name));
  const names = new Set(
    copied.flatMap((step) => {
      const call = callValueOf(step);
      return [FORMERLY + step.name, ONCE + step.name, ...(call ? [resultNameOf(call.batchId)] : [])];
    }),
  );
  return records.filter(({ name }) => names.has(name) || steps.has(itemsNamed(name)?.step ?? ''));
}

/** Keeps every page, because a replay reads the pages by their index until one is missing. */
export function callNotes(records: readonly StepRecord[], plan: ForkPlan): StepRecord[] {
  const pages = records.filter(({ name }) => name.startsWith(ENQUEUED));
  return pages.map(({ name, value = '[]' }) => {
    const calls = (JSON.parse(value) as RecordedCall[])
      .filter(({ no }) => no < plan.from.no)
      .map((call) => ({
        ...call,
        no: call.no - noShiftOf(plan),
        group: call.group && keylessGroup(call.group),
      }));
    return { ...noteOf(name, calls), isSecret: calls.some(({ isPlain }) => !isPlain) };
  });
}

/** After a redrive, the handler may have taken a path that skips some of its older records. So may the fork. */
export function roundNotes(records: readonly StepRecord[], plan: ForkPlan): StepRecord[] {
  const { value = '{}' } = records.find(({ name }) => name === ROUND) ?? {};
  const optional = ((JSON.parse(value) as { optional?: [after: number, upTo: number][] }).optional ?? [])
    .filter(([after]) => after < plan.from.no)
    .map(([after, upTo]) => [after - noShiftOf(plan), Math.min(upTo - noShiftOf(plan), -1)]);
  return optional.length > 0 ? [noteOf(ROUND, { restarts: 0, optional })] : [];
}

/**
 * Reads the children of the copied batches. A call has recorded its result, and so has a batch that the original has copied.
 *
 * @throws `FORK_REFUSED` if the results are too large, or the error of a result that cannot be decrypted.
 */
export async function itemRecords(
  store: Pick<JobRecords, 'find'>,
  originalId: string,
  { from, copied }: ForkPlan,
): Promise<StepRecord[]> {
  const records: StepRecord[] = [];
  let length = 0;
  for (const batch of copied) {
    if (batch.kind !== 'batch' || batch.state !== 'succeeded' || isCopied(batch) || callValueOf(batch))
      continue;
    for await (const record of pagesOf(store, batch)) {
      records.push(record);
      if ((length += record.value?.length ?? 0) <= MAX_ITEMS_LENGTH) continue;
      const problem = `the results of the batches up to ${showValue(batch.name)} exceed ${MAX_ITEMS_LENGTH / 1e6} MB`;
      throw ratchetError('FORK_REFUSED', originalId, from.name, batch.name, problem);
    }
  }
  return records;
}

async function* pagesOf(store: Pick<JobRecords, 'find'>, batch: StepRecord): AsyncGenerator<StepRecord> {
  const { batchId, total } = JSON.parse(batch.value ?? '') as { batchId: string; total: number };
  let name = batch.name;
  for (let first = 0; first < total; first += PAGE_ITEMS) {
    const ids = Array.from({ length: Math.min(PAGE_ITEMS, total - first) }, (_, at) =>
      childId(batchId, first + at),
    );
    const texts = new Map<string, string>();
    for await (const jobs of iteratePages(store, { ids }, ids.length)) {
      for (const job of jobs) texts.set(job.id, jsonText(itemOf(job)));
      name = jobs[0]?.name ?? name;
    }
    let items: string[] = [];
    let length = 0;
    for (const [at, id] of ids.entries()) {
      const text = texts.get(id) ?? 'null';
      items.push(text);
      if ((length += text.length) < PAGE_LENGTH && at < ids.length - 1) continue;
      const value = `{"name":${JSON.stringify(name)},"items":[${items.join()}]}`;
      // A store loads a large value of the kind `step` only on demand. The children may be encrypted although their parent is not.
      const record = noteRecord(itemsName(first + at + 1 - items.length, batch.name), value);
      yield { ...record, no: -1, kind: 'step', answerNo: batch.answerNo, isSecret: true };
      [items, length] = [[], 0];
    }
  }
}

function itemOf({ status, result, resultGaps, error, unreadable }: JobView): CopiedItem {
  if (unreadable && (result === UNREADABLE || error?.endsWith(UNREADABLE))) throw unreadable;
  return { status, result, resultGaps, error: status === 'succeeded' ? undefined : error };
}
