/** The records of jobs: loading and writing them. Those of many jobs travel together, on the recorder's connection. */
import { isUuid } from '../../input/values.js';
import { isoText, jsonText } from '../../jobs/json-writer.js';
import { type StepInfo, STEPS_MARK } from '../../jobs/steps.js';
import { type ClaimRef, type StoreTransaction } from '../../store/job-store.js';
import {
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
export const STANDS = 'j.id = any (array[g.id]) and j.claim_seq = g.seq and j.status is not distinct from 1';

/** The claims that are not in the CTE `held (id)`. Costs a count while all are. */
export const unserved = (schema: string, ids: string, claims: string): string => `
select g.id::text as id, case when (select true from ${schema}.job j where ${STANDS}) then 'skipped' else 'lost' end as tag
  from unnest(${ids}::uuid[], ${claims}::bigint[]) as g (id, seq)
 where (select count(*) from held) < cardinality(${ids}::uuid[]) and g.id not in (select id from held)`;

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
  name: string,
  no: number,
  kind: StepRecord['kind'],
  state: StepRecord['state'],
  value: string | null,
  error: string | null,
  tries: number,
  failures: number,
  compensates: boolean,
];

function recordsOf({ records }: Row): StepRecord[] {
  return ((records ?? []) as StoredRecord[]).map(
    ([name, no, kind, state, value, error, tries, failures, compensates]) => ({
      name,
      no,
      kind,
      state,
      value: value ?? undefined,
      error: error ?? undefined,
      tries,
      failures,
      compensates,
    }),
  );
}

export async function loadRecords(
  session: PostgresSession,
  claims: readonly ClaimRef[],
): ReturnType<StepStore['load']> {
  const rows = await send(session, selectRecords, claimParameters(claims));
  return new Map(rows.map((row) => [row['id'] as string, recordsOf(row)]));
}

/** What a write says of the undo. */
const UNDO = { asItWas: 0, owed: 1, none: 2 };

/**
 * `$1` offset, `$2` records; of their jobs `$3` ids, sorted, `$4` claims, `$5` {@link UNDO} and `$6` whether they advance. Unless it is
 * `plain`: `$7` branches and `$8` records to forget or unawait. The job's row is locked, so that a rescue or a cancel comes before, and this is refused,
 * or after, and sees it. It is written only where something changes. Rows find their values without a join, as in settle.ts.
 */
function writeText(
  schema: string,
  { plain, locks, inside }: { plain: boolean; locks: 'skip' | 'within'; inside?: string },
): string {
  const standstill =
    locks === 'within' ? `, set_config('idle_in_transaction_session_timeout', '${STANDSTILL_MS}', true)` : '';
  const own = (values: string): string => `(${values})[width_bucket(j.id, $3::uuid[])]`;
  const undo = `case when j.undo = 2 then 2 else case ${own('$5::int[]')} when ${UNDO.asItWas} then j.undo when ${UNDO.owed} then 1 end end`;
  const advances = own('$6::boolean[]');
  const waits = plain ? 'false' : 'j.id in (select id from branches)';
  return `
with clock as materialized (select ${storeClock('$1')} as now${standstill} ${inside ? `where ${inside}` : ''}),${
    plain
      ? ''
      : `
branches as materialized (
  select * from json_to_recordset($7::json) as w (id uuid, step text, branch text, signal text, key text, since float8, delay float8, until timestamptz)
),`
  }
held as materialized (
  select j.id, j.version <= ${STEPS_MARK} or j.undo is distinct from ${undo} or (j.failures + j.crashes > 0 and ${advances})
               or (${waits} and (j.waits is null or j.woken)) as changes
    from ${schema}.job j
   where j.id = any ($3::uuid[]) and j.claim_seq = ${own('$4::bigint[]')} and j.status is not distinct from 1
     ${locks === 'skip' ? 'for update skip locked' : 'and exists (select from clock) for update of j'}
),
marked as (
  update ${schema}.job j
     set version = j.version % ${STEPS_MARK} + ${STEPS_MARK}, undo = ${undo},
         failures = case when ${advances} then 0 else j.failures end, crashes = case when ${advances} then 0 else j.crashes end,
         waits = case when ${waits} then false else j.waits end, woken = case when ${waits} then null else j.woken end
   where j.id = any (array(select id from held where changes))
),
recorded as (
  insert into ${schema}.step as s (job_id, name, no, kind, state, value, error, tries, failures, compensates, began_at, ended_at)
  select r.id, r.name, r.no, r.kind, r.state, r.value::json, r.error, r.tries, r.failures, r.compensates,
         c.now - r.took * interval '1 microsecond', case when r.state <> 'open' then c.now end
    from clock c cross join json_to_recordset($2::json) as r (id uuid, name text, no int, kind text, state text, value text, error text,
         tries int, failures int, compensates boolean, took float8)
   where r.id in (select id from held) is true
  on conflict (job_id, name) do update
     set (no, state, value, error, tries, failures, ended_at)
       = (excluded.no, excluded.state, excluded.value, excluded.error, excluded.tries, excluded.failures, excluded.ended_at)
   where excluded.tries > s.tries or (s.state = 'open' and excluded.tries = s.tries)
)${
    plain
      ? ''
      : `,
awaited as (
  insert into ${schema}.step_wait (job_id, step, branch, signal, key, since, until)
  select w.id, w.step, w.branch, w.signal, w.key, (select j.created_at from ${schema}.job j where j.id = w.id) - ${ms('w.since')},
         coalesce(w.until, c.now + ${ms('w.delay')})
    from clock c cross join branches w
   where w.id in (select id from held) is true
  on conflict do nothing
),
gone as materialized (select f.* from json_to_recordset($8::json) as f (id uuid, name text, stays boolean) where f.id in (select id from held) is true),
forgotten as (delete from ${schema}.step s using gone f where s.job_id = any (array[f.id]) and s.name = f.name and s.took is null and not f.stays),
-- A job gets each signal once, also when a redrive makes it wait anew.
spent as (
  update ${schema}.step s set name = '@took ' || s.no, kind = 'note', value = null from gone f
   where s.job_id = any (array[f.id]) and s.name = f.name and s.took is not null
),
unawaited as (delete from ${schema}.step_wait w using gone f where w.job_id = any (array[f.id]) and w.step = f.name)`
  }
${unserved(schema, '$3', '$4')}${inside ? '\n union all select null, null where not exists (select from clock)' : ''}`;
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
    text: writeText(schema, { plain: false, locks: 'within', inside: isInside('$9') }),
  }),
};

export async function writeRecords(session: PostgresSession, given: readonly StepWrite[]): Promise<Unserved> {
  const writes = await storable(session, given);
  const parameters = recordParameters(session, writes);
  const isPlain = writes.every(
    ({ waits, forget, unawait }) => !waits?.length && !forget?.length && !unawait?.length,
  );
  return unservedOf(
    await (isPlain
      ? send(session, writePlain, parameters)
      : send(session, writeAll, [...parameters, ...waitParameters(writes)])),
  );
}

export async function writeWithin(
  session: PostgresSession,
  transaction: StoreTransaction,
  write: StepWrite,
): Promise<boolean> {
  const writes = await storable(session, [write], transaction);
  const parameters = [...recordParameters(session, writes), ...waitParameters(writes)];
  return (await session.write(writeInside, parameters, transaction)).length === 0;
}

/** A handler goes on with a value, so what the database's encoding lacks gets JSON's own escapes, which a column of `json` keeps. */
async function storable(
  session: PostgresSession,
  writes: readonly StepWrite[],
  transaction?: StoreTransaction,
): Promise<readonly StepWrite[]> {
  const { encoding } = session;
  if (encoding.holdsAll) return writes;
  const ask = transaction ? session.byApp(transaction) : session.byService;
  const given = writes.flatMap(({ records }) => records);
  if (
    await encoding.holds(
      given.flatMap(({ value, error }) => [value, error]),
      ask,
    )
  )
    return writes;
  const escape = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`;
  const escaped = given.map((record) => ({
    ...record,
    value: record.value?.replace(/[\u0080-\uffff]/g, escape),
  }));
  const all = await encoding.clean(escaped, ask);
  let end = 0;
  return writes.map((write) => ({ ...write, records: all.slice(end, (end += write.records.length)) }));
}

function recordParameters(session: PostgresSession, writes: readonly StepWrite[]): unknown[] {
  const sorted = writes.toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const rows: string[] = [];
  for (const write of sorted) for (const record of write.records) rows.push(recordRow(write, record));
  return [
    session.offsetMs,
    `[${rows.join()}]`,
    sorted.map(({ id }) => id),
    sorted.map(({ claimSeq }) => claimSeq),
    sorted.map(({ undo }) => UNDO[undo ?? 'asItWas']),
    sorted.map(({ advances = false }) => advances),
  ];
}

/** By hand, as the rows of an insert are: each step of each job comes by here. */
function recordRow({ id, tookMs = 0 }: StepWrite, record: StepRecord): string {
  const { name, no, kind, state, value = null, error = null, tries, failures, compensates } = record;
  return (
    `{"id":"${id}","name":${JSON.stringify(name)},"no":${no},"kind":"${kind}","state":"${state}","value":${JSON.stringify(value)},` +
    `"error":${JSON.stringify(error)},"tries":${tries},"failures":${failures},"compensates":${compensates},"took":${Math.round(tookMs * 1_000)}}`
  );
}

function waitParameters(writes: readonly StepWrite[]): [branches: string, gone: string] {
  return [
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
    jsonText(
      writes.flatMap(({ id, forget = [], unawait = [] }) => [
        ...forget.map((name) => ({ id, name, stays: false })),
        ...unawait.map((name) => ({ id, name, stays: true })),
      ]),
    ),
  ];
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

export function send(
  session: PostgresSession,
  make: MakeStatement,
  parameters: readonly unknown[],
): Promise<Row[]> {
  return session.engine.loops.record(() => [{ statement: session.statement(make), parameters }]);
}

export function claimParameters(claims: readonly ClaimRef[]): [ids: string, claims: string] {
  return [`{${claims.map(({ id }) => id).join()}}`, `{${claims.map(({ claimSeq }) => claimSeq).join()}}`];
}

export function unservedOf(rows: readonly Row[]): Unserved {
  const tagged = (wanted: string): string[] =>
    rows.filter(({ tag }) => tag === wanted).map(({ id }) => id as string);
  return { lost: tagged('lost'), skipped: tagged('skipped') };
}
