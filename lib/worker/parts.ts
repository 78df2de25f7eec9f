/** What the worker is given by the module, and what the parts of one node share. */
import { type ClusterCoordinator } from '../store/cluster-coordinator.js';
import { type ClusterMessages } from '../cluster/cluster-messages.js';
import { type Beater } from './heartbeat/beater.js';
import { type NodeIdentityProvider } from '../cluster/node-identity.js';
import { type Intake } from '../client/intake/intake.js';
import { type HandlerRegistry } from '../jobs/handler-registry.js';
import { type LineLogger } from '../support/logging/line-logger.js';
import { type Throttle } from '../support/logging/throttle.js';
import { type DebugPoints, type EngineEvents } from '../events/engine-events.js';
import { type WorkerSettings } from '../settings/worker-settings.js';
import { type BucketStore } from '../store/bucket-store.js';
import { type FaultLog } from '../store/fault-log.js';
import { type JobQueue } from '../store/job-queue.js';
import { type StoreConnection } from '../store/store.js';
import { type HandlerFilter } from '../store/job-store.js';
import { type LimitStore } from '../store/limit-store.js';
import { type LockStore } from '../store/lock-store.js';
import { type NodeVitals, type PoolLoad } from '../store/node-vitals.js';
import { type ScheduleStore } from '../store/schedule-store.js';
import { type Clock } from '../support/timing/clock.js';
import { type PeriodicTask } from '../support/timing/periodic-task.js';
import { type HoldLimit } from './execution/context.js';
import { type Executor } from './execution/execution.js';
import { type HandlerTransactions } from './execution/handler-transactions.js';
import { type LogKeeper } from './execution/log-keeper.js';
import { type LateOutcomes } from './late-outcomes.js';
import { type NodeLimits } from './node-limits.js';
import { type AppBoot } from './node/app-boot.js';
import { type NodeSlots, type Suspects } from './slots.js';

/** Counts every execution. It is called directly, since events would cost each job two objects. */
export interface ExecutionTally {
  started(lane: string, waitedMs: number): void;
  /** Once the outcome is durable. */
  settled(lane: string, outcome: string, tookMs: number | undefined): void;
}

/** What {@link RatchetRuntime} is made of. The core module puts it together. */
export interface WorkerParts {
  readonly settings: WorkerSettings;
  readonly store: StoreConnection;
  readonly locks: LockStore;
  /** Without it, or with a stand-in, nothing recurs. */
  readonly schedules?: ScheduleStore;
  /** Without it nobody puts right what lanes say of switched-off priorities. */
  readonly buckets?: Pick<BucketStore, 'agreeOnPriorities' | 'lanes'>;
  /** Without it a handler with limits is refused. */
  readonly limitStore?: LimitStore;
  /** Of signals and batches. */
  readonly waker?: { childEnded(jobId: string): void; readonly sweep: PeriodicTask };
  /** Read at start, when discovery has filled it. */
  readonly handlers: HandlerRegistry;
  /** Made at start: what runs the handlers. */
  readonly executor: (holdLimit?: HoldLimit) => Executor;
  /** Made at start: what sends the heartbeats. */
  readonly beater: () => Promise<Beater>;
  readonly identity: NodeIdentityProvider;
  readonly messages: ClusterMessages;
  /** Flushed first at a drain. */
  readonly intake?: Pick<Intake, 'flush' | 'abandon' | 'offerTo'>;
  /** Flushed last at a drain. */
  readonly logs?: LogKeeper;
  readonly coordinator: ClusterCoordinator;
  readonly clock: Clock;
  /** Of this package, for the node's row. */
  readonly version: string;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly tally?: ExecutionTally;
  /** How the node reaches the database just now, for its vitals. */
  readonly connections?: () => Pick<NodeVitals, 'pooled' | 'transactional'> & {
    readonly pool?: PoolLoad | undefined;
  };
  readonly transactions?: Pick<HandlerTransactions, 'fault' | 'openJobIds' | 'abandonAll'>;
  /** Claims wait for its end. Default: one that `start()` ends. */
  readonly boot?: AppBoot;
  /** Handlers run on a client that the app closes in a hook of its own, so the drain must end before any of those. */
  readonly drainsFirst?: boolean;
  /** Closed last, in order, each bounded: what the core module made for the worker. Default: the coordinator, then the store. */
  readonly resources?: readonly { close(): Promise<void> }[];
}

/** The same, with what the buckets and loops of one node share. */
export interface NodeParts extends Omit<WorkerParts, 'executor'> {
  readonly executor: Executor;
  readonly logger: LineLogger;
  readonly faults: FaultLog;
  /** The store's, for two loops that do not wait for each other. */
  readonly exchanger: Pick<JobQueue, 'exchange'>;
  /** What the node claims. */
  readonly runnable: readonly HandlerFilter[];
  readonly slots: NodeSlots;
  readonly suspects: Suspects;
  readonly limits: NodeLimits;
  readonly lateOutcomes: LateOutcomes;
  /** Each name for which it has no handler is told once. */
  readonly passedOver: Throttle;
}

/** For callers who do not wait for each other: a store that does not say that it takes more gets one exchange at a time. */
export function exchangerOf(store: JobQueue): Pick<JobQueue, 'exchange'> {
  if (store.features?.concurrentExchanges) return store;
  let last: Promise<unknown> = Promise.resolve();
  return {
    exchange(request) {
      const answer = last.then(() => store.exchange(request));
      last = answer.catch(() => undefined);
      return answer;
    },
  };
}
