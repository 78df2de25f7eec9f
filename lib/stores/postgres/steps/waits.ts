/**
 * Handles calls such as `ctx.waitForSignal` and `ctx.sleep` (waits) for the PostgreSQL step store. One statement reads
 * the signals and timers that have arrived for running jobs. The worker then matches them to the jobs' waits (see
 * worker/steps/match-waits.ts), and another statement records the results. Waking a job only makes it due, and records
 * no result.
 */
import { jsonText } from '../../../jobs/values/json-writer.js';
import {
  BATCH_END,
  type OpenWaitsState,
  type StepStore,
  type WaitCheck,
  type WaitEndings,
} from '../../../store/steps/step-store.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, type Row, storeClock } from '../sql/statements.js';
import { claimParameters, isHeld, unserved, unservedOf } from './records.js';

/**
 * SQL for the identity of the signal `s`. Repeats of a signal have the same identity, and a job receives only one of
 * them.
 */
const IDENTITY = `s.name || E'\\t' || s.key || E'\\t' || s.id`;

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
 */
const selectWaits: MakeStatement = (schema) => ({
  name: 'ratchet-check-waits',
  text: `
with clock as materialized (select ${storeClock('$3')} as now)
select g.id,
       (select json_agg(json_build_array(
                 w.step, w.branch,
                 ${micros(`case when w.until <= c.now then w.until
                                when w.signal = '${BATCH_END}' then (select b.ended_at from ${schema}.batch b where b.id = w.key::uuid) end`)},
                 case when w.until > c.now then date_part('epoch', w.until - c.now) * 1000 end,
                 case when ${IS_SIGNAL} then ${SOURCE} end))
          from ${schema}.step_wait w where w.job_id = g.id) as branches,
       (select json_agg(json_build_array(${SOURCE}, f.found = w.branches + g.ahead, f.signals))
          from (select w.signal, w.key, w.since, w.tenant, w.per_tenant, count(*) as branches from ${schema}.step_wait w
                 where g.ahead >= 0 and w.job_id = g.id and (${IS_SIGNAL}) is true group by w.signal, w.key, w.since, w.tenant, w.per_tenant) w
         cross join lateral (
           select count(*) as found, json_agg(json_build_array(s.no::text, s.identity, ${micros('s.at')}) order by s.at, s.no) as signals
             from (select s.no, s.at, ${IDENTITY} as identity from ${schema}.signal s
                    where s.name = w.signal and s.key = w.key and s.at >= w.since and ${reaches('s')}
                      and case when ${IDENTITY} not in (select t.took from ${schema}.step t where t.job_id = g.id and t.took is not null)
                               then (select true from ${schema}.signal e where e.name = s.name and e.key = s.key and e.id = s.id and e.at < w.since and ${reaches('e')}
                                      order by e.name, e.key, e.id, e.at limit 1) is null end
                    order by s.name, s.key, s.at, s.no limit w.branches + g.ahead) s
         ) f where f.found > 0) as sources
  from clock c cross join unnest($1::uuid[], $2::bigint[], $4::int[]) as g (id, seq, ahead) join ${schema}.job j on ${isHeld(schema)}`,
});

type StoredBranch = [
  step: string,
  branch: string,
  at: number | null,
  dueInMs: number | null,
  source: string | null,
];
type StoredSource = [source: string, isCut: boolean, signals: [no: string, identity: string, at: number][]];

export async function checkWaits(
  session: PostgresSession,
  checks: readonly WaitCheck[],
): ReturnType<StepStore['checkWaits']> {
  const ahead = checks.map(({ signalsAhead = -1 }) => signalsAhead);
  const rows = await session.record(selectWaits, [...claimParameters(checks), session.offsetMs, ahead]);
  return new Map(rows.map((row) => [row['id'] as string, stateOf(row)]));
}

function stateOf({ branches, sources }: Row): OpenWaitsState {
  return {
    branches: ((branches ?? []) as StoredBranch[]).map(([step, branch, at, dueInMs, source]) => ({
      step,
      branch,
      came: at === null ? undefined : { at, rank: 0 },
      dueInMs: dueInMs ?? undefined,
      source: source ?? undefined,
    })),
    sources: new Map(
      ((sources ?? []) as StoredSource[]).map(([source, isCut, signals]) => [
        source,
        { isCut, signals: signals.map(([ref, identity, at]) => ({ ref, identity, at, rank: Number(ref) })) },
      ]),
    ),
  };
}

/**
 * Records the results of calls such as `ctx.waitForSignal` whose signal or timer has arrived. Parameters: `$1` job ids,
 * `$2` claim numbers, `$3` clock offset, `$4` the results as JSON.
 */
const updateWaits: MakeStatement = (schema) => ({
  name: 'ratchet-end-waits',
  text: `
with clock as materialized (select ${storeClock('$3')} as now),
held as materialized (
  select g.id from unnest($1::uuid[], $2::bigint[]) as g (id, seq) join ${schema}.job j on ${isHeld(schema)} for update of j skip locked
),
found as materialized (
  select e.id, e.step, e.answer, json_build_object('key', e.branch, 'value', s.payload) as value, s.identity
    from json_to_recordset($4::json) as e (id uuid, step text, branch text, signal bigint, answer int)
    left join lateral (select s.payload, ${IDENTITY} as identity from ${schema}.signal s where s.no = e.signal limit 1) s on true
   where e.id in (select id from held) is true and (e.signal is null or s.identity is not null)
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
union all select f.id::text, 'ended', f.step, f.value::text from found f`,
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
      signal: signalRef,
      answer: answerNo,
    })),
  );
  const rows = await session.record(updateWaits, [
    ...claimParameters(jobs),
    session.offsetMs,
    jsonText(endings),
  ]);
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
