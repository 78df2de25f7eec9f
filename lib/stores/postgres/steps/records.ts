/**
 * Writes step records and lists them for display, for the PostgreSQL step store. The writes of many jobs are sent in
 * one statement, on the connection that records outcomes. A record is only written while the job's claim is held and
 * the job's row is locked.
 */
import { isUuid } from '../../../support/input/values.js';
import { isoText, jsonText } from '../../../jobs/values/json-writer.js';
import { HASHED_KEYS_MARK, type StepInfo, STEPS_MARK } from '../../../jobs/definition/steps.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { NOTES, type StepRecord, type StepWrite, type Unserved } from '../../../store/steps/step-store.js';
import { mapInSlices } from '../../../support/timing/slices.js';
import { IDLE_TRANSACTION_TIMEOUT_MS, isInside, markable } from '../callers-transaction.js';
import { requireGeneration } from '../sql/generation.js';
import type { PostgresSession } from '../session.js';
import {
  idsTagged,
  type MakeStatement,
  type MarkableStatement,
  type Row,
  storeClock,
} from '../sql/statements.js';
import { withRunOptions } from '../sql/stored-extras.js';
import { STATUS, UNDO } from '../sql/job-codes.js';

/**
 * SQL condition: the claim `g` on job `j` is still held. As in settle.ts, the condition is written so that the planner
 * uses the primary key.
 */
const IS_HELD = `j.id = any (array[g.id]) and j.claim_seq = g.seq and j.status is not distinct from ${STATUS.running}`;

/**
 * A join condition that matches each claim `g (id, seq)` with its job `j`, if the claim is still held. The statement
 * fails if the database has restarted or failed over since this process last checked.
 */
export const isHeld = (schema: string): string => `${IS_HELD} and ${requireGeneration(schema)}`;

/**
 * Selects the jobs that the statement could not lock, and that are therefore missing from the CTE `held (id)`. Each job
 * is tagged `skipped` if another transaction had locked its row, or `lost` if its claim has ended. If no job is
 * missing, the query only counts the rows of `held`.
 */
export const unserved = (schema: string, ids: string, claims: string): string => `
select g.id::text as id, case when (select true from ${schema}.job j where ${IS_HELD}) then 'skipped' else 'lost' end as tag
  from unnest(${ids}::uuid[], ${claims}::bigint[]) as g (id, seq)
 where (select count(*) from held) < cardinality(${ids}::uuid[]) and g.id not in (select id from held)`;

const ms = (number: string): string => `${number} * interval '1 millisecond'`;

/**
 * SQL condition: the step record `s` belongs to a transaction of the app that has not committed.
 *
 * The condition is false for a finished record whose column `answer_no` is null. Such a record was finished by an older
 * release of Ratchet, which left an outdated value in `needs_commit`.
 */
export const isRolledBack = (schema: string): string =>
  `(s.needs_commit is not null and (s.state = 'open' or s.answer_no is not null) and (select true from ${schema}.step_commit c
     where c.job_id = s.job_id and c.name = s.name and c.claim_seq = s.needs_commit) is null)`;

/**
 * The numbers that encode `StepWrite.undo` in the statement. The stored setting stays unchanged (`asItWas`), the job
 * has compensations to run if it fails (`owed`), or it has no compensations (`none`).
 */
const UNDO_WRITE = { asItWas: 0, owed: 1, none: 2 };

/** A record replaces only an open record or an earlier try, so that a repeated write changes nothing. */
const UNLESS_RECORDED = `on conflict (job_id, name) do update
     set (no, state, value, error, tries, failures, answer_no, needs_commit, wrote_rows, ended_at)
       = (excluded.no, excluded.state, excluded.value, excluded.error, excluded.tries, excluded.failures, excluded.answer_no,
          excluded.needs_commit, excluded.wrote_rows, excluded.ended_at)
   where excluded.tries > s.tries or (s.state = 'open' and excluded.tries = s.tries)`;

/**
 * Builds the statement that writes step records. The statement locks each job's row. So a rescue or cancel either comes
 * first and this write is rejected, or comes later and sees the records. The job's row is only updated if a column
 * changes. As in settle.ts, each row finds its parameters by array position, without a join.
 *
 * - `$1`: the clock offset.
 * - `$2`: the records, as JSON.
 * - `$3` to `$6`: for each job, the id (sorted), the claim number, an `UNDO_WRITE` value, and whether the job made
 *   progress.
 *
 * Unless `plain` is true, there are four more parameters:
 *
 * - `$7`: the branches of waits.
 * - `$8`: the records to delete, and the waits to remove.
 * - `$9`: the records that have been given a compensation.
 */
function writeText(
  schema: string,
  { plain, locks, inside }: { plain: boolean; locks: 'skip' | 'within'; inside?: string },
): string {
  const standstill =
    locks === 'within'
      ? `, set_config('idle_in_transaction_session_timeout', '${IDLE_TRANSACTION_TIMEOUT_MS}', true)`
      : '';
  const own = (values: string): string => `(${values})[width_bucket(j.id, $3::uuid[])]`;
  const undo = `case when j.undo = ${UNDO.begun} then ${UNDO.begun} else case ${own('$5::int[]')} when ${UNDO_WRITE.asItWas} then j.undo when ${UNDO_WRITE.owed} then ${UNDO.owed} end end`;
  const advances = own('$6::boolean[]');
  const waits = plain ? 'false' : 'j.id in (select id from branches)';
  const version = `case when j.version <= ${HASHED_KEYS_MARK} then j.version + ${STEPS_MARK} else j.version end`;
  return `
with clock as materialized (select ${storeClock('$1')} as now${standstill} ${inside ? `where ${inside}` : ''}),${
    plain
      ? ''
      : `
branches as materialized (
  select * from json_to_recordset($7::json) as w (id uuid, step text, branch text, signal text, key text, since float8, delay float8, until timestamptz,
         tenant text, "perTenant" boolean)
),`
  }
held as materialized (
  select j.id, j.version <> ${version} or j.undo is distinct from ${undo} or (j.failures + j.crashes > 0 and ${advances})
               or (${waits} and (j.waits is null or j.woken)) as changes
    from ${schema}.job j
   where j.id = any ($3::uuid[]) and j.claim_seq = ${own('$4::bigint[]')} and j.status is not distinct from ${STATUS.running} and ${requireGeneration(schema)}
     ${locks === 'skip' ? 'for update skip locked' : 'and exists (select from clock) for update of j'}
),
marked as (
  update ${schema}.job j
     set version = ${version}, undo = ${undo}, metadata = ${withRunOptions('j')},
         failures = case when ${advances} then 0 else j.failures end, crashes = case when ${advances} then 0 else j.crashes end,
         waits = case when ${waits} then false else j.waits end, woken = case when ${waits} then null else j.woken end
   where j.id = any (array(select id from held where changes))
),
recorded as (
  insert into ${schema}.step as s (job_id, name, no, kind, state, value, error, tries, failures, compensates, answer_no, needs_commit, wrote_rows, began_at, ended_at)
  select r.id, r.name, r.no, r.kind, r.state, r.value::json, r.error, r.tries, r.failures, r.compensates, r.answer, r.claim, r.wrote,
         c.now - r.took * interval '1 microsecond', case when r.state <> 'open' then c.now end
    from clock c cross join json_to_recordset($2::json) as r (id uuid, name text, no int, kind text, state text, value text, error text,
         tries int, failures int, compensates boolean, took float8, answer int, claim bigint, wrote boolean)
   where r.id in (select id from held) is true
  ${UNLESS_RECORDED}
)${
    plain
      ? ''
      : `,
awaited as (
  insert into ${schema}.step_wait (job_id, step, branch, signal, key, since, until, tenant, per_tenant)
  select w.id, w.step, w.branch, w.signal, w.key, (select j.created_at from ${schema}.job j where j.id = w.id) - ${ms('w.since')},
         coalesce(w.until, c.now + ${ms('w.delay')}), coalesce(w.tenant, ''), w."perTenant" is true
    from clock c cross join branches w
   where w.id in (select id from held) is true
  on conflict do nothing
),
scoped as (
  update ${schema}.step_wait s set tenant = w.tenant, per_tenant = w."perTenant" is true from branches w
   where w.tenant is not null and s.job_id = any (array[w.id]) and s.step = w.step and s.branch = w.branch and w.id in (select id from held) is true
),
gone as materialized (select f.* from json_to_recordset($8::json) as f (id uuid, name text, stays boolean) where f.id in (select id from held) is true),
forgotten as (delete from ${schema}.step s using gone f where s.job_id = any (array[f.id]) and s.name = f.name and s.took is null and not f.stays),
-- A job gets each signal once, also when a redrive makes it wait anew.
spent as (
  update ${schema}.step s set name = '@took ' || s.no, kind = 'note', value = null from gone f
   where s.job_id = any (array[f.id]) and s.name = f.name and s.took is not null
),
compensable as (
  update ${schema}.step s set compensates = true from json_to_recordset($9::json) as c (id uuid, name text)
   where s.job_id = any (array[c.id]) and s.name = c.name and c.id in (select id from held) is true
),
unawaited as (delete from ${schema}.step_wait w using gone f where w.job_id = any (array[f.id]) and w.step = f.name)`
  }
${unserved(schema, '$3', '$4')}${inside ? '\n union all select null, null where not exists (select from clock)' : ''}`;
}

/**
 * The fast path for writes that pass `isFirstSuccess`, as most writes do. This statement is cheaper than the statement
 * of `writeText`, which matters because jobs wait for it after every step. `$1` is the clock offset, `$2` the sorted
 * job ids, and `$3` the claim numbers. `$4` has an array for each job, with the fields that `writeFirstSuccesses`
 * lists.
 */
const writeSuccesses: MakeStatement = (schema) => ({
  name: 'ratchet-write-steps-succeeded',
  text: `
with held as materialized (
  select j.id, j.version <= ${HASHED_KEYS_MARK} or j.failures + j.crashes > 0 as changes, $4::jsonb -> (width_bucket(j.id, $2::uuid[]) - 1) as r
    from ${schema}.job j
   where j.id = any ($2::uuid[]) and j.claim_seq = ($3::bigint[])[width_bucket(j.id, $2::uuid[])]
     and j.status is not distinct from ${STATUS.running} and ${requireGeneration(schema)}
     for update skip locked
),
clock as materialized (select ${storeClock('$1')} as now),
marked as (
  update ${schema}.job j
     set version = j.version + case when j.version <= ${HASHED_KEYS_MARK} then ${STEPS_MARK} else 0 end, failures = 0, crashes = 0,
         metadata = ${withRunOptions('j')}
   where j.id = any (array(select id from held where changes))
),
recorded as (
  insert into ${schema}.step as s (job_id, name, no, kind, state, value, answer_no, began_at, ended_at)
  select id, r ->> 0, (r -> 1)::int, 'step', 'succeeded', (r ->> 2)::json, (r ->> 3)::int, c.now - (r -> 4)::float8 * interval '1 microsecond', c.now
    from clock c cross join held
  ${UNLESS_RECORDED}
)${unserved(schema, '$2', '$3')}`,
});

const writePlain: MakeStatement = (schema) => ({
  name: 'ratchet-write-steps',
  text: writeText(schema, { plain: true, locks: 'skip' }),
});
const writeAll: MakeStatement = (schema) => ({
  name: 'ratchet-write-waits',
  text: writeText(schema, { plain: false, locks: 'skip' }),
});
const writeInside = (plain: boolean): MarkableStatement => ({
  plain: (schema) => ({ text: writeText(schema, { plain, locks: 'within' }) }),
  marked: (schema) => ({
    text: writeText(schema, { plain, locks: 'within', inside: isInside(plain ? '$7' : '$10') }),
  }),
});
const writePlainInside = writeInside(true);
const writeAllInside = writeInside(false);

const isPlain = ({ waits, forget, unawait, compensable }: StepWrite): boolean =>
  !waits?.length && !forget?.length && !unawait?.length && !compensable?.length;

/** True if the write only records that a step without a compensation has succeeded at its first try. */
function isFirstSuccess(write: StepWrite): boolean {
  const [record] = write.records;
  return (
    write.records.length === 1 &&
    write.advances === true &&
    write.undo === undefined &&
    isPlain(write) &&
    record?.kind === 'step' &&
    record.state === 'succeeded' &&
    record.tries + record.failures === 0 &&
    record.error === undefined &&
    !record.compensates &&
    !record.needsCommit
  );
}

function writeFirstSuccesses(session: PostgresSession, writes: readonly StepWrite[]): Promise<Row[]> {
  const sorted = writes.toSorted(byId);
  const fields = sorted.map(({ records }) => {
    const { name, no, value = null, answerNo = null, tookMs = 0 } = records[0] as StepRecord;
    return `[${JSON.stringify(name)},${no},${JSON.stringify(value)},${answerNo},${Math.round(tookMs * 1_000)}]`;
  });
  return session.record(writeSuccesses, [session.offsetMs, ...claimParameters(sorted), `[${fields.join()}]`]);
}

function sendWrites(session: PostgresSession, writes: readonly StepWrite[]): Promise<Row[]> {
  if (writes.every(isFirstSuccess)) return writeFirstSuccesses(session, writes);
  const parameters = recordParameters(session, writes);
  return writes.every(isPlain)
    ? session.record(writePlain, parameters)
    : session.record(writeAll, [...parameters, ...rareParameters(writes)]);
}

const byId = (one: ClaimRef, other: ClaimRef): number => (one.id < other.id ? -1 : 1);

export async function writeRecords(session: PostgresSession, given: readonly StepWrite[]): Promise<Unserved> {
  const writes = await escapeForEncoding(session, given);
  const { recentWrites } = session;
  for (const write of writes) recentWrites.writingSteps(write);
  const unwritten = unservedOf(await sendWrites(session, writes));
  const unwrittenIds = new Set([...unwritten.lost, ...unwritten.skipped]);
  for (const write of writes)
    if (!unwrittenIds.has(write.id)) recentWrites.wroteSteps(write, write.records, write.undo);
  return unwritten;
}

/**
 * Writes step records inside a transaction of the app. Returns false if the job's claim is lost.
 *
 * The simpler form of the statement (`plain`) is used whenever possible, because it reads no existing records. Under
 * SERIALIZABLE, such a read would conflict with the inserts of other jobs.
 */
export async function writeWithin(
  session: PostgresSession,
  transaction: StoreTransaction,
  write: StepWrite,
): Promise<boolean> {
  const writes = await escapeForEncoding(session, [write], transaction);
  const parameters = recordParameters(session, writes);
  session.recentWrites.writingSteps(write);
  const unwritten = await (isPlain(write)
    ? session.write(writePlainInside, parameters, transaction)
    : session.write(writeAllInside, [...parameters, ...rareParameters(writes)], transaction));
  return unwritten.length === 0;
}

const selectReadOnly: MakeStatement = () => ({
  text: `select current_setting('transaction_read_only') as setting`,
});

export async function isWritable(session: PostgresSession, transaction: StoreTransaction): Promise<boolean> {
  return (await session.app(selectReadOnly, [], transaction))[0]?.['setting'] === 'off';
}

/**
 * Builds the statement that inserts a row into `step_commit`. `$1` is the job id, `$2` the step name, and `$3` the
 * claim number. `$4` is the unique value that identifies the transaction (`mark`), if it has one. The returned `cmin`
 * is the number of earlier statements in the transaction that have written data.
 */
const noteText = (schema: string, inside: string): string => `
with noted as (
  insert into ${schema}.step_commit as c (job_id, name, claim_seq) select $1::uuid, $2::text, $3::bigint where ${inside}
  on conflict (job_id, name, claim_seq) do update set claim_seq = c.claim_seq
  returning c.job_id::text as id, c.cmin::text as writes
)
select * from noted union all select null, null where not ${inside}`;

const insertCommit = markable('$4', noteText);

export async function noteWithin(
  session: PostgresSession,
  transaction: StoreTransaction,
  { id, claimSeq }: ClaimRef,
  step: string,
): Promise<number | undefined> {
  const [row] = await session.write(insertCommit, [id, step, claimSeq], transaction);
  return transaction.defersWrites ? undefined : Number(row?.['writes']);
}

/**
 * Escapes the characters that the database's encoding cannot store. A replay must get exactly the same result, so
 * results use JSON's `\uXXXX` escapes, which a `json` column preserves.
 */
async function escapeForEncoding(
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
  const sorted = writes.toSorted(byId);
  const rows: string[] = [];
  for (const write of sorted) for (const record of write.records) rows.push(recordRow(write, record));
  return [
    session.offsetMs,
    `[${rows.join()}]`,
    sorted.map(({ id }) => id),
    sorted.map(({ claimSeq }) => claimSeq),
    sorted.map(({ undo }) => UNDO_WRITE[undo ?? 'asItWas']),
    sorted.map(({ advances = false }) => advances),
  ];
}

/**
 * Builds the JSON for a record by hand, which is faster than serializing an object. This function runs for every step
 * of every job.
 */
function recordRow({ id, claimSeq }: StepWrite, record: StepRecord): string {
  const { name, no, kind, state, value = null, error = null, tries, failures, compensates } = record;
  const { answerNo = null, needsCommit, wroteRows = false, tookMs = 0 } = record;
  return (
    `{"id":"${id}","name":${JSON.stringify(name)},"no":${no},"kind":"${kind}","state":"${state}","value":${JSON.stringify(value)},` +
    `"error":${JSON.stringify(error)},"tries":${tries},"failures":${failures},"compensates":${compensates},"took":${Math.round(tookMs * 1_000)},` +
    `"answer":${answerNo}${needsCommit ? `,"claim":"${claimSeq}","wrote":${wroteRows}` : ''}}`
  );
}

function rareParameters(writes: readonly StepWrite[]): [branches: string, gone: string, compensable: string] {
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
    jsonText(writes.flatMap(({ id, compensable = [] }) => compensable.map((name) => ({ id, name })))),
  ];
}

/**
 * Returns a CTE that writes an internal step record for each job in `source`. The record says that the job has started
 * to run its compensations. `source` must have the column `id`.
 *
 * @param cause - A SQL expression of type `json` that says why the compensations are run.
 */
export function notedUndo(schema: string, source: string, cause: string, now: string): string {
  return `noted_undo as (
  insert into ${schema}.step (job_id, name, no, kind, state, value, began_at, ended_at)
  select u.id, '${NOTES.undo}', 0, 'note', 'succeeded', ${cause}, ${now}, ${now} from ${source} u on conflict do nothing
)`;
}

/**
 * Selects the steps of the job `$1` for display. Only the last `$2` steps include their result, or all steps if `$2` is
 * null. A step is shown as open until the app's transaction around the step has committed.
 */
const selectSteps: MakeStatement = (schema) => ({
  text: `
select json_build_object('name', name, 'kind', kind, 'state', case when state = 'succeeded' and ${isRolledBack(schema)} then 'open' else state end,
         'value', case when has_value then value end, 'error', error,
         'failures', failures, 'compensates', compensates, 'beganAt', began_at, 'endedAt', ended_at, 'hasValue', has_value,
         'isCopied', no < 0)::text as row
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
  return mapInSlices(await session.planned(selectSteps, [jobId, results ?? null]), ({ row }) => {
    const { hasValue, isCopied, beganAt, endedAt, ...step } = JSON.parse(row as string) as StepInfo & {
      hasValue: boolean;
      isCopied: boolean;
    };
    return {
      ...step,
      value: hasValue ? step.value : undefined,
      error: step.error ?? undefined,
      beganAt: new Date(beganAt),
      endedAt: endedAt ? new Date(endedAt) : undefined,
      ...(isCopied && { copied: true }),
    };
  });
}

export function claimParameters(claims: readonly ClaimRef[]): [ids: string, claims: string] {
  return [`{${claims.map(({ id }) => id).join()}}`, `{${claims.map(({ claimSeq }) => claimSeq).join()}}`];
}

export function unservedOf(rows: readonly Row[]): Unserved {
  return { lost: idsTagged(rows, 'lost'), skipped: idsTagged(rows, 'skipped') };
}
