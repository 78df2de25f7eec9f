/** Heartbeats from a worker thread, so that a handler that blocks the event loop does not make its node look dead. */

import { performance } from 'node:perf_hooks';
import { Worker } from 'node:worker_threads';
import { describeError, type ErrorDescription } from '../../errors/describe-error.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import type { HeartbeatThread } from '../../store/heartbeat-thread.js';
import type { NodeRef } from '../../store/membership.js';
import type { StoreConnection } from '../../store/store.js';
import { Alarm, type Clock, inOwnContext, within } from '../../support/timing/clock.js';
import {
  type Beater,
  type BeatListener,
  type BeatState,
  MAIN_THREAD_BEATS,
  MainThreadBeater,
} from './beater.js';

export interface WorkerThreadBeaterOptions {
  readonly program: HeartbeatThread;
  readonly clock: Clock;
  /** For the first connect, if this thread cannot be asked. */
  readonly settings?: object;
  /** The worker goes on so long without a sign of life of the main thread. */
  readonly stallMs: number;
  /** Takes over when no thread can be started. */
  readonly fallback: Beater;
}

/** Indexes of the shared memory. A store's script has the same. */
const ALIVE_AT = 0;
const RUNNING = 1;
const LAG = 2;
const INTERVAL = 3;
/** The time in the lower bits, above them the number of the node's name under which it was sent: one write for both. */
const ACKNOWLEDGED = 4;
/** Number of the last start that came to life. */
const STARTED = 5;
const CELLS = 6;
const TIME_BITS = 44n;

const STOP_MS = 1_500;
const RESTART_MS = 1_000;
/** A thread that shows no life for so long after its start is ended. */
const START_MS = 10_000;
/** After so many starts in a row without life there will be none. */
const MOST_LIFELESS = 3;
/** Nor after one of these: the script or its driver is not there, or threads are forbidden. */
const HOPELESS = /MODULE_NOT_FOUND|ERR_ACCESS_DENIED/;
/** When the main thread got through so often in a row where the worker did not, it is no outage that has just ended. */
const COVERED_WORTH_A_LINE = 3;
/** A password function that hangs for longer is asked again. */
const SETTINGS_MS = 60_000;

interface FromWorker {
  readonly type: 'answered' | 'failed' | 'settings?' | 'silent' | 'stopped';
  readonly reply?: unknown;
  readonly aliveAgoMs?: number;
  readonly node?: NodeRef;
  readonly error?: { readonly message: string; readonly code?: string };
}

/** Beats in a worker thread if the store supplies one, and otherwise in the main thread. */
export async function beaterOf(store: StoreConnection, clock: Clock, stallMs: number): Promise<Beater> {
  const program = await store.heartbeatThread?.();
  const fallback = new MainThreadBeater(store.nodes, clock);
  if (!program || 'reason' in program) {
    if (program) loggerOf('RatchetCluster').warn(`${program.reason}: ${MAIN_THREAD_BEATS}`);
    return fallback;
  }
  // Given its first settings, the thread can connect even if a handler blocks the main thread right away.
  const settings = await program.settings().catch(() => undefined);
  return new WorkerThreadBeater({ program, clock, stallMs, fallback, settings });
}

/**
 * Beats in a worker thread, with the store's script. A thread that dies is started again; where none can be started (a bundler left the
 * file out, the permission model forbids threads, the process has too many) the fallback beats. Each beat that fails in
 * the thread is sent again by the main thread: a node that reaches its database must never lose its lease.
 */
export class WorkerThreadBeater implements Beater {
  readonly #shared = new BigInt64Array(new SharedArrayBuffer(CELLS * BigInt64Array.BYTES_PER_ELEMENT));
  #listener: BeatListener | undefined;
  #state: BeatState | undefined;
  #worker: Worker | undefined;
  /** For the first sign of life of a thread, or for the start of the next. */
  readonly #alarm: Alarm;
  #starts = 0;
  #lifeless = 0;
  #naming = 0;
  #standingIn = false;
  /** Beats in a row that the main thread sent with success in place of the worker. */
  #covered = 0;
  /** When the last of them that was acknowledged was sent. */
  #coveredAtMs: number | undefined;
  #fallenBack = false;
  #asking = false;
  #stopped = false;
  #exit: Promise<void> = Promise.resolve();

  constructor(private readonly options: WorkerThreadBeaterOptions) {
    this.#alarm = new Alarm(options.clock);
  }

  get acknowledgedAtMs(): number | undefined {
    const times = [this.#ofThreadAtMs(), this.#coveredAtMs, this.options.fallback.acknowledgedAtMs];
    const known = times.filter((atMs) => atMs !== undefined);
    return known.length === 0 ? undefined : Math.max(...known);
  }

  #ofThreadAtMs(): number | undefined {
    const { clock } = this.options;
    const acknowledged = Atomics.load(this.#shared, ACKNOWLEDGED);
    if (acknowledged === 0n || acknowledged >> TIME_BITS !== BigInt(this.#naming)) return undefined;
    // Threads share the process's clock; ours counts from another beginning.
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
    try {
      this.#spawn(state);
    } catch (error) {
      this.#ended(describeError(error));
    }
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
    worker.on('message', (message: FromWorker) => inOwnContext(() => this.#heard(message)));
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
    const endIfLifeless = (): void => {
      if (!this.#isLive()) void worker.terminate();
    };
    this.#alarm.set(START_MS, endIfLifeless, { background: true });
  }

  /** Seen without a message, which would wait behind a blocked event loop. */
  #isLive(): boolean {
    return Atomics.load(this.#shared, STARTED) === BigInt(this.#starts);
  }

  #ended(cause: ErrorDescription | undefined): void {
    this.#alarm.clear();
    if (this.#stopped || !this.#state) return;
    this.#lifeless = this.#isLive() ? 0 : this.#lifeless + 1;
    // Node lists where it has looked in the lines that follow.
    const why = cause?.message.split('\n')[0] ?? 'it shows no life';
    if (this.#lifeless >= MOST_LIFELESS || HOPELESS.test(cause?.code ?? '')) {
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
      `the worker thread of the heartbeat does not start (${redactSecrets(why)}): ${MAIN_THREAD_BEATS}; ` +
        'if you bundle the application, keep nestjs-ratchet external',
    );
    this.#fallenBack = true;
    if (this.#listener) fallback.start(this.#listener);
    fallback.update(state);
  }

  #heard(message: FromWorker): void {
    if (message.type === 'settings?') {
      void this.#answerSettings();
      return;
    }
    if (this.#stopped) return;
    if (message.type === 'silent') this.#listener?.silenced(message.aliveAgoMs ?? 0);
    if (message.error) {
      this.#failed(this.options.program.fault(message.error));
      void this.#standIn(message.error.message);
    }
    if (message.type === 'answered') this.#setCovered(0);
    // The answer to a beat under an epoch that this process has left says nothing of it.
    if (message.type === 'answered' && message.node?.epoch === this.#state?.node.epoch) {
      this.#listener?.answered(this.options.program.decode(message.reply));
    }
  }

  /** While the main thread gets through, the node's heartbeat has not failed. */
  #failed(error: unknown): void {
    if (!this.#stopped && this.#covered === 0) this.#listener?.failed(error);
  }

  async #standIn(why: string): Promise<void> {
    const { program, clock } = this.options;
    const state = this.#state;
    if (this.#standingIn || !state) return;
    this.#standingIn = true;
    const sentAtMs = clock.monotonicMs();
    // When it fails here too, the worker's faults tell of it.
    const answer = await program.standIn?.(state).catch(() => undefined);
    this.#standingIn = false;
    if (this.#stopped || state.node.epoch !== this.#state?.node.epoch) return;
    this.#setCovered(answer ? this.#covered + 1 : 0);
    if (!answer) return;
    if (answer.alive) this.#coveredAtMs = sentAtMs;
    if (this.#covered === COVERED_WORTH_A_LINE) {
      this.#listener?.changed(
        `the worker thread of the heartbeat fails (${redactSecrets(why)}) while the other connections work: until it gets through, ${MAIN_THREAD_BEATS}; ` +
          `it needs one connection of its own, and sees nothing that the application has patched in ${program.driver}, dns or tls`,
      );
    }
    this.#listener?.answered(answer);
  }

  #setCovered(beats: number): void {
    if (beats === this.#covered) return;
    this.#covered = beats;
    this.#post({ type: 'covered', covered: beats >= COVERED_WORTH_A_LINE });
  }

  /** One question at a time. Without an answer the worker takes the last ones, or reports that there are none. */
  async #answerSettings(): Promise<void> {
    if (this.#asking) return;
    this.#asking = true;
    const free = (): void => void (this.#asking = false);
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

/** The same in all threads of the process. Not `process.hrtime`, which fake timers stop in this one. */
function monotonicMs(): number {
  return Math.floor(performance.timeOrigin + performance.now());
}

/** With their time as the thread counts it. */
function vitalsOf({ vitals }: BeatState): BeatState['vitals'] {
  return vitals && { text: vitals.text, takenMs: performance.timeOrigin + vitals.takenMs };
}

const PRELOAD = /^(-r|--require|--import|--loader|--experimental-loader)$/;
/** Without these, nothing can be imported under Yarn's Plug'n'Play. */
const OF_YARN = /(^|[/\\])\.pnp\.[^/\\]+$/;
const SWITCH =
  /^--(preserve-symlinks|tls-(min|max)-v1\.\d|no-(network-family-autoselection|warnings|deprecation))$/;

/**
 * Which of the process's flags the heartbeat's thread gets. Node would run every preload in it a second time (an agent, a metrics
 * server on the same port), and refuses to start a thread that is given a flag of the whole process. So it gets only what it needs
 * to find the driver and the database as the main thread does.
 */
function threadFlags(): { execArgv: string[]; env: NodeJS.ProcessEnv } {
  const words = [...wordsOf(process.env['NODE_OPTIONS'] ?? ''), ...process.execArgv];
  const execArgv = words.flatMap((word, index) => {
    const [name = '', value = words[index + 1] ?? ''] = word.split(/=(.*)/);
    const flag = name.replaceAll('_', '-');
    if (SWITCH.test(flag)) return [flag];
    return flag === '--dns-result-order' || (PRELOAD.test(flag) && OF_YARN.test(value)) ? [flag, value] : [];
  });
  return { execArgv, env: { ...process.env, NODE_OPTIONS: '' } };
}

/** As Node reads them: spaces separate, but not within double quotes, where a backslash escapes. */
function wordsOf(options: string): string[] {
  const unquote = (quoted: string): string => quoted.slice(1, -1).replace(/\\(.)/g, '$1');
  const words = options.match(/(?:[^\s"]|"(?:\\.|[^"\\])*")+/g) ?? [];
  return words.map((word) => word.replace(/"(?:\\.|[^"\\])*"/g, unquote));
}
