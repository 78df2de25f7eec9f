/**
 * Saves the scopes of the jobs of an app with tenants, for the calls that lack the definition, and removes the keys of a tenant.
 * `postgresJobRecords` calls this file.
 */
import type { DeclaredScope } from '../../../store/jobs/job-records.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import { inDeclaredScopes } from '../../../store/rules/keys.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';

const KEYS_PER_DELETE = 5_000;

const writeScopes: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.job_scope (job_name, has_tenant_keys, has_global_keys, tenant_field)
select name, case when "needsTenant" then "hasTenantKeys" end, not "hasTenantKeys", "tenantField"
  from json_to_recordset($1::json) g (name text, "hasTenantKeys" boolean, "needsTenant" boolean, "tenantField" text) order by 1
    on conflict (job_name) do update set has_tenant_keys = excluded.has_tenant_keys, has_global_keys = excluded.has_global_keys, tenant_field = excluded.tenant_field`,
});

const selectScopes: MakeStatement = (schema) => ({
  text: `
select name, (${schema}.has_tenant_keys(name) is not null)::text as needs_tenant, ${schema}.has_global_keys(name)::text as is_global
  from unnest($1::text[]) name`,
});

/**
 * A key that 0.2.0 has stored over an expired one belongs to another call now, so that key only loses the tenant. A key
 * that only its live job holds is shielded by a trigger, so this statement frees that key, and the next one deletes it.
 */
const deleteKeys: MakeStatement = (schema) => ({
  text: `
with own as materialized (
  select key, expires_at > named_until as is_taken_over, expires_at <= now() and ${schema}.key_is_held(k, now(), true) as is_shielded
    from ${schema}.idempotency_key k where tenant = $1 limit ${KEYS_PER_DELETE} for update
),
kept as (update ${schema}.idempotency_key set tenant = null where key = any (array(select key from own where is_taken_over))),
freed as (
  update ${schema}.idempotency_key set lasts_while_live = false where key = any (array(select key from own where is_shielded and is_taken_over is not true))
),
gone as (
  delete from ${schema}.idempotency_key where key = any (array(select key from own where is_taken_over is not true and not is_shielded)) returning expires_at
)
select (select count(*) from own)::text as found, (select count(*) from own where is_shielded)::text as shielded,
       count(*)::text as deleted from gone where expires_at > 'epoch'`,
});

/** A trigger usually deletes these rows with their jobs, but not if a job has lost its `debounce` key. */
const deleteDebounceNotes: MakeStatement = (schema) => ({
  text: `
delete from ${schema}.debounce_failure f where f.tenant = $1 and not exists (select from ${schema}.job j where j.id = f.job_id)
   and not exists (select from ${schema}.dead_letter d where d.id = f.job_id)`,
});

export async function declareScopes(
  session: PostgresSession,
  scopes: readonly DeclaredScope[],
): Promise<void> {
  await session.service(writeScopes, [jsonText(scopes)]);
}

/** Returns the jobs of an insert, with the scopes that their handlers have declared. */
export async function withScopes<Job extends NewJob>(
  session: PostgresSession,
  jobs: readonly Job[],
  transaction?: StoreTransaction,
): Promise<Job[]> {
  const rows = await session.planned(selectScopes, [[...new Set(jobs.map(({ name }) => name))]], transaction);
  const scopes = rows.map((row) => ({
    name: row['name'] as string,
    hasTenantKeys: row['is_global'] === 'false',
    needsTenant: row['needs_tenant'] === 'true',
  }));
  return inDeclaredScopes(jobs, new Map(scopes.map((scope) => [scope.name, scope])));
}

export async function removeKeys(session: PostgresSession, tenant: string): Promise<number> {
  await session.app(deleteDebounceNotes, [tenant]);
  let deleted = 0;
  for (;;) {
    const [row] = await session.app(deleteKeys, [tenant]);
    deleted += Number(row?.['deleted']);
    if (Number(row?.['found']) < KEYS_PER_DELETE && row?.['shielded'] === '0') return deleted;
  }
}
