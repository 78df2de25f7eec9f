/**
 * Converts a `Store` to the public class `JobStore` and back, for store-providers.ts. An app can inject `JobStore`
 * whichever store it uses. An app that provides its own `JobStore` must keep working, but loses the features that
 * `JobStore` does not cover, such as limits.
 */
import { InvalidOptionError } from '../errors/boot-errors.js';
import { StoreCapabilityError } from '../errors/store-capability-error.js';
import { BucketStore } from '../store/buckets/bucket-store.js';
import { JobStore } from '../store/job-store.js';
import { LockStore } from '../store/locks/lock-store.js';
import { missingPart } from '../store/missing-part.js';
import { OWNERS } from '../store/part-owners.js';
import { ScheduleStore } from '../store/schedules/schedule-store.js';
import { StatisticsStore } from '../store/operations/statistics-store.js';
import type { StoreConnection, StoreContext } from '../store/store.js';
import { loadPostgresStore } from '../stores/postgres/lazy-store.js';
import type { PostgresConnection } from '../stores/postgres/postgres-store.js';

/** The `name` of a `StoreConnection` that was built from an app's custom `JobStore`. */
const ADAPTED = 'jobStore';

/**
 * The methods of `JobStore` that depend on SQL. A call to such a method rejects if the store does not implement the
 * method.
 */
const SQL_METHODS = ['enlist', 'reachedBy', 'stands', 'settleWithin', 'fateOf'];

const jobStores = new WeakMap<StoreConnection, JobStore>();

/** Returns the object that apps get when they inject `JobStore`. The same connection always gives the same object. */
export function jobStoreOf(connection: StoreConnection): JobStore {
  const { jobs, queue, nodes } = connection;
  const isOneObject = jobs instanceof JobStore && jobs === queue && jobs === nodes;
  const jobStore = jobStores.get(connection) ?? (isOneObject ? jobs : forwardTo(connection));
  jobStores.set(connection, jobStore);
  return jobStore;
}

function forwardTo(connection: StoreConnection): JobStore {
  const { name, jobs, queue } = connection;
  const own = {
    features: { ...jobs.features, ...queue.features },
    open: () => connection.open(),
    close: () => connection.close(),
    holderOf: async (id: string) => jobs.holderOf?.(id),
    // Only PostgreSQL's report has these lists, but `JobStore` promises them.
    retain: async (...given: Parameters<JobStore['retain']>) => ({
      partitionsDropped: [],
      droppedForSize: [],
      refused: [],
      ...(await jobs.retain(...given)),
    }),
    ensurePartitions: (days: number) => Promise.resolve(days),
  };
  return new Proxy(Object.assign(Object.create(JobStore.prototype) as JobStore, own), {
    get(target, key): unknown {
      const part = partWith(key, connection);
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

/** Returns the part that has the member `key`, if there is one. */
function partWith(key: PropertyKey, connection: StoreConnection): object | undefined {
  if (key in Object.prototype) return undefined;
  const owner = OWNERS.get(key);
  // A store's own additions, such as the SQL methods, can be in any part.
  if (!owner) return [connection.jobs, connection.queue, connection.nodes].find((part) => key in part);
  // A part can be a `Proxy` with only a `get` trap, whose members `in` does not find.
  const part = connection[owner];
  return key in part || Reflect.get(part, key) !== undefined ? part : undefined;
}

/**
 * Returns the store connection that Ratchet uses, based on what the app provides as `JobStore`. If the app has replaced
 * `JobStore`, the other parts of the original store, such as limits, are left out. They would operate on a different
 * set of jobs.
 *
 * @param connection - The original connection, or `null` if the options have a `jobStore` but no database.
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
    ...(siblingsOf(jobStore, context) ?? {
      ...partsOf(jobStore),
      ...workerSupportOf(jobStore, context.events.logger),
    }),
    transactions: new CallersTransactions(jobStore, context.events.logger, link, context.handlerTransactions),
    disconnect: async () => connection?.disconnect?.(),
  };
}

function partsOf(jobStore: JobStore): StoreConnection {
  const lacks = (option: string, problem: string) => () => new InvalidOptionError([{ option, problem }]);
  const needed = (option: string, advice: string) =>
    lacks(
      option,
      `is missing. The default ${option} works only with the PostgreSQL jobStore. ${advice} a ${option} too.`,
    );
  const noStatistics =
    'must be the PostgreSQL jobStore if you use RatchetStatistics. ' +
    'With a custom jobStore, use find() and count() of JobScheduler instead.';
  return {
    name: ADAPTED,
    jobs: jobStore,
    queue: jobStore,
    nodes: jobStore,
    locks: missingPart(LockStore, needed('lockStore', 'With a custom jobStore, pass')),
    buckets: missingPart(BucketStore, needed('bucketStore', 'To use RatchetBuckets, pass')),
    schedules: missingPart(ScheduleStore, needed('scheduleStore', 'To use recurring schedules, pass')),
    statistics: missingPart(StatisticsStore, lacks('jobStore', noStatistics)),
    testing: { prepare: () => jobStore.ensurePartitions(1) },
    open: () => jobStore.open(),
    close: () => jobStore.close(),
  };
}

/**
 * True if jobs with limits may be enqueued. With a custom `JobStore`, that depends on its `features.limits`. This node
 * cannot enforce the limits then, but other nodes may be able to run those jobs.
 */
export function acceptsLimits({ name, limits, jobs }: StoreConnection): boolean {
  return name === ADAPTED ? jobs.features?.limits === true : limits !== undefined;
}
