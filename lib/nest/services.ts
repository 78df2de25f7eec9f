/**
 * Gives each service of the core module a short name. A provider lists the names that it needs and receives one object,
 * so it does not have to keep tokens and parameters in the same order. The provider files in this folder and the test
 * kit use this.
 */
import type { FactoryProvider } from '@nestjs/common';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { Intake } from '../client/enqueue/intake/intake.js';
import { JobMaker } from '../client/enqueue/job-maker.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/control/ratchet-buckets.js';
import { RatchetLimits } from '../client/control/ratchet-limits.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { Restorer } from '../client/enqueue/spool/restorer.js';
import { SpoolReasons } from '../client/enqueue/spool/spool-reasons.js';
import { Spool } from '../client/enqueue/spool/spool.js';
import { StepParts } from '../client/workflows/step-parts.js';
import { TenantRemover } from '../client/tenants/tenant-remover.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { LaneWatch } from '../cluster/lane-watch.js';
import { NodeIdentityProvider } from '../cluster/node-identity.js';
import { KeyRing } from '../encryption/key-ring.js';
import { RatchetEncryption } from '../encryption/ratchet-encryption.js';
import { DebugPoints, EngineEvents } from '../events/engine-events.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { RetryPolicy } from '../jobs/definition/retry-policy.js';
import { BucketStore } from '../store/buckets/bucket-store.js';
import { ClusterCoordinator } from '../store/nodes/cluster-coordinator.js';
import { LimitStore } from '../store/limits/limit-store.js';
import { LockStore } from '../store/locks/lock-store.js';
import { type ReasonSource, ReasonStore } from '../store/operations/reason-store.js';
import { StatisticsStore } from '../store/operations/statistics-store.js';
import { ScheduleStore } from '../store/schedules/schedule-store.js';
import type { StoreConnection } from '../store/store.js';
import { Clock } from '../support/timing/clock.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { AppBoot } from '../worker/node/app-boot.js';
import type { WorkerParts } from '../worker/runtime.js';
import { BackgroundOpen } from './background-open.js';
import { PlainInstanceCheck } from './instances/plain-instance.js';
import { ENCRYPTED_STORE, NODE_ID, RESOLVED_OPTIONS, type Token, WORKER_PARTS } from './ports.js';
import { SpareLink } from './spare-link.js';
import type { ResolvedOptions } from './resolve-options.js';
import { InstanceRoute } from '../jobs/rules/instance-route.js';

const TOKENS = {
  options: RESOLVED_OPTIONS as Token<ResolvedOptions>,
  route: InstanceRoute,
  nodeId: NODE_ID as Token<string>,
  store: ENCRYPTED_STORE as Token<StoreConnection>,
  /** The service is `null` unless the store may open after the boot, as with `onDatabaseDown: 'continue'`. */
  background: BackgroundOpen as Token<BackgroundOpen | null>,
  locks: LockStore,
  schedules: ScheduleStore as Token<ScheduleStore>,
  keys: KeyRing,
  encryption: RatchetEncryption,
  plainInstance: PlainInstanceCheck,
  buckets: BucketStore,
  limits: LimitStore,
  reasons: ReasonStore as Token<ReasonSource>,
  coordinator: ClusterCoordinator,
  identity: NodeIdentityProvider,
  retryPolicy: RetryPolicy,
  clock: Clock,
  handlers: HandlerRegistry,
  messages: ClusterMessages,
  events: EngineEvents,
  debug: DebugPoints,
  boot: AppBoot,
  lanes: LaneWatch,
  intake: Intake,
  /** The service is `null` without the option `spool`. */
  spool: Spool as Token<Spool | null>,
  /** The service is `null` without the option `spool`. */
  spoolReasons: SpoolReasons as Token<SpoolReasons | null>,
  restorer: Restorer,
  /** The service is `null` without the option `spool.instance`. */
  spare: SpareLink as Token<SpareLink | null>,
  maker: JobMaker,
  children: ChildIntake,
  results: ResultWaiter,
  transactions: HandlerTransactions,
  logs: LogKeeper,
  steps: StepParts,
  remover: TenantRemover,
  scheduler: JobScheduler,
  recurring: RecurringScheduler,
  bucketControl: RatchetBuckets,
  limitControl: RatchetLimits,
  statistics: RatchetStatistics,
  statisticsStore: StatisticsStore,
  worker: WORKER_PARTS as Token<WorkerParts>,
};

type Instance<Class> = Class extends abstract new (...parameters: never[]) => infer Service ? Service : never;
type Names = readonly (keyof typeof TOKENS)[];

/** An object with one property for each service in the list. */
export type Services<List extends Names> = {
  readonly [Key in List[number]]: Instance<(typeof TOKENS)[Key]>;
};

/** Returns a factory provider whose factory receives the named services as one object. */
export function providerWithServices<T, const List extends Names>(
  provide: Token<T>,
  names: List,
  factory: (services: Services<NoInfer<List>>) => T | Promise<T>,
): FactoryProvider<T> {
  const named = (values: unknown[]) =>
    Object.fromEntries(names.map((name, at) => [name, values[at]])) as Services<List>;
  return {
    provide,
    inject: names.map((name) => TOKENS[name]),
    useFactory: (...values) => factory(named(values)),
  };
}
