/**
 * The store that keeps jobs in the memory of one process.
 *
 * @packageDocumentation
 */
import type { Store } from '../../store/store.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { MemoryStore } from './memory-store.js';

const IN_PRODUCTION =
  'NODE_ENV is "production", and this app uses memoryStore(). Its jobs are lost when the process ends, and every replica runs its ' +
  'own schedules. To keep jobs, use the option connection or dataSource.';

/**
 * Creates a store that needs no database, for tests and development. Its jobs are lost when the process ends, and it has no
 * transactions. Apps that are given the same object share its jobs, like the nodes of a cluster.
 *
 * @example
 * RatchetModule.forRoot({ store: memoryStore() });
 */
export function memoryStore(): Store {
  const store = new MemoryStore();
  return {
    connect(context) {
      if (process.env['NODE_ENV'] === 'production') loggerOf('RatchetStore').warn(IN_PRODUCTION);
      return store.connect(context);
    },
  };
}
