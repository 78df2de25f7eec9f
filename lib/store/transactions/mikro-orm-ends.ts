/**
 * Tells both stores whether the calling code has left the transaction of a MikroORM EntityManager. MikroORM keeps an ended
 * transaction in the manager, where the module option `transaction` still finds it. The hooks after a commit, and the hooks of a rollback,
 * must be able to enqueue. Other work that outlives a rollback must stay rejected, because its rows are gone.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { MikroOrmHandle } from '../../jobs/definition/transaction-types.js';
import { at, hasMethods } from '../../support/input/shapes.js';

export interface EventManager {
  dispatchEvent(event: string, ...rest: unknown[]): unknown;
}

/** A transaction of Knex in MikroORM 6, a transaction of Kysely in MikroORM 7, or a session of MongoDB. */
interface DriverTransaction {
  readonly savepointName?: string;
  isCompleted?(): boolean;
  readonly isCommitted?: boolean;
  readonly isRolledBack?: boolean;
  inTransaction?(): boolean;
}

const watchedPrototypes = new WeakSet();
/** The transactions that have begun to end, and have not reported a commit. */
const uncommitted = new WeakSet();
/** Holds the transaction whose hooks before or after the rollback have started the calling code. */
const rollbackHooks = new AsyncLocalStorage<object>();

/** True if the manager's transaction has committed, or if the calling code is a hook of its rollback. */
export function hasLeftTransaction(em: MikroOrmHandle): boolean {
  watchEnds(em);
  const transaction = em.getTransactionContext() as DriverTransaction | undefined;
  // The hooks of a savepoint run inside the transaction around it.
  if (!transaction || transaction.savepointName !== undefined) return false;
  // A job that joined in `beforeTransactionRollback` would be lost, and a failed flush has aborted the transaction.
  return rollbackHooks.getStore() === transaction || (hasEnded(transaction) && !uncommitted.has(transaction));
}

function hasEnded(transaction: DriverTransaction): boolean {
  if (transaction.inTransaction) return !transaction.inTransaction();
  return (
    transaction.isCompleted?.() ?? (transaction.isCommitted === true || transaction.isRolledBack === true)
  );
}

/** Wraps the class of the event manager, because each transaction gets a new manager, and a subscriber cannot enclose the other subscribers. */
export function watchEnds(em: MikroOrmHandle): void {
  if (!hasMethods(em, 'getEventManager')) return;
  const events = (em as unknown as { getEventManager(): object }).getEventManager();
  const prototype = Object.getPrototypeOf(events) as EventManager;
  if (watchedPrototypes.has(prototype) || !hasMethods(prototype, 'dispatchEvent')) return;
  watchedPrototypes.add(prototype);
  // oxlint-disable-next-line typescript/unbound-method -- the wrapper passes its own `this`
  const { dispatchEvent } = prototype;
  prototype.dispatchEvent = function (event, ...rest) {
    const transaction = at(rest[0], 'transaction');
    if (typeof transaction === 'function' || (typeof transaction === 'object' && transaction !== null)) {
      if (event === 'beforeTransactionCommit' || event === 'beforeTransactionRollback')
        uncommitted.add(transaction);
      if (event === 'afterTransactionCommit') uncommitted.delete(transaction);
      if (event.endsWith('TransactionRollback'))
        return rollbackHooks.run(transaction, () => dispatchEvent.call(this, event, ...rest));
    }
    return dispatchEvent.call(this, event, ...rest);
  };
}
