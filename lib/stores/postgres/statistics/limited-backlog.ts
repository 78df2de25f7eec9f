/**
 * Finds the jobs with limits that could start now, for backlog.ts. Jobs that wait for the same limit keys form a key
 * queue (`line` in the SQL), and this file reads the first jobs of a bounded number of these queues. It must never read
 * the table `line`, because only workers update that table, and the backlog matters most when no worker is running.
 *
 * The queues of the oldest jobs in each lane and priority are read first, so a small lane is counted exactly. If there
 * are more jobs, further queues are read in id order. The ids are hashes, so the first ids are a fair sample.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { DeclaredLimit } from '../../../store/limits/limit-store.js';
import { type ReadyJobs, startableJobs } from '../../../store/limits/startable-jobs.js';
import {
  blockerOf,
  breakerScopeOf,
  concurrencyOf,
  hasCostRule,
  heldUntil,
  holdPermitOf,
  limitOfPermit,
  ofKey,
  openBreakerOf,
  rateMaxOf,
  rateMsOf,
  permitHolders,
} from '../sql/limit-facts.js';
import { costsToPay } from '../sql/stored-extras.js';
import { isForDebounce, positionOf, isInKeyQueue } from '../sql/permit-sql.js';
import { askedAt } from '../query/live-status.js';
import type { RunQuery, PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';
import { WAITING, QUEUE_ORDER, STATUS } from '../sql/job-codes.js';

/**
 * How many of the oldest jobs to read in total. This number is divided among all pairs of lane and priority. Each pair
 * gets at least `SMALL_LANE_JOBS`, as long as the total stays within `MAX_OLDEST_JOBS`.
 */
const OLDEST_JOBS = 2_000;
const SMALL_LANE_JOBS = 500;
const MAX_OLDEST_JOBS = 20_000;
const MAX_SAMPLED_KEY_QUEUES = 5_000;
/**
 * Jobs that wait for the same limit keys form a queue. This is the total number of jobs to read from the queues that
 * may run several jobs at once. The number is divided evenly among those queues.
 */
const JOBS_IN_KEY_QUEUES = 20_000;

/** A lane and priority, with its number of jobs that have limits and have reached their due time. */
export interface LimitedStream {
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly limited: number;
}

/** A group of jobs with the same name, lane and priority that only need a free slot to start. */
export interface StartableJobs extends ReadyJobs {
  readonly lane: string;
  readonly name: string;
  /** The id of the oldest job in the group. */
  readonly exampleId: string;
}

export interface StartableInStream {
  readonly count: number;
  readonly estimated: boolean;
  /** The groups of startable jobs, oldest first. */
  readonly groups: readonly StartableJobs[];
}

/**
 * A group of jobs from the front of one key queue (the jobs that wait for the same limit keys). The jobs of a group
 * have the same name, lane, priority and permits.
 */
interface KeyQueueFront extends Omit<StartableJobs, 'count'> {
  readonly line: string;
  /** The number of jobs in the group that have reached their due time. */
  readonly seen: number;
  /**
   * The number of due jobs that are not blocked by an earlier job with the same key, a paused limit, or a temporary
   * hold on the limit.
   */
  readonly ready: number;
  /** True if the jobs with this limit key run in strict order, so only the first job may start. */
  readonly isStrict: boolean;
  /** True if more jobs may be waiting for this limit key than the query has read. */
  readonly isCut: boolean;
  /**
   * True if these jobs were found in a sample of all limit keys. False if they were found through the keys of the
   * oldest jobs.
   */
  readonly isSampled: boolean;
}

interface Facts {
  readonly fronts: readonly KeyQueueFront[];
  /** The number of free permits for each permit id, or null if unlimited. */
  readonly free: Readonly<Record<string, number | null>>;
  /**
   * Jobs that wait for the same limit keys form a queue, and the queues are sampled in id order. This is the id of the
   * last sampled queue, or null if the sample covers all queues.
   */
  readonly lastLine: string | null;
}

const NOW = askedAt('$1');
const ruleOf = (permit: string, field: string, type = 'int'): string =>
  `((select by_name from rules) -> ${limitOfPermit(permit)} ->> '${field}')::${type}`;

/**
 * Reads the first jobs that wait for each combination of limit keys, and the number of free permits. A permit id starts
 * with `c` for a concurrency limit and with `r` for a rate limit. All jobs of a group are taken to cost as much as the first.
 * The statement never joins two large CTEs, because
 * some connections only allow nested loops.
 *
 * - `$1`: the clock offset.
 * - `$2`: the lanes and priorities, as JSON.
 * - `$3`: the number of jobs to read for each lane and priority.
 * - `$4`: whether any lane and priority has more jobs than `$3`.
 * - `$5`: the settings to use for limits that no worker has registered.
 */
const selectFronts: MakeStatement = (schema) => {
  const nextKeyQueue = (which: string): string => `
    select j.line, j.line_order, j.turns[1] as turn from ${schema}.job j where ${isInKeyQueue('j')} and ${which}
     order by j.line, ${positionOf('j')}, j.id limit 1`;
  const ownNumber = (permit: string, column: Parameters<typeof ofKey>[2]): string =>
    `case when ${ruleOf(permit, 'hasKeyNumbers', 'boolean')} then ${ofKey(schema, permit, column)} end`;
  const concurrency = (permit: string): string =>
    `coalesce(${ownNumber(permit, 'concurrency')}, ${ruleOf(permit, 'concurrency')}, case when ${isForDebounce(permit)} then 1 end)`;
  const scope = ruleOf('t.turn', 'breaker', 'text');
  const isStopped = `exists (
    select from unnest(q.turns, q.rate_turns) as t (turn, rate_turn)
     where ${ruleOf('t.turn', 'paused', 'boolean')}
        or ((select has_holds from rules) and ${heldUntil(schema, holdPermitOf('t.turn', 't.rate_turn'), NOW)} is not null)
        or (${scope} is not null and (select "trialId" from (${openBreakerOf(schema, scope, ['t.turn', 'coalesce(t.rate_turn, t.turn)'], NOW)}) o) is not null))`;
  return {
    text: `
with recursive rules as materialized (
  select $5::jsonb || coalesce(jsonb_object_agg(r.name, jsonb_build_object(
           'concurrency', ${concurrencyOf('r')}, 'max', ${rateMaxOf('r')}, 'ms', ${rateMsOf('r')}, 'paused', r.paused_at is not null,
           'hasKeyNumbers', r.has_key_numbers, 'breaker', ${breakerScopeOf('r')}, 'hasCost', ${hasCostRule('r')})), '{}') as by_name,
         exists (select from ${schema}.limit_hold h where h.until > ${NOW}) as has_holds
    from ${schema}.limit_rule r
),
sample as (
  select f.*, 1 as hops from (${nextKeyQueue('$4::boolean')}) f
  union all
  select n.*, s.hops + 1 from sample s cross join lateral (${nextKeyQueue('j.line > s.line')}) n where s.hops < ${MAX_SAMPLED_KEY_QUEUES}
),
lines as materialized (
  -- An ordered job whose limit nobody has declared was enqueued under a limit of 1.
  select line, sum(old) as oldest_jobs, max(line_order) = ${QUEUE_ORDER.held} as may_be_blocked,
         bool_or(line_order > ${QUEUE_ORDER.none} and coalesce(${concurrency('u.turn')}, 1) = 1) as is_strict
    from (select j.*, 1 as old from json_to_recordset($2::json) as s (lane text, priority smallint) cross join lateral (
            select j.line, j.line_order, j.turns[1] as turn from ${schema}.job j
             where ${WAITING} and j.lane = s.lane and j.priority = s.priority and j.scheduled_at <= ${NOW}
             order by j.lane, j.priority, j.scheduled_at, j.id limit $3::int) j
          union all
          select line, line_order, turn, 0 from sample) u
   group by line
),
reach as materialized (
  select l.*, case when l.is_strict then 1 else greatest(l.oldest_jobs, (select ${JOBS_IN_KEY_QUEUES} / greatest(count(*), 1) from lines where not is_strict), 1) end + 1 as max_jobs,
         case when l.may_be_blocked then ${blockerOf(schema, 'l.line')} is not null else false end as is_blocked
    from lines l
),
fronts as materialized (
  select l.line, l.is_strict, l.oldest_jobs = 0 as is_sampled, q.*,
         case when l.is_blocked or ${isStopped} then 0 when l.is_strict then q.has_head::int else q.seen end as ready
    from reach l cross join lateral (
      select q.name, q.lane, q.priority, q.turns, coalesce(q.rate_turns, q.turns) as rate_turns, count(*) as seen, bool_or(q.no = 1) as has_head,
             max(q.jobs) = l.max_jobs as is_cut, (array_agg(q.id order by q.no))[1] as example_id,
             (array_agg(q.costs order by q.no))[1] as costs,
             case when l.is_strict then (array_agg(q.scheduled_at order by q.no))[1] else min(q.scheduled_at) end as due_at
        from (select q.*, row_number() over () as no, count(*) over () as jobs from (
                select j.id, j.name, j.lane, j.priority, j.status, j.scheduled_at, j.turns, j.rate_turns, ${costsToPay(schema, 'j')} as costs from ${schema}.job j
                 where j.line = l.line and ${isInKeyQueue('j')} and ${positionOf('j')} <= ${NOW}
                 order by j.line, ${positionOf('j')}, j.id limit l.max_jobs) q) q
       where q.status = ${STATUS.waiting} and q.scheduled_at <= ${NOW} group by 1, 2, 3, 4, 5) q
),
free (permit, jobs) as (
  select 'c' || turn, ${concurrency('t.turn')} - sum(taken)
    from (select unnest(turns) collate "C" as turn, 0 as taken from fronts where ready > 0
          union all select unnest(j.turns), 1 from (${permitHolders(schema, NOW)}) j) t
   group by turn having min(taken) = 0
  union all
  select 'r' || turn, case when ${ruleOf('turn', 'hasCost', 'boolean')} then (
                             select case when b.room < (${schema}.current_waiter(turn, max, ${NOW})).cost then 0 else greatest(b.room, 0) end
                               from (select max - ${schema}.used_cost(turn, ms, ${NOW}) as room offset 0) b)
                           when (select true from ${schema}.limit_start s where s.turn = t.turn order by s.turn, s.last_no limit 1)
                           then (select room from ${schema}.rate_room(turn, max, ms, ${NOW})) else max end
    from (select turn, coalesce(${ownNumber('t.turn', 'rate_max')}, ${ruleOf('turn', 'max')}) as max,
                 coalesce(${ownNumber('t.turn', 'rate_ms')}, ${ruleOf('turn', 'ms', 'float8')}) as ms
            from (select distinct unnest(rate_turns) collate "C" as turn from fronts where ready > 0) t offset 0) t
   where max is not null
)
select json_build_object(
  'fronts', (select coalesce(json_agg(f), '[]') from (
    select line, name, lane, priority, seen, ready, example_id as "exampleId", is_strict as "isStrict", is_cut as "isCut", is_sampled as "isSampled",
           round(extract(epoch from ${NOW} - due_at) * 1000) as "dueMs",
           lane = any (array(select name from ${schema}.lane where paused_at is not null)) as "isLanePaused",
           array(select 'c' || t from unnest(turns) t union all select 'r' || t from unnest(rate_turns) t) as permits,
           (select coalesce(json_object_agg('r' || t, coalesce(costs -> ${limitOfPermit('t')}, '0')), '{}') from unnest(rate_turns) t
             where ${ruleOf('t', 'hasCost', 'boolean')}) as costs
      from fronts) f),
  'free', (select coalesce(json_object_agg(permit, jobs), '{}') from free),
  'lastLine', (select line from sample where hops = ${MAX_SAMPLED_KEY_QUEUES}))::text as facts`,
  };
};

/**
 * Finds the jobs with limits that only need a free slot. Sends no query if no job with limits is due.
 *
 * @param declared - Returns the limits that this process's handlers declare. These apply to limits that no worker has
 * registered yet.
 * @returns One entry for each of `streams`, in the same order.
 */
export async function findStartable(
  ask: RunQuery,
  session: PostgresSession,
  streams: readonly LimitedStream[],
  declared: () => readonly DeclaredLimit[],
): Promise<StartableInStream[]> {
  const asked = streams.filter(({ limited }) => limited > 0);
  if (asked.length === 0) return streams.map(() => ({ count: 0, estimated: false, groups: [] }));

  const smallLaneJobs = Math.min(SMALL_LANE_JOBS, MAX_OLDEST_JOBS / asked.length);
  const oldestJobs = Math.ceil(Math.max(OLDEST_JOBS / asked.length, smallLaneJobs));
  const rules = declared().map(({ name, concurrency, rateLimit, hasCost }): [string, object] => [
    name,
    { concurrency, max: rateLimit?.max, ms: rateLimit?.durationMs, hasCost },
  ]);
  const [row] = await ask(session.statement(selectFronts), [
    session.offsetMs,
    jsonText(asked.map(({ lane, priority }) => ({ lane, priority }))),
    oldestJobs,
    asked.some(({ limited }) => limited > oldestJobs),
    jsonText(Object.fromEntries(rules)),
  ]);
  return estimateStartable(JSON.parse(row?.['facts'] as string) as Facts, streams, oldestJobs);
}

function estimateStartable(
  facts: Facts,
  streams: readonly LimitedStream[],
  oldestJobs: number,
): StartableInStream[] {
  const sampleWeight =
    facts.lastLine === null ? 1 : 2 ** 32 / (Number.parseInt(facts.lastLine.slice(0, 8), 16) + 1);
  const weightOf = ({ isSampled }: KeyQueueFront): number => (isSampled ? sampleWeight : 1);
  const frontsByStream = Map.groupBy(facts.fronts, streamOf);

  const ready = streams.flatMap((stream) => {
    const fronts = frontsByStream.get(streamOf(stream)) ?? [];
    // Some limit keys have more waiting jobs than were read. Assume that the unread jobs are spread evenly over those
    // keys.
    const unread = stream.limited - sum(fronts, (front) => front.seen * weightOf(front));
    const unreadPerQueue = Math.max(0, unread) / sum(fronts, (front) => (front.isCut ? weightOf(front) : 0));
    return fronts
      .filter((front) => front.ready > 0)
      .map((front) => ({
        ...front,
        count: (front.ready + (front.isCut && !front.isStrict ? unreadPerQueue : 0)) * weightOf(front),
      }));
  });
  const startable = Map.groupBy(startableJobs(ready, freePermits(facts, weightOf)), streamOf);

  return streams.map((stream) => {
    const fronts = frontsByStream.get(streamOf(stream)) ?? [];
    const groups = startable.get(streamOf(stream)) ?? [];
    const isSampled = sampleWeight > 1 && stream.limited > oldestJobs;
    // If every sampled job can start, count all jobs as startable. Otherwise the sampling error would show up as jobs
    // that a limit holds back.
    const isAllFree =
      isSampled &&
      groups.length > 0 &&
      groups.length === fronts.length &&
      groups.every((group) => !group.isCut && group.count >= group.seen * weightOf(group));
    return {
      count: isAllFree
        ? stream.limited
        : Math.min(stream.limited, Math.round(sum(groups, ({ count }) => count))),
      estimated: isSampled || groups.some((group) => group.count > group.ready),
      groups,
    };
  });
}

/**
 * Returns the number of free permits, scaled up for the sample. Each sampled limit key represents many keys that were
 * not read, and `weightOf` says how many. The free permits of a key are multiplied by that weight, unless several
 * queues of waiting jobs share the key.
 */
function freePermits(
  { fronts, free }: Facts,
  weightOf: (front: KeyQueueFront) => number,
): Map<string, number> {
  const users = new Map<string, KeyQueueFront | 'several'>();
  for (const front of fronts) {
    for (const permit of front.permits) {
      const user = users.get(permit) ?? front;
      const hasKey = !permit.endsWith('\t');
      users.set(permit, hasKey && user !== 'several' && user.line === front.line ? user : 'several');
    }
  }
  return new Map(
    [...users].map(([permit, user]) => [
      permit,
      (free[permit] ?? Infinity) * (user === 'several' ? 1 : weightOf(user)),
    ]),
  );
}

type StreamRef = Pick<LimitedStream, 'lane' | 'priority'>;

function streamOf({ lane, priority }: StreamRef): string {
  return `${priority}${lane}`;
}

function sum<Item>(items: readonly Item[], valueOf: (item: Item) => number): number {
  return items.reduce((total, item) => total + valueOf(item), 0);
}
