/** Connects `fromCls` to `@nestjs-cls/transactional`. If the app's services cannot join a job's transaction, this file throws. */
import { ratchetError } from '../errors/catalogue.js';
import { requireMember } from '../errors/private-member.js';
import { showValue } from '../errors/wording.js';
import { OwnTransaction } from '../jobs/own-transaction.js';
import { at, hasMethods } from '../support/input/shapes.js';
import type { AppCls, Host, Store } from './app-cls.js';

const keysByHost = new WeakMap<Host, readonly symbol[]>();

/** Returns the hosts that the option `transactionHost` names. There are several if the app registers several copies of the plugin. */
export function findHosts(app: AppCls, option: Host | string | false | undefined): readonly Host[] {
  if (typeof option === 'object') return [option];
  if (option === false || (option === undefined && !app.hasPlugin)) return [];
  return (
    app.hostsOf(option) ??
    refuse(
      (option === undefined
        ? 'is required, because the app has no ClsPluginTransactional without a connectionName. '
        : `is ${showValue(option)}, but no ClsPluginTransactional is registered with that connectionName. `) +
        "Pass the connectionName of Ratchet's database, or false if the app does not use the plugin there.",
    )
  );
}

/** Returns the transaction of the calling code, or else the plain client. */
export function transactionOf(hosts: readonly Host[]): unknown {
  return (hosts.find((host) => host.isTransactionActive?.()) ?? hosts[0])?.tx;
}

/**
 * Makes `host.tx` the job's transaction in the current context, until the commit. Later work uses the plain client, as
 * it does after one of the plugin's own transactions. The plugin has no public method to set or clear its transaction.
 */
export function adoptTransaction(app: AppCls, store: Store, host: Host, transaction: unknown): void {
  const client = clientOf(transaction);
  if (typeof client === 'object' && client !== clientOf(host.tx))
    refuse(
      "uses another database client than the job's transaction. Give the plugin's adapter and the module option " +
        'dataSource or handlerTransactions the same client, or pass the right connectionName or TransactionHost.',
    );
  // The store holds a getter, so that code which has left the job's transaction finds no transaction there.
  for (const key of keysOf(app, host))
    Object.defineProperty(store, key, {
      configurable: true,
      enumerable: true,
      get: () => OwnTransaction.unlessLeft(transaction),
      set(value: unknown) {
        Object.defineProperty(store, key, { value, writable: true });
      },
    });
  requireMember('@nestjs-cls/transactional', 'TransactionHost.setTxInstance', host.tx === transaction);
  const own = OwnTransaction.current();
  if (!own) return;
  own.isAdopted = true;
  own.watchSuspension(() => isSuspended(app, host));
}

/** True if the plugin has cleared the transaction, as `Propagation.NotSupported` does. A fresh store lacks the key instead. */
export function isSuspended(app: AppCls, host: Host): boolean {
  return app.services.some((cls) => {
    const [key] = cls.isActive() ? keysOf(app, host) : [];
    const property = key && Object.getOwnPropertyDescriptor(cls.get(), key);
    return property?.writable === true && property.value === undefined;
  });
}

/** Returns the keys under which the plugin keeps its transaction in a store: one for `host.tx`, and one for its proxy. */
function keysOf(app: AppCls, host: Host): readonly symbol[] {
  if (!keysByHost.has(host)) {
    const store = {};
    app.runWith(store, () => host.setTxInstance?.(undefined));
    keysByHost.set(host, Object.getOwnPropertySymbols(store));
  }
  return keysByHost.get(host) ?? [];
}

/** Returns an object that a TypeORM, Kysely, Prisma, Drizzle or Knex client shares with its transactions. MongoDB rejects foreign sessions itself. */
function clientOf(handle: unknown): unknown {
  if (hasMethods(handle, 'getRepository')) return at(handle, 'dataSource') ?? at(handle, 'connection');
  if (hasMethods(handle, 'getExecutor'))
    return at((handle as { getExecutor(): unknown }).getExecutor(), 'adapter');
  return at(handle, '_engineConfig') ?? at(handle, 'dialect') ?? at(handle, 'client', 'config');
}

function refuse(problem: string): never {
  throw ratchetError('INVALID_OPTION', [{ option: 'transactionHost', problem }], undefined, 'fromCls');
}
