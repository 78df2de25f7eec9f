/**
 * Declares what Ratchet needs from the app's database client: sending statements into the app's transactions, and
 * beginning transactions for handlers. The other files in this folder implement this, one for each client. A *handle*
 * is the object that the app passes. A *root handle* is the client itself, outside any transaction. Clients are
 * recognized by their shape and never imported, because the app chooses the client and its version.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { errorMessage } from '../../../errors/describe-error.js';
import type { CallbackClient } from '../../../jobs/transaction-callback.js';
import { readOption } from '../../../support/input/option-section.js';
import { accept, type ReadFields, type RulesFor } from '../../../support/input/reader.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import { loggerOf } from '../../../support/logging/line-logger.js';
import { withMembers } from '../../../support/with-members.js';

export type ClientRows = Record<string, unknown>[];

/** The adapter for one database client, such as Prisma or Knex. */
export interface Client {
  /** The name that error messages use for a handle of this client, such as `Knex instance`. */
  readonly name: string;
  /**
   * Describes the transaction object that the app should pass instead of the client itself. An error message inserts
   * this text after the word "Pass".
   */
  readonly transactionHint: string;
  /** True if the client keeps changes in memory until the commit, so the database cannot tell which code made them. */
  readonly defersWrites?: boolean;
  /** True if the value is a handle of this client, whether or not the handle is inside a transaction. */
  owns(handle: unknown): boolean;
  /**
   * Returns the handle with which the calling code goes on, if the module option `transaction` has found `handle`. That is
   * the outer handle after a released savepoint, and undefined after a commit. Only set for clients that show how a transaction has ended.
   */
  continuationOf?(handle: unknown): unknown;
  /**
   * Returns the transaction of a handle. Returns `undefined` if the handle is the client itself, outside any
   * transaction.
   *
   * @throws `FOREIGN_TRANSACTION` if the handle is not connected to PostgreSQL.
   */
  open(handle: unknown): ClientTransaction | undefined;
}

/**
 * An open transaction of the app's client. `key`, `database` and `scope` are objects from inside the handle, because
 * the handle itself may be a single proxy that serves the transactions of all requests.
 */
export interface ClientTransaction {
  /** Simultaneous calls that have the same key belong to the same transaction or savepoint. */
  readonly key: unknown;
  /** An object that identifies the database. Transactions on different databases never share this object. */
  readonly database: object;
  /**
   * An object that belongs to this transaction only. It is set for clients that keep accepting statements after the
   * transaction has ended. Such statements would end up in the connection's next transaction.
   */
  readonly scope?: object;
  /** True if a statement that is queued after the COMMIT or ROLLBACK may hang, without being sent or rejected. */
  readonly dropsLateStatements?: boolean;
  /**
   * True if even the first statement of a call can run after the transaction or savepoint has ended, or can hang. That
   * statement must then write nothing, so an enqueue takes two statements.
   */
  readonly needsSeparateMark?: boolean;
  /** True if an extension of the client moves the app's queries out of the transaction. */
  readonly hasEscapingQueries?: boolean;
  /**
   * @param firstInsert - Only set for the statement that marks the transaction and inserts a job. Its last parameter is
   * null. An adapter that knows whether the connection is in a transaction when the statement is sent replaces that
   * parameter with the answer. The statement returns the server's process id in the column `pid`.
   */
  query(text: string, parameters: (string | null)[], firstInsert?: FirstInsertOptions): Promise<ClientRows>;
  /**
   * Calls `listener` once when the transaction ends, by a commit or a rollback. Returns a function that stops
   * listening. Only set for clients that report the end. Call it directly after the reply to a statement in the
   * transaction. `isWhole` is true if the transaction has committed, and nothing was rolled back after that reply.
   */
  readonly onEnd?: (listener: (isWhole: boolean) => void) => () => void;
  /**
   * Makes the pool close the connection when the connection is released. The transaction is not affected. Returns
   * `false` if the pool does not support this.
   */
  readonly discardOnRelease?: () => boolean;
  /**
   * Discards the connection, for clients without `discardOnRelease`. This breaks the transaction, so use it only on a
   * transaction that Ratchet began and is about to roll back.
   */
  readonly discardNow?: () => Promise<unknown>;
}

export interface FirstInsertOptions {
  /** True if Ratchet's own connections have detected a pooler. The statement must not be prepared then. */
  readonly isPooled: boolean;
}

/**
 * The value of the module option `handlerTransactions`. It begins the transactions of transactional handlers and steps.
 * Create it with `fromPrisma`, `fromDrizzle`, `fromKysely`, `fromKnex`, `fromMikroOrm`, `fromSequelize` or `fromPg`.
 */
export interface HandlerTransactionSource {
  /** The maximum number of connections in the client's pool. */
  readonly poolSize: number;
  /**
   * How long `run` may take to begin a transaction, in milliseconds.
   *
   * @defaultValue `10_000`
   */
  readonly maxWaitMs?: number;
  /**
   * The time in milliseconds after which the client itself rolls a transaction back. Leave this out if the client has
   * no such limit.
   */
  readonly timeoutMs?: number;
  /** A sentence with advice. It is added to the logged error when `run` fails to begin a transaction. */
  readonly advice?: string;
  /**
   * Runs `work` in a new transaction. Commits if `work` resolves, and rolls back if `work` rejects. `isolation` is in
   * lower case, such as `repeatable read`.
   */
  run(work: (transaction: unknown) => Promise<void>, isolation: string | undefined): Promise<unknown>;
  /**
   * Wraps the transaction that the handler receives. Implement this method if the client would still accept statements
   * after the transaction has ended. The wrapper calls `requireOpen` before each statement, and `requireOpen` throws
   * once the transaction has ended.
   */
  guard?(transaction: unknown, requireOpen: (statement: unknown) => void): unknown;
  /** @internal Fires the hooks that the client would fire at the start, before the transaction has reached the job's context. */
  afterBegin?(transaction: unknown, fire: FireHooks): Promise<unknown>;
  /** Writes the changes that the client has kept in memory. Ratchet calls this method before the commit. */
  flush?(transaction: unknown): Promise<unknown>;
  /** @internal Fires the hooks that the client would fire directly before the COMMIT, where the job's outcome must be. */
  beforeCommit?(transaction: unknown): Promise<unknown>;
  /** @internal Makes the client fire its remaining hooks through `fire`. Called directly before the commit or rollback. */
  bindHooks?(transaction: unknown, fire: FireHooks): void;
  /** @internal True while the app's code has suspended the transaction through the client. */
  isSuspended?(transaction: unknown): boolean;
  /** @internal The method with which the app begins its own transactions on the same client. */
  readonly callbacks?: CallbackMethod;
  /** @internal The method that fires the client's hooks, if those can write in a transaction after its callback has returned. */
  readonly hooks?: CallbackMethod;
}

/** @internal A method that calls a callback with a new transaction, such as `db.transaction`. No member may throw. */
export interface CallbackMethod extends CallbackClient {
  /** An object that has the method, or inherits it. */
  readonly object: object;
  readonly name: string;
  /**
   * True if a callback's transaction belongs to the client that Ratchet was given. A savepoint can be left out if its
   * statements use the connection of the callback around it.
   *
   * @param receiver - The object on which the app has called the method.
   */
  owns(handle: unknown, receiver: unknown): boolean;
  isOnReplica?(handle: unknown): boolean;
  /** Set if the method takes no callback, but calls the app's code itself. Returns the handle that the code works with, if any. */
  handleIn?(given: readonly unknown[]): unknown;
  /** Called when a callback has succeeded. Makes the client fire the hooks before its commit through `fire`. */
  bindCommitHooks?(handle: unknown, fire: FireHooks): void;
  /** True if the client leaves the transaction open when the callback returns something other than a promise. */
  readonly mayEndByHand?: true;
}

/** @internal Calls `work`, which fires hooks of the client, in the async context that those hooks need. */
export type FireHooks = (work: () => unknown) => unknown;

/** Logs the error of a hook of the commit or rollback. Throwing it would hide how the transaction has ended. */
export function logFailedHook(hook: string, error: unknown): void {
  loggerOf('RatchetTransaction').error(
    `The ${hook} hook of a transactional handler or step has failed. This does not change the outcome of the ` +
      `transaction. The cause: ${errorMessage(error)}`,
  );
}

/** The options of `fromPrisma`, `fromDrizzle`, `fromKysely`, `fromKnex`, `fromMikroOrm`, `fromSequelize` and `fromPg`. */
export interface HandlerTransactionOptions {
  /**
   * The maximum number of connections in the client's pool. Ratchet leaves two connections free for other queries, so
   * at most `poolSize - 2` transactional handlers run at once.
   *
   * @defaultValue the size that the client reports, or else `10`
   */
  poolSize?: number | undefined;
}

/** The default pool size of pg, postgres.js and Knex. */
export const DEFAULT_POOL_SIZE = 10;

/** Returns a view of a client's object in which some methods are replaced. */
export function withMethods<T extends object>(original: T, methods: Record<string, unknown>): T {
  return withMembers(original, methods as Partial<T>, { sharesState: true });
}

/**
 * Checks that a function such as `fromPg` has received the client or pool itself, and not a transaction.
 *
 * @throws `INVALID_OPTION` if `isRoot` is false. The message does not show the argument, because a client contains
 * the database password.
 */
export function requireRoot(call: string, isRoot: boolean, allowed: string): void {
  if (isRoot) return;
  const problem = `is invalid. The first argument of ${call}() must be ${allowed}.`;
  throw ratchetError('INVALID_OPTION', [{ option: 'handlerTransactions', problem }]);
}

/**
 * Returns the option `poolSize`, or else the size that the client reports, or else the default.
 *
 * @throws `INVALID_OPTION` if an option is invalid.
 */
export function poolSizeOf(
  options: WithStrings<HandlerTransactionOptions> | undefined,
  clientPoolSize?: unknown,
): number {
  return readSourceOptions(options, clientPoolSize, {}).poolSize;
}

/**
 * Reads `poolSize`, and the client-specific options that `rules` describes.
 *
 * @throws `INVALID_OPTION` if an option is invalid.
 */
export function readSourceOptions<Rules extends RulesFor<Rules>>(
  options: WithStrings<HandlerTransactionOptions> | undefined,
  clientPoolSize: unknown,
  rules: Rules,
): ReadFields<Rules> & { readonly poolSize: number } {
  const given = readOption(options, 'handlerTransactions', (input) =>
    input.orEmpty().fields({ poolSize: accept.integer(1, 10_000), ...rules }),
  ) as ReadFields<Rules> & HandlerTransactionOptions;
  return { ...given, poolSize: given.poolSize ?? (Number(clientPoolSize) || DEFAULT_POOL_SIZE) };
}
