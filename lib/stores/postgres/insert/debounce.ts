/**
 * Merges debounced jobs into the jobs that already wait for their keys, with the SQL function `merge_job` of migration
 * 20. `JobInserter` calls this file. A job that was not merged must be inserted in the same transaction, because that
 * transaction holds the lock on the job's key.
 */
import { KeyLockedError } from '../../../store/faults/store-fault.js';
import { mergeGroupOf, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { markable } from '../callers-transaction.js';
import type { PostgresSession } from '../session.js';
import { insertRows } from './insert-jobs.js';
import { MAX_KEY_WAIT_MS } from './keys.js';

/** The maximum total size of the payloads in one statement. */
const MAX_BYTES = 8_000_000;

/** Returns a row for each of the jobs `$2`. `$1` is the clock offset. */
const mergeEach = markable(
  '$3',
  (schema, inside) => `
select given ->> 'id' as id, ${schema}.merge_job(given, $1::float8) as result
  from jsonb_array_elements($2::jsonb) as given where ${inside}
 union all select null, null where not ${inside}`,
);

export interface MergedJobs {
  /** The results of the jobs that need no insert, by id. */
  readonly results: ReadonlyMap<string, Inserted>;
  /** The jobs to insert, one for each key that had no waiting job. */
  readonly toInsert: readonly NewJob[];
}

/** Merges the debounced jobs of one call. Among jobs with the same key and tenant, the last payload and the first id are kept. */
export async function mergeJobs(
  session: PostgresSession,
  jobs: readonly NewJob[],
  transaction: StoreTransaction,
): Promise<MergedJobs> {
  const byKey = new Map<string | undefined, NewJob>();
  for (const job of jobs) {
    const key = mergeGroupOf(job);
    byKey.set(key, { ...job, id: byKey.get(key)?.id ?? job.id });
  }
  // Keys are locked in a fixed order, so that two calls do not wait for each other until both give up.
  const distinct = [...byKey.keys()].sort().flatMap((key) => byKey.get(key) ?? []);
  const results = new Map<string, Inserted>();
  for (const part of splitBySize(distinct, ({ payload }) => payload.length, MAX_BYTES)) {
    for (const row of await session.write(mergeEach, [session.offsetMs, insertRows(part)], transaction)) {
      if (row['result'] === 'locked') throw new KeyLockedError(MAX_KEY_WAIT_MS);
      const [, id, dueInMs] = (row['result'] as string | null)?.split(' ') ?? [];
      if (id) results.set(row['id'] as string, { outcome: 'existing', id, mergedDueInMs: Number(dueInMs) });
    }
  }
  const toInsert = distinct.filter(({ id }) => !results.has(id));
  for (const job of jobs) {
    const firstId = byKey.get(mergeGroupOf(job))?.id ?? job.id;
    if (firstId !== job.id) results.set(job.id, results.get(firstId) ?? { outcome: 'existing', id: firstId });
  }
  return { results, toInsert };
}
