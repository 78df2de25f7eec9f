/**
 * Inserts a single job with one call of a SQL function from migration 16, whose plans the server caches. `JobInserter`
 * tries this file first, and `transactions/` uses it to mark a transaction and insert its first job in one round trip.
 *
 * The functions handle all common cases, including keys that are taken. In a rare case they write nothing, and the
 * result here is `undefined`. The caller must then use the general statements of insert-jobs.ts.
 */
import { TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import type { JobStatus } from '../../../jobs/job-status.js';
import { KeyLockedError, type StoreError } from '../../../store/faults/store-fault.js';
import type { Inserted, NewJob } from '../../../store/jobs/new-job.js';
import { repeatOf, withStatus } from '../../../store/rules/keys.js';
import type { StoreTransaction } from '../../../store/transactions/sql-transaction.js';
import { realTime } from '../../../support/timing/clock.js';
import { isInside } from '../callers-transaction.js';
import type { PostgresSession } from '../session.js';
import { KEY_LOCK_TIMEOUT, type MakeStatement, storeClock, UNIQUE_VIOLATION } from '../sql.js';
import { insertWithWakeup, withWakeup } from '../wakeups/insert-wakeups.js';
import { insertRow, SENT_AT } from './insert-jobs.js';
import { BRIEF_LOCK_MS, MAX_KEY_WAIT_MS } from './keys.js';
import { withReceiptFence } from './receipt-fence.js';

const callInsert = (schema: string, isAlone: boolean): string =>
  `${schema}.insert_job($1::jsonb, $2::float8, $3::float8, ${String(isAlone)})`;
const callMerge = (schema: string, isAlone: boolean): string =>
  `coalesce(${schema}.merge_job($1::jsonb, $2::float8), ${callInsert(schema, isAlone)})`;
/**
 * Inserts a job with a brief lock timeout. `is_alone` is false, because `insert_job` would otherwise set its own timeout.
 * The usual timeout is restored for the commit, where a wakeup waits for a lock. `coalesce` allows the call after `from`.
 */
const callBriefly = (schema: string): string =>
  `coalesce((array[set_config('lock_timeout', '${BRIEF_LOCK_MS}ms', true), ${callInsert(schema, false)},
                   set_config('lock_timeout', '${KEY_LOCK_TIMEOUT}', true)])[2])`;

/** Returns the statements that make a call alone, in a transaction, and in a transaction that has a mark. */
function statementsFor(
  name: string,
  call: typeof callInsert,
): Record<'alone' | 'inside' | 'ifMarked', MakeStatement> {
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
const MERGE_OR_INSERT = statementsFor('ratchet-merge-one', callMerge);
/**
 * Merges or inserts a job, and writes its receipt `$4` for `$5` milliseconds. The receipt's primary key rolls a repeated
 * request back. The statement does not look the receipt up, because a plan that was cached for an empty table would scan it.
 */
const mergeOnce: MakeStatement = (schema) => ({
  name: 'ratchet-merge-once',
  text: `
with sent as materialized (select ${callMerge(schema, true)} as result),
receipt as (
  insert into ${schema}.idempotency_key (key, job_id, expires_at)
  select $4, case when result like 'existing %' then split_part(result, ' ', 2) else $1::jsonb ->> 'id' end::uuid,
         ${storeClock('$2')} + $5::float8 * interval '1 millisecond'
    from sent where result <> 'locked'
)
select result from sent`,
});
const insertAndWake: MakeStatement = (schema) => ({
  name: 'ratchet-insert-one-and-wake',
  text: withWakeup(schema, callInsert(schema, true)),
});
const insertBrieflyAndWake: MakeStatement = (schema) => ({
  name: 'ratchet-insert-keyed-and-wake',
  text: withWakeup(schema, callBriefly(schema)),
});
const markAndInsert: MakeStatement = (schema) => ({
  text: `select ${schema}.mark_and_insert_job($1::jsonb, $2::float8, $3, $4, $5, $6, $7, $8::boolean) as result,
       pg_backend_pid()::text as pid`,
});

/**
 * True if the SQL functions can insert the job. Jobs of a batch and jobs with `durability: 'buffered'` need further
 * statements. So does a debounced job whose parent or idempotency key must be checked before the merge.
 */
export function isInsertableAlone(job: NewJob): boolean {
  if (job.debounce && (job.parent ?? job.idempotencyKey)) return false;
  return !job.batch && !job.isBuffered;
}

/** @throws TransactionNotActiveError if the transaction has a `mark`, and has already ended. */
export async function insertOne(
  session: PostgresSession,
  job: NewJob,
  transaction: StoreTransaction | undefined,
): Promise<Inserted | undefined> {
  // `SENT_AT` only works with `pg`, and a transaction may use another client. A transaction does not wait for a
  // connection, so the current time is the send time there.
  const parameters = [encode(session, job), session.offsetMs, transaction ? realTime.monotonicMs() : SENT_AT];
  if (job.receipt && !transaction) return await mergeWithReceipt(session, job, parameters);
  const isBrief = !transaction && job.keyWaitedMs !== undefined;
  const { alone, inside, ifMarked } = job.debounce ? MERGE_OR_INSERT : isBrief ? INSERT_BRIEFLY : INSERT;
  const waking = isBrief ? insertBrieflyAndWake : insertAndWake;
  const woken = transaction ? undefined : await insertWithWakeup(session, job, waking, parameters);
  const plain = transaction ? inside : alone;
  const [make, values] = job.mayBeSpooled ? withReceiptFence([job], plain, parameters) : [plain, parameters];
  const [row] =
    woken ??
    (await (transaction?.mark === undefined
      ? session.app(make, values, transaction)
      : session.app(ifMarked, [...parameters, transaction.mark], transaction)));
  const result = row?.['result'] as string | null;
  if (result === 'ended') throw TransactionNotActiveError.ended();
  const inserted = decode(job, result?.split(' ') ?? []);
  return inserted?.outcome === 'created' && row?.['announced'] === ''
    ? { ...inserted, announced: true }
    : inserted;
}

/** Returns `undefined` if the call has already committed. The general statements then find the job by the receipt. */
async function mergeWithReceipt(
  session: PostgresSession,
  job: NewJob,
  parameters: readonly unknown[],
): Promise<Inserted | undefined> {
  try {
    const [row] = await session.app(mergeOnce, [...parameters, job.receipt?.key, job.receipt?.expiresInMs]);
    return decode(job, (row?.['result'] as string | null)?.split(' ') ?? []);
  } catch (error) {
    if ((error as Partial<StoreError>).sourceCode === UNIQUE_VIOLATION) return undefined;
    throw error;
  }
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
}

/**
 * Marks the transaction and inserts the job. Like `JobStore.enlist`, the function sends its statement before it
 * returns. Returns `undefined`, and sends nothing, if the job needs another statement before its insert.
 */
export type InsertFirst = (request: FirstInsert) => Promise<FirstInsertResult> | undefined;

/** Implements {@link InsertFirst}. */
export function insertFirst(
  session: PostgresSession,
  { job, transaction, busyMarks = [], expectedId }: FirstInsert,
): Promise<FirstInsertResult> | undefined {
  // After a test has moved the clock, a partition of the history may have to be created first.
  if (!isInsertableAlone(job) || job.debounce || session.offsetMs !== 0) return undefined;
  const json = encode(session, job);
  if (!session.encoding.certainlyHolds(json)) return undefined;
  const spentMarks = transaction.unheard?.spentMarks ?? ['', ''];
  const marks = [transaction.mark, ...spentMarks, busyMarks.join(' ')];
  const parameters = [json, realTime.monotonicMs(), ...marks, expectedId ?? null, null];
  return session.app(markAndInsert, parameters, transaction).then(([row]) => {
    const result = row?.['result'] as string;
    const [id = '', ...words] = result.split(' ');
    const inserted = decode(job, words);
    if (inserted) session.recentWrites.inserted([job], [inserted], false);
    return { id, inserted, writer: inserted?.outcome === 'created' ? fullId(id, words[1]) : undefined };
  });
}

function encode(session: PostgresSession, job: NewJob): string {
  let more = job.onConflict ? `,"on_conflict":"${job.onConflict}"` : '';
  if (job.isScopeUnknown) more += ',"is_scope_unknown":true';
  if (job.keyCheck) more += ',"key_check":true';
  if (job.parent) more += `,"parent_seq":${job.parent.claimSeq},"generation":${session.generation}`;
  return insertRow(job, 0, more);
}

/** Returns the result for a job that was created, possibly in place of the job `replaced`. */
export function created(id: string, replaced: string | null | undefined, hadLimits: boolean): Inserted {
  if (!replaced) return { outcome: 'created', id };
  return { outcome: 'created', id, replaced, ...(hadLimits && { replacedLimited: true }) };
}

function decode(
  job: NewJob,
  [outcome, first = '', second, ...rest]: readonly string[],
): Inserted | undefined {
  if (outcome === 'locked') throw new KeyLockedError(MAX_KEY_WAIT_MS);
  if (outcome === 'created') return created(job.id, second, rest[0] === 'limited');
  if (outcome === 'repeated')
    return withStatus(
      repeatOf(job, { id: first, name: rest.join(' ') }),
      new Map([[first, second as JobStatus]]),
    );
  if (outcome === 'existing') return { outcome, id: first, ...(second && { mergedDueInMs: Number(second) }) };
  return outcome === 'held' ? { outcome, holder: first, running: second === 'true' } : undefined;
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
