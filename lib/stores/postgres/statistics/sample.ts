/**
 * Reads a table of any size at a fixed cost: every n-th page, so that each row stands for n. Jobs come in bursts and so lie in runs
 * of pages, whose lengths even steps measure to within one step; the random pages of TABLESAMPLE would not. The planner's
 * statistics are not used, since a queue's are out of date when it matters.
 */
import { ALIASES, type JobPlace, tableOf, TABLES } from '../query/find-jobs.js';
import { quoteLiteral } from '../sql.js';

/** One row: `stride`, the n at which about so many pages are read, and `pages`, those of the largest partition. */
export function strideOf(schema: string, place: JobPlace, pages: number): string {
  const table = `${quoteLiteral(`${schema}.${TABLES[place]}`)}::regclass`;
  return `
  select greatest(1, ceil(sum(size) / ${pages}))::bigint as stride, max(size) as pages
    from (select ${table} union all select inhrelid from pg_inherits where inhparent = ${table}) t (part),
         lateral (select pg_relation_size(t.part) / current_setting('block_size')::int as size offset 0) z`;
}

/** For FROM, after a row `s` of {@link strideOf}: the sampled rows under the table's alias. `offset 0` keeps indexes out of the plan. */
export function sampledRows(schema: string, place: JobPlace): string {
  return `generate_series(s.stride / 2, s.pages - 1, s.stride) as page,
    lateral (select * from ${tableOf(schema, place)}
              where ctid >= format('(%s,0)', page)::tid and ctid < format('(%s,0)', page + 1)::tid offset 0) ${ALIASES[place]}`;
}

/** How much of a table one question may read. */
export interface Reach {
  /** So many of the newest rows are all read. */
  readonly rows: number;
  /** So many pages stand for the rest. */
  readonly pages: number;
}

export const USUAL_REACH: Reach = { rows: 10_000, pages: 1_000 };
/** Where the group of each error has to be computed. */
export const ERROR_REACH: Reach = { rows: 2_000, pages: 150 };

/**
 * The CTEs `surveyed (id, …columns, weight)`, the newest rows and a sample of the others, and `rest`, which has a row with the `stride`
 * if there are others.
 */
export function survey(schema: string, place: JobPlace, columns: string, { rows, pages }: Reach): string {
  const id = `${ALIASES[place]}.id`;
  const newest = `from ${tableOf(schema, place)} order by ${id} desc`;
  return `
rest as materialized (
  select * from (select ${id} as newest ${newest} offset ${rows} limit 1) e, (${strideOf(schema, place, pages)}) s
),
surveyed as (
  (select ${id}, ${columns}, 1::bigint as weight ${newest} limit ${rows})
  union all
  select ${id}, ${columns}, s.stride from rest s, ${sampledRows(schema, place)} where ${id} <= s.newest
)`;
}

/** Of a {@link survey}. */
export const IS_ESTIMATED = 'exists (select from rest where stride > 1)';
