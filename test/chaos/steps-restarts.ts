/**
 * Restarts the server under the nodes of the steps mix. The test's own client pauses meanwhile, because the checker must know for certain
 * which jobs, signals and cancels were committed.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { GRACE_MS } from './chaos-fixture.js';
import { type OwnServer } from './own-server.js';
import { type Random } from './random.js';

export class ServerRestarts {
  count = 0;
  readonly #calls = new Set<Promise<unknown>>();
  #restarting: Promise<void> | undefined;

  constructor(
    private readonly server: OwnServer | undefined,
    private readonly random: Random,
  ) {}

  /** Runs a call of the test's client between two restarts. Calls must not be nested. */
  async whileUp<T>(call: () => Promise<T>): Promise<T> {
    while (this.#restarting) await this.#restarting;
    const running = call();
    this.#calls.add(running);
    return running.finally(() => this.#calls.delete(running));
  }

  /** Crashes the server and stops it cleanly by turns. Some outages outlast the grace of the nodes. */
  async next(): Promise<void> {
    if (!this.server) return;
    this.#restarting = this.#restart(this.server).finally(() => (this.#restarting = undefined));
    await this.#restarting;
  }

  async #restart(server: OwnServer): Promise<void> {
    await Promise.allSettled(this.#calls);
    await server.stop(this.count % 2 === 0 ? 'immediate' : 'fast');
    await sleep(this.random.one([0, 0.1, 0.3, 1.2]) * GRACE_MS);
    await server.start();
    this.count += 1;
  }
}
