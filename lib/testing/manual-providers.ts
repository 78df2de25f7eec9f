/** The provider overrides that `manualRatchet` and `RatchetTestingModule` share, and the factory for their tester. */
import type { FactoryProvider } from '@nestjs/common';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { factoryProvider } from '../nest/ports.js';
import { RESULT_SERVICES } from '../nest/providers.js';
import { providerWithServices, type Services } from '../nest/services.js';
import { ClusterCoordinator, NoCoordinator } from '../store/nodes/cluster-coordinator.js';
import { ClaimedJobs } from '../store/wrappers/claimed-jobs.js';
import { type ReasonSource, ReasonStore } from '../store/operations/reason-store.js';
import { Clock, realTime } from '../support/timing/clock.js';
import type { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { JobSource } from './job-source.js';
import { RatchetTester } from './ratchet-tester.js';
import type { SharedStore } from './shared-store.js';
import type { ScheduleFilter } from './test-schedules.js';
import { testReasons } from './test-reasons.js';
import { TestSteps } from './test-steps.js';
import { VirtualClock } from './virtual-clock.js';
import { PayloadDecoder } from '../store/jobs/payload-decoder.js';

/**
 * Returns the providers that replace Ratchet's own in an application under test.
 *
 * @param baseMs - Returns the base time of the test clock. When a test advances the clock, that amount is added to this
 * time.
 */
export function manualProviders(baseMs: () => number): FactoryProvider[] {
  return [
    factoryProvider(Clock, [], () => new VirtualClock(baseMs)),
    factoryProvider(ClusterCoordinator, [], () => new NoCoordinator()),
    // The timeout of `result()` follows the tester's clock. Polling uses real time, so that `result()` notices a
    // finished job even if the test does not move the clock.
    providerWithServices(
      ResultWaiter,
      RESULT_SERVICES,
      ({ store, options, ...rest }) =>
        new ResultWaiter({ ...rest, store: store.jobs, settings: options.engine, pacing: realTime }),
    ),
    providerWithServices<ReasonSource, ['store', 'nodeId', 'handlers']>(
      ReasonStore,
      ['store', 'nodeId', 'handlers'],
      testReasons,
    ),
  ];
}

export const TESTER_SERVICES = [
  'options',
  'store',
  'limits',
  'schedules',
  'steps',
  'clock',
  'handlers',
  'retryPolicy',
  'children',
  'intake',
  'logs',
  'results',
  'messages',
  'events',
  'nodeId',
  'route',
] as const;

export interface TesterSetUp {
  /** Left out if the app has a private memory store. */
  readonly shared?: SharedStore;
  /** Returns `undefined` if transactional handlers and steps cannot run. */
  readonly transactionsOf: (source: JobSource) => HandlerTransactions | undefined;
  readonly fires: ScheduleFilter;
}

export function testerOf(
  app: Services<typeof TESTER_SERVICES>,
  { shared, transactionsOf, fires }: TesterSetUp,
): RatchetTester {
  const { jobs, steps, queue, nodes, testing } = app.store;
  const claimed = new ClaimedJobs(jobs, app.handlers, app.events.logger, app.options.engine);
  const limits = claimed.inLimits(app.limits);
  const store = { jobs, steps, queue: claimed.inQueue(queue), nodes, testing, limits };
  const settings = app.options.engine;
  const source = new JobSource({ ...app, store, shared, settings });
  const decoding = { payloads: new PayloadDecoder(jobs) };
  return new RatchetTester({
    ...app,
    ...decoding,
    settings,
    transactions: transactionsOf(source),
    fires,
    clock: app.clock as VirtualClock,
    source,
    steps: new TestSteps(app.steps, () => shared?.traces.batchIds ?? []),
  });
}
