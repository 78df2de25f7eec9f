/**
 * Finds pending jobs that a claim does not reach. For each lane and priority, a claim starts to scan at a saved
 * position (a cursor), and the worker uses these queries to move that position. `probe` finds jobs that lie before the
 * position. `foreign` finds jobs behind a long run of jobs that this node has no handler for. The worker calls both
 * through `postgresQueue`.
 */
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type {
  ForeignRequest,
  ForeignStream,
  ProbeAnswer,
  ProbeRequest,
} from '../../../store/queue/exchange.js';
import type { PostgresSession } from '../session.js';
import { ALL_RANKS, type MakeStatement, runnable } from '../sql/statements.js';
import { READ_AHEAD } from './claim.js';
import { STATUS } from '../sql/job-codes.js';

/**
 * Finds, for each requested priority, the oldest pending job that the node can run, up to a given due time. An extra
 * row reports how long the query took, which shows whether the index has many dead entries. The database measures that
 * time, so that a slow network does not distort the result.
 */
const selectOldest: MakeStatement = (schema) => ({
  name: 'ratchet-probe',
  text: `
with oldest as materialized (
select t.p as priority, o.scheduled_at::text as place
  from unnest($1::smallint[], $2::timestamptz[]) as t (p, up_to)
 cross join lateral (
   select j.scheduled_at from ${schema}.job j
    where j.status = ${STATUS.pending} and j.crashes < 2 and j.lane = $3::text and j.priority = t.p and j.scheduled_at <= t.up_to
      and ${runnable('j', '$4', '$5')}
    order by j.lane, j.priority, j.scheduled_at, j.id limit 1
 ) o
)
select o.priority, o.place, null::float8 as took_ms from oldest o
union all
select null, null, extract(epoch from clock_timestamp() - statement_timestamp())::float8 * 1000 from (select count(*) from oldest) c`,
});

export async function probe(session: PostgresSession, request: ProbeRequest): Promise<ProbeAnswer> {
  const rows = await session.service(selectOldest, [
    request.streams.map(({ priority }) => priority),
    request.streams.map(({ upTo }) => upTo),
    request.lane,
    request.handlers.map(({ name }) => name),
    request.handlers.map(({ version }) => version),
  ]);
  const oldest: Partial<Record<PriorityRank, string>> = {};
  let tookMs = 0;
  for (const row of rows) {
    if (row['priority'] === null) tookMs = row['took_ms'] as number;
    else oldest[row['priority'] as PriorityRank] = row['place'] as string;
  }
  return { oldest, tookMs };
}

const MAX_NAMES = 50;
/**
 * For each priority, the query also reads the names of the newest due jobs, because a new job name appears there first.
 * This is the number of jobs that it reads.
 */
const NEWEST_ROWS = 2_000;
/**
 * The maximum number of rows that are scanned to find a job which this node can run. Such a scan occupies the
 * connection for background work for a fraction of a second.
 */
const MAX_SCAN_ROWS = 500_000;

/**
 * Finds the priorities in which the first due jobs have no handler on this node. For each such priority, the query
 * returns the position of the first job that the node can run. Finding that job can take a long scan. So the scan runs
 * only if a normal claim would meet jobs without a handler. `$1` is the clock offset.
 */
const selectForeign: MakeStatement = (schema) => {
  const now = `(now() + $1::float8 * interval '1 millisecond')`;
  const due = `j.status = ${STATUS.pending} and j.crashes < 2 and j.lane = $4::text and j.priority = t.p
          and j.scheduled_at >= coalesce(t.cursor_at, '-infinity') and j.scheduled_at <= ${now}`;
  const inOrder = 'order by j.lane, j.priority, j.scheduled_at, j.id';
  const newestFirst = 'order by j.lane desc, j.priority desc, j.scheduled_at desc, j.id desc';
  const ours = `(${runnable('j', '$5', '$6')}) is true`;
  return {
    name: 'ratchet-foreign',
    text: `
select t.p as priority, w.seen, own.id is not null as own, coalesce(same.hidden, 0)::int as hidden,
       w.names || array(
         select distinct tail.name
           from (select j.name, ${ours} as ours from ${schema}.job j where ${due} ${newestFirst} limit ${String(NEWEST_ROWS)}) tail
          where not tail.ours and tail.name <> all (w.names) limit ${String(MAX_NAMES)}) as names,
       coalesce(own.scheduled_at,
         (select j.scheduled_at from ${schema}.job j where ${due} ${inOrder} offset ${String(MAX_SCAN_ROWS)} limit 1),
         (select max(j.scheduled_at) from ${schema}.job j where ${due}))::text as resume_at
  from unnest($2::smallint[], $3::timestamptz[]) as t (p, cursor_at)
 cross join lateral (
   select count(*)::int as seen, (array_agg(distinct head.name))[1:${String(MAX_NAMES)}] as names
     from (select j.name, ${ours} as ours from ${schema}.job j where ${due} ${inOrder} limit ${String(READ_AHEAD)}) head
    where not head.ours
 ) w
  left join lateral (
   select walked.id, walked.scheduled_at
     from (select j.id, j.scheduled_at, ${ours} as ours from ${schema}.job j where ${due} ${inOrder} limit ${String(MAX_SCAN_ROWS)}) walked
    where walked.ours limit 1
 ) own on true
  left join lateral (
   select count(*) as hidden from ${schema}.job j
    where ${due} and j.scheduled_at = own.scheduled_at and j.id < own.id
 ) same on own.id is not null
 where w.seen > 0`,
  };
};

export async function foreign(session: PostgresSession, request: ForeignRequest): Promise<ForeignStream[]> {
  const ranks = request.priority === undefined ? ALL_RANKS : [request.priority];
  const rows = await session.service(selectForeign, [
    session.offsetMs,
    ranks,
    ranks.map((rank) => request.cursors[rank] ?? null),
    request.lane,
    request.handlers.map(({ name }) => name),
    request.handlers.map(({ version }) => version),
  ]);
  return rows.map((row) => ({
    priority: row['priority'] as PriorityRank,
    foreign: row['seen'] as number,
    names: row['names'] as string[],
    own: row['own'] as boolean,
    resumeAt: row['resume_at'] as string,
    hidden: row['hidden'] as number,
  }));
}
