/**
 * Builds the variants of the statement that inserts jobs, and encodes the jobs as the JSON parameter of that statement.
 * `JobInserter` chooses and sends the variant. The statement checks no keys.
 */
import { isoText, jsonText } from '../../../jobs/values/json-writer.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { twinDebounceKeys } from '../../../store/rules/keys.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { realTime } from '../../../support/timing/clock.js';
import { isInside } from '../callers-transaction.js';
import { metadataWithOrders } from '../key-order/stored-orders.js';
import { orderOfText } from '../key-order/value-order.js';
import { requireGeneration } from '../sql/generation.js';
import { PLAIN_ATTRIBUTES } from '../../../jobs/definition/job-attributes.js';
import { columnOf, GIVEN, GIVEN_TYPED, LIMIT_COLUMNS } from '../sql/job-columns.js';
import { costsText, PERMIT_COLUMNS_TYPED, permitFields } from '../sql/stored-permits.js';
import type { PostgresSession } from '../session.js';
import { columnsOf, INLINE_PAYLOAD_BYTES, type MakeStatement, storeClock } from '../sql/statements.js';
import { STATUS } from '../sql/job-codes.js';

export interface InsertVariant {
  /** True if the jobs are inserted only while their parents still hold their claims. */
  readonly fenced: boolean;
  /**
   * True if the jobs have no keys and are encoded by `insertRuns`. The statement then returns only one of the inserted
   * ids.
   */
  readonly runs: boolean;
  /** True if each job that `insertRuns` encodes has its own trace context. */
  readonly traces?: boolean;
  /** True if at least one job has limits or a `limitKey`. A job with limits is inserted with the status `waiting`. */
  readonly limited?: boolean;
  /** True if at least one payload is large, and is therefore stored in the table `job_payload`. */
  readonly large: boolean;
  /**
   * Set if each job's creation time is the time of its `enqueue` call instead of the insert. This needs two more
   * parameters (see `callOrigin`). The value is `alone` if the statement is its own transaction, and `inside` if it is
   * part of a longer transaction.
   */
  readonly dated?: 'alone' | 'inside' | undefined;
  /**
   * True if the caller has already checked for disabled priorities. Otherwise the statement checks: if any job has a
   * disabled priority, the statement inserts nothing and returns the rejected jobs.
   */
  readonly checked: boolean;
  /**
   * True if the statement reserves positions in a batch. It inserts nothing if another execution has already enqueued jobs at
   * those positions, or if the batch was stopped.
   */
  readonly batch: boolean;
  /**
   * True if the statement may write only inside the caller's transaction, which the last parameter identifies. Outside
   * that transaction, the statement returns one row without an id.
   */
  readonly marked: boolean;
}

const statementsByVariant = new Map<string, MakeStatement>();

/**
 * Returns the insert statement for a variant. Equal variants get the same function, so the session builds the SQL text
 * only once.
 */
export function insertJobs(variant: InsertVariant): MakeStatement {
  const flags = [
    'plain',
    ...(['runs', 'traces', 'limited', 'fenced', 'large', 'checked', 'batch', 'marked'] as const).filter(
      (flag) => variant[flag],
    ),
    ...(variant.dated ? [variant.dated] : []),
  ].join('-');
  const known = statementsByVariant.get(flags);
  if (known) return known;
  const make: MakeStatement = (schema) => ({
    name: `ratchet-insert-${flags}`,
    text: insertText(schema, variant),
  });
  statementsByVariant.set(flags, make);
  return make;
}

/**
 * Builds the SQL of an insert. `$1` is the clock offset and `$2` the jobs. Depending on the variant, these parameters
 * follow in order: two for the parents' claims, two for backdating, three for the batch, and one that identifies the
 * caller's transaction.
 */
function insertText(schema: string, variant: InsertVariant): string {
  const { runs, traces, limited, fenced, large, dated, checked, batch, marked } = variant;
  // Only `sendPlain`, which sets `checked`, brings jobs with keys here.
  const next = fenced ? 5 : 3;
  const origin = dated ? callOrigin(dated, `$${next}`, `$${next + 1}`) : 'null::timestamptz';
  const calls = runs ? ['i.called_us', 'unnest(i.calls_us)'] : ['i.called_us'];
  const payload = runs
    ? `nullif(jsonb_array_elements(i.payload), 'null')`
    : 'case when i.large is null then i.payload end';
  const given = columnsOf('i', GIVEN).replace(/\bi\.trace\b/, traces ? 'unnest(i.traces)' : 'i.trace');
  const afterDates = dated ? next + 2 : next;
  const inside = marked ? isInside(`$${batch ? afterDates + 3 : afterDates}`) : undefined;
  const isAccepted = checked ? 'true' : 'not exists (select from refused)';
  const mayInsert = batch ? 'exists (select from reserved)' : isAccepted;
  const parts = [
    `clock as materialized (
  select ${storeClock('$1')} as now, ${origin} as origin${inside ? `\n   where ${inside}` : ''}
)`,
    `given as materialized (
  select i.*, clock.now, clock.origin
    from clock cross join json_to_recordset($2::json) as i (${GIVEN_TYPED}, id uuid, lane text, delay_ms float8,
         run_at timestamptz, called_us float8, payload jsonb, large boolean, business_key text, key text${runs ? ', ids uuid[], traces text[], calls_us float8[]' : ''}${limited ? `, ${PERMIT_COLUMNS_TYPED}, limit_key text` : ''})
   ${fenced ? `where ${parentClaimsHeld(schema, '$3', '$4')}` : ''}
)`,
    ...(checked ? [] : [refusedJobs(schema)]),
    ...(batch ? [reservedPositions(schema, afterDates, isAccepted, marked)] : []),
    `input as not materialized (select g.* from given g where ${mayInsert})`,
    `created as (
  insert into ${schema}.job (${GIVEN}, id, lane, scheduled_at, created_at, payload, business_key, idempotency_key${limited ? `, ${LIMIT_COLUMNS}, status` : ''})
  select ${given}, ${runs ? 'unnest(i.ids)' : 'i.id'}, i.lane,
         coalesce(i.run_at, i.now + coalesce(i.delay_ms, 0) * interval '1 millisecond'),
         ${createdAt('i.now', 'i.origin', calls)},
         ${payload}, i.business_key, ${checked && !runs ? `${schema}.handler_key(i.key)` : 'i.key'}${limited ? `, ${columnsOf('i', LIMIT_COLUMNS)}, case when i.line is null then ${STATUS.pending} else ${STATUS.waiting} end` : ''}
    from input i
  returning id${limited ? ', line, name' : ''}
)`,
    ...(limited ? [notedKeyQueues(schema, 'created')] : []),
    ...(large ? [largePayloads(schema)] : []),
  ];
  return `
with ${parts.join(',\n')}
select c.id::text as id, null as refused from ${runs ? '(select id from created limit 1)' : 'created'} c${
    checked ? '' : "\n union all select r.id::text, 'true' from refused r"
  }${inside ? '\n union all select null, null where not exists (select from clock)' : ''}`;
}

/**
 * Returns a CTE that adds to a batch's number of jobs, provided that the number is still the expected one. Its parameters
 * begin at `first`, and are the batch's id, the expected number and the number to add. In Ratchet's own transactions, the CTE
 * also sets an idle timeout, so that a frozen process cannot keep the row locked for ever.
 */
function reservedPositions(schema: string, first: number, isAccepted: string, marked: boolean): string {
  return `reserved as (
  update ${schema}.batch b set sent = b.sent + $${first + 2}::int, sent_at = (select now from clock)
   where b.id = $${first}::uuid and b.sent = $${first + 1}::int and not b.closed and exists (select from given) and ${isAccepted}
  returning ${marked ? 'b.id' : `set_config('idle_in_transaction_session_timeout', '30s', true)`}
)`;
}

/**
 * Returns SQL for the database's time at the moment when `performance.now()` of this process was 0. Adding the
 * `performance.now()` of an `enqueue` call gives the database's time of that call, without using the node's wall clock.
 *
 * The estimate is late by the time that the statement took to reach the server, and is never early. So a job never
 * receives a signal that was sent before its `enqueue` call.
 *
 * @param sentAt - The placeholder for the value of `performance.now()` when the statement was sent.
 * @param measured - The placeholder for a more precise estimate that `ClockOrigin` has measured. Its value may be null.
 */
function callOrigin(dated: 'alone' | 'inside', sentAt: string, measured: string): string {
  // Prefer `now()`, the start of the transaction, because that time is taken before any wait for a lock on the
  // table.
  const arrival = dated === 'alone' ? 'now()' : 'statement_timestamp()';
  return `coalesce(to_timestamp(${measured}::float8 / 1000), ${arrival} - ${sentAt}::float8 * interval '1 millisecond')
         + $1::float8 * interval '1 millisecond'`;
}

/**
 * Returns SQL for a job's creation time, which is the time of its `enqueue` call, but never later than `now`. `calls`
 * are microseconds since `origin`. `least` ignores a call time that is null.
 */
export function createdAt(now: string, origin: string, calls: readonly string[]): string {
  const times = calls.map((call) => `${origin} + ${call} * interval '1 microsecond'`);
  return `least(${now}, ${times.join(', ')})`;
}

/**
 * A query parameter whose value is `performance.now()` at the moment when the query is sent. `pg` calls `toPostgres`
 * only after getting a connection, so the wait for the pool is not included.
 */
export const SENT_AT = { toPostgres: (): string => String(realTime.monotonicMs()) };

export function isOrdered({ limits }: NewJob): boolean {
  return (limits?.order ?? 'none') !== 'none';
}

/**
 * Returns the value of `performance.now()` to which a job's creation is backdated, or `undefined` to use the time of
 * the insert. Backdating lets a job receive signals that were sent between its `enqueue` call and the insert.
 *
 * Ordered jobs start in the order of their creation times. Each insert statement backdates with a slightly different
 * error, which could swap two jobs. So ordered jobs are backdated only with `durability: 'buffered'`, where inserts run
 * one after another. Other ordered jobs need no backdating, because they exist before their `enqueue` call resolves.
 */
export function signalsFromMs(job: NewJob): number | undefined {
  return isOrdered(job) && !job.isBuffered ? undefined : job.calledAtMs;
}

function calledUs(job: NewJob, originMs = 0): number | null {
  const calledAtMs = signalsFromMs(job);
  return calledAtMs === undefined ? null : Math.ceil((calledAtMs - originMs) * 1_000);
}

/**
 * Returns an SQL condition that is true while all the given parents are still running under their claims. The condition
 * takes no lock, because a lock would delay the recording of a parent's outcome. Like `fence` in settle.ts, the
 * condition is written so that PostgreSQL uses the primary key, and never the index of all running jobs.
 */
export function parentClaimsHeld(schema: string, ids: string, sequences: string): string {
  return `(select count(*) from unnest(${ids}::uuid[], ${sequences}::bigint[]) p (id, seq)
      join ${schema}.job j on j.id = any (array[p.id]) and j.claim_seq = p.seq and j.status is not distinct from ${STATUS.running}
     where ${requireGeneration(schema)}
    ) = cardinality(${ids}::uuid[])`;
}

/** Checks that the jobs with the ids `$1` are all still running under the claim numbers `$2`. */
export const selectParentClaimsHeld: MakeStatement = (schema) => ({
  text: `select (${parentClaimsHeld(schema, '$1', '$2')})::text as stand`,
});

/**
 * Returns a CTE that records which per-key queues of limits have received new jobs. It writes to the table
 * `line_change`, so that the next claim of jobs with limits checks those queues. `inserted` names a CTE with the
 * columns `line` (the queue's id) and `name`.
 */
export function notedKeyQueues(schema: string, inserted: string): string {
  return `noted_lines as (
  insert into ${schema}.line_change (line, name) select distinct line, name from ${inserted} where line is not null
)`;
}

function largePayloads(schema: string): string {
  return `large_payloads as (
  insert into ${schema}.job_payload (job_id, payload)
  select i.id, i.payload from input i where i.large
)`;
}

/**
 * Encodes jobs as the JSON string that `json_to_recordset` reads. The string is built by hand, because the payloads are
 * already JSON. Array parameters would not work, because PostgreSQL has no arrays of arrays with different lengths,
 * which tags would need.
 *
 * @param originMs - The value of `performance.now()` from which the times of the `enqueue` calls are counted.
 */
export function insertRows(jobs: readonly NewJob[], originMs = 0): string {
  return `[${jobs.map((job) => insertRow(job, originMs)).join()}]`;
}

/**
 * Encodes one job as a JSON object.
 *
 * @param more - Further fields, each with a comma before it.
 * @param payload - The JSON to send instead of a large payload that the caller inserts separately.
 */
export function insertRow(job: NewJob, originMs = 0, more = '', payload = job.payload): string {
  const fields = fieldsOf(job, payload, orderOfText(job.payload), calledUs(job, originMs));
  return `{${fields}${isLarge(job) ? ',"large":true' : ''}${more}}`;
}

/** Jobs that share one row of `insertRuns`. */
interface Run {
  readonly first: NewJob;
  readonly payloadOrder: string | undefined;
  readonly ids: string[];
  readonly payloads: string[];
  traces?: unknown[];
  calls?: unknown[];
}

/**
 * Encodes jobs more compactly than `insertRows`. The jobs must have no keys, limits or large payloads. A run of
 * consecutive jobs that differ only in id and payload becomes one JSON row, with an array of ids and an array of
 * payloads. This is faster, because parsing a JSON row costs the server more than inserting its job. The row's
 * metadata holds the order of the payloads' keys, so such jobs get one row for each order.
 *
 * @param traces - True if the jobs also differ in their traces, as the jobs of concurrent requests do. Otherwise all
 * jobs must have the same trace.
 */
export function insertRuns(jobs: readonly NewJob[], traces: boolean): string {
  const runs: Run[] = [];
  const runByOrder = new Map<string | undefined, Run>();
  const hasManyCalls = jobs.some(({ calledAtMs }) => calledAtMs !== jobs[0]?.calledAtMs);
  for (const job of jobs) {
    const payloadOrder = orderOfText(job.payload);
    let run = runByOrder.get(payloadOrder);
    if (!run || !areAlike(run.first, job)) {
      run = { first: job, payloadOrder, ids: [], payloads: [] };
      runs.push(run);
      runByOrder.set(payloadOrder, run);
    }
    run.ids.push(job.id);
    run.payloads.push(job.payload);
    if (traces) (run.traces ??= []).push(job.trace ?? null);
    if (hasManyCalls) (run.calls ??= []).push(calledUs(job) ?? 'null');
  }
  const rows = runs.map(({ first, payloadOrder, ids, payloads, traces: each, calls }) => {
    const fields = fieldsOf(first, `[${payloads.join()}]`, payloadOrder, calls ? null : calledUs(first));
    return `{${fields},"ids":"{${ids.join()}}"${each ? `,"traces":${jsonText(each)}` : ''}${calls ? `,"calls_us":"{${calls.join()}}"` : ''}}`;
  });
  return `[${rows.join()}]`;
}

/**
 * Returns true if two jobs can share one row of `insertRuns`. A backoff is compared by identity, because the jobs of one
 * call share it. Every field that `fieldsOf` writes for the whole row must be compared here, except for the trace and
 * the time of the call.
 */
function areAlike(a: NewJob, b: NewJob): boolean {
  for (const name of PLAIN_ATTRIBUTES) if (a[name] !== b[name]) return false;
  return (
    a.name === b.name &&
    a.version === b.version &&
    a.lane === b.lane &&
    a.priority === b.priority &&
    a.delayMs === b.delayMs &&
    a.runAt === b.runAt &&
    a.backoff === b.backoff &&
    a.timeoutMs === b.timeoutMs &&
    a.metadata === b.metadata &&
    a.parent?.id === b.parent?.id &&
    a.batch?.id === b.batch?.id &&
    (a.tags === b.tags ||
      (a.tags.length === b.tags.length && a.tags.every((tag, index) => tag === b.tags[index])))
  );
}

/**
 * Returns true if the payload is stored in the table `job_payload`. A payload there is written once, and is not copied
 * when its job moves to another table.
 */
export function isLarge(job: NewJob): boolean {
  return (
    job.payload.length * 3 > INLINE_PAYLOAD_BYTES && Buffer.byteLength(job.payload) > INLINE_PAYLOAD_BYTES
  );
}

function fieldsOf(
  job: NewJob,
  payload: string,
  payloadOrder: string | undefined,
  called: number | null,
): string {
  const text: (value: string) => string = JSON.stringify;
  let row =
    `"id":"${job.id}","name":${text(job.name)},"version":${String(job.version)},"lane":${text(job.lane)},` +
    `"priority":${String(job.priority)},"payload":${payload}`;
  if (job.runAt) row += `,"run_at":"${isoText(job.runAt)}"`;
  else if (job.delayMs > 0) row += `,"delay_ms":${String(job.delayMs)}`;

  if (called !== null) row += `,"called_us":${String(called)}`;
  for (const name of PLAIN_ATTRIBUTES) {
    if (job[name] !== undefined) row += `,"${columnOf(name)}":${jsonText(job[name])}`;
  }
  if (job.backoff) row += `,"backoff":${jsonText(job.backoff)}`;
  if (job.timeoutMs !== undefined) row += `,"timeout_ms":${String(job.timeoutMs)}`;
  if (job.businessKey !== undefined) row += `,"business_key":${text(job.businessKey)}`;
  if (job.tags.length > 0) row += `,"tags":${jsonText(job.tags)}`;
  const metadata = metadataWithOrders(job.metadata, payloadOrder, job.limits && costsText(job.limits));
  if (metadata !== undefined) row += `,"metadata":${metadata}`;
  if (job.trace !== undefined) row += `,"trace":${text(job.trace)}`;
  if (job.limits) row += `,${permitFields(job, job.limits)}`;
  if (job.debounce?.maxWaitMs !== undefined) row += `,"max_wait_ms":${String(job.debounce.maxWaitMs)}`;
  if (job.debounce && job.keyWaitedMs !== undefined) row += `,"waited_ms":${String(job.keyWaitedMs)}`;
  if (job.tenantField)
    row += `,"tenant_field":${text(job.tenantField)},"owners":${jsonText(job.owners ?? {})}`;
  if (job.tenantField && job.debounce)
    row += `,"twin_keys":${jsonText(twinDebounceKeys(job).map(({ key }) => key))}`;
  if (job.followsTenant && job.debounce) row += ',"follows_tenant":true';
  if (job.limitKey !== undefined) row += `,"limit_key":${text(job.limitKey)}`;
  // A job in a batch always gets a `parent_id`: if it has no parent job, the batch's id is used. This tells the node to
  // check whether the batch is finished when the job ends.
  const parent = job.parent ?? job.batch;
  if (parent) row += `,"parent_id":"${parent.id}"`;
  if (job.idempotencyKey) {
    row += `,"key":${text(job.idempotencyKey.key)},"key_ms":${String(job.idempotencyKey.expiresInMs)}`;
  }
  return row;
}

/**
 * Checks that the database's encoding can store every string in the jobs.
 *
 * @throws StoreError of the kind `bad_row` if a string contains a character that the encoding lacks.
 */
export function requireStorable(
  session: PostgresSession,
  jobs: readonly NewJob[],
  transaction?: StoreTransaction,
): Promise<void> {
  return session.encoding.require(jobs, (job) => [job.name, textsOf(job)], session.byApp(transaction));
}

function textsOf(job: NewJob): Record<string, string | undefined> {
  const { name, lane, payload, metadata, tags, businessKey, idempotencyKey, limits, limitKey } = job;
  const texts: Record<string, string | undefined> = {
    name,
    lane,
    payload,
    metadata,
    tags: tags.join(),
    businessKey,
    idempotencyKey: idempotencyKey?.key,
    limitKey: limits?.turns.flatMap(({ limit, key, rateKey }) => [limit, key, rateKey]).join() ?? limitKey,
  };
  for (const attribute of PLAIN_ATTRIBUTES) {
    if (job[attribute] !== undefined) texts[attribute] = jsonText(job[attribute]);
  }
  return texts;
}

/** Returns the ids and claim numbers of the jobs' parents, without duplicates, as parameters for `parentClaimsHeld`. */
export function parentParameters(jobs: readonly NewJob[]): [ids: string[], sequences: string[]] {
  const parents = new Map(
    jobs.flatMap(({ parent }) => (parent ? [[`${parent.id}/${parent.claimSeq}`, parent]] : [])),
  );
  const each = [...parents.values()];
  return [each.map(({ id }) => id), each.map(({ claimSeq }) => claimSeq)];
}

/**
 * Returns the CTEs that produce `refused (id)`: the jobs in `given` whose priority is disabled in their lane. Usually
 * no lane has a disabled priority, and the check then reads one page of a partial index, regardless of the number of
 * jobs. The CTE `given` must have the columns `id`, `lane` and `priority`.
 */
function refusedJobs(schema: string): string {
  return `switched_off as materialized (select l.name, l.disabled from ${schema}.lane l where l.disabled <> '{}'),
refused as materialized (
  select g.id from given g join switched_off l on l.name = g.lane and g.priority = any (l.disabled)
)`;
}

/** Returns the ids of those of the jobs `$1` whose priority is disabled. */
export const selectRefused: MakeStatement = (schema) => ({
  text: `
with given as (select * from json_to_recordset($1::json) as i (id uuid, lane text, priority smallint)),
${refusedJobs(schema)}
select id::text as id from refused`,
});
