/**
 * Runs the cases of `describeLockStoreContract` and `describeCoordinatorContract` on a store's own locks and coordinator.
 * These two parts have suites of their own, because an app can replace them without replacing the store.
 */
import { uuidv7 } from 'uuidv7';
import { describeCoordinatorLifeCycle, describeMessages } from '../coordinator-contract.js';
import { CoordinatorBench } from '../coordinator/subject.js';
import { describeLockCases } from '../lock-store-contract.js';
import type { StoreSuite } from './subject.js';

export function describeLocks(suite: StoreSuite): void {
  let passedMs = 0;
  describeLockCases(suite.runner, () => ({
    locks: suite.current.connection.locks,
    pass: (ms) => {
      suite.current.opened.defer(() => void (passedMs = 0));
      suite.current.connection.jobs.travel((passedMs += ms));
    },
  }));
}

export function describeCoordinator(suite: StoreSuite): void {
  const { runner } = suite;
  const create = async () => {
    const { opened } = suite.current;
    const nodeId = uuidv7();
    const connection = await opened.connect({ nodeId });
    // Register the node, because a store is allowed to skip sending messages while no other node is registered.
    await connection.nodes.registerNode({
      id: nodeId,
      host: 'contract',
      pid: 1,
      version: '1',
      lanes: [],
      handlers: [],
    });
    const coordinator = connection.coordinator();
    opened.defer(() => coordinator.close());
    return coordinator;
  };
  const bench = new CoordinatorBench(runner, true, () => Promise.resolve({ create, close: () => undefined }));
  runner.beforeAll(() => bench.open());
  runner.describe('life cycle', () => describeCoordinatorLifeCycle(bench));
  runner.describe('messages', () => describeMessages(bench));
}
