/**
 * Counts the live jobs for each lane and priority, for statistics, limits and `diagnose`. Each count stops at a
 * maximum, and only counts that reach the maximum are replaced with an estimate from a sample. So the count of a small
 * lane stays exact even if another lane is huge. limited-backlog.ts decides which jobs with limits count as due.
 *
 * These counts have no index of their own, because another index would slow down every job.
 */
import type { DeclaredLimit } from '../../../store/limits/limit-store.js';
import type { BacklogView } from '../../../store/operations/statistics-store.js';
import { lanesWithJobs } from '../cluster/lanes.js';
import type { RunQuery, PostgresSession } from '../session.js';
import { ALL_RANKS, type MakeStatement, parseRows, storeClock } from '../sql/statements.js';
import { findStartable, type LimitedStream, type StartableJobs } from './limited-backlog.js';
import { sampledRows, strideOf } from './sample.js';
import { WAITING, PAUSED, SUSPECT, PENDING, STATUS } from '../sql/job-codes.js';

/**
 * Jobs are counted exactly up to about this total, and estimated beyond it. The total is divided among all pairs of
 * lane and priority that have jobs. Each pair gets at least `SMALL_LANE_JOBS`, unless the sum would then exceed
 * `MAX_COUNTED_JOBS`.
 */
const COUNTED_JOBS = 20_000;
const SMALL_LANE_JOBS = 500;
const MAX_COUNTED_JOBS = 50_000;
const SAMPLED_PAGES = 500;

const NOW = '(select now from clock)';
const MAX_JOBS_PER_RANGE = '(select jobs from most)';
const RANKS = `unnest('{${ALL_RANKS.join(',')}}'::smallint[]) as p (priority)`;
/**
 * Maps each field of a result row to the kind of job that the field counts. `atWait` counts the jobs that wait for a
 * signal, for child jobs or for a timer. These are stored like delayed jobs, so `atWait` is an estimate whenever
 * `delayed` is.
 */
const KINDS = {
  due: 'due',
  limited: 'waiting',
  atWait: 'at_wait',
  delayed: 'delayed',
  running: 'running',
  paused: 'paused',
};
/**
 * Two CTEs list the lanes and priorities that have jobs, each by reading one partial index. This maps the name of each
 * CTE to the WHERE condition of its index.
 */
const STREAMS = { pending: PENDING, waiting: WAITING };
const DUE = `j.scheduled_at <= ${NOW}`;
const DELAYED = `j.scheduled_at > ${NOW}`;
/**
 * The column `waits` says that a job's handler is suspended, for example until a signal arrives. Only delayed jobs can
 * be in that state. The column is expensive to read, because it is not in the indexes, so it is skipped for other jobs.
 */
const atWait = (kind: string): string => `${kind === 'delayed' ? 'j.waits' : 'false'} as waits`;
const COUNTS = 'count(*) as jobs, count(*) filter (where r.waits) as at_wait';

/** The raw counts for one lane and priority. At this stage, `due` and `oldestDueMs` only cover jobs without limits. */
type CountedStream = Omit<BacklogView, 'waiting' | 'heldByLimit'> &
  LimitedStream & { readonly atWait: number };

export interface Backlog {
  readonly streams: readonly BacklogView[];
  /**
   * The jobs with limits that could get their permits now, and only lack a free slot on a node. They are counted as
   * due.
   */
  readonly startable: readonly StartableJobs[];
}

/**
 * Returns the backlog for each lane and priority.
 *
 * @param ask - Sends a query. The connection must be set up to prefer index scans.
 * @param declared - Returns the limits that this process's handlers declare. These apply to limits that no worker has
 * registered yet.
 */
export async function readBacklog(
  ask: RunQuery,
  session: PostgresSession,
  declared: () => readonly DeclaredLimit[] = () => [],
): Promise<Backlog> {
  const rows = await ask(session.statement(countStreams), [session.offsetMs]);
  const counted = parseRows<CountedStream>(rows);
  const found = await findStartable(ask, session, counted, declared);
  const streams = counted.map(({ limited, ...stream }, index): BacklogView => {
    const { count = 0, estimated = false, groups = [] } = found[index] ?? {};
    const ages = [stream.oldestDueMs, groups[0]?.dueMs].filter((ms) => ms !== undefined);
    return {
      ...stream,
      due: stream.due + count,
      waiting: limited - count + stream.atWait,
      heldByLimit: limited - count,
      ...(ages.length > 0 && { oldestDueMs: Math.max(...ages) }),
      estimated: stream.estimated || estimated,
    };
  });
  return { streams, startable: found.flatMap(({ groups }) => groups) };
}

/**
 * Counts the live jobs, and returns one JSON object with the counts for each lane and priority. `$1` is the clock
 * offset.
 */
const countStreams: MakeStatement = (schema) => {
  const stream = (jobs: string, lane: string, priority: string, when = 'true'): string =>
    `from ${schema}.job j where ${jobs} and j.lane = ${lane} and j.priority = ${priority} and ${when}
      order by j.lane, j.priority, j.scheduled_at, j.id`;
  const streamsOf = (jobs: string): string => `
  select w.lane, p.priority, f.oldest
    from lanes w, ${RANKS}, lateral (select j.scheduled_at as oldest ${stream(jobs, 'w.lane', 'p.priority')} limit 1) f`;
  const countByStream = (kind: string, streams: keyof typeof STREAMS, when: string): string => `
  select s.lane, s.priority, '${kind}', c.jobs, c.at_wait, c.jobs = ${MAX_JOBS_PER_RANGE}, s.oldest
    from ${streams} s,
         lateral (select ${COUNTS} from (select ${atWait(kind)} ${stream(STREAMS[streams], 's.lane', 's.priority', when)} limit ${MAX_JOBS_PER_RANGE}) r) c`;
  // The indexes that these counts read do not include the priority, so counting stops at a maximum for the whole lane.
  // If a lane reaches that maximum, the count of any of its priorities may be too low.
  const countByLane = (kind: string, jobs: string, order: string): string => `
  select w.lane, c.* from lanes w, lateral (
    select priority, '${kind}', coalesce(g.jobs, 0), coalesce(g.at_wait, 0), sum(g.jobs) over () = ${MAX_JOBS_PER_RANGE}, g.oldest
      from ${RANKS} left join (
        select r.priority, ${COUNTS}, min(r.scheduled_at) as oldest
          from (select j.priority, j.scheduled_at, ${atWait(kind)} from ${schema}.job j
                 where ${jobs} and j.lane = w.lane order by j.lane, ${order} limit ${MAX_JOBS_PER_RANGE}) r
         group by 1) g using (priority)) c
   where (select true from ${schema}.job j where ${jobs} and j.lane = w.lane order by j.lane, ${order} limit 1)`;
  return {
    text: `
with recursive clock as materialized (select ${storeClock('$1')} as now),
${lanesWithJobs(schema)},
pending as materialized (${streamsOf(STREAMS.pending)}
),
waiting as materialized (${streamsOf(STREAMS.waiting)}
),
most as materialized (
  select greatest(${COUNTED_JOBS} / n, least(${SMALL_LANE_JOBS}, ${MAX_COUNTED_JOBS} / n), 1) as jobs
    from greatest((select count(*) from pending) + (select count(*) from waiting), (select count(lane) from lanes), 1) as n
),
counted (lane, priority, kind, jobs, at_wait, cut, oldest) as materialized (
  ${countByStream('due', 'pending', DUE)}
  union all ${countByStream('delayed', 'pending', DELAYED)}
  union all ${countByStream('waiting', 'waiting', DUE)}
  union all ${countByStream('delayed', 'waiting', DELAYED)}
  union all ${countByLane('due', `${SUSPECT} and ${DUE}`, 'j.scheduled_at, j.id')}
  union all ${countByLane('delayed', `${SUSPECT} and ${DELAYED}`, 'j.scheduled_at, j.id')}
  union all ${countByLane('paused', PAUSED, 'j.id')}
  union all select j.lane, j.priority, 'running', count(*), 0, false, null from ${schema}.job j where j.status = ${STATUS.running} group by 1, 2
),
size as materialized (${strideOf(schema, 'live', SAMPLED_PAGES)}),
sampled as (
  select j.lane, j.priority,
         case when ${PAUSED} then 'paused' when ${DELAYED} and j.waits then 'at_wait' when ${DELAYED} then 'delayed'
              when ${WAITING} then 'waiting' else 'due' end as kind,
         count(*) * (select stride from size) as jobs
    from size s, ${sampledRows(schema, 'live')}
   where j.status <> ${STATUS.running} and exists (select from counted where cut) group by 1, 2, 3
),
kinds as (
  select lane, priority, kind, bool_or(cut) as cut, min(oldest) as oldest,
         greatest(sum(jobs), case when bool_or(cut) then sum(guess) end) as jobs
    from (select lane, priority, kind, jobs - at_wait as jobs, cut, oldest, 0 as guess from counted
          union all select lane, priority, 'at_wait', at_wait, cut, null, 0 from counted where kind = 'delayed'
          union all select lane, priority, kind, 0, false, null, jobs from sampled) u
   group by 1, 2, 3
)
select json_strip_nulls(json_build_object('lane', lane, 'priority', priority,
         ${Object.entries(KINDS)
           .map(([shown, kind]) => `'${shown}', coalesce(sum(jobs) filter (where kind = '${kind}'), 0)`)
           .join(', ')},
         'oldestDueMs', round(extract(epoch from ${NOW} - min(oldest) filter (where kind = 'due' and oldest <= ${NOW})) * 1000),
         'estimated', bool_or(cut) is true and (select stride > 1 from size)))::text as row
  from kinds group by lane, priority having sum(jobs) > 0 order by lane, priority desc`,
  };
};
