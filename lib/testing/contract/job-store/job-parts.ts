/** The cases of the released suites use the jobs, the queue and the nodes of a store through one object, as `JobStore` has them. */
import { type JobQueue } from '../../../store/job-queue.js';
import { type JobRecords } from '../../../store/job-records.js';
import { type JobStoreFeatures } from '../../../store/job-store.js';
import { type NodeRegistry } from '../../../store/node-registry.js';
import { type StoreConnection } from '../../../store/store.js';

export interface JobParts extends Omit<JobRecords, 'features'>, Omit<JobQueue, 'features'>, NodeRegistry {
  readonly features?: JobStoreFeatures;
  close(): Promise<void>;
}

export function jobPartsOf(connection: StoreConnection): JobParts {
  const { jobs, queue, nodes } = connection;
  const own = { features: { ...jobs.features, ...queue.features }, close: () => connection.close() };
  return new Proxy(own as JobParts, {
    get(_, key): unknown {
      const part = [own, jobs, queue, nodes].find((candidate) => key in candidate);
      const member: unknown = part && Reflect.get(part, key);
      return typeof member === 'function' ? member.bind(part) : member;
    },
  });
}
