/**
 * Lists the optional parts and methods of a store. The caller of `describeStoreContract` declares which of them its
 * store lacks, and one test compares that declaration with the actual store.
 */
import type { StoreConnection } from '../../../store/store.js';

/** The test setup (`StoreSubject`), reduced to the one optional method that a caller can declare as missing. */
interface Subject {
  readonly deleteBucket?: unknown;
}

type Check = (connection: StoreConnection, subject: Subject, declared: readonly string[]) => unknown;

/** A store that lacks a whole part does not have to list these methods of that part. */
const inPart = <Part>(part: Part | undefined, method: keyof Part): boolean =>
  !part || part[method] !== undefined;

const CHECKS = {
  buckets: (store) => store.buckets,
  schedules: (store) => store.schedules,
  limits: (store) => store.limits,
  steps: (store) => store.steps,
  statistics: (store) => store.statistics,
  tallies: (store) => store.tallies,
  reasons: (store) => store.reasons,
  actions: (store) => store.actions,
  dataKeys: (store) => store.dataKeys,
  archive: (store) => store.archive,
  transactions: (store) => store.transactions,
  migrations: (store) => store.migrations,
  examination: (store) => store.reasons?.examination,
  handlerTransactions: (store) => store.transactions?.forHandlers,
  setUpError: (store) => store.transactions?.setUpError !== undefined,
  faultIn: (store) => store.transactions?.faultIn !== undefined,
  fencedLeases: (store) => store.locks.fencedLeases !== undefined,
  heartbeatThread: (store) => store.heartbeatThread !== undefined,
  upkeep: (store) => store.upkeep !== undefined,
  countConnections: (store) => store.countConnections !== undefined,
  load: (store) => store.load !== undefined,
  watchRequests: (store) => store.watchRequests !== undefined,
  coordinator: (store) => store.coordinator !== undefined,
  errorGroups: ({ jobs }) => jobs.features?.errorGroups,
  countWorkflows: ({ jobs }) => jobs.countWorkflows !== undefined,
  failedWorkflows: ({ jobs }) => jobs.failedWorkflows !== undefined,
  holderOf: ({ jobs }) => jobs.holderOf !== undefined,
  restore: ({ jobs }) => jobs.restore !== undefined,
  discard: ({ jobs }) => jobs.discard !== undefined,
  progressOfBatches: ({ jobs }) => jobs.progressOfBatches !== undefined,
  claimAhead: ({ queue }) => queue.features?.claimAhead,
  admissionCheck: ({ queue }) => queue.features?.admissionCheck,
  concurrentExchanges: ({ queue }) => queue.features?.concurrentExchanges,
  outages: ({ queue }) => queue.features?.outages,
  insertClaimed: ({ queue }) => queue.insertClaimed !== undefined,
  probe: ({ queue }) => queue.probe !== undefined,
  foreign: ({ queue }) => queue.foreign !== undefined,
  watchFailovers: ({ queue }) => queue.watchFailovers !== undefined,
  activateFeatures: ({ nodes }) => nodes.activateFeatures !== undefined,
  'testing.prepare': ({ testing }) => testing?.prepare !== undefined,
  'testing.erase': ({ testing }) => testing?.erase !== undefined,
  'testing.keepPermits': ({ testing }) => testing?.keepPermits !== undefined,
  'testing.rewindSignals': ({ testing }) => testing?.rewindSignals !== undefined,
  'testing.holdSchedules': ({ testing }) => testing?.holdSchedules !== undefined,
  'testing.rewindSchedules': ({ testing }) => testing?.rewindSchedules !== undefined,
  tenants: ({ jobs }) => jobs.features?.tenants,
  started: ({ jobs }) => jobs.features?.started,
  move: ({ jobs }) => jobs.features?.move,
  addTags: ({ jobs }) => jobs.addTags !== undefined,
  updateNode: ({ nodes }) => nodes.updateNode !== undefined,
  cancelWithin: ({ jobs, transactions }) => !transactions || jobs.cancelWithin !== undefined,
  'limits.within': ({ limits, transactions }) => !transactions || inPart(limits, 'within'),
  changeKey: ({ limits }) => inPart(limits, 'changeKey'),
  forgetQueues: ({ limits }) => inPart(limits, 'forgetQueues'),
  fullPermits: ({ limits }) => inPart(limits, 'fullPermits'),
  hasWaitingJobs: ({ limits }) => inPart(limits, 'hasWaitingJobs'),
  isBreakerOpen: ({ limits }) => inPart(limits, 'isBreakerOpen'),
  successorsOf: ({ limits }) => inPart(limits, 'successorsOf'),
  reportToBreakers: ({ limits }) => inPart(limits, 'reportToBreakers'),
  supportsExtendedSchedules: ({ schedules }) => !schedules || schedules.supportsExtendedSchedules,
  payloads: ({ statistics }) => inPart(statistics, 'payloads'),
  jobNames: ({ statistics }) => inPart(statistics, 'jobNames'),
  plainJobs: ({ reasons }) => inPart(reasons?.examination, 'plainJobs'),
  kept: ({ reasons }) => inPart(reasons?.examination, 'kept'),
  // No member of a store shows whether it has these two features, so the caller's list decides.
  keyCheck: (_, __, declared) => !declared.includes('keyCheck'),
  lastSucceeded: (_, __, declared) => !declared.includes('lastSucceeded'),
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
