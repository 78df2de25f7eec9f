/**
 * Provides the deadline of a shutdown, and handles SIGTERM and SIGINT. The steps of the shutdown are in runtime.ts,
 * which uses this file. Listening for a signal must never keep that signal from ending the process.
 */

import { constants } from 'node:os';
import { Alarm, type Clock, realTime } from '../../support/timing/clock.js';

/** The time limits for one step of the shutdown. */
export interface StepLimit {
  readonly maxMs: number;
  /** How long this step of the shutdown may continue after the shutdown's deadline has passed. */
  readonly overtimeMs: number;
}

/**
 * The single deadline of a shutdown. All steps share it, so that their waits for an unresponsive database do not add
 * up.
 */
export class DrainDeadline {
  readonly #startedMs: number;
  #atMs: number;
  readonly #waits = new Set<() => void>();

  constructor(
    private readonly clock: Clock,
    inMs: number,
  ) {
    this.#startedMs = clock.monotonicMs();
    this.#atMs = this.#startedMs + inMs;
  }

  get isHalfOver(): boolean {
    return this.clock.monotonicMs() >= (this.#startedMs + this.#atMs) / 2;
  }

  get leftMs(): number {
    return Math.max(0, this.#atMs - this.clock.monotonicMs());
  }

  /** Moves the deadline to `inMs` from now. This also affects waits that have already started. */
  moveTo(inMs: number): void {
    this.#atMs = this.clock.monotonicMs() + inMs;
    for (const arm of this.#waits) arm();
  }

  /**
   * Waits for `work`, and returns true if it resolves or rejects in time. Returns false if the time runs out, but does
   * not stop the work.
   */
  wait(work: Promise<unknown>, { maxMs, overtimeMs }: StepLimit): Promise<boolean> {
    const alarm = new Alarm(this.clock);
    const latestMs = this.clock.monotonicMs() + maxMs;
    return new Promise((resolve) => {
      const end = (inTime: boolean) => (): void => {
        alarm.clear();
        this.#waits.delete(arm);
        resolve(inTime);
      };
      const arm = (): void => {
        const endMs = Math.min(latestMs, this.#atMs + overtimeMs);
        alarm.set(Math.max(0, Math.ceil(endMs - this.clock.monotonicMs())), end(false));
      };
      this.#waits.add(arm);
      arm();
      work.then(end(true), end(true));
    });
  }
}

const SIGNALS = ['SIGTERM', 'SIGINT'] as const;
type Signal = NodeJS.Signals;

/** The signal listeners of all Ratchet runtimes in this process. They do not count as listeners of the app. */
const ownListeners = new WeakSet<object>();

/** The shape of the objects on which versions 3 and 4 of the package signal-exit count their listeners. */
type ExitEmitters = Record<string | symbol, { readonly count?: number } | undefined>;

/**
 * Returns true if the app has its own listener for the signal. Many tools load the package signal-exit, but its
 * listeners do not count. Like Ratchet's listeners, they act only when there is no other listener.
 */
function othersListen(on: NodeJS.Process, signal: Signal): boolean {
  const bystanders =
    ((globalThis as unknown as ExitEmitters)[Symbol.for('signal-exit emitter')]?.count ?? 0) +
    ((on as unknown as ExitEmitters)['__signal_exit_emitter__']?.count ?? 0);
  return on.listeners(signal).filter((listener) => !ownListeners.has(listener)).length > bystanders;
}

/** Returns true if the app handles the signal itself, as it does after `enableShutdownHooks()`. */
export const appListensFor = (signal: Signal): boolean => othersListen(process, signal);

/**
 * The callbacks to await before a signal ends the process. Each runtime that has not started to drain has one callback.
 */
const shutdowns = new Set<(signal: Signal) => Promise<void>>();

/**
 * Handles a signal for which the app has no listener: awaits `shutDown`, and then sends the signal again, so that the
 * process ends as it would without Ratchet. Returns a function that unregisters `shutDown`.
 */
export function onUnhandledSignal(shutDown: (signal: Signal) => Promise<void>): () => void {
  shutdowns.add(shutDown);
  listenIfNeeded();
  return () => {
    shutdowns.delete(shutDown);
    listenIfNeeded();
  };
}

function listenIfNeeded(): void {
  for (const signal of SIGNALS) {
    if (shutdowns.size === 0) process.off(signal, onSignal);
    // Prepend the listener, so that it can still see the app's `process.once` listeners. Node removes those as it calls
    // them.
    else if (!process.listeners(signal).includes(onSignal)) process.prependListener(signal, onSignal);
  }
  ownListeners.add(onSignal);
}

function onSignal(signal: Signal): void {
  if (othersListen(process, signal)) {
    // Remove this listener while the others run, because some listeners end the process only if they are the last one
    // registered.
    process.off(signal, onSignal);
    void Promise.resolve().then(listenIfNeeded);
    return;
  }
  // Start the shutdown only after the listeners of the package signal-exit have run. The shutdown removes Ratchet's
  // listener. If signal-exit saw no other listener, it would end the process immediately.
  void Promise.resolve().then(() => {
    const all = [...shutdowns].map((shutDown) => shutDown(signal));
    void Promise.allSettled(all).then(() => process.kill(process.pid, signal));
  });
}

/** Returns the code that a shell or an init process reports for a process that the signal has ended. */
const exitCodeOf = (signal: Signal): number => 128 + constants.signals[signal];

/** PID 1 gets this long to end by itself, so that an app that has closed everything keeps its own exit code. */
const PID_1_GRACE_MS = 1_000;
const exitsOnSignal = new WeakSet<NodeJS.Process>();

/**
 * Makes a signal that nobody handles end the process even if it has PID 1, as in a container. After a shutdown, Nest
 * ends the process by sending the signal again. Linux ignores that signal for PID 1, so any open timer or socket would
 * keep the process alive until SIGKILL.
 */
export function exitOnSignalAsPid1(on: NodeJS.Process = process, clock = realTime): void {
  if (on.pid !== 1 || exitsOnSignal.has(on)) return;
  exitsOnSignal.add(on);
  const listener = (signal: Signal): void => {
    const mustDrain = on.listeners(signal).some((other) => other !== listener && ownListeners.has(other));
    if (mustDrain || othersListen(on, signal)) return;
    clock.timer(PID_1_GRACE_MS, () => on.exit(exitCodeOf(signal)), true);
  };
  ownListeners.add(listener);
  for (const signal of SIGNALS) on.prependListener(signal, listener);
}

/**
 * Listens for SIGTERM and SIGINT during a drain, because a second signal means that the sender does not want to wait
 * any longer. While a listener exists, a signal does not end the process. So the listener is removed after the drain.
 * If a signal has arrived and the app has no listener for it, the signal is then sent again.
 */
export class DrainSignals {
  /** Resolves when the first signal arrives during the drain. */
  readonly hurried: Promise<void>;
  readonly #listener: (signal: Signal) => void;
  #received: Signal | undefined;
  #toResend: Signal | undefined;

  constructor(private readonly on: NodeJS.Process = process) {
    const { promise, resolve: hurry }: PromiseWithResolvers<void> = Promise.withResolvers();
    this.hurried = promise;
    // oxlint-disable-next-line eslint-js/no-restricted-syntax -- a node shuts down only once
    this.#listener = (signal) => {
      if (!othersListen(on, signal)) this.#toResend = signal;
      this.#received ??= signal;
      hurry();
    };
    ownListeners.add(this.#listener);
    // Each draining instance has a listener, and Node would report more than ten listeners as a leak.
    const maxListeners = on.getMaxListeners();
    on.setMaxListeners(0);
    for (const signal of SIGNALS) on.prependListener(signal, this.#listener);
    on.setMaxListeners(maxListeners);
  }

  /** The first signal that arrived during the drain, if any. */
  get received(): Signal | undefined {
    return this.#received;
  }

  /** Stops listening after the drain, and sends a signal again if the app had no listener for it. */
  end(): void {
    for (const signal of SIGNALS) this.on.off(signal, this.#listener);
    if (this.#toResend) this.on.kill(this.on.pid, this.#toResend);
  }
}
