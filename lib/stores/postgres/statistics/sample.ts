/**
 * SQL that samples a table of any size at a fixed cost, for statistics and for the list of limits. It reads every n-th
 * page, so each sampled row represents n rows.
 *
 * Jobs arrive in bursts that fill consecutive pages. Evenly spaced pages measure such a burst more exactly than the
 * random pages of TABLESAMPLE. The planner's statistics are not used, because they are out of date when a queue grows
 * quickly.
 */
import { ALIASES, type JobTable, tableOf, TABLES } from '../query/find-jobs.js';
import { quoteLiteral } from '../sql/statements.js';

/**
 * Selects one row that describes how to sample a table. The sample reads every n-th page, and the column `stride` is
 * that n. It is chosen so that the sample has about `pages` pages. The row also has the page count of the largest
 * partition, in its own column `pages`. A partition that retention is detaching is left out, as in the sample itself.
 */
export function strideOf(schema: string, table: JobTable, pages: number): string {
  const relation = `${quoteLiteral(`${schema}.${TABLES[table]}`)}::regclass`;
  return `
  select greatest(1, ceil(sum(size) / ${pages}))::bigint as stride, max(size) as pages
    from (select ${relation} union all select inhrelid from pg_inherits where inhparent = ${relation} and not inhdetachpending) t (part),
         lateral (select pg_relation_size(t.part) / current_setting('block_size')::int as size offset 0) z`;
}

/**
 * Returns the part of a FROM clause that reads the sampled rows, under the table's usual alias. The clause must first
 * select the result of `strideOf` with the alias `s`. The `offset 0` stops the planner from using an index.
 */
export function sampledRows(schema: string, table: JobTable): string {
  return `generate_series(s.stride / 2, s.pages - 1, s.stride) as page,
    lateral (select * from ${tableOf(schema, table)}
              where ctid >= format('(%s,0)', page)::tid and ctid < format('(%s,0)', page + 1)::tid offset 0) ${ALIASES[table]}`;
}

/** Limits how much of a table one query may read. */
export interface ReadBudget {
  /** The number of newest rows that are read without sampling. */
  readonly rows: number;
  /** The number of pages that are sampled to estimate the older rows. */
  readonly pages: number;
}

export const DEFAULT_READ_BUDGET: ReadBudget = { rows: 10_000, pages: 1_000 };
/** A smaller budget for queries that must compute the error group of each row, which is expensive. */
export const ERROR_READ_BUDGET: ReadBudget = { rows: 2_000, pages: 150 };

/**
 * Returns two CTEs. `surveyed (id, …columns, weight)` holds the newest rows of a table and a sample of its older rows.
 * `rest` has one row with the distance between sampled pages (`stride`), or no row if the table has no older rows.
 */
export function survey(
  schema: string,
  table: JobTable,
  columns: string,
  { rows, pages }: ReadBudget,
): string {
  const id = `${ALIASES[table]}.id`;
  const newest = `from ${tableOf(schema, table)} order by ${id} desc`;
  return `
rest as materialized (
  select * from (select ${id} as newest ${newest} offset ${rows} limit 1) e, (${strideOf(schema, table, pages)}) s
),
surveyed as (
  (select ${id}, ${columns}, 1::bigint as weight ${newest} limit ${rows})
  union all
  select ${id}, ${columns}, s.stride from rest s, ${sampledRows(schema, table)} where ${id} <= s.newest
)`;
}

/**
 * An SQL condition for a statement that uses `survey`. It is true if the sample skipped any pages, which makes the
 * result an estimate.
 */
export const IS_ESTIMATED = 'exists (select from rest where stride > 1)';
