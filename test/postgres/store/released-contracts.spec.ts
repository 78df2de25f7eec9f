/** A store that passed the released contract suites must still pass them, so new cases belong to `describeStoreContract` alone. */
import { expect, it } from '@jest/globals';
import { JobStore } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import {
  describeBucketStoreContract,
  describeCoordinatorContract,
  describeJobStoreContract,
  describeLockStoreContract,
  describeScheduleStoreContract,
  describeStoreContract,
  type JobStoreSubject,
} from 'nestjs-ratchet/testing';
import { jobStoreOf } from '../../../lib/nest/job-store-adapter.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';
import { createStore } from '../../support/store.js';
import { createTestStore } from '../../support/test-store.js';
import { IS_THOROUGH } from '../../support/thorough.js';
import { collectCases, registerOnly } from '../../unit/store/collect-cases.js';
import { MEMORY_LACKS } from '../../unit/store/memory-lacks.js';

/** The abstract methods of `JobStore` at commit 7e8f8ed. This list must not grow. */
const RELEASED_METHODS =
  `open close registerNode returnNode beat nodes setNodeState removeNode openBucket starving openFallback
  fallbackNeeded setBucketStatus rescueOwn rescueLost rescueOrphans insert enlist reachedBy exchange probe foreign reconcile recordLate get
  executions cancel redrive holderOf find count countControllable control ended stands settleWithin fateOf unservedLanes
  forgetFailureHandlers ensurePartitions retain now travel`.split(/\s+/);

/** Returns a subclass of `JobStore` that has only those methods and no features. It rejects requests that need a feature. */
function delegateTo(real: JobStore): JobStore {
  const store = Object.create(JobStore.prototype) as JobStore;
  for (const name of RELEASED_METHODS)
    Reflect.set(store, name, (Reflect.get(real, name) as (() => unknown) | undefined)?.bind(real));
  store.exchange = (request) =>
    request.wantAhead || request.check || 'ahead' in request
      ? Promise.reject(new Error('This store claims nothing ahead.'))
      : real.exchange(request);
  return store;
}

async function openOnPostgres(url: string): Promise<JobStore> {
  const store = delegateTo(createStore(url));
  await store.open();
  return store;
}

async function subjectOnPostgres(): Promise<JobStoreSubject> {
  const database = await createMigratedDatabase();
  const store = await openOnPostgres(database.url);
  const app = new PoolSqlClient(clientConfigOf(database.url), 2);
  return {
    store,
    transaction: (work) => app.transaction(work),
    deleteBucket: async (id) => {
      await database.query('delete from ratchet.bucket where id = $1', [id]);
    },
    peer: () => openOnPostgres(database.url),
    async close() {
      await app.close();
      await store.close();
      await database.drop();
    },
  };
}

async function openInMemory(store: ReturnType<typeof memoryStore>) {
  const connection = await store.connect(standaloneContext());
  await connection.open();
  return { jobs: delegateTo(jobStoreOf(connection)), close: () => connection.close() };
}

async function subjectInMemory(): Promise<JobStoreSubject> {
  const store = memoryStore();
  const { jobs, close } = await openInMemory(store);
  const lacking = () => Promise.reject(new Error('This case needs PostgreSQL.'));
  const peer = async () => (await openInMemory(store)).jobs;
  return { store: jobs, peer, transaction: lacking, deleteBucket: lacking, close };
}

const unused = () => Promise.reject(new Error('No case is run.'));
const sharedCases = collectCases(() => describeStoreContract('', unused, { lacks: MEMORY_LACKS }));

/**
 * `postgres-contract.spec.ts` already runs the cases that `describeStoreContract` shares. Here they only have to pass without
 * the newer methods, which the memory store shows too. The cases of the group "upkeep" assert more under the released suite.
 * Two cases with one title can still differ in their bodies, so a thorough run has every case on PostgreSQL.
 */
const needsPostgres = (title: string): boolean =>
  IS_THOROUGH || !sharedCases.has(`jobs, queue and nodes > ${title}`) || title.startsWith('upkeep > ');

registerOnly(needsPostgres, () =>
  describeJobStoreContract('A JobStore of the release on PostgreSQL', subjectOnPostgres),
);
if (!IS_THOROUGH) {
  registerOnly(
    (title) => !needsPostgres(title),
    () => describeJobStoreContract('A JobStore of the release in memory', subjectInMemory),
  );
}

/** The other suites need no SQL, and `postgres-contract.spec.ts` has their cases. Only a thorough run repeats them on PostgreSQL. */
async function openForOtherSuites() {
  const testStore = await createTestStore(IS_THOROUGH ? 'postgres' : 'memory');
  const connection = await testStore.open();
  return { connection, jobs: delegateTo(jobStoreOf(connection)), close: () => testStore.drop() };
}

describeBucketStoreContract('A BucketStore beside a JobStore of the release', async () => {
  const { connection, jobs, close } = await openForOtherSuites();
  return { buckets: connection.buckets!, jobs, close };
});

describeScheduleStoreContract('A ScheduleStore beside a JobStore of the release', async () => {
  const { connection, jobs, close } = await openForOtherSuites();
  return { schedules: connection.schedules!, jobs, close };
});

describeLockStoreContract('A LockStore without fenced leases', async () => {
  const {
    connection: { locks },
    jobs,
    close,
  } = await openForOtherSuites();
  let passedMs = 0;
  return {
    locks: {
      tryLock: locks.tryLock.bind(locks),
      renew: locks.renew.bind(locks),
      release: locks.release.bind(locks),
    },
    pass: (ms) => jobs.travel((passedMs += ms)),
    close,
  };
});

it('the released contract suites have as many cases as they had at their release', () => {
  const count = (register: () => void): number => collectCases(register).size;
  expect({
    jobs: count(() => describeJobStoreContract('', unused)),
    buckets: count(() => describeBucketStoreContract('', unused)),
    schedules: count(() => describeScheduleStoreContract('', unused)),
    locks: count(() => describeLockStoreContract('', unused)),
    coordinator: count(() => describeCoordinatorContract('', unused, { canBeCut: true })),
  }).toEqual({ jobs: 99, buckets: 18, schedules: 48, locks: 8, coordinator: 15 });
});
