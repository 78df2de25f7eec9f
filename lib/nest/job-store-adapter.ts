/**
 * The adapter between a `Store` and the released port `JobStore`, in both directions. An app can inject `JobStore` whichever store it
 * has. An app that replaces `JobStore` keeps working, without the features that the released ports cannot supply.
 */
import { InvalidOptionError } from '../errors/boot-errors.js';
import { StoreCapabilityError } from '../errors/store-capability-error.js';
import { BucketStore } from '../store/bucket-store.js';
import { JobStore } from '../store/job-store.js';
import { LockStore } from '../store/lock-store.js';
import { missingPart } from '../store/missing-part.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { StatisticsStore } from '../store/statistics-store.js';
import type { StoreConnection, StoreContext } from '../store/store.js';
import { loadPostgresStore } from '../stores/postgres/lazy-store.js';
import type { PostgresConnection } from '../stores/postgres/postgres-store.js';

/** The name of a connection that was made of an app's own `JobStore`. */
const ADAPTED = 'jobStore';

/** These methods of `JobStore` are about SQL, so other stores do not have them. */
const SQL_METHODS = ['enlist', 'reachedBy', 'stands', 'settleWithin', 'fateOf'];

const jobStores = new WeakMap<StoreConnection, JobStore>();

/** Returns the value of the token `JobStore` for a store. */
export function jobStoreOf(connection: StoreConnection): JobStore {
  const { jobs, queue, nodes } = connection;
  const isOneObject = jobs instanceof JobStore && jobs === queue && jobs === nodes;
  const jobStore = jobStores.get(connection) ?? (isOneObject ? jobs : forwardTo(connection));
  jobStores.set(connection, jobStore);
  return jobStore;
}

function forwardTo(connection: StoreConnection): JobStore {
  const { name, jobs, queue, nodes } = connection;
  const own = {
    features: { ...jobs.features, ...queue.features },
    open: () => connection.open(),
    close: () => connection.close(),
    holderOf: async (id: string) => jobs.holderOf?.(id),
    ensurePartitions: (days: number) => Promise.resolve(days),
  };
  return new Proxy(Object.assign(Object.create(JobStore.prototype) as JobStore, own), {
    get(target, key): unknown {
      const part = key in Object.prototype ? undefined : [jobs, queue, nodes].find((one) => key in one);
      if (part && !Object.hasOwn(target, key)) {
        const member: unknown = Reflect.get(part, key);
        return typeof member === 'function' ? member.bind(part) : member;
      }
      if (typeof key === 'string' && SQL_METHODS.includes(key))
        return () => Promise.reject(new StoreCapabilityError(name, `JobStore.${key}`, 'SQL tables'));
      return Reflect.get(target, key);
    },
  });
}

/**
 * Returns the connection that the engine runs on, given the value of the token `JobStore`. Where an app has replaced that value, the
 * other parts of the store are left out, because they would work on other jobs.
 *
 * @param connection - is `null` when the options name a `jobStore` and no database.
 */
export async function withJobStore(
  connection: StoreConnection | null,
  jobStore: JobStore,
  context: StoreContext,
): Promise<StoreConnection> {
  if (connection && jobStores.get(connection) === jobStore) return connection;
  const { CallersTransactions, siblingsOf, workerSupportOf } = await loadPostgresStore();
  const link = (connection as Partial<PostgresConnection> | null)?.link;
  return {
    load: () => ({ pooled: false, pool: link?.client.load?.() }),
    ...(siblingsOf(jobStore, context) ?? { ...partsOf(jobStore), ...workerSupportOf(jobStore) }),
    transactions: new CallersTransactions(jobStore, link, context.handlerTransactions),
    disconnect: async () => connection?.disconnect?.(),
  };
}

function partsOf(jobStore: JobStore): StoreConnection {
  const lacks = (option: string, problem: string) => () => new InvalidOptionError([{ option, problem }]);
  const needed = (option: string, advice: string) =>
    lacks(option, `is not given, and the one for PostgreSQL needs its jobStore; ${advice} a ${option} too`);
  const noStatistics =
    'is not the one for PostgreSQL, which RatchetStatistics needs; use find() and count() of JobScheduler';
  return {
    name: ADAPTED,
    jobs: jobStore,
    queue: jobStore,
    nodes: jobStore,
    locks: missingPart(LockStore, needed('lockStore', 'give')),
    buckets: missingPart(BucketStore, needed('bucketStore', 'RatchetBuckets needs')),
    schedules: missingPart(ScheduleStore, needed('scheduleStore', 'recurring schedules need')),
    statistics: missingPart(StatisticsStore, lacks('jobStore', noStatistics)),
    testing: { prepare: () => jobStore.ensurePartitions(1) },
    open: () => jobStore.open(),
    close: () => jobStore.close(),
  };
}

/** A `JobStore` says in its features whether it keeps jobs with limits. Other nodes may run them. */
export function acceptsLimits({ name, limits, jobs }: StoreConnection): boolean {
  return name === ADAPTED ? jobs.features?.limits === true : limits !== undefined;
}
