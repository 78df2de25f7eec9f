/**
 * Says which part of a store has which member, for the code that presents `jobs`, `queue` and `nodes` as one `JobStore`.
 * Searching the parts for a name would be wrong, because a part may have an unrelated member with the same name.
 */
import type { JobStore } from './job-store.js';
import type { JobRecords } from './jobs/job-records.js';
import type { NodeRegistry } from './nodes/node-registry.js';
import type { JobQueue } from './queue/job-queue.js';

/** A name that two of the interfaces declare does not compile, because one object cannot have both members. */
type Owners = Record<Exclude<keyof JobQueue, 'features'>, 'queue'> &
  Record<keyof NodeRegistry, 'nodes'> &
  Record<Exclude<keyof JobRecords, keyof JobStore>, 'jobs'> &
  Partial<Record<keyof JobRecords, 'jobs'>>;

/** The members of `queue` and `nodes`, and those of `jobs` that `JobStore` does not declare. Other names belong to `jobs`. */
export const OWNERS: ReadonlyMap<PropertyKey, 'jobs' | 'queue' | 'nodes'> = new Map(
  Object.entries({
    restore: 'jobs',
    restoredIds: 'jobs',
    cancelWithin: 'jobs',
    holdersWithin: 'jobs',
    failedWorkflows: 'jobs',
    addTags: 'jobs',
    declareScopes: 'jobs',
    removeTenant: 'jobs',
    exchange: 'queue',
    reconcile: 'queue',
    recordLate: 'queue',
    insertClaimed: 'queue',
    probe: 'queue',
    foreign: 'queue',
    watchFailovers: 'queue',
    registerNode: 'nodes',
    returnNode: 'nodes',
    updateNode: 'nodes',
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
  } satisfies Owners),
);
