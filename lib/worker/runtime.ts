/**
 * `RatchetRuntime` starts, drains and closes the worker of this process, and is the only owner of the worker's loops.
 * Nest calls its lifecycle hooks, and apps can call its methods directly.
 * A shutdown must end within 2 s after the drain timeout, even if the database does not reply.
 */
import type {
  OnApplicationBootstrap,
  OnApplicationShutdown,
  OnModuleDestroy,
  OnModuleInit,
} from '@nestjs/common';
import type { NodeIdentityProvider } from '../cluster/node-identity.js';
import { describeError, errorMessage } from '../errors/describe-error.js';
import { counted, showValue } from '../errors/wording.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { ClusterCoordinator } from '../store/nodes/cluster-coordinator.js';
import { type Duration, durationMs } from '../support/input/values.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { withInstanceLoggers } from '../support/logging/line-logger.js';
import type { DebugPoints, DrainStep, EngineEvents } from '../events/engine-events.js';
import type { RatchetSnapshot } from '../events/ratchet-monitor.js';
import { type Clock, Waiters, within } from '../support/timing/clock.js';
import type { LogKeeper } from './execution/log-keeper.js';
import { watchRejections } from './execution/rejections.js';
import type { AppBoot } from './node/app-boot.js';
import {
  DrainDeadline,
  DrainSignals,
  exitOnSignalAsPid1,
  onUnhandledSignal,
  type StepLimit,
} from './basics/shutdown.js';
import { snapshotOf } from './node/snapshot.js';
import type { WorkerIntake, WorkerNode } from './node/worker-node.js';
import { NodeStopping } from './basics/store-retries.js';
import { instanceField } from '../jobs/rules/instance-route.js';

/**
 * The state of a {@link RatchetRuntime}. It becomes `draining` as soon as a drain begins, and never returns to an
 * earlier state.
 */
export type RuntimeState = 'idle' | 'starting' | 'running' | 'draining' | 'drained' | 'closed';

/** Options for {@link RatchetRuntime.drain}. */
export interface DrainOptions {
  /**
   * How long running jobs may take to finish, in milliseconds or as a string such as `'30s'`.
   *
   * @defaultValue the module option `drainTimeout`
   */
  readonly timeout?: Duration;
}

/** A store that may still be waiting for its database after the boot (`startup.onDatabaseDown: 'continue'`). */
export interface LateStore {
  /** Returns undefined once the store is open. `fault` is an error that is not an outage, such as a wrong password. */
  waiting(): { readonly sinceMs: number; readonly fault: string | undefined } | undefined;
  /** Resolves when the node can start. Never rejects, and never resolves if the store is closed first. */
  whenReady(): Promise<void>;
}

export interface WorkerParts {
  readonly lateStore?: LateStore | null | undefined;
  readonly settings: WorkerSettings;
  readonly handlers: HandlerRegistry;
  readonly identity: NodeIdentityProvider;
  readonly coordinator: ClusterCoordinator;
  /** Holds enqueued jobs that are not saved yet. A drain flushes it first. */
  readonly intake: WorkerIntake;
  /** Holds job logs that are not saved yet. A drain flushes it last. */
  readonly logs: Pick<LogKeeper, 'flush'>;
  /** Tracks the app's startup. The node claims no jobs until the startup has ended. */
  readonly boot: AppBoot;
  /** The resources that are closed at the end of a shutdown, in this order and each with a time limit. */
  readonly resources: readonly Resource[];
  readonly createNode: (logger: EngineLogger) => WorkerNode;
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
}

interface Resource {
  close(): Promise<void>;
  /** True if closing may use the rest of the drain timeout. */
  readonly isSlow?: boolean;
}

/**
 * The time limits of the shutdown steps. All steps end within 2 s after the drain timeout, whatever the database does.
 * Most of those 2 s are for releasing jobs.
 */
const STEP_LIMITS = {
  opening: { maxMs: 1_000, overtimeMs: 1_000 },
  wait: { maxMs: Number.POSITIVE_INFINITY, overtimeMs: 0 },
  release: { maxMs: 3_000, overtimeMs: 1_400 },
  abort: { maxMs: 500, overtimeMs: 1_200 },
  leave: { maxMs: 3_000, overtimeMs: 1_550 },
  leases: { maxMs: 2_000, overtimeMs: 1_550 },
  close: { maxMs: 1_500, overtimeMs: 1_750 },
  slowClose: { maxMs: Number.POSITIVE_INFINITY, overtimeMs: 1_750 },
} satisfies Record<string, StepLimit>;

/**
 * The app's startup waits for the node for at most the drain timeout plus this time. The limit is needed because Nest
 * makes `app.close()` wait for the startup.
 */
const BOOT_OVERTIME_MS = 1_500;
/** A warning is logged if the node has no handler this long after the boot. Some apps register theirs only then. */
const NO_HANDLER_MS = 5_000;
/** A warning is logged if the app has not begun to close this long after the drain. */
const NOT_CLOSED_MS = 5_000;
/** The closing steps have little time after the drain's deadline, so a longer wait for other instances moves that deadline. */
const LONG_WAIT_FOR_OTHERS_MS = 200;

/**
 * Starts, drains and closes the worker of this process. Nest does this through its lifecycle hooks. The drain ends
 * before any shutdown hook of your app runs, so jobs can use clients that your modules close in `onModuleDestroy`.
 *
 * A shutdown has these steps:
 *
 * 1. The node stops claiming jobs, and stops its timers.
 * 2. Jobs that were enqueued but not saved yet are saved.
 * 3. Running jobs may finish until the drain timeout.
 * 4. The remaining jobs are released without using a retry, and their `ctx.signal` is aborted.
 * 5. The node is unregistered, and its connections are closed.
 *
 * You can safely call every method twice, before the start, or while another method is in progress.
 *
 * If you replace this provider with `overrideProvider`, as `manualRatchet` does, Nest calls the lifecycle hooks of your
 * replacement instead. Ratchet then neither runs jobs nor closes the store.
 *
 * @hideconstructor
 */
export class RatchetRuntime
  implements OnModuleInit, OnApplicationBootstrap, OnModuleDestroy, OnApplicationShutdown
{
  readonly #logger: EngineLogger;
  readonly #parts: WorkerParts;
  #state: RuntimeState = 'idle';
  #node: WorkerNode | undefined;
  #opening: Promise<void> = Promise.resolve();
  #startFault: string | undefined;
  /**
   * How long the app's startup has waited for the node to start. A call of `app.close()` during the startup is delayed
   * just as long, so this time is subtracted from the drain timeout.
   */
  #bootWaitMs = 0;
  #deadline: DrainDeadline | undefined;
  #shutdownBeganMs = 0;
  readonly #minorSteps: string[] = [];
  /** True if Nest started the drain, and `drain()` has not been called since. */
  #drainStartedByNest = false;
  #starting: Promise<void> | undefined;
  #draining: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  #announced: Promise<void> = Promise.resolve();
  readonly #drained = new Waiters();
  #unwatchRejections: () => void = () => {};
  #unwatchSignals: () => void = () => {};

  constructor(parts: WorkerParts) {
    this.#parts = parts;
    this.#logger = parts.events.logger.named('RatchetRuntime', parts.clock);
    parts.boot.drainFirst(() => {
      this.onModuleDestroy();
      return this.drained();
    });
  }

  /** The current state of the worker. */
  get state(): RuntimeState {
    return this.#state;
  }

  /** The number of jobs whose handlers are running in this process. */
  get running(): number {
    return this.#node?.running ?? 0;
  }

  /** Returns the same snapshot as {@link RatchetMonitor.snapshot}. It does not query the database and never throws. */
  snapshot(): RatchetSnapshot {
    const { identity, coordinator, settings, lateStore } = this.#parts;
    const waiting = lateStore?.waiting();
    const startFault = this.#startFault ?? waiting?.fault;
    const own = {
      ...instanceField(settings.instance),
      state: this.state,
      ...(startFault !== undefined && { startFault }),
      worker: settings.worker,
      running: this.running,
    };
    const snapshot = snapshotOf(identity, coordinator, own, this.#node?.report());
    return waiting ? { ...snapshot, waitingForDatabaseMs: waiting.sinceMs } : snapshot;
  }

  /**
   * Resolves when a drain has ended, whether Nest or your code started the drain. This method does not start a drain.
   */
  drained(): Promise<void> {
    return this.#drained.wait(this.#state === 'drained' || this.#state === 'closed');
  }

  /** Nest calls this hook. It cancels the warning that the app was never initialized. */
  onModuleInit(): void {
    this.#parts.boot.forgetReminders();
  }

  /**
   * Nest calls this hook. It registers the node, which starts to claim jobs when the `onApplicationBootstrap` hooks of
   * all other modules have ended.
   */
  async onApplicationBootstrap(): Promise<void> {
    const { clock, settings } = this.#parts;
    const beganMs = clock.monotonicMs();
    const starting = this.#startOnce();
    const inTime = await within(clock, settings.drainTimeoutMs + BOOT_OVERTIME_MS, starting);
    if (this.#state === 'starting') {
      this.#bootWaitMs = clock.monotonicMs() - beganMs;
      // An `app.close()` that was delayed by the startup begins right away, and its drain timeout is reduced by
      // `#bootWaitMs`. Reset that value soon, so that a later drain gets its full timeout.
      clock.timer(BOOT_OVERTIME_MS, () => (this.#bootWaitMs = 0), true);
    }
    if (inTime) return starting;
    this.#logger.warn('NODE_NOT_REGISTERED', { ms: Math.round(clock.monotonicMs() - beganMs) });
    void starting.catch((error: unknown) => this.#reportStartError(error));
  }

  /**
   * Nest calls this hook, which starts the drain but does not wait for it to end. The drain must start here: before the
   * next hook, Nest waits for the HTTP server to close, and a single open response stream can block that.
   */
  onModuleDestroy(): void {
    if (this.#draining) return;
    void this.drain().then(() => this.#expectClose());
    this.#drainStartedByNest = true;
  }

  /** Nest calls this hook. It calls {@link RatchetRuntime.close}. */
  onApplicationShutdown(): Promise<void> {
    exitOnSignalAsPid1();
    return this.close();
  }

  /**
   * Registers the node and starts to claim jobs. Call it in an `onApplicationBootstrap` hook if jobs must run before
   * the remaining hooks have ended. With `worker: 'drain'`, the node only rescues the jobs of stopped nodes. With
   * `worker: false`, no node is started.
   *
   * If the database is unreachable, this method returns after the first failed attempt and keeps trying in the
   * background, so that your app can start and report the problem.
   *
   * If a hook awaits a job's `result()`, Ratchet usually calls this method for you. That does not work in a hook that runs
   * before Ratchet's own bootstrap hook, which can happen in a global or deeply imported module.
   *
   * @throws The error of the database if retrying cannot fix it, for example a missing permission.
   */
  start(): Promise<void> {
    this.#parts.boot.end();
    return this.#startOnce();
  }

  /** Stops claiming jobs, immediately and synchronously. Running jobs continue. */
  beginDrain(): void {
    if (this.#state !== 'idle' && this.#state !== 'starting' && this.#state !== 'running') return;
    this.#state = 'draining';
    const node = this.#node;
    this.#parts.boot.forgetReminders();
    if (!node) return;
    this.#shutdownBeganMs = this.#parts.clock.monotonicMs();
    node.stopClaims();
    this.#step('claims', 0);
    this.#announced = node.announceDrain();
  }

  /**
   * Stops claiming jobs and lets running jobs finish. Jobs that are still running at the timeout are aborted and
   * released, which does not use a retry. Never rejects.
   *
   * A second call waits for the first drain, and its own timeout is ignored. But if Nest started the drain, your first
   * call can still set the timeout.
   */
  drain(options: DrainOptions = {}): Promise<void> {
    this.beginDrain();
    if (!this.#draining) {
      this.#deadline = new DrainDeadline(
        this.#parts.clock,
        this.#timeoutMs(options.timeout) - this.#bootWaitMs,
      );
      this.#draining = this.#drain(this.#deadline);
    } else if (this.#drainStartedByNest && options.timeout !== undefined) {
      // Nest has already started the drain, and now the app calls `drain()`, for example on a second signal. Apply the
      // timeout that the app passes.
      this.#deadline?.moveTo(this.#timeoutMs(options.timeout));
    }
    this.#drainStartedByNest = false;
    return this.#draining;
  }

  /**
   * Drains the worker if that has not happened yet, and then closes its connections. Takes at most the drain timeout
   * plus 2 seconds. Never rejects.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Returns the drain timeout. An invalid value must not fail the drain, so it is logged and the default is used. */
  #timeoutMs(timeout: Duration | undefined): number {
    const { drainTimeoutMs } = this.#parts.settings;
    if (timeout === undefined) return drainTimeoutMs;
    const ms = durationMs(timeout);
    if (ms === undefined) {
      this.#logger.error(
        "The timeout of drain() must be a number of milliseconds or a duration such as '30s', " +
          `but it is ${showValue(timeout)}. The drain uses drainTimeout (${drainTimeoutMs} ms) instead.`,
      );
    }
    return ms ?? drainTimeoutMs;
  }

  #startOnce(): Promise<void> {
    if (this.#state === 'idle')
      this.#starting = withInstanceLoggers(this.#parts.settings.instance, () => this.#start());
    return this.#starting ?? Promise.resolve();
  }

  async #start(): Promise<void> {
    this.#parts.boot.forgetReminders();
    if (this.#parts.settings.shutdownSignals)
      this.#unwatchSignals = onUnhandledSignal((signal) => this.#shutDown(signal));
    const { settings, lateStore } = this.#parts;
    this.#state = settings.worker ? 'starting' : 'running';
    if (!lateStore?.waiting()) return await this.#startNode();
    void lateStore
      .whenReady()
      .then(() => this.#startNode())
      .catch((error: unknown) => this.#reportStartError(error));
  }

  /** Does nothing in a process without a worker, or after a drain has begun. */
  async #startNode(): Promise<void> {
    if (this.#state !== 'starting') return;
    this.#unwatchRejections = watchRejections(this.#logger);
    const node = this.#parts.createNode(this.#logger);
    this.#node = node;
    const opening = node
      .open()
      .then(() => this.#opened(node))
      .catch((error: unknown) => {
        if (!(error instanceof NodeStopping)) throw error;
      });
    this.#opening = opening;
    await Promise.race([opening, node.whenInBackground()]);
    void opening.catch((error: unknown) => this.#reportStartError(error));
  }

  /**
   * Logs and remembers a start error for snapshots. The error cannot be thrown, because Nest's startup has already
   * continued.
   */
  #reportStartError(error: unknown): void {
    this.#startFault = describeError(error).message;
    this.#logger.error(`The node could not start, so it runs no jobs: ${errorMessage(error)}`);
  }

  #opened(node: WorkerNode): void {
    if (this.#state !== 'starting') return;
    this.#state = 'running';
    this.#bootWaitMs = 0;
    this.#parts.boot.whenOver(() => this.#serve(node), this.#parts.clock, this.#logger);
  }

  /** The lanes are logged only now, because the app's bootstrap hooks can register handlers. */
  #serve(node: WorkerNode): void {
    if (this.#state !== 'running') return;
    node.serve();
    const lanes = node.lanes.map(({ lane }) => lane);
    const who = `Node ${node.ref?.id ?? ''} (epoch ${node.ref?.epoch ?? ''})`;
    if (this.#parts.settings.worker === 'drain') {
      this.#logger.log(
        `${who} has started. It only rescues the jobs of stopped nodes, and runs no jobs itself.`,
      );
      return;
    }
    if (lanes.length === 0) {
      this.#parts.clock.timer(NO_HANDLER_MS, () => this.#warnIfWithoutHandlers(node), true);
      return;
    }
    this.#logger.log(`${who} serves the ${lanes.length === 1 ? 'lane' : 'lanes'} ${lanes.join(', ')}.`);
  }

  #warnIfWithoutHandlers(node: WorkerNode): void {
    const { handlers } = this.#parts;
    // Schedules with the scope `node` run without a lane, so a node that has only such schedules needs no warning.
    if (this.#state !== 'running' || handlers.schedules().length + handlers.all().length > 0) return;
    this.#logger.warn('NODE_WITHOUT_HANDLERS', { node: node.ref?.id ?? '' });
  }

  #shutDown(signal: string): Promise<void> {
    this.#logger.log(
      `Received ${signal}, and the app has no listener for it. Ratchet drains its jobs before the process exits. ` +
        'Call app.enableShutdownHooks() to close the rest of the app too.',
    );
    // A process with PID 1, as in a container, survives an unhandled signal and may still enqueue jobs. So the
    // connections stay open in that case.
    return process.pid === 1 ? this.drain() : this.close();
  }

  async #drain(deadline: DrainDeadline): Promise<void> {
    const signals = this.#node && new DrainSignals();
    this.#unwatchSignals();
    try {
      if (this.#node && signals) await this.#drainNode(this.#node, deadline, signals);
      else await this.#saveOrAbandon(deadline, STEP_LIMITS.wait);
    } catch (error) {
      this.#logger.error(`The drain failed, but the shutdown continues: ${errorMessage(error)}`);
    } finally {
      this.#state = 'drained';
      this.#drained.notify();
      signals?.end();
    }
  }

  async #drainNode(node: WorkerNode, deadline: DrainDeadline, signals: DrainSignals): Promise<void> {
    const { clock, debug, logs } = this.#parts;
    const beganMs = clock.monotonicMs();
    node.drainsUntil(deadline);
    void signals.hurried.then(() => {
      if (deadline.leftMs > 0) deadline.moveTo(0);
    });
    // If the node is still starting, it gives up at its next startup step. Wait briefly for that.
    await deadline.wait(this.#opening, STEP_LIMITS.opening);
    void node.stopTimers();
    this.#step('timers', beganMs);
    // Save enqueued jobs first, because jobs that are only in memory are lost when the process exits.
    this.#step('intake', beganMs, await deadline.wait(this.#parts.intake.flush(), STEP_LIMITS.wait));
    // If the running jobs do not finish in time, move the deadline to now. A handler may have blocked the event loop
    // long past the deadline, and the remaining shutdown steps still need their time.
    if (!(await deadline.wait(node.whenIdle(), STEP_LIMITS.wait))) deadline.moveTo(0);
    this.#step('wait', beganMs);
    await debug.reach('drain.releasing', node.ref?.id ?? '');
    const unfinished = node.running > 0;
    this.#release(node, beganMs, signals.received);
    const recorded = await deadline.wait(node.whenRecorded(), STEP_LIMITS.release);
    this.#step('release', beganMs, unfinished && recorded);
    node.abort();
    this.#step('abort', beganMs, node.running > 0);
    await deadline.wait(node.whenEnded(), STEP_LIMITS.abort);
    node.stopListening();
    const [left] = await Promise.all([
      this.#leave(node, deadline),
      // Handlers may have enqueued more jobs since the first flush.
      this.#saveOrAbandon(deadline, STEP_LIMITS.leave),
      deadline.wait(node.whenLateOutcomesNoted(), STEP_LIMITS.leave),
      deadline.wait(logs.flush(), STEP_LIMITS.leave),
      deadline.wait(node.whenLeasesReleased(), STEP_LIMITS.leases),
    ]);
    this.#step('deregister', beganMs, left);
    this.#logger.debug(`Shutdown: ${this.#minorSteps.join(' ')}`);
  }

  /**
   * Saves the enqueued jobs that are still in memory. Buffered enqueues are given up only if saving times out, because
   * HTTP requests that are still being served must be able to enqueue.
   */
  async #saveOrAbandon(deadline: DrainDeadline, limit: StepLimit): Promise<void> {
    if (!(await deadline.wait(this.#parts.intake.flush(), limit))) this.#parts.intake.abandon();
  }

  #release(node: WorkerNode, beganMs: number, signal: string | undefined): void {
    const { refused } = node;
    const left = node.release();
    if (left > 0)
      this.#logger.warn('DRAIN_TIMED_OUT', {
        jobs: counted(left, 'job was', 'jobs were'),
        ms: Math.round(this.#parts.clock.monotonicMs() - beganMs),
        signal: signal && `, when ${signal} ended the wait`,
        they: left === 1 ? 'It was' : 'They were',
      });
    if (refused > 0)
      this.#logger.error(
        `The database refuses to record the outcome of ${counted(refused, 'job')}. ` +
          `${refused === 1 ? 'This job is' : 'These jobs are'} released and will run again. ` +
          'Earlier log lines show the error.',
      );
  }

  async #leave(node: WorkerNode, deadline: DrainDeadline): Promise<boolean> {
    const leaving = this.#announced.then(() => node.leave());
    if ((await deadline.wait(leaving, STEP_LIMITS.leave)) && (await leaving)) return true;
    if (!node.ref) return false;
    this.#logger.warn(node.holdsClaims ? 'NODE_STOPPED_WITH_JOBS' : 'NODE_NOT_UNREGISTERED', {
      node: node.ref.id,
    });
    return false;
  }

  #expectClose(): void {
    if (this.#closing || !this.#node) return;
    const warn = (): void => {
      if (!this.#closing) this.#logger.warn('APP_NOT_CLOSING');
    };
    this.#parts.clock.timer(NOT_CLOSED_MS, warn, true);
  }

  async #close(): Promise<void> {
    const { clock, resources, settings } = this.#parts;
    const drainedBefore = this.#state === 'drained';
    await this.drain();
    const waitedLong = await this.#awaitOtherDrains();
    const deadline = this.#deadline as DrainDeadline;
    // The deadline of an earlier drain may have passed long ago. Move it, so that the closing steps still get time.
    if (drainedBefore || waitedLong) deadline.moveTo(Math.min(deadline.leftMs, settings.drainTimeoutMs));
    const beganMs = clock.monotonicMs();
    const stopped = this.#node?.stop() ?? Promise.resolve();
    await Promise.all([
      deadline.wait(stopped, STEP_LIMITS.close),
      // Save the jobs that the last HTTP requests enqueued after the drain.
      this.#saveOrAbandon(deadline, { ...STEP_LIMITS.release, maxMs: Number.POSITIVE_INFINITY }),
    ]);
    for (const resource of resources) {
      await deadline.wait(this.#closeOne(resource), STEP_LIMITS[resource.isSlow ? 'slowClose' : 'close']);
    }
    this.#state = 'closed';
    if (!this.#node) return;
    this.#step('close', beganMs);
    // Keep watching for unhandled rejections until all handlers have ended, because a handler that outlives the drain
    // can still cause one.
    void this.#node.whenEnded().then(this.#unwatchRejections);
  }

  /**
   * Waits for the other instances of the app that are still draining, because their handlers may enqueue jobs on this
   * instance. Returns true if the wait was long enough to use up the time of the closing steps.
   */
  async #awaitOtherDrains(): Promise<boolean> {
    const { boot, clock } = this.#parts;
    const beganMs = clock.monotonicMs();
    await Promise.all(boot.drainsInProgress());
    return clock.monotonicMs() - beganMs > LONG_WAIT_FOR_OTHERS_MS;
  }

  /** Closes one resource. An error is only logged, so that the other resources are still closed. */
  async #closeOne(resource: Resource): Promise<void> {
    try {
      await resource.close();
    } catch (error) {
      this.#logger.warn('RESOURCE_NOT_CLOSED', { error });
    }
  }

  /**
   * Emits the event for a shutdown step, and logs the step. Pass `done` as false if the step had nothing to do or did
   * not finish, because its log line would then be untrue.
   */
  #step(step: DrainStep, beganMs: number, done = true): void {
    const { clock, events } = this.#parts;
    const tookMs = beganMs === 0 ? 0 : Math.round(clock.monotonicMs() - beganMs);
    events.emit('drain', { step, running: this.running, tookMs });
    if (!done) return;
    const elapsedMs = Math.round(clock.monotonicMs() - this.#shutdownBeganMs);
    if (MAIN_STEPS.has(step))
      this.#logger.log(`Shutdown: ${STEP_MESSAGES[step]} (${this.running} running, ${elapsedMs} ms).`);
    else this.#minorSteps.push(`${STEP_MESSAGES[step]} (${elapsedMs} ms).`);
  }
}

/** The steps that get a log line. The other steps share one debug line, because Nest prints debug lines by default. */
const MAIN_STEPS: ReadonlySet<DrainStep> = new Set(['claims', 'wait', 'release', 'abort', 'close']);

const STEP_MESSAGES: Record<DrainStep, string> = {
  claims: 'Stopped claiming jobs',
  timers: "Stopped the node's timers",
  intake: 'Saved all enqueued jobs',
  wait: 'Finished waiting for running jobs',
  release: 'Released the unfinished jobs',
  abort: 'Aborted the handlers that were still running',
  deregister: 'Unregistered the node',
  close: 'Closed the connections',
};
