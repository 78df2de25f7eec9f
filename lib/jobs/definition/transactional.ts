/** Declares and validates the `transactional` option, which `@Job` and `ctx.step` share. */
import { type Input, isPlainObject } from '../../support/input/reader.js';

/** The isolation level of the transaction in which a handler or a step runs. */
export type TransactionIsolation = 'READ COMMITTED' | 'REPEATABLE READ' | 'SERIALIZABLE';

const ISOLATIONS: readonly TransactionIsolation[] = ['READ COMMITTED', 'REPEATABLE READ', 'SERIALIZABLE'];

/** Runs a handler or a step in a transaction. Pass `true`, or an object with an isolation level. */
export type Transactional =
  | true
  | {
      /** The isolation level. @defaultValue the database client's default, usually `'READ COMMITTED'` */
      readonly isolation: TransactionIsolation;
    };

/** The options of `@Job`. Unlike the definition, they matter only to the node that runs the job. */
export interface JobOptions<T extends Transactional | undefined = Transactional | undefined> {
  /**
   * Runs the handler in a transaction of the app's database client. Writes through `ctx.transaction` (or
   * `ctx.manager`), child jobs from `ctx.enqueue`, and the job's completion are committed together or not at all. Needs
   * the module option `dataSource` or `handlerTransactions`.
   *
   * - Guards and interceptors run inside the transaction. Event listeners, `onError` and the functions of `ctx.defer` run
   *   outside it.
   * - The commit waits for all calls that have joined. If `ctx.enqueue` fails, so does the attempt, unless you catch the
   *   error.
   * - A call of `JobScheduler` that comes after the handler has returned waits for the commit, and then commits separately.
   *   After a rollback, the call rejects with `TRANSACTION_NOT_ACTIVE`.
   * - A call to another instance joins only if that instance's module option `transaction` finds the transaction. The call
   *   then throws if the databases differ.
   * - The ORM's hooks for the start of the transaction run directly before the handler. Their enqueues commit separately,
   *   and their errors fail the attempt. An error in a hook after the commit is only logged. In the hooks after a commit or
   *   rollback, `ctx.enqueue` rejects.
   * - While the job waits for a connection of the pool, its timeout does not run. If the transaction cannot begin within 10
   *   seconds, the job is postponed without using a retry. Exceeding `temp_file_limit` does use a retry.
   * - An abort cancels the running query. With `handlerTransactions`, Ratchet needs the same database role as your client
   *   for that, or the grants `pg_signal_backend` and `pg_read_all_stats`.
   * - The server closes the connection if the process freezes for 5 seconds just before the commit. If the commit gets no
   *   reply for 30 seconds, Ratchet asks the database whether it succeeded.
   * - At levels stricter than `READ COMMITTED`, `ctx.progress()` is written only when the attempt ends.
   * - The handler may run `SET LOCAL ROLE`, `SET LOCAL SESSION AUTHORIZATION` or `SET LOCAL search_path`, which also apply
   *   to deferred triggers. Switching the role back takes three more round trips for each of Ratchet's writes.
   * - If you set both module options, all transactional handlers use `handlerTransactions`.
   *
   * @defaultValue none: no transaction
   */
  transactional?: T;
}

/** The validated form of the `transactional` option. */
export interface TransactionSettings {
  readonly isolation: TransactionIsolation | undefined;
}

const ALLOWED = `true, or { isolation: ${ISOLATIONS.map((level) => `'${level}'`).join(' | ')} }`;

export function readTransactional(input: Input): TransactionSettings {
  const { value } = input;
  if (value === true) return { isolation: undefined };
  const isolation = isPlainObject(value) && Object.keys(value).join() === 'isolation' && value['isolation'];
  return { isolation: ISOLATIONS.find((level) => level === isolation) ?? input.refuse(ALLOWED) };
}
