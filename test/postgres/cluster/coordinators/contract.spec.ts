// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { NoCoordinator } from '../../../../lib/store/nodes/cluster-coordinator.js';
import { describeCoordinatorContract } from '../../../../lib/testing/contract/coordinator-contract.js';
import { MemoryCoordinator, MemoryHub } from '../../../unit/cluster/coordinators/memory-coordinator.js';
import { PostgresFixture } from './postgres-fixture.js';

describeCoordinatorContract(
  'PostgresCoordinator',
  async () => {
    const fixture = await PostgresFixture.create();
    return {
      create: () => fixture.make().coordinator,
      cutTransport: () => fixture.network.refuse(),
      restoreTransport: () => fixture.network.restore(),
      close: () => fixture.close(),
    };
  },
  { canBeCut: true },
);

describeCoordinatorContract('BroadcastCoordinator', () => {
  const hub = new MemoryHub();
  return { create: () => new MemoryCoordinator(hub), close: () => undefined };
});

describeCoordinatorContract(
  'NoCoordinator',
  () => ({ create: () => new NoCoordinator(), close: () => undefined }),
  { carries: false },
);
