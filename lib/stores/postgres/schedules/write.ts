/**
 * Creates and updates schedules, and marks them as paused, resumed or broken. The PostgreSQL schedule store calls this
 * file. Every change is a compare-and-set on the schedule's revision, so a concurrent change is never overwritten.
 */
import { isoText, jsonText } from '../../../jobs/values/json-writer.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import type { ScheduleMark, ScheduleWrite, WriteOutcome } from '../../../store/schedules/schedule-store.js';
import { faultKindOf } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import { retry } from '../../../support/timing/retry.js';
import { writeInside } from '../callers-transaction.js';
import { FROM_SCHEDULE } from '../sql/job-columns.js';
import { type PostgresSession, retryOnRollback } from '../session.js';
import { ordersOfTemplate } from '../key-order/schedule-orders.js';
import {
  type MakeStatement,
  quoteLiteral,
  type Row,
  storeClock,
  UNIQUE_VIOLATION,
} from '../sql/statements.js';
import { decodeSchedule, shown } from './read.js';

/** SQL for a new revision number. All schedules share one sequence, so a later change always has a higher number. */
export const nextRevision = (schema: string): string =>
  `nextval(${quoteLiteral(`${schema}.schedule_revision`)})`;

/** The columns that a write copies unchanged from the CTE `input` to the table `schedule`. */
const COLUMNS = [
  'name',
  'expression',
  'time_zone',
  'origin',
  'owner',
  'job_name',
  'job_version',
  'lane',
  'priority',
  'payload',
  ...FROM_SCHEDULE.map(({ column }) => column),
  'backoff',
  'timeout_ms',
  'tags',
  'misfire',
  'catch_up',
  'overlap',
  'jitter_ms',
  'scope',
  'business_key',
  'enabled',
  'anchor_at',
  'from_at',
  'until_at',
  'extras',
  'key_orders',
] as const;

/**
 * Inserts or updates schedules. `$1` is the clock offset, and `$2` holds the schedules as JSON. After a write, a
 * schedule no longer counts as broken or removed. Rows are locked and inserted in id order, so nodes that
 * start together cannot deadlock.
 *
 * Returns a row with the tag `written` for each written schedule. The tag `held` means that another schedule (`holder`)
 * has the requested business key.
 */
const upsertSchedules: MakeStatement = (schema) => ({
  text: writeText(
    schema,
    [updating(schema), inserting(schema)],
    'select id, null as row from updated union all select id, null from inserted',
  ),
});

/**
 * Like `upsertSchedules` for only one kind of write, because the server sets up every part of a statement for each call.
 * These statements also return each written schedule in the column `row`.
 */
const updateAndShow: MakeStatement = (schema) => ({
  text: writeText(schema, [updating(schema)], shown(schema, '$1', 'select * from updated')),
});
const insertAndShow: MakeStatement = (schema) => ({
  text: writeText(schema, [inserting(schema)], shown(schema, '$1', 'select * from inserted')),
});

const writeText = (schema: string, writes: readonly string[], written: string): string => `
with clock as materialized (select date_trunc('milliseconds', ${storeClock('$1')}) as now),
input as materialized (
  select i.*, c.now
    from clock c cross join json_to_recordset($2::json) as i (id text, revision bigint, name text, expression text, time_zone text,
         origin text, owner text, job_name text, job_version integer, lane text, priority smallint, payload jsonb,
         ${FROM_SCHEDULE.map(({ column, type }) => `${column} ${type}`).join(', ')}, backoff jsonb, timeout_ms bigint, tags text[], misfire text, catch_up integer, overlap text,
         jitter_ms bigint, scope text, business_key text, enabled boolean, anchor_at timestamptz, next_at timestamptz,
         keeps_next boolean, from_at timestamptz, until_at timestamptz, extras jsonb, key_orders jsonb)
),${writes.join(',')}
select 'written' as tag, w.id, null as holder, w.row from (${written}) w
union all select 'held', i.id, o.id, null from input i join ${schema}.schedule o on o.business_key = any (array[i.business_key]) and o.id <> i.id`;

const updating = (schema: string): string => `
locked as materialized (
  select i.* from input i join ${schema}.schedule s on s.id = any (array[i.id])
   where s.revision = i.revision
     and not exists (select from ${schema}.schedule o where o.business_key = i.business_key and o.id <> i.id)
   order by s.id for update of s
),
updated as (
  update ${schema}.schedule s
     set ${COLUMNS.map((column) => `${column} = l.${column}`).join(', ')},
         next_at = case when l.keeps_next then s.next_at else l.next_at end,
         dormant_next_at = case when l.keeps_next then s.dormant_next_at end, revision = ${nextRevision(schema)},
         updated_at = l.now, fault = null, orphaned_at = null, removed_at = null
    from locked l where s.id = any (array[l.id])
  returning s.*
)`;

const inserting = (schema: string): string => `
inserted as (
  insert into ${schema}.schedule (id, revision, next_at, created_at, updated_at, ${COLUMNS.join(', ')})
  select i.id, ${nextRevision(schema)}, i.next_at, i.now, i.now, ${COLUMNS.map((column) => `i.${column}`).join(', ')}
    from input i where i.revision is null order by i.id
  on conflict do nothing
  returning *
)`;

/**
 * Returns a schedule as a JSON object for `upsertSchedules`. The payload and the extras are already JSON
 * strings, so they are appended unchanged.
 */
function writeRow({ spec, revision, anchor, nextAt }: ScheduleWrite): string {
  const { template, misfire } = spec;
  const row = {
    id: spec.id,
    revision,
    name: spec.name,
    expression: spec.expression,
    time_zone: spec.timeZone,
    origin: spec.origin,
    owner: spec.owner,
    job_name: template.name,
    job_version: template.version,
    lane: template.lane,
    priority: template.priority,
    ...Object.fromEntries(FROM_SCHEDULE.map(({ name, column }) => [column, template[name]])),
    backoff: template.backoff,
    timeout_ms: template.timeoutMs,
    tags: template.tags,
    misfire: typeof misfire === 'object' ? 'catchUp' : misfire,
    catch_up: typeof misfire === 'object' ? misfire.catchUp : undefined,
    overlap: spec.overlap,
    jitter_ms: spec.jitterMs,
    scope: spec.scope,
    business_key: spec.businessKey,
    enabled: spec.enabled,
    anchor_at: anchor,
    from_at: spec.from,
    until_at: spec.until,
    next_at: nextAt === 'keep' ? undefined : nextAt,
    keeps_next: nextAt === 'keep',
    key_orders: ordersOfTemplate(template),
  };
  return `${jsonText(row).slice(0, -1)},"payload":${template.payload},"extras":${template.extras ?? 'null'}}`;
}

/** Returns one outcome for each of `writes`, in the same order. */
function decodeWritten(writes: readonly ScheduleWrite[], rows: readonly Row[]): WriteOutcome[] {
  const rowsTagged = (tag: string): Row[] => rows.filter((row) => row['tag'] === tag);
  const written = new Map(rowsTagged('written').map((row) => [row['id'], row]));
  const holders = new Map(rowsTagged('held').map((row) => [row['id'], row['holder'] as string]));
  return writes.map(({ spec }) => {
    const found = written.get(spec.id);
    if (found) {
      const row = found['row'] !== null && decodeSchedule(found);
      // A trigger skips the waiting occurrences outside new dates, and runs only after the statement has counted them.
      return row && row.waiting === 0 ? { now: row.updatedAt, row } : 'written';
    }
    const heldBy = holders.get(spec.id);
    return heldBy === undefined ? 'conflict' : { heldBy };
  });
}

/**
 * A write of a schedule fails if another schedule takes the same business key at that moment. The write is then
 * retried, so that it can report which schedule has the key. This is the maximum number of attempts.
 */
const MAX_KEY_ATTEMPTS = 3;

/**
 * Writes schedules in one statement. That statement fails if two of the schedules want the same business key, or
 * another writer takes a key at the same time. In that case the schedules are written one by one.
 */
export async function writeSchedules(
  session: PostgresSession,
  writes: readonly ScheduleWrite[],
  transaction?: StoreTransaction,
): Promise<readonly WriteOutcome[]> {
  if (writes.length === 0) return [];
  await session.encoding.require(
    writes,
    ({ spec: { id, name, businessKey, template } }) => [
      `schedule ${id}`,
      {
        id,
        name,
        businessKey,
        payload: template.payload,
        tags: template.tags.join(),
        context: template.extras,
        ...Object.fromEntries(FROM_SCHEDULE.map((one) => [one.name, jsonText(template[one.name] ?? null)])),
      },
    ],
    session.byApp(transaction),
  );
  // A failed statement aborts the caller's transaction, so no retry is possible there.
  if (transaction) return send(session, writes, transaction);
  if (writes.length === 1) {
    return retry(() => send(session, writes), {
      clock: realTime,
      delayMs: (error, failures) => (isTakenKey(error) && failures < MAX_KEY_ATTEMPTS ? 0 : undefined),
    });
  }
  try {
    return await send(session, writes);
  } catch (error) {
    if (!isTakenKey(error)) throw error;
  }
  const outcomes: WriteOutcome[] = [];
  for (const write of writes) outcomes.push(...(await writeSchedules(session, [write])));
  return outcomes;
}

async function send(
  session: PostgresSession,
  writes: readonly ScheduleWrite[],
  transaction?: StoreTransaction,
): Promise<WriteOutcome[]> {
  const parameters = [session.offsetMs, `[${writes.map(writeRow).join(',')}]`];
  const upsert = statementFor(writes);
  const rows = transaction
    ? await writeInside(session, upsert, parameters, 2, transaction)
    : await session.planned(upsert, parameters);
  return decodeWritten(writes, rows);
}

function statementFor([first, second]: readonly ScheduleWrite[]): MakeStatement {
  if (second || !first?.wantsRow) return upsertSchedules;
  return first.revision === undefined ? insertAndShow : updateAndShow;
}

const isTakenKey = (error: unknown): boolean =>
  faultKindOf(error) === 'bad_row' && (error as { sourceCode?: unknown }).sourceCode === UNIQUE_VIOLATION;

/**
 * Marks a schedule as paused, resumed or broken. Pausing or marking as broken clears the next due time. Resuming sets
 * that time, and also clears the schedule's fault.
 *
 * Parameters: `$1` clock offset, `$2` id, `$3` revision, `$4` kind of mark, `$5` fault, `$6` next due time.
 */
export const markSchedule: MakeStatement = (schema) => ({
  text: `
update ${schema}.schedule s
   set revision = ${nextRevision(schema)}, updated_at = date_trunc('milliseconds', ${storeClock('$1')}),
       paused = case $4::text when 'paused' then true when 'resumed' then false else s.paused end,
       fault = case $4::text when 'broken' then $5::text when 'resumed' then null else s.fault end,
       next_at = case $4::text when 'resumed' then $6::timestamptz end
 where s.id = $2::text and s.revision = $3::bigint and s.removed_at is null
returning s.id`,
});

export async function writeMark(
  session: PostgresSession,
  id: string,
  revision: string,
  mark: ScheduleMark,
  transaction?: StoreTransaction,
): Promise<boolean> {
  const { encoding, byService, offsetMs } = session;
  const [cleaned] = mark.kind === 'broken' ? await encoding.clean([{ error: mark.fault }], byService) : [];
  const parameters = markParameters(
    id,
    revision,
    cleaned ? { kind: 'broken', fault: cleaned.error } : mark,
    offsetMs,
  );
  if (transaction) return (await writeInside(session, markSchedule, parameters, 2, transaction)).length > 0;
  // Only a node that fires schedules marks a schedule as broken. That node uses its own background connection
  // (`service`), so that an exhausted pool in the app cannot delay due schedules.
  const rows = await (mark.kind === 'broken'
    ? retryOnRollback(() => session.service(markSchedule, parameters))
    : session.planned(markSchedule, parameters));
  return rows.length > 0;
}

export function markParameters(
  id: string,
  revision: string,
  mark: ScheduleMark,
  offsetMs: number,
): unknown[] {
  const fault = mark.kind === 'broken' ? mark.fault : null;
  const nextAt = mark.kind === 'resumed' && mark.nextAt ? isoText(mark.nextAt) : null;
  return [offsetMs, id, revision, mark.kind, fault, nextAt];
}
