import type { EngineEvents } from '../../events/engine-events.js';
import type { NodeRef } from '../../store/membership.js';
import type { LockStore } from '../../store/lock-store.js';
import type { UpkeepTask } from '../../store/store-upkeep.js';
import type { Clock } from '../../support/timing/clock.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';

/** A node that dies in a round blocks the others for so long at most; one that lives renews the lease while it works. */
const LEASE_MS = 5 * 60_000;
const RENEW_MS = LEASE_MS / 3;

export interface LeasedTaskParts extends UpkeepTask {
  readonly node: NodeRef;
  readonly locks: LockStore;
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly onError: (task: string, error: unknown) => void;
}

/**
 * Work that one node of the cluster does at a time: at start, then every `everyMs`. The lease only saves work; the work
 * must be right when two nodes do it at once. A round that loses its lease is called off; one that fails is told, and the
 * next one comes all the same.
 */
export class LeasedTask {
  readonly #rounds: PeriodicTask;
  #stopped = false;
  #calling: AbortController | undefined;
  #kept = false;

  constructor(private readonly parts: LeasedTaskParts) {
    this.#rounds = new PeriodicTask({
      clock: parts.clock,
      everyMs: parts.everyMs,
      run: () => this.#run(),
      onError: (error) => this.#failed(error),
      background: true,
    });
  }

  start(): void {
    if (!this.#stopped) this.#rounds.startNow();
  }

  /** No further round; calls the running one off and resolves when it has ended. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#calling?.abort(new Error('the node stops'));
    // Sent before anything that the caller does next: its next task may want the lease.
    const given = this.#rounds.isRunning ? undefined : this.#giveUpKept();
    await this.#rounds.stop();
    await (given ?? this.#giveUpKept());
  }

  /** One round. Never rejects. */
  runOnce(): Promise<void> {
    return this.#rounds.runOnce();
  }

  async #run(): Promise<void> {
    const { name, node, locks, events, work, keepMs } = this.parts;
    let done = false;
    if (!(await locks.tryLock(name, LEASE_MS, node))) {
      events.emit('maintenance', { task: name, outcome: 'elsewhere' });
      return;
    }
    const calling = new AbortController();
    this.#calling = calling;
    if (this.#stopped) calling.abort(new Error('the node stops'));
    const renewals = this.#keepLease(calling);
    try {
      await work(calling.signal);
      done = true;
    } finally {
      void renewals.stop();
      if (done && keepMs !== undefined && !this.#stopped) this.#kept = await locks.renew(name, keepMs, node);
      else await locks.release(name, node);
    }
    events.emit('maintenance', { task: name, outcome: 'done' });
  }

  #failed(error: unknown): void {
    const { name, events, onError } = this.parts;
    // A round that the node's end cut off is no news.
    if (!this.#stopped) onError(name, error);
    events.emit('maintenance', { task: name, outcome: 'failed' });
  }

  async #giveUpKept(): Promise<void> {
    if (!this.#kept) return;
    this.#kept = false;
    const { name, node, locks } = this.parts;
    // It expires anyway.
    await locks.release(name, node).catch(() => undefined);
  }

  #keepLease(calling: AbortController): PeriodicTask {
    const { name, node, locks, clock } = this.parts;
    const renewals = new PeriodicTask({
      clock,
      everyMs: RENEW_MS,
      run: async () => {
        if (await locks.renew(name, LEASE_MS, node)) return;
        void renewals.stop();
        calling.abort(new Error('another node took the lease'));
      },
      // A database that does not answer takes the lease from nobody; whoever takes it later is seen then.
      onError: () => undefined,
      background: true,
    });
    renewals.start();
    return renewals;
  }
}
