import { MAX_BOOSTS, STEPS_MARK } from './frozen.js';
import { carryGrants, type Migration } from './migration.js';

/*
 * Limits for the whole cluster. docs/architecture.md ("Limits") has the words and the rules. A released migration never changes, so
 * neither do the pieces below that other statements share: they must match the indexes.
 */

/** Where the live job `j` stands in its line. An ordered job that has run keeps the place of its enqueue; any other has that of its due time. */
export const positionOf = (j: string): string =>
  `(case when ${j}.line_order = 0 then ${j}.scheduled_at when ${j}.executions = 0 then greatest(${j}.scheduled_at, ${j}.created_at) else ${j}.created_at end)`;

/** The live job `j` stands in its line: it waits, or is paused and holds the line. */
export const standsInLine = (j: string): string =>
  `${j}.line is not null and (${j}.status = 3 or (${j}.status = 2 and ${j}.line_order = 2))`;

/** The failed job `d` holds its line. */
export const holdsLine = (d: string): string => `${d}.line_order = 2 and ${d}.unblocked is null`;

const NEW_TABLES = ['limit_rule', 'limit_hold', 'limit_start', 'line', 'line_change'];

/** So long a start counts beyond its window when its node never said that the handler was called. */
const UNCONFIRMED = `interval '5 seconds'`;
/** Changes of lines that one admission works in. */
const MOST_CHANGES = 50_000;
/** Pending jobs of other nodes' handlers that are read past. */
const READ_AHEAD = 300;
/** An admission looks so often, among so many lines of a stream, for rates that are used up. */
const SPENT_ROUNDS = 5;
const SPENT_SAMPLE = 2_000;
const MOST_PAYLOAD_BYTES = 8_000_000;

/** The level at which a job is claimed, as `claimOrder` has it. */
const levelOf = (priority: string, dueAt: string): string =>
  `${priority} + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - ${dueAt}) * 1000 / boost_ms), ${MAX_BOOSTS})::int end`;

/** Which of the node's limits a turn is of; null for one that it does not have. */
const limitOf = (permit: string): string => `array_position(limit_names, split_part(${permit}, E'\\t', 1))`;

const streamOf = (name: string, lane: string, priority: string): string =>
  `hashtextextended(${name} || E'\\t' || ${lane} collate "C", ${priority})`;

/** The line `l` is of that name, of the bucket's lane, and of the priority `p`. */
const isOfStream = (name: string): string =>
  `l.stream = ${streamOf(name, 'lane_name', 'p')} and l.name = ${name} and l.lane = lane_name and l.priority = p`;

const heldByFailure = (j: string): string =>
  `(${j}.line_order = 2 and exists (select from dead_letter d where d.line = ${j}.line and ${holdsLine('d')}))`;

const canRun = (j: string): string =>
  `${j}.version % ${STEPS_MARK} <= versions[array_position(handlers, ${j}.name)]`;

const isAmong = (j: string): string =>
  `(among is null or ${j}.id = any (among) or ${j}.parent_id = any (among))`;

/** The waiting job `j` is one that the front `f` stands for. */
const FITS_FRONT = `j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and ${canRun('j')}
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns`;

const CANDIDATE = `j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.turns, j.rate_turns`;

const TABLES = `
-- A limit as the node that said it last has it, and what people have made of it.
create table $schema$.limit_rule (
  name text primary key,
  declared jsonb not null,
  seen_at timestamptz not null,
  concurrency integer check (concurrency > 0),
  rate_max integer check (rate_max > 0),
  rate_ms float8 check (rate_ms > 0),
  paused_at timestamptz,
  constraint limit_rule_whole_rate check ((rate_max is null) = (rate_ms is null))
);

-- A turn is the name of a limit, a tab and a key. A hold on the empty key is one on all keys.
create table $schema$.limit_hold (
  turn text collate "C" primary key,
  until timestamptz not null
);

-- The starts of one admission under one rate, numbered through: two rows tell how many there were in a window.
create table $schema$.limit_start (
  turn text collate "C" not null,
  last_no bigint not null,
  starts integer not null,
  at timestamptz not null,
  keep_until timestamptz not null,
  -- Until that bucket has said that their handlers were called.
  bucket uuid,
  primary key (turn, last_no)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);
create index limit_start_kept on $schema$.limit_start (keep_until);
create index limit_start_unconfirmed on $schema$.limit_start (bucket) where bucket is not null;

-- The first job of each line, as an admission last saw it. Only admissions write it.
create table $schema$.line (
  id uuid primary key,
  -- A hash of name, lane and priority: an index on those three costs each job a tenth more.
  stream bigint not null,
  head uuid not null,
  head_row tid not null,
  name text collate "C" not null,
  version integer not null,
  lane text collate "C" not null,
  priority smallint not null,
  turns text[] not null,
  rate_turns text[],
  ordered boolean not null,
  -- Of a line with a key: when it last started a job. It went to the back then, so that no backlog holds up other keys.
  served_at timestamptz not null default '-infinity',
  -- From when its head waits, and when it is worth a look.
  since timestamptz not null,
  due_at timestamptz not null
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);
create index line_due on $schema$.line (stream, due_at, head);

-- Lines whose first job may be another one now. Without a line: a limit has changed. Others only insert here, so they wait for nobody.
create table $schema$.line_change (
  at timestamptz not null default clock_timestamp(),
  line uuid,
  name text
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);
create index line_change_at on $schema$.line_change (at);
alter table $schema$.line_change replica identity full;

${carryGrants(NEW_TABLES)}
`;

const COLUMNS = `
-- line_order: 0 none, 1 kept at the first of its turns, 2 also held by a failed or paused job. rate_turns: null where they are its turns.
-- outage_since: the first of the snoozes in a row for a service that is down.
alter table $schema$.job
  add column line uuid, add column line_order smallint, add column turns text[], add column rate_turns text[],
  add column limit_key text, add column outage_since timestamptz,
  drop constraint job_status_check, add constraint job_status_check check (status in (0, 1, 2, 3)) not valid;
create index job_line on $schema$.job (line, ${positionOf('job')}, id) where ${standsInLine('job')};
-- Room is counted from these rows, and kept nowhere.
create index job_turns on $schema$.job (bucket) where status = 1 and line is not null;
-- For people, and for lanes that nobody serves.
create index job_waiting on $schema$.job (lane, priority, scheduled_at, id) where status = 3;

alter table $schema$.dead_letter
  add column line uuid, add column line_order smallint, add column turns text[], add column rate_turns text[],
  add column limit_key text, add column unblocked boolean;
create index dead_letter_holds on $schema$.dead_letter (line) where ${holdsLine('dead_letter')};

-- Triggers, because a job is given back, paused, moved and deleted by many statements, also by those of older releases and by hand.
create or replace function $schema$.note_line_change() returns trigger language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
  elsif new.status = 0 then
    -- A job with limits is never pending, where any claim could take it. This update comes here once more.
    update job set status = 3 where id = new.id;
  else
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  return null;
end
$ratchet$;
create trigger line_changed after update of status, scheduled_at, lane, priority on $schema$.job
  for each row when (new.line is not null and new.status <> 1) execute function $schema$.note_line_change();
create trigger line_left after delete on $schema$.job
  for each row when (old.line is not null and old.status <> 1) execute function $schema$.note_line_change();
create trigger line_freed after delete on $schema$.dead_letter
  for each row when (old.line_order = 2) execute function $schema$.note_line_change();

create or replace view $schema$.jobs as
  select j.id, j.name, j.version, (array['pending', 'running', 'paused', 'waiting'])[j.status + 1] as status, j.lane, j.priority,
         coalesce(j.payload, p.payload) as payload, null::jsonb as result, j.last_error as error, j.progress,
         j.scheduled_at, j.created_at,
         case when j.status = 1 then coalesce(j.begun_at, (
           select m.begun_at from $schema$.start_mark m where m.bucket = j.bucket
              and exists (select from unnest(m.ids, m.seqs) as s (id, seq) where s.id = j.id and s.seq = j.claim_seq)
            order by m.no desc limit 1)) end as begun_at, null::timestamptz as ended_at, b.node_id as node,
         j.executions, j.failures, j.crashes, j.claim_seq, j.max_retries, j.business_key, j.tags, j.metadata, j.parent_id,
         j.pause_requested
    from $schema$.job j
    left join $schema$.job_payload p on j.payload is null and p.job_id = j.id
    left join $schema$.bucket b on b.id = j.bucket
  union all
  select h.id, h.name, h.version, h.outcome, h.lane, h.priority, coalesce(h.payload, p.payload), h.result, h.error, h.progress,
         h.scheduled_at, h.created_at, h.begun_at, h.ended_at, h.node,
         h.executions, h.failures, h.crashes, h.claim_seq, h.max_retries, h.business_key, h.tags, h.metadata, h.parent_id, false
    from $schema$.job_history h
    left join $schema$.job_payload p on h.payload is null and p.job_id = h.id
  union all
  select d.id, d.name, d.version, 'failed', d.lane, d.priority, coalesce(d.payload, p.payload), null::jsonb, d.error, d.progress,
         d.scheduled_at, d.created_at, d.begun_at, d.ended_at, d.node,
         d.executions, d.failures, d.crashes, d.claim_seq, d.max_retries, d.business_key, d.tags, d.metadata, d.parent_id, false
    from $schema$.dead_letter d
    left join $schema$.job_payload p on d.payload is null and p.job_id = d.id;
`;

const HELPERS = `
-- How many starts the holds on a turn, and a rate of "most" in "span_ms" (null: none), allow at "clock": null for any number. With 0, when
-- they allow the next one.
create or replace function $schema$.rate_room(of_turn text, most integer, span_ms float8, clock timestamptz, out room integer, out free_at timestamptz)
language plpgsql stable set search_path = $schema$, pg_temp as $ratchet$
declare
  span constant interval := span_ms * interval '1 millisecond';
  newest bigint;
  oldest limit_start;
begin
  if most is not null then
    select s.last_no into newest from limit_start s where s.turn = of_turn order by s.turn desc, s.last_no desc limit 1;
    select s.* into oldest from limit_start s
     where s.turn = of_turn and s.last_no > newest - most
       and s.at > clock - span - case when s.bucket is null then interval '0' else ${UNCONFIRMED} end
     order by s.turn, s.last_no limit 1;
    room := greatest(0, most - coalesce(newest - oldest.last_no + oldest.starts, 0));
    if room = 0 then
      free_at := greatest(oldest.at + span, case when oldest.bucket is not null then clock + interval '20 milliseconds' end);
    end if;
  end if;
  select greatest(free_at, max(h.until)) into free_at from limit_hold h
   where h.turn = any (array[of_turn, split_part(of_turn, E'\\t', 1) || E'\\t']) and h.until > clock;
  if free_at is not null then room := 0; end if;
end
$ratchet$;

-- Writes down the first job of these lines; one that has none, or is held, loses its row. "strict_limits": those of one job at a time.
-- Where an ordered line is under another number by now, jobs may pass a head that is not due.
-- "line_rows": where their rows are, if the caller knows. "not_before": the end of a rest, or "clock" for one that goes to the back.
create or replace function $schema$.look_at_lines(ids uuid[], line_rows tid[], not_before timestamptz[], strict_limits text[], clock timestamptz)
returns void language plpgsql as $ratchet$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           ${streamOf('h.name', 'h.lane', 'h.priority')} as stream, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered, h.scheduled_at,
           case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case when h.line_order = 0 or split_part(h.turns[1], E'\\t', 1) = any (strict_limits)
                                       then h.scheduled_at else least(h.scheduled_at, h.place) end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % ${STEPS_MARK} as version, j.lane, j.priority, j.turns, j.rate_turns, j.line, j.line_order, j.scheduled_at, j.status,
                 ${positionOf('j')} as place
            from job j where j.line = l.id and ${standsInLine('j')} order by j.line, ${positionOf('j')}, j.id limit 1
        ) j where j.status = 3 and not ${heldByFailure('j')}
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, coalesce(h.served_at, least(l.served_at, clock)),
            greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)), greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
  )
  insert into line (id, stream, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered, h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$ratchet$;

-- One admission at a time, until its commit. False: the one before did not end.
create or replace function $schema$.lock_admissions() returns boolean language plpgsql set lock_timeout = '500ms' as $ratchet$
begin
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
  return true;
exception when lock_not_available then
  return false;
end
$ratchet$;
`;

/** When the first line of each of the node's jobs is worth a look, among those that `when` means. */
const firstLines = (when: string): string => `
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(priorities) as p
     cross join lateral (
       select l.due_at from line l
        where ${isOfStream('h.name')} and l.version <= h.version and ${when}
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version`;

/** The step of {@link ADMIT} that says which names may start how many jobs, by the turns that all their jobs share. */
const OPEN_NAMES = `
    with due as materialized (${firstLines('l.due_at <= clock')}
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- One more than the slots, to learn that it waits.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;`;

/** The line `l` is due, is of the open name `n`, and needs no turn that is known to have no room. */
const IS_OPEN = `${isOfStream('n.name')} and l.due_at <= clock and l.version <= n.version
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))`;

/** Among candidates `c`: claim order, but a job waits only since its line was last served. */
const FAIR_ORDER = 'c.fair_level desc, c.since, c.scheduled_at, c.id';

const CLAIM_ORDER = 'c.level desc, c.scheduled_at, c.id';

/** The step of {@link ADMIT} that chooses jobs and claims them. */
const CHOOSE = `
    with fronts as materialized (
      -- The first lines in claim order at none of whose turns all room is taken.
      select f.*, row_number() over () as rank from (
        select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(priorities) as p
         cross join lateral (
           select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, ${levelOf('l.priority', 'l.since')} as level,
                  l.ordered and split_part(l.turns[1], E'\\t', 1) = any (strict_limits) as is_strict, n.most
             from line l
            where ${IS_OPEN}
            order by l.stream, l.due_at, l.head limit case when among is null then n.most end
         ) l
         order by l.level desc, l.since, l.head limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- The usual case, in which nothing has to be reckoned: each is one job of a key at a time, and under no other limit.
      select not has_rates and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, rates[${limitOf('t.turn')}], spans[${limitOf('t.turn')}], clock) r
    ),
    needs as materialized (
      -- What each front needs, and how much room is there; null: any number. A turn that is not by key, or a rate, needs a free slot.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else numbers[t.no] - coalesce((running ->> t.turn)::int, 0) end as room,
             rates[t.no] is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\\t') as needs_slot
        from (select t.*, ${limitOf('t.turn')} as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, ${levelOf('c.priority', 'greatest(c.scheduled_at, f.served_at)')} as fair_level
          from rooms r cross join fronts f cross join lateral (
            -- Of a line in order only the head, whoever has locked it. The line's row knows it, unless this snapshot shows a change.
            select * from (
              select ${CANDIDATE}
                from job j
               where f.is_strict and ${FITS_FRONT} and not ${heldByFailure('j')} and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and ${standsInLine('h')} and ${isAmong('h')}
                              order by h.line, ${positionOf('h')}, h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- Of any other as many as there is room for, and the fewer the later its turn.
            select * from (
              select ${CANDIDATE}
                from job j
               where not f.is_strict and j.line = f.id and ${standsInLine('j')} and ${positionOf('j')} <= clock and ${FITS_FRONT}
                 and ${isAmong('j')} and not ${heldByFailure('j')}
               order by j.line, ${positionOf('j')}, j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    refused as materialized (
      -- Those that come too late at one of their turns. The first candidate never does, so that each admission gets on.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by ${FAIR_ORDER}) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, numbers[${limitOf('t')}] - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    standing as materialized (
      -- Against jobs without limits the candidates stand in claim order, and share these places in fair order. Null: no such job is due.
      select array_agg(c.level order by ${CLAIM_ORDER}) as levels, array_agg(c.scheduled_at order by ${CLAIM_ORDER}) as times,
             array_agg(c.id order by ${CLAIM_ORDER}) as ids
        from (select c.id, c.scheduled_at, ${levelOf('c.priority', 'c.scheduled_at')} as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- The slots of jobs without limits stay free for the claim that follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by ${FAIR_ORDER}) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, ${levelOf('j.priority', 'j.scheduled_at')}, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + ${READ_AHEAD}
            ) j where ${canRun('j')} and ${isAmong('j')} limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates)
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= ${MOST_PAYLOAD_BYTES})
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = j.claim_seq + 1, bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + kept_spans[${limitOf('t.turn')}] * interval '1 millisecond' + ${UNCONFIRMED}, bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where rates[${limitOf('t.turn')}] is not null
      returning 1
    ),
    looks as materialized (
      -- Lines that have a new head, and those that yielded nothing: these rest until their rate is free, or for a second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs))
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;`;

/**
 * The step of {@link ADMIT} after lines had to rest. Where many need one rate that is used up, as the users of a tenant do, they would be
 * back before the last of them rests, and nobody behind them would be seen.
 */
const SPENT_RATES = `
    select jsonb_object_agg(t.turn, true), least(next_at, min(r.free_at)) into also_spent, next_at from (
      select turn from unnest(open_names, open_versions) as n (name, version) cross join unnest(priorities) as p
       cross join lateral (
         select l.turns, l.rate_turns from line l where ${IS_OPEN} order by l.stream, l.due_at limit ${SPENT_SAMPLE}
       ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
       group by turn having count(*) > 1
    ) t cross join lateral rate_room(t.turn, rates[${limitOf('t.turn')}], spans[${limitOf('t.turn')}], clock) r
     where r.room = 0;`;

const ADMIT = `
-- A claim among waiting jobs. A function, because it must count with a snapshot that is later than its lock, and must not keep that lock
-- across a round trip. "limits" are those of the node: {"rules": [{name, concurrency, max, ms}], "uses": [{job, no, shared, shared_rate}]}.
create or replace function $schema$.admit(
  offset_ms float8, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamptz[], want integer, free integer,
  handlers text[], versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean, among uuid[],
  out bucket_status text, out jobs $schema$.job[], out large_payloads jsonb, out counted boolean, out cut_off boolean, out busy boolean,
  out clock timestamptz, out next_at timestamptz, out pending_at timestamptz
) language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
  lane_name text;
  -- Of the node's limits, as they are in force.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- Starts are also kept for the rate of the code, which may count again.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- By turn: how many jobs hold one that has room, and those without.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  also_spent jsonb;
  open_names text[];
  open_versions integer[];
  open_most integer[];
  lines uuid[];
  line_rows tid[];
  rests timestamptz[];
  limit_changed boolean;
  more_changes boolean := false;
  more boolean := false;
begin
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- As in any claim: whoever takes the bucket away waits for this one.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end
    into lane_name, bucket_status
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;

  -- The handlers of the bucket's last admission have been called by now. Their starts count from here, which is never too early.
  update limit_start s
     set bucket = null, at = least(clock, s.at + ${UNCONFIRMED}),
         keep_until = s.keep_until - ${UNCONFIRMED} + least(clock - s.at, ${UNCONFIRMED})
   where s.ctid = any (array(select u.ctid from limit_start u where u.bucket = bucket_id for update skip locked));
  if bucket_status is distinct from 'active' then return; end if;

  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  if want = 0 then
    next_at := clock;
    return;
  end if;

  -- In one snapshot: a change is either still noted, or in its line.
  select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
    from (${firstLines('true')}) l;
  if next_at is null or next_at > clock then return; end if;

  if not lock_admissions() then
    busy := true;
    next_at := clock + interval '1 second';
    return;
  end if;

  with noted as (
    delete from line_change c where c.ctid = any (array(select o.ctid from line_change o order by o.at limit ${MOST_CHANGES}))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = ${MOST_CHANGES}
    into lines, limit_changed, more_changes from noted n;
  -- After the changes were read: what they tell of is due by this time.
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';

  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock)
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, strict_limits, clock); end if;

  -- Before the heads are read: a job that is given back meanwhile is then seen as running, as the head of its line, or as both.
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object_agg(t.turn, true) filter (where t.jobs >= t.most), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, numbers[${limitOf('turn')}] as most
            from (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket) j group by 1) t;
${OPEN_NAMES}

  for round in 1 .. case when open_names is null then 0 else ${SPENT_ROUNDS} end loop
${CHOOSE}
    exit when lines is null;
    perform look_at_lines(lines, line_rows, rests, strict_limits, clock);
    exit when jobs is not null or not has_rates;
${SPENT_RATES}
    exit when also_spent is null;
    spent_rates := spent_rates || also_spent;
  end loop;
  if counted then
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until < least(clock, clock_timestamp()) order by o.keep_until limit 2 * want + 100 for update skip locked));
  end if;

  if more or more_changes then
    next_at := clock;
  else
    select least(next_at, min(l.due_at)) into next_at from (${firstLines('l.due_at > clock')}) l;
  end if;
end
$ratchet$;
`;

/** Reads the live table once for each of its three new indexes, and rewrites no job. */
export const limits: Migration = {
  version: 10,
  name: 'limits',
  oldestNode: 3,
  sql: `${TABLES}${HELPERS}${COLUMNS}${ADMIT}`,
};
