import type {
  OnApplicationBootstrap,
  OnApplicationShutdown,
  OnModuleDestroy,
  OnModuleInit,
} from '@nestjs/common';
import type { NodeIdentityProvider } from '../cluster/node-identity.js';
import { describeError } from '../errors/describe-error.js';
import { counted, showValue } from '../errors/wording.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { ClusterCoordinator } from '../store/cluster-coordinator.js';
import { type Duration, durationMs } from '../support/input/values.js';
import { type LineLogger, loggerOf } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import type { DebugPoints, DrainStep, EngineEvents } from '../events/engine-events.js';
import type { RatchetSnapshot } from '../events/ratchet-monitor.js';
import { type Clock, Waiters, within } from '../support/timing/clock.js';
import type { LogKeeper } from './execution/log-keeper.js';
import { watchRejections } from './execution/rejections.js';
import type { AppBoot } from './node/app-boot.js';
import { DrainDeadline, DrainSignals, onUnheardSignal, type StepLimit } from './node/shutdown.js';
import { snapshotOf } from './node/snapshot.js';
import type { WorkerIntake, WorkerNode } from './node/worker-node.js';
import { NodeStopping } from './store-retries.js';

/** What a {@link RatchetRuntime} is doing. `draining` begins at once and never goes back. */
export type RuntimeState = 'idle' | 'starting' | 'running' | 'draining' | 'drained' | 'closed';

export interface DrainOptions {
  /** How long running jobs may take to finish. @defaultValue the module option `drainTimeout` */
  readonly timeout?: Duration;
}

export interface WorkerParts {
  readonly settings: WorkerSettings;
  readonly handlers: HandlerRegistry;
  readonly identity: NodeIdentityProvider;
  readonly coordinator: ClusterCoordinator;
  /** It is flushed first at a drain. */
  readonly intake: WorkerIntake;
  /** It is flushed last at a drain. */
  readonly logs: Pick<LogKeeper, 'flush'>;
  /** Claims wait for its end. */
  readonly boot: AppBoot;
  /** Handlers run on a client that the app closes in a hook of its own, so the drain must end before any of those. */
  readonly drainsFirst: boolean;
  /** They are closed last, in this order, and each within a bounded time. */
  readonly resources: readonly { close(): Promise<void> }[];
  readonly createNode: (logger: LineLogger) => WorkerNode;
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
}

/** All is over within 2 s after the timeout, whatever the database does. Most of that is for giving jobs back. */
const LIMITS = {
  opening: { mostMs: 1_000, overtimeMs: 1_000 },
  wait: { mostMs: Number.POSITIVE_INFINITY, overtimeMs: 0 },
  release: { mostMs: 3_000, overtimeMs: 1_400 },
  heed: { mostMs: 500, overtimeMs: 1_200 },
  leave: { mostMs: 3_000, overtimeMs: 1_550 },
  close: { mostMs: 1_500, overtimeMs: 1_750 },
} satisfies Record<string, StepLimit>;

/** Nest lets a close wait for the boot, so the boot waits for the node no longer than the drain's timeout and this. */
const BOOT_OVERTIME_MS = 1_500;
/** A shutdown that goes no further after the drain is worth a line after this long. */
const NOT_CLOSED_MS = 5_000;

/**
 * Starts, drains and closes the worker of this process: the only owner of its loops. Nest calls it by its hooks; call
 * {@link RatchetRuntime.drain} yourself, before `app.close()`, when jobs use clients that other modules close in
 * `onModuleDestroy`.
 *
 * Shutdown, in order, each step logged: no further claims; own timers stop; enqueued jobs are saved; running executions may
 * finish within the timeout; what is left is given back uncharged; then its signals are aborted; the node is unregistered;
 * connections close. Every method tolerates being called twice, too early, or during another.
 */
export class RatchetRuntime
  implements OnModuleInit, OnApplicationBootstrap, OnModuleDestroy, OnApplicationShutdown
{
  readonly #logger = loggerOf('RatchetRuntime');
  readonly #parts: WorkerParts;
  #state: RuntimeState = 'idle';
  #node: WorkerNode | undefined;
  #opening: Promise<void> = Promise.resolve();
  #startFault: string | undefined;
  /** How long the boot waited for a node that has not opened yet. A close may have waited with it. */
  #bootWaitMs = 0;
  #deadline: DrainDeadline | undefined;
  /** The drain was begun by Nest, and nobody has asked for one since. */
  #unasked = false;
  #starting: Promise<void> | undefined;
  #draining: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  #announced: Promise<void> = Promise.resolve();
  readonly #drained = new Waiters();
  #unwatchRejections: () => void = () => {};
  #unwatchSignals: () => void = () => {};

  constructor(parts: WorkerParts) {
    this.#parts = parts;
    if (parts.drainsFirst) {
      parts.boot.beforeShutdown = () => {
        this.onModuleDestroy();
        return this.drained();
      };
    }
  }

  get state(): RuntimeState {
    return this.#state;
  }

  /** Executions whose handlers have not returned. */
  get running(): number {
    return this.#node?.running ?? 0;
  }

  /** What {@link RatchetMonitor.snapshot} returns. Asks nobody and never throws. */
  snapshot(): RatchetSnapshot {
    const { identity, coordinator, settings } = this.#parts;
    const own = {
      state: this.state,
      running: this.running,
      worker: settings.worker,
      startFault: this.#startFault,
    };
    return snapshotOf(identity, coordinator, own, this.#node?.report());
  }

  /** Resolves when a drain, whoever began it, is over. */
  drained(): Promise<void> {
    return this.#drained.wait(this.#state === 'drained' || this.#state === 'closed');
  }

  onModuleInit(): void {
    this.#parts.boot.forgetReminders();
  }

  /** Registers the node. It claims when the hooks of all other modules have ended. */
  async onApplicationBootstrap(): Promise<void> {
    const { clock, settings } = this.#parts;
    const beganMs = clock.monotonicMs();
    const starting = this.#startOnce();
    const inTime = await within(clock, settings.drainTimeoutMs + BOOT_OVERTIME_MS, starting);
    if (this.#state === 'starting') {
      this.#bootWaitMs = clock.monotonicMs() - beganMs;
      // A close that has waited follows at once.
      clock.timer(BOOT_OVERTIME_MS, () => (this.#bootWaitMs = 0), true);
    }
    if (inTime) return starting;
    this.#logger.warn(
      `the node is not registered after ${Math.round(clock.monotonicMs() - beganMs)} ms: the app boots, and jobs run when the database answers`,
    );
    void starting.catch((error: unknown) => this.#couldNotBegin(error));
  }

  /** Not awaited: before its next hook Nest waits for the HTTP server, which one open stream keeps from closing. */
  onModuleDestroy(): void {
    if (this.#draining) return;
    void this.drain().then(() => this.#expectClose());
    this.#unasked = true;
  }

  onApplicationShutdown(): Promise<void> {
    return this.close();
  }

  /**
   * Registers the node and begins to claim; with `worker: 'drain'` it only looks after others, with `worker: false` it does
   * nothing. When the database is away it returns after the first failed try and goes on in the background: the application
   * must be able to boot and to say so. Called in an `onApplicationBootstrap` hook, it lets jobs run before the other hooks have ended.
   *
   * @throws what the database says when no waiting mends it (such as a missing permission).
   */
  start(): Promise<void> {
    this.#parts.boot.end();
    return this.#startOnce();
  }

  /** Stops claiming, at once and synchronously. Running executions go on. */
  beginDrain(): void {
    if (this.#state !== 'idle' && this.#state !== 'starting' && this.#state !== 'running') return;
    this.#state = 'draining';
    const node = this.#node;
    this.#parts.boot.forgetReminders();
    if (!node) return;
    node.stopClaims();
    this.#step('claims', 0);
    this.#announced = node.announceDrain();
  }

  /**
   * Stops politely: running executions may finish within the timeout, the rest is given back uncharged and aborted.
   * Never rejects. A second call waits for the first, whatever its timeout.
   */
  drain(options: DrainOptions = {}): Promise<void> {
    this.beginDrain();
    if (!this.#draining) {
      this.#deadline = new DrainDeadline(
        this.#parts.clock,
        this.#timeoutMs(options.timeout) - this.#bootWaitMs,
      );
      this.#draining = this.#drain(this.#deadline);
    } else if (this.#unasked && options.timeout !== undefined) {
      // From a hook of the app that Nest calls after ours.
      this.#deadline?.moveTo(this.#timeoutMs(options.timeout));
    }
    this.#unasked = false;
    return this.#draining;
  }

  /** Drains if nobody has, then closes what the worker opened. Takes the drain's timeout and 2 s at most. Never rejects. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** A drain must not fail for a misspelt timeout: it is told, and the default counts. */
  #timeoutMs(timeout: Duration | undefined): number {
    const { drainTimeoutMs } = this.#parts.settings;
    if (timeout === undefined) return drainTimeoutMs;
    const ms = durationMs(timeout);
    if (ms === undefined) {
      this.#logger.error(
        `drain: timeout ${showValue(timeout)} is no duration (milliseconds or '30s'); ${drainTimeoutMs} ms count`,
      );
    }
    return ms ?? drainTimeoutMs;
  }

  #startOnce(): Promise<void> {
    if (this.#state === 'idle') this.#starting = this.#start();
    return this.#starting ?? Promise.resolve();
  }

  async #start(): Promise<void> {
    this.#parts.boot.forgetReminders();
    if (this.#parts.settings.shutdownSignals)
      this.#unwatchSignals = onUnheardSignal((signal) => this.#shutDown(signal));
    if (!this.#parts.settings.worker) {
      this.#state = 'running';
      return;
    }
    this.#state = 'starting';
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
    void opening.catch((error: unknown) => this.#couldNotBegin(error));
  }

  /** Nest has been told that the boot is done: all that is left is to say it. */
  #couldNotBegin(error: unknown): void {
    this.#startFault = describeError(error).message;
    this.#logger.error(`the node could not begin: ${redactedMessage(error)}`);
  }

  #opened(node: WorkerNode): void {
    if (this.#state !== 'starting') return;
    this.#state = 'running';
    this.#bootWaitMs = 0;
    this.#parts.boot.whenOver(() => node.serve(), this.#parts.clock, this.#logger);
    const lanes = node.lanes.map(({ lane }) => lane);
    if (this.#parts.settings.worker === 'drain') {
      this.#logger.log(
        `node ${node.ref?.id ?? ''} (epoch ${node.ref?.epoch ?? ''}) takes back the work of nodes that stopped, and runs nothing`,
      );
      return;
    }
    if (lanes.length === 0) {
      // What each node runs for itself needs no lane.
      if (this.#parts.handlers.schedules().length > 0) return;
      this.#logger.warn(`node ${node.ref?.id ?? ''} has no @Job handler: it enqueues, but runs nothing`);
      return;
    }
    this.#logger.log(
      `node ${node.ref?.id ?? ''} (epoch ${node.ref?.epoch ?? ''}) serves ${lanes.join(', ')}`,
    );
  }

  #shutDown(signal: string): Promise<void> {
    this.#logger.log(
      `${signal}, and nobody else listens: draining before the process ends; app.enableShutdownHooks() would close the rest of the app too`,
    );
    // The first process of a container outlives a signal that it does not handle, and may still enqueue.
    return process.pid === 1 ? this.drain() : this.close();
  }

  async #drain(deadline: DrainDeadline): Promise<void> {
    const signals = this.#node && new DrainSignals();
    this.#unwatchSignals();
    try {
      if (this.#node && signals) await this.#drainNode(this.#node, deadline, signals);
      else await this.#saveOrAbandon(deadline, LIMITS.wait);
    } catch (error) {
      this.#logger.error(`shutdown: ${redactedMessage(error)}; going on`);
    } finally {
      this.#state = 'drained';
      this.#drained.tell();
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
    // A start in progress stops at its next step.
    await deadline.wait(this.#opening, LIMITS.opening);
    void node.stopTimers();
    this.#step('timers', beganMs);
    // First of all: what is only in memory is lost with the process.
    this.#step('intake', beganMs, await deadline.wait(this.#parts.intake.flush(), LIMITS.wait));
    // The overtime counts from now: a handler that blocked the event loop must not have used it up.
    if (!(await deadline.wait(node.whenIdle(), LIMITS.wait))) deadline.moveTo(0);
    this.#step('wait', beganMs);
    await debug.reach('drain.releasing', node.ref?.id ?? '');
    const unfinished = node.running > 0;
    this.#release(node, beganMs, signals.heard);
    const recorded = await deadline.wait(node.whenRecorded(), LIMITS.release);
    this.#step('release', beganMs, unfinished && recorded);
    node.abort();
    this.#step('abort', beganMs, node.running > 0);
    await deadline.wait(node.whenEnded(), LIMITS.heed);
    node.stopListening();
    const [left] = await Promise.all([
      this.#leave(node, deadline),
      // Handlers may have enqueued since.
      this.#saveOrAbandon(deadline, LIMITS.leave),
      deadline.wait(node.whenLateOutcomesNoted(), LIMITS.leave),
      deadline.wait(logs.flush(), LIMITS.leave),
    ]);
    this.#step('deregister', beganMs, left);
  }

  /** Nothing is given up while the database takes it: requests that are still served go on enqueueing. */
  async #saveOrAbandon(deadline: DrainDeadline, limit: StepLimit): Promise<void> {
    if (!(await deadline.wait(this.#parts.intake.flush(), limit))) this.#parts.intake.abandon();
  }

  #release(node: WorkerNode, beganMs: number, signal: string | undefined): void {
    const { refused } = node;
    const left = node.release();
    if (left > 0)
      this.#logger.warn(
        `${counted(left, 'execution')} did not finish within ${Math.round(this.#parts.clock.monotonicMs() - beganMs)} ms${signal ? ` (${signal} ended the wait)` : ''}: given back, uncharged`,
      );
    if (refused > 0)
      this.#logger.error(
        `the database refuses to record ${counted(refused, 'outcome')} (see the lines before): their jobs are given back and run again`,
      );
  }

  async #leave(node: WorkerNode, deadline: DrainDeadline): Promise<boolean> {
    const leaving = this.#announced.then(() => node.leave());
    if ((await deadline.wait(leaving, LIMITS.leave)) && (await leaving)) return true;
    if (!node.ref) return false;
    this.#logger.warn(
      node.holdsClaims
        ? `not everything of node ${node.ref.id} could be recorded: its jobs come back when a node of this id starts again, or when another finds it silent for longer than the grace, charged as after a crash`
        : `node ${node.ref.id} could not sign off in time; it holds no job, and another node removes its rows after the grace`,
    );
    return false;
  }

  #expectClose(): void {
    if (this.#closing || !this.#node) return;
    const warn = (): void => {
      if (this.#closing) return;
      this.#logger.warn(
        'shutdown: the drain is over, but the app does not close: a hook is slow, or Nest waits for an open HTTP connection ' +
          '(a stream, a long poll); end those in onModuleDestroy, or create the app with forceCloseConnections: true',
      );
    };
    this.#parts.clock.timer(NOT_CLOSED_MS, warn, true);
  }

  async #close(): Promise<void> {
    const { clock, resources, settings } = this.#parts;
    const drainedBefore = this.#state === 'drained';
    await this.drain();
    const deadline = this.#deadline as DrainDeadline;
    // That may be long ago.
    if (drainedBefore) deadline.moveTo(Math.min(deadline.leftMs, settings.drainTimeoutMs));
    const beganMs = clock.monotonicMs();
    const stopped = this.#node?.stop() ?? Promise.resolve();
    await Promise.all([
      deadline.wait(stopped, LIMITS.close),
      // What the last requests enqueued after the drain.
      this.#saveOrAbandon(deadline, { ...LIMITS.release, mostMs: Number.POSITIVE_INFINITY }),
    ]);
    for (const resource of resources) {
      await deadline.wait(this.#closeOne(resource), LIMITS.close);
    }
    this.#state = 'closed';
    if (!this.#node) return;
    this.#step('close', beganMs);
    // A body that outlives the drain may still leave a promise behind.
    void this.#node.whenEnded().then(this.#unwatchRejections);
  }

  /** One that cannot be closed must not keep the others open. */
  async #closeOne(resource: { close(): Promise<void> }): Promise<void> {
    try {
      await resource.close();
    } catch (error) {
      this.#logger.warn(`shutdown: ${redactedMessage(error)}; going on`);
    }
  }

  /** `done`: there was something to do, and it was done; else its line would not be true. */
  #step(step: DrainStep, beganMs: number, done = true): void {
    const { clock, events } = this.#parts;
    const tookMs = beganMs === 0 ? 0 : Math.round(clock.monotonicMs() - beganMs);
    events.emit('drain', { step, running: this.running, tookMs });
    if (done) this.#logger.log(`shutdown: ${STEP_LINES[step]} (${this.running} running, ${tookMs} ms)`);
  }
}

const STEP_LINES: Record<DrainStep, string> = {
  claims: 'no further claims',
  timers: 'own timers stopped',
  intake: 'what was enqueued is saved',
  wait: 'waited for running executions',
  release: 'the rest is given back',
  abort: 'the rest is aborted',
  deregister: 'the node has left',
  close: 'connections closed',
};
