/**
 * Loads the step records for a replay, in pieces of bounded size. The PostgreSQL step store calls this file. Jobs with
 * a few small records are loaded together on the connection that records outcomes, so that woken jobs resume quickly.
 * Larger jobs use the service connection, where they cannot delay outcomes.
 *
 * Every statement checks the job's claim. Otherwise a node that was frozen could find no records for a job that has
 * since ended, and would run all of its steps again.
 */
import type { ClaimRef } from '../../../store/queue/exchange.js';
import {
  MAX_SMALL_JOB_BYTES,
  type RecordsFingerprint,
  type StepRecord,
  type StepStore,
} from '../../../store/steps/step-store.js';
import type { PostgresSession } from '../session.js';
import { CHECKED_GENERATION } from '../sql/generation.js';
import type { MakeStatement, Row } from '../sql/statements.js';
import { claimParameters, isHeld, isRolledBack } from './records.js';

/** A job with more records is large, whatever the size of their values. */
const MAX_SMALL_RECORDS = 64;

const PAGE_RECORDS = 500;
/** Results above this size are left out of a page, and are loaded separately by `loadResults`. */
const MAX_PAGE_RESULT_BYTES = 200;

const recordOf = (schema: string, value: string, unloadedBytes: string): string =>
  `json_build_array(s.name, s.no, s.kind, s.state, ${value}, s.error, s.tries, s.failures, s.compensates, s.answer_no,
                    ${isRolledBack(schema)}, s.wrote_rows, date_part('epoch', s.ended_at), ${unloadedBytes})`;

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
  answerNo: number | null,
  isRolledBack: boolean,
  wroteRows: boolean | null,
  endedAt: number | null,
  unloadedBytes: number | null,
];

/**
 * Selects the step records of jobs that have only a few small records. Other jobs are only flagged as large. `$1` lists
 * the job ids, and `$2` their claim numbers. `pg_column_size` gives the stored size of a value without reading the
 * value, but a compressed value shows its real size only as text.
 */
const selectSmallJobs: MakeStatement = (schema) => ({
  name: 'ratchet-load-steps',
  text: `
select g.id, case when not r.is_large then r.records end as records, r.is_large::text as large
  from unnest($1::uuid[], $2::bigint[]) as g (id, seq) join ${schema}.job j on ${isHeld(schema)}
 cross join lateral (
   select count(*) > ${MAX_SMALL_RECORDS} or coalesce(greatest(max(s.stored_bytes), sum(octet_length(s.text))) > ${MAX_SMALL_JOB_BYTES}, false) as is_large,
          json_agg(${recordOf(schema, 's.text', 'null')}) as records
     from (select s.*, sum(pg_column_size(s.value)) over () as stored_bytes,
                  case when sum(pg_column_size(s.value)) over () <= ${MAX_SMALL_JOB_BYTES} then s.value::text end as text
             from (select * from ${schema}.step s where s.job_id = g.id limit ${MAX_SMALL_RECORDS + 1}) s) s
 ) r`,
});

export async function loadRecords(
  session: PostgresSession,
  claims: readonly ClaimRef[],
): ReturnType<StepStore['load']> {
  const rows = await session.record(selectSmallJobs, claimParameters(claims));
  return new Map(
    rows.map((row) => [row['id'] as string, row['large'] === 'true' ? 'large' : recordsOf(row)]),
  );
}

/** SQL condition: the record `s` is answered, as in `isAnsweredUpTo`. */
const isAnswered = (schema: string): string =>
  `s.state <> 'open' and s.answer_no is not null and not ${isRolledBack(schema)}`;

/**
 * Identifies one version of the record `s` without reading its value. Every write gives a row a new `xmin`, whoever
 * makes it. After lost commits, the server uses the same transaction ids again. So the digest also has the generation, and
 * `ended_at` covers a server that was put back to a snapshot of its disk.
 */
const ROW_HASH = `hashtextextended(s.name, hashfloat8extended(coalesce(date_part('epoch', s.ended_at), 0), s.xmin::text::bigint))`;
const digestOf = (filter: string): string =>
  `concat(${CHECKED_GENERATION}, ' ', bit_xor(${ROW_HASH}) ${filter})`;

/**
 * Selects one page of a job's step records. `$1` is the job id, `$2` the claim number, and `$3` the last step name of
 * the previous page. `$4` and `$5` are the fields of the known fingerprint. A later page without one needs no digest.
 * The value of a wait that has not ended is left out, because that value is only for display.
 */
const selectPage: MakeStatement = (schema) => {
  const isLeftOut = `s.bytes > ${MAX_PAGE_RESULT_BYTES} and s.state = 'succeeded' and s.kind in ('step', 'wait')`;
  const value = `case when not (${isLeftOut}) and not (s.kind = 'wait' and s.state = 'open') then s.value::text end`;
  return {
    name: 'ratchet-load-step-page',
    text: `
select f.last_answer_no::text, f.digest, f.omits_known::text,
       (select json_agg(${recordOf(schema, value, `case when ${isLeftOut} then s.bytes end`)} order by s.name)
          from (select s.*, case when pg_column_compression(s.value) is null then pg_column_size(s.value) else octet_length(s.value::text) end as bytes
                  from (select * from ${schema}.step s
                         where s.job_id = g.id and s.name > $3::text and (f.omits_known and s.answer_no <= $4::int and ${isAnswered(schema)}) is not true
                         order by s.job_id, s.name limit ${PAGE_RECORDS}) s) s) as records
  from (select $1::uuid as id, $2::bigint as seq) g join ${schema}.job j on ${isHeld(schema)}
 cross join lateral (
   select coalesce(max(s.answer_no), 0) as last_answer_no, ${digestOf('')} as digest,
          ${digestOf('filter (where s.answer_no <= $4::int)')} = $5::text as omits_known
     from ${schema}.step s where s.job_id = g.id and ${isAnswered(schema)} and ($3::text = '' or $5::text is not null)
 ) f`,
  };
};

export async function loadPage(
  session: PostgresSession,
  { id, claimSeq }: ClaimRef,
  after = '',
  known?: RecordsFingerprint,
): ReturnType<StepStore['loadPage']> {
  const parameters = [id, claimSeq, after, known?.lastAnswerNo ?? 0, known?.digest ?? null];
  const [row] = await session.service(selectPage, parameters);
  if (!row) return undefined;
  const records = recordsOf(row);
  const fingerprint = { lastAnswerNo: Number(row['last_answer_no']), digest: row['digest'] as string };
  return {
    records,
    fingerprint: after === '' ? fingerprint : undefined,
    omitsKnown: row['omits_known'] === 'true',
    next: records.length === PAGE_RECORDS ? records.at(-1)?.name : undefined,
  };
}

/**
 * Selects the results of the steps named in `$3`. `$1` is the job id, and `$2` the claim number. The statement returns
 * at least one row if the claim is still held.
 */
const selectResults: MakeStatement = (schema) => ({
  name: 'ratchet-load-step-results',
  text: `
select s.name, s.value::text as value
  from (select $1::uuid as id, $2::bigint as seq) g join ${schema}.job j on ${isHeld(schema)}
  left join lateral (
    select n.name, (select s.value from ${schema}.step s where s.job_id = g.id and s.name = n.name) as value from unnest($3::text[]) as n (name)
     where (select s.state from ${schema}.step s where s.job_id = g.id and s.name = n.name) = 'succeeded'
  ) s on true`,
});

export async function loadResults(
  session: PostgresSession,
  { id, claimSeq }: ClaimRef,
  names: readonly string[],
): ReturnType<StepStore['loadResults']> {
  const rows = await session.service(selectResults, [id, claimSeq, [...names]]);
  if (rows.length === 0) return undefined;
  const found = rows.filter(({ name }) => name !== null);
  return new Map(
    found.map(({ name, value }) => [name as string, (value ?? undefined) as string | undefined]),
  );
}

function recordsOf({ records }: Row): StepRecord[] {
  return ((records ?? []) as StoredRecord[]).map((stored) => {
    const [name, no, kind, state, value, error, tries, failures, compensates, ...rest] = stored;
    const [answerNo, isRolledBack, wroteRows, endedAt, unloadedBytes] = rest;
    return {
      name,
      no,
      kind,
      state,
      value: value ?? undefined,
      error: error ?? undefined,
      tries,
      failures,
      compensates,
      answerNo: answerNo ?? undefined,
      isRolledBack,
      wroteRows: wroteRows ?? undefined,
      endedAt: endedAt ?? undefined,
      unloadedBytes: unloadedBytes ?? undefined,
    };
  });
}
