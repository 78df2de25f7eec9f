/**
 * Inserts jobs from the spool together with their receipts, for `PostgresJobStore`. The primary key of `job` covers only
 * live jobs, so the receipts are what keeps a job that has ended from being inserted again.
 */
import type { Inserted } from '../../../store/new-job.js';
import { RECEIPT_MS, RECEIPT_PREFIX, type SpooledJob } from '../../../store/spooled-job.js';
import { StoreError } from '../../../store/store-fault.js';
import { ownTransaction, type PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql.js';
import type { JobInserter } from './job-inserter.js';
import { pointKeys, selectKeyOwners } from './keys.js';

/** A concurrent restore of the same entry waits here until the first restore has committed. */
const insertReceipts: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.idempotency_key (key, job_id, expires_at)
select '${RECEIPT_PREFIX}' || id, id, ${storeClock('$1')} + interval '${RECEIPT_MS} milliseconds' from unnest($2::uuid[]) id
    on conflict (key) do nothing returning job_id::text as id`,
});

const selectSaved: MakeStatement = (schema) => ({
  text: `select id::text as id from ${schema}.jobs where id = any ($1::uuid[]) and (ended_at is not null or not $2::boolean)`,
});

const backdate: MakeStatement = (schema) => ({
  text: `
update ${schema}.job j set created_at = least(j.created_at, to_timestamp(a.ms / 1000))
  from unnest($1::uuid[], $2::float8[]) a (id, ms) where j.id = a.id and j.id = any ($1::uuid[])`,
});

export function restoreJobs(
  session: PostgresSession,
  inserter: JobInserter,
  jobs: readonly SpooledJob[],
): Promise<readonly Inserted[]> {
  const ids = jobs.map(({ id }) => id);
  const existing = ids.map((id): Inserted => ({ outcome: 'existing', id }));
  return ownTransaction(session, async (inside) => {
    const receipts = await session.app(insertReceipts, [session.offsetMs, ids], inside);
    if (receipts.length < jobs.length) return existing;
    // The enqueue's own insert may have committed without a reply. That insert is atomic, so one saved job proves it.
    // Jobs with an idempotency key are sent anyway, because the receipt must name the job that owns the key.
    const wasSaved = (await session.app(selectSaved, [ids, false], inside)).length > 0;
    const sent = wasSaved ? jobs.filter((job) => job.idempotencyKey) : jobs;
    const results = await inserter.insert(sent, inside).catch((error: unknown) => {
      throw (error as Partial<StoreError>).sourceCode === '23505' ? overtaken(error) : error;
    });
    if (!results.every((result) => 'id' in result)) throw new Refusal(results);
    const created = sent.filter((_, index) => results[index]?.outcome === 'created');
    const createdIds = created.map(({ id }) => id);
    if ((await session.app(selectSaved, [createdIds, true], inside)).length > 0) throw overtaken();
    await session.app(backdate, [createdIds, created.map(({ acceptedAt }) => acceptedAt.getTime())], inside);
    const owners = results.map(({ id }) => id);
    if (created.length < sent.length)
      await session.write(pointKeys, [sent.map(({ id }) => RECEIPT_PREFIX + id), owners], inside);
    const byId = new Map(sent.map(({ id }, index) => [id, results[index]]));
    return ids.map((id): Inserted => byId.get(id) ?? { outcome: 'existing', id });
  }).catch((error: unknown) => {
    if (error instanceof Refusal) return error.results;
    throw error;
  });
}

export async function restoredIds(
  session: PostgresSession,
  ids: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const rows = await session.app(selectKeyOwners, [ids.map((id) => RECEIPT_PREFIX + id)]);
  return new Map(rows.map((row) => [String(row['key']).slice(RECEIPT_PREFIX.length), String(row['id'])]));
}

/** The transaction is repeated after this error, and then finds the saved jobs. */
function overtaken(cause?: unknown): StoreError {
  const message = 'STORE_FAULT: The spooled jobs were saved by another request at the same time. Try again.';
  return new StoreError('rolled_back', message, undefined, { cause });
}

/** Rolls the receipts back, so that a rejected entry can be restored later. */
class Refusal extends StoreError {
  constructor(readonly results: readonly Inserted[]) {
    super('bad_row', 'STORE_FAULT: The spooled jobs were rejected.', undefined);
  }
}
