/**
 * Contains the SQL for lanes: pausing and listing lanes, disabled priorities, moving jobs to another lane, and finding
 * lanes that no node serves. The main callers are `PostgresBucketStore` and `postgresNodes`. Some queries read a
 * lane's pending jobs separately for each priority, in due order, and the code calls each such list a stream.
 */
import type { UnservedLane } from '../../../store/upkeep/upkeep.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { WAITING, PAUSED, SUSPECT, PENDING } from '../sql/job-codes.js';

/** The maximum number of lanes that a scan of the live jobs visits. */
const MAX_LANES = 10_000;

const NOT_RUNNING = [PENDING, SUSPECT, PAUSED, WAITING];

/** Pauses a lane. Returns a row unless the lane was already paused. Parameters: `$1` clock offset, `$2` lane. */
export const pauseLane: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.lane as l (name, paused_at) values ($2::text, ${storeClock('$1')})
on conflict (name) do update set paused_at = excluded.paused_at where l.paused_at is null
returning l.name`,
});

/** Resumes the lane `$1`. Returns a row if the lane was paused. */
export const resumeLane: MakeStatement = (schema) => ({
  text: `update ${schema}.lane set paused_at = null where name = $1::text and paused_at is not null returning name`,
});

/**
 * Updates the disabled priorities of each lane. A priority is disabled if all running nodes of the lane have disabled
 * it. The SQL function is defined in the migrations.
 */
export const agreeOnDisabled: MakeStatement = (schema) => ({
  text: `select ${schema}.agree_on_disabled()::text`,
});

/**
 * Returns a subquery for the ids of the running nodes that have disabled a priority in a lane, as a JSON array. `lane`
 * and `priority` are SQL expressions.
 */
export const nodesThatDisable = (schema: string, lane: string, priority: string): string => `
  (select coalesce(json_agg(who.id order by who.id), '[]') from ${schema}.node who
    where who.state = 'running' and ${lane} = any (who.lanes) and coalesce(who.disabled -> ${lane}, '[]') @> to_jsonb(${priority}))`;

/** Selects the ids of the running nodes that have disabled the priority `$2` in the lane `$1`. */
export const selectNodesThatDisable: MakeStatement = (schema) => ({
  text: `select (${nodesThatDisable(schema, '$1::text', '$2::int')})::text as nodes`,
});

/**
 * Returns the recursive CTE `lanes (lane)`. It lists the lanes that have a job matching one of the SQL conditions in
 * `kinds`, and its last row is null. By default, it looks at all jobs that are not running. The query skips from lane
 * to lane in the indexes, so its cost depends on the number of lanes and not on the number of jobs.
 */
export function lanesWithJobs(schema: string, kinds: readonly string[] = NOT_RUNNING): string {
  // Avoid min(lane), because on a table without statistics PostgreSQL 15 would scan the whole index for it.
  const next = (after: string): string => {
    const first = (jobs: string): string =>
      `(select j.lane from ${schema}.job j where ${jobs} ${after} order by j.lane limit 1)`;
    return `least(${kinds.map(first).join(', ')})`;
  };
  return `lanes as (
  select ${next('')} as lane, 1 as hops
  union all
  select ${next('and j.lane > w.lane')}, w.hops + 1 from lanes w where w.lane is not null and w.hops < ${String(MAX_LANES)}
)`;
}

/**
 * Lists all lanes, each as a JSON string. Running jobs need no scan, because their lanes are found through their
 * buckets.
 */
export const selectLanes: MakeStatement = (schema) => ({
  text: `
with recursive ${lanesWithJobs(schema)},
names as (
  select lane as name from lanes where lane is not null
  union select unnest(lanes) from ${schema}.node
  union select lane from ${schema}.bucket
  union select name from ${schema}.lane where paused_at is not null or disabled <> '{}'
)
select json_build_object('name', n.name, 'disabled', coalesce(l.disabled, '{}'),
         'nodes', (select coalesce(json_agg(d.id order by d.id), '[]') from ${schema}.node d where n.name = any (d.lanes)),
         'buckets', (select count(*) from ${schema}.bucket b where b.lane = n.name), 'pausedAt', l.paused_at)::text as row
  from names n left join ${schema}.lane l on l.name = n.name order by n.name`,
});

/**
 * Updates the disabled priorities of all lanes after a node has joined or left. Errors are ignored, because the node's
 * change is already committed, and a sweep repeats this update every minute.
 */
export async function agreeOnPriorities(session: PostgresSession): Promise<void> {
  await session.service(agreeOnDisabled).catch(() => undefined);
}

/** The maximum number of jobs that one `moveLane` statement moves. */
export const MOVE_CHUNK = 1_000;

/**
 * Moves a chunk of jobs to another lane. Parameters: `$1` source lane, `$2` target lane, `$3` priorities.
 *
 * Locked jobs are skipped, because they are being claimed or changed. The moved jobs are not claimed by any node, so
 * changing their lane is safe. If a job waits for a limit, a trigger records the move, so that the next claim finds the
 * job in its new lane.
 */
export const moveLane: MakeStatement = (schema) => {
  const left = (...parts: string[]): string =>
    `greatest(0, ${String(MOVE_CHUNK)} - ${parts.map((part) => `(select count(*) from ${part})`).join(' - ')})`;
  const lockFromStreams = (jobs: string, limit: string): string => `
  select s.id from unnest($3::smallint[]) as p
   cross join lateral (
     select j.id from ${schema}.job j where ${jobs} and j.lane = $1::text and j.priority = p
      order by j.lane, j.priority, j.scheduled_at, j.id limit ${String(MOVE_CHUNK)} for update of j skip locked
   ) s limit ${limit}`;
  return {
    text: `
with pending as materialized (${lockFromStreams(PENDING, String(MOVE_CHUNK))}
),
suspects as materialized (
  select j.id from ${schema}.job j where ${SUSPECT} and j.lane = $1::text and j.priority = any ($3::smallint[])
   order by j.lane, j.scheduled_at, j.id limit ${left('pending')} for update of j skip locked
),
paused as materialized (
  select j.id from ${schema}.job j where ${PAUSED} and j.lane = $1::text and j.priority = any ($3::smallint[])
   order by j.lane, j.id limit ${left('pending', 'suspects')} for update of j skip locked
),
waiting as materialized (${lockFromStreams(WAITING, left('pending', 'suspects', 'paused'))}
),
moved as (
  update ${schema}.job j set lane = $2::text
    from (select id from pending union all select id from suspects union all select id from paused union all select id from waiting) t
   where j.id = any (array[t.id])
  returning j.id
)
select count(*)::text as moved from moved`,
  };
};

/**
 * Finds the priorities that prevent moving jobs to another lane, because they are disabled in the target lane. If a
 * priority is given, only that priority is checked. Otherwise, every priority that has jobs in the source lane is
 * checked.
 *
 * Parameters: `$1` source lane, `$2` target lane, `$3` priority or null.
 */
export const selectMoveObstacles: MakeStatement = (schema) => {
  const any = NOT_RUNNING.map(
    (jobs) =>
      `exists (select from ${schema}.job j where ${jobs} and j.lane = $1::text and j.priority = p limit 1)`,
  ).join(' or ');
  return {
    text: `
select json_build_object('priority', p, 'nodes', ${nodesThatDisable(schema, '$2::text', 'p')})::text as row
  from ${schema}.lane l cross join lateral unnest(l.disabled) as p
 where l.name = $2::text and (p = $3::smallint or ($3::smallint is null and (${any})))
 order by p`,
  };
};

/** Returns the CTE `lanes`, which lists the lanes that have jobs to run, now or later. Paused jobs do not count. */
export const pendingLanes = (schema: string): string => lanesWithJobs(schema, [PENDING, SUSPECT, WAITING]);

const MAX_UNSERVED = 20;
/**
 * `unservedLanes` stops counting the due jobs of a lane at this number. The maximum applies separately to each priority
 * and each index that it reads.
 */
const MAX_COUNTED = 1_000;
const MAX_NAMES = 10;

/**
 * Finds the lanes that have due jobs, but that no running node serves. `$1` is the clock offset. The query skips from
 * lane to lane in the indexes, and only reads the jobs of unserved lanes. So its cost depends on the number of lanes
 * and not on the number of jobs.
 */
export const unservedLanes: MakeStatement = (schema) => {
  const dueOfStreams = (jobs: string): string => `
       select s.name, s.scheduled_at from unnest('{0,1,2,3,4}'::smallint[]) as p
        cross join lateral (
          select j.name, j.scheduled_at from ${schema}.job j
           where ${jobs} and j.lane = u.lane and j.priority = p and j.scheduled_at <= c.now
           order by j.lane, j.priority, j.scheduled_at, j.id limit ${String(MAX_COUNTED)}
        ) s`;
  return {
    name: 'ratchet-unserved-lanes',
    text: `
with recursive clock as materialized (select ${storeClock('$1')} as now),
served as materialized (select distinct unnest(n.lanes) as lane from ${schema}.node n
  where n.state = 'running' and n.cordoned_at is null),
${pendingLanes(schema)},
unserved as materialized (
  select l.lane from lanes l where l.lane is not null and not exists (select from served s where s.lane = l.lane)
)
select u.lane, w.due, w.oldest_ms, w.names
  from unserved u
 cross join clock c
 cross join lateral (
   select count(*)::int as due, (extract(epoch from c.now - min(d.scheduled_at)) * 1000)::float8 as oldest_ms,
          (array_agg(distinct d.name))[1:${String(MAX_NAMES)}] as names
     from (${dueOfStreams(PENDING)}
       union all ${dueOfStreams(WAITING)}
       union all
       (select j.name, j.scheduled_at from ${schema}.job j
         where ${SUSPECT} and j.lane = u.lane and j.scheduled_at <= c.now
         order by j.lane, j.scheduled_at, j.id limit ${String(MAX_COUNTED)})
     ) d
 ) w
 where w.due > 0
 limit ${String(MAX_UNSERVED)}`,
  };
};

export async function findUnservedLanes(session: PostgresSession): Promise<UnservedLane[]> {
  const rows = await session.service(unservedLanes, [session.offsetMs]);
  return rows.map((row) => ({
    lane: row['lane'] as string,
    due: row['due'] as number,
    oldestMs: row['oldest_ms'] as number,
    names: row['names'] as string[],
  }));
}
