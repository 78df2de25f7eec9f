/** Ending the open waits of jobs that run. Only the job decides what it has waited for: a wake merely makes it due. */
import { type ClaimRef } from '../../store/job-store.js';
import { BATCH_END, type StepStore } from '../../store/step-store.js';
import { type PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql.js';
import { claimParameters, send, STANDS, unserved, unservedOf } from './records.js';

/** Tells a signal from its repeats, and from others. */
const TOOK = `s.name || E'\\t' || s.key || E'\\t' || s.id`;

/** `$1` ids, `$2` claims, `$3` offset. What came first decides, however late the job looks: a signal after the timer's time has lost. */
const endWaits: MakeStatement = (schema) => ({
  name: 'ratchet-end-waits',
  text: `
with clock as materialized (select ${storeClock('$3')} as now),
held as materialized (
  select g.id from unnest($1::uuid[], $2::bigint[]) as g (id, seq) join ${schema}.job j on ${STANDS} for update of j skip locked
),
found as materialized (
  select h.id, f.* from held h cross join lateral (
    select w.step, json_build_object('key', w.branch, 'value', s.payload) as value, s.took
      from ${schema}.step_wait w
      left join lateral (
        select s.payload, s.at, ${TOOK} as took from ${schema}.signal s
         where s.name = w.signal and s.key = w.key and s.at >= w.since
           and (select true from ${schema}.signal e where e.name = s.name and e.key = s.key and e.id = s.id and e.at < w.since
                 order by e.name, e.key, e.id, e.at limit 1) is null
           and ${TOOK} <> all (array(select t.took from ${schema}.step t where t.job_id = h.id and t.took is not null))
         order by s.name, s.key, s.at, s.no limit 1
      ) s on true
     cross join lateral (
       select coalesce(s.at, case when w.until <= (select now from clock) then w.until end,
                       case when w.signal = '${BATCH_END}' then (select b.ended_at from ${schema}.batch b where b.id = w.key::uuid) end) as at
     ) came
     where w.job_id = h.id and came.at is not null
     order by came.at, (select t.no from ${schema}.step t where t.job_id = w.job_id and t.name = w.step), w.branch limit 1
  ) f
),
ended as (
  update ${schema}.step s set state = 'succeeded', value = f.value, took = f.took, ended_at = (select now from clock)
    from found f where s.job_id = any (array[f.id]) and s.name = f.step
),
unawaited as (delete from ${schema}.step_wait w using found f where w.job_id = any (array[f.id]) and w.step = f.step),
forgiven as (
  update ${schema}.job j set failures = 0, crashes = 0 from found f
   where j.id = any (array[f.id]) and j.failures + j.crashes > 0 and f.step not like '@%'
)
select u.*, null as name, null as value from (${unserved(schema, '$1', '$2')}) u
union all select f.id::text, 'answer', f.step, f.value::text from found f`,
});

export async function lookAtWaits(
  session: PostgresSession,
  claims: readonly ClaimRef[],
): ReturnType<StepStore['look']> {
  const rows = await send(session, endWaits, [...claimParameters(claims), session.offsetMs]);
  const answers = rows.filter(({ tag }) => tag === 'answer');
  return {
    ...unservedOf(rows),
    answers: new Map(
      answers.map(({ id, name, value }) => [id as string, { name: name as string, value: value as string }]),
    ),
  };
}
