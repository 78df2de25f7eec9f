import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';
import { contractRunner } from '../../../lib/testing/contract/contract-runner.js';
import { describeRescue } from '../../../lib/testing/contract/job-store/rescue.js';
import { ContractBench } from '../../../lib/testing/contract/job-store/subject.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createStore } from '../../support/store.js';

let database: TestDatabase;
beforeAll(async () => {
  database = await createTestDatabase();
});
afterAll(() => database.drop());

/** Runs some of the rescue part's tests on a store that `spoil` has broken. Returns the names of those that fail. */
async function failing(
  names: readonly string[],
  spoil: (store: PostgresJobStore) => void,
): Promise<string[]> {
  const opened = async (): Promise<PostgresJobStore> => {
    const store = createStore(database.url);
    await store.open();
    spoil(store);
    return store;
  };
  const tests = new Map<string, () => Promise<void>>();
  let after: () => Promise<void> = () => Promise.resolve();
  const collector = {
    ...contractRunner(),
    it: (name: string, body: () => Promise<void>) => void tests.set(name, body),
    afterAll: (body: () => Promise<void>) => void (after = body),
  };
  const store = await opened();
  const application = new PoolSqlClient(clientConfigOf(database.url), 2);
  const subject = {
    store,
    transaction: application.transaction.bind(application),
    peer: opened,
    deleteBucket: () => Promise.resolve(),
    close: () => Promise.resolve(),
  };
  describeRescue(new ContractBench(collector, () => subject, { released: () => subject }));
  const failed: string[] = [];
  for (const name of names) await tests.get(name)!().catch(() => failed.push(name));
  await after();
  await application.close();
  await store.close();
  return failed;
}

describe('the rescue part of describeJobStoreContract', () => {
  const alone = 'rescueLost leaves a node and its jobs alone during the grace period';
  const charged =
    'rescueLost removes a node after the grace period, and counts one crash for each of its running jobs';
  const buried =
    'rescueLost dead-letters a job that exceeds maxCrashRedeliveries, and inserts the job of its failure handler';
  const returned = 'returnNode does not take a node id from another process that has registered it since';
  const all = [alone, charged, buried, returned];

  it('passes a correct store', async () => {
    expect(await failing(all, () => undefined)).toEqual([]);
  });

  it('fails a store that ignores the grace period', async () => {
    const failed = await failing(all, (store) => {
      const rescueLost = store.rescueLost.bind(store);
      store.rescueLost = (request, signal) => rescueLost({ ...request, graceMs: 0 }, signal);
    });
    expect(failed).toEqual([alone]);
  });

  it('fails a store that does not count crashes', async () => {
    const failed = await failing(all, (store) => {
      const rescueLost = store.rescueLost.bind(store);
      store.rescueLost = async (...given) => {
        const report = await rescueLost(...given);
        await database.query('update ratchet.job set crashes = 0');
        return report;
      };
    });
    expect(failed).toEqual([charged]);
  });

  it('fails a store that ignores maxCrashRedeliveries', async () => {
    const failed = await failing(all, (store) => {
      const rescueLost = store.rescueLost.bind(store);
      store.rescueLost = (request, signal) => rescueLost({ ...request, maxCrashRedeliveries: 3 }, signal);
    });
    expect(failed).toEqual([buried]);
  });

  it('fails a store whose returnNode takes a node id from another process', async () => {
    const failed = await failing(all, (store) => (store.returnNode = (node) => store.registerNode(node)));
    expect(failed).toEqual([returned]);
  });
});
