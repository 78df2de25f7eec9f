import { carryGrants, type Migration } from './migration.js';

/** What this step makes. Each has a primary key, which is its replica identity, and none has a sequence. */
const NEW_TABLES = [
  'departure', // reasons
  'job_log', // keepLogs
  'operator_action', // who did what
  'tally', // statistics
];

/** What operators look at. It reads and rewrites no job, so it takes as long on a full database as on an empty one. */
export const operations: Migration = {
  version: 9,
  name: 'operations',
  oldestNode: 3,
  sql: `
-- Nodes that are gone. One is kept for an hour, and for 30 days while no later one has had all its handlers.
create table $schema$.departure (
  node_epoch bigint primary key,
  node_id text not null,
  handlers text[] not null,
  state text not null,
  -- It left buckets behind.
  crashed boolean not null,
  seen_at timestamptz not null
);

-- A trigger, because a node goes in three ways (it leaves, is declared dead, or its id is taken over), also at the hands of older releases.
create or replace function $schema$.note_departure() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set lock_timeout = '100ms' as $ratchet$
declare
  unclean constant boolean := exists (select from bucket b where b.node_id = old.id and b.node_epoch = old.epoch);
begin
  delete from departure where node_epoch in (
    select d.node_epoch from departure d
     where d.seen_at < old.heartbeat_at - case when d.handlers <@ old.handlers then interval '1 hour' else interval '30 days' end
       for update skip locked);
  insert into departure (node_epoch, node_id, handlers, state, crashed, seen_at)
  values (old.epoch, old.id, old.handlers, old.state, unclean,
          case when old.state = 'draining' and not unclean then clock_timestamp() else old.heartbeat_at end)
  on conflict do nothing;
  return null;
exception when insufficient_privilege or undefined_table or lock_not_available then
  -- The note only serves explanations. Were it to fail the statement, no node could leave, and no dead node's jobs be rescued.
  raise warning 'the departure of node % is not noted: %', old.id, sqlerrm;
  return null;
end
$ratchet$;

-- What people did from the command line or the dashboard.
create table $schema$.operator_action (
  at timestamptz not null,
  id uuid not null,
  actor text not null,
  via text not null,
  kind text not null,
  sentence text not null,
  primary key (at, id)
);

-- What happened in a lane ('': in all) in the step that begins at "at". A ring: a later step takes over the slot of an old one.
create table $schema$.tally (
  lane text not null,
  step_ms integer not null,
  slot integer not null,
  at timestamptz not null,
  succeeded bigint not null,
  failed bigint not null,
  retried bigint not null,
  -- How many waits, and how many durations, are in the sums.
  started bigint not null,
  timed bigint not null,
  wait_ms float8 not null,
  max_wait_ms float8 not null,
  duration_ms float8 not null,
  -- The most due jobs that were counted within the step.
  backlog bigint,
  primary key (lane, step_ms, slot)
) with (fillfactor = 70);

-- Lines of ctx.logger. No foreign key: their job moves from table to table.
create table $schema$.job_log (
  job_id uuid not null,
  claim_seq bigint not null,
  number bigint not null,
  -- How many lines were dropped right before this one.
  gap bigint not null,
  at timestamptz not null,
  execution integer not null,
  node text not null,
  level text not null,
  message text not null,
  trace_id text,
  primary key (job_id, claim_seq, number)
);

${carryGrants(NEW_TABLES)}

-- Tables in use come last, since they stay locked until the commit. And "node" after "job", which a transaction of the application may
-- hold for long: heartbeats must not wait for that.

-- The trace context of the enqueue.
alter table $schema$.job add column trace text;
alter table $schema$.dead_letter add column trace text;

-- What only a node knows: from its registration, and from its last heartbeat. Vitals are text, so that nothing in them can fail a beat.
alter table $schema$.node add column profile jsonb, add column vitals text, add column vitals_at timestamptz;
create trigger departure after delete or update of epoch on $schema$.node for each row execute function $schema$.note_departure();
`,
};
