/**
 * Combines the `jobs`, `queue` and `nodes` parts of a `StoreConnection` into one object that is shaped like a
 * `JobStore`. This lets `describeStoreContract` run the same cases as `describeJobStoreContract`.
 */
import type { JobQueue } from '../../../store/queue/job-queue.js';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import type { JobStoreFeatures } from '../../../store/job-store.js';
import { OWNERS } from '../../../store/part-owners.js';
import type { NodeRegistry } from '../../../store/nodes/node-registry.js';
import type { StoreConnection } from '../../../store/store.js';

export interface JobParts extends Omit<JobRecords, 'features'>, Omit<JobQueue, 'features'>, NodeRegistry {
  readonly features?: JobStoreFeatures;
  close(): Promise<void>;
}

export function jobPartsOf(connection: StoreConnection): JobParts {
  const { jobs, queue } = connection;
  const own = { features: { ...jobs.features, ...queue.features }, close: () => connection.close() };
  return new Proxy(own as JobParts, {
    get(_, key): unknown {
      const part = Object.hasOwn(own, key) ? own : connection[OWNERS.get(key) ?? 'jobs'];
      const member: unknown = Reflect.get(part, key);
      return typeof member === 'function' ? member.bind(part) : member;
    },
  });
}
