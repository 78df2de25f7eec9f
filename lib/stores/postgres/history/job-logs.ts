/**
 * The table `job_log`. It is written on the service connection: in no handler's transaction, in no claim's way, and also while
 * handlers hold every connection of the application's pool.
 */
import type { LogLimits, StoredLogLine } from '../../../store/job-logs.js';
import type { PostgresSession } from '../session.js';
import type { MakeStatement } from '../sql.js';
import { LOG_ROWS } from './job-rows.js';

/** `$1` lines as JSON. After a lost reply they come again. */
const insertLines: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.job_log (job_id, claim_seq, number, execution, gap, at, node, level, message, trace_id)
select * from json_to_recordset($1::json) as l ("jobId" uuid, "claimSeq" bigint, number bigint, execution int, gap bigint,
                                                at timestamptz, node text, level text, message text, "traceId" text)
    on conflict do nothing`,
});

/** `$1` jobs, `$2` lines and `$3` bytes that each may keep. `edge` is the oldest line that stays: its gap takes those that go. */
const trimLines: MakeStatement = (schema) => ({
  text: `
with edge as materialized (
  select a.id, e.* from unnest($1::uuid[]) as a (id), lateral (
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

/** `$1` a job. Lines that have outlived it are not shown, while they wait for the sweep. */
const selectLines: MakeStatement = (schema) => ({
  text: `
select json_strip_nulls(json_build_object('jobId', job_id, 'claimSeq', claim_seq::text, 'number', number, 'execution', execution,
         'gap', gap, 'at', at, 'node', node, 'level', level, 'message', message, 'traceId', trace_id))::text as row
  from ${schema}.job_log where job_id = $1::uuid and exists (select from ${schema}.jobs where id = $1::uuid)
 order by claim_seq, number`,
});

export async function logsOf(session: PostgresSession, id: string): Promise<StoredLogLine[]> {
  return (await session.read(selectLines, [id])).map(({ row }) => {
    const line = JSON.parse(row as string) as Omit<StoredLogLine, 'at'> & { at: string };
    return { ...line, at: new Date(line.at) };
  });
}
