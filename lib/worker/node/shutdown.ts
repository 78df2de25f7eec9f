/** What begins and ends a shutdown from outside: its deadline, and the signals of the process. Its steps are in runtime.ts. */

import { Alarm, type Clock } from '../../support/timing/clock.js';

/** How long a step of the shutdown may take. */
export interface StepLimit {
  readonly mostMs: number;
  /** It also ends so long after the drain's timeout. */
  readonly overtimeMs: number;
}

/** The one deadline of a shutdown: every step counts from it, so that waits for a silent database do not add up. */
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

  /** Also for the waits that are under way. */
  moveTo(inMs: number): void {
    this.#atMs = this.clock.monotonicMs() + inMs;
    for (const arm of this.#waits) arm();
  }

  /** False: the time was up (the work goes on). A rejection counts as done. */
  wait(work: Promise<unknown>, { mostMs, overtimeMs }: StepLimit): Promise<boolean> {
    const alarm = new Alarm(this.clock);
    const latestMs = this.clock.monotonicMs() + mostMs;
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

/** Listeners of this kind, of every runtime of the process: they are no reason for a signal not to end it. */
const ours = new WeakSet<object>();

/** Where the package signal-exit, in versions 4 and 3, counts its listeners. */
type ExitEmitters = Record<string | symbol, { readonly count?: number } | undefined>;

/** Listeners of signal-exit, which many tools load, do not count: they too act only when nobody else listens. */
function othersListen(on: NodeJS.Process, signal: Signal): boolean {
  const bystanders =
    ((globalThis as unknown as ExitEmitters)[Symbol.for('signal-exit emitter')]?.count ?? 0) +
    ((on as unknown as ExitEmitters)['__signal_exit_emitter__']?.count ?? 0);
  return on.listeners(signal).filter((listener) => !ours.has(listener)).length > bystanders;
}

/** Whether the app handles the signal itself, as it does after `enableShutdownHooks()`. */
export const appHears = (signal: Signal): boolean => othersListen(process, signal);

/** What is to be done before a signal ends the process: one for each runtime that has not begun to drain. */
const shutdowns = new Set<(signal: Signal) => Promise<void>>();

/**
 * On a signal that nobody else listens to, awaits `shutDown` and sends the signal again, so that the process ends as it would have.
 * Returns the function that takes it back.
 */
export function onUnheardSignal(shutDown: (signal: Signal) => Promise<void>): () => void {
  shutdowns.add(shutDown);
  listenIfNeeded();
  return () => {
    shutdowns.delete(shutDown);
    listenIfNeeded();
  };
}

function listenIfNeeded(): void {
  for (const signal of SIGNALS) {
    if (shutdowns.size === 0) process.off(signal, hear);
    // In front: a listener of `process.once` is gone by the time that those behind it are called.
    else if (!process.listeners(signal).includes(hear)) process.prependListener(signal, hear);
  }
  ours.add(hear);
}

function hear(signal: Signal): void {
  if (othersListen(process, signal)) {
    // They find the process as it is without us: some end it only when they are its last listener.
    process.off(signal, hear);
    void Promise.resolve().then(listenIfNeeded);
    return;
  }
  // After the listeners of signal-exit, which would end the process once they find us gone.
  void Promise.resolve().then(() => {
    const all = [...shutdowns].map((shutDown) => shutDown(signal));
    void Promise.allSettled(all).then(() => process.kill(process.pid, signal));
  });
}

/**
 * Hears the signals that come while a node drains: whoever sends a second one does not want to wait any longer. Lives only while
 * the drain runs, since a listener for a signal keeps that signal from ending the process; for the same reason a signal that
 * nobody else listens to is sent again when the drain is over.
 */
export class DrainSignals {
  /** Resolves when the first signal comes. */
  readonly hurried: Promise<void>;
  readonly #listener: (signal: Signal) => void;
  #heard: Signal | undefined;
  #again: Signal | undefined;

  constructor(private readonly on: NodeJS.Process = process) {
    let hurry: () => void = () => {};
    this.hurried = new Promise((resolve) => (hurry = resolve));
    this.#listener = (signal) => {
      if (!othersListen(on, signal)) this.#again = signal;
      this.#heard ??= signal;
      hurry();
    };
    ours.add(this.#listener);
    for (const signal of SIGNALS) on.prependListener(signal, this.#listener);
  }

  /** The first signal, if one came. */
  get heard(): Signal | undefined {
    return this.#heard;
  }

  /** The drain is over. */
  end(): void {
    for (const signal of SIGNALS) this.on.off(signal, this.#listener);
    if (this.#again) this.on.kill(this.on.pid, this.#again);
  }
}
