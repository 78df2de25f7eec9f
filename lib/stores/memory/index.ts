/**
 * The entry point `nestjs-ratchet/memory`. It exports `memoryStore`, a store that keeps jobs in the memory of one
 * process.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/memory
 */
import type { Store } from '../../store/store.js';
import { MemoryStore } from './memory-store.js';
import { isProduction } from '../../support/input/environment.js';

/**
 * Creates a store that keeps jobs in memory and needs no database, for tests and development. All jobs are lost when
 * the process ends, and transactions are not supported. If `NODE_ENV` is `production`, the app logs a warning at boot.
 *
 * Apps that receive the same store object and use the same `schema` share their jobs, like the nodes of a cluster.
 *
 * Each call creates an empty store. Only a dashboard inside your app can reach it. Ended jobs stay in memory, so shorten
 * `retention.history` for an app that runs for days.
 *
 * @example
 * RatchetModule.forRoot({ store: memoryStore() });
 */
export function memoryStore(): Store {
  const store = new MemoryStore();
  return {
    connect(context) {
      if (isProduction()) context.events.logger.named('RatchetStore').warn('MEMORY_STORE_IN_PRODUCTION');
      return store.connect(context);
    },
  };
}
