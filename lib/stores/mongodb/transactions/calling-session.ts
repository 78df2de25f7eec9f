/**
 * Finds the session of the calling code when nobody has passed it to Ratchet. `MongoTransactions` calls this file.
 * An enqueue only joins a session that Mongoose's own queries would join. A step must know about every transaction
 * around it, because it would otherwise count as done after a rollback of its writes.
 */
import type { AsyncLocalStorage } from 'node:async_hooks';
import type { ClientSession, MongoClient } from 'mongodb';
import { jobStorage, loggerOfJob } from '../../../jobs/current-job.js';
import type { JobContext } from '../../../jobs/definition/job-context.js';
import { OwnTransaction } from '../../../jobs/own-transaction.js';
import { requireMember } from '../../../errors/private-member.js';
import type { TransactionContext } from '../../../store/transactions/transactions.js';
import { at, hasMethods } from '../../../support/input/shapes.js';
import { neverThrowing } from '../../../support/logging/line-logger.js';

type SessionStorage = AsyncLocalStorage<{ readonly session: unknown } | undefined>;

/** The name of Mongoose's public setting, and of the private member that holds the storage. */
const STORAGE = 'transactionAsyncLocalStorage';

const watchedClients = new WeakSet<MongoClient>();
/** The keys are values of `jobStorage`. Each callback of `withTransaction` runs with a value of its own. */
const sessionsByScope = new WeakMap<object, Set<ClientSession>>();

/** Follows Mongoose's setting `transactionAsyncLocalStorage`, which the app may turn on at any time. */
export function mongooseContextOf(client: unknown): TransactionContext | undefined {
  if (!hasMethods(client, 'getClient')) return undefined;
  const storage = (): SessionStorage | undefined => {
    const found = at(client, 'base', STORAGE);
    if (found || isStorageOn(at(client, 'base')))
      requireMember('Mongoose', `mongoose.${STORAGE}`, hasMethods(found, 'getStore', 'run'));
    return found as SessionStorage | undefined;
  };
  return {
    current: () => storage()?.getStore()?.session,
    run: (session, work) => {
      const current = storage();
      const store = {
        get session() {
          return OwnTransaction.unlessLeft(session);
        },
      };
      return current ? current.run(store, work) : work();
    },
  };
}

function isStorageOn(mongoose: unknown): boolean {
  try {
    return Boolean((mongoose as { get(setting: string): unknown } | undefined)?.get(STORAGE));
  } catch {
    // An older Mongoose throws for a setting that it does not have.
    return false;
  }
}

/** Notes each session that a handler starts outside its steps. The driver has no event for that. */
export function watchSessions(client: MongoClient): void {
  if (watchedClients.has(client)) return;
  watchedClients.add(client);
  const startSession = client.startSession.bind(client);
  client.startSession = (options) => {
    const session = startSession(options);
    const scope = session.explicit ? jobStorage.getStore() : undefined;
    if (scope && scope.step === undefined) watchSession(session, scope);
    const outer = scope && (at(scope.step, 'transaction') ?? at(scope.job, 'transaction'));
    if (scope && outer) warnOfSecondTransaction(session, outer, scope.job);
    return session;
  };
}

/** Returns the session of the transaction that the calling handler has open, if any. */
export function sessionOfHandler(): ClientSession | undefined {
  const scope = jobStorage.getStore();
  return [...((scope && sessionsByScope.get(scope)) ?? [])].findLast((session) => session.inTransaction());
}

function warnOfSecondTransaction(session: ClientSession, outer: unknown, job: JobContext): void {
  const startTransaction = session.startTransaction.bind(session);
  const warn = neverThrowing(() => {
    // Reading `client` throws once the outer transaction has ended, as in `ctx.defer`. A new transaction is correct then.
    if (at(outer, 'client') === at(session, 'client'))
      loggerOfJob(job).named('RatchetStore').warn('SECOND_TRANSACTION', { jobName: job.name });
  });
  session.startTransaction = (options) => {
    startTransaction(options);
    warn();
  };
}

function watchSession(session: ClientSession, scope: object): void {
  // Nothing shows which code belongs to a transaction of `startTransaction`, so it counts for the whole handler.
  const sessions = sessionsByScope.get(scope) ?? new Set();
  sessionsByScope.set(scope, sessions.add(session));
  session.once('ended', () => sessions.delete(session));
  const withTransaction = session.withTransaction.bind(session);
  session.withTransaction = async (work, options) => {
    const outer = jobStorage.getStore();
    if (!outer) return await withTransaction(work, options);
    const inner = { ...outer };
    sessionsByScope.set(inner, new Set([session]));
    sessions.delete(session);
    try {
      return await jobStorage.run(inner, () => withTransaction(work, options));
    } finally {
      if (!session.hasEnded) sessions.add(session);
    }
  };
}
