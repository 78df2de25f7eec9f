/**
 * Lists the optional parts and methods of a store. The caller of `describeStoreContract` declares which of them its
 * store lacks, and one test compares that declaration with the actual store.
 */
import type { StoreConnection } from '../../../store/store.js';

/** The test setup (`StoreSubject`), reduced to the one optional method that a caller can declare as missing. */
interface Subject {
  readonly deleteBucket?: unknown;
}

type Check = (connection: StoreConnection, subject: Subject) => unknown;

const CHECKS = {
  transactions: (store) => store.transactions,
  handlerTransactions: (store) => store.transactions?.forHandlers,
  setUpError: (store) => store.transactions?.setUpError !== undefined,
  faultIn: (store) => store.transactions?.faultIn !== undefined,
  migrations: (store) => store.migrations,
  heartbeatThread: (store) => store.heartbeatThread !== undefined,
  upkeep: (store) => store.upkeep !== undefined,
  countConnections: (store) => store.countConnections !== undefined,
  load: (store) => store.load !== undefined,
  watchRequests: (store) => store.watchRequests !== undefined,
  holderOf: ({ jobs }) => jobs.holderOf !== undefined,
  admissionCheck: ({ queue }) => queue.features?.admissionCheck,
  probe: ({ queue }) => queue.probe !== undefined,
  watchFailovers: ({ queue }) => queue.watchFailovers !== undefined,
  'testing.prepare': ({ testing }) => testing.prepare !== undefined,
  deleteBucket: (_, subject) => subject.deleteBucket !== undefined,
} satisfies Record<string, Check>;

/**
 * An optional part, method or feature of a store, or an optional method of a `StoreSubject`.
 *
 * @experimental
 */
export type StoreCapability = keyof typeof CHECKS;

/** Returns the capabilities that the store or its test setup (`subject`) lacks, sorted by name. */
export function lackedBy(...facts: Parameters<Check>): StoreCapability[] {
  const checks: Record<StoreCapability, Check> = CHECKS;
  return (Object.keys(checks) as StoreCapability[]).filter((name) => !checks[name](...facts)).sort();
}
