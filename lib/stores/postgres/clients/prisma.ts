/**
 * The adapter for Prisma 6 and 7, including clients made with `$extends`, used by `any-client.ts`. The app passes the
 * client of an interactive transaction. Prisma does not report when a transaction ends, so this adapter has no `onEnd`.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { endedTransactionError } from '../../../errors/inactive-transaction.js';
import type { PrismaHandle } from '../../../jobs/definition/transaction-types.js';
import { requireMember } from '../../../errors/private-member.js';
import { accept, isPlainObject } from '../../../support/input/reader.js';
import type { Duration } from '../../../support/input/values.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type ClientRows,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  readSourceOptions,
  requireRoot,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';

/** The options of {@link fromPrisma}. */
export interface PrismaTransactionOptions extends HandlerTransactionOptions {
  /**
   * The time after which Prisma rolls back the transaction of a handler or step. The attempt then fails. Set this
   * option if a proxy, such as Prisma Accelerate, limits how long a transaction may take.
   *
   * @defaultValue `2_147_483_647` ms, so that only the job's timeout applies
   */
  timeout?: Duration | undefined;
  /**
   * How long Prisma waits for a connection to begin the transaction. After this time the job is released and runs again
   * later, which does not use a retry.
   *
   * @defaultValue `'10s'`
   */
  maxWait?: Duration | undefined;
}

interface Prisma extends PrismaHandle {
  readonly _clientVersion?: string;
  readonly _activeProvider?: string;
  readonly _engineConfig?: object;
  $transaction(work: (tx: unknown) => Promise<void>, options: object): Promise<unknown>;
}

/**
 * Prisma identifies the transaction of a client with one of these symbols. Versions that support savepoints use
 * `SCOPE`, and older versions use `ID`.
 */
const SCOPE = Symbol.for('prisma.client.transaction.scope_context');
const ID = Symbol.for('prisma.client.transaction.id');

/**
 * These two defaults replace Prisma's own, which end a transaction after 5 s and wait 2 s for a connection. A handler
 * should only be limited by the timeout of its job.
 */
const MAX_TIMER_MS = 2 ** 31 - 1;
const DEFAULT_MAX_WAIT_MS = 10_000;
const timeLimit = accept.durationIn(
  1,
  MAX_TIMER_MS,
  `a duration of 1 to ${MAX_TIMER_MS} ms for fromPrisma, such as '15s'`,
);

/** Terminates the current session. Every database role may do this without an extra grant. */
const END_OWN_SESSION = 'select pg_terminate_backend(pg_backend_pid())::text';

const ISOLATIONS: Readonly<Record<string, string>> = {
  'read committed': 'ReadCommitted',
  'repeatable read': 'RepeatableRead',
  serializable: 'Serializable',
};

export const prisma: Client = {
  name: 'PrismaClient',
  transactionHint: 'the tx that prisma.$transaction(async (tx) => …) hands to its callback',
  owns: (handle) => hasMethods(handle, '$queryRawUnsafe'),
  open(tx: Prisma) {
    if (hasMethods(tx, '$connect')) return undefined;
    const { _activeProvider: provider = 'postgresql', _engineConfig: database = {} } = tx;
    if (!provider.startsWith('postgres')) throw ratchetError('FOREIGN_TRANSACTION', `${provider} database`);
    const scope = at(tx, SCOPE);
    const openScopes = at(scope, 'scopeState', 'stack');
    // Only a client with savepoints has `$transaction` inside a transaction. A stand-in for a client has no version.
    const hasSavepoints = tx._clientVersion !== undefined && hasMethods(tx, '$transaction') && !at(tx, ID);
    if (hasSavepoints || scope)
      requireMember('Prisma', 'the scope of a transaction', Array.isArray(openScopes));
    else if (tx._clientVersion !== undefined) requireMember('Prisma', 'the id of a transaction', at(tx, ID));
    let mayRaceWithRollback = Array.isArray(openScopes) && openScopes.length > 1;
    return {
      key: scope ?? at(tx, ID) ?? Symbol(),
      database,
      hasEscapingQueries: hasEscapingQueries(at(tx, '_extensions', 'head')),
      needsSeparateMark: mayRaceWithRollback,
      async query(text, parameters) {
        // Check that the nested transaction is still open. Otherwise Prisma would silently run the statement in the
        // outer transaction.
        if (Array.isArray(openScopes) && !openScopes.includes(at(scope, 'scopeId')))
          throw endedTransactionError();
        const rows = (await tx.$queryRawUnsafe(text, ...parameters)) as ClientRows;
        // Prisma rolls back a nested transaction with two statements, and Ratchet's first statement may run between the
        // two. After one more round trip, `openScopes` shows whether that rollback has happened.
        if (mayRaceWithRollback) await tx.$queryRawUnsafe('select 1');
        mayRaceWithRollback = false;
        return rows;
      },
      // Before Prisma 7, adapters do not listen for errors on a connection in use, so terminating the session would
      // crash the process.
      discardNow:
        parseInt(tx._clientVersion ?? '', 10) >= 7
          ? async () => tx.$queryRawUnsafe(END_OWN_SESSION)
          : undefined,
    };
  },
};

/** The result for each extension that was checked. Apps may extend once per request. */
const escapes = new WeakMap<object, boolean>();

/**
 * Finds a query extension that mentions `$transaction`, as Prisma's example for row-level security does. The source
 * proves no call, but is the only sign of a silent loss: the queries of such an extension survive a rollback. A trial
 * query would run the app's code without its tenant.
 */
function hasEscapingQueries(link: unknown): boolean {
  if (!link) return false;
  const found =
    escapes.get(link) ??
    (mentionsTransaction(at(link, 'extension', 'query')) || hasEscapingQueries(at(link, 'previous')));
  escapes.set(link, found);
  return found;
}

/** `hooks` is a function, or an object with hooks for each model or operation. */
function mentionsTransaction(hooks: unknown): boolean {
  if (typeof hooks === 'function') return hooks.toString().includes('$transaction');
  return isPlainObject(hooks) && Object.values(hooks).some(mentionsTransaction);
}

/**
 * Creates the module option `handlerTransactions` for Prisma. `ctx.transaction` is then the `tx` of
 * `prisma.$transaction()`. The transaction has no time limit of its own unless you set `timeout`. Set `poolSize` unless
 * the client uses `@prisma/adapter-pg`, whose pool size Ratchet can read.
 *
 * @throws `INVALID_OPTION` if `client` is not a `PrismaClient`, or if an option is invalid.
 */
export function fromPrisma(
  client: PrismaHandle,
  options?: WithStrings<PrismaTransactionOptions>,
): HandlerTransactionSource {
  requireRoot('fromPrisma', hasMethods(client, '$connect', '$transaction'), 'a PrismaClient');
  const clientPoolSize = at(client, '_engineConfig', 'adapter', 'config', 'max');
  const {
    poolSize,
    timeout = MAX_TIMER_MS,
    maxWait = DEFAULT_MAX_WAIT_MS,
  } = readSourceOptions(options, clientPoolSize, { timeout: timeLimit, maxWait: timeLimit });
  return {
    poolSize,
    maxWaitMs: maxWait,
    timeoutMs: timeout,
    advice:
      'If Prisma rejects the time limits of the transaction, as Accelerate does, ' +
      'set them with fromPrisma(prisma, { timeout, maxWait }).',
    callbacks: {
      // The client is a proxy that hides its class.
      object: (at(client, '_originalClient') as object | undefined) ?? client,
      name: '$transaction',
      owns: (tx, receiver) =>
        hasMethods(receiver, '$connect') && at(tx, '_engineConfig') === at(client, '_engineConfig'),
    },
    run: (work, isolation) =>
      (client as Prisma).$transaction(work, {
        timeout,
        maxWait,
        isolationLevel: isolation && ISOLATIONS[isolation],
      }),
  };
}
