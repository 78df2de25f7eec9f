/**
 * Sends signals, and wakes the jobs that wait for them. The PostgreSQL step store calls this file. Waking is a separate
 * statement that runs after the signal has committed. Otherwise it could miss a job that started to wait in the
 * meantime.
 */
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { NewSignal, Woken } from '../../../store/steps/step-store.js';
import { isInside } from '../callers-transaction.js';
import type { PostgresSession } from '../session.js';
import {
  FIRST_ID,
  type MakeStatement,
  type MarkableStatement,
  type Row,
  storeClock,
} from '../sql/statements.js';
import { INBOX, STATUS } from '../sql/job-codes.js';

/**
 * One call of `wake` processes at most `MAX_SIGNALS` signals, and at most `MAX_JOBS_PER_SIGNAL` jobs for each signal.
 */
const MAX_SIGNALS = 200;
const MAX_JOBS_PER_SIGNAL = 500;
const MAX_REMOVED = 1_000;

/**
 * Builds the statement that inserts a signal, and a row in `signal_news` for `wake` to process. Parameters: `$1` clock
 * offset, `$2` name, `$3` key, `$4` id, `$5` payload, `$6` tenant, `$7` perTenant. `$8` is the unique value that
 * identifies the caller's transaction (`mark`), if it has one.
 */
const insertText = (schema: string, inside: string): string => `
with sent as (
  insert into ${schema}.signal (name, key, id, payload, tenant, per_tenant, at)
  select $2::text, $3::text, $4::text, $5::text::json, $6::text, $7::boolean, ${storeClock('$1')} where ${inside}
  returning name, key, case when per_tenant then tenant else '' end as tenant
),
told as (insert into ${schema}.signal_news (signal, key, tenant) select name, key, tenant from sent)
select null::text as id where not exists (select from sent)`;

const insertSignal: MarkableStatement = {
  plain: (schema) => ({ name: 'ratchet-signal', text: insertText(schema, 'true') }),
  marked: (schema) => ({ text: insertText(schema, isInside('$8')) }),
};

export async function sendSignal(
  session: PostgresSession,
  signal: NewSignal,
  transaction?: StoreTransaction,
): Promise<void> {
  const { name, key, id, payload, tenant = '', perTenant = false } = signal;
  await session.encoding.require(
    [signal],
    () => [name, { name, key, id, payload, tenant }],
    session.byApp(transaction),
  );
  await session.write(
    insertSignal,
    [session.offsetMs, name, key, id, payload, tenant, perTenant],
    transaction,
  );
}

/** Selects the next jobs that wait for the news `n`. Each condition of `wakeJobs` is one range of an index. */
const nextWaiting = (schema: string, condition: string): string => `
    (select w.job_id from ${schema}.step_wait w where w.signal = n.signal and w.key = n.key and ${condition}
        and w.job_id > coalesce(n.after, '${FIRST_ID}') order by w.signal, w.key, w.job_id limit ${MAX_JOBS_PER_SIGNAL})`;

/**
 * Returns the CTEs that wake the jobs in the CTE `waiting (job_id)`, at the time in `clock`. The CTE `held` lists the jobs
 * that no other session had locked. `wakeJobs` gives the rules.
 */
export const wakingJobs = (schema: string): string => `held as materialized (
  select j.id, j.status, j.waits and j.scheduled_at > c.now as sleeps, j.lane, j.priority, j.line is null as is_plain
    from clock c cross join ${schema}.job j where j.id = any (array(select job_id from waiting)) for update of j skip locked
),
heads as materialized (
  select s.lane, s.priority, least(c.now, (
           select p.scheduled_at from ${schema}.job p where p.status = ${STATUS.pending} and p.crashes < 2 and p.lane = s.lane and p.priority = s.priority
            order by p.lane, p.priority, p.scheduled_at, p.id limit 1)) as at
    from clock c cross join (select distinct lane, priority from held where status <> ${STATUS.running} and sleeps) s
),
marked as (update ${schema}.job j set woken = true where j.id = any (array(select id from held where status = ${STATUS.running}))),
woken as (
  update ${schema}.job j set waits = false, scheduled_at = (select h.at from heads h where h.lane = j.lane and h.priority = j.priority)
   where j.id = any (array(select id from held where status <> ${STATUS.running} and sleeps))
)`;

/** SQL for the value that `streamsOf` reads. */
export const WOKEN_STREAMS = `(select json_agg(json_build_object('lane', h.lane, 'priority', h.priority, 'behind', h.at < c.now)) from heads h cross join clock c)::text`;

export function streamsOf(row: Row | undefined): Woken['streams'] {
  return JSON.parse((row?.['streams'] ?? '[]') as string) as Woken['streams'];
}

/**
 * Wakes the jobs that wait for the signals in `signal_news`. `$1` is the clock offset.
 *
 * - A job's row is locked whatever its status, because a running job may be about to suspend. If another session has
 *   locked the row, the job is skipped and the signal stays in `signal_news`.
 * - A woken job moves to the front of its lane and priority, so that it does not wait behind the backlog a second time.
 * - The commit is asynchronous. If a server crash loses this commit, the rows of `signal_news` come back too. The
 *   commit of the job's next claim flushes both commits to disk.
 */
const wakeJobs: MakeStatement = (schema) => ({
  name: 'ratchet-wake',
  text: `
with clock as materialized (select ${storeClock('$1')} as now, set_config('synchronous_commit', 'off', true)),
news as materialized (
  select n.ctid as place, n.signal, n.key, n.tenant, n.after from ${schema}.signal_news n order by n.at limit ${MAX_SIGNALS} for update skip locked
),
waiting as materialized (
  select n.place, w.job_id from news n cross join lateral (
    ${nextWaiting(schema, `w.tenant = ''`)}
    union all ${nextWaiting(schema, `n.tenant <> '' and w.tenant = n.tenant`)}
    union all ${nextWaiting(schema, `n.tenant = '' and w.tenant <> ''`)}
    order by job_id limit ${MAX_JOBS_PER_SIGNAL}) w
),
${wakingJobs(schema)},
rest as materialized (
  select w.place, max(w.job_id::text)::uuid as last, bool_or(w.is_held) as is_held
    from (select w.*, w.job_id not in (select id from held) and (select true from ${schema}.job j where j.id = w.job_id) is true as is_held
            from waiting w) w
   group by w.place having count(*) = ${MAX_JOBS_PER_SIGNAL} or bool_or(w.is_held)
),
kept as (
  update ${schema}.signal_news n set at = clock_timestamp(), after = case when r.is_held then n.after else r.last end
    from rest r where n.ctid = r.place
),
done as (delete from ${schema}.signal_news n where n.ctid = any (array(select place from news where place not in (select place from rest))))
select ${WOKEN_STREAMS} as streams,
       case when exists (select from rest where not is_held) then 'now' when exists (select from rest) then 'soon'
            when (select count(*) from news) = ${MAX_SIGNALS} then 'now' end as again`,
});

export async function wake(session: PostgresSession): Promise<Woken> {
  const [row] = await session.pinned('record', wakeJobs, [session.offsetMs]);
  return {
    streams: streamsOf(row),
    again: (row?.['again'] ?? undefined) as Woken['again'],
  };
}

/** Returns a row if any job waits for the signal with the name `$1` and the key `$2`. */
const selectAwaited: MakeStatement = (schema) => ({
  text: `select true from ${schema}.step_wait w where w.signal = $1::text and w.key = $2::text limit 1`,
});

export async function isAwaited(
  session: PostgresSession,
  { name, key }: Pick<NewSignal, 'name' | 'key'>,
): Promise<boolean> {
  return (await session.planned(selectAwaited, [name, key])).length > 0;
}

const selectAwaitedPerTenant: MakeStatement = (schema) => ({
  text: `select true from ${schema}.step_wait w
          where w.signal = $1::text and w.key = $2::text and w.per_tenant and $3::text in ('', w.tenant) limit 1`,
});

export async function isAwaitedPerTenant(
  session: PostgresSession,
  { name, key, tenant = '' }: Pick<NewSignal, 'name' | 'key' | 'tenant'>,
): Promise<boolean> {
  return (await session.planned(selectAwaitedPerTenant, [name, key, tenant])).length > 0;
}

const deleteOfTenant: MakeStatement = (schema) => ({
  text: `
with news as (delete from ${schema}.signal_news where tenant = $1::text),
posted as (
  delete from ${schema}.inbox where id = any (array(select id from ${schema}.inbox where tenant = $1::text and tenant <> '' limit ${MAX_REMOVED})) returning true
),
sent as (
  delete from ${schema}.signal
   where no = any (array(select no from ${schema}.signal where tenant = $1::text and tenant <> '' and ascii(tenant) <> 31 limit ${MAX_REMOVED})) returning true
)
select * from posted union all select * from sent`,
});

export async function removeSignalsOf(session: PostgresSession, tenant: string): Promise<number> {
  const { length } = await session.app(deleteOfTenant, [tenant]);
  return length === 0 ? 0 : length + (await removeSignalsOf(session, tenant));
}

const selectInUse: MakeStatement = (schema) => ({
  text: `
select (exists (select from ${schema}.step_wait w where w.signal is not null) or exists (select from ${schema}.signal_news)
     or exists (select from ${schema}.inbox i where i.state < ${INBOX.aside}) or exists (select from ${schema}.batch b where b.ended_at is null))::text as used`,
});

export async function isInUse(session: PostgresSession): Promise<boolean> {
  return (await session.service(selectInUse))[0]?.['used'] === 'true';
}
