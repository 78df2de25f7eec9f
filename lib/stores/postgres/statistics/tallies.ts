/**
 * The statements for the table `tally`, which holds the counters behind the charts. The PostgreSQL statistics store
 * sends them. Charts cannot use the history, which has no index by time and lacks jobs with `history: 'drop'`.
 *
 * Counters are kept at several time resolutions. For each resolution, the table has one ring buffer per lane, and one
 * for the total of all lanes. Each count is added at every resolution, so a chart reads at most two ring buffers.
 */
import {
  BACKLOG_SAMPLE_MS,
  TALLY_SLOTS,
  TALLY_STEPS_MS,
} from '../../../store/operations/statistics-store.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';

/** The lane name under which the total of all lanes is stored. No real lane can have an empty name. */
const TOTAL = `''`;
const SUMS = ['succeeded', 'failed', 'retried', 'started', 'wait_ms', 'timed', 'duration_ms'];
const PEAKS = ['max_wait_ms', 'backlog'];
const EVENTS = 'succeeded + failed + retried + started';

const CLOCK = `clock as materialized (select floor(extract(epoch from ${storeClock('$1')}) * 1000)::bigint as ms)`;
const timeOf = (ms: string): string => `to_timestamp((${ms}) / 1000)`;
const merged = (column: string, both: string): string =>
  `${column} = case when t.at = excluded.at then ${both} else excluded.${column} end`;

/**
 * Adds counts to the table `tally`. `$1` is the clock offset, `$2` is a JSON array of `LaneTally` or `{ lane, due }`,
 * and `$3` is true for a sample of the backlog.
 *
 * All nodes lock the rows in the same order, so they cannot deadlock. The statement waits at most one second for a
 * lock. Nodes only hold these locks for one commit, so a longer lock belongs to another client.
 *
 * Only the first node that writes in an interval is asked to sample the backlog. A burst of jobs makes all nodes write at
 * the same moment, and each would otherwise start that costly read before the first had saved its result.
 */
export const addTallies: MakeStatement = (schema) => ({
  text: `
with ${CLOCK},
patience as materialized (select set_config('lock_timeout', '1s', true)),
given (lane, ${SUMS.join(', ')}, max_wait_ms, due) as (
  select * from json_to_recordset($2::json) as g (lane text, succeeded bigint, failed bigint, retried bigint, started bigint,
    "waitMs" float8, timed bigint, "durationMs" float8, "maxWaitMs" float8, due bigint)
),
added as (
  insert into ${schema}.tally as t (step_ms, slot, at, lane, ${[...SUMS, ...PEAKS].join(', ')})
  select step, c.ms / step % ${TALLY_SLOTS}, ${timeOf('c.ms / step * step')}, g.*
    from patience, clock c, unnest('{${TALLY_STEPS_MS.join(',')}}'::int[]) as step,
         (select coalesce(lane, ${TOTAL}) as name, ${SUMS.map((column) => `coalesce(sum(${column}), 0) as ${column}`).join(', ')},
                 coalesce(max(max_wait_ms), 0) as max_wait_ms, case when $3::boolean then coalesce(sum(due), 0) end as backlog
            from given group by rollup (lane)) g
   order by g.name, step
  on conflict (lane, step_ms, slot) do update set at = excluded.at,
    ${SUMS.map((column) => merged(column, `t.${column} + excluded.${column}`)).join(',\n    ')},
    ${PEAKS.map((column) => merged(column, `greatest(t.${column}, excluded.${column})`)).join(',\n    ')}
  returning t.lane, t.step_ms, ${EVENTS} as events
)
select (exists (select from added where lane = ${TOTAL} and step_ms = ${TALLY_STEPS_MS[0]} and events > (select sum(${EVENTS}) from given))
    or exists (select from ${schema}.tally t, clock c
                where t.lane = ${TOTAL} and t.step_ms = ${TALLY_STEPS_MS[0]} and t.backlog is not null
                  and t.at > ${timeOf(`c.ms - ${BACKLOG_SAMPLE_MS}`)} and t.at <= ${timeOf('c.ms')}))::text as sampled`,
});

/**
 * Deletes expired counters. `$1` is the clock offset. A busy lane overwrites its old rows by itself, so this only
 * matters for lanes that have become idle.
 */
export const forgetTallies: MakeStatement = (schema) => ({
  text: `
with ${CLOCK}
delete from ${schema}.tally where ctid = any (array(
  select t.ctid from ${schema}.tally t, clock c where t.at < ${timeOf(`c.ms - t.step_ms * ${TALLY_SLOTS}`)} for update of t skip locked))`,
});

/**
 * Selects the points of a chart as `SeriesPoint` rows, with `at` in milliseconds. If a sample of the backlog has no row
 * for a lane, that lane had no due jobs.
 *
 * Parameters: `$1` clock offset, `$2` resolution of the stored counters in ms, `$3` interval between points in ms, `$4`
 * number of points, `$5` lane or null.
 */
export const selectSeries: MakeStatement = (schema) => {
  const ring = (lane: string): string => `from ${schema}.tally where lane = ${lane} and step_ms = $2::int`;
  const step = `date_part('epoch', at)::bigint * 1000 / $3::bigint`;
  const nothing = [...SUMS, 'max_wait_ms'].map(() => '0').join(', ');
  return {
    text: `
with ${CLOCK},
span as (select ms / $3::bigint - $4::int + 1 as first, ms / $3::bigint as last from clock)
select json_strip_nulls(json_build_object('at', step * $3::bigint,
         'succeeded', sum(succeeded), 'failed', sum(failed), 'retried', sum(retried),
         'waitMs', sum(wait_ms) / nullif(sum(started), 0), 'maxWaitMs', max(max_wait_ms) filter (where started > 0),
         'durationMs', sum(duration_ms) / nullif(sum(timed), 0), 'backlog', max(backlog)))::text as row
  from span, (
    select ${step} as step, ${[...SUMS, ...PEAKS].join(', ')} ${ring(`coalesce($5::text, ${TOTAL})`)}
    union all select ${step}, ${nothing}, 0 ${ring(TOTAL)} and backlog is not null and $5::text is not null
    union all select generate_series(first, last), ${nothing}, null from span
  ) u
 where step between first and last group by step order by step`,
  };
};
