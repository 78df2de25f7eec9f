/**
 * Restarts the server, or replaces the primary, under the nodes of a mix. The test's own client can pause meanwhile, because
 * the checkers of steps and limits must know for certain which jobs, signals and cancels were committed.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { GRACE_MS } from './chaos-fixture.js';
import { type ChaosStore } from './chaos-store.js';
import { type OwnServer } from './own-server.js';
import { type Random } from '../support/random.js';

export class Outages {
  restarts = 0;
  /** How many elections of each kind have taken place. */
  readonly elections: Record<string, number> = {};
  readonly #calls = new Set<Promise<unknown>>();
  #outage: Promise<void> | undefined;
  #hasFailed = false;

  constructor(
    private readonly store: ChaosStore,
    private readonly random: Random,
  ) {}

  /** Runs a call of the test's client between two outages. Calls must not be nested. */
  async whileUp<T>(call: () => Promise<T>): Promise<T> {
    while (this.#outage) await this.#outage;
    const running = call();
    this.#calls.add(running);
    return running.finally(() => this.#calls.delete(running));
  }

  /** Crashes the server and stops it cleanly by turns. Some outages outlast the grace of the nodes. */
  restart(server: OwnServer): Promise<void> {
    return this.#begin(async () => {
      await server.stop(this.restarts % 2 === 0 ? 'immediate' : 'fast');
      await sleep(this.random.one([0, 0.1, 0.3, 1.2]) * GRACE_MS);
      await server.start();
      this.restarts += 1;
    });
  }

  /**
   * Holds the store's kinds of election by turns, until the mix is over and each kind has taken place. After the first of
   * each kind, the pauses are longer, so that the nodes get work done in between.
   */
  async holdElections(isOver: () => boolean): Promise<void> {
    const kinds = Object.entries(this.store.elections);
    const isDone = (): boolean => !this.isElectionOwed && isOver();
    while (kinds.length > 0) {
      const atMs = performance.now() + this.random.between(1_500, 3_000) * (this.isElectionOwed ? 1 : 5);
      while (performance.now() < atMs && !isDone()) await sleep(50);
      if (isDone()) return;
      const held = Object.values(this.elections).reduce((sum, count) => sum + count, 0);
      const [name, elect] = kinds[held % kinds.length]!;
      await this.#begin(() => elect(this.random)).catch((error: unknown) => {
        this.#hasFailed = true;
        throw error;
      });
      this.elections[name] = (this.elections[name] ?? 0) + 1;
    }
  }

  /** True until each kind of election has taken place, or one has failed. A mix keeps up its load for that long. */
  get isElectionOwed(): boolean {
    return !this.#hasFailed && Object.keys(this.store.elections).some((name) => !this.elections[name]);
  }

  #begin(outage: () => Promise<void>): Promise<void> {
    this.#outage = Promise.allSettled(this.#calls)
      .then(outage)
      .finally(() => (this.#outage = undefined));
    return this.#outage;
  }
}
