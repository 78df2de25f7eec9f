/**
 * Sends Ratchet's statements inside the transaction of a handler or step that may have changed its database role, as
 * apps with row-level security do. `PostgresSession` calls this file for every statement in an app's transaction.
 *
 * Only Ratchet's own statement may run under the transaction's original role. The handler's statements may arrive
 * between any two of Ratchet's statements, and deferred triggers run at the end. So a single DO block switches the
 * role, runs the statement and switches back. A DO block has no parameters or results, so both are passed in local
 * settings.
 */
import { randomUUID } from 'node:crypto';
import { endedTransactionError } from '../../errors/inactive-transaction.js';
import type { StoreTransaction } from '../../store/transactions/sql-transaction.js';
import { asTextStatement } from './connections/client-statements.js';
import { quoteLiteral, type Row } from './sql/statements.js';

/**
 * The setting that holds the session user and the role at the start of the transaction, as an array. Only the
 * transactions of handlers and steps have this setting.
 */
const BEGAN_AS = 'ratchet.began_as';
const CALL = 'ratchet.call';
const RESULT = 'ratchet.result';

const CURRENT = `array[session_user::text, current_setting('role')]`;

/** A SQL column that saves the current user and role. It belongs in the first statement of a handler's transaction. */
export const NOTE_ROLE = `set_config('${BEGAN_AS}', ${CURRENT}::text, true) as began`;
/**
 * A SQL column that reads the saved user and role, for the statement that joins an existing transaction. That
 * transaction may belong to a handler, for example when `ctx.enqueue` joins it.
 */
export const READ_ROLE = `current_setting('${BEGAN_AS}', true) as began`;

/**
 * Checks whether Ratchet must switch the database role for its statement. That is needed if the role has changed since
 * the transaction began, or if the role has no access to the schema named `$1`. The second case happens if a TypeORM
 * entity subscriber set the role before Ratchet's first statement.
 */
const SELECT_NEEDS_SWITCH = `select (nullif(current_setting('${BEGAN_AS}', true), '') is not null
  and (current_setting('${BEGAN_AS}', true) <> ${CURRENT}::text or not has_schema_privilege($1::text, 'usage')))::text as needed`;

/**
 * Saves a statement in a local setting, from which a DO block reads and runs it. `$1` is the schema name. `$2` is an
 * array of an id, the statement's SQL and its parameters.
 *
 * The role that should run the statement is added at the front of the array. The candidates are the transaction's
 * original role and then `none`, and the first that may delete from the table `job` is chosen. If neither may, the role
 * is null, and the handler's role stays active.
 */
const STORE_CALL = `select (set_config('${CALL}', array_prepend((
    select candidate.role
      from (select nullif(current_setting('${BEGAN_AS}', true), '')::text[] as began) start,
           lateral (values (1, began[2], coalesce(nullif(began[2], 'none'), began[1])), (2, 'none', began[1])) candidate (rank, role, name),
           pg_class c join pg_namespace n on n.oid = c.relnamespace
     where n.nspname = $1::text and c.relname = 'job' and has_schema_privilege(candidate.name::name, n.oid, 'usage')
       and has_table_privilege(candidate.name::name, c.oid, 'delete')
     order by candidate.rank limit 1), $2::text[])::text, true) is null)::text as ignored`;

/**
 * Builds the DO block that switches the database role, runs Ratchet's saved statement and switches back.
 *
 * If the connection started without a role, the block resets the role for the whole session, and restores the handler's
 * role only until the commit. Otherwise, a handler's `SET ROLE` without `LOCAL` would stay on the pooled connection,
 * and break the next job or enqueue there.
 */
const runCall = (parameterCount: number): string => {
  const parameters = Array.from({ length: parameterCount }, (_, index) => `stored[${index + 4}]`);
  const statement = `stored[3]${parameterCount > 0 ? ` using ${parameters.join(', ')}` : ''}`;
  return `do ${quoteLiteral(`
declare
  stored text[] := nullif(current_setting('${CALL}', true), '')::text[];
  began text[] := nullif(current_setting('${BEGAN_AS}', true), '')::text[];
  handler text[] := ${CURRENT};
  answer refcursor;
  answer_row record;
  answer_rows json[] := '{}';
begin
  if stored is null then return; end if;
  if stored[1] is not null then
    if handler[1] <> began[1] then perform set_config('session_authorization', began[1], began[2] <> 'none'); end if;
    perform set_config('role', stored[1], began[2] <> 'none');
  end if;
  begin
    open answer no scroll for execute ${statement};
  exception when invalid_cursor_definition then
    answer := null;
  end;
  if answer is null then
    execute ${statement};
  else
    loop
      fetch answer into answer_row;
      exit when not found;
      answer_rows := answer_rows || row_to_json(answer_row);
    end loop;
    close answer;
  end if;
  if handler[1] <> session_user then perform set_config('session_authorization', handler[1], true); end if;
  perform set_config('role', handler[2], true), set_config('${CALL}', '', true),
          set_config('${RESULT}', stored[2] || array_to_json(answer_rows)::text, true);
end`)}`;
};

const SELECT_RESULT = `select current_setting('${RESULT}', true) as result`;

export class HandlerRoles {
  readonly #handlerTransactions = new WeakSet<StoreTransaction>();

  constructor(
    private readonly schemaName: string,
    private readonly quotedSchema: string,
  ) {}

  /**
   * Remembers whether the transaction belongs to a handler. `row` comes from a statement with the column `NOTE_ROLE` or
   * `READ_ROLE`.
   */
  note(transaction: StoreTransaction, row: Row | undefined): void {
    if (row?.['began']) this.#handlerTransactions.add(transaction);
  }

  /**
   * Sends a statement, and switches the role for it if necessary. A statement is sent unchanged if the transaction does
   * not belong to a handler, or if the statement does not use Ratchet's schema.
   */
  query(transaction: StoreTransaction, text: string, parameters: readonly unknown[]): Promise<Row[]> {
    return this.#handlerTransactions.has(transaction) && text.includes(`${this.quotedSchema}.`)
      ? this.#queryForHandler(transaction, text, parameters)
      : transaction.query(text, parameters);
  }

  async #queryForHandler(
    transaction: StoreTransaction,
    text: string,
    parameters: readonly unknown[],
  ): Promise<Row[]> {
    const [check] = await transaction.query(SELECT_NEEDS_SWITCH, [this.schemaName]);
    if (check?.['needed'] !== 'true') return transaction.query(text, parameters);
    const id = randomUUID();
    const statement = asTextStatement(text, parameters);
    await transaction.query(STORE_CALL, [this.schemaName, [id, statement.text, ...statement.values]]);
    await transaction.query(runCall(parameters.length), []);
    const [row] = await transaction.query(SELECT_RESULT, []);
    const result = row?.['result'];
    // A missing result means that the transaction or savepoint ended during the call, which discarded its local
    // settings.
    if (typeof result !== 'string' || !result.startsWith(id)) throw endedTransactionError();
    return JSON.parse(result.slice(id.length)) as Row[];
  }
}
