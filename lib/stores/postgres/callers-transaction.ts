/** Joining a transaction of the application: whether it reaches our tables, the mark that shows that it is still open, and how it ended. */
import { TransactionNotActiveError } from '../../errors/enqueue-errors.js';
import type { EndedTransaction } from '../../store/job-store.js';
import type { StoreTransaction } from '../../store/sql-transaction.js';
import { NOTE_ROLE, READ_ROLE } from './handler-role.js';
import { StoreError } from '../../store/store-fault.js';
import { readOnlyFault } from './connections/classify-fault.js';
import type { PostgresSession } from './session.js';
import {
  type MakeStatement,
  type MarkableStatement,
  quoteLiteral,
  READ_ONLY_COLUMN,
  type Row,
} from './sql.js';

/** Marks of the transaction and its open savepoints, separated by spaces. */
const SETTING = 'ratchet.joined';

/**
 * `$1` the mark. A local setting lasts as long as the transaction that it was made in, and goes with a savepoint that is
 * rolled back: exactly as long as the rows that are written there. Outside a transaction it is gone with the statement.
 */
const markText = (roleColumn: string) => ({
  text: `select set_config('${SETTING}', concat_ws(' ', nullif(current_setting('${SETTING}', true), ''), $1::text), true),
       current_setting('transaction_isolation') as isolation, ${roleColumn}`,
});
const markTransaction: MakeStatement = () => markText(READ_ROLE);
const markHandlers: MakeStatement = () => markText(NOTE_ROLE);

/** The same with the transaction's id, which a standby cannot give. Forgets the marks from `$2` to before `$3`: else each call would be slower than the last. */
const markUnheard: MakeStatement = () => ({
  text: `select set_config('${SETTING}', concat_ws(' ', string_agg(mark, ' '), $1::text), true) is null as ignored,
       current_setting('transaction_isolation') as isolation, ${READ_ROLE},
       case when not pg_is_in_recovery() then pg_current_xact_id()::text end as id
  from string_to_table(current_setting('${SETTING}', true), ' ') as mark
 where mark collate "C" < $2::text or mark collate "C" >= $3::text`,
});

export async function enlist(
  session: PostgresSession,
  transaction: StoreTransaction,
): Promise<{ readonly isolation: string; readonly id?: string }> {
  if (transaction.unheard) {
    const [row] = await session.app(
      markUnheard,
      [transaction.mark, ...transaction.unheard.spentMarks],
      transaction,
    );
    session.roles.note(transaction, row);
    return { isolation: row?.['isolation'] as string, id: (row?.['id'] as string | null) ?? undefined };
  }
  const mark = transaction.isForHandler ? markHandlers : markTransaction;
  const [row] = await session.app(mark, [transaction.mark], transaction);
  session.roles.note(transaction, row);
  return { isolation: row?.['isolation'] as string };
}

/** True while the statement runs where `mark` (a parameter) was made. */
export function isInside(mark: string): string {
  return `coalesce(${mark}::text = any (string_to_array(current_setting('${SETTING}', true), ' ')), false)`;
}

/** Makes both forms of a statement from a text that takes the condition {@link isInside}. Without a mark that condition is `true`. */
export function markable(mark: string, text: (schema: string, inside: string) => string): MarkableStatement {
  return {
    plain: (schema) => ({ text: text(schema, 'true') }),
    marked: (schema) => ({ text: text(schema, isInside(mark)) }),
  };
}

/**
 * `$1` the schema's name. A text that two connections share when both reach the same live table of the same server, and
 * `null` when there is no such table. Read from the catalog, which needs no privilege: `to_regclass` would fail on a schema
 * that the role may not use, and so end a caller's transaction.
 */
const databaseIdentity: MakeStatement = () => ({
  text: `select (select d.oid::text || '/' || c.oid::text || '/' || extract(epoch from pg_postmaster_start_time())::text
           from pg_class c
           join pg_namespace n on n.oid = c.relnamespace
           join pg_database d on d.datname = current_database()
          where n.nspname = $1 and c.relname = 'job') as identity, ${READ_ONLY_COLUMN}`,
});

export async function reachedBy(session: PostgresSession, transaction: StoreTransaction): Promise<boolean> {
  const parameters = [session.schemaName];
  const [theirs] = await session.app(databaseIdentity, parameters, transaction);
  if (typeof theirs?.['identity'] !== 'string') return false;
  const [ours] = await session.app(databaseIdentity, parameters);
  if (theirs['identity'] === ours?.['identity']) return true;
  // In a failover the two sides may be on different servers for a while. That is an outage, and not a foreign database.
  if (theirs['readonly'] === 'on') {
    transaction.onReadOnly?.();
    throw readOnlyFault('the connection of the transaction');
  }
  // Without the code 25006, which would say that the transaction itself cannot write.
  if (ours?.['readonly'] === 'on')
    throw new StoreError('unavailable', readOnlyFault("Ratchet's own connection").message, undefined);
  return false;
}

/** @throws TransactionNotActiveError when the transaction or savepoint of the mark is over. */
async function requireInside(session: PostgresSession, transaction: StoreTransaction): Promise<void> {
  if (transaction.mark === undefined) return;
  const [row] = await session.app(
    { text: `select ${isInside('$1')}::text as inside` },
    [transaction.mark],
    transaction,
  );
  if (row?.['inside'] !== 'true') throw TransactionNotActiveError.ended();
}

/**
 * Sends a statement that writes nothing when its parameter number `subject` is null, as that is outside of a marked transaction.
 *
 * @throws TransactionNotActiveError when no row came back for that reason.
 */
export async function writeInside(
  session: PostgresSession,
  make: MakeStatement,
  parameters: readonly unknown[],
  subject: number,
  transaction: StoreTransaction,
): Promise<Row[]> {
  if (transaction.mark === undefined) return session.app(make, parameters, transaction);
  const inside = isInside(`$${parameters.length + 1}`);
  const text = session
    .statement(make)
    .text.replaceAll(
      new RegExp(`\\$${subject}::\\w+(\\[\\])?`, 'g'),
      (value) => `(case when ${inside} then ${value} end)`,
    );
  const rows = await session.app({ text }, [...parameters, transaction.mark], transaction);
  if (rows.length === 0) await requireInside(session, transaction);
  return rows;
}

const OVERTAKEN =
  'Ratchet refuses a COMMIT in the middle of a call: await every call that is given the transaction';

/**
 * Runs writes of several statements so that a COMMIT which does not wait for them fails, and keeps no half. A cursor WITH HOLD is
 * read at the commit, and this one cannot be read. It is declared and closed on conditions, since the connection may be in
 * somebody else's transaction by then.
 */
export async function asWhole<T>(
  session: PostgresSession,
  transaction: StoreTransaction,
  work: () => Promise<T>,
): Promise<T> {
  const { mark, unheard } = transaction;
  if (mark === undefined || !unheard) return work();
  const name = `ratchet_${mark.replace(/\W/g, '')}`;
  const runIf = (condition: string, command: string): Promise<unknown> => {
    const block = `begin if ${condition} then execute ${quoteLiteral(command)}; end if; end`;
    return session.app({ text: `do ${quoteLiteral(block)}` }, [], transaction);
  };
  const close = (): Promise<unknown> =>
    runIf(`exists (select from pg_cursors where name = '${name}')`, `close ${name}`);
  await runIf(
    isInside(quoteLiteral(mark)),
    `declare ${name} no scroll cursor with hold for select concat('${OVERTAKEN}')::int`,
  );
  const result = await work().catch(async (error: unknown) => {
    // In a transaction that has failed there is nothing to close.
    await close().catch(() => undefined);
    throw error;
  });
  await close();
  return result;
}

/** `$1` ids. One that the snapshot has not reached is open; pg_xact_status would fail for one that a failover has lost. */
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

/** `$1` a job. Its `xmin` is the lower half of the id of the savepoint that wrote it, which follows the transaction's own. */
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
