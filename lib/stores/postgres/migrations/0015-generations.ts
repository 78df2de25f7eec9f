/** Lets a node find out that the server has crashed or was replaced, and may have lost commits. See ../failover/. No row is rewritten. */
import { GENERATION_GAP, UNCHECKED_GENERATION } from '../failover/generation.js';
import { carryGrants, type Migration } from './migration.js';

/** A standby cannot read an unlogged table, and would report that with a misleading SQLSTATE. */
const REJECT_STANDBY = `if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;`;

export const generations: Migration = {
  version: 15,
  name: 'generations',
  oldestNode: 3,
  sql: `
-- The table has one row.
-- heartbeats: the last heartbeat of each node that survived into this generation.
-- timeline: the server's timeline, where the host shows it. promoted_at: when a generation last began on another timeline.
-- lost_commits_at: when a node last found that commits were lost.
create table $schema$.generation (
  is_only boolean primary key default true check (is_only),
  number bigint not null,
  began_at timestamptz not null default clock_timestamp(),
  heartbeats jsonb,
  timeline text,
  promoted_at timestamptz,
  lost_commits_at timestamptz
);

-- PostgreSQL empties an unlogged table after a crash and at a promotion, and a restore gives it another oid. Either ends the generation.
create unlogged table $schema$.live_generation (number bigint primary key, table_oid oid not null);

${carryGrants(['generation', 'live_generation'])}

create or replace function $schema$.require_generation(checked bigint) returns boolean language plpgsql stable
  set search_path = $schema$, pg_temp as $ratchet$
begin
  ${REJECT_STANDBY}
  if exists (select from live_generation l where l.number = checked and l.table_oid = l.tableoid) then return true; end if;
  -- A test helper has emptied all tables.
  if checked = 0 and not exists (select from generation g where g.is_only) then return true; end if;
  if exists (select from live_generation l where l.number < checked and l.table_oid = l.tableoid) then
    raise exception 'this server is no longer the primary' using errcode = 'read_only_sql_transaction';
  end if;
  raise exception 'the database has restarted or failed over, and this node has to check what survived before it goes on'
    using errcode = '${UNCHECKED_GENERATION}';
end
$ratchet$;

-- Returns the number of the current generation, which is at least "known". It starts a generation if the last one has ended.
-- The elapsed seconds make the number differ from that of a generation whose start was itself lost.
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
    -- A host with storage of its own, instead of a write-ahead log, may reject these functions.
  end;
  entered := known;
  if not is_first then
    update generation g
       set number = greatest(g.number, known) + ${GENERATION_GAP} + greatest(0, date_part('epoch', clock_timestamp() - g.began_at))::bigint,
           began_at = clock_timestamp(),
           heartbeats = (select jsonb_object_agg(n.id, extract(epoch from n.heartbeat_at)) from node n)
     where g.is_only
    returning g.number into entered;
    -- The epochs of nodes and the tokens of locks come from this sequence. A role that may only use it has to draw the numbers.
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
