/**
 * Joins a transaction of the app: checks that the transaction reaches Ratchet's tables, marks it, and finds out how it
 * ended. `postgresJobStore` calls this file, and so does all code that writes inside an app's transaction.
 *
 * To mark a transaction, Ratchet puts a unique string into a setting that disappears when the transaction ends. Every
 * write must check for that string, so that nothing is written after a commit or rollback.
 */
import { endedTransactionError } from '../../errors/inactive-transaction.js';
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import { NOTE_ROLE, READ_ROLE } from './handler-role.js';
import { StoreError } from '../../store/faults/store-fault.js';
import { readOnlyFault } from './connections/classify-fault.js';
import type { PostgresSession } from './session.js';
import {
  type MakeStatement,
  type MarkableStatement,
  quoteLiteral,
  READ_ONLY_COLUMN,
  type Row,
} from './sql/statements.js';

/**
 * The name of the PostgreSQL setting that holds the unique strings (marks) which identify a transaction and its open
 * savepoints. The strings are separated by spaces.
 */
const SETTING = 'ratchet.joined';

/**
 * A SQL condition that is true if the app has made its transaction read-only. A standby or an old primary does not count,
 * because the app may have meant to write there.
 */
export const IS_MADE_READ_ONLY = `(current_setting('transaction_read_only') = 'on'
  and current_setting('default_transaction_read_only') = 'off' and not pg_is_in_recovery())`;
export const MADE_READ_ONLY_COLUMN = `${IS_MADE_READ_ONLY}::text as locked`;

/**
 * Builds the statement that marks the current transaction, by adding the unique string `$1` to a local setting.
 *
 * A local setting disappears when its transaction ends or its savepoint is rolled back. So the mark is undone together
 * with the rows that were written there. Outside a transaction, the mark disappears as soon as the statement ends.
 */
const markText = (roleColumn: string) => ({
  text: `select set_config('${SETTING}', concat_ws(' ', nullif(current_setting('${SETTING}', true), ''), $1::text), true),
       current_setting('transaction_isolation') as isolation, ${MADE_READ_ONLY_COLUMN}, ${roleColumn}`,
});
const markTransaction: MakeStatement = () => markText(READ_ROLE);
const markHandlerTransaction: MakeStatement = () => markText(NOTE_ROLE);

/**
 * Marks the current transaction with the unique string `$1`. This is for database clients that do not report their
 * savepoints and commits. Returns the transaction id, which is null on a standby, because a standby cannot assign ids.
 *
 * Each call through such a client adds a new string. To keep calls from getting slower and slower, the statement
 * removes the old strings from `$2` (inclusive) to `$3` (exclusive).
 */
const markCallText = (moreColumns: string) => ({
  text: `select set_config('${SETTING}', concat_ws(' ', string_agg(mark, ' '), $1::text), true) is null as ignored,
       current_setting('transaction_isolation') as isolation, ${MADE_READ_ONLY_COLUMN}, ${READ_ROLE},
       case when not pg_is_in_recovery() then pg_current_xact_id()::text end as id${moreColumns}
  from string_to_table(current_setting('${SETTING}', true), ' ') as mark
 where mark collate "C" < $2::text or mark collate "C" >= $3::text`,
});
const markClientCall: MakeStatement = () => markCallText('');
const markAndIdentify: MakeStatement = () => markCallText(`, ${identityColumns('$4')}`);

/** A transaction for which `reachedBy` will be called. `enlist` then reads what that check needs, to save a query. */
export interface UncheckedTransaction extends StoreTransaction {
  readonly isUnchecked?: boolean;
}

/** The `identityColumns` that `enlist` has read for a transaction. */
const identities = new WeakMap<StoreTransaction, Row>();
/** The database identity (see `identityColumns`) that Ratchet's own connections reported at the last check. */
const ownIdentities = new WeakMap<PostgresSession, unknown>();

export interface Enlisted {
  /** The isolation level as PostgreSQL spells it, such as `read committed`. */
  readonly isolation: string;
  /** The id to pass to `transactionEnds`. Only set if the transaction has `unreported`. */
  readonly id?: string;
  /** See {@link IS_MADE_READ_ONLY}. */
  readonly isMadeReadOnly: boolean;
}

export async function enlist(session: PostgresSession, transaction: UncheckedTransaction): Promise<Enlisted> {
  if (transaction.unreported) {
    const marks = [transaction.mark, ...transaction.unreported.spentMarks];
    const [row] = await (transaction.isUnchecked
      ? session.app(markAndIdentify, [...marks, session.schemaName], transaction)
      : session.app(markClientCall, marks, transaction));
    if (row && transaction.isUnchecked) identities.set(transaction, row);
    session.roles.note(transaction, row);
    return { ...settingsIn(row), id: (row?.['id'] as string | null) ?? undefined };
  }
  const mark = transaction.isForHandler ? markHandlerTransaction : markTransaction;
  const [row] = await session.app(mark, [transaction.mark], transaction);
  session.roles.note(transaction, row);
  return settingsIn(row);
}

function settingsIn(row: Row | undefined): Enlisted {
  return { isolation: row?.['isolation'] as string, isMadeReadOnly: row?.['locked'] === 'true' };
}

/**
 * Returns a SQL condition that is true only inside one transaction or savepoint. `mark` is a SQL expression, such as
 * `$3`, for the unique string with which that transaction or savepoint was marked.
 */
export function isInside(mark: string): string {
  return `coalesce(${mark}::text = any (string_to_array(current_setting('${SETTING}', true), ' ')), false)`;
}

/** Returns the marks of the current transaction in the column `marks`, separated by spaces. */
export const SELECT_MARKS = `select current_setting('${SETTING}', true) as marks`;

/**
 * Builds two forms of a statement. The plain form always takes effect. The `marked` form only takes effect inside the
 * transaction that `mark` identifies. `text` receives the SQL condition to include: `true` for the plain form, and
 * `isInside(mark)` for the marked form.
 */
export function markable(mark: string, text: (schema: string, inside: string) => string): MarkableStatement {
  return {
    plain: (schema) => ({ text: text(schema, 'true') }),
    marked: (schema) => ({ text: text(schema, isInside(mark)) }),
  };
}

/**
 * Returns the SQL columns `readonly` and `identity`. The identity is a string that identifies the server, the database
 * and the table `job` in the given schema. Two connections get the same string if they reach the same table. The string
 * is null if the table does not exist.
 *
 * The query reads the catalog, which needs no privileges. `to_regclass` would fail on a schema that the role may not
 * use, and that error would abort the caller's transaction.
 */
function identityColumns(schemaName: string): string {
  return `(select d.oid::text || '/' || c.oid::text || '/' || extract(epoch from pg_postmaster_start_time())::text
           from pg_class c
           join pg_namespace n on n.oid = c.relnamespace
           join pg_database d on d.datname = current_database()
          where n.nspname = ${schemaName} and c.relname = 'job') as identity, ${READ_ONLY_COLUMN}`;
}

const databaseIdentity: MakeStatement = () => ({ text: `select ${identityColumns('$1')}` });

export async function reachedBy(session: PostgresSession, transaction: StoreTransaction): Promise<boolean> {
  const parameters = [session.schemaName];
  const theirs =
    identities.get(transaction) ?? (await session.app(databaseIdentity, parameters, transaction))[0];
  if (typeof theirs?.['identity'] !== 'string') return false;
  if (theirs['identity'] === ownIdentities.get(session)) return true;
  const [ours] = await session.app(databaseIdentity, parameters);
  ownIdentities.set(session, ours?.['identity']);
  if (theirs['identity'] === ours?.['identity']) return true;
  // During a failover, the app's connection and Ratchet's connection may briefly lead to different servers. Report that
  // as an outage, and not as a transaction on the wrong database.
  if (theirs['readonly'] === 'on') {
    transaction.onReadOnly?.();
    throw readOnlyFault('the connection of the transaction');
  }
  // Leave out the error code 25006 (read-only transaction). It would blame the caller's transaction, but it is
  // Ratchet's connection that is read-only.
  if (ours?.['readonly'] === 'on')
    throw new StoreError('unavailable', readOnlyFault("Ratchet's own connection").message, undefined);
  return false;
}

/** @throws `TRANSACTION_NOT_ACTIVE` if the transaction or savepoint that Ratchet joined has ended. */
export async function requireInside(session: PostgresSession, transaction: StoreTransaction): Promise<void> {
  if (transaction.mark === undefined) return;
  const [row] = await session.app(
    { text: `select ${isInside('$1')}::text as inside` },
    [transaction.mark],
    transaction,
  );
  if (row?.['inside'] !== 'true') throw endedTransactionError();
}

/**
 * Sends a write that only takes effect while the caller's transaction is still open. Once that transaction has ended,
 * the parameter at position `guardedParameter` becomes null. The statement must write nothing in that case.
 *
 * @throws `TRANSACTION_NOT_ACTIVE` if no rows were returned because the transaction has ended.
 */
export async function writeInside(
  session: PostgresSession,
  make: MakeStatement,
  parameters: readonly unknown[],
  guardedParameter: number,
  transaction: StoreTransaction,
): Promise<Row[]> {
  if (transaction.mark === undefined) return session.app(make, parameters, transaction);
  const inside = isInside(`$${parameters.length + 1}`);
  const text = session
    .statement(make)
    .text.replaceAll(
      new RegExp(`\\$${guardedParameter}::\\w+(\\[\\])?`, 'g'),
      (value) => `(case when ${inside} then ${value} end)`,
    );
  const rows = await session.app({ text }, [...parameters, transaction.mark], transaction);
  if (rows.length === 0) await requireInside(session, transaction);
  return rows;
}

const EARLY_COMMIT_MESSAGE =
  'COMMIT was sent while a Ratchet call was still writing. Await every call that uses the transaction before you commit.';

/**
 * Runs a write that consists of several statements. If the app sends COMMIT before `work` has finished, that COMMIT
 * fails, so a half-finished write is never committed.
 *
 * To achieve this, a cursor WITH HOLD stays open during `work`. PostgreSQL reads such a cursor at commit, and reading
 * this cursor raises an error. Declaring and closing the cursor are both conditional, because the connection may
 * already be in a different transaction by then.
 */
export async function withCommitGuard<T>(
  session: PostgresSession,
  transaction: StoreTransaction,
  work: () => Promise<T>,
): Promise<T> {
  const { mark, unreported } = transaction;
  if (mark === undefined || !unreported) return work();
  const name = `ratchet_${mark.replace(/\W/g, '')}`;
  const runIf = (condition: string, command: string): Promise<unknown> => {
    const block = `begin if ${condition} then execute ${quoteLiteral(command)}; end if; end`;
    return session.app({ text: `do ${quoteLiteral(block)}` }, [], transaction);
  };
  const close = (): Promise<unknown> =>
    runIf(`exists (select from pg_cursors where name = '${name}')`, `close ${name}`);
  await runIf(
    isInside(quoteLiteral(mark)),
    `declare ${name} no scroll cursor with hold for select concat('${EARLY_COMMIT_MESSAGE}')::int`,
  );
  const result = await work().catch(async (error: unknown) => {
    // Closing the cursor fails in an aborted transaction. That error can be ignored, because the abort removes the
    // cursor.
    await close().catch(() => undefined);
    throw error;
  });
  await close();
  return result;
}

/**
 * Returns the status of each transaction id in `$1`. An id beyond the current snapshot counts as in progress, because
 * `pg_xact_status` would fail for an id that was lost in a failover.
 */
const selectEnds: MakeStatement = () => ({
  text: `select id::text as id, case when id < pg_snapshot_xmax(pg_current_snapshot()) then pg_xact_status(id) else 'in progress' end as status
           from unnest($1::xid8[]) as id`,
});

export async function transactionEnds(
  session: PostgresSession,
  ids: readonly string[],
): Promise<EndedTransaction[]> {
  return (await session.app(selectEnds, [ids]))
    .filter(({ status }) => status !== 'in progress')
    .map(({ id, status }) => ({ id: id as string, committed: status === 'committed' }));
}

/**
 * Returns the id of the transaction or savepoint that wrote the job `$1`. `$2` is the unique string that identifies the
 * app's transaction, which must still be open. The row's `xmin` holds only the lower 32 bits of the wanted id. The full
 * id can be computed, because a savepoint's id comes after the id of its transaction.
 */
const selectWriter: MakeStatement = (schema) => ({
  text: `select (t.id + ((j.xmin::text::bigint - t.id) & 4294967295))::text as id
           from ${schema}.job j, (select pg_current_xact_id_if_assigned()::text::bigint as id) t
          where j.id = $1::uuid and ${isInside('$2')}`,
});

export async function writerOf(
  session: PostgresSession,
  transaction: StoreTransaction,
  jobId: string,
): Promise<string | undefined> {
  const [row] = await session.app(selectWriter, [jobId, transaction.mark], transaction);
  return row?.['id'] as string | undefined;
}

/**
 * Returns the id of the innermost savepoint that has written, or else of the transaction. `$1` is the mark. Each of them
 * holds a lock on its own id while it is open. The full id is computed as in `selectWriter`.
 */
export const SELECT_LAST_WRITER = `
select (t.id + max((l.transactionid::text::bigint - t.id) & 4294967295))::text as id
  from pg_locks l, (select pg_current_xact_id_if_assigned()::text::bigint as id) t
 where l.pid = pg_backend_pid() and l.locktype = 'transactionid' and l.mode = 'ExclusiveLock' and ${isInside('$1')}
 group by t.id`;

export interface EndedTransaction {
  readonly id: string;
  readonly committed: boolean;
}

/**
 * How long a handler's transaction may be idle after locking the job's row. Normally the COMMIT follows immediately. If
 * the process freezes or the connection is silently cut, the server ends the transaction after this time, which unlocks
 * the row.
 */
export const IDLE_TRANSACTION_TIMEOUT_MS = 5_000;
