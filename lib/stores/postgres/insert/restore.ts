/**
 * Inserts jobs from the spool together with their receipts, for `postgresJobRecords`. The primary key of `job` covers
 * only live jobs, so the receipts are what keeps a job that has ended from being inserted again.
 */
import type { Inserted } from '../../../store/jobs/new-job.js';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import type { KeyRow } from '../../../store/rules/keys.js';
import { type KeyPlan, notesToRead, planKeys } from '../../../store/rules/spooled-keys.js';
import { RECEIPT_MS, RECEIPT_PREFIX, type SpooledJob } from '../../../store/jobs/spooled-job.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { failureJobs } from '../sql/failure-jobs.js';
import { bareKeyIn, KEPT_FOR_REDRIVE } from '../sql/job-columns.js';
import { discardedKey } from '../sql/derived-ids.js';
import { ownTransaction, type PostgresSession } from '../session.js';
import { FIRST_ID, type MakeStatement, type Row, storeClock, UNIQUE_VIOLATION } from '../sql/statements.js';
import type { JobInserter } from './job-inserter.js';

const FREE_KEY: KeyRow = { id: FIRST_ID, expiresAtMs: 0 };

/** A concurrent restore of the same entry waits here until the first restore has committed. */
const insertReceipts: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.idempotency_key (key, job_id, expires_at)
select '${RECEIPT_PREFIX}' || id, id, ${storeClock('$1')} + interval '${RECEIPT_MS} milliseconds' from unnest($2::uuid[]) id
    on conflict (key) do nothing returning job_id::text as id`,
});

/** Selects those of the jobs `$1` that meet the condition or were recently discarded. */
const selectWhere =
  (condition: string): MakeStatement =>
  (schema) => ({
    text: `
select id::text as id from ${schema}.jobs where id = any ($1::uuid[]) and ${condition}
 union all
select a.id::text from unnest($1::uuid[]) a (id) where (select true from ${schema}.discarded_job x where x.key = ${discardedKey('a.id')})`,
  });
const selectSaved = selectWhere('true');
const selectEnded = selectWhere('ended_at is not null');

const backdate: MakeStatement = (schema) => ({
  text: `
update ${schema}.job j set created_at = least(j.created_at, to_timestamp(a.ms / 1000))
  from unnest($1::uuid[], $2::float8[]) a (id, ms) where j.id = a.id and j.id = any ($1::uuid[])`,
});

/** An insert takes the locks of `lock_key_scopes` before those of the keys, so a restore must do the same. */
const lockScopes: MakeStatement = (schema) => ({
  text: `
select ${schema}.lock_key_scopes(array_agg(name), array_agg(key), null)::text from unnest($1::text[], $2::text[], $3::boolean[]) a (name, key, has_tenant)
 where key <> ${bareKeyIn('key')} or not has_tenant and ($4::text is not null or (select ${schema}.has_tenants()))`,
});

/** Locks the idempotency keys `$1`. A missing key gets an expired row, so that a concurrent insert waits for it too. */
const lockKeys: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.idempotency_key as k (key, job_id, expires_at, tenant)
select key, '${FIRST_ID}', 'epoch', case when key <> ${bareKeyIn('key')} then split_part(key, chr(31), 3) end from unnest($1::text[]) key order by key
    on conflict (key) do update set job_id = k.job_id`,
});

/**
 * Reads the keys `$2`, and the keys `$3` in the scope of any tenant. `$4` is the `tenantField` of the jobs. A key that
 * 0.2.0 has stored over an expired one still has the old name and tenant, so they have their own expiry.
 */
const selectKeyRows: MakeStatement = (schema) => ({
  text: `
select key, job_id::text as id, case when named_until = expires_at then name end as name,
       case when named_until = expires_at then tenant end as tenant, (extract(epoch from expires_at) * 1000)::text as expires_ms,
       (extract(epoch from ${storeClock('$1')}) * 1000)::text as now_ms,
       case when $4::text is not null and expires_at > 'epoch' and (tenant is null or named_until <> expires_at) then
         jsonb_build_object('ratchet:extras', ${schema}.saved_extras(job_id))::text end as metadata,
       lasts_while_live::text as lasts,
       case when expires_at > 'epoch' and expires_at <= ${storeClock('$1')} and lasts_while_live is not false then
         (select coalesce((extract(epoch from v.ended_at) * 1000)::text, 'Infinity') from ${schema}.jobs v where v.id = k.job_id limit 1) end as live_until_ms
  from ${schema}.idempotency_key k
 where key = any ($2::text[]) or ${bareKeyIn('key')} = any ($3::text[]) and strpos(key, E'\\x1ftenant\\x1f') = 1`,
});

const writeKeyRows: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.idempotency_key (key, job_id, expires_at, name, named_until, tenant, lasts_while_live)
select key, id, to_timestamp(ms / 1000), name, case when name <> '' then to_timestamp(ms / 1000) end, nullif(tenant, ''), nullif(lasts, '')::boolean
  from unnest($1::text[], $2::uuid[], $3::float8[], $4::text[], $5::text[], $6::text[]) a (key, id, ms, name, tenant, lasts)
    on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at, name = excluded.name,
       named_until = excluded.named_until, tenant = excluded.tenant, lasts_while_live = excluded.lasts_while_live`,
});

/** Returns the id of the job that each of the idempotency keys `$1` leads to. */
const selectKeyOwners: MakeStatement = (schema) => ({
  text: `select key, job_id::text as id from ${schema}.idempotency_key where key = any ($1::text[])`,
});

/** Links the receipts `$1` to the jobs `$2`. */
const pointReceipts: MakeStatement = (schema) => ({
  text: `update ${schema}.idempotency_key k set job_id = p.id from unnest($1::text[], $2::uuid[]) as p (key, id) where k.key = p.key`,
});

/** Moves the new jobs `$2` to the dead letter with the errors `$3`, and enqueues the jobs of their failure handlers. */
const moveToDeadLetter: MakeStatement = (schema) => ({
  text: `
with moved as (delete from ${schema}.job where id = any ($2::uuid[]) returning *),
failed as (
  insert into ${schema}.dead_letter (${KEPT_FOR_REDRIVE}, scheduled_at, claim_seq, ended_at, executions, failures, crashes, error)
  select ${KEPT_FOR_REDRIVE}, scheduled_at, claim_seq, ${storeClock('$1')}, 0, 0, 0, a.error
    from moved join unnest($2::uuid[], $3::text[]) a (id, error) using (id)
  returning *
),${failureJobs(schema, 'failed', storeClock('$1'))}
select id::text as id from failure_jobs`,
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
    const savedIds = new Set((await session.app(selectSaved, [ids], inside)).map(({ id }) => id));
    const savedCalls = new Set(jobs.filter(({ id }) => savedIds.has(id)).map(({ call }) => call));
    const skipped = jobs.filter(
      ({ id, call, idempotencyKey }) => idempotencyKey && savedCalls.has(call) && !savedIds.has(id),
    );
    await pointToKeyOwners(session, skipped, inside);
    const unsaved = jobs.filter(({ call }) => !savedCalls.has(call));
    if (unsaved.length === 0) return existing;
    const { decided, failed, freed, written } = await lockAndPlanKeys(session, unsaved, inside);
    await writeKeys(session, new Map(freed.map((key) => [key, FREE_KEY])), inside);
    const sent = unsaved.filter(({ id }) => !decided.has(id));
    const results = await insertUnsaved(inserter, sent, inside);
    const byId = new Map(sent.map(({ id }, index) => [id, results[index]]));
    const all = ids.map((id): Inserted => byId.get(id) ?? decided.get(id) ?? { outcome: 'existing', id });
    if (!all.every((result) => 'id' in result)) throw new RejectedRestore(all);
    const failedJobs = failed.map(({ job }) => job);
    if (failed.length > 0) await inserter.sendPlain(failedJobs, inside);
    const added = [...sent, ...failedJobs];
    const addedIds = added.map(({ id }) => id);
    // The enqueue's own insert may have committed since the check above, and its job may have ended already.
    if ((await session.app(selectEnded, [addedIds], inside)).length > 0) throw concurrentSaveError();
    await session.app(backdate, [addedIds, added.map(({ acceptedAt }) => acceptedAt.getTime())], inside);
    // The insert may have found a key's twin that was taken after the plan was made.
    const repeats = new Map(
      jobs.flatMap(({ id }, at) => (all[at] && all[at].id !== id ? [[id, all[at].id]] : [])),
    );
    await writeKeys(session, new Map([...written].filter(([, { id }]) => !repeats.has(id))), inside);
    if (failed.length > 0) {
      const columns = [failedJobs.map(({ id }) => id), failed.map(({ error }) => error)];
      await session.app(moveToDeadLetter, [session.offsetMs, ...columns], inside);
    }
    if (repeats.size > 0) {
      const receiptKeys = [...repeats.keys()].map((id) => RECEIPT_PREFIX + id);
      await session.app(pointReceipts, [receiptKeys, [...repeats.values()]], inside);
    }
    return all;
  }).catch((error: unknown) => {
    if (error instanceof RejectedRestore) return error.results;
    throw error;
  });
}

async function insertUnsaved(
  inserter: JobInserter,
  jobs: readonly SpooledJob[],
  inside: StoreTransaction,
): Promise<readonly Inserted[]> {
  if (jobs.length === 0) return [];
  return await inserter.insert(jobs, inside).catch((error: unknown) => {
    throw (error as Partial<StoreError>).sourceCode === UNIQUE_VIOLATION ? concurrentSaveError(error) : error;
  });
}

async function lockAndPlanKeys(
  session: PostgresSession,
  jobs: readonly SpooledJob[],
  inside: StoreTransaction,
): Promise<KeyPlan> {
  const keys = [...new Set(jobs.flatMap(({ idempotencyKey }) => idempotencyKey?.key ?? []))];
  if (keys.length === 0) return { decided: new Map(), failed: [], freed: [], written: new Map() };
  const field = jobs.find((job) => job.tenantField)?.tenantField ?? null;
  const keyed = jobs.filter(({ idempotencyKey }) => idempotencyKey);
  const columns = [
    keyed.map(({ name }) => name),
    keyed.map(({ idempotencyKey }) => idempotencyKey?.key),
    keyed.map(({ metadata }) => tenantInText(metadata) !== undefined),
  ];
  await session.app(lockScopes, [...columns, field], inside);
  await session.app(lockKeys, [keys], inside);
  const parameters = [session.offsetMs, [...keys, ...notesToRead(jobs)], keys, field];
  const rows = await session.app(selectKeyRows, parameters, inside);
  const byKey = new Map(rows.map((row) => [row['key'], keyRowIn(row)]));
  const lifetimes = new Map(
    rows.flatMap((row) => (row['live_until_ms'] ? [[row['id'], Number(row['live_until_ms'])]] : [])),
  );
  const liveUntilMs = (id: string) => lifetimes.get(id);
  const tenants = new Set([...byKey.values()].map(({ tenant }) => tenant));
  const metadata = new Map(rows.flatMap((row) => (row['metadata'] ? [[row['id'], row['metadata']]] : [])));
  const known = { tenants, liveUntilMs, metadataOf: (id: string) => metadata.get(id) as string | undefined };
  return planKeys(jobs, (key) => byKey.get(key), Number(rows[0]?.['now_ms']), known);
}

function keyRowIn(row: Row): KeyRow {
  const { name, tenant, lasts } = row as Record<string, string | null>;
  return {
    id: row['id'] as string,
    name: name ?? undefined,
    tenant: tenant ?? undefined,
    expiresAtMs: Number(row['expires_ms']),
    lastsWhileLive: lasts ? lasts === 'true' : undefined,
  };
}

async function writeKeys(
  session: PostgresSession,
  rows: ReadonlyMap<string, KeyRow>,
  inside: StoreTransaction,
): Promise<void> {
  if (rows.size === 0) return;
  const values = [...rows.values()];
  const columns = [
    [...rows.keys()],
    values.map(({ id }) => id),
    values.map(({ expiresAtMs }) => expiresAtMs),
    values.map(({ name = '' }) => name),
    values.map(({ tenant = '' }) => tenant),
    values.map(({ lastsWhileLive = '' }) => String(lastsWhileLive)),
  ];
  await session.app(writeKeyRows, columns, inside);
}

/** A saved insert has skipped the jobs whose idempotency key was taken, so their receipts must name the keys' owners. */
async function pointToKeyOwners(
  session: PostgresSession,
  jobs: readonly SpooledJob[],
  inside: StoreTransaction,
): Promise<void> {
  if (jobs.length === 0) return;
  const rows = await session.app(selectKeyOwners, [jobs.map((job) => job.idempotencyKey?.key)], inside);
  const ownerByKey = new Map(rows.map((row) => [row['key'], row['id']]));
  const owners = jobs.map(({ id, idempotencyKey }) => ownerByKey.get(idempotencyKey?.key) ?? id);
  await session.app(pointReceipts, [jobs.map(({ id }) => RECEIPT_PREFIX + id), owners], inside);
}

export async function restoredIds(
  session: PostgresSession,
  ids: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const rows = await session.app(selectKeyOwners, [ids.map((id) => RECEIPT_PREFIX + id)]);
  return new Map(rows.map((row) => [String(row['key']).slice(RECEIPT_PREFIX.length), String(row['id'])]));
}

/** The transaction is repeated after this error, and then finds the saved jobs. */
function concurrentSaveError(cause?: unknown): StoreError {
  const message = 'STORE_FAULT: The spooled jobs were saved by another request at the same time. Try again.';
  return new StoreError('rolled_back', message, undefined, { cause });
}

/** Rolls the receipts back, so that a rejected entry can be restored later. */
class RejectedRestore extends StoreError {
  constructor(readonly results: readonly Inserted[]) {
    super('bad_row', 'STORE_FAULT: The spooled jobs were rejected.', undefined);
  }
}
