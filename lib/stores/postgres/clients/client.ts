/**
 * What Ratchet needs of an app's database client: to send statements into its transactions, and to begin some for handlers.
 * Clients are known by shape and never imported: the app has one of them, in a version of its own choice.
 */
import { InvalidOptionError } from '../../../errors/boot-errors.js';
import { readOption } from '../../../support/input/option-section.js';
import { accept, type ReadFields, type RulesFor } from '../../../support/input/reader.js';
import { at } from '../../../support/input/shapes.js';
import type { WithStrings } from '../../../support/input/with-strings.js';

export type ClientRows = Record<string, unknown>[];

export interface Client {
  /** Of its handles, in errors. */
  readonly name: string;
  /** What to give instead of a root handle. */
  readonly wanted: string;
  /** The client keeps changes in memory until the commit, so the database cannot tell who made them. */
  readonly defersWrites?: boolean;
  /** Whether it is a handle of this client, inside a transaction or not. */
  owns(handle: unknown): boolean;
  /**
   * `undefined` for a root handle, whose writes commit on their own.
   *
   * @throws ForeignTransactionError when it is not for PostgreSQL.
   */
  open(handle: unknown): ClientTransaction | undefined;
}

/** Its identities come from inside the handle, which may be one proxy for the transactions of all requests. */
export interface ClientTransaction {
  /** Calls with the same key at the same moment mean the same transaction or savepoint. */
  readonly key: unknown;
  /** Shared only by transactions of one database. */
  readonly database: object;
  /** Stands for this transaction alone. For clients that let a kept handle send into whatever its connection does later. */
  readonly scope?: object;
  /** A statement that is queued behind the transaction's end may be neither sent nor refused. */
  readonly dropsLate?: boolean;
  query(text: string, parameters: (string | null)[]): Promise<ClientRows>;
  /** Where the client tells that it has ended, in whatever way. Returns the function that stops listening. */
  readonly onEnd?: (tell: () => void) => () => void;
  /** Makes the pool close the connection when it gets it back. The transaction goes on. False: this pool cannot be told. */
  readonly discardOnRelease?: () => boolean;
  /** For clients without `discardOnRelease`. It breaks the transaction, so it is only for one that Ratchet has begun and rolls back next. */
  readonly discardNow?: () => Promise<unknown>;
}

/** What the module option `handlerTransactions` takes. Made by `fromPrisma`, `fromDrizzle`, `fromKysely`, `fromKnex`, `fromMikroOrm` or `fromPg`. */
export interface HandlerTransactionSource {
  /** Connections of the client's pool. */
  readonly poolSize: number;
  /** How long `run` may take to begin a transaction, in milliseconds. @defaultValue `10_000` */
  readonly maxWaitMs?: number;
  /** The client rolls a transaction back by itself after so many milliseconds. */
  readonly timeoutMs?: number;
  /** A sentence for the log when `run` rejects before it has begun a transaction. */
  readonly advice?: string;
  /** Commits when `work` resolves, and rolls back when it rejects. `isolation` is in lower case. */
  run(work: (transaction: unknown) => Promise<void>, isolation: string | undefined): Promise<unknown>;
  /** What the handler gets, where the client would let it write on after the end. `requireOpen` throws from then on. */
  guard?(transaction: unknown, requireOpen: (statement: unknown) => void): unknown;
  /** Sends what the client has kept in memory. */
  flush?(transaction: unknown): Promise<unknown>;
}

export interface HandlerTransactionOptions {
  /**
   * Connections of the client's pool: two fewer transactional handlers run at once.
   *
   * @defaultValue what the client tells, else `10`
   */
  poolSize?: number | undefined;
}

/** That of pg, postgres.js and Knex. */
export const DEFAULT_POOL_SIZE = 10;

/** The same object with some methods replaced. The others run on the original, which may have private fields. */
export function withMethods<T extends object>(original: T, methods: Record<string, unknown>): T {
  return new Proxy(original, {
    get(_, key): unknown {
      if (Object.hasOwn(methods, key)) return at(methods, key);
      const value = at(original, key);
      return typeof value === 'function' && key !== 'constructor' ? value.bind(original) : value;
    },
  });
}

/** @throws InvalidOptionError, which does not show what was given: a client holds its password. */
export function requireRoot(call: string, isRoot: boolean, allowed: string): void {
  if (isRoot) return;
  throw new InvalidOptionError([{ option: 'handlerTransactions', problem: `${call}() takes ${allowed}` }]);
}

/** @throws InvalidOptionError */
export function poolSizeOf(
  options: WithStrings<HandlerTransactionOptions> | undefined,
  told?: unknown,
): number {
  return readSourceOptions(options, told, {}).poolSize;
}

/** Reads `poolSize`, and the options that only one client has. @throws InvalidOptionError */
export function readSourceOptions<Rules extends RulesFor<Rules>>(
  options: WithStrings<HandlerTransactionOptions> | undefined,
  toldPoolSize: unknown,
  rules: Rules,
): ReadFields<Rules> & { readonly poolSize: number } {
  const given = readOption(options, 'handlerTransactions', (input) =>
    input.orEmpty().fields({ poolSize: accept.integer(1, 10_000), ...rules }),
  ) as ReadFields<Rules> & HandlerTransactionOptions;
  return { ...given, poolSize: given.poolSize ?? (Number(toldPoolSize) || DEFAULT_POOL_SIZE) };
}
