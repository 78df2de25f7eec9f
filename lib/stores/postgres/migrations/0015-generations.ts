/**
 * Migration 15 lets a node detect that the database server has crashed or was replaced, and may have lost commits. Each
 * such event starts a new generation of the database (see ../failover/generation.ts). The migration rewrites no rows.
 * Its SQL must not change once it is released.
 */
import { GENERATION_GAP, UNCHECKED_GENERATION } from './frozen.js';
import { carryGrants, type Migration } from './migration.js';

/**
 * Raises a clear error if the server is a standby. A standby cannot read unlogged tables, and PostgreSQL's own error
 * for that has a misleading SQLSTATE.
 */
const REJECT_STANDBY = `if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;`;

export const generations: Migration = {
  version: 15,
  name: 'generations',
  oldestNode: 3,
  sql: `
-- Describes the current generation of the database. The table has exactly one row.
-- heartbeats: for each node, the last heartbeat that the database still had when this generation began.
-- timeline: the WAL timeline of the server, or null if the host does not expose it.
-- promoted_at: the last time that a generation began on a different timeline, which indicates a promotion.
-- lost_commits_at: the last time that a node found that commits were lost.
create table $schema$.generation (
  is_only boolean primary key default true check (is_only),
  number bigint not null,
  began_at timestamptz not null default clock_timestamp(),
  heartbeats jsonb,
  timeline text,
  promoted_at timestamptz,
  lost_commits_at timestamptz
);

-- A generation lasts as long as its row in this table is valid. PostgreSQL empties an unlogged table after a crash and
-- at a promotion. After a restore, the table has a new oid that no longer matches table_oid.
create unlogged table $schema$.live_generation (number bigint primary key, table_oid oid not null);

${carryGrants(['generation', 'live_generation'])}

create or replace function $schema$.require_generation(checked bigint) returns boolean language plpgsql stable
  set search_path = $schema$, pg_temp as $ratchet$
begin
  ${REJECT_STANDBY}
  if exists (select from live_generation l where l.number = checked and l.table_oid = l.tableoid) then return true; end if;
  -- Accept a missing row in the first generation, because test helpers often empty all tables.
  if checked = 0 and not exists (select from generation g where g.is_only) then return true; end if;
  if exists (select from live_generation l where l.number < checked and l.table_oid = l.tableoid) then
    raise exception 'this server is no longer the primary' using errcode = 'read_only_sql_transaction';
  end if;
  raise exception 'the database has restarted or failed over, and this node must check for lost commits before it continues'
    using errcode = '${UNCHECKED_GENERATION}';
end
$ratchet$;

-- Returns the number of the current generation, which is at least "known". Starts a new generation if the previous one
-- has ended. The new number includes the elapsed seconds. Otherwise it could repeat the number of a generation whose
-- own start was lost in a crash.
create or replace function $schema$.enter_generation(known bigint) returns bigint language plpgsql
  set search_path = $schema$, pg_temp as $ratchet$
declare
  entered bigint;
  is_first boolean;
  current_timeline text;
begin
  ${REJECT_STANDBY}
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  insert into generation (number) values (known) on conflict do nothing;
  is_first := found;
  perform from generation g where g.is_only for update;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  begin
    current_timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
  exception when others then
    -- Ignore the error. A host that uses its own storage instead of a write-ahead log may reject these functions.
  end;
  entered := known;
  if not is_first then
    update generation g
       set number = greatest(g.number, known) + ${GENERATION_GAP} + greatest(0, date_part('epoch', clock_timestamp() - g.began_at))::bigint,
           began_at = clock_timestamp(),
           heartbeats = (select jsonb_object_agg(n.id, extract(epoch from n.heartbeat_at)) from node n)
     where g.is_only
    returning g.number into entered;
    -- Advance the sequence of node epochs and lock tokens, so that lost numbers are never issued again. A role without
    -- the UPDATE privilege cannot call setval, and must fetch the numbers one by one.
    if has_sequence_privilege('node_epoch', 'update') then
      perform setval('node_epoch', nextval('node_epoch') + ${GENERATION_GAP});
    else
      perform count(nextval('node_epoch')) from generate_series(1, ${GENERATION_GAP});
    end if;
  end if;
  update generation g
     set timeline = current_timeline, promoted_at = case when g.timeline <> current_timeline then g.began_at else g.promoted_at end
   where g.is_only;
  delete from live_generation l where l.number >= 0;
  insert into live_generation values (entered, 'live_generation'::regclass);
  return entered;
end
$ratchet$;

select $schema$.enter_generation(0);
`,
};
