import { Logger, type LoggerService } from '@nestjs/common';
import { NoCoordinator } from '../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../lib/cluster/cluster-messages.js';
import { MainThreadBeater } from '../../lib/worker/heartbeat/beater.js';
import { DefaultNodeIdentity } from '../../lib/cluster/node-identity.js';
import { DEFAULT_BACKOFF } from '../../lib/jobs/definition/backoff.js';
import { makeDefinition } from '../../lib/jobs/definition/define-job.js';
import { ChildIntake, HandlerRegistry, type RegisteredHandler } from '../../lib/jobs/handler-registry.js';
import { type JobContext } from '../../lib/jobs/definition/job-context.js';
import { type AnnotatedSchedule } from '../../lib/jobs/definition/recurrence.js';
import { DefaultRetryPolicy } from '../../lib/jobs/definition/retry-policy.js';
import {
  type DebugPoint,
  DebugPoints,
  type EngineEvent,
  type EngineEventMap,
  EngineEvents,
} from '../../lib/events/engine-events.js';
import { DEFAULTS } from '../../lib/settings/defaults.js';
import { type LaneSettings, type WorkerSettings } from '../../lib/settings/worker-settings.js';
import { type PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { type NewJob } from '../../lib/store/jobs/new-job.js';
import { type StoreConnection } from '../../lib/store/store.js';
import { standaloneContext } from '../../lib/store/standalone-context.js';
import { partsOf, workerSupportOf } from '../../lib/stores/postgres/postgres-store.js';
import { chance } from '../../lib/support/randomness.js';
import { testLogger } from './test-logger.js';
import { SystemClock } from '../../lib/support/timing/clock.js';
import { Executor } from '../../lib/worker/execution/executor.js';
import { assembleWorker, type WorkerInput } from '../../lib/worker/assemble-worker.js';
import { AppBoot } from '../../lib/worker/node/app-boot.js';
import { RatchetRuntime } from '../../lib/worker/runtime.js';
import { plainExecutorParts } from './executor-parts.js';
import { faultyStore, type FaultyStore } from './faulty-store.js';
import { pollEvery } from './poll.js';
import { createStore, newJob } from './store.js';
import { PayloadDecoder } from '../../lib/store/jobs/payload-decoder.js';

export type TestHandler = (payload: unknown, context: JobContext) => unknown;

export interface TestHandlers {
  readonly [name: string]: TestHandler | { readonly policy: object; readonly run: TestHandler };
}

class TestRegistry extends HandlerRegistry {
  readonly #handlers: Map<string, RegisteredHandler>;

  constructor(
    handlers: TestHandlers,
    private readonly annotated: readonly AnnotatedSchedule[],
  ) {
    super();
    const ofNode = new Set(
      annotated.flatMap(({ spec, jobName }) => (spec.scope === 'node' ? [jobName] : [])),
    );
    this.#handlers = new Map(
      Object.entries(handlers).map(([name, given]) => {
        const { policy, run } = typeof given === 'function' ? { policy: {}, run: given } : given;
        const definition = makeDefinition(name, policy);
        const invoke = async (payload: unknown, context: JobContext): Promise<unknown> =>
          run(payload, context);
        return [name, { definition, owner: `Test.${name}`, ofNode: ofNode.has(name), invoke }];
      }),
    );
  }

  override find(name: string): RegisteredHandler | undefined {
    return this.#handlers.get(name);
  }

  override all(): readonly RegisteredHandler[] {
    return [...this.#handlers.values()].filter(({ ofNode }) => !ofNode);
  }

  override schedules(): readonly AnnotatedSchedule[] {
    return this.annotated;
  }
}

class NoChildren extends ChildIntake {
  override isCommitted(): never {
    throw new Error('This test replays no ctx.enqueue.');
  }

  override enqueueChild(): Promise<never> {
    return Promise.reject(new Error('these tests enqueue no children'));
  }
}

export const testSettings: WorkerSettings = {
  worker: true,
  lanes: new Map(),
  concurrency: 10,
  maxRetries: DEFAULTS.maxRetries,
  backoff: DEFAULT_BACKOFF,
  priorityBoostMs: 900_000,
  ...pollEvery(60_000),
  heartbeat: { baseMs: 10_000, graceMs: 30_000, stallMs: 300_000 },
  fallbackAfterMs: 150_000,
  maxCrashRedeliveries: 3,
  recurring: { convergenceMs: 2_592_000_000 },
  drainTimeoutMs: 5_000,
  permitGraceMs: 60_000,
  shutdownSignals: false,
  limits: {
    payloadBytes: 1_000_000,
    resultBytes: 256_000,
    errorBytes: 16_000,
    logLines: 1_000,
    logBytes: 256_000,
  },
  retention: {
    historyMs: 604_800_000,
    historyBytes: 20_000_000_000,
    executionsMs: 2_592_000_000,
    deadLetterMs: 2_592_000_000,
  },
};

/** What a lane is given, with the defaults of the options. */
export function laneOf(given: Partial<LaneSettings> = {}): LaneSettings {
  return { concurrency: testSettings.concurrency, reserved: 0, buckets: 1, bufferSize: 0, ...given };
}

/** A runtime with all its parts, as the module would build it, and the levers that tests need. */
export interface EngineNode {
  readonly id: string;
  readonly connection: StoreConnection;
  readonly runtime: RatchetRuntime;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly messages: ClusterMessages;
  /** Inserts jobs and tells the node, as the intake does after a commit. */
  enqueue(...jobs: Partial<NewJob>[]): Promise<readonly string[]>;
  /** The n-th event of a kind from now on that is accepted. */
  count<E extends EngineEvent>(
    event: E,
    n: number,
    accept?: (payload: EngineEventMap[E]) => boolean,
  ): Promise<void>;
}

export interface EngineNodeOptions {
  readonly handlers?: TestHandlers;
  /** What its methods are annotated with. */
  readonly schedules?: readonly AnnotatedSchedule[];
  readonly settings?: Partial<WorkerSettings>;
  readonly nodeId?: string;
  readonly parts?: Partial<WorkerInput> & { readonly beater?: WorkerInput['createBeater'] };
}

export function createEngineNode(store: StoreConnection, options: EngineNodeOptions = {}): EngineNode {
  const settings = { ...testSettings, ...options.settings };
  const handlers = new TestRegistry(options.handlers ?? {}, options.schedules ?? []);
  const clock = options.parts?.clock ?? new SystemClock();
  const events = new EngineEvents();
  const debug = new DebugPoints();
  const identity = new DefaultNodeIdentity(
    options.nodeId ?? `test-${chance.random().toString(16).slice(2, 10)}`,
  );
  const coordinator = new NoCoordinator();
  const messages = options.parts?.messages ?? new ClusterMessages(coordinator, identity.nodeId());
  const parts = assembleWorker({
    groupMembers: undefined,
    settings,
    store,
    payloads: new PayloadDecoder(store.jobs),
    locks: store.locks,
    schedules: store.schedules,
    handlers,
    buckets: store.buckets,
    limits: store.limits,
    // These nodes run no steps, and keep no statistics.
    waker: { childEnded: () => {}, recorded: () => {}, sweep: { startNow: () => {}, stop: async () => {} } },
    tally: { started: () => {}, settled: () => {} },
    encryption: undefined,
    archive: undefined,
    boot: new AppBoot(),
    resources: [options.parts?.coordinator ?? coordinator, store],
    // These nodes enqueue straight into the store, keep no log lines and have no transactional handlers.
    intake: { offerTo: () => {}, flush: async () => {}, abandon: () => {} },
    logs: { flush: async () => {} },
    transactions: {
      fault: undefined,
      exhaustedPool: undefined,
      limit: undefined,
      openJobIds: () => [],
      abandonAll: () => {},
    },
    createBeater: options.parts?.beater ?? (() => Promise.resolve(new MainThreadBeater(store.nodes, clock))),
    createExecutor: (holdLimit, _breakers, correctCost) =>
      new Executor({
        ...plainExecutorParts(),
        schedules: store.schedules,
        holdLimit,
        correctCost,
        nodeId: 'one',
        settings,
        handlers,
        retryPolicy: new DefaultRetryPolicy(),
        clock,
        children: new NoChildren(),
      }),
    identity,
    messages,
    coordinator,
    clock,
    version: '0.0.0-test',
    events,
    debug,
    ...options.parts,
  });
  const runtime = new RatchetRuntime(parts);
  return {
    id: identity.nodeId(),
    connection: store,
    runtime,
    events,
    debug,
    messages,
    async enqueue(...given) {
      const jobs = given.map((job) => newJob({ name: 'work', ...job }));
      const inserted = await store.jobs.insert(jobs);
      for (const { lane, priority, delayMs } of jobs) {
        messages.newWork(lane, priority, delayMs > 0 ? { dueInMs: delayMs } : {});
      }
      return inserted.map((one) => ('id' in one ? one.id : ''));
    },
    count(event, n, accept = () => true) {
      let left = n;
      return new Promise((resolve) => {
        const off = events.on(event, (payload) => {
          if (!accept(payload)) return;
          left -= 1;
          if (left > 0) return;
          off();
          resolve();
        });
      });
    },
  };
}

/** Collects what the engine logs, instead of printing it. */
export function captureLogs(): { readonly level: string; readonly line: string }[] {
  const lines: { level: string; line: string }[] = [];
  const at =
    (level: string) =>
    (message: unknown): void =>
      void lines.push({ level, line: String(message) });
  const logger: LoggerService = { log: at('log'), warn: at('warn'), error: at('error'), debug: at('debug') };
  Logger.overrideLogger(logger);
  return lines;
}

/** A node on a database of its own store. */
export async function createPostgresNode(
  url: string,
  options: EngineNodeOptions = {},
): Promise<
  EngineNode & {
    readonly store: PostgresJobStore;
    readonly real: PostgresJobStore;
    readonly faults: FaultyStore;
  }
> {
  const real = createStore(url);
  await real.open();
  const faults = faultyStore(partsOf(real, standaloneContext()));
  const store = faults.store.jobs as PostgresJobStore;
  const connection = { ...faults.store, ...workerSupportOf(store, testLogger()) };
  return { ...createEngineNode(connection, options), store, real, faults };
}

/** A promise with its ends. */
export interface Deferred<T = void> {
  promise: Promise<T>;
  resolve: (value: T) => void;
}

export function deferred<T = void>(): Deferred<T> {
  return Promise.withResolvers<T>();
}

/** Holds whoever comes to that point, until `goOn` is called. */
export function holdAt(debug: DebugPoints, point: DebugPoint): { reached: Promise<void>; goOn: () => void } {
  const reached = deferred();
  const held = deferred();
  const off = debug.at(point, () => {
    reached.resolve();
    return held.promise;
  });
  const goOn = (): void => {
    off();
    held.resolve();
  };
  return { reached: reached.promise, goOn };
}
