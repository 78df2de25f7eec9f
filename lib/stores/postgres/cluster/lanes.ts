/** Lanes: pausing and listing them, priorities that are switched off, moving jobs, and finding lanes that nobody serves. */
import type { LaneView } from '../../../store/bucket-store.js';
import type { UnservedLane } from '../../../store/upkeep.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql.js';
import { STATUS } from '../job-codes.js';

/** Lanes of live jobs that are looked at: nobody reads more. */
const MOST_LANES = 10_000;

/** Conditions on `j`, one for each index that holds jobs which do not run. Each has the lane first. */
export const PENDING = `j.status = ${STATUS.pending} and j.crashes < 2`;
export const SUSPECT = `j.status = ${STATUS.pending} and j.crashes >= 2`;
export const PAUSED = `j.status = ${STATUS.paused}`;
/** Those with limits, due or not. Their index has the shape of that of {@link PENDING}. */
export const WAITING = `j.status = ${STATUS.waiting}`;
const NOT_RUNNING = [PENDING, SUSPECT, PAUSED, WAITING];

/** `$1` offset, `$2` lane. A row comes back when it was not paused. */
export const pauseLane: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.lane as l (name, paused_at) values ($2::text, ${storeClock('$1')})
on conflict (name) do update set paused_at = excluded.paused_at where l.paused_at is null
returning l.name`,
});

/** `$1` lane. A row comes back when it was paused. */
export const resumeLane: MakeStatement = (schema) => ({
  text: `update ${schema}.lane set paused_at = null where name = $1::text and paused_at is not null returning name`,
});

/** See the function, in the migration. */
export const agreeOnDisabled: MakeStatement = (schema) => ({
  text: `select ${schema}.agree_on_disabled()::text`,
});

/** Ids of the nodes that have switched off a priority in a lane, both expressions, as JSON. */
export const nodesThatDisable = (schema: string, lane: string, priority: string): string => `
  (select coalesce(json_agg(who.id order by who.id), '[]') from ${schema}.node who
    where who.state = 'running' and ${lane} = any (who.lanes) and coalesce(who.disabled -> ${lane}, '[]') @> to_jsonb(${priority}))`;

/** `$1` lane, `$2` priority. */
export const selectNodesThatDisable: MakeStatement = (schema) => ({
  text: `select (${nodesThatDisable(schema, '$1::text', '$2::int')})::text as nodes`,
});

/**
 * The recursive CTE `lanes (lane)`: those with such jobs, by default any that do not run, and a null at the end. It hops in their
 * indexes, so that the cost goes by the lanes, not by the jobs.
 */
export function lanesWithJobs(schema: string, kinds: readonly string[] = NOT_RUNNING): string {
  // Not min(lane): on a table without statistics PostgreSQL 15 plans that as an aggregate over the whole index.
  const next = (after: string): string => {
    const first = (jobs: string): string =>
      `(select j.lane from ${schema}.job j where ${jobs} ${after} order by j.lane limit 1)`;
    return `least(${kinds.map(first).join(', ')})`;
  };
  return `lanes as (
  select ${next('')} as lane, 1 as hops
  union all
  select ${next('and j.lane > w.lane')}, w.hops + 1 from lanes w where w.lane is not null and w.hops < ${String(MOST_LANES)}
)`;
}

/** All lanes, each as JSON text. What runs is in the lane of its bucket. */
export const selectLanes: MakeStatement = (schema) => ({
  text: `
with recursive ${lanesWithJobs(schema)},
names as (
  select lane as name from lanes where lane is not null
  union select unnest(lanes) from ${schema}.node
  union select lane from ${schema}.bucket
  union select name from ${schema}.lane where paused_at is not null or disabled <> '{}'
)
select json_build_object('name', n.name, 'pausedAt', l.paused_at, 'disabled', coalesce(l.disabled, '{}'),
         'nodes', (select coalesce(json_agg(d.id order by d.id), '[]') from ${schema}.node d where n.name = any (d.lanes)),
         'buckets', (select count(*) from ${schema}.bucket b where b.lane = n.name))::text as row
  from names n left join ${schema}.lane l on l.name = n.name order by n.name`,
});

export function decodeLane(row: Row): LaneView {
  const { pausedAt, ...lane } = JSON.parse(row['row'] as string) as Omit<LaneView, 'pausedAt'> & {
    readonly pausedAt: string | null;
  };
  return pausedAt === null ? lane : { ...lane, pausedAt: new Date(pausedAt) };
}

/**
 * After a node has come or gone. What it did stands already, so that a failure here is no failure of it: the sweep of every minute puts
 * right what is missed.
 */
export async function agreeOnPriorities(session: PostgresSession): Promise<void> {
  await session.service(agreeOnDisabled).catch(() => undefined);
}

/** Jobs that one step moves at most. */
export const MOVE_CHUNK = 1_000;

/**
 * `$1` from, `$2` to, `$3` priorities. Jobs that somebody holds are being claimed or changed: they are passed over. Due times, claims and all
 * else of a job stay as they are, so that nothing of it has to be fenced: nobody has a claim on what waits. A trigger tells the admissions of
 * those with limits.
 */
export const moveLane: MakeStatement = (schema) => {
  const left = (...parts: string[]): string =>
    `greatest(0, ${String(MOVE_CHUNK)} - ${parts.map((part) => `(select count(*) from ${part})`).join(' - ')})`;
  const ofStreams = (jobs: string, most: string): string => `
  select s.id from unnest($3::smallint[]) as p
   cross join lateral (
     select j.id from ${schema}.job j where ${jobs} and j.lane = $1::text and j.priority = p
      order by j.lane, j.priority, j.scheduled_at, j.id limit ${String(MOVE_CHUNK)} for update of j skip locked
   ) s limit ${most}`;
  return {
    text: `
with pending as materialized (${ofStreams(PENDING, String(MOVE_CHUNK))}
),
suspects as materialized (
  select j.id from ${schema}.job j where ${SUSPECT} and j.lane = $1::text and j.priority = any ($3::smallint[])
   order by j.lane, j.scheduled_at, j.id limit ${left('pending')} for update of j skip locked
),
paused as materialized (
  select j.id from ${schema}.job j where ${PAUSED} and j.lane = $1::text and j.priority = any ($3::smallint[])
   order by j.lane, j.id limit ${left('pending', 'suspects')} for update of j skip locked
),
waiting as materialized (${ofStreams(WAITING, left('pending', 'suspects', 'paused'))}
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

/** `$1` from, `$2` to, `$3` priority or null: those of `to` that are switched off, if they were asked for or have jobs to move. */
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

/** {@link lanesWithJobs} that need a bucket, now or later. */
export const pendingLanes = (schema: string): string => lanesWithJobs(schema, [PENDING, SUSPECT, WAITING]);

const MOST_UNSERVED = 20;
/** Due jobs that are counted of each stream. */
const MOST_COUNTED = 1_000;
const MOST_NAMES = 10;

/**
 * `$1` offset: lanes with due jobs that no running node has in its row. It hops from lane to lane in the indexes of
 * pending and waiting jobs, so that its cost goes by the number of lanes, not of jobs; only the jobs of unserved lanes are read.
 */
export const unservedLanes: MakeStatement = (schema) => {
  const dueOfStreams = (jobs: string): string => `
       select s.name, s.scheduled_at from unnest('{0,1,2,3,4}'::smallint[]) as p
        cross join lateral (
          select j.name, j.scheduled_at from ${schema}.job j
           where ${jobs} and j.lane = u.lane and j.priority = p and j.scheduled_at <= c.now
           order by j.lane, j.priority, j.scheduled_at, j.id limit ${String(MOST_COUNTED)}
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
          (array_agg(distinct d.name))[1:${String(MOST_NAMES)}] as names
     from (${dueOfStreams(PENDING)}
       union all ${dueOfStreams(WAITING)}
       union all
       (select j.name, j.scheduled_at from ${schema}.job j
         where ${SUSPECT} and j.lane = u.lane and j.scheduled_at <= c.now
         order by j.lane, j.scheduled_at, j.id limit ${String(MOST_COUNTED)})
     ) d
 ) w
 where w.due > 0
 limit ${String(MOST_UNSERVED)}`,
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
