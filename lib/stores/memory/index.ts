/**
 * The store that keeps jobs in the memory of one process.
 *
 * @packageDocumentation
 */
import { type Store } from '../../store/store.js';
import { MemoryStore } from './memory-store.js';

/**
 * Creates a store that needs no database, for tests and development. Its jobs are lost when the process ends, and it has no
 * transactions. Apps that are given the same object share its jobs, like the nodes of a cluster.
 *
 * @example
 * RatchetModule.forRoot({ store: memoryStore() });
 */
export function memoryStore(): Store {
  return new MemoryStore();
}
