/** The statement that inserts jobs, in its variants, and the JSON in which jobs travel to it. */
import { performance } from 'node:perf_hooks';
import { isoText, jsonText } from '../../../jobs/json-writer.js';
import type { NewJob } from '../../../store/new-job.js';
import type { StoreTransaction } from '../../../store/sql-transaction.js';
import { isInside } from '../callers-transaction.js';
import { requireGeneration } from '../failover/generation.js';
import { PLAIN_ATTRIBUTES } from '../../../jobs/job-attributes.js';
import { columnOf, GIVEN, GIVEN_TYPED, KEPT, LIMIT_COLUMNS } from '../job-columns.js';
import { TURN_COLUMNS_TYPED, turnFields } from '../limits/stored-turns.js';
import type { PostgresSession } from '../session.js';
import { columnsOf, INLINE_PAYLOAD_BYTES, KEY_LOCK_TIMEOUT, type MakeStatement, storeClock } from '../sql.js';
import { STATUS } from '../job-codes.js';

/** How the statement deals with keys. */
export type InsertKind =
  /** No key is looked at. */
  | 'plain'
  /** Only jobs whose idempotency key is new (or has expired) enter. */
  | 'idempotent'
  /** Jobs whose business key is held are left out. */
  | 'keep'
  /** A holder that does not run is canceled as superseded; the insert reads from that delete. */
  | 'replace';

export interface InsertVariant {
  readonly kind: InsertKind;
  /** Insert only while the parents' claims stand. */
  readonly fenced: boolean;
  /** Plain jobs as {@link insertRuns} writes them. Of those that enter, one id comes back. */
  readonly runs: boolean;
  /** The jobs of a run each have a trace of their own. */
  readonly traces?: boolean;
  /** Some have limits, and enter as waiting, or a `limitKey`. */
  readonly limited?: boolean;
  /** Some payloads go to their own table. */
  readonly large: boolean;
  /** Outside a caller's transaction: wait at most two seconds for a key that an open transaction holds. */
  readonly guarded: boolean;
  /** Jobs are dated back to their call, by two more parameters: see {@link callOrigin}. `alone`: the statement is a transaction of its own. */
  readonly dated?: 'alone' | 'inside' | undefined;
  /** Jobs in a priority that is switched off were looked for already; otherwise nothing is inserted if there is one, and those come back. */
  readonly checked: boolean;
  /** Only inside the transaction whose mark is the last parameter; elsewhere one row without an id comes back. */
  readonly marked: boolean;
}

/** A job whose key answers with an existing job adds nothing, so it is not refused. */
const ANSWERED: Readonly<Record<InsertKind, readonly ('idempotency' | 'business')[]>> = {
  plain: [],
  idempotent: ['idempotency'],
  keep: ['business'],
  replace: [],
};

const made = new Map<string, MakeStatement>();

/** The insert for a variant; the same function for the same variant, so that its text is made once. */
export function insertJobs(variant: InsertVariant): MakeStatement {
  const flags = [
    variant.kind,
    ...(['runs', 'traces', 'limited', 'fenced', 'large', 'guarded', 'checked', 'marked'] as const).filter(
      (flag) => variant[flag],
    ),
    ...(variant.dated ? [variant.dated] : []),
  ].join('-');
  const known = made.get(flags);
  if (known) return known;
  const make: MakeStatement = (schema) => ({
    name: `ratchet-insert-${flags}`,
    text: insertText(schema, variant),
  });
  made.set(flags, make);
  return make;
}

/** `$1` offset, `$2` jobs; then, as far as the variant has them, two parameters for the fence, two for the dating, and the mark. */
function insertText(schema: string, variant: InsertVariant): string {
  const { kind, runs, traces, limited, fenced, large, guarded, dated, checked, marked } = variant;
  const next = fenced ? 5 : 3;
  const origin = dated ? callOrigin(dated, `$${next}`, `$${next + 1}`) : 'null::timestamptz';
  const calls = runs ? ['i.called_us', 'unnest(i.calls_us)'] : ['i.called_us'];
  const byKey = kind === 'keep' || kind === 'replace';
  // Rows enter in the order of their keys, so that two groups cannot wait for each other.
  const order = byKey ? 'order by i.business_key' : '';
  const payload = runs
    ? `nullif(jsonb_array_elements(i.payload), 'null')`
    : 'case when i.large is null then i.payload end';
  const given = columnsOf('i', GIVEN).replace(/\bi\.trace\b/, traces ? 'unnest(i.traces)' : 'i.trace');
  const inside = marked ? isInside(`$${dated ? next + 2 : next}`) : undefined;
  const parts = [
    `clock as materialized (
  select ${storeClock('$1')} as now, ${origin} as origin${guarded ? `, set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)` : ''}${inside ? `\n   where ${inside}` : ''}
)`,
    `${checked ? 'input' : 'given'} as materialized (
  select i.*, clock.now, clock.origin
    from clock cross join json_to_recordset($2::json) as i (${GIVEN_TYPED}, id uuid, lane text, delay_ms float8,
         run_at timestamptz, called_us float8, payload jsonb, large boolean, business_key text, key text, key_ms float8${runs ? ', ids uuid[], traces text[], calls_us float8[]' : ''}${limited ? `, ${TURN_COLUMNS_TYPED}, limit_key text` : ''})
   ${fenced ? `where ${parentsStand(schema, '$3', '$4')}` : ''}
)`,
    ...(checked
      ? []
      : [
          refusedJobs(schema, ANSWERED[kind]),
          'input as not materialized (select g.* from given g where not exists (select from refused))',
        ]),
    ...(kind === 'idempotent' ? [claimKeys(schema)] : []),
    ...(kind === 'replace' ? [supersede(schema)] : []),
    `created as (
  insert into ${schema}.job (${GIVEN}, id, lane, scheduled_at, created_at, payload, business_key, idempotency_key${limited ? `, ${LIMIT_COLUMNS}, status` : ''})
  select ${given}, ${runs ? 'unnest(i.ids)' : 'i.id'}, i.lane,
         coalesce(i.run_at, i.now + coalesce(i.delay_ms, 0) * interval '1 millisecond'),
         ${createdAt('i.now', 'i.origin', calls)},
         ${payload}, i.business_key, i.key${limited ? `, ${columnsOf('i', LIMIT_COLUMNS)}, case when i.line is null then ${STATUS.pending} else ${STATUS.waiting} end` : ''}
    from input i
    ${kind === 'idempotent' ? 'join claimed_keys k on k.job_id = i.id' : ''}
    ${kind === 'replace' ? 'left join holders h on h.successor = i.id' : ''}
   ${order}
  ${byKey ? 'on conflict (business_key) where business_key is not null do nothing' : ''}
  returning id${limited ? ', line, name' : ''}
)`,
    ...(limited ? [notedLines(schema, 'created')] : []),
    ...(large ? [largePayloads(schema)] : []),
  ];
  return `
with ${parts.join(',\n')}
select c.id::text as id, ${kind === 'replace' ? 'h.id::text' : 'null'} as replaced, null as refused
  from ${runs ? '(select id from created limit 1)' : 'created'} c ${kind === 'replace' ? 'left join holders h on h.successor = c.id' : ''}${
    checked ? '' : "\n union all select r.id::text, null, 'true' from refused r"
  }${inside ? '\n union all select null, null, null where not exists (select from clock)' : ''}`;
}

/**
 * The store's time at which this process's monotonic clock was 0. It turns the time of a call into the store's time, so the wall clock
 * of a node never matters. It can only be too late, by the statement's way to the server, so an earlier signal never counts.
 *
 * @param sentAt - the parameter with the monotonic time at which the statement was sent.
 * @param measured - the parameter with the origin that `ClockOrigin` has measured more closely, or with null.
 */
function callOrigin(dated: 'alone' | 'inside', sentAt: string, measured: string): string {
  // The start of the transaction is earlier than any wait for a lock on the table.
  const arrival = dated === 'alone' ? 'now()' : 'statement_timestamp()';
  return `coalesce(to_timestamp(${measured}::float8 / 1000), ${arrival} - ${sentAt}::float8 * interval '1 millisecond')
         + $1::float8 * interval '1 millisecond'`;
}

/** The creation of a job is the call of its enqueue. The calls count from `origin`, and `least` passes over the calls that are null. */
export function createdAt(now: string, origin: string, calls: readonly string[]): string {
  const times = calls.map((call) => `${origin} + ${call} * interval '1 microsecond'`);
  return `least(${now}, ${times.join(', ')})`;
}

/** A parameter with the monotonic time at which it is sent. `pg` asks for the value only when it has a connection. */
export const SENT_AT = { toPostgres: (): string => String(performance.now()) };

export function isOrdered({ limits }: NewJob): boolean {
  return (limits?.order ?? 'none') !== 'none';
}

/**
 * The monotonic time to which a job's creation is dated back; undefined for the time of its insert.
 *
 * Ordered jobs also queue by their creation. Separate statements date back by slightly different amounts, which would mix them up. So only
 * buffered ones are dated back, which are saved one group after the other. The others are created before their enqueue resolves.
 */
export function signalsFromMs(job: NewJob): number | undefined {
  return isOrdered(job) && !job.isBuffered ? undefined : job.calledAtMs;
}

function calledUs(job: NewJob, originMs = 0): number | null {
  const calledAtMs = signalsFromMs(job);
  return calledAtMs === undefined ? null : Math.ceil((calledAtMs - originMs) * 1_000);
}

/**
 * True while all claims of `ids` and `sequences` are running. A plain read: a lock would make the parent's settle wait. Written as
 * the fence of settle.ts is, so that it goes by the primary key and never through the index of all running jobs.
 */
export function parentsStand(schema: string, ids: string, sequences: string): string {
  return `(select count(*) from unnest(${ids}::uuid[], ${sequences}::bigint[]) p (id, seq)
      join ${schema}.job j on j.id = any (array[p.id]) and j.claim_seq = p.seq and j.status is not distinct from ${STATUS.running}
     where ${requireGeneration(schema)}
    ) = cardinality(${ids}::uuid[])`;
}

/** The idempotency rows, from `input`. A key that has expired is taken over; one that has not stays the first job's. */
export function claimKeys(schema: string): string {
  return `claimed_keys as (
  insert into ${schema}.idempotency_key as k (key, job_id, expires_at)
  select i.key, i.id, i.now + i.key_ms * interval '1 millisecond' from input i where i.key is not null order by i.key
  on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
        where k.expires_at <= ${storeClock('$1')}
  returning k.job_id
)`;
}

function supersede(schema: string): string {
  return `holders as (
  delete from ${schema}.job j using input i
   where j.business_key = i.business_key and j.status <> ${STATUS.running} and j.undo is null
  returning j.*, i.id as successor, i.now
),
superseded as (
  insert into ${schema}.job_history (${KEPT}, outcome, scheduled_at, claim_seq, ended_at, executions, failures, crashes,
         progress, error)
  select ${columnsOf('h', KEPT)}, 'canceled', h.scheduled_at, h.claim_seq, h.now, h.executions, h.failures, h.crashes,
         h.progress, 'superseded by ' || h.successor
    from holders h
)`;
}

/** A CTE that tells admissions of the lines in which the rows of another one, `(line, name)`, have just been inserted. */
export function notedLines(schema: string, inserted: string): string {
  return `noted_lines as (
  insert into ${schema}.line_change (line, name) select distinct line, name from ${inserted} where line is not null
)`;
}

function largePayloads(schema: string): string {
  return `large_payloads as (
  insert into ${schema}.job_payload (job_id, payload)
  select i.id, i.payload from input i join created c on c.id = i.id where i.large
)`;
}

/**
 * Jobs as the JSON text that `json_to_recordset` reads. Written by hand: the payload is JSON text already, and one
 * parameter of JSON carries what arrays of arrays cannot (tags).
 *
 * @param originMs - the monotonic time from which the times of the calls are counted.
 */
export function insertRows(jobs: readonly NewJob[], originMs = 0): string {
  return `[${jobs.map((job) => `{${fieldsOf(job, job.payload, calledUs(job, originMs))}${isLarge(job) ? ',"large":true' : ''}}`).join()}]`;
}

/**
 * The same for jobs without keys, limits or large payloads: a run of jobs that differ in nothing but id and payload is one row, with an array of
 * each. Reading a row costs the server more than inserting its job.
 *
 * @param traces - they differ in their traces too, as the jobs of concurrent requests do. Otherwise all have the same.
 */
export function insertRuns(jobs: readonly NewJob[], traces: boolean): string {
  const runs: { first: NewJob; ids: string[]; payloads: string[]; traces?: unknown[]; calls?: unknown[] }[] =
    [];
  const hasManyCalls = jobs.some(({ calledAtMs }) => calledAtMs !== jobs[0]?.calledAtMs);
  for (const job of jobs) {
    let run = runs.at(-1);
    if (!run || !areAlike(run.first, job)) runs.push((run = { first: job, ids: [], payloads: [] }));
    run.ids.push(job.id);
    run.payloads.push(job.payload);
    if (traces) (run.traces ??= []).push(job.trace ?? null);
    if (hasManyCalls) (run.calls ??= []).push(calledUs(job) ?? 'null');
  }
  const rows = runs.map(({ first, ids, payloads, traces: each, calls }) => {
    const fields = fieldsOf(first, `[${payloads.join()}]`, calls ? null : calledUs(first));
    return `{${fields},"ids":"{${ids.join()}}"${each ? `,"traces":${jsonText(each)}` : ''}${calls ? `,"calls_us":"{${calls.join()}}"` : ''}}`;
  });
  return `[${rows.join()}]`;
}

/** Objects by identity: the jobs of one call share them. A field that {@link fieldsOf} writes must be compared here, but for the trace and the time of the call. */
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
    (a.tags === b.tags || a.tags.length + b.tags.length === 0)
  );
}

/** Whether a payload goes to its own table, where it never moves. */
export function isLarge(job: NewJob): boolean {
  return (
    job.payload.length * 3 > INLINE_PAYLOAD_BYTES && Buffer.byteLength(job.payload) > INLINE_PAYLOAD_BYTES
  );
}

function fieldsOf(job: NewJob, payload: string, called: number | null): string {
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
  if (job.metadata !== undefined) row += `,"metadata":${job.metadata}`;
  if (job.trace !== undefined) row += `,"trace":${text(job.trace)}`;
  if (job.limits) row += `,${turnFields(job, job.limits)}`;
  if (job.limitKey !== undefined) row += `,"limit_key":${text(job.limitKey)}`;
  // By its parent a node knows that the end of a job may be that of a batch.
  const parent = job.parent ?? job.batch;
  if (parent) row += `,"parent_id":"${parent.id}"`;
  if (job.idempotencyKey) {
    row += `,"key":${text(job.idempotencyKey.key)},"key_ms":${String(job.idempotencyKey.expiresInMs)}`;
  }
  return row;
}

/** @throws StoreError (`bad_row`) for a text that the database's encoding cannot store. */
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

/** Fences of a group: each parent once. */
export function parentParameters(jobs: readonly NewJob[]): [ids: string[], sequences: string[]] {
  const parents = new Map(
    jobs.flatMap(({ parent }) => (parent ? [[`${parent.id}/${parent.claimSeq}`, parent]] : [])),
  );
  const each = [...parents.values()];
  return [each.map(({ id }) => id), each.map(({ claimSeq }) => claimSeq)];
}

/**
 * CTEs that end in `refused (id)`: jobs of `given` in a priority that is switched off in their lane. As a rule no lane has such a one,
 * and the look is one page of a partial index, whatever the number of jobs. A job that a key will answer with another one is not
 * refused: that one was taken long ago.
 *
 * `given` has `id`, `lane`, `priority` and `now`, and the keys that are asked for.
 */
function refusedJobs(schema: string, answered: readonly ('idempotency' | 'business')[]): string {
  const answers = {
    idempotency: `exists (select from ${schema}.idempotency_key k where k.key = g.key and k.expires_at > g.now)`,
    business: `exists (select from ${schema}.job j where j.business_key = g.business_key)`,
  };
  return `switched_off as materialized (select l.name, l.disabled from ${schema}.lane l where l.disabled <> '{}'),
refused as materialized (
  select g.id from given g join switched_off l on l.name = g.lane and g.priority = any (l.disabled)
   where true${answered.map((key) => ` and not ${answers[key]}`).join('')}
)`;
}

/** `$1` offset, `$2` jobs as {@link refusableRows} makes them: which of them are refused. */
export const selectRefused: MakeStatement = (schema) => ({
  text: `
with given as materialized (
  select i.*, ${storeClock('$1')} as now
    from json_to_recordset($2::json) as i (id uuid, lane text, priority smallint, key text, business_key text)
),
${refusedJobs(schema, ['idempotency', 'business'])}
select id::text as id from refused`,
});

/** What has to be known of jobs. Who replaces the holder of its key is not answered by it. */
export function refusableRows(jobs: readonly NewJob[]): string {
  return jsonText(
    jobs.map(({ id, lane, priority, idempotencyKey, businessKey, onConflict }) => ({
      id,
      lane,
      priority,
      key: idempotencyKey?.key,
      business_key: onConflict === 'replace' ? undefined : businessKey,
    })),
  );
}
