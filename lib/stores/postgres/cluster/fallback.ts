/**
 * Contains the SQL for fallback buckets, which a node opens for due jobs that no regular bucket serves. The statements
 * find such jobs, open the bucket, and check whether the bucket is still needed. `postgresNodes` calls this file.
 * The code calls the pending jobs of one lane and priority a stream, and calls a stream starving if no bucket serves
 * it.
 */
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { BucketRef } from '../../../store/nodes/membership.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  StarvingAnswer,
  StarvingRequest,
} from '../../../store/upkeep/upkeep.js';
import { newId } from '../../../support/randomness.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, runnable, storeClock } from '../sql/statements.js';
import { pendingLanes } from './lanes.js';
import { WAITING, SUSPECT, PENDING } from '../sql/job-codes.js';

/** When a node checks for due jobs that no bucket serves, at most this many pairs of lane and priority are reported. */
const MAX_STREAMS = 100;
/**
 * The maximum number of rows that are read from each index for one lane and priority, while searching for jobs that
 * this node can run.
 */
const MAX_ROWS_READ = 10_000;
const MAX_COUNTED = 1_000;
const MAX_NAMES = 10;

/**
 * Selects the lanes and priorities that running nodes serve with regular buckets. A bucket without a priority serves
 * all priorities.
 */
const serving = (schema: string, where = ''): string => `
  select b.lane, b.priority from ${schema}.bucket b join ${schema}.node n on n.id = b.node_id and n.epoch = b.node_epoch
   where b.status = 'active' and b.kind = 'standard' and n.state = 'running' ${where}`;

/**
 * Returns the SQL after FROM that reads the jobs of one lane and priority in index order. `lane` and `priority` are SQL
 * expressions.
 */
const inOrder = (schema: string, jobs: string, lane: string, priority: string, due = ''): string => `
  ${schema}.job j where ${jobs} and j.lane = ${lane} and j.priority = ${priority} ${due}
    order by j.lane, j.priority, j.scheduled_at, j.id`;

/**
 * Selects the first jobs of one lane and priority that match the condition `due`. The jobs come from three indexes:
 * ordinary pending jobs, jobs with limits, and the few jobs that have crashed repeatedly.
 *
 * The query does not check whether a job's limits would let it start, because without a bucket the job cannot start
 * anyway.
 */
const stream = (schema: string, lane: string, priority: string, due: string): string => {
  const first = (jobs: string): string =>
    `(select j.name, j.version, j.scheduled_at from ${inOrder(schema, jobs, lane, priority, due)} limit ${String(MAX_ROWS_READ)})`;
  return `
  ${first(PENDING)}
  union all
  ${first(WAITING)}
  union all
  (select k.name, k.version, k.scheduled_at from (
     select j.name, j.version, j.scheduled_at, j.priority from ${schema}.job j
      where ${SUSPECT} and j.lane = ${lane} ${due}
      order by j.lane, j.scheduled_at, j.id limit ${String(MAX_ROWS_READ)}) k
    where k.priority = ${priority})`;
};

/**
 * Returns a SQL condition that is true if the query from `stream()` may have hit its row limit for this lane and
 * priority. The unread rows could then contain a matching job.
 */
const isTruncated = (schema: string, lane: string, priority: string): string => {
  const isLong = (rows: string): string =>
    `exists (select from ${rows} offset ${String(MAX_ROWS_READ - 1)} limit 1)`;
  return `(
  ${isLong(inOrder(schema, PENDING, lane, priority))}
  or ${isLong(inOrder(schema, WAITING, lane, priority))}
  or ${isLong(`${schema}.job j where ${SUSPECT} and j.lane = ${lane} order by j.lane, j.scheduled_at, j.id`)})`;
};

/**
 * Finds the lanes and priorities that no bucket serves, although they have overdue jobs which this node can run. Paused
 * lanes are left out, because an operator stopped them on purpose. Like `unservedLanes`, the query skips from lane to
 * lane in the indexes, and only reads the jobs that no bucket serves.
 *
 * Parameters: `$1` clock offset, `$2` handler names, `$3` handler versions, `$4` minimum time overdue in ms, `$5` node
 * id, `$6` node epoch, `$7` ids of the fallback buckets that the node knows.
 */
export const starvingStreams: MakeStatement = (schema) => {
  return {
    name: 'ratchet-starving-streams',
    text: `
with recursive clock as materialized (select ${storeClock('$1')} as now),
serving as materialized (${serving(schema)}),
${pendingLanes(schema)},
unserved as materialized (
  select l.lane, p.priority from lanes l cross join unnest('{0,1,2,3,4}'::smallint[]) as p (priority)
   where l.lane is not null
     and not exists (select from serving s where s.lane = l.lane and (s.priority is null or s.priority = p.priority))
     and not exists (select from ${schema}.lane w where w.name = l.lane and w.paused_at is not null)
     and not exists (select from ${schema}.bucket f where f.lane = l.lane and f.kind = 'fallback' and f.status = 'active'
                        and not (f.node_id = $5::text and f.node_epoch = $6::bigint and f.id <> all ($7::uuid[])))
)
select u.lane, u.priority, w.due, w.oldest_ms, w.names, (select array_agg(distinct s.lane) from serving s) as served
  from unserved u
 cross join clock c
 cross join lateral (
   select count(*)::int as due, (extract(epoch from c.now - min(d.scheduled_at)) * 1000)::float8 as oldest_ms,
          (array_agg(distinct d.name))[1:${String(MAX_NAMES)}] as names
     from (
       select r.name, r.scheduled_at from (
         ${stream(schema, 'u.lane', 'u.priority', "and j.scheduled_at <= c.now - $4::float8 * interval '1 millisecond'")}
       ) r
        where ${runnable('r', '$2', '$3')}
        limit ${String(MAX_COUNTED)}
     ) d
 ) w
 where w.due > 0
 order by u.lane, u.priority desc
 limit ${String(MAX_STREAMS)}`,
  };
};

export async function starving(session: PostgresSession, request: StarvingRequest): Promise<StarvingAnswer> {
  const { node, afterMs, known } = request;
  const parameters = [session.offsetMs, ...handlersOf(request), afterMs, node.id, node.epoch, [...known]];
  const rows = await session.service(starvingStreams, parameters);
  return {
    streams: rows.map((row) => ({
      lane: row['lane'] as string,
      priority: row['priority'] as PriorityRank,
      due: row['due'] as number,
      oldestMs: row['oldest_ms'] as number,
      names: row['names'] as string[],
    })),
    served: (rows[0]?.['served'] ?? []) as string[],
  };
}

/**
 * Opens a fallback bucket. Returns no row if the lane already has such a bucket, or if this node may not open buckets.
 * The node's row is share-locked, as for a regular bucket. If the node owns a fallback bucket that it does not know
 * about, an earlier reply was lost, and that bucket is returned.
 *
 * Parameters: `$1` clock offset, `$2` bucket id, `$3` node id, `$4` node epoch, `$5` lane, `$6` ids of the buckets that
 * the node knows.
 */
const insertFallback: MakeStatement = (schema) => ({
  text: `
with owner as materialized (
  select id, epoch from ${schema}.node
   where id = $3::text and epoch = $4::bigint and state = 'running' and cordoned_at is null for share
),
opened as (
  insert into ${schema}.bucket (id, node_id, node_epoch, lane, kind, status, created_at, status_at)
  select $2::uuid, o.id, o.epoch, $5::text, 'fallback', 'active', ${storeClock('$1')}, ${storeClock('$1')} from owner o
  on conflict (lane) where kind = 'fallback' and status = 'active' do nothing
  returning id, epoch
)
select id::text as id, epoch from opened
union all
select b.id::text, b.epoch from owner o join ${schema}.bucket b on b.node_id = o.id and b.node_epoch = o.epoch
 where b.lane = $5::text and b.kind = 'fallback' and b.status = 'active' and b.id <> all ($6::uuid[])`,
});

export async function openFallback(
  session: PostgresSession,
  { node, lane, known }: FallbackRequest,
): Promise<BucketRef | undefined> {
  const parameters = [session.offsetMs, newId(), node.id, node.epoch, lane, [...known]];
  const [row] = await session.service(insertFallback, parameters);
  return row && { id: row['id'] as string, epoch: row['epoch'] as number, lane, kind: 'fallback', node };
}

/**
 * Checks whether a lane still needs its fallback bucket, because it has jobs that no regular bucket serves. Parameters:
 * `$1` lane, `$2` handler names, `$3` handler versions.
 *
 * Jobs that are not due yet count too, because they would need the bucket later. A priority with too many jobs to read
 * also counts as having jobs, because the unread rows may contain a job for this node.
 */
export const selectNeed: MakeStatement = (schema) => ({
  text: `
with serving as materialized (${serving(schema, 'and b.lane = $1::text')}),
pending as materialized (
  select p.priority, exists (select from serving s where s.priority is null or s.priority = p.priority) as served
    from unnest('{0,1,2,3,4}'::smallint[]) as p (priority)
   where exists (select from (${stream(schema, '$1::text', 'p.priority', '')}) r where ${runnable('r', '$2', '$3')})
      or ${isTruncated(schema, '$1::text', 'p.priority')}
)
select case when exists (select from pending where not served) then 'starving'
            when exists (select from pending) then 'served' else 'idle' end as need`,
});

export async function fallbackNeeded(
  session: PostgresSession,
  request: FallbackNeedRequest,
): Promise<FallbackNeed> {
  const [row] = await session.service(selectNeed, [request.bucket.lane, ...handlersOf(request)]);
  return row?.['need'] as FallbackNeed;
}

function handlersOf({ handlers }: Pick<StarvingRequest, 'handlers'>): [string[], number[]] {
  return [handlers.map(({ name }) => name), handlers.map(({ version }) => version)];
}
