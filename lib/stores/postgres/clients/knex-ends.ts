/**
 * Tells how a transaction or savepoint of Knex has ended, for `knex.ts`. Knex itself only says whether it has ended.
 * Work that outlives a commit may go on. Work that outlives a rollback must stay rejected, because its rows are gone.
 */
import { inspect } from 'node:util';
import { at, hasMethods } from '../../../support/input/shapes.js';

export interface KnexTransaction {
  readonly isTransaction?: boolean | undefined;
  readonly client: object;
  readonly isCompleted: () => boolean;
  /** Only a savepoint has a parent. */
  readonly parentTransaction?: KnexTransaction;
  /** Rejects after a rollback with an error, and after a failed commit. */
  readonly executionPromise?: unknown;
}

interface Dialect {
  _query(this: object, ...given: unknown[]): unknown;
}

/** Matches the statements of `trx.rollback()`. Knex names its own savepoints `trx1`, `trx2` and so on. */
const ROLLBACK = /^ROLLBACK(?: TO SAVEPOINT trx\d+)?$/;
const watchedDialects = new WeakSet();
/** Each transaction and each savepoint has a client of its own. */
const rolledBackClients = new WeakSet();

/** Implements `Client.continuationOf`. */
export function continuationOf(trx: KnexTransaction): unknown {
  watchRollbacks(trx);
  if (!trx.isTransaction || !trx.isCompleted() || rolledBackClients.has(trx.client)) return trx;
  const state = stateOf(trx.executionPromise);
  if (trx.parentTransaction) return state === 'rejected' ? trx : continuationOf(trx.parentTransaction);
  return state === 'fulfilled' ? undefined : trx;
}

/** After `rollback()` without an error, the promise of a transaction is fulfilled, so only the statement shows the rollback. */
export function watchRollbacks({ client }: Pick<KnexTransaction, 'client'>): void {
  const dialect = Object.getPrototypeOf(client) as Dialect;
  if (watchedDialects.has(dialect) || !hasMethods(dialect, '_query')) return;
  watchedDialects.add(dialect);
  // oxlint-disable-next-line typescript/unbound-method -- the wrapper passes its own `this`
  const { _query: send } = dialect;
  dialect._query = function (...given) {
    const sql = at(given[1], 'sql');
    if (typeof sql === 'string' && ROLLBACK.test(sql)) rolledBackClients.add(this);
    return send.apply(this, given);
  };
}

/** A call must choose its transaction in the same tick, and only `inspect` shows the state of a promise without waiting. */
function stateOf(promise: unknown): string {
  const shown = /^Promise[^{]*\{\s*(?:<(pending|rejected)>)?/.exec(
    inspect(promise, { depth: 0, colors: false }),
  );
  return shown ? (shown[1] ?? 'fulfilled') : 'unknown';
}
