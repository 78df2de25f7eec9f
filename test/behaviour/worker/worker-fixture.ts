/** Nodes without Nest, on the store of a spec file. */
import { beforeEach } from '@jest/globals';
import { type BucketRef } from '../../../lib/store/nodes/membership.js';
import { type Store, type StoreConnection } from '../../../lib/store/store.js';
import { standaloneContext } from '../../../lib/store/standalone-context.js';
import {
  captureLogs,
  createEngineNode,
  type EngineNode,
  type EngineNodeOptions,
} from '../../support/engine-node.js';
import { faultyStore, type FaultyStore } from '../../support/faulty-store.js';
import { type Network } from '../../support/stores/store-entry.js';
import { StoreFixture } from './store-fixture.js';

/** Its parts of the store have no faults. A spec may replace their methods, and the engine then calls the replacement. */
export interface Node extends EngineNode, Pick<StoreConnection, 'jobs' | 'queue' | 'nodes'> {
  readonly faults: FaultyStore;
  /** The buckets that the node has opened, oldest first. */
  readonly opened: readonly BucketRef[];
  /** Closes the runtime and the connection. The fixture does that after each test. */
  close(): Promise<void>;
}

export class WorkerFixture extends StoreFixture {
  readonly logs = captureLogs();

  constructor() {
    super();
    beforeEach(() => void (this.logs.length = 0));
  }

  async node(options: EngineNodeOptions, store: Store = this.testStore.store): Promise<Node> {
    const connection = await store.connect(standaloneContext());
    await connection.open();
    const { jobs, queue, nodes } = connection;
    const faults = faultyStore(connection);
    const engine = createEngineNode(faults.store, options);
    const opened: BucketRef[] = [];
    const openBucket = nodes.openBucket.bind(nodes);
    nodes.openBucket = async (...given) => {
      const bucket = await openBucket(...given);
      opened.push(bucket);
      return bucket;
    };
    let closing: Promise<void> | undefined;
    const close = async (): Promise<void> => {
      await engine.runtime.close();
      await connection.close();
      await connection.disconnect?.();
    };
    const node = { ...engine, connection, jobs, queue, nodes, faults, opened };
    this.afterTest(() => (closing ??= close()));
    return { ...node, close: () => (closing ??= close()) };
  }

  /** Creates a node whose database can go away. Where the store has no network of its own, the node's calls fail or hang instead. */
  async nodeBehindNetwork(options: EngineNodeOptions): Promise<{ node: Node; network: Network }> {
    const real = await this.testStore.createNetwork?.();
    const node = await this.node(options, real?.store);
    const network = real ?? simulateNetwork(node.faults);
    this.afterTest(() => node.close().finally(() => network.close()));
    return { node, network };
  }
}

function simulateNetwork(faults: FaultyStore): Network {
  let restore = (): void => undefined;
  return {
    refuse: () => void (restore = faults.failAll('unavailable')),
    swallow: () => void (restore = faults.hangAll()),
    restore: () => restore(),
    close: () => Promise.resolve(restore()),
  };
}
