/**
 * Calls the SQL functions `insert_job`, for a single job, and `insert_jobs`, for several jobs with keys. The server
 * caches their plans. `JobInserter` calls this file, and `transactions/` uses it to mark a transaction and insert its
 * first job in one round trip. The functions decide about the keys, and this file only decodes their replies.
 */
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import { showValue } from '../../../errors/wording.js';
import { bareKey } from '../../../jobs/rules/job-rules.js';
import type { JobStatus } from '../../../jobs/job-status.js';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import { jsonText } from '../../../jobs/values/json-writer.js';
import { KeyLockedError, StoreError } from '../../../store/faults/store-fault.js';
import { bareDebounceKeyOf, hasStatedKey, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import { type FoundStatus, repeatOf, unreadOwner, withStatus } from '../../../store/rules/keys.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { realTime } from '../../../support/timing/clock.js';
import { IS_MADE_READ_ONLY, isInside, MADE_READ_ONLY_COLUMN } from '../callers-transaction.js';
import type { PostgresSession } from '../session.js';
import { KEY_LOCK_TIMEOUT, type MakeStatement, type Row } from '../sql/statements.js';
import { insertWithWakeup, withWakeup } from '../wakeups/insert-wakeups.js';
import { insertRow, SENT_AT } from './insert-jobs.js';
import { withReceiptFence } from '../sql/receipt-fence.js';

/** A call waits this long for a key that an open transaction holds. The SQL function `merge_job` contains this number. */
export const MAX_KEY_WAIT_MS = 2_000;
/** The lock timeout of an insert whose caller does the waiting. PostgreSQL has no insert that fails without any wait. */
const BRIEF_LOCK_MS = 3;
/** A large insert waits 1 ms longer for a lock for each this many jobs, because its rollback would waste more time. */
const JOBS_PER_LOCK_MS = 10;

const callInsert = (schema: string, isAlone: boolean): string =>
  `${schema}.insert_job($1::jsonb, $2::float8, $3::float8, ${String(isAlone)})`;
/**
 * Inserts a job with a brief lock timeout. `is_alone` is false, because `insert_job` would otherwise set its own timeout.
 * The usual timeout is restored for the commit, where a wakeup waits for a lock. `coalesce` allows the call after `from`.
 */
const callBriefly = (schema: string): string =>
  `coalesce((array[set_config('lock_timeout', '${BRIEF_LOCK_MS}ms', true), ${callInsert(schema, false)},
                   set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)])[2])`;

/** Outside a transaction, `$4` is the lock timeout. */
const callInsertMany = (schema: string, isAlone: boolean): string => {
  const call = `${schema}.insert_jobs($1::json, $2::float8, $3::float8)::text`;
  return isAlone ? `(array[set_config('lock_timeout', $4, true), ${call}])[2]` : call;
};

type Statements = Record<'alone' | 'inside' | 'ifMarked', MakeStatement>;

/** Returns the statements that make a call alone, in a transaction, and in a transaction that has a mark. */
function statementsFor(name: string, call: typeof callInsert): Statements {
  return {
    alone: (schema) => ({ name, text: `select ${call(schema, true)} as result` }),
    inside: (schema) => ({ text: `select ${call(schema, false)} as result` }),
    ifMarked: (schema) => ({
      text: `select case when ${isInside('$4')} then ${call(schema, false)} else 'ended' end as result`,
    }),
  };
}

const INSERT = statementsFor('ratchet-insert-one', callInsert);
const INSERT_BRIEFLY = statementsFor('ratchet-insert-keyed', callBriefly);
const INSERT_MANY = statementsFor('ratchet-insert-many', callInsertMany);
const insertAndWake: MakeStatement = (schema) => ({
  name: 'ratchet-insert-one-and-wake',
  text: withWakeup(schema, callInsert(schema, true)),
});
const insertBrieflyAndWake: MakeStatement = (schema) => ({
  name: 'ratchet-insert-keyed-and-wake',
  text: withWakeup(schema, callBriefly(schema)),
});
const markAndInsert: MakeStatement = (schema) => ({
  text: `select ${schema}.mark_and_insert_job($1::jsonb, $2::float8, $3, $4, $5, $6, $7,
       $8::boolean and not ${IS_MADE_READ_ONLY}) as result,
       ${MADE_READ_ONLY_COLUMN}, pg_backend_pid()::text as pid`,
});

export async function insertOne(
  session: PostgresSession,
  job: NewJob,
  transaction: StoreTransaction | undefined,
): Promise<Inserted> {
  const parameters = parametersFor(session, encode(session, job), transaction);
  // A debounced job without an idempotency key and without tenants waits for no lock, because `merge_job` polls.
  const isBrief =
    !transaction &&
    job.keyWaitedMs !== undefined &&
    !(job.debounce && !job.idempotencyKey && !job.tenantField);
  const waking = isBrief ? insertBrieflyAndWake : insertAndWake;
  const [woken] = (transaction ? undefined : await insertWithWakeup(session, job, waking, parameters)) ?? [];
  const row =
    woken ?? (await send(session, isBrief ? INSERT_BRIEFLY : INSERT, [job], parameters, transaction));
  const inserted = decode(job, row['result'] as string);
  return inserted.outcome === 'created' && row['announced'] === ''
    ? { ...inserted, announced: true }
    : inserted;
}

/**
 * Returns the result that each job has by itself. If any job is rejected, none has been inserted.
 *
 * @param apart - The jobs whose large payloads the caller inserts afterwards, in the same transaction.
 */
export async function insertKeyed(
  session: PostgresSession,
  jobs: readonly NewJob[],
  transaction: StoreTransaction | undefined,
  apart?: ReadonlySet<NewJob>,
): Promise<Inserted[]> {
  const rows = jobs.map((job) =>
    apart?.has(job) ? encode(session, job, ',"explains":true,"is_apart":true', 'null') : encode(session, job),
  );
  const parameters = parametersFor(session, `[${rows.join()}]`, transaction);
  const briefMs = Math.min(BRIEF_LOCK_MS + Math.floor(jobs.length / JOBS_PER_LOCK_MS), MAX_KEY_WAIT_MS);
  if (!transaction) parameters.push(jobs[0]?.keyWaitedMs === undefined ? KEY_LOCK_TIMEOUT : `${briefMs}ms`);
  const { result } = await send(session, INSERT_MANY, jobs, parameters, transaction);
  const { replies, statuses } = JSON.parse(result as string) as {
    replies: string[];
    statuses?: Record<string, FoundStatus> | null;
  };
  const statusById = new Map(Object.entries(statuses ?? {}));
  return jobs.map((job, index) => withStatus(job, decode(job, replies[index] ?? ''), statusById));
}

function parametersFor(session: PostgresSession, json: string, transaction?: StoreTransaction): unknown[] {
  // `SENT_AT` only works with `pg`, and a transaction may use another client. A transaction does not wait for a
  // connection, so the current time is the send time there.
  return [json, session.offsetMs, transaction ? realTime.monotonicMs() : SENT_AT];
}

/** @throws `TRANSACTION_NOT_ACTIVE` if the transaction has a `mark`, and has already ended. */
async function send(
  session: PostgresSession,
  { alone, inside, ifMarked }: Statements,
  jobs: readonly NewJob[],
  parameters: readonly unknown[],
  transaction: StoreTransaction | undefined,
): Promise<Row> {
  const plain = transaction ? inside : alone;
  const isFenced = jobs.some((job) => job.mayBeSpooled);
  const [make, values] = isFenced ? withReceiptFence(jobs, plain, parameters) : [plain, parameters];
  const [row = {}] = await (transaction?.mark === undefined
    ? session.app(make, values, transaction)
    : session.app(ifMarked, [...parameters, transaction.mark], transaction));
  if (row['result'] === 'ended') throw endedTransactionError();
  return row;
}

/** A request to mark a transaction of the app, and to insert a job with the same statement. */
export interface FirstInsert {
  readonly job: NewJob;
  /**
   * The transaction to mark. The statement's last parameter says whether the transaction is open when the server
   * receives the statement. That parameter is passed to `query` as null. If `query` knows the answer, it must send
   * `true` or `false` instead.
   */
  readonly transaction: StoreTransaction;
  /** The marks of unfinished calls. If the transaction has one of these marks, the job is not inserted. */
  readonly busyMarks?: readonly string[];
  /** The id that the transaction had at an earlier call. If its id is different now, the job is not inserted. */
  readonly expectedId?: string | undefined;
}

export interface FirstInsertResult {
  /** The id of the whole transaction. */
  readonly id: string;
  /** The job's result, or `undefined` if the transaction was only marked. */
  readonly inserted: Inserted | undefined;
  /** If the job was created, the id of the savepoint or transaction that wrote it. */
  readonly writer: string | undefined;
  readonly isMadeReadOnly: boolean;
}

/**
 * Marks the transaction and inserts the job. Like `TransactionStatements.enlist`, the function sends its statement before it
 * returns. Returns `undefined`, and sends nothing, if the job needs another statement before its insert.
 */
export type InsertFirst = (request: FirstInsert) => Promise<FirstInsertResult> | undefined;

/** Implements {@link InsertFirst}. */
export function insertFirst(
  session: PostgresSession,
  { job, transaction, busyMarks = [], expectedId }: FirstInsert,
): Promise<FirstInsertResult> | undefined {
  // After a test has moved the clock, a partition of the history may have to be created first.
  if (job.batch || job.isBuffered || job.debounce || session.offsetMs !== 0) return undefined;
  if (job.onConflict === 'interrupt') return undefined;
  // The scope of the job's keys, or the queue of its `orderKey`, must be read first.
  if ((job.isScopeUnknown && tenantInText(job.metadata)) || hasStatedKey(job)) return undefined;
  // Only a reply without `explains` names the writer. A rejected job then gets no reply, and is sent again.
  const json = encode(session, job, '');
  if (!session.encoding.certainlyHolds(json)) return undefined;
  const spentMarks = transaction.unreported?.spentMarks ?? ['', ''];
  const marks = [transaction.mark, ...spentMarks, busyMarks.join(' ')];
  const parameters = [json, realTime.monotonicMs(), ...marks, expectedId ?? null, null];
  return session.app(markAndInsert, parameters, transaction).then(([row]) => {
    const result = row?.['result'] as string;
    const [id = '', ...words] = result.split(' ');
    const inserted = words.length > 0 ? decode(job, words.join(' ')) : undefined;
    if (inserted) session.recentWrites.inserted([job], [inserted], false);
    const writer = inserted?.outcome === 'created' ? fullId(id, words[1]) : undefined;
    return { id, inserted, writer, isMadeReadOnly: row?.['locked'] === 'true' };
  });
}

function encode(
  session: PostgresSession,
  job: NewJob,
  flags = ',"explains":true',
  payload = job.payload,
): string {
  const { onConflict, keyCheck, receipt, parent } = job;
  let more = flags;
  // control/interrupts.ts deals with the holders that the SQL functions cannot replace.
  if (onConflict === 'interrupt') more += ',"on_conflict":"replace","interrupts":true';
  else if (onConflict) more += `,"on_conflict":"${onConflict}"`;
  if (job.isScopeUnknown) more += ',"is_scope_unknown":true';
  if (keyCheck) more += ',"key_check":"all","is_strict":true';
  if (job.idempotencyKey)
    more += job.idempotencyKey.lastsWhileLive ? ',"key_lasts":true' : ',"key_lasts":false';
  if (job.debounce) more += ',"debounce":true';
  const debounceKey = bareDebounceKeyOf(job);
  if (debounceKey) more += `,"debounce_key":${jsonText(debounceKey)}`;
  if (receipt) more += `,"receipt":${jsonText(receipt.key)},"key_ms":${receipt.expiresInMs}`;
  if (parent) more += `,"parent_seq":${parent.claimSeq},"generation":${session.generation}`;
  return insertRow(job, 0, more, payload);
}

/** The comment of `insert_job` lists the replies. */
function decode(job: NewJob, reply: string): Inserted {
  const [outcome, first = '', second = '', ...rest] = reply.split(' ');
  const statusOf = (word?: string) => (word ? { status: word as JobStatus } : {});
  switch (outcome) {
    // A debounced job is only accepted, and not written, if another job of its call is rejected.
    case 'created':
    case 'accepted':
      return {
        outcome: 'created',
        id: job.id,
        ...(second && { replaced: second }),
        ...(rest[0] === 'limited' && { replacedLimited: true }),
      };
    case 'repeated':
      return { ...repeatOf(job, { id: first, name: rest.join(' ') }), ...statusOf(second) };
    case 'existing':
      if (rest.length > 1) return { outcome, id: first, holderName: rest.slice(1).join(' ') };
      return { outcome, id: first, ...(second && { mergedDueInMs: Number(second) }), ...statusOf(rest[0]) };
    case 'held':
      return {
        outcome,
        holder: first,
        running: second === 'true',
        ...(second === 'other' && { holderName: rest.join(' ') }),
      };
    case 'locked':
      throw new KeyLockedError(MAX_KEY_WAIT_MS);
    default:
      if (first === 'unread') {
        const [id = '', encrypted = ''] = rest;
        return unreadOwner(second === 'businessKey' ? second : 'idempotencyKey', { id, encrypted });
      }
      return first === 'name' ? repeatOf(job, { id: second, name: rest.join(' ') }) : rejection(job, first);
  }
}

function rejection({ onConflict = 'reject', businessKey }: NewJob, reason: string): Inserted {
  if (reason === 'fenced') return { outcome: 'fenced' };
  if (reason === 'disabled') return { outcome: 'disabled', nodes: [] };
  if (reason === 'missing' || reason === 'idempotencyKey' || reason === 'businessKey')
    return { outcome: 'held', running: false, tenantFault: reason };
  // The key was taken at every insert, but free again at every lookup. Nothing is wrong with the call itself.
  if (onConflict === 'reject') return { outcome: 'held', running: false };
  throw new StoreError(
    'rolled_back',
    'STORE_FAULT: The job was not enqueued, because other jobs kept taking and freeing the business key ' +
      `${showValue(bareKey(businessKey), 200)}. Try again.`,
    undefined,
  );
}

/**
 * Returns the full id of a savepoint or transaction from a row's `xmin`, which holds only the lower 32 bits. This works
 * because a savepoint's id comes after the id of its transaction.
 */
function fullId(transactionId: string, xmin = transactionId): string {
  if (xmin === transactionId) return transactionId;
  const id = BigInt(transactionId);
  return String(id + BigInt.asUintN(32, BigInt(xmin) - id));
}
