/**
 * Handles calls such as `ctx.waitForSignal` and `ctx.sleep` (waits) for the PostgreSQL step store. One statement reads
 * the signals and timers that have arrived for running jobs. The worker then matches them to the jobs' waits (see
 * worker/steps/match-waits.ts), and another statement records the results. Waking a job only makes it due, and records
 * no result.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import { IN_INBOX } from '../../../store/steps/inbox.js';
import {
  BATCH_END,
  type OpenWaitsState,
  type StepStore,
  type WaitCheck,
  type WaitEndings,
} from '../../../store/steps/step-store.js';
import type { PostgresSession } from '../session.js';
import { INBOX } from '../sql/job-codes.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { claimParameters, isHeld, unserved, unservedOf } from './records.js';

/**
 * SQL for the identity of the signal `s`. Repeats of a signal have the same identity, and a job receives only one of
 * them.
 */
const IDENTITY = `s.name || E'\\t' || s.key || E'\\t' || s.id`;

/** Returns SQL for the value of `signal_taken.signal`. A hash keeps the index small, however long the names and keys are. */
export const takenKey = (identity: string): string => `sha256(convert_to(${identity}, 'UTF8'))`;

const micros = (time: string): string => `(date_part('epoch', ${time}) * 1000000)::bigint`;
const IS_SIGNAL = `w.signal <> '${BATCH_END}'`;
const SOURCE = `w.signal || E'\\t' || w.key || E'\\t' || ${micros('w.since')} || w.per_tenant`;

/** SQL condition: the signal with this alias reaches the wait `w`. See `SignalScope`. */
export const reaches = (signal: string): string =>
  `(not (${signal}.per_tenant or w.per_tenant) or w.tenant = '' or ${signal}.tenant in ('', w.tenant))`;

/**
 * Selects the signals and timers that the given jobs are waiting for, and the signals that each job has not received
 * yet. Parameters: `$1` job ids, `$2` claim numbers, `$3` clock offset, `$4` the number of extra signals to read for
 * each job, or -1 to read no signals.
 *
 * A job remembers every signal that it has received. Remembering only the latest would not be enough, because a long
 * transaction can commit an older signal after a newer one. With `not in`, the server hashes the received signals once
 * for each job, and only if it finds a signal to check.
 *
 * @param hasMore - True if a job has an inbox or a chain. `$5` then has the inboxes, `$6` the chains, and `$7` their starts.
 */
const waitsText = (schema: string, hasMore: boolean): string => {
  const since = hasMore
    ? `(w.since - coalesce(j.created_at - to_timestamp(g.started_ms / 1000), '0'))`
    : 'w.since';
  const isNewToChain = hasMore
    ? `and (g.chain is null or (select true from ${schema}.signal_taken t where t.chain_id = g.chain and t.signal = ${takenKey(IDENTITY)}) is null)`
    : '';
  return `
with clock as materialized (select ${storeClock('$3')} as now)
select g.id,
       (select json_agg(json_build_array(
                 w.step, w.branch,
                 ${micros(`case when w.until <= c.now then w.until
                                when w.signal = '${BATCH_END}' then (select b.ended_at from ${schema}.batch b where b.id = w.key::uuid) end`)},
                 case when w.until > c.now then date_part('epoch', w.until - c.now) * 1000 end,
                 case when ${IS_SIGNAL} then ${SOURCE} end${hasMore ? `, case when ${IS_SIGNAL} and g.inbox is not null then w.signal end` : ''}))
          from ${schema}.step_wait w where w.job_id = g.id) as branches,
       (select json_agg(json_build_array(${SOURCE}, f.found = w.branches + g.ahead, f.signals))
          from (select w.signal, w.key, w.since, w.tenant, w.per_tenant, count(*) as branches from ${schema}.step_wait w
                 where g.ahead >= 0 and w.job_id = g.id and (${IS_SIGNAL}) is true group by w.signal, w.key, w.since, w.tenant, w.per_tenant) w
         cross join lateral (
           select count(*) as found, json_agg(json_build_array(s.no::text, s.identity, ${micros('s.at')}) order by s.at, s.no) as signals
             from (select s.no, s.at, ${IDENTITY} as identity from ${schema}.signal s
                    where s.name = w.signal and s.key = w.key and s.at >= ${since} and ${reaches('s')} ${isNewToChain}
                      and case when ${IDENTITY} not in (select t.took from ${schema}.step t where t.job_id = g.id and t.took is not null)
                               then (select true from ${schema}.signal e where e.name = s.name and e.key = s.key and e.id = s.id and e.at < ${since} and ${reaches('e')}
                                      order by e.name, e.key, e.id, e.at limit 1) is null end
                    order by s.name, s.key, s.at, s.no limit w.branches + g.ahead) s
         ) f where f.found > 0) as sources${hasMore ? `, ${postedSources(schema)} as posted` : ''}
  from clock c cross join unnest($1::uuid[], $2::bigint[], $4::int[]${hasMore ? ', $5::uuid[], $6::uuid[], $7::float8[]' : ''})
       as g (id, seq, ahead${hasMore ? ', inbox, chain, started_ms' : ''}) join ${schema}.job j on ${isHeld(schema)}`;
};

/** Returns SQL for the unread signals in the inbox of the job `g`, in the form of its other sources. */
const postedSources = (schema: string): string => `
       (select json_agg(json_build_array('${IN_INBOX}' || w.signal, f.found = w.branches + g.ahead, f.signals))
          from (select w.signal, w.tenant, count(*) as branches from ${schema}.step_wait w
                 where g.ahead >= 0 and g.inbox is not null and w.job_id = g.id and (${IS_SIGNAL}) is true group by w.signal, w.tenant) w
         cross join lateral (
           select count(*) as found, json_agg(json_build_array(s.no::text, s.id, ${micros('s.at')}) order by s.no) as signals
             from (select s.no, s.id, s.at from ${schema}.inbox s
                    where s.inbox = g.inbox and s.state < ${INBOX.read} and s.signal = w.signal and (w.tenant = '' or s.tenant in ('', w.tenant))
                    order by s.inbox, s.no limit w.branches + g.ahead) s
         ) f where f.found > 0)`;

const selectWaits: MakeStatement = (schema) => ({
  name: 'ratchet-check-waits',
  text: waitsText(schema, false),
});
const selectMoreWaits: MakeStatement = (schema) => ({
  name: 'ratchet-check-more-waits',
  text: waitsText(schema, true),
});

type StoredBranch = [
  step: string,
  branch: string,
  at: number | null,
  dueInMs: number | null,
  source: string | null,
  postedSignal?: string | null,
];
type StoredSource = [source: string, isCut: boolean, signals: [no: string, identity: string, at: number][]];

export async function checkWaits(
  session: PostgresSession,
  checks: readonly WaitCheck[],
): ReturnType<StepStore['checkWaits']> {
  const ahead = checks.map(({ signalsAhead = -1 }) => signalsAhead);
  const parameters = [...claimParameters(checks), session.offsetMs, ahead];
  const rows = await (checks.some(({ inbox, chain }) => inbox ?? chain)
    ? session.record(selectMoreWaits, [
        ...parameters,
        checks.map(({ inbox = null }) => inbox),
        checks.map(({ chain }) => chain?.id ?? null),
        checks.map(({ chain }) => chain?.startedAtMs ?? null),
      ])
    : session.record(selectWaits, parameters));
  return new Map(rows.map((row) => [row['id'] as string, stateOf(row)]));
}

function stateOf({ branches, sources, posted }: Row): OpenWaitsState {
  return {
    branches: ((branches ?? []) as StoredBranch[]).flatMap(
      ([step, branch, at, dueInMs, source, postedSignal]) => {
        const came = at === null ? undefined : { at, rank: 0 };
        const open = { step, branch, came, dueInMs: dueInMs ?? undefined, source: source ?? undefined };
        return postedSignal ? [open, { ...open, source: IN_INBOX + postedSignal }] : open;
      },
    ),
    sources: new Map(
      ([sources ?? [], posted ?? []].flat() as StoredSource[]).map(([source, isCut, signals]) => {
        const refOf = (no: string, identity: string) =>
          source.startsWith(IN_INBOX) ? IN_INBOX + identity : no;
        const sent = signals.map(([no, identity, at]) => ({
          ref: refOf(no, identity),
          identity,
          at,
          rank: Number(no),
        }));
        return [source, { isCut, signals: sent }];
      }),
    ),
  };
}

/**
 * Records the results of calls such as `ctx.waitForSignal` whose signal or timer has arrived. Parameters: `$1` job ids,
 * `$2` claim numbers, `$3` clock offset, `$4` the results as JSON.
 *
 * @param hasPosted - True if a signal is in an inbox.
 */
const endingsText = (schema: string, hasPosted: boolean): string => `
with clock as materialized (select ${storeClock('$3')} as now),
held as materialized (
  select g.id from unnest($1::uuid[], $2::bigint[]) as g (id, seq) join ${schema}.job j on ${isHeld(schema)} for update of j skip locked
),${hasPosted ? readingPosted(schema) : ''}
found as materialized (
  select e.id, e.step, e.answer, json_build_object('key', e.branch, 'value', s.payload) as value, s.identity
    from json_to_recordset($4::json) as e (id uuid, step text, branch text, signal bigint, posted uuid, answer int)
    left join lateral (select s.payload, ${IDENTITY} as identity from ${schema}.signal s where s.no = e.signal limit 1) s on true
   where e.id in (select id from held) is true and e.posted is null and (e.signal is null or s.identity is not null)
  ${hasPosted ? `union all select r.id, r.step, r.answer, json_build_object('key', r.branch, 'value', r.payload), null from received r` : ''}
),
ended as (
  update ${schema}.step s set state = 'succeeded', value = f.value, took = f.identity, answer_no = f.answer, ended_at = (select now from clock)
    from found f where s.job_id = any (array[f.id]) and s.name = f.step
),
unawaited as (delete from ${schema}.step_wait w using found f where w.job_id = any (array[f.id]) and w.step = f.step),
forgiven as (
  update ${schema}.job j set failures = 0, crashes = 0
   where j.id = any (array(select f.id from found f where f.step not like '@%')) and j.failures + j.crashes > 0
)
select u.*, null as name, null as value from (${unserved(schema, '$1', '$2')}) u
union all select f.id::text, 'ended', f.step, f.value::text from found f`;

/** Returns the CTEs that mark the signals of inboxes as read, and make each job responsible for the rest of its inbox. */
const readingPosted = (schema: string): string => `
received as (
  update ${schema}.inbox i set state = ${INBOX.read}, job_id = e.id, step = e.step, offered = null
    from json_to_recordset($4::json) as e (id uuid, step text, branch text, posted uuid, answer int)
   where i.id = any (array[e.posted]) and e.id in (select id from held) is true and (i.state <> ${INBOX.read} or (i.job_id = e.id and i.step = e.step))
  returning e.id, e.step, e.branch, e.answer, i.payload, i.inbox, i.id as posted
),
adopted as (
  update ${schema}.inbox i set state = least(i.state, ${INBOX.known}), job_id = r.id
    from (select distinct id, inbox from received) r cross join lateral (
      select n.id from ${schema}.inbox n where n.inbox = r.inbox and n.state < ${INBOX.read} and n.id not in (select posted from received)
       order by n.inbox desc, n.no desc limit 1) n
   where i.id = any (array[n.id]) and i.state <> ${INBOX.read} and (i.state = ${INBOX.aside} or i.job_id is distinct from r.id)
),`;

const updateWaits: MakeStatement = (schema) => ({
  name: 'ratchet-end-waits',
  text: endingsText(schema, false),
});
const updatePostedWaits: MakeStatement = (schema) => ({
  name: 'ratchet-end-posted-waits',
  text: endingsText(schema, true),
});

export async function endWaits(
  session: PostgresSession,
  jobs: readonly WaitEndings[],
): ReturnType<StepStore['endWaits']> {
  const endings = jobs.flatMap(({ id, endings }) =>
    endings.map(({ step, branch, signalRef, answerNo }) => ({
      id,
      step,
      branch,
      ...(signalRef?.startsWith(IN_INBOX)
        ? { posted: signalRef.slice(IN_INBOX.length) }
        : { signal: signalRef }),
      answer: answerNo,
    })),
  );
  const rows = await session.record(
    endings.some((ending) => 'posted' in ending) ? updatePostedWaits : updateWaits,
    [...claimParameters(jobs), session.offsetMs, jsonText(endings)],
  );
  const values = new Map(jobs.map(({ id }) => [id, new Map<string, string>()]));
  for (const { id, tag, name, value } of rows)
    if (tag === 'ended') values.get(id as string)?.set(name as string, value as string);
  for (const job of jobs) {
    const names = [...(values.get(job.id)?.keys() ?? [])];
    const ended = names.map((name) => ({ name, state: 'succeeded', tries: 0 }) as const);
    if (ended.length > 0) session.recentWrites.wroteSteps(job, ended);
  }
  return { ...unservedOf(rows), values };
}
