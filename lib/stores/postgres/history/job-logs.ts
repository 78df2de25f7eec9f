/**
 * Writes and reads the stored log lines of jobs (the table `job_log`) for `postgresJobRecords`. Lines are written on
 * the node's connection for background work (`service`). So the writes are not part of a handler's transaction, do not
 * delay claims, and can be saved even while handlers use every connection of the app's pool.
 */
import type { LogLimits, StoredLogLine } from '../../../store/jobs/job-logs.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql/statements.js';
import { LOG_ROWS } from './job-rows.js';
import { isStored } from './leftovers.js';

/**
 * Inserts the log lines in the JSON array `$1`. Duplicates are ignored, because lines are sent again after a lost
 * reply.
 */
const insertLines: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.job_log (job_id, claim_seq, number, execution, gap, at, node, level, message, trace_id)
select * from json_to_recordset($1::json) as l ("jobId" uuid, "claimSeq" bigint, number bigint, execution int, gap bigint,
                                                at timestamptz, node text, level text, message text, "traceId" text)
    on conflict do nothing`,
});

/**
 * Deletes the oldest log lines of the jobs `$1`, so that each job keeps at most `$2` lines and `$3` bytes. The CTE
 * `edge` finds the oldest line that is kept. That line's `gap` column, which counts the lines dropped before it, grows
 * by the number of deleted lines.
 *
 * All lines of a job are deleted if the job no longer exists. The last lines of a job are saved after its end, and a
 * discard may have come first.
 */
const trimLines: MakeStatement = (schema) => ({
  text: `
with given as materialized (
  select a.id, ${isStored(schema, 'a.id')} as is_stored
    from unnest($1::uuid[]) as a (id)
),
orphaned as (delete from ${schema}.job_log where job_id = any (array(select id from given where not is_stored))),
edge as materialized (
  select a.id, e.* from (select id from given where is_stored) a, lateral (
    select claim_seq, number from (
      select claim_seq, number, row_number() over newest as lines, sum(octet_length(message)) over newest as bytes
        from ${schema}.job_log where job_id = a.id
      window newest as (order by claim_seq desc, number desc rows unbounded preceding)
    ) w where lines = 1 or (lines <= $2::int and bytes <= $3::int) order by lines desc limit 1
  ) e
),
gone as (
  delete from ${schema}.job_log l using edge e
   where l.job_id = any (array[e.id]) and (l.claim_seq, l.number) < (e.claim_seq, e.number)
  returning e.*, l.gap
)
update ${schema}.job_log l set gap = l.gap + g.lines
  from (select id, claim_seq, number, sum(gap + 1) as lines from gone group by 1, 2, 3) g
 where l.job_id = any (array[g.id]) and l.claim_seq = g.claim_seq and l.number = g.number`,
});

export async function appendLogs(
  session: PostgresSession,
  lines: readonly StoredLogLine[],
  { logLines, logBytes }: LogLimits,
): Promise<void> {
  const [storable] = await session.encoding.clean([{ value: JSON.stringify(lines) }], session.byService);
  await session.service(LOG_ROWS.requireUnlocked);
  await session.service(insertLines, [storable?.value]);
  await session.service(trimLines, [[...new Set(lines.map(({ jobId }) => jobId))], logLines, logBytes]);
}

/**
 * Reads the log lines of the job `$1`. If the job has been deleted, no lines are returned, even if retention has not
 * removed them yet.
 */
const selectLines: MakeStatement = (schema) => ({
  text: `
select json_strip_nulls(json_build_object('jobId', job_id, 'claimSeq', claim_seq::text, 'number', number, 'execution', execution,
         'gap', gap, 'at', at, 'node', node, 'level', level, 'message', message, 'traceId', trace_id))::text as row
  from ${schema}.job_log where job_id = $1::uuid and exists (select from ${schema}.jobs where id = $1::uuid)
 order by claim_seq, number`,
});

export async function logsOf(session: PostgresSession, id: string): Promise<StoredLogLine[]> {
  return (await session.planned(selectLines, [id])).map(({ row }) => {
    const line = JSON.parse(row as string) as Omit<StoredLogLine, 'at'> & { at: string };
    return { ...line, at: new Date(line.at) };
  });
}
