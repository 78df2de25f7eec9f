/** The cases of the released suites use the jobs, the queue and the nodes of a store through one object, as `JobStore` has them. */
import type { JobQueue } from '../../../store/job-queue.js';
import type { JobRecords } from '../../../store/job-records.js';
import type { JobStoreFeatures } from '../../../store/job-store.js';
import type { NodeRegistry } from '../../../store/node-registry.js';
import type { StoreConnection } from '../../../store/store.js';

export interface JobParts extends Omit<JobRecords, 'features'>, Omit<JobQueue, 'features'>, NodeRegistry {
  readonly features?: JobStoreFeatures;
  close(): Promise<void>;
}

/** The name decides which part is asked, because a part may have other members with the names of these. */
const OWNERS: Partial<Record<string | symbol, 'queue' | 'nodes'>> = {
  exchange: 'queue',
  reconcile: 'queue',
  recordLate: 'queue',
  insertClaimed: 'queue',
  probe: 'queue',
  foreign: 'queue',
  watchFailovers: 'queue',
  registerNode: 'nodes',
  returnNode: 'nodes',
  beat: 'nodes',
  nodes: 'nodes',
  setNodeState: 'nodes',
  removeNode: 'nodes',
  forgetFailureHandlers: 'nodes',
  openBucket: 'nodes',
  setBucketStatus: 'nodes',
  unservedLanes: 'nodes',
  starving: 'nodes',
  openFallback: 'nodes',
  fallbackNeeded: 'nodes',
  rescueOwn: 'nodes',
  rescueLost: 'nodes',
  rescueOrphans: 'nodes',
} satisfies Record<Exclude<keyof JobQueue, 'features'>, 'queue'> & Record<keyof NodeRegistry, 'nodes'>;

export function jobPartsOf(connection: StoreConnection): JobParts {
  const { jobs, queue } = connection;
  const own = { features: { ...jobs.features, ...queue.features }, close: () => connection.close() };
  return new Proxy(own as JobParts, {
    get(_, key): unknown {
      const part = Object.hasOwn(own, key) ? own : connection[OWNERS[key] ?? 'jobs'];
      const member: unknown = Reflect.get(part, key);
      return typeof member === 'function' ? member.bind(part) : member;
    },
  });
}
