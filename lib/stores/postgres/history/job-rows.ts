/**
 * Deletes the log lines, step records and streams of jobs, for retention and `postgresJobRecords`. A job can have many rows in
 * these tables, and no foreign key deletes the rows together with the job.
 */
import type { PostgresSession } from '../session.js';
import { type MakeStatement, requireUnlocked } from '../sql/statements.js';

/**
 * The maximum number of rows that one statement deletes. A thousand jobs can have millions of rows, and a long delete
 * would block rescues and the drain, which use the same connection.
 */
export const MAX_DELETED_ROWS = 5_000;

export class JobRows {
  readonly requireUnlocked: MakeStatement;

  /** @param order - The columns by which the rows are deleted. */
  constructor(
    readonly table: string,
    private readonly order = 'job_id',
  ) {
    this.requireUnlocked = requireUnlocked(table);
  }

  /**
   * Deletes up to `MAX_DELETED_ROWS` rows that belong to the jobs `$1`, in job id order. Returns the last job id that
   * it reached as `last`. Jobs with a lower id have no rows left.
   */
  readonly #deletePage: MakeStatement = (schema) => ({
    text: `
with page as materialized (
  select ctid, job_id from ${schema}.${this.table} where job_id = any ($1::uuid[]) order by ${this.order} limit ${MAX_DELETED_ROWS}
),
gone as (delete from ${schema}.${this.table} where ctid = any (array(select ctid from page)) returning 1)
select count(*)::int as deleted, (select job_id from page order by job_id desc limit 1) as last from gone`,
  });

  async delete(session: PostgresSession, ids: readonly string[], signal?: AbortSignal): Promise<void> {
    let left = ids;
    while (left.length > 0) {
      signal?.throwIfAborted();
      await session.service(this.requireUnlocked);
      const [page] = await session.service(this.#deletePage, [left]);
      if ((page?.['deleted'] as number) < MAX_DELETED_ROWS) return;
      left = left.filter((id) => id >= (page?.['last'] as string));
    }
  }

  /**
   * Returns an SQL column expression that lists, as a JSON array, which jobs of the CTE `jobs` have rows in this table.
   * The column is named after the table. If the table is empty, the lookup for each job is skipped.
   */
  owners(schema: string, jobs: string): string {
    const table = `${schema}.${this.table}`;
    return `to_json(array(select id from ${jobs} where (select true from ${table} order by job_id limit 1)
         and (select true from ${table} where job_id = ${jobs}.id limit 1)))::text as ${this.table}`;
  }
}

export const LOG_ROWS = new JobRows('job_log');
export const STEP_ROWS = new JobRows('step');
/** A reader relies on a stream being deleted from its start. */
export const STREAM_ROWS = new JobRows('stream', 'job_id, no');
