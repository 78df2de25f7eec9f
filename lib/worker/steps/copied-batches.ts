/**
 * Reads the items of a batch that a fork has copied. `BatchSteps` calls this file. The items come from the fork's own
 * records, because the batch and its jobs belong to the original, and may have been deleted.
 */
import { JOB_DELETED } from '../../errors/table/result-errors.js';
import { type BatchItem, childId } from '../../jobs/definition/batches.js';
import type { PageReader } from '../../jobs/handler-registry.js';
import { type CopiedItems, ITEMS, itemsNamed } from '../../jobs/values/copied-items.js';
import { withoutResult, withResult } from '../../jobs/values/result-codec.js';
import type { StepRecord } from '../../store/steps/step-store.js';
import type { RecordLoader } from './record-loader.js';
import type { Records } from './records.js';

/** Returns undefined if the job has no items of this batch. A redrive by a node of 0.4.0 deletes them. */
export function copiedPages(
  records: Records,
  loader: () => RecordLoader,
  step: string,
  { batchId, total }: { readonly batchId: string; readonly total: number },
): PageReader | undefined {
  const parts = records
    .namesWith(ITEMS)
    .flatMap((name) => {
      const named = itemsNamed(name);
      return named?.step === step ? { first: named.from, record: records.get(name) as StepRecord } : [];
    })
    .sort((a, b) => a.first - b.first);
  if (parts.length === 0 && total > 0) return undefined;
  return async (from, limit) => {
    const end = Math.min(from + limit, total);
    const items: BatchItem[] = [];
    for (const [at, { first, record }] of parts.entries()) {
      if (first >= end || (parts[at + 1]?.first ?? total) <= from) continue;
      const { value = '' } = await loader().withResult(record);
      const { name, items: stored } = JSON.parse(value) as CopiedItems;
      for (let index = Math.max(from, first); index < Math.min(end, first + stored.length); index += 1) {
        const [job, id] = [stored[index - first], childId(batchId, index)];
        const item = { index, id, status: job?.status, error: job?.error };
        items.push(
          job
            ? withResult(item, { id, name, result: job.result, resultGaps: job.resultGaps })
            : withoutResult(item, { id, name }, JOB_DELETED),
        );
      }
    }
    return { items, next: end < total ? end : undefined };
  };
}
