/**
 * The parts of the SQL function `admit` (0014-admission.ts) that deal with rivals: buckets that share a limit, but can
 * run different jobs. If a rival has a more urgent or older job, a bucket leaves the permit to that rival, which is
 * called an offer. An offer expires quickly, so that a full or dead node cannot block the other nodes. The SQL must not
 * change once it is released.
 */
import { READ_BREAKERS } from './0014-breakers.js';
import {
  ASSIGN_SLOTS,
  canRun,
  COUNT_PERMITS,
  FAIR_ORDER,
  FIND_PENDING,
  findCandidates,
  firstKeyQueues,
  HELD_KEYS,
  OPEN_NAMES,
  READ_LIMITS,
  FREE_PERMITS,
  SHARED_VARIABLES,
} from './0014-candidates.js';
import { knowsFeaturesOf } from './0014-permit-rules.js';
import { columnsOf } from './frozen.js';

/**
 * When buckets compete for a limit, their next jobs are ranked to decide which bucket gets a permit. Buckets that can
 * run the same jobs form a group, and at most this many jobs are ranked for each group.
 */
const MAX_RIVAL_JOBS = 1_000;
/**
 * How long a permit is left to a competing bucket. A node polls once a second while its jobs wait for permits, so this
 * is long enough even without a wakeup.
 */
const OFFER_TIME = `interval '1250 milliseconds'`;
/**
 * How long a bucket keeps its slots free for jobs with limits, after it was too busy to take a permit that another
 * bucket had left for it.
 */
const RESERVE_TIME = `interval '1 second'`;

/**
 * Selects the competing buckets (rows `c` of `contender`). These buckets share a limit with this bucket, can run
 * different jobs, and are currently claiming.
 */
export const ACTIVE_RIVALS = `
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket`;

/** The columns that are needed to rank a candidate against the candidates of other buckets. */
const rankedColumns = (c: string): string =>
  columnsOf(c, 'id, priority, scheduled_at, since, fair_at, fair_level, goes_first, turns, rate_turns');

/**
 * CTEs that find the jobs (`outranked`) which this bucket must not claim, because better-ranked jobs of other buckets
 * get the permits that they need. All buckets use the same ranking, so two buckets never leave a permit to each other.
 */
export const RANK_AGAINST_RIVALS = `
    rivals as materialized (
      select r.kind, would_admit(c, least(r.slots, ${MAX_RIVAL_JOBS})::int, clock, is_fair_round, more_changes) as jobs
        from (select c.kind, (array_agg(c.bucket))[1] as bucket, sum(c.slots) as slots from (${ACTIVE_RIVALS}) c
               where c.slots > 0 and coalesce(c.offered_at > clock - ${OFFER_TIME}, true)
                 and c.declared_names && array(select distinct split_part(unnest(c.turns), E'\\t', 1) from candidates c)
               group by c.kind) r
        join contender c on c.bucket = r.bucket
    ),
    contest as materialized (
      -- A woken job goes before all other jobs of its priority, including the jobs of other buckets.
      select c.kind, c.id, c.turns, c.rate_turns, c.since, c.scheduled_at,
             case when c.goes_first then max(c.fair_level) over same else c.fair_level end as fair_level,
             case when c.goes_first then min(c.fair_at) over same - interval '1 microsecond' else c.fair_at end as fair_at
        from (
          select null::bigint as kind, ${rankedColumns('c')} from candidates c where c.id not in (select id from crowded)
          union all
          (select distinct on (j.id) r.kind, ${rankedColumns('j')}
             from rivals r cross join lateral jsonb_to_recordset(r.jobs) as j (
               id uuid, priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
               goes_first boolean, turns text[], rate_turns text[], name text, version int, lane text)
            -- Ignore jobs that this bucket can run itself. There is no reason to leave a permit for such a job.
            where (j.lane = lane_name and j.priority = any (priorities) and ${canRun('j')} and ${knowsFeaturesOf('j')}) is not true order by j.id, r.kind)
        ) c window same as (partition by c.priority)
    ),
    ranks as materialized (
      select c.kind, c.id, t.sort, t.turn, row_number() over (partition by t.sort, t.turn collate "C" order by ${FAIR_ORDER}) <= t.room as wins
        from contest c cross join lateral (${FREE_PERMITS}) t where t.room is not null
    ),
    outranked as materialized (select id, sort, turn from ranks where kind is null and not wins),
    refused as materialized (select id from crowded union all select id from outranked),
    offered as (
      update contender c set offered_at = clock
       where c.bucket = any (array(
         select c.bucket from (${ACTIVE_RIVALS}) c where c.slots > 0 and c.offered_at is null
            and c.kind in (select r.kind from ranks r where r.wins and (r.sort, r.turn) in (select sort, turn from outranked))))
    ),
    retired as (
      -- A bucket with no key queue does not compete for permits. The bucket registers again when it finds a due queue.
      delete from contender c where c.bucket = any (array(
        select c.bucket from (${ACTIVE_RIVALS}) c where c.kind in (select kind from rivals r where r.jobs is null)))
    )`;

export const NO_RIVALS = `
    refused as not materialized (select id from crowded)`;

export const WOULD_ADMIT = `
-- Returns the jobs that the bucket "rival" would claim now with "want" free slots, under the limits that it declares.
-- Returns null if that bucket has no key queue at all.
create or replace function $schema$.would_admit(rival $schema$.contender, want integer, clock timestamptz, is_fair_round boolean, more_changes boolean)
returns jsonb language plpgsql stable as $ratchet$
declare
  lane_name constant text := rival.lane;
  priorities constant smallint[] := rival.ranks;
  handlers constant text[] := rival.job_names;
  versions constant integer[] := rival.job_versions;
  limits constant jsonb := rival.declared;
  boost_ms constant float8 := rival.aging_ms;
  free constant integer := want;
  floors constant timestamptz[] := '{}';
  suspect constant boolean := true;
  alone constant boolean := false;
  among constant uuid[] := null;${SHARED_VARIABLES}
  next_at timestamptz;
  pending_at timestamptz;
begin
  features := rival.features;
  select min(l.due_at) into next_at from (${firstKeyQueues('true')}) l;
  if next_at is null then return null; end if;
  if next_at > clock then return '[]'; end if;
${READ_LIMITS}${COUNT_PERMITS}${READ_BREAKERS}${OPEN_NAMES}
  if open_names is null then return '[]'; end if;
${HELD_KEYS}${FIND_PENDING}
  return (
    with ${findCandidates('')},${NO_RIVALS},${ASSIGN_SLOTS}
    select coalesce(jsonb_agg(c), '[]') from (
      select ${rankedColumns('c')}, c.name, c.version, lane_name as lane from candidates c
       where c.place = any ((select places from taken)::tid[])) c);
end
$ratchet$;
`;

/**
 * The part of `admit` that reads or inserts the bucket's row in `contender`. A node of the test kit has a grace period
 * of 0 and gets no row, because such a node does not poll for permits that other buckets have left for it.
 */
export const REGISTER = `
  select c.* into own from contender c where c.bucket = bucket_id;
  if not found and has_due_lines and limit_names is not null
     and (select n.grace_ms > 0 from bucket b join node n on n.id = b.node_id where b.id = bucket_id) then
    delete from contender c where c.bucket = any (array(
      select o.bucket from contender o where (select true from bucket b where b.id = o.bucket) is null order by o.bucket));
    insert into contender as c (bucket, kind, lane, ranks, job_names, job_versions, declared, declared_names, features, aging_ms, slots)
    values (bucket_id, hashtextextended(row(lane_name, priorities, handlers, versions, limits, features, boost_ms)::text, 0),
            lane_name, priorities, handlers, versions, limits, limit_names, features, boost_ms, 0)
    returning c.* into own;
  end if;
  has_rivals := own.bucket is not null and (select true from (${ACTIVE_RIVALS}) c limit 1) is true;`;

/**
 * The part of `admit` that updates the bucket's row in `contender`, so that competing buckets see its current state. If
 * no bucket competes, the row is rarely written.
 */
export const UPDATE_CONTENDER = `
  if has_rivals or own.slots = 0 or own.offered_at is not null then
    missed_offer := coalesce(own.offered_at <= clock - ${OFFER_TIME}, false);
    -- A bucket that claims ahead has fast handlers and will soon have a free slot, so it reports at least one slot.
    own.slots := greatest(free - (select count(j.begun_at) from unnest(jobs) j), (want > greatest(free, cardinality(jobs)))::int);
    -- An offer that the bucket does not take expires, even if the bucket keeps running admissions.
    if jobs is not null or missed_offer or not (more or has_left) then own.offered_at := null; end if;
    -- Reserve the slots after a missed offer. Otherwise a bucket that fills every slot with less urgent jobs would
    -- never have a free slot and a permit at the same time.
    if jobs is not null or more or not has_due_lines then own.reserved_until := null;
    elsif missed_offer then own.reserved_until := clock + ${RESERVE_TIME};
    end if;
    if pending_at <= clock and own.reserved_until > clock then pending_at := own.reserved_until; end if;
    update contender c set slots = own.slots, offered_at = own.offered_at, reserved_until = own.reserved_until
     where c.bucket = bucket_id and (c.slots, c.offered_at, c.reserved_until) is distinct from (own.slots, own.offered_at, own.reserved_until);
  end if;`;
