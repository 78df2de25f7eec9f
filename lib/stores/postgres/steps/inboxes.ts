/**
 * Stores the inboxes of business keys (store/steps/inbox.ts) for the PostgreSQL step store. waits.ts reads them. Only
 * the job that reads a signal may wait for a row's lock, so these statements skip locked rows.
 */
import {
  backlogOf,
  INBOX_PAGE,
  type InboxChange,
  type InboxesToCheck,
  inboxOf,
  type InboxSignal,
  type UnheldInbox,
} from '../../../store/steps/inbox.js';
import type { CheckedInboxes } from '../../../store/steps/step-store.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { isInside } from '../callers-transaction.js';
import type { PostgresSession } from '../session.js';
import { INBOX, UNDO } from '../sql/job-codes.js';
import { tenantIn } from '../sql/job-columns.js';
import { FIRST_ID, type MakeStatement, type MarkableStatement, storeClock } from '../sql/statements.js';
import { isHeld } from './records.js';
import { streamsOf, WOKEN_STREAMS, wakingJobs } from './signals.js';

/** SQL for the id of the job `j`, or null if the job is being undone, and so reads no more signals. */
const READER = `case when j.undo is distinct from ${UNDO.begun} then j.id end`;

/**
 * Builds the statement that appends a signal. Parameters: `$1` clock offset, `$2` identity, `$3` inbox, `$4` job name,
 * `$5` business key, `$6` signal, `$7` tenant, `$8` payload, `$9` start, `$10` the job that is meant, or null for the holder,
 * and `$11` whether to store the signal without that job. `$12` identifies the caller's transaction, if it has a `mark`.
 */
const postText = (schema: string, inside: string): string => `
with holder as materialized (
  select j.id, ${READER} as reader from ${schema}.job j
   where j.business_key = $5::text and j.name = $4::text and coalesce(j.id = $10::uuid, coalesce(${tenantIn('j')}, '') = $7::text)
   order by uuid_send(j.id) desc limit 1
),
original as materialized (select i.job_id from ${schema}.inbox i where i.id = $2::uuid),
posted as (
  insert into ${schema}.inbox (id, inbox, name, business_key, signal, tenant, payload, start, job_id, at)
  select $2::uuid, $3::uuid, $4::text, $5::text, $6::text, $7::text, $8::text::json, $9::text, (select reader from holder), ${storeClock('$1')}
   where ${inside} and not exists (select from original) and ($11::boolean or exists (select from holder))
      on conflict (id) do nothing
)
select case when ${inside} then coalesce((select id::text from holder), (select job_id::text from original), case when $11::boolean then $10::uuid::text end, '') end as id`;

const insertSignal: MarkableStatement = {
  plain: (schema) => ({ name: 'ratchet-post', text: postText(schema, 'true') }),
  marked: (schema) => ({ text: postText(schema, isInside('$12')) }),
};

export async function post(
  session: PostgresSession,
  { identity, name, businessKey, signal, tenant = '', payload, start, to }: InboxSignal,
  transaction?: StoreTransaction,
): Promise<string | undefined> {
  const texts = { name, businessKey, signal, tenant, payload, start };
  await session.encoding.require([texts], () => [signal, texts], session.byApp(transaction));
  const meant = to === 'holder' ? [null, false] : [to.id, !to.orNothing];
  const parameters = [
    session.offsetMs,
    identity,
    inboxOf(name, businessKey),
    ...Object.values(texts),
    ...meant,
  ];
  const [row] = await session.write(insertSignal, parameters, transaction);
  return (row?.['id'] as string) || undefined;
}

/**
 * Checks the inboxes in `$2`, or else one page of those after `$3`. `$1` is the clock offset. A new signal only becomes known
 * once its job has been woken, or does not wait for it. The commit is asynchronous, as in `wake`.
 */
const checkSome: MakeStatement = (schema) => ({
  name: 'ratchet-check-inboxes',
  text: `
with clock as materialized (select ${storeClock('$1')} as now, set_config('synchronous_commit', 'off', true)),
page as materialized (
  select i.inbox from ${schema}.inbox i where $2::uuid[] is null and i.inbox > $3::uuid and i.state < ${INBOX.aside} order by i.inbox limit ${INBOX_PAGE}
),
boxes as materialized (
  select b.inbox, n.id, n.name, n.business_key, n.job_id, n.offered, h.id as holder, h.reader
    from (select unnest($2::uuid[]) union select inbox from page) b (inbox)
   cross join lateral (
     select i.id, i.name, i.business_key, i.job_id, i.offered from ${schema}.inbox i
      where i.inbox = b.inbox and i.state < ${INBOX.aside} order by i.inbox desc, i.no desc limit 1) n
    left join lateral (select j.id, ${READER} as reader from ${schema}.job j where j.business_key = n.business_key and j.name = n.name limit 1) h on true
),
news as materialized (
  select n.id, b.holder, (select true from ${schema}.step_wait w where w.job_id = b.holder and w.signal = n.signal limit 1) is true as is_awaited
    from boxes b cross join lateral (
      select i.id, i.signal from ${schema}.inbox i where i.inbox = b.inbox and i.state = ${INBOX.new} limit ${INBOX_PAGE}) n
   where b.holder is not null
),
waiting as materialized (select distinct holder as job_id from news where is_awaited),
${wakingJobs(schema)},
changes as materialized (
  select id, bool_or(is_known) as is_known, max(reader::text)::uuid as reader
    from (select id, true as is_known, null::uuid as reader from news where not is_awaited or holder in (select id from held)
          union all select id, false, reader from boxes where reader is distinct from job_id and reader is not null) c
   group by id
),
locked as materialized (
  select i.id from ${schema}.inbox i where i.id = any (array(select id from changes)) and i.state < ${INBOX.aside} for update skip locked
),
changed as (
  update ${schema}.inbox i
     set state = case when c.is_known then ${INBOX.known} else i.state end, job_id = coalesce(c.reader, i.job_id)
    from changes c where i.id = any (array[c.id]) and (c.id in (select id from locked)) is true
)
select ${WOKEN_STREAMS} as streams,
       ((select count(*) from waiting) > (select count(*) from held))::text as is_locked,
       (select max(inbox::text) from page having count(*) = ${INBOX_PAGE}) as next,
       (select json_agg(json_build_object(
                 'inbox', b.inbox, 'newest', b.id, 'name', b.name, 'businessKey', b.business_key, 'jobId', b.job_id, 'offered', b.offered,
                 'start', (select i.start from ${schema}.inbox i where i.id = b.id), 'oldest', u.oldest, 'count', u.count))
          from boxes b cross join lateral (
            select (array_agg(u.id))[1] as oldest, count(*) as count
              from (select i.id from ${schema}.inbox i where i.inbox = b.inbox and i.state < ${INBOX.read} order by i.inbox, i.no limit ${INBOX_PAGE}) u) u
         where b.holder is null)::text as unheld`,
});

type UnheldRow = Pick<UnheldInbox, 'inbox' | 'newest' | 'name' | 'businessKey' | 'start'> &
  Record<'jobId' | 'offered', string | null> & { oldest: string; count: number };

export async function checkInboxes(session: PostgresSession, which: InboxesToCheck): Promise<CheckedInboxes> {
  const given = 'inboxes' in which ? [which.inboxes, FIRST_ID] : [null, which.after ?? FIRST_ID];
  const use = 'inboxes' in which ? 'record' : 'service';
  const [row = {}] = await session.pinned(use, checkSome, [session.offsetMs, ...given]);
  const rows = JSON.parse((row['unheld'] ?? '[]') as string) as UnheldRow[];
  return {
    streams: streamsOf(row),
    again: row['is_locked'] === 'true' ? 'soon' : undefined,
    next: (row['next'] ?? undefined) as string | undefined,
    unheld: rows.map(({ jobId, offered, oldest, count, ...inbox }) => ({
      ...inbox,
      jobId: jobId ?? undefined,
      offered: offered ?? undefined,
      backlog: backlogOf(oldest, count),
    })),
  };
}

/** Parameters: `$1` the newest signal, `$2` the started job, and `$3` the backlog. */
const noteStart: MakeStatement = (schema) => ({
  text: `
with noted as (
  update ${schema}.inbox i set job_id = $2::uuid, offered = $3::text
   where i.id = (select n.id from ${schema}.inbox n where n.id = $1::uuid and n.state < ${INBOX.aside} for update skip locked) returning 1
)
select 'found' as tag from noted union all select 'found' from ${schema}.inbox n where n.id = $1::uuid and n.state >= ${INBOX.aside}`,
});

/** Parameters: `$1` inbox, `$2` its newest signal, and `$3` and `$4` the job and the backlog that this signal must still have. */
const setAside: MakeStatement = (schema) => ({
  text: `
update ${schema}.inbox i set state = ${INBOX.aside}, offered = null
 where i.id = any (array(
   select i.id from ${schema}.inbox i, (select n.no from ${schema}.inbox n where n.id = $2::uuid and n.state < ${INBOX.read}) n
    where i.inbox = $1::uuid and i.state < ${INBOX.aside} and i.no <= n.no
      and (i.no < n.no or (i.job_id is not distinct from $3::uuid and i.offered is not distinct from $4::text))
      for update of i skip locked))`,
});

/** Parameters: `$1` inbox, `$2` the redriven job, and `$3` the new value of `offered`. */
const noteRedrive: MakeStatement = (schema) => ({
  text: `
update ${schema}.inbox i set state = least(i.state, ${INBOX.known}), job_id = $2::uuid, offered = $3::text
 where i.state < ${INBOX.read} and i.id = (
   select n.id from ${schema}.inbox n where n.inbox = $1::uuid and n.state < ${INBOX.read} order by n.inbox desc, n.no desc limit 1)`,
});

/** Parameters: `$1` the redriven job, `$2` its claim number, and `$3` the waits whose signals become unread. */
const unreadAgain: MakeStatement = (schema) => ({
  text: `
update ${schema}.inbox i set state = ${INBOX.known}, step = null
 where i.job_id = $1::uuid and i.state = ${INBOX.read} and i.step = any ($3::text[])
   and exists (select from (values ($1::uuid, $2::bigint)) g (id, seq) join ${schema}.job j on ${isHeld(schema)} for share of j)`,
});

export async function changeInbox(
  session: PostgresSession,
  change: InboxChange,
): Promise<'missed' | undefined> {
  const { inbox, offered = null } = change;
  if ('redrivenId' in change && change.forgotten) {
    const { claimSeq, steps } = change.forgotten;
    await session.pinned('service', unreadAgain, [change.redrivenId, claimSeq, steps]);
  }
  if ('redrivenId' in change)
    await session.pinned('service', noteRedrive, [inbox, change.redrivenId, offered]);
  else if ('startedId' in change) {
    const found = await session.pinned('service', noteStart, [change.newest, change.startedId, offered]);
    if (found.length === 0) return 'missed';
  } else await session.pinned('service', setAside, [inbox, change.newest, change.jobId ?? null, offered]);
  return undefined;
}

const selectUnread: MakeStatement = (schema) => ({
  text: `select count(*)::text as count from ${schema}.inbox i where i.inbox = $1::uuid and i.state < ${INBOX.read}`,
});

export async function countUnread(session: PostgresSession, inbox: string): Promise<number> {
  return Number((await session.planned(selectUnread, [inbox]))[0]?.['count']);
}
