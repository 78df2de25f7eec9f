/**
 * The adapter for MikroORM, used by `any-client.ts`. An EntityManager wraps a Knex transaction in MikroORM 6 and a
 * Kysely transaction in MikroORM 7, so this adapter delegates to one of those two adapters.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import type { MikroOrmHandle } from '../../../jobs/definition/transaction-types.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type FireHooks,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  logFailedHook,
  poolSizeOf,
  requireRoot,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { knex } from './knex.js';
import { kysely } from './kysely.js';

interface Manager extends MikroOrmHandle {
  readonly config: { get(key: string): unknown };
  fork(): Manager;
  flush(): Promise<void>;
  /** The fork of a transaction has an event manager of its own. */
  getEventManager(): { dispatchEvent(event: string, ...rest: unknown[]): unknown };
  setTransactionContext(transaction: unknown): void;
  transactional(work: (em: unknown) => Promise<void>, options: object): Promise<unknown>;
}

export const mikroOrm: Client = {
  name: 'MikroORM EntityManager',
  transactionHint: 'the em that em.transactional() hands to its callback',
  defersWrites: true,
  owns: (handle) => hasMethods(handle, 'getTransactionContext'),
  open(em: Manager) {
    const inner = em.getTransactionContext();
    if (!inner) return undefined;
    const client = [knex, kysely].find((candidate) => candidate.owns(inner));
    if (!client) throw ratchetError('FOREIGN_TRANSACTION', 'database of a non-SQL MikroORM driver');
    return client.open(inner);
  },
};

/**
 * Creates the module option `handlerTransactions` for MikroORM. `ctx.transaction` is then a fork of the EntityManager.
 * Ratchet flushes the fork when the handler returns.
 *
 * @throws `INVALID_OPTION` if `orm` is neither a MikroORM instance nor an EntityManager, or if an option is invalid.
 */
export function fromMikroOrm(
  orm: MikroOrmHandle | { readonly em: MikroOrmHandle },
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  const em = (at(orm, 'em') ?? orm) as Manager;
  requireRoot('fromMikroOrm', mikroOrm.owns(em), 'an instance of MikroORM or its EntityManager');
  return {
    poolSize: poolSizeOf(options, at(em.config.get('pool'), 'max')),
    run: (work, isolationLevel) => em.fork().transactional(work, { isolationLevel }),
    callbacks: {
      object: em,
      name: 'transactional',
      owns: (fork) => at(fork, 'config') === em.config,
      isOpen: (fork: Manager) => Boolean(fork.getTransactionContext()),
    },
    flush: (fork: Manager) => fork.flush(),
    beforeCommit: async (em: Manager) =>
      await em
        .getEventManager()
        .dispatchEvent('beforeTransactionCommit', { em, transaction: em.getTransactionContext() }),
    bindHooks,
    isSuspended: (fork: Manager) => !fork.getTransactionContext(),
  };
}

function bindHooks(fork: Manager, fire: FireHooks): void {
  const events = fork.getEventManager();
  const dispatch = events.dispatchEvent.bind(events);
  // The flush and the hooks before the commit have already run. Nothing may follow the job's outcome.
  fork.flush = () => Promise.resolve();
  events.dispatchEvent = (event, ...rest) => {
    if (event === 'beforeTransactionCommit') return undefined;
    return fire(() => withoutTransaction(fork, event, () => dispatch(event, ...rest)));
  };
}

/** MikroORM leaves the ending transaction in the fork, where the queries and enqueues of the hooks would find it. */
async function withoutTransaction(fork: Manager, event: string, fireHooks: () => unknown): Promise<void> {
  const ending = fork.getTransactionContext();
  const events = fork.getEventManager();
  const bound = Object.getOwnPropertyDescriptor(events, 'dispatchEvent') ?? {};
  // A hook may flush the fork in a new transaction, which must fire its hooks as usual.
  Reflect.deleteProperty(fork, 'flush');
  Reflect.deleteProperty(events, 'dispatchEvent');
  fork.setTransactionContext(undefined);
  try {
    await fireHooks();
  } catch (error) {
    logFailedHook(event, error);
  } finally {
    fork.setTransactionContext(ending);
    Object.defineProperty(events, 'dispatchEvent', bound);
  }
}
