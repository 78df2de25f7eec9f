/**
 * The read-only parts of an admission (a claim among jobs with limits), which find the jobs that a bucket could start
 * now. The SQL functions `admit` (0014-admission.ts) and `would_admit` (0014-rivals.ts) are built from these parts, and
 * declare the variables that the parts use. The SQL must not change once it is released.
 *
 * Terms in the SQL:
 * - `turn`: a permit, written as a limit's name, a tab and a key. `room` is the number of free permits.
 * - `line`: a key queue, which holds jobs that wait for the same permits. `head` is the first job of that queue.
 * - `stream`: the key queues of one job name, lane and priority. `fronts` are the queues that the admission takes jobs
 *   from.
 */
import { holdsLine, positionOf, standsInLine } from './0010-limits.js';
import { isResumed } from './0013-woken-jobs.js';
import { concurrencyAt, knowsFeaturesOf, limitOf, rateAt, rateRoomAt } from './0014-permit-rules.js';
import {
  HASHED_KEYS_MARK,
  isInHashedRange,
  LOOP_EXECUTIONS,
  MAX_BOOSTS,
  MAX_STEPS_VERSION,
  STEPS_MARK,
} from './frozen.js';

/**
 * Selects the limit permits (as rows `k`) of handlers that are still running after a timeout or cancel. A permit counts
 * only while the bucket that claimed the job is in use, so the permits of a dead node become free.
 */
export const keptPermits = (now: string, schemaPrefix = ''): string => `
  select k.* from ${schemaPrefix}kept_permit k
   where k.until > ${now} and (select b.status in ('active', 'completing') from ${schemaPrefix}bucket b where b.id = k.bucket)
   order by k.job_id`;

/** The number of extra pending jobs to scan, because some jobs may have no handler on this node. */
const READ_AHEAD = 300;
export const MAX_PAYLOAD_BYTES = 8_000_000;

/** SQL for the estimated size of the payload that job `j` has in `job_payload`. */
export const payloadBytes = (j: string): string => `coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = ${j}.id), 0)`;

/** SQL for a job's effective priority, which rises while the job waits. The formula must match `claimOrder`. */
export const levelOf = (priority: string, dueAt: string): string =>
  `${priority} + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - ${dueAt}) * 1000 / boost_ms), ${MAX_BOOSTS})::int end`;

/**
 * Queues of jobs that wait for a limit are indexed by job name, lane and priority. If a queue's first job is resuming,
 * for example after a sleep, this offset is added to the priority in the index. Such queues then have their own index
 * range, so a claim finds them however long the backlog is.
 */
export const WOKEN_STREAM_OFFSET = 5;

export const streamOf = (name: string, lane: string, number: string): string =>
  `hashtextextended(${name} || E'\\t' || ${lane} collate "C", ${number})`;

/**
 * SQL condition: the queue of waiting jobs `l` has this job name, the bucket's lane and the priority `p`. `p` includes
 * `WOKEN_STREAM_OFFSET` for a queue whose first job is resuming, for example after a sleep.
 */
const isOfStream = (name: string): string =>
  `l.stream = ${streamOf(name, 'lane_name', 'p')} and l.name = ${name} and l.lane = lane_name and l.priority = p % ${WOKEN_STREAM_OFFSET}`;

export const heldByFailure = (j: string): string =>
  `(${j}.line_order = 2 and exists (select from dead_letter d where d.line = ${j}.line and ${holdsLine('d')}))`;

/**
 * SQL condition: a handler of version `known` can run a job of version `stored`. If the job's version includes
 * `HASHED_KEYS_MARK` and the node does not support that marker, the job counts as too new.
 */
const fitsVersion = (stored: string, known: string): string =>
  `case when knows_hashed_keys and ${isInHashedRange(stored)} and ${known} <= ${MAX_STEPS_VERSION}
        then ${stored} - ${HASHED_KEYS_MARK} else ${stored} % ${STEPS_MARK} end <= ${known}`;

export const canRun = (j: string): string =>
  fitsVersion(`${j}.version`, `versions[array_position(handlers, ${j}.name)]`);

const isAmong = (j: string): string =>
  `(among is null or ${j}.id = any (among) or ${j}.parent_id = any (among))`;

/**
 * SQL condition: job `j` is waiting and due, and this bucket can run it. The job must also have the same limits and
 * keys as the jobs in the queue `f`.
 */
const FITS_FRONT = `j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and ${canRun('j')}
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns`;

const CANDIDATE = `j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, ${isResumed('j')} as is_resumed`;

/**
 * Selects, for each of the node's handlers, the earliest time at which the jobs that wait for a limit must be checked
 * again. Those jobs are kept in queues, and only queues that match the SQL condition `when` count.
 */
export const firstKeyQueues = (when: string): string => `
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where ${isOfStream('h.name')} and ${fitsVersion('l.version', 'h.version')} and ${knowsFeaturesOf('l')} and ${when}
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version`;

/**
 * The part of the SQL function `admit` that computes, for each job name, how many jobs may start. It counts only the
 * permits that all jobs of that name share, not the permits of single keys.
 */
export const OPEN_NAMES = `
    with due as materialized (${firstKeyQueues('l.due_at <= clock')}
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared or (breakers ? limit_names[u.no]) is true as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;`;

/**
 * The part of the SQL function `admit` that blocks keys that are on hold, for limits with a concurrency per key but one
 * shared rate. Holds are normally applied by the function `rate_room`, which never sees the keys of such a limit. So a
 * key on hold is treated as if its concurrency were used up.
 */
export const HELD_KEYS = `
  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\\t' and h.turn < n.name || E'\\n' and h.until > clock offset 0) h;
  end if;`;

/**
 * SQL condition: the queue of waiting jobs `l` is due, and needs no permit that is known to be used up. The queue must
 * also belong to `n`, one of the job names that may start now, and must not be reserved for other nodes.
 */
export const IS_OPEN = `${isOfStream('n.name')} and l.due_at <= clock and ${fitsVersion('l.version', 'n.version')} and ${knowsFeaturesOf('l')}
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))`;

/**
 * Sorts the candidate jobs `c` so that all keys of a limit get a fair share. This is the usual claim order, except that
 * a job's waiting time restarts whenever another job from the queue of its key starts.
 */
export const FAIR_ORDER = 'c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id';

const CLAIM_ORDER = 'c.level desc, c.scheduled_at, c.id';

/**
 * SQL condition: the queue `l` goes before the other queues, because its first job is resuming, for example after a
 * sleep or a signal.
 *
 * This advantage could starve other jobs in two cases: a job sleeps or waits in a loop, or a key has more resuming jobs
 * than its last claim took. In both cases, the queue loses its advantage whenever `is_fair_round` is true.
 */
const GOES_FIRST = `l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= ${LOOP_EXECUTIONS} or (not l.ordered and l.since = l.served_at)))`;

/**
 * SQL for the time that sorts the candidate job `c` ahead of the backlog if it is resuming, for example after a sleep.
 * The time comes from the job's queue `f`. Null if the job does not go ahead.
 */
const FIRST_AT = 'case when c.is_resumed then f.first_at end';
const FAIR_AT = `coalesce(${FIRST_AT}, greatest(c.scheduled_at, f.served_at))`;

/**
 * Selects a row `(sort, turn, room)` for each permit that the candidate `c` needs. `sort` is 0 for a concurrency limit,
 * 1 for a rate limit, and 3 for the trial of an open breaker. `room` is the number of free permits, or null if unlimited.
 */
export const FREE_PERMITS = `select 0 as sort, t as turn, ${concurrencyAt('t')} - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers`;

/**
 * The clauses from FROM onward that select the first job `j` of the strictly ordered queue `f`. They select nothing if
 * that job is locked. The column `head_row` points to the first job, unless the queue has unprocessed changes.
 */
export const strictHead = (lock: string): string => `
                from job j
               where f.is_strict and ${FITS_FRONT} and not ${heldByFailure('j')} and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and ${standsInLine('h')} and ${isAmong('h')}
                              order by h.line, ${positionOf('h')}, h.id limit 1) end
                 ${lock}`;

/**
 * Returns the CTEs that find the jobs which a bucket could start (`candidates`). The last CTE, `crowded`, lists the
 * candidates for which no permit is left.
 *
 * @param lock - A locking clause for the candidates' rows `j`, or an empty string.
 */
export const findCandidates = (lock: string): string => `
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and ${concurrencyAt('l.turns[1]')} is not distinct from 1 as is_strict, n.most, ${GOES_FIRST} as goes_first
           from line l
          where ${IS_OPEN}
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by ${levelOf('l.priority', 'coalesce(l.first_at, l.since)')} desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral ${rateRoomAt('t.turn')} r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else ${concurrencyAt('t.turn', 't.no')} - coalesce((running ->> t.turn)::int, 0) end as room,
             ${rateAt('t.rate_turn', 't.no')} is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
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
               greatest(c.scheduled_at, f.served_at) as since, ${FAIR_AT} as fair_at, ${levelOf('c.priority', FAIR_AT)} as fair_level,
               least(c.scheduled_at, ${FIRST_AT}) as claim_at, ${FIRST_AT} is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select ${CANDIDATE} ${strictHead(lock)}) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select ${CANDIDATE}
                from job j
               where not f.is_strict and j.line = f.id and ${standsInLine('j')} and ${positionOf('j')} <= clock and ${FITS_FRONT}
                 and ${isAmong('j')} and not ${heldByFailure('j')}
               order by j.line, ${positionOf('j')}, j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 ${lock}) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by ${FAIR_ORDER}) as nth
          from candidates c cross join lateral (
            ${FREE_PERMITS}
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    )`;

/**
 * CTEs that assign slots to the candidates that are not in the CTE `refused`. The last CTE, `taken`, lists the jobs to
 * claim.
 */
export const ASSIGN_SLOTS = `
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by ${CLAIM_ORDER}) as levels, array_agg(c.scheduled_at order by ${CLAIM_ORDER}) as times,
             array_agg(c.id order by ${CLAIM_ORDER}) as ids
        from (select c.id, c.claim_at as scheduled_at, ${levelOf('c.priority', 'c.claim_at')} as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then ${payloadBytes('c')} else 0 end as bytes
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
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= ${MAX_PAYLOAD_BYTES})
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    )`;

/** Declares the PL/pgSQL variables that both `admit` and `would_admit` use. */
export const SHARED_VARIABLES = `
  knows_hashed_keys constant boolean := limits ? 'hashed_keys';
  streams constant integer[] := array(select p + woken from unnest(priorities) as p, unnest(array[0, ${WOKEN_STREAM_OFFSET}]) as woken);
  -- These arrays have one entry for each limit that the node declares. Overrides made at run time are already applied.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- How long starts are kept. This also covers the window declared in code, which applies again when an override ends.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- True if a key of one of these limits has its own numbers.
  has_key_numbers boolean := false;
  features text[];
  breakers constant jsonb := limits -> 'breakers';
  has_open_breakers boolean := false;
  trial record;
  -- Both are keyed by permit. "running" counts the holders where permits are still free, and "full_turns" lists the
  -- permits that are used up.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  open_names text[];
  open_versions integer[];
  open_most integer[];`;

export const FIND_PENDING = `
  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;`;

/** SQL that is true if a key of the limit has a row `k` in `limit_key` that meets the condition, and null otherwise. */
const anyKeyOf = (name: string, condition: string): string =>
  `(select true from limit_key k where k.turn > ${name} || E'\\t' and k.turn < ${name} || E'\\n' and ${condition} order by k.turn limit 1)`;

export const READ_LIMITS = `
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock), bool_or(n.has_key_numbers) is true
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates, has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if has_key_numbers then
    select coalesce(bool_or(${anyKeyOf('n.name', 'true')}), false), has_rates or bool_or(${anyKeyOf('n.name', 'k.rate_max is not null')}) is true
      into has_key_numbers, has_rates from unnest(limit_names) as n (name);
  end if;`;

/** Selects one row `(turn)` for each permit that a running job or handler holds. */
export const PERMITS_IN_USE = `
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (${keptPermits('clock')}) k`;

export const COUNT_PERMITS = `
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, ${concurrencyAt('turn')} as most
            from (${PERMITS_IN_USE}) j group by 1 offset 0) t;`;
