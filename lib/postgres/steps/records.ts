/** The records of jobs: loading them, writing them, and ending waits. Those of many jobs travel together, on the recorder's connection. */
import { isUuid } from '../../input/values.js';
import { isoText, jsonText } from '../../jobs/json-writer.js';
import { type StepInfo, STEPS_MARK } from '../../jobs/steps.js';
import { type ClaimRef, type StoreTransaction } from '../../store/job-store.js';
import {
  BATCH_END,
  NOTES,
  type StepRecord,
  type StepStore,
  type StepWrite,
  type Unserved,
} from '../../store/step-store.js';
import { isInside } from '../callers-transaction.js';
import { STANDSTILL_MS } from '../exchange/settle-within.js';
import { type PostgresSession } from '../session.js';
import { type MakeStatement, type MarkableStatement, type Row, storeClock } from '../sql.js';

/** As the fence of settle.ts: in a form that goes by the primary key. */
const STANDS = 'j.id = any (array[g.id]) and j.claim_seq = g.seq and j.status is not distinct from 1';

/** Of the CTEs `given (id, seq)` and `held (id)`: those that were not locked. */
const unserved = (schema: string): string => `
select g.id::text as id, case when (select true from ${schema}.job j where ${STANDS}) then 'skipped' else 'lost' end as tag
  from given g where g.id not in (select id from held)`;

const ms = (number: string): string => `${number} * interval '1 millisecond'`;

/**
 * `$1` ids, `$2` claims. Joined to the claim: a node that stood still must not take a job that others have ended meanwhile, and whose
 * records may be gone, for one that has none.
 */
const selectRecords: MakeStatement = (schema) => ({
  name: 'ratchet-load-steps',
  text: `
select g.id, (select json_agg(json_build_array(s.name, s.no, s.kind, s.state, s.value::text, s.error, s.tries, s.failures, s.compensates))
                from ${schema}.step s where s.job_id = g.id) as records
  from unnest($1::uuid[], $2::bigint[]) as g (id, seq) join ${schema}.job j on ${STANDS}`,
});

type StoredRecord = [
  string,
  number,
  StepRecord['kind'],
  StepRecord['state'],
  string | null,
  string | null,
  number,
  number,
  boolean,
];

export async function loadRecords(
  session: PostgresSession,
  claims: readonly ClaimRef[],
): ReturnType<StepStore['load']> {
  const rows = await send(session, selectRecords, claimParameters(claims));
  const decode = ([
    name,
    no,
    kind,
    state,
    value,
    error,
    tries,
    failures,
    compensates,
  ]: StoredRecord): StepRecord => ({
    name,
    no,
    kind,
    state,
    value: value ?? undefined,
    error: error ?? undefined,
    tries,
    failures,
    compensates,
  });
  return new Map(
    rows.map(({ id, records }) => [id as string, ((records ?? []) as StoredRecord[]).map(decode)]),
  );
}

/**
 * `$1` offset, `$2` jobs, `$3` records; unless it is `plain`, `$4` branches and `$5` records to forget. The job's row is locked, so that a
 * rescue or a cancel comes before, and this is refused, or after, and sees it. It is written only where something changes.
 */
function writeText(
  schema: string,
  { plain, locks, inside }: { plain: boolean; locks: 'skip' | 'within'; inside?: string },
): string {
  const standstill =
    locks === 'within' ? `, set_config('idle_in_transaction_session_timeout', '${STANDSTILL_MS}', true)` : '';
  const undo = `case when j.undo = 2 or h.undo is null then j.undo when h.undo = 'owed' then 1 end`;
  return `
with clock as materialized (select ${storeClock('$1')} as now${standstill} ${inside ? `where ${inside}` : ''}),
given as materialized (
  select g.* from clock cross join json_to_recordset($2::json) as g (id uuid, seq bigint, undo text, advances boolean, waits boolean)
),
held as materialized (
  select g.*, j.created_at from given g join ${schema}.job j on ${STANDS} for update of j ${locks === 'skip' ? 'skip locked' : ''}
),
marked as (
  update ${schema}.job j
     set version = j.version % ${STEPS_MARK} + ${STEPS_MARK}, undo = ${undo},
         failures = case when h.advances then 0 else j.failures end, crashes = case when h.advances then 0 else j.crashes end,
         waits = case when h.waits then false else j.waits end, woken = case when h.waits then null else j.woken end
    from held h
   where j.id = any (array[h.id])
     and (j.version <= ${STEPS_MARK} or j.undo is distinct from ${undo} or (h.advances and j.failures + j.crashes > 0)
          or (h.waits and (j.waits is null or j.woken)))
),
recorded as (
  insert into ${schema}.step as s (job_id, name, no, kind, state, value, error, tries, failures, compensates, began_at, ended_at)
  select r.id, r.name, r.no, r.kind, r.state, r.value::json, r.error, r.tries, r.failures, r.compensates,
         c.now - ${ms('coalesce(r.took, 0)')}, case when r.state <> 'open' then c.now end
    from clock c cross join json_to_recordset($3::json) as r (id uuid, name text, no int, kind text, state text, value text, error text,
         tries int, failures int, compensates boolean, took float8)
   where r.id in (select id from held) is true
  on conflict (job_id, name) do update
     set (state, value, error, tries, failures, ended_at)
       = (excluded.state, excluded.value, excluded.error, excluded.tries, excluded.failures, excluded.ended_at)
   where excluded.tries > s.tries or (s.state = 'open' and excluded.tries = s.tries)
)${
    plain
      ? ''
      : `,
awaited as (
  insert into ${schema}.step_wait (job_id, step, branch, signal, key, since, until)
  select w.id, w.step, w.branch, w.signal, w.key, (select j.created_at from ${schema}.job j where j.id = w.id) - ${ms('w.since')},
         coalesce(w.until, c.now + ${ms('w.delay')})
    from clock c cross join json_to_recordset($4::json) as w (id uuid, step text, branch text, signal text, key text, since float8,
         delay float8, until timestamptz)
   where w.id in (select id from held) is true
  on conflict do nothing
),
gone as materialized (select f.* from json_to_recordset($5::json) as f (id uuid, name text) where f.id in (select id from held) is true),
forgotten as (delete from ${schema}.step s using gone f where s.job_id = any (array[f.id]) and s.name = f.name and s.took is null),
-- A job gets each signal once, also when a redrive makes it wait anew.
spent as (
  update ${schema}.step s set name = '@took ' || s.no, kind = 'note', value = null from gone f
   where s.job_id = any (array[f.id]) and s.name = f.name and s.took is not null
),
unawaited as (delete from ${schema}.step_wait w using gone f where w.job_id = any (array[f.id]) and w.step = f.name)`
  }
${unserved(schema)}${inside ? '\n union all select null, null where not exists (select from clock)' : ''}`;
}

const writePlain: MakeStatement = (schema) => ({
  name: 'ratchet-write-steps',
  text: writeText(schema, { plain: true, locks: 'skip' }),
});
const writeAll: MakeStatement = (schema) => ({
  name: 'ratchet-write-waits',
  text: writeText(schema, { plain: false, locks: 'skip' }),
});
const writeInside: MarkableStatement = {
  plain: (schema) => ({ text: writeText(schema, { plain: false, locks: 'within' }) }),
  marked: (schema) => ({
    text: writeText(schema, { plain: false, locks: 'within', inside: isInside('$6') }),
  }),
};

export async function writeRecords(
  session: PostgresSession,
  writes: readonly StepWrite[],
): Promise<Unserved> {
  const parameters = await writeParameters(session, writes);
  const isPlain = writes.every(({ waits = [], forget = [] }) => waits.length + forget.length === 0);
  return unservedOf(
    await (isPlain ? send(session, writePlain, parameters.slice(0, 3)) : send(session, writeAll, parameters)),
  );
}

export async function writeWithin(
  session: PostgresSession,
  transaction: StoreTransaction,
  write: StepWrite,
): Promise<boolean> {
  return (
    (await session.write(writeInside, await writeParameters(session, [write], transaction), transaction))
      .length === 0
  );
}

async function writeParameters(
  session: PostgresSession,
  writes: readonly StepWrite[],
  transaction?: StoreTransaction,
): Promise<unknown[]> {
  const records = await session.encoding.clean(
    writes.flatMap(({ id, records: own, tookMs }) => own.map((record) => ({ id, took: tookMs, ...record }))),
    transaction ? session.byApp(transaction) : session.byService,
  );
  return [
    session.offsetMs,
    jsonText(
      writes.map(({ id, claimSeq, undo, advances, waits = [] }) => ({
        id,
        seq: claimSeq,
        undo,
        advances,
        waits: waits.length > 0,
      })),
    ),
    jsonText(records),
    jsonText(
      writes.flatMap(({ id, waits = [] }) =>
        waits.map(({ sinceMs, delayMs, until, ...wait }) => ({
          id,
          ...wait,
          since: sinceMs,
          delay: delayMs,
          until: until && isoText(until),
        })),
      ),
    ),
    jsonText(writes.flatMap(({ id, forget = [] }) => forget.map((name) => ({ id, name })))),
  ];
}

/** `$1` ids, `$2` claims, `$3` offset. What came first decides, however late the job looks: a signal after the timer's time has lost. */
const endWaits: MakeStatement = (schema) => {
  const took = `s.name || E'\\t' || s.key || E'\\t' || s.id`;
  return {
    name: 'ratchet-end-waits',
    text: `
with clock as materialized (select ${storeClock('$3')} as now),
given as materialized (select * from unnest($1::uuid[], $2::bigint[]) as g (id, seq)),
held as materialized (select g.id from given g join ${schema}.job j on ${STANDS} for update of j skip locked),
found as materialized (
  select h.id, f.* from held h cross join lateral (
    select w.step, json_build_object('key', w.branch, 'value', s.payload) as value, s.took
      from ${schema}.step_wait w
      left join lateral (
        select s.payload, s.at, ${took} as took from ${schema}.signal s
         where s.name = w.signal and s.key = w.key and s.at >= w.since
           and (select true from ${schema}.signal e where e.name = s.name and e.key = s.key and e.id = s.id and e.at < w.since
                 order by e.name, e.key, e.id, e.at limit 1) is null
           and ${took} <> all (array(select t.took from ${schema}.step t where t.job_id = h.id and t.took is not null))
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
select u.*, null as name, null as value from (${unserved(schema)}) u
union all select f.id::text, 'answer', f.step, f.value::text from found f`,
  };
};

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

/**
 * A CTE that writes the note with which an undo begins, for the rows of `source`, which has `id`.
 *
 * @param cause - an expression of JSON.
 */
export function notedUndo(schema: string, source: string, cause: string, now: string): string {
  return `noted_undo as (
  insert into ${schema}.step (job_id, name, no, kind, state, value, began_at, ended_at)
  select u.id, '${NOTES.undo}', 0, 'note', 'succeeded', ${cause}, ${now}, ${now} from ${source} u on conflict do nothing
)`;
}

/** `$1` id, `$2` how many steps come with their result. */
const selectSteps: MakeStatement = (schema) => ({
  text: `
select json_build_object('name', name, 'kind', kind, 'state', state, 'value', case when has_value then value end, 'error', error,
         'failures', failures, 'compensates', compensates, 'beganAt', began_at, 'endedAt', ended_at, 'hasValue', has_value)::text as row
  from (select s.*, value is not null and (kind <> 'step' or $2::int is null
                 or row_number() over (partition by kind order by began_at desc, no desc) <= $2::int) as has_value
          from ${schema}.step s where job_id = $1::uuid) s
 order by began_at, no`,
});

export async function stepsOf(
  session: PostgresSession,
  jobId: string,
  results?: number,
): Promise<StepInfo[]> {
  if (!isUuid(jobId)) return [];
  type Stored = Omit<StepInfo, 'beganAt' | 'endedAt' | 'error'> & {
    beganAt: string;
    endedAt: string | null;
    error: string | null;
    hasValue: boolean;
  };
  return (await session.app(selectSteps, [jobId, results ?? null])).map(({ row }) => {
    const { hasValue, beganAt, endedAt, ...step } = JSON.parse(row as string) as Stored;
    return {
      ...step,
      value: hasValue ? step.value : undefined,
      error: step.error ?? undefined,
      beganAt: new Date(beganAt),
      endedAt: endedAt === null ? undefined : new Date(endedAt),
    };
  });
}

function send(session: PostgresSession, make: MakeStatement, parameters: readonly unknown[]): Promise<Row[]> {
  return session.engine.loops.record(() => [{ statement: session.statement(make), parameters }]);
}

function claimParameters(claims: readonly ClaimRef[]): [ids: string, claims: string] {
  return [`{${claims.map(({ id }) => id).join()}}`, `{${claims.map(({ claimSeq }) => claimSeq).join()}}`];
}

function unservedOf(rows: readonly Row[]): Unserved {
  const tagged = (wanted: string): string[] =>
    rows.filter(({ tag }) => tag === wanted).map(({ id }) => id as string);
  return { lost: tagged('lost'), skipped: tagged('skipped') };
}
