/**
 * Sends heartbeats from a worker thread, so that a handler that blocks the event loop does not make its node look dead.
 * The store supplies the thread's script, and nest/worker-providers.ts creates the beater. A node that can reach its
 * database must never lose its lease, so the main thread takes over whenever the worker thread fails.
 */

import { performance } from 'node:perf_hooks';
import { Worker } from 'node:worker_threads';
import { describeError, type ErrorDescription, errorMessage } from '../../errors/describe-error.js';
import { nodeFlags } from '../../support/node-flags.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { HeartbeatThread } from '../../store/nodes/heartbeat-thread.js';
import type { NodeRef } from '../../store/nodes/membership.js';
import type { StoreConnection } from '../../store/store.js';
import { Alarm, type Clock, inOwnContext, within } from '../../support/timing/clock.js';
import { type Beater, type BeatListener, type BeatState, MainThreadBeater } from './beater.js';

export interface WorkerThreadBeaterOptions {
  readonly program: HeartbeatThread;
  readonly clock: Clock;
  /**
   * The connection settings for the thread's first connection, in case the main thread is blocked and cannot supply
   * them.
   */
  readonly settings?: object;
  /** The time for which the worker thread keeps sending heartbeats while the main thread is blocked. */
  readonly stallMs: number;
  /** Sends the heartbeats from the main thread if no worker thread can be started. */
  readonly fallback: Beater;
}

/**
 * The indexes of the cells in the shared memory. The thread's script, which the store supplies, must use the same
 * indexes.
 */
const ALIVE_AT = 0;
const RUNNING = 1;
const LAG = 2;
const INTERVAL = 3;
/**
 * This cell of the shared memory describes the last acknowledged heartbeat. The lower bits hold the time at which it
 * was sent. The upper bits hold a counter (`naming`) that increases each time the node registers again. Using one cell
 * lets the thread write both values atomically.
 */
const ACKNOWLEDGED = 4;
/** Thread starts are numbered. This cell of the shared memory holds the number of the last thread that began to run. */
const STARTED = 5;
const CELLS = 6;
const TIME_BITS = 44n;

const STOP_MS = 1_500;
const RESTART_MS = 1_000;
/** A thread that is still not running this long after its start is terminated. */
const START_MS = 10_000;
/**
 * Loading the driver can take seconds on a busy machine. Until the thread runs, the main thread sends a heartbeat each
 * time this fraction of the grace period has passed without one.
 */
const COVER_FRACTION = 1 / 3;
/** After this many failed thread starts in a row, the main thread takes over permanently. */
const MAX_FAILED_STARTS = 3;
/**
 * The error codes after which another start is pointless: the script or the driver is missing, or threads are
 * forbidden.
 */
const PERMANENT_START_ERRORS = /MODULE_NOT_FOUND|ERR_ACCESS_DENIED/;
/**
 * When a heartbeat fails in the worker thread, the main thread resends it. A warning is logged after this many
 * successful resends in a row. A single one does not prove that the worker thread is broken, because a database outage
 * may just have ended.
 */
const WARN_AFTER_COVERED = 3;
/**
 * If a request for the connection settings hangs for this long, for example in a password function, a new request is
 * allowed.
 */
const SETTINGS_MS = 60_000;

interface FromWorker {
  readonly type: 'answered' | 'failed' | 'settings?' | 'silent' | 'stopped';
  readonly reply?: unknown;
  readonly aliveAgoMs?: number;
  readonly node?: NodeRef;
  readonly error?: { readonly message: string; readonly code?: string };
}

/**
 * Creates the object that sends the node's heartbeats. It uses a worker thread if the store supplies a script for one,
 * and otherwise the main thread.
 */
export async function createBeater(
  store: StoreConnection,
  clock: Clock,
  stallMs: number,
  logger: EngineLogger,
): Promise<Beater> {
  const program = await store.heartbeatThread?.();
  const fallback = new MainThreadBeater(store.nodes, clock);
  if (!program || 'reason' in program) {
    if (program)
      logger.named('RatchetCluster').warn('HEARTBEAT_IN_MAIN_THREAD', {
        problem: `The heartbeat cannot run in a worker thread: ${program.reason}.`,
      });
    return fallback;
  }
  // Fetch the connection settings in advance, so that the thread can connect even if a handler blocks the main thread
  // right away.
  const settings = await program.settings().catch(() => undefined);
  return new WorkerThreadBeater({ program, clock, stallMs, fallback, settings });
}

/**
 * Sends heartbeats from a worker thread that runs the store's script. A thread that dies is restarted, and the main
 * thread resends each heartbeat that fails in the thread.
 *
 * The fallback beater takes over if no thread can be started. That happens if a bundler left the script out, Node's
 * permission model forbids threads, or the process has too many threads.
 */
export class WorkerThreadBeater implements Beater {
  readonly #shared = new BigInt64Array(new SharedArrayBuffer(CELLS * BigInt64Array.BYTES_PER_ELEMENT));
  #listener: BeatListener | undefined;
  #state: BeatState | undefined;
  #worker: Worker | undefined;
  /** A timer with two uses: it checks that a new thread has started running, or it restarts a thread that has ended. */
  readonly #alarm: Alarm;
  #starts = 0;
  #startedAtMs = 0;
  #failedStarts = 0;
  /**
   * Counts how often the node has registered again with a new epoch. The worker thread stores this number with each
   * acknowledged heartbeat, which shows which registration the heartbeat belongs to.
   */
  #naming = 0;
  #standingIn = false;
  /**
   * The number of heartbeats in a row that failed in the worker thread, and that the main thread then sent
   * successfully.
   */
  #covered = 0;
  /** When the main thread last succeeded in resending a heartbeat that had failed in the worker thread. */
  #coveredAtMs: number | undefined;
  #fallenBack = false;
  #isFetchingSettings = false;
  #stopped = false;
  #exit: Promise<void> = Promise.resolve();

  constructor(private readonly options: WorkerThreadBeaterOptions) {
    this.#alarm = new Alarm(options.clock);
  }

  get acknowledgedAtMs(): number | undefined {
    const times = [this.#threadAcknowledgedAtMs(), this.#coveredAtMs, this.options.fallback.acknowledgedAtMs];
    const known = times.filter((atMs) => atMs !== undefined);
    return known.length === 0 ? undefined : Math.max(...known);
  }

  #threadAcknowledgedAtMs(): number | undefined {
    const { clock } = this.options;
    const acknowledged = Atomics.load(this.#shared, ACKNOWLEDGED);
    if (acknowledged === 0n || acknowledged >> TIME_BITS !== BigInt(this.#naming)) return undefined;
    // The thread stores the time on a clock that all threads share. Convert it to the injected clock, which has a
    // different origin.
    return clock.monotonicMs() - (monotonicMs() - Number(BigInt.asUintN(Number(TIME_BITS), acknowledged)));
  }

  start(listener: BeatListener): void {
    this.#listener = listener;
  }

  update(state: BeatState): void {
    if (this.#stopped) return;
    const before = this.#state;
    this.#state = state;
    this.#write(ALIVE_AT, monotonicMs());
    this.#write(RUNNING, state.running);
    this.#write(LAG, state.lagMs);
    this.#write(INTERVAL, state.intervalMs);
    this.#post({ type: 'vitals', vitals: vitalsOf(state) });
    const renamed = before !== undefined && before.node.epoch !== state.node.epoch;
    if (renamed) {
      this.#naming += 1;
      this.#coveredAtMs = undefined;
    }
    if (this.#fallenBack) this.options.fallback.update(state);
    else if (!before) this.#start(state);
    else if (renamed) this.#post({ type: 'node', node: state.node, naming: this.#naming });
    else if (!this.#isLive()) this.#coverStart(state);
  }

  beatNow(): void {
    if (this.#fallenBack) this.options.fallback.beatNow();
    else this.#post({ type: 'now' });
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#alarm.clear();
    if (this.#fallenBack) await this.options.fallback.stop();
    const worker = this.#worker;
    if (!worker) return;
    this.#post({ type: 'stop' });
    if (!(await within(this.options.clock, STOP_MS, this.#exit))) await worker.terminate();
  }

  #start(state: BeatState): void {
    this.#starts += 1;
    this.#startedAtMs = this.options.clock.monotonicMs();
    try {
      this.#spawn(state);
    } catch (error) {
      this.#ended(describeError(error));
    }
  }

  #coverStart({ graceMs }: BeatState): void {
    const silentMs = this.options.clock.monotonicMs() - (this.acknowledgedAtMs ?? this.#startedAtMs);
    if (silentMs >= graceMs * COVER_FRACTION) void this.#standIn('it has not started yet');
  }

  #spawn(state: BeatState): void {
    const { program, stallMs } = this.options;
    const worker = new Worker(program.script(), {
      workerData: {
        ...program.data,
        shared: this.#shared.buffer,
        graceMs: state.graceMs,
        node: state.node,
        vitals: vitalsOf(state),
        naming: this.#naming,
        start: this.#starts,
        stallMs,
        settings: this.options.settings,
      },
      ...threadFlags(),
    });
    this.#worker = worker;
    worker.unref();
    worker.on('message', (message: FromWorker) => inOwnContext(() => this.#onMessage(message)));
    let cause: ErrorDescription | undefined;
    worker.on('error', (error) => {
      cause = describeError(error);
      if (this.#isLive()) inOwnContext(() => this.#failed(error));
    });
    this.#exit = new Promise((resolve) => {
      worker.once('exit', () => {
        this.#worker = undefined;
        inOwnContext(() => this.#ended(cause));
        resolve();
      });
    });
    const endIfNotRunning = (): void => {
      if (!this.#isLive()) void worker.terminate();
    };
    this.#alarm.set(START_MS, endIfNotRunning, { background: true });
  }

  /**
   * Returns true if the latest thread has started running. This reads shared memory, because a message would be delayed
   * by a blocked event loop.
   */
  #isLive(): boolean {
    return Atomics.load(this.#shared, STARTED) === BigInt(this.#starts);
  }

  #ended(cause: ErrorDescription | undefined): void {
    this.#alarm.clear();
    if (this.#stopped || !this.#state) return;
    this.#failedStarts = this.#isLive() ? 0 : this.#failedStarts + 1;
    // Keep only the first line. In an error about a missing module, the other lines list where Node searched.
    const why = cause?.message.split('\n')[0] ?? 'the thread does not respond';
    if (this.#failedStarts >= MAX_FAILED_STARTS || PERMANENT_START_ERRORS.test(cause?.code ?? '')) {
      this.#fallBack(this.#state, why);
      return;
    }
    void this.#standIn(why);
    this.#alarm.set(RESTART_MS, () => {
      if (!this.#stopped && this.#state) this.#start(this.#state);
    });
  }

  #fallBack(state: BeatState, why: string): void {
    const { fallback } = this.options;
    this.#listener?.changed(
      `The heartbeat's worker thread cannot be started (${why}).`,
      'If you bundle the app, mark nestjs-ratchet as external.',
    );
    this.#fallenBack = true;
    if (this.#listener) fallback.start(this.#listener);
    fallback.update(state);
  }

  #onMessage(message: FromWorker): void {
    if (message.type === 'settings?') {
      void this.#answerSettings();
      return;
    }
    if (this.#stopped) return;
    if (message.type === 'silent') this.#listener?.silenced(message.aliveAgoMs ?? 0);
    if (message.error) {
      this.#failed(this.options.program.fault(message.error));
      void this.#standIn(errorMessage(message.error));
    }
    if (message.type === 'answered') this.#setCovered(0);
    // Ignore the reply if the node has registered again since the heartbeat was sent, because the reply describes the
    // old registration.
    if (message.type === 'answered' && message.node?.epoch === this.#state?.node.epoch) {
      this.#listener?.answered(this.options.program.decode(message.reply));
    }
  }

  /**
   * Reports a failure of the worker thread. Nothing is reported as long as the main thread manages to send the
   * heartbeats instead.
   */
  #failed(error: unknown): void {
    if (!this.#stopped && this.#covered === 0) this.#listener?.failed(error);
  }

  async #standIn(why: string): Promise<void> {
    const { program, clock } = this.options;
    const state = this.#state;
    if (this.#standingIn || !state) return;
    this.#standingIn = true;
    const sentAtMs = clock.monotonicMs();
    // An error here can be ignored, because the worker thread's own failures are reported.
    const answer = await program.standIn?.(state).catch(() => undefined);
    this.#standingIn = false;
    if (this.#stopped || state.node.epoch !== this.#state?.node.epoch) return;
    this.#setCovered(answer ? this.#covered + 1 : 0);
    if (!answer) return;
    if (answer.alive) this.#coveredAtMs = sentAtMs;
    if (this.#covered === WARN_AFTER_COVERED) {
      this.#listener?.changed(
        `The heartbeat's worker thread keeps failing (${why}), although other connections work.` +
          (program.advice ? ` ${program.advice}` : ''),
        `This lasts until the thread works again. The thread needs one connection of its own, ` +
          `and does not see any patches that the app has applied to ${program.driver}, dns or tls.`,
      );
    }
    this.#listener?.answered(answer);
  }

  #setCovered(beats: number): void {
    if (beats === this.#covered) return;
    this.#covered = beats;
    this.#post({ type: 'covered', covered: beats >= WARN_AFTER_COVERED });
  }

  /**
   * Sends fresh connection settings to the worker thread, one request at a time. Without a reply, the thread uses its
   * previous settings, or reports that it has none.
   */
  async #answerSettings(): Promise<void> {
    if (this.#isFetchingSettings) return;
    this.#isFetchingSettings = true;
    const free = (): void => void (this.#isFetchingSettings = false);
    const cancel = this.options.clock.timer(SETTINGS_MS, free, true);
    try {
      this.#post({ type: 'settings', settings: await this.options.program.settings() });
    } catch (error) {
      this.#failed(error);
    }
    cancel();
    free();
  }

  #post(message: object): void {
    this.#worker?.postMessage(message);
  }

  #write(index: number, value: number): void {
    Atomics.store(this.#shared, index, BigInt(Math.round(value)));
  }
}

/**
 * Returns a time that is the same in all threads of the process. `process.hrtime` is avoided, because fake timers
 * freeze it in the main thread.
 */
function monotonicMs(): number {
  return Math.floor(performance.timeOrigin + performance.now());
}

/** Returns the node's stats, with their timestamp converted to the clock that the worker thread uses. */
function vitalsOf({ vitals }: BeatState): BeatState['vitals'] {
  return vitals && { text: vitals.text, takenMs: performance.timeOrigin + vitals.takenMs };
}

const PRELOAD = /^(-r|--require|--import|--loader|--experimental-loader)$/;
/** Matches the preload files of Yarn's Plug'n'Play, without which the thread could not import any package. */
const YARN_PNP_FILE = /(^|[/\\])\.pnp\.[^/\\]+$/;
const SWITCH =
  /^--(preserve-symlinks|tls-(min|max)-v1\.\d|no-(network-family-autoselection|warnings|deprecation))$/;

/**
 * Selects the Node flags for the heartbeat's thread. The thread gets only the flags that it needs to find the driver
 * and the database in the same way as the main thread. With all flags, Node would run every preloaded module a second
 * time, such as an APM agent or a metrics server on a fixed port. Node also rejects process-wide flags for a thread.
 */
function threadFlags(): { execArgv: string[]; env: NodeJS.ProcessEnv } {
  const execArgv = nodeFlags().flatMap(({ flag, value }) => {
    if (SWITCH.test(flag)) return [flag];
    return flag === '--dns-result-order' || (PRELOAD.test(flag) && YARN_PNP_FILE.test(value))
      ? [flag, value]
      : [];
  });
  return { execArgv, env: { ...process.env, NODE_OPTIONS: '' } };
}
