import { STEPS_MARK } from './frozen.js';
import { carryGrants, type Migration } from './migration.js';

const NEW_TABLES = ['step', 'step_wait', 'signal', 'signal_news', 'batch', 'batch_canceled'];

const EAGER_VACUUM =
  'with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0)';

/** The first 96 bits of an id with other last ones, in hex: see jobs/batches.ts. */
export const withTail = (id: string, tail: string): string => `(left(${id}::text, 28) || ${tail})::uuid`;

/** The id that the batch of a job has, if it is in one. */
export const batchOf = (jobId: string): string => withTail(jobId, `'00000000'`);

/** Frozen with this migration. Other statements use version-marks.ts. */
const withoutMark = (row: string): string =>
  `case when ${row}.version > ${STEPS_MARK} then ${row}.version - ${STEPS_MARK} else ${row}.version end`;

/** Steps, waits, signals and batches. docs/architecture.md ("Steps") has the rules. It reads and rewrites no job. */
export const steps: Migration = {
  version: 11,
  name: 'steps',
  oldestNode: 3,
  sql: `
-- What a job remembers. No foreign key: the job moves from table to table. value is json, which keeps the order of keys.
create table $schema$.step (
  job_id uuid not null,
  name text collate "C" not null,
  no integer not null,
  kind text not null,
  state text not null,
  value json,
  error text,
  tries integer not null default 0,
  failures integer not null default 0,
  compensates boolean not null default false,
  -- Of a wait: the signal that ended it.
  took text,
  began_at timestamptz not null,
  ended_at timestamptz,
  primary key (job_id, name)
);

-- What the open waits of live jobs wait for: a signal from a time on, or a time.
create table $schema$.step_wait (
  job_id uuid not null,
  step text collate "C" not null,
  branch text collate "C" not null,
  signal text collate "C",
  key text collate "C",
  since timestamptz,
  until timestamptz,
  primary key (job_id, step, branch)
) ${EAGER_VACUUM};
create index step_wait_signal on $schema$.step_wait (signal, key, job_id) where signal is not null;

-- Not unique by id: a second sender would wait for the transaction of the first. Repeats are passed over when a job takes one.
create table $schema$.signal (
  no bigint generated always as identity primary key,
  name text collate "C" not null,
  key text collate "C" not null,
  id text not null,
  payload json not null,
  at timestamptz not null
);
create index signal_of_key on $schema$.signal (name, key, at, no);
create index signal_repeats on $schema$.signal (name, key, id, at);

-- Signals, and ends of batches, whose jobs are not woken yet; "after" the last one that is.
create table $schema$.signal_news (
  at timestamptz not null default clock_timestamp(),
  signal text collate "C" not null,
  key text collate "C" not null,
  after uuid
) ${EAGER_VACUUM};
create index signal_news_at on $schema$.signal_news (at);
alter table $schema$.signal_news replica identity full;

-- Its jobs have the ids that follow its own, and are counted where they are.
create table $schema$.batch (
  id uuid primary key,
  name text not null,
  parent_id uuid,
  max_failures integer,
  fails_fast boolean not null,
  sent integer not null default 0,
  sent_at timestamptz not null,
  closed boolean not null default false,
  -- All of its payloads were sent. Without that it never ends well.
  whole boolean not null default false,
  stopped boolean not null default false,
  -- So that a check which did not see a redrive does not end it.
  redrives integer not null default 0,
  ended_at timestamptz,
  failed integer,
  canceled integer
);
create index batch_open on $schema$.batch (id) where ended_at is null;

-- History has no index that would tell them from those that succeeded.
create table $schema$.batch_canceled (job_id uuid primary key);

${carryGrants(NEW_TABLES)}

create or replace function $schema$.forget_waits() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
begin
  delete from step_wait w where w.job_id = old.id;
  return null;
end
$ratchet$;

-- A trigger, so that the redrive of an older release does the same. It runs at the end of its statement, and sees the job live again.
create or replace function $schema$.note_redrive() returns trigger language plpgsql
  set search_path = $schema$, pg_temp set enable_seqscan = off as $ratchet$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- One that had ended no longer fails fast: the jobs that it canceled would stop it again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = ${batchOf('old.id')} and (b.whole or b.ended_at is null);
  if old.version <= ${STEPS_MARK} then return null; end if;
  insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
  on conflict do nothing;
  update job j set undo = (
    select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                when bool_or(s.compensates or s.kind = 'batch') then 1 end
      from step s where s.job_id = old.id)
   where j.id = old.id;
  return null;
end
$ratchet$;

-- waits: it has left at a wait, and scheduled_at is its first timer; null: it never had one. woken: a signal came while it ran.
-- undo: 1 it is owed one after a cancel or a final failure, 2 that has begun.
alter table $schema$.job add column waits boolean, add column woken boolean, add column undo smallint;
create trigger waits_over after delete on $schema$.job
  for each row when (old.waits is not null) execute function $schema$.forget_waits();
create trigger redriven after delete on $schema$.dead_letter
  for each row when (old.version > ${STEPS_MARK} or old.parent_id is not null) execute function $schema$.note_redrive();

create or replace view $schema$.jobs as
  select j.id, j.name, ${withoutMark('j')} as version,
         case when j.status = 0 and j.waits and j.scheduled_at > statement_timestamp() then 'waiting'
              else (array['pending', 'running', 'paused', 'waiting'])[j.status + 1] end as status, j.lane, j.priority,
         coalesce(j.payload, p.payload) as payload, null::jsonb as result, j.last_error as error, j.progress,
         j.scheduled_at, j.created_at,
         case when j.status = 1 then coalesce(j.begun_at, (
           select m.begun_at from $schema$.start_mark m where m.bucket = j.bucket
              and exists (select from unnest(m.ids, m.seqs) as s (id, seq) where s.id = j.id and s.seq = j.claim_seq)
            order by m.no desc limit 1)) end as begun_at, null::timestamptz as ended_at, b.node_id as node,
         j.executions, j.failures, j.crashes, j.claim_seq, j.max_retries, j.business_key, j.tags, j.metadata, j.parent_id,
         j.pause_requested, j.undo is not distinct from 2 as undoing
    from $schema$.job j
    left join $schema$.job_payload p on j.payload is null and p.job_id = j.id
    left join $schema$.bucket b on b.id = j.bucket
  union all
  select h.id, h.name, ${withoutMark('h')},
         h.outcome, h.lane, h.priority, coalesce(h.payload, p.payload), h.result, h.error, h.progress,
         h.scheduled_at, h.created_at, h.begun_at, h.ended_at, h.node,
         h.executions, h.failures, h.crashes, h.claim_seq, h.max_retries, h.business_key, h.tags, h.metadata, h.parent_id, false, false
    from $schema$.job_history h
    left join $schema$.job_payload p on h.payload is null and p.job_id = h.id
  union all
  select d.id, d.name, ${withoutMark('d')},
         'failed', d.lane, d.priority, coalesce(d.payload, p.payload), null::jsonb, d.error, d.progress,
         d.scheduled_at, d.created_at, d.begun_at, d.ended_at, d.node,
         d.executions, d.failures, d.crashes, d.claim_seq, d.max_retries, d.business_key, d.tags, d.metadata, d.parent_id, false, false
    from $schema$.dead_letter d
    left join $schema$.job_payload p on d.payload is null and p.job_id = d.id;
`,
};
