import { type FactoryProvider } from '@nestjs/common';
import { ClusterCoordinator, NoCoordinator } from '../store/cluster-coordinator.js';
import { ClusterMessages } from '../cluster/cluster-messages.js';
import { optionRefusal } from '../support/input/option-section.js';
import { accept, readInput } from '../support/input/reader.js';
import { Intake } from '../client/intake/intake.js';
import { ChildIntake, HandlerRegistry } from '../jobs/handler-registry.js';
import { RetryPolicy } from '../jobs/retry-policy.js';
import { transactionsOf } from '../nest/providers.js';
import { LimitsUnsupportedError } from '../errors/limit-errors.js';
import { missingPart, unlessMissing } from '../store/missing-part.js';
import { type StoreConnection } from '../store/store.js';
import { NODE_ID, OPEN_STORE, RESOLVED_OPTIONS, WORKER_PARTS } from '../nest/ports.js';
import { EngineEvents } from '../events/engine-events.js';
import { type ResolvedOptions } from '../nest/resolve-options.js';
import { PostgresJobStore } from '../stores/postgres/postgres-job-store.js';
import { loneNode, PortReasonStore } from '../client/reasons/port-reason-store.js';
import { JobMaker } from '../client/job-maker.js';
import { ResultWaiter } from '../client/results/result-waiter.js';
import { StepParts } from '../client/step-parts.js';
import { BucketStore } from '../store/bucket-store.js';
import { type JobStore } from '../store/job-store.js';
import { LimitStore } from '../store/limit-store.js';
import { ReasonStore } from '../store/reason-store.js';
import { ScheduleStore } from '../store/schedule-store.js';
import { Clock } from '../support/timing/clock.js';
import { HandlerTransactions } from '../worker/execution/handler-transactions.js';
import { type WorkerInput } from '../worker/assemble-worker.js';
import { type LogKeeper } from '../worker/execution/log-keeper.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { ManualRuntime, testResults } from './manual-runtime.js';
import { RatchetTester } from './ratchet-tester.js';
import { RecordingIntake, StoreJobSource } from './store-job-source.js';
import { RecordingLimitStore } from './store-limits.js';
import { RecordingStepStore } from './store-steps.js';
import { TestSteps } from './test-steps.js';
import { VirtualClock } from './virtual-clock.js';

/** What is asked of a `TestingModuleBuilder` of @nestjs/testing. */
export interface OverridableBuilder {
  overrideProvider(token: unknown): {
    useFactory(options: { factory: (...parts: never[]) => unknown; inject?: unknown[] }): unknown;
  };
}

export interface ManualRatchetOptions {
  /**
   * What the tester runs: the jobs that were enqueued through this application, their children and the jobs of its schedules; or all that
   * the database holds, for a test in which another application enqueues. @defaultValue `'own'`
   */
  readonly jobs?: 'own' | 'all';
}

/**
 * Switches the engine of an application under test off: everything else stays as it is, the database included, and
 * {@link RatchetTester} runs its jobs, one exchange at a time. Time travel moves the clock of the application's own store.
 *
 * @param builder - of an application that imports `RatchetModule`.
 * @returns the same builder.
 * @throws InvalidOptionError
 *
 * @example
 * ```ts
 * const app = await manualRatchet(Test.createTestingModule({ imports: [AppModule] })).compile();
 * await app.init();
 * await app.get(OrderDesk).place(order); // commits order and job together
 * await RatchetTester.of(app).drain();
 * ```
 */
export function manualRatchet<Builder extends OverridableBuilder>(
  builder: Builder,
  { jobs = 'own' }: ManualRatchetOptions = {},
): Builder {
  readInput(jobs, 'manualRatchet.jobs', optionRefusal, accept.oneOf(['own', 'all'], '"own", "all"'));
  override(builder, ClusterCoordinator, [], () => new NoCoordinator());
  override(builder, Clock, [], () => new VirtualClock(Date.now));
  override(builder, Intake, [OPEN_STORE, ClusterMessages, EngineEvents, RESOLVED_OPTIONS], recordingIntake);
  override(builder, LimitStore, [OPEN_STORE], ({ jobs: store }: StoreConnection) =>
    store instanceof PostgresJobStore
      ? new RecordingLimitStore(store.session)
      : missingPart(LimitStore, () => new LimitsUnsupportedError('RatchetLimits')),
  );
  override(builder, StepParts, [OPEN_STORE, Intake, JobMaker, ClusterMessages, EngineEvents], recordingSteps);
  override(
    builder,
    ResultWaiter,
    [OPEN_STORE, Clock, EngineEvents, ClusterMessages, RESOLVED_OPTIONS, HandlerRegistry],
    (
      { jobs: store }: StoreConnection,
      clock: Clock,
      events: EngineEvents,
      messages: ClusterMessages,
      { engine }: ResolvedOptions,
      handlers: HandlerRegistry,
    ) => testResults({ store, clock, events, messages, settings: engine, handlers }),
  );
  override(
    builder,
    RatchetRuntime,
    [
      WORKER_PARTS,
      Intake,
      NODE_ID,
      Clock,
      RetryPolicy,
      ChildIntake,
      HandlerTransactions,
      ScheduleStore,
      ResultWaiter,
      StepParts,
    ],
    manualRuntime.bind(undefined, jobs === 'own'),
  );
  override(
    builder,
    ReasonStore,
    [OPEN_STORE, BucketStore, NODE_ID, HandlerRegistry],
    (
      { jobs: store, waitGraph }: StoreConnection,
      buckets: BucketStore,
      nodeId: string,
      handlers: HandlerRegistry,
    ) =>
      new PortReasonStore({
        store,
        buckets: unlessMissing(buckets),
        now: () => store.now(),
        nodes: loneNode(nodeId, handlers),
        waitGraph,
      }),
  );
  return builder;
}

function recordingIntake(
  store: StoreConnection,
  messages: ClusterMessages,
  events: EngineEvents,
  { transaction: ambient, intake: buffer }: ResolvedOptions,
): RecordingIntake {
  return new RecordingIntake({
    store: store.jobs,
    transactions: transactionsOf(store),
    messages,
    events,
    ambient,
    buffer,
  });
}

function recordingSteps(
  { jobs: store, waitGraph }: StoreConnection,
  intake: Intake,
  maker: JobMaker,
  messages: ClusterMessages,
  events: EngineEvents,
): StepParts | null {
  if (!(store instanceof PostgresJobStore) || !waitGraph) return null;
  return new StepParts({
    store,
    steps: new RecordingStepStore(store.session),
    waitGraph,
    intake,
    maker,
    messages,
    events,
  });
}

function manualRuntime(
  ownOnly: boolean,
  parts: WorkerInput & { logs: LogKeeper },
  intake: RecordingIntake,
  nodeId: string,
  clock: VirtualClock,
  retryPolicy: RetryPolicy,
  children: ChildIntake,
  transactions: HandlerTransactions,
  schedules: ScheduleStore,
  results: ResultWaiter,
  steps: StepParts | null,
): ManualRuntime {
  const { store, events, settings, version, handlers, messages, limits: limitStore } = parts;
  const stepStore = steps?.store instanceof RecordingStepStore ? steps.store : undefined;
  const source = new StoreJobSource({
    store: store.jobs as JobStore,
    intake,
    events,
    settings,
    nodeId,
    version,
    handlers,
    schedules,
    limitStore: limitStore instanceof RecordingLimitStore ? limitStore : undefined,
    stepStore,
    ownOnly,
  });
  const tester = new RatchetTester({
    source,
    clock,
    settings,
    handlers,
    retryPolicy,
    children,
    transactions,
    steps: steps ? new TestSteps(steps, () => stepStore?.batchIds ?? []) : undefined,
    logs: parts.logs,
    results,
    messages,
    events,
    nodeId,
  });
  return new ManualRuntime(parts, tester);
}

function override<Parts extends never[]>(
  builder: OverridableBuilder,
  token: unknown,
  inject: readonly NonNullable<FactoryProvider['inject']>[number][],
  factory: (...parts: Parts) => unknown,
): void {
  builder.overrideProvider(token).useFactory({ factory, inject: [...inject] });
}
