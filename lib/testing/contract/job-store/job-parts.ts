/**
 * Combines the `jobs`, `queue` and `nodes` parts of a `StoreConnection` into one object that is shaped like a
 * `JobStore`. This lets `describeStoreContract` run the same cases as `describeJobStoreContract`.
 */
import type { JobQueue } from '../../../store/queue/job-queue.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import type { JobStoreFeatures } from '../../../store/job-store.js';
import type { NodeRegistry } from '../../../store/nodes/node-registry.js';
import type { StoreConnection } from '../../../store/store.js';

export interface JobParts extends Omit<JobRecords, 'features'>, Omit<JobQueue, 'features'>, NodeRegistry {
  readonly features?: JobStoreFeatures;
  close(): Promise<void>;
}

/**
 * Maps a method name to the part that implements it. All other names belong to `jobs`. Searching the parts for the name
 * would be wrong, because a part may have an unrelated member with the same name.
 */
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
  activateFeatures: 'nodes',
  reservations: 'nodes',
  isInProcess: 'nodes',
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
