/** Indexes the jobs by tenant, as a part of migration 20. The SQL must not change once it is released. */
const TENANT = `(metadata #>> '{ratchet:extras,tenant}')`;
const BY_TENANT = `(${TENANT}, id) where ${TENANT} is not null`;
/** Finds the business key of a `perTenant` job among all tenants. For live jobs, `job_business_key_twin` does that. */
const BY_BARE_KEY = String.raw`(regexp_replace(business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')) where starts_with(business_key, E'\x1ftenant\x1f')`;

/** No job ends in a past day, so this part reads most of the history while nodes keep working. It must be the first part. */
export const PAST_TENANT_INDEXES = String.raw`
create function $schema$.index_past_days() returns void language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  execute (
    select coalesce(string_agg(format($index$create index if not exists %I on %I ((metadata #>> '{ratchet:extras,tenant}'), id) where (metadata #>> '{ratchet:extras,tenant}') is not null;
             create index if not exists %I on %2$I (regexp_replace(business_key, E'^\x1ftenant\x1f[^\x1f]*\x1f', '')) where starts_with(business_key, E'\x1ftenant\x1f')$index$,
                                      c.relname || '_expr_id_idx', c.relname, c.relname || '_regexp_replace_idx'), ';'), '')
      from pg_inherits i join pg_class c on c.oid = i.inhrelid
     where i.inhparent = 'job_history'::regclass and c.relname < 'job_history_' || to_char(now() at time zone 'UTC', 'YYYYMMDD'));
end
$ratchet$;
select $schema$.index_past_days();
drop function $schema$.index_past_days();
`;

/** The index of the history adopts the indexes that its partitions already have. */
export const TENANT_INDEXES = `
create index if not exists job_history_tenant on $schema$.job_history ${BY_TENANT};
create index if not exists job_tenant on $schema$.job ${BY_TENANT};
create index if not exists dead_letter_tenant on $schema$.dead_letter ${BY_TENANT};
create index if not exists job_history_bare_key on $schema$.job_history ${BY_BARE_KEY};
create index if not exists dead_letter_bare_key on $schema$.dead_letter ${BY_BARE_KEY};
`;
