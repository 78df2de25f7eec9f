-- The hand-written part of the next migration: changes of tables, indexes, triggers and types, and the functions to drop.
-- "npm run schema" adds the changed files of ../schema/, and writes the result into generated/. CONTRIBUTING.md has the rules.
--
-- Migration 22: recent nodes
-- Oldest node: 21

-- The old nodes are deleted below, and no other node would read their notices.
delete from "ratchet".notice t using "ratchet".node n
 where t.node_id = n.id and t.node_epoch = n.epoch and not coalesce(n.profile ? 'priorityBoostMs', n.features is not null);

-- Adds columns, and drops what only nodes before 0.4.0 need. Those nodes name the column "buffers" in each registration
-- and heartbeat, so none of them can return. Transactions use these tables in any order, so this takes all locks or none. After a failed
-- attempt, the next attempt first waits for the table that was in use, and holds no other lock.
create function "ratchet".lock_for_migration() returns void language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  max_attempts constant integer := 40;
  given_timeout constant text := current_setting('lock_timeout');
  step_ms constant integer := ceil(coalesce(nullif(extract(epoch from given_timeout::interval), 0), 0.5) * 1000 / max_attempts);
  changes text[] := array[
    'drop trigger if exists reserved_job_failed on dead_letter',
    'drop trigger if exists due_time_out_of_range on schedule; alter table schedule add column if not exists key_orders jsonb, '
      'add column if not exists dormant_at timestamptz, add column if not exists dormant_next_at timestamptz, '
      'add column if not exists woke_at timestamptz',
    'drop trigger if exists occurrence_enqueued on occurrence; drop trigger if exists occurrence_unchecked on occurrence; '
      'alter table occurrence add column if not exists key_orders jsonb',
    'drop trigger if exists retention_checked on lease',
    'alter table idempotency_key add column if not exists lasts_while_live boolean',
    'alter table job_scope add column if not exists has_global_keys boolean, add column if not exists tenant_field text, alter column has_tenant_keys drop not null',
    'alter table node drop column if exists buffers; drop trigger if exists features_checked on node'];
  change text;
begin
  for attempt in 1..max_attempts loop
    begin
      foreach change in array changes loop
        execute change;
        perform set_config('lock_timeout', (attempt * step_ms)::text, true);
      end loop;
      exit;
    exception when lock_not_available or deadlock_detected then
      if change = changes[1] or attempt = max_attempts then raise; end if;
      changes := change || array_remove(changes, change);
      perform pg_sleep(3 * attempt * step_ms / 1000.0);
    end;
  end loop;
  perform set_config('lock_timeout', given_timeout, true);
end
$ratchet$;
select "ratchet".lock_for_migration();
drop function "ratchet".lock_for_migration();

-- <check>
-- A bundled app registers with the version "unknown", so the profile decides: it has "priorityBoostMs" from 0.4.0 on. A node of the test
-- kit has features, but no profile. The row is read as JSON, because the oldest schemas lack these columns.
create function "ratchet".refuse_old_nodes() returns void language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  alive text;
begin
  select string_agg(format('%s (host %s, pid %s, version %s)', to_json(n.id), n.host, n.pid, n.version), ', ' order by n.id) into alive
    from node n cross join lateral (select jsonb_strip_nulls(to_jsonb(n)) as fields) r
   where not coalesce(r.fields -> 'profile' ? 'priorityBoostMs', r.fields ? 'features')
     and n.heartbeat_at >= clock_timestamp() - coalesce(nullif((r.fields ->> 'grace_ms')::float8, 0), 30000) * interval '1 millisecond';
  if alive is not null then
    raise exception 'The database cannot be migrated while nodes of a release before nestjs-ratchet 0.4.0 are running: %. '
      'Deploy 0.4.0 first, or stop these nodes, and try again. A node that was killed counts as running until its heartbeat.grace has passed. '
      'See "From an older release" in node_modules/nestjs-ratchet/docs/upgrading.md', alive;
  end if;
end
$ratchet$;
select "ratchet".refuse_old_nodes();
drop function "ratchet".refuse_old_nodes();
-- </check>

-- The old nodes that are left count as dead, but may only be frozen. Their buckets are closed at once, and any node rescues their jobs.
with dead as (
  delete from "ratchet".node n where not coalesce(n.profile ? 'priorityBoostMs', n.features is not null) returning n.id, n.epoch
)
update "ratchet".bucket b set status = 'lost', epoch = b.epoch + 1, status_at = clock_timestamp()
  from dead d where b.node_id = d.id and b.node_epoch = d.epoch and b.status in ('active', 'completing');

drop function if exists "ratchet".reserve_failure_job(), "ratchet".keep_due_time_in_range(), "ratchet".complete_occurrence_job(),
  "ratchet".drop_occurrence_after_end(), "ratchet".check_retention_lease();

-- The rows only matter to open transactions, which end with the server.
create unlogged table if not exists "ratchet".key_lock (
  area box not null,
  created_at timestamptz not null default clock_timestamp(),
  constraint key_lock_area exclude using gist (area with &&)
);
-- A tool may make the table logged, and a publication of all tables would then refuse each delete.
alter table "ratchet".key_lock replica identity full;

create table if not exists "ratchet".inbox (
  id uuid not null,
  no bigint not null generated always as identity,
  inbox uuid not null,
  name text not null,
  business_key text not null,
  signal text collate "C" not null,
  tenant text collate "C" not null default '',
  payload json not null,
  start text,
  at timestamptz not null,
  state smallint not null default 0,
  job_id uuid,
  offered text,
  step text collate "C",
  constraint inbox_pkey primary key (id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);
create index if not exists inbox_new on "ratchet".inbox (inbox) where state = 0;
create index if not exists inbox_active on "ratchet".inbox (inbox, no) where state < 2;
create index if not exists inbox_unread on "ratchet".inbox (inbox, no) where state < 3;
create index if not exists inbox_reader on "ratchet".inbox (job_id) where state = 3;
create index if not exists inbox_at on "ratchet".inbox (at) where state >= 2;
create index if not exists inbox_tenant on "ratchet".inbox (tenant) where tenant <> '';

create table if not exists "ratchet".signal_taken (
  chain_id uuid not null,
  signal bytea not null,
  at timestamptz not null,
  constraint signal_taken_pkey primary key (chain_id, signal)
);
create index if not exists signal_taken_at on "ratchet".signal_taken (at);

create table if not exists "ratchet".stream (
  job_id uuid not null,
  no integer not null,
  writer text not null,
  changes text,
  content text not null,
  constraint stream_pkey primary key (job_id, no)
);
create index if not exists stream_changes on "ratchet".stream (job_id, no) where changes is not null;

create table if not exists "ratchet".limit_cost (
  turn text collate "C" not null,
  slot_ms bigint not null,
  cost numeric not null,
  at timestamptz not null,
  keep_until timestamptz not null,
  buckets uuid[] not null,
  constraint limit_cost_pkey primary key (turn, slot_ms)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);
create index if not exists limit_cost_kept on "ratchet".limit_cost (keep_until);
create index if not exists limit_cost_unconfirmed on "ratchet".limit_cost (turn) where buckets <> '{}';

create table if not exists "ratchet".limit_waiter (
  turn text collate "C" not null,
  job_id uuid not null,
  claim_seq bigint not null,
  line uuid not null,
  cost numeric not null,
  priority smallint not null,
  since timestamptz not null,
  check_at timestamptz not null,
  lines uuid[] not null default '{}',
  constraint limit_waiter_pkey primary key (turn)
) with (fillfactor = 70);

-- These steps of an admission get other arguments or results. Nodes only call "admit".
drop function if exists "ratchet".choose_in_fair_order("ratchet".admission_state, boolean), "ratchet".claim_in_fair_order("ratchet".admission_state),
  "ratchet".rank_against_rivals("ratchet".admission_state, jsonb, uuid[], jsonb, smallint);

-- <changed functions and views>

create or replace trigger held_key_kept before delete on "ratchet".idempotency_key
  for each row when (old.expires_at <= now() and old.lasts_while_live is not false) execute function "ratchet".keep_held_key();

-- Each role that may enqueue gets the new functions that run as their owner, and each worker gets the new tables.
create function "ratchet".carry_key_grants() returns void language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
begin
  execute (
    select coalesce(string_agg(distinct format('grant %s to %s', g.what, case a.grantee when 0 then 'public' else a.grantee::regrole::text end), ';'), '')
      from (select coalesce(relacl, acldefault('r', relowner)) from pg_class where oid = 'job'::regclass
            union all select coalesce(proacl, acldefault('f', proowner)) from pg_proc where oid = 'has_tenant_keys(text)'::regprocedure) o (acl), aclexplode(o.acl) a
      join (values ('INSERT', 'execute on function has_tenants, has_global_keys, declared_tenant, lock_key_scopes, is_debounced_in_scope, stated_debounce_key'),
                   ('EXECUTE', 'execute on function has_tenants, has_global_keys, declared_tenant, lock_key_scopes, is_debounced_in_scope, stated_debounce_key'),
                   ('DELETE', 'select, insert, update, delete on key_lock, limit_cost, limit_waiter, inbox, signal_taken, stream')) g (held, what) on g.held = a.privilege_type
     where pg_get_userbyid(a.grantee) <> current_user
       and not (g.held <> 'DELETE' and has_function_privilege('public', 'has_tenants()', 'execute')));
end
$ratchet$;
select "ratchet".carry_key_grants();
drop function "ratchet".carry_key_grants();

create trigger features_checked before insert on "ratchet".node for each row execute function "ratchet".check_node_features();
create or replace trigger values_changed before update of payload, extras on "ratchet".schedule
  for each row when (new.key_orders is not null) execute function "ratchet".forget_key_orders();
create or replace trigger values_changed before update of payload, extras on "ratchet".occurrence
  for each row when (new.key_orders is not null) execute function "ratchet".forget_key_orders();
create or replace trigger nodes_changed after insert or delete or update of state, epoch on "ratchet".node
  for each row execute function "ratchet".follow_nodes();
create or replace trigger dormant_changed before update on "ratchet".schedule
  for each row when (new.dormant_at is not null or old.dormant_at is not null) execute function "ratchet".keep_dormant();
create or replace trigger dormant_fired after update of job_seq on "ratchet".schedule
  for each row when (new.dormant_at is not null) execute function "ratchet".hold_new_jobs();
create or replace trigger redriven_run after delete on "ratchet".dead_letter
  for each row when (old.metadata ->> 'ratchet:schedule' is not null) execute function "ratchet".hold_redriven_run();
