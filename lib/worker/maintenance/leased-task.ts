/**
 * Runs one periodic maintenance task under a lease, so that normally only one node of the cluster runs the task at a
 * time. `Maintenance` creates one instance for each task. The lease only avoids duplicate work, so the task must stay
 * correct even if two nodes run it at the same time.
 */
import type { NodeRef } from '../../store/nodes/membership.js';
import type { LockStore } from '../../store/locks/lock-store.js';
import type { UpkeepTask } from '../../store/upkeep/store-upkeep.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * If a node dies during a run, its lease blocks the other nodes for at most this long. A live node renews the lease
 * while the task runs.
 */
const LEASE_MS = 5 * 60_000;
const RENEW_MS = LEASE_MS / 3;

export interface LeasedTaskParts extends Omit<UpkeepTask, 'everyMs'>, Pick<NodeBasics, 'clock' | 'events'> {
  /** The pause between two runs. A function is called before each pause. */
  readonly everyMs: number | (() => number);
  readonly node: NodeRef;
  readonly locks: LockStore;
  readonly onError: (task: string, error: unknown) => void;
}

/**
 * Runs a task at startup and then every `everyMs`. A run that loses its lease is aborted. A run that fails is reported
 * to `onError`, and the next run still starts on schedule.
 */
export class LeasedTask {
  readonly #rounds: PeriodicTask;
  #stopped = false;
  #abortController: AbortController | undefined;
  /** True if the node has kept the lease after its last run (see `keepMs`). */
  #isLeaseKept = false;

  constructor(private readonly parts: LeasedTaskParts) {
    this.#rounds = new PeriodicTask({
      clock: parts.clock,
      everyMs: parts.everyMs,
      run: () => this.#run(),
      onError: (error) => this.#reportFailure(error),
      background: true,
    });
  }

  start(): void {
    if (!this.#stopped) this.#rounds.startNow();
  }

  /** Stops scheduling runs, aborts the current run, and resolves when that run has ended. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#abortController?.abort(new Error('The node is stopping.'));
    // Release the lease before the first `await`, because the caller may immediately start a new task that needs the
    // same lease.
    const releasing = this.#rounds.isRunning ? undefined : this.#releaseKeptLease();
    await this.#rounds.stop();
    await (releasing ?? this.#releaseKeptLease());
  }

  /** Runs the task once. Never rejects. */
  runOnce(): Promise<void> {
    return this.#rounds.runOnce();
  }

  /** Runs the task once more, after the current run if there is one. Never rejects. */
  async runAgain(): Promise<void> {
    if (this.#rounds.isRunning) await this.runOnce();
    if (!this.#stopped) await this.runOnce();
  }

  async #run(): Promise<void> {
    const { name, node, locks, events, work, keepMs } = this.parts;
    let done = false;
    if (!(await locks.tryLock(name, LEASE_MS, node))) {
      events.emit('maintenance', { task: name, outcome: 'elsewhere' });
      return;
    }
    const controller = new AbortController();
    this.#abortController = controller;
    if (this.#stopped) controller.abort(new Error('The node is stopping.'));
    const renewals = this.#startRenewals(controller);
    try {
      await work(controller.signal);
      done = true;
    } finally {
      void renewals.stop();
      if (done && keepMs !== undefined && !this.#stopped)
        this.#isLeaseKept = await locks.renew(name, keepMs, node);
      else await locks.release(name, node);
    }
    events.emit('maintenance', { task: name, outcome: 'done' });
  }

  #reportFailure(error: unknown): void {
    const { name, events, onError } = this.parts;
    // Errors are expected when a shutdown interrupts the run, so they are not logged.
    if (!this.#stopped) onError(name, error);
    events.emit('maintenance', { task: name, outcome: 'failed' });
  }

  async #releaseKeptLease(): Promise<void> {
    if (!this.#isLeaseKept) return;
    this.#isLeaseKept = false;
    const { name, node, locks } = this.parts;
    // A failed release does no harm, because the lease expires by itself.
    await locks.release(name, node).catch(() => undefined);
  }

  #startRenewals(controller: AbortController): PeriodicTask {
    const { name, node, locks, clock } = this.parts;
    const renewals = new PeriodicTask({
      clock,
      everyMs: RENEW_MS,
      run: async () => {
        if (await locks.renew(name, LEASE_MS, node)) return;
        void renewals.stop();
        controller.abort(new Error('Another node has taken over the lease.'));
      },
      // A database error does not mean that the lease is lost. If another node takes the lease, a later renewal detects
      // that.
      onError: () => undefined,
      background: true,
    });
    renewals.start();
    return renewals;
  }
}
