/** The providers that `manualRatchet` and `RatchetTestingModule` both put in the place of the module's own, and the tester of both. */
import { type FactoryProvider } from '@nestjs/common';
import { Intake } from '../client/intake/intake.js';
import { loneNode, PortReasonStore } from '../client/reasons/port-reason-store.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { StepParts } from '../client/step-parts.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { EngineEvents } from '../events/engine-events.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { RetryPolicy } from '../jobs/retry-policy.js';
import { made, NODE_ID, OPEN_STORE, RESOLVED_OPTIONS } from '../nest/ports.js';
import { type ResolvedOptions } from '../nest/resolve-options.js';
import { BucketStore } from '../store/bucket-store.js';
import { ClusterCoordinator, NoCoordinator } from '../store/cluster-coordinator.js';
import { LimitStore } from '../store/limit-store.js';
import { unlessMissing } from '../store/missing-part.js';
import { ReasonStore } from '../store/reason-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { type StoreConnection } from '../store/store.js';
import { Clock, realTime } from '../support/timing/clock.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { LogKeeper } from '../worker/execution/log-keeper.js';
import { JobSource } from './job-source.js';
import { RatchetTester } from './ratchet-tester.js';
import { type SharedStore } from './shared-store.js';
import { type RatchetTesterParts } from './test-executions.js';
import { TestSteps } from './test-steps.js';
import { VirtualClock } from './virtual-clock.js';

/** @param baseMs - returns the time before the tester has moved the clock. */
export function manualProviders(baseMs: () => number): FactoryProvider[] {
  return [
    made(Clock, [], () => new VirtualClock(baseMs)),
    made(ClusterCoordinator, [], () => new NoCoordinator()),
    made(
      ResultWaiter,
      [OPEN_STORE, Clock, EngineEvents, ClusterMessages, RESOLVED_OPTIONS, HandlerRegistry],
      // The timeout of `result()` follows the tester's clock. Polling follows real time, so that an end is noticed while the clock stands still.
      ({ jobs: store }: StoreConnection, clock, events, messages, { engine }: ResolvedOptions, handlers) =>
        new ResultWaiter({ store, clock, events, messages, settings: engine, handlers, pacing: realTime }),
    ),
    made(
      ReasonStore,
      [OPEN_STORE, BucketStore, NODE_ID, HandlerRegistry],
      ({ jobs: store, waitGraph }: StoreConnection, buckets, nodeId: string, handlers) =>
        new PortReasonStore({
          store,
          buckets: unlessMissing(buckets),
          now: () => store.now(),
          nodes: loneNode(nodeId, handlers),
          waitGraph,
        }),
    ),
  ];
}

/** What the tester takes from the app. */
export interface AppParts extends Omit<
  RatchetTesterParts,
  'source' | 'settings' | 'clock' | 'schedules' | 'steps'
> {
  readonly clock: Clock;
  readonly options: ResolvedOptions;
  readonly connection: StoreConnection;
  readonly limits: LimitStore;
  readonly schedules: ScheduleStore;
  readonly steps: StepParts | null;
}

export const APP_TOKENS = {
  options: RESOLVED_OPTIONS,
  connection: OPEN_STORE,
  limits: LimitStore,
  schedules: ScheduleStore,
  steps: StepParts,
  clock: Clock,
  handlers: HandlerRegistry,
  retryPolicy: RetryPolicy,
  children: ChildIntake,
  intake: Intake,
  transactions: HandlerTransactions,
  logs: LogKeeper,
  results: ResultWaiter,
  messages: ClusterMessages,
  events: EngineEvents,
  nodeId: NODE_ID,
};

/** @param shared - is left out when the app has its store to itself. */
export function testerOf(app: AppParts, shared?: SharedStore): RatchetTester {
  const { jobs, queue, nodes, testing } = app.connection;
  const store = { jobs, queue, nodes, testing, limits: unlessMissing(app.limits) };
  const settings = app.options.engine;
  return new RatchetTester({
    ...app,
    settings,
    clock: app.clock as VirtualClock,
    source: new JobSource({ ...app, store, shared, settings }),
    schedules: unlessMissing(app.schedules),
    steps: app.steps ? new TestSteps(app.steps, () => shared?.traces.batchIds ?? []) : undefined,
  });
}
