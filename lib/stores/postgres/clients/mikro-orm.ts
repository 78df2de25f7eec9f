/**
 * The adapter for MikroORM, used by `any-client.ts`. An EntityManager wraps a Knex transaction in MikroORM 6 and a
 * Kysely transaction in MikroORM 7, so this adapter delegates to one of those two adapters.
 */
import { ratchetError } from '../../../errors/catalogue.js';
import { requireMember } from '../../../errors/private-member.js';
import type { MikroOrmHandle } from '../../../jobs/definition/transaction-types.js';
import { OwnTransaction } from '../../../jobs/own-transaction.js';
import { hasLeftTransaction, watchEnds } from '../../../store/transactions/mikro-orm-ends.js';
import type { WithStrings } from '../../../support/input/with-strings.js';
import {
  type Client,
  type HandlerTransactionOptions,
  type HandlerTransactionSource,
  poolSizeOf,
  requireRoot,
} from './client.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { knex } from './knex.js';
import { kysely } from './kysely.js';
import { type Fork, TransactionHooks } from './mikro-orm-hooks.js';

interface Manager extends Fork {
  readonly config: { get(key: string): unknown };
  fork(options?: object): Manager;
  getContext(validate: false): Manager;
  getUnitOfWork(): {
    computeChangeSets(): void;
    getChangeSets(): readonly unknown[];
    getCollectionUpdates(): readonly unknown[];
    getExtraUpdates(): ReadonlySet<unknown>;
  };
  transactional(work: (em: unknown) => Promise<void>, options: object): Promise<unknown>;
}

export const mikroOrm: Client = {
  name: 'MikroORM EntityManager',
  transactionHint: 'the em that em.transactional() hands to its callback',
  defersWrites: true,
  owns: (handle) => hasMethods(handle, 'getTransactionContext'),
  continuationOf: (em: Manager) => (hasLeftTransaction(em) ? undefined : em),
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
 * MikroORM's hooks fire in the same order and with the same arguments as in a request. After the commit or rollback of a
 * job, the hook's `em` has no transaction and you can use it, unlike in a request.
 *
 * An enqueue in a subscriber joins the transaction that the subscriber's `em` is in, also during the final flush. In
 * `afterTransactionCommit` and both hooks of a rollback, the enqueue commits separately, unless the hook belongs to a
 * savepoint.
 *
 * @throws `INVALID_OPTION` if `orm` is neither a MikroORM instance nor an EntityManager, or if an option is invalid.
 */
export function fromMikroOrm(
  orm: MikroOrmHandle | { readonly em: MikroOrmHandle },
  options?: WithStrings<HandlerTransactionOptions>,
): HandlerTransactionSource {
  const em = (at(orm, 'em') ?? orm) as Manager;
  requireRoot('fromMikroOrm', mikroOrm.owns(em), 'an instance of MikroORM or its EntityManager');
  watchEnds(em);
  const ofThisOrm = {
    owns: (fork: unknown) => at(fork, 'config') === em.config,
    isOpen: (fork: Manager) => Boolean(fork.getTransactionContext()),
  };
  return {
    poolSize: poolSizeOf(options, at(em.config.get('pool'), 'max')),
    run: (work, isolationLevel) => withHooksMoved(em.fork()).transactional(work, { isolationLevel }),
    afterBegin: (fork: Manager, fire) => hooksOf(fork).start(fire),
    callbacks: { ...ofThisOrm, object: em, name: 'transactional' },
    hooks: { ...ofThisOrm, object: em.getEventManager(), name: 'dispatchEvent', handleIn: forkOfWriteHook },
    flush: (fork: Manager) => fork.flush(),
    async beforeCommit(fork: Manager) {
      // The app's `context.run` may have changed entities after the handler returned. Even an empty flush fires hooks.
      if (hasChanges(fork)) await fork.flush();
      await hooksOf(fork).beforeCommit();
    },
    bindHooks: (fork: Manager, fire) => hooksOfFork.get(fork)?.bind(fire),
    isSuspended(fork: Manager) {
      const current = em.getContext(false);
      // The second case is a hook after another transaction, which the handler has begun on a fork of its own.
      return !fork.getTransactionContext() || (current !== fork && hasLeftTransaction(current));
    },
  };
}

/** MikroORM's last flush and the commit follow the app's callback, so their hooks must join by themselves. */
const WRITE_HOOK = /^(?:before|on|after)(?:Flush|Create|Update|Upsert|Delete)$|^beforeTransactionCommit$/;

function forkOfWriteHook([event, args]: readonly unknown[]): Manager | undefined {
  if (!WRITE_HOOK.test(event as string)) return undefined;
  const fork = at(args, 'em') as Manager | undefined;
  // The transaction of a job has rules of its own.
  if (!fork?.getTransactionContext() || fork === OwnTransaction.current()?.handle) return undefined;
  return hasLeftTransaction(fork) ? undefined : fork;
}

const hooksOfFork = new WeakMap<Manager, TransactionHooks>();

function hooksOf(fork: Manager): TransactionHooks {
  const hooks = hooksOfFork.get(fork);
  requireMember('MikroORM', 'the call of em.fork() in em.transactional()', hooks);
  return hooks as TransactionHooks;
}

/** `transactional` makes a further fork, and fires the first hooks on that fork before its callback can see the fork. */
function withHooksMoved(parent: Manager): Manager {
  parent.fork = (options) => {
    Reflect.deleteProperty(parent, 'fork');
    const fork = parent.fork(options);
    hooksOfFork.set(fork, new TransactionHooks(fork));
    return fork;
  };
  return parent;
}

function hasChanges(fork: Manager): boolean {
  const work = fork.getUnitOfWork();
  work.computeChangeSets();
  return work.getChangeSets().length + work.getCollectionUpdates().length + work.getExtraUpdates().size > 0;
}
