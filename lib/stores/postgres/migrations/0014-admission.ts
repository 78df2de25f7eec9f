/**
 * Defines the SQL function `admit` of migration 14, which runs an admission: a claim among the jobs that wait for
 * limits. Migration 20 replaces the function, and keeps its terms and parts. The SQL must not change once it is
 * released. See ../limits/admit.ts for the rules, and 0014-candidates.ts for the terms in the SQL.
 */
import { positionOf, standsInLine } from './0010-limits.js';
import { isResumed } from './0013-woken-jobs.js';
import { NOTE_ENDED_TRIALS, OPEN_BREAKERS, READ_BREAKERS } from './0014-breakers.js';
import {
  ASSIGN_SLOTS,
  COUNT_PERMITS,
  FIND_PENDING,
  findCandidates,
  firstKeyQueues,
  HELD_KEYS,
  heldByFailure,
  IS_OPEN,
  OPEN_NAMES,
  READ_LIMITS,
  SHARED_VARIABLES,
  streamOf,
  WOKEN_STREAM_OFFSET,
} from './0014-candidates.js';
import { ONE_PER_KEY } from './0014-one-per-key.js';
import {
  featuresOf,
  isForDebounce,
  keptSpanAt,
  PERMIT_FUNCTIONS,
  rateAt,
  rateRoomAt,
} from './0014-permit-rules.js';
import { NO_RIVALS, RANK_AGAINST_RIVALS, REGISTER, UPDATE_CONTENDER, WOULD_ADMIT } from './0014-rivals.js';
import { FAIR_ROUND_EVERY, nextClaimSeq, STEPS_MARK } from './frozen.js';

/**
 * A job counts against a rate limit from its claim, and the node later confirms when the handler really started.
 * Without that confirmation, the job counts for the rate's window plus this time.
 */
const UNCONFIRMED_START_TIME = `interval '5 seconds'`;
/**
 * The table `line_change` lists the queues of waiting jobs that have changed. One call of `admit` processes at most
 * this many of its rows.
 */
const MAX_CHANGES = 50_000;
/**
 * The maximum number of searches for jobs in one call of `admit`. After a search that claims nothing, the next search
 * skips the queues whose rate limit is used up, or whose permit was left to another bucket.
 */
const MAX_ROUNDS = 5;
/**
 * `SPENT_RATES` looks for used-up rate limits in a sample of the queues of waiting jobs. This is the number of queues
 * in the sample, for each job name, lane and priority.
 */
const SPENT_RATE_SAMPLE_SIZE = 2_000;
/** How soon a bucket that has left a permit to another bucket checks whether the permit was taken. */
const RECHECK_TIME = `interval '100 milliseconds'`;

const LOOK_AT_LINES = `
-- Stores the current first job of each given key queue in the table "line". The row of a queue is deleted if the queue
-- is empty, or is blocked by a failed or paused job.
-- line_rows: the ctids of the rows of the queues, if the caller knows them.
-- not_before: for each queue, the time until which admissions skip it. The value "clock" moves the queue to the back.
-- strict_limits: the limits whose concurrency is 1. In an ordered queue of any other limit, later jobs may overtake a
--   first job that is not due yet. The concurrency of a single key takes precedence.
create or replace function $schema$.look_at_lines(ids uuid[], line_rows tid[], not_before timestamptz[], strict_limits text[], clock timestamptz)
returns void language plpgsql as $ratchet$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           ${streamOf('h.name', 'h.lane', `h.priority + case when h.resumed_after is null then 0 else ${WOKEN_STREAM_OFFSET} end`)} as stream,
           h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered, h.scheduled_at,
           case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case when h.line_order = 0 or h.scheduled_at <= h.place or ${isForDebounce('h.turns[1]')}
                                         or coalesce((key_numbers(h.turns[1])).concurrency = 1, split_part(h.turns[1], E'\\t', 1) = any (strict_limits))
                                       then h.scheduled_at else h.place end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % ${STEPS_MARK} as version, j.lane, j.priority, j.turns, j.rate_turns, j.line, j.line_order, j.scheduled_at, j.status,
                 ${positionOf('j')} as place, case when ${isResumed('j')} then j.executions end as resumed_after
            from job j where j.line = l.id and ${standsInLine('j')} order by j.line, ${positionOf('j')}, j.id limit 1
        ) j where j.status = 3 and not ${heldByFailure('j')}
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, coalesce(h.served_at, least(l.served_at, clock)),
            greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)), greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.version, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.version, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
  )
  insert into line (id, stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered, h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$ratchet$;
`;

const permitsLeftToRivals = (sort: number): string =>
  `(select jsonb_object_agg(turn, true) from outranked where sort = ${sort})`;

/**
 * The part of `ADMIT` that chooses jobs and claims them. Most buckets do not compete with other buckets for a limit
 * (`hasRivals` is false), and get a smaller statement.
 */
const choose = (hasRivals: boolean): string => `
    with ${findCandidates('for update of j skip locked')},${hasRivals ? RANK_AGAINST_RIVALS : NO_RIVALS},${ASSIGN_SLOTS},
    claimed as (
      update job j
         set status = 1, claim_seq = ${nextClaimSeq('j.claim_seq', 'claim_base')}, bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + ${keptSpanAt('t.turn')} * interval '1 millisecond' + ${UNCONFIRMED_START_TIME}, bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where ${rateAt('t.turn')} is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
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
           least(next_at, (select min(free_at) from needs)), ${hasRivals ? `${permitsLeftToRivals(0)}, ${permitsLeftToRivals(1)}` : 'null, null'}
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;`;

/**
 * The part of `ADMIT` that finds used-up rate limits which several queues of waiting jobs share, so that the next
 * search skips all of those queues at once.
 *
 * Many queues can share one rate, for example all users of a tenant. If each call only postponed a few of these queues,
 * the first would be due again before the last was postponed. The queues behind them would never be reached.
 */
const SPENT_RATES = `
    select jsonb_object_agg(t.turn, true), least(next_at, min(r.free_at)) into also_spent, next_at from (
      select turn from unnest(open_names, open_versions) as n (name, version) cross join unnest(streams) as p
       cross join lateral (
         select l.turns, l.rate_turns from line l where ${IS_OPEN} order by l.stream, l.due_at limit ${SPENT_RATE_SAMPLE_SIZE}
       ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
       group by turn having count(*) > 1
    ) t cross join lateral ${rateRoomAt('t.turn')} r
     where r.room = 0;`;

const ADMIT = `
-- Claims jobs that wait for limits. This is a function for two reasons: permits must be counted in a snapshot that is
-- taken after the lock, and the lock must not be held across a round trip.
-- "limits" holds the limits that the node declares:
--   {"rules": [{name, concurrency, max, ms}], "uses": [{job, no, shared, shared_rate}], "hashed_keys": true,
--    "breakers": {name: scope}}
-- Nodes of schema 10 and 11 leave out "hashed_keys". Nodes without a breaker leave out "breakers".
create or replace function $schema$.admit(
  offset_ms float8, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamptz[], want integer, free integer,
  handlers text[], versions integer[], limits jsonb, boost_ms float8, suspect boolean, alone boolean, among uuid[],
  out bucket_status text, out jobs $schema$.job[], out large_payloads jsonb, out counted boolean, out cut_off boolean, out busy boolean,
  out clock timestamptz, out next_at timestamptz, out pending_at timestamptz
) language plpgsql set search_path = $schema$, pg_temp as $ratchet$
declare
${SHARED_VARIABLES}
  -- Fair rounds are chosen at random, because a counter could fall into step with the admissions of another limit.
  is_fair_round constant boolean := random() * ${FAIR_ROUND_EVERY} < 1;
  -- Migration 15 adds enter_generation. The call is made here, so that nodes of older releases also get claim numbers
  -- from the current generation of the database.
  claim_base constant bigint := enter_generation(0);
  lane_name text;
  also_spent jsonb;
  lines uuid[];
  line_rows tid[];
  rests timestamptz[];
  limit_changed boolean;
  more_changes boolean := false;
  more boolean := false;
  -- The limits that the shortcut for one job per key can handle, each followed by a tab.
  simple_prefixes text[];
  is_done boolean := false;
  own contender;
  has_due_lines boolean;
  has_rivals boolean;
  missed_offer boolean;
  -- left_turns and left_rates: the permits that the last round left to other buckets.
  -- has_left: true if any round left a permit to another bucket.
  left_turns jsonb;
  left_rates jsonb;
  has_left boolean := false;
begin
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- Share-lock the bucket like every other claim, so that a node that takes the bucket away waits for this admission.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end, ${featuresOf('b')}
    into lane_name, bucket_status, features
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;

  -- The node has called the handlers for the previous admission of this bucket by now. Those starts count against their
  -- rates from this moment, which is never earlier than the real start.
  update limit_start s
     set bucket = null, at = least(clock, s.at + ${UNCONFIRMED_START_TIME}),
         keep_until = s.keep_until - ${UNCONFIRMED_START_TIME} + least(clock - s.at, ${UNCONFIRMED_START_TIME})
   where s.ctid = any (array(select u.ctid from limit_start u where u.bucket = bucket_id for update skip locked));
  if bucket_status is distinct from 'active' then return; end if;

${FIND_PENDING}
  if want = 0 then
    next_at := clock;
    return;
  end if;

  -- Read both tables in one snapshot, so that every change is visible either in "line_change" or in "line".
  select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
    from (${firstKeyQueues('true')}) l;
  if next_at is null or next_at > clock then return; end if;

  if not lock_admissions() then
    busy := true;
    next_at := clock + interval '1 second';
    return;
  end if;

  with noted as (
    delete from line_change c where c.ctid = any (array(select o.ctid from line_change o order by o.at limit ${MAX_CHANGES}))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = ${MAX_CHANGES}
    into lines, limit_changed, more_changes from noted n;
  -- Read the clock again, so that jobs that were enqueued just before the changes were read count as due.
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';

${READ_LIMITS}
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, strict_limits, clock); end if;

  -- Count the permits before reading the first jobs of the key queues. A job that is released in between is then seen
  -- as running, as first in its queue, or as both, but is never missed.
${COUNT_PERMITS}${NOTE_ENDED_TRIALS}${READ_BREAKERS}
${OPEN_NAMES}
  has_due_lines := next_at is not null;
${HELD_KEYS}
${REGISTER}
${ONE_PER_KEY}

  for round in 1 .. case when open_names is null or is_done then 0 else ${MAX_ROUNDS} end loop
    if has_rivals then${choose(true)}
    else${choose(false)}
    end if;
    if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
    exit when jobs is not null;
    if left_turns is not null or left_rates is not null then
      -- Try another round, because queues of other keys may be behind the queues that must wait for another bucket.
      has_left := true;
      full_turns := full_turns || coalesce(left_turns, '{}');
      spent_rates := spent_rates || coalesce(left_rates, '{}');
      continue;
    end if;
    exit when lines is null or not has_rates;
${SPENT_RATES}
    exit when also_spent is null;
    spent_rates := spent_rates || also_spent;
  end loop;
  if counted then
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until < least(clock, clock_timestamp()) order by o.keep_until limit 2 * want + 100 for update skip locked));
  end if;
${UPDATE_CONTENDER}

  if has_left then next_at := least(next_at, clock + ${RECHECK_TIME}); end if;
  if more or more_changes then
    next_at := clock;
  else
    select least(next_at, min(l.due_at)) into next_at from (${firstKeyQueues('l.due_at > clock')}) l;
  end if;
end
$ratchet$;
`;

export const ADMISSION = `${PERMIT_FUNCTIONS}${OPEN_BREAKERS}${LOOK_AT_LINES}${WOULD_ADMIT}${ADMIT}`;
