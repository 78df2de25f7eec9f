/** Prisma 6 and 7, also with `$extends`: the client of an interactive transaction. It does not tell of its end. */
import type { PrismaHandle } from '../../../jobs/transaction-types.js';
import { ForeignTransactionError, TransactionNotActiveError } from '../../../errors/enqueue-errors.js';
import { accept } from '../../../support/input/reader.js';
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
   * Prisma rolls the transaction of a handler or step back after this time, and the attempt fails. Set it where a proxy limits
   * transactions, as Prisma Accelerate does.
   *
   * @defaultValue `2_147_483_647` ms, so that only the timeout of the job counts
   */
  timeout?: Duration | undefined;
  /**
   * How long Prisma waits for a connection for the transaction. After that the job is released, which does not use a retry.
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

/** Where a transaction's client says which one it is: with savepoints, and in versions without them. */
const SCOPE = Symbol.for('prisma.client.transaction.scope_context');
const ID = Symbol.for('prisma.client.transaction.id');

/** Prisma ends a transaction after 5 s, and waits 2 s for a connection. A handler has the timeout of its job. */
const MAX_TIMER_MS = 2 ** 31 - 1;
const DEFAULT_MAX_WAIT_MS = 10_000;
const timeLimit = accept.durationIn(
  1,
  MAX_TIMER_MS,
  `for fromPrisma, a duration of 1 to ${MAX_TIMER_MS} ms, such as '15s'`,
);

/** Every role may do this. */
const END_OWN_SESSION = 'select pg_terminate_backend(pg_backend_pid())::text';

const ISOLATIONS: Readonly<Record<string, string>> = {
  'read committed': 'ReadCommitted',
  'repeatable read': 'RepeatableRead',
  serializable: 'Serializable',
};

export const prisma: Client = {
  name: 'PrismaClient',
  wanted: 'the tx that prisma.$transaction(async (tx) => …) hands to its callback',
  owns: (handle) => hasMethods(handle, '$queryRawUnsafe'),
  open(tx: Prisma) {
    if (hasMethods(tx, '$connect')) return undefined;
    const { _activeProvider: provider = 'postgresql', _engineConfig: database = {} } = tx;
    if (!provider.startsWith('postgres')) throw new ForeignTransactionError(`${provider} database`);
    const scope = at(tx, SCOPE);
    const openScopes = at(scope, 'scopeState', 'stack');
    let mayBeOvertaken = Array.isArray(openScopes) && openScopes.length > 1;
    return {
      key: scope ?? at(tx, ID) ?? Symbol(),
      database,
      async query(text, parameters) {
        // Prisma would send what comes after the end of a nested transaction into the outer one.
        if (Array.isArray(openScopes) && !openScopes.includes(at(scope, 'scopeId')))
          throw TransactionNotActiveError.ended();
        const rows = (await tx.$queryRawUnsafe(text, ...parameters)) as ClientRows;
        // It rolls a nested one back in two statements, and our first may land between them. A round trip later the scope shows that.
        if (mayBeOvertaken) await tx.$queryRawUnsafe('select 1');
        mayBeOvertaken = false;
        return rows;
      },
      // Older adapters do not listen for the loss of a connection in use, which would end the process.
      discardNow:
        parseInt(tx._clientVersion ?? '', 10) >= 7
          ? async () => tx.$queryRawUnsafe(END_OWN_SESSION)
          : undefined,
    };
  },
};

/**
 * For the module option `handlerTransactions`: `ctx.transaction` is the `tx` of `prisma.$transaction()`, without Prisma's time
 * limit unless you set `timeout`. Give `poolSize` unless the client uses `@prisma/adapter-pg`.
 *
 * @throws InvalidOptionError
 */
export function fromPrisma(
  client: PrismaHandle,
  options?: WithStrings<PrismaTransactionOptions>,
): HandlerTransactionSource {
  requireRoot('fromPrisma', hasMethods(client, '$connect', '$transaction'), 'a PrismaClient');
  const toldPoolSize = at(client, '_engineConfig', 'adapter', 'config', 'max');
  const {
    poolSize,
    timeout = MAX_TIMER_MS,
    maxWait = DEFAULT_MAX_WAIT_MS,
  } = readSourceOptions(options, toldPoolSize, { timeout: timeLimit, maxWait: timeLimit });
  return {
    poolSize,
    maxWaitMs: maxWait,
    timeoutMs: timeout,
    advice:
      'If Prisma rejects the time limits of the transaction, as Accelerate does, set them: fromPrisma(prisma, { timeout, maxWait }).',
    run: (work, isolation) =>
      (client as Prisma).$transaction(work, {
        timeout,
        maxWait,
        isolationLevel: isolation && ISOLATIONS[isolation],
      }),
  };
}
