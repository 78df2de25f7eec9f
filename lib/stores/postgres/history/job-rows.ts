/** The tables in which a job may have many rows, its log lines and its steps. No foreign key takes them along when the job goes. */
import type { PostgresSession } from '../session.js';
import { type MakeStatement, requireUnlocked } from '../sql.js';

/** Of one statement. A thousand jobs may have millions, and rescues and the drain wait for the same connection. */
export const MOST_DELETED_ROWS = 5_000;

export class JobRows {
  readonly requireUnlocked: MakeStatement;

  constructor(readonly table: string) {
    this.requireUnlocked = requireUnlocked(table);
  }

  /** `$1` jobs. In their order: those before `last` have no rows left. */
  readonly #deletePage: MakeStatement = (schema) => ({
    text: `
with page as materialized (
  select ctid, job_id from ${schema}.${this.table} where job_id = any ($1::uuid[]) order by job_id limit ${MOST_DELETED_ROWS}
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
      if ((page?.['deleted'] as number) < MOST_DELETED_ROWS) return;
      left = left.filter((id) => id >= (page?.['last'] as string));
    }
  }

  /** A column, named as the table: the JSON array of those `id` of the CTE `jobs` that have rows. An empty table is looked at once. */
  owners(schema: string, jobs: string): string {
    const table = `${schema}.${this.table}`;
    return `to_json(array(select id from ${jobs} where (select true from ${table} order by job_id limit 1)
         and (select true from ${table} where job_id = ${jobs}.id limit 1)))::text as ${this.table}`;
  }
}

export const LOG_ROWS = new JobRows('job_log');
export const STEP_ROWS = new JobRows('step');
