/**
 * The statements that accompany an insert. These statements reserve and look up idempotency keys and business keys, and
 * check that parents still hold their claims. `JobInserter` is their main caller.
 */
import { markable } from '../callers-transaction.js';
import { type MakeStatement, type Row, storeClock } from '../sql.js';
import { parentClaimsHeld } from './insert-jobs.js';
import { STATUS } from '../job-codes.js';
import { bareKeyIn, tenantIn } from '../job-columns.js';
import type { KeyOwner } from '../../../store/rules/keys.js';

/** A call waits this long for a key that an open transaction holds. The SQL function `merge_job` contains this number. */
export const MAX_KEY_WAIT_MS = 2_000;
/** The lock timeout of an insert whose caller does the waiting. PostgreSQL has no insert that fails without any wait. */
export const BRIEF_LOCK_MS = 3;

/** The columns of a key's owner. A node of 0.2.0 leaves the old name and tenant when it takes an expired key, so they have their own expiry. */
export const KEY_OWNER = `job_id::text as id, case when named_until = expires_at then name end as name,
       case when named_until = expires_at then tenant end as tenant`;
export const TAKE_KEY =
  'job_id = excluded.job_id, expires_at = excluded.expires_at, name = excluded.name, named_until = excluded.named_until, tenant = excluded.tenant';

export function ownerIn(row: Row): KeyOwner {
  const { name, tenant, context_tenant: ofContext } = row as Record<string, string | null>;
  return { id: row['id'] as string, name: name ?? undefined, tenant: tenant ?? ofContext ?? undefined };
}

/** Limits how long a transaction that Ratchet started waits for a lock, to `$1`. */
export const setLockTimeout: MakeStatement = () => ({ text: `select set_config('lock_timeout', $1, true)` });

/** Takes the table locks that an insert with keys needs. */
export const lockTables: MakeStatement = (schema) => ({
  text: `lock table ${schema}.job, ${schema}.idempotency_key in row exclusive mode`,
});

/** Checks that the jobs with the ids `$1` are all still running under the claim numbers `$2`. */
export const selectParentClaimsHeld: MakeStatement = (schema) => ({
  text: `select (${parentClaimsHeld(schema, '$1', '$2')})::text as stand`,
});

/**
 * Reserves idempotency keys, and returns the ids of the jobs whose key was free or had expired. `$1` is the clock
 * offset, and `$2` the jobs from `insertRows`. If the caller's transaction has already ended, the statement writes
 * nothing and returns one row without an id.
 */
export const claimIdempotencyKeys = markable('$3', claimKeysText);

function claimKeysText(schema: string, inside: string): string {
  return `
with input as materialized (
  select i.*, ${storeClock('$1')} as now from json_to_recordset($2::json) as i (id uuid, name text, key text, key_ms float8)
   where ${inside}
),
claimed_keys as (
  insert into ${schema}.idempotency_key as k (key, job_id, expires_at, name, named_until)
  select i.key, i.id, e.at, i.name, e.at from input i, lateral (select i.now + i.key_ms * interval '1 millisecond') e (at)
   where i.key is not null order by i.key
  on conflict (key) do update set ${TAKE_KEY}
        where k.expires_at <= ${storeClock('$1')}
  returning k.job_id
)
select job_id::text as id from claimed_keys
 union all select null where not ${inside}`;
}

/**
 * Like `claimIdempotencyKeys`, but for jobs with tenants. Returns the key's owner for each job. A bare key comes before
 * its twin, as in `take_key`, so that two inserts cannot deadlock.
 */
export const takeTenantKeys = markable(
  '$3',
  (schema, inside) => `
with input as materialized (
  select i.* from json_to_recordset($2::json) as i (id uuid, name text, key text, key_ms float8, metadata jsonb, tenant_field text)
   where ${inside} order by ${bareKeyIn('i.key')}, length(i.key), i.key, i.id
)
select i.id::text as job, coalesce(k.id, i.id)::text as id, k.name, k.tenant, (k.id is null)::text as is_new
  from input i, ${schema}.take_key(i.key, i.id, i.name, ${tenantIn('i')}, ${storeClock('$1')} + i.key_ms * interval '1 millisecond', $1::float8, i.tenant_field) k
 union all select null, null, null, null, null where not ${inside}`,
);

/** Returns the id and the name of the job that owns each of the idempotency keys `$1`. */
export const selectKeyOwners: MakeStatement = (schema) => ({
  text: `select key, ${KEY_OWNER} from ${schema}.idempotency_key where key = any ($1::text[])`,
});

/**
 * Links the idempotency keys `$1` to the jobs `$2` of the tenants `$3`. This is needed when an enqueue returned an existing job with the
 * same business key. A repeated enqueue with the same idempotency key must return that job too.
 */
export const pointKeys = markable('$4', pointKeysText);

function pointKeysText(schema: string, inside: string): string {
  return `update ${schema}.idempotency_key k set job_id = p.id, tenant = coalesce(k.tenant, nullif(p.tenant, ''))
           from unnest($1::text[], $2::uuid[], $3::text[]) as p (key, id, tenant) where k.key = p.key and ${inside}`;
}

/**
 * Returns the live jobs that hold the business keys `$1`. A job that has compensations to run is reported as running,
 * because, like a running job, it cannot be replaced. `$2` is the `tenantField` of the new jobs.
 */
export const selectHolders: MakeStatement = (schema) => ({
  text: `select business_key, id::text as id, name, coalesce(${tenantIn('job')}, ${schema}.context_tenant(id, $2)) as tenant, (status = ${STATUS.running} or undo is not null)::text as running
           from ${schema}.job where business_key = any ($1::text[])`,
});

/**
 * Returns and locks the live jobs that hold the business keys `$1`, in key order. The lock keeps a job from starting
 * before it is replaced.
 */
export const lockHolders: MakeStatement = (schema) => ({
  text: `${selectHolders(schema).text} order by business_key for update`,
});

/**
 * Deletes the jobs, payloads and idempotency keys that an enqueue inserted before it was rejected. The rows are deleted
 * by id, because a rollback to a savepoint would also undo the caller's own work.
 */
export const undoInsert: MakeStatement = (schema) => ({
  text: `
with jobs as (delete from ${schema}.job where id = any ($1::uuid[])),
payloads as (delete from ${schema}.job_payload where job_id = any ($1::uuid[]))
delete from ${schema}.idempotency_key where key = any ($2::text[]) and job_id = any ($3::uuid[])`,
});

/** Sets the creation time of the jobs `$1`, which this transaction has inserted, to the latest time among them. */
export const alignCreation: MakeStatement = (schema) => ({
  text: `
update ${schema}.job j set created_at = l.at
  from (select max(created_at) as at from ${schema}.job where id = any ($1::uuid[])) l
 where j.id = any ($1::uuid[]) and j.created_at < l.at`,
});
