/**
 * Implements `StreamStore` for PostgreSQL, with the table `stream`. The entries of many jobs are written in one statement, on the
 * connection that records outcomes. An entry is only written while the job's claim is held and the job's row is locked.
 */
import type { Unserved } from '../../../store/steps/step-store.js';
import type { StreamEntry } from '../../../store/streams/stream-entry.js';
import type { StreamAppend, StreamOutline, StreamStore } from '../../../store/streams/stream-store.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { splitBySize } from '../../../support/collections/split-by-size.js';
import { STREAM_ROWS } from '../history/job-rows.js';
import { isStored } from '../history/leftovers.js';
import type { PostgresSession } from '../session.js';
import { requireGeneration } from '../sql/generation.js';
import { STATUS } from '../sql/job-codes.js';
import type { MakeStatement } from '../sql/statements.js';
import { extrasIn, withExtrasIn } from '../sql/stored-extras.js';
import { claimParameters, unserved, unservedOf } from './records.js';

/** The approximate size of the entries that one statement of a fork carries. */
const CHUNK_BYTES = 8_000_000;
const ENTRY_COLUMNS = 'id uuid, no int, writer text, changes text, content text';

/**
 * `$1` and `$2` are the sorted job ids and their claim numbers, `$3` is the entries as JSON, and `$4` the ids of the jobs to
 * mark. The lock does not conflict with the transactions of the job's own steps. The update of an entry changes nothing, and
 * only shows that the entry is a repeat.
 */
const appendEntries: MakeStatement = (schema) => ({
  name: 'ratchet-append-streams',
  text: `
with held as materialized (
  select j.id from ${schema}.job j
   where j.id = any ($1::uuid[]) and j.claim_seq = ($2::bigint[])[width_bucket(j.id, $1::uuid[])]
     and j.status is not distinct from ${STATUS.running} and ${requireGeneration(schema)}
     for no key update skip locked
),
marked as (
  update ${schema}.job j set metadata = ${withExtrasIn('j.metadata', `${extrasIn('j.metadata')} || '{"hasStream": true}'`)}
   where j.id = any (array(select id from held where id = any ($4::uuid[])))
),
written as (
  insert into ${schema}.stream as s (job_id, no, writer, changes, content)
  select * from json_to_recordset($3::json) as e (${ENTRY_COLUMNS}) where e.id in (select id from held) is true
      on conflict (job_id, no) do update set writer = s.writer where s.writer = excluded.writer
  returning job_id
)
select id::text as id, 'lost' as tag from held
 where (select count(*) from written) < (select count(*) from held) and id not in (select job_id from written)
union all${unserved(schema, '$1', '$2')}`,
});

const selectOutlines: MakeStatement = (schema) => ({
  name: 'ratchet-stream-outlines',
  text: `
select json_build_object(
         'changes', array(select changes from ${schema}.stream where job_id = a.id and changes is not null order by no),
         'lastNo', coalesce((select max(no) from ${schema}.stream where job_id = a.id), 0))::text as row
  from unnest($1::uuid[]) with ordinality as a (id, place) order by a.place`,
});

/**
 * `$1` to `$3` are the job ids, the first numbers and the counts. An entry has no content if `$4` bytes come before it. The
 * server then does not fetch that content.
 */
const selectEntries: MakeStatement = (schema) => ({
  text: `
select r.id::text as id, s.no::text as no, s.writer, s.changes,
       case when sum(octet_length(s.content)) over (rows unbounded preceding) - octet_length(s.content) <= $4::int then s.content end as content
  from unnest($1::uuid[], $2::int[], $3::int[]) as r (id, first, count),
       lateral (select * from ${schema}.stream where job_id = r.id and no >= r.first and no < r.first + r.count order by no limit r.count) s`,
});

const selectMissing: MakeStatement = (schema) => ({
  text: `select a.id::text as id from unnest($1::uuid[]) as a (id) where not ${isStored(schema, 'a.id')}`,
});

const insertCopies: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.stream (job_id, no, writer, changes, content)
select * from json_to_recordset($1::json) as e (${ENTRY_COLUMNS})`,
});

export function postgresStreamStore(session: PostgresSession): StreamStore {
  return {
    append: (appends) => append(session, appends),
    async outlines(jobIds, caller) {
      const rows = await session[caller === 'worker' ? 'record' : 'app'](selectOutlines, [jobIds]);
      return rows.map(({ row }) => JSON.parse(row as string) as StreamOutline);
    },
    async read(ranges, maxBytes) {
      const columns = (['jobId', 'from', 'count'] as const).map(
        (field) => `{${ranges.map((range) => range[field]).join()}}`,
      );
      const rows = await session.planned(selectEntries, [...columns, maxBytes]);
      const entries = rows
        .filter(({ content }) => content !== null)
        .map(({ id, no, writer, changes, content }) => ({
          jobId: id as string,
          no: Number(no),
          writer: writer as string,
          changes: (changes ?? undefined) as string | undefined,
          values: content as string,
        }));
      return { entries, isCut: entries.length < rows.length };
    },
    async deleteDropped(jobIds) {
      const missing = await session.service(selectMissing, [jobIds]);
      await STREAM_ROWS.delete(
        session,
        missing.map(({ id }) => id as string),
      );
    },
  };
}

async function append(session: PostgresSession, appends: readonly StreamAppend[]): Promise<Unserved> {
  const sorted = appends.toSorted((one, other) => (one.id < other.id ? -1 : 1));
  const toMark = sorted.filter(({ marksJob }) => marksJob).map(({ id }) => id);
  const entries = await storable(session, sorted);
  const unwritten = unservedOf(
    await session.record(appendEntries, [...claimParameters(sorted), entries, toMark]),
  );
  const unwrittenIds = new Set([...unwritten.lost, ...unwritten.skipped]);
  for (const written of sorted)
    if (!unwrittenIds.has(written.id)) session.recentWrites.wroteStream(written, written.entry.no);
  return unwritten;
}

/** Inserts the entries with which a fork starts. */
export async function insertStream(
  session: PostgresSession,
  forkId: string,
  entries: readonly StreamEntry[],
  transaction: StoreTransaction,
): Promise<void> {
  const rows = entries.map((entry) => ({ id: forkId, entry }));
  for (const chunk of splitBySize(rows, ({ entry }) => entry.values.length, CHUNK_BYTES))
    await session.app(insertCopies, [await storable(session, chunk, transaction)], transaction);
}

/**
 * Returns the entries as JSON that the database's encoding can store. Other characters occur only in the strings of the
 * entries' own JSON, where an escape means the same.
 */
async function storable(
  session: PostgresSession,
  entries: readonly Pick<StreamAppend, 'id' | 'entry'>[],
  transaction?: StoreTransaction,
): Promise<string> {
  const rows = entries.map(
    ({ id, entry: { no, writer, changes = null, values } }) =>
      `{"id":"${id}","no":${no},"writer":${JSON.stringify(writer)},"changes":${JSON.stringify(changes)},"content":${JSON.stringify(values)}}`,
  );
  const json = `[${rows.join()}]`;
  if (await session.encoding.holds([json], transaction ? session.byApp(transaction) : session.byService))
    return json;
  return json.replace(
    /[\u0080-\uffff]/g,
    (unit) => `\\\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
