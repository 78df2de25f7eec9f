/** What happens to the connections of a node with steps while its process lives. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type FlakyNetwork } from '../support/flaky-network.js';
import { GRACE_MS } from './chaos-fixture.js';
import { type Random } from '../support/random.js';

/** A node that sends no such request for so long gets the next cut instead. */
const PATIENCE_MS = 700;

/** Deals out all kinds by turns, so that a short run has each of them. */
export class Cuts {
  /** A lost reply counts only if there was such a request. */
  readonly done: Record<string, number> = {};
  #turn = 0;

  /** @param requests - The database does what these ask for, and its answer is lost with the connection. */
  constructor(
    private readonly random: Random,
    private readonly requests: Readonly<Record<string, RegExp>>,
  ) {}

  async next(road: FlakyNetwork): Promise<void> {
    const kinds = [...Object.keys(this.requests), 'refuse', 'swallow'];
    const kind = kinds[this.#turn++ % kinds.length]!;
    const count = (name: string): void => void (this.done[name] = (this.done[name] ?? 0) + 1);
    if (kind !== 'refuse' && kind !== 'swallow') {
      const lost = road.loseReplyTo(this.requests[kind]!).then(() => count(`lost ${kind}`));
      return Promise.race([lost, sleep(PATIENCE_MS)]);
    }
    road[kind]();
    await sleep(this.random.one([0.01, 0.1, 0.3, 1.6]) * GRACE_MS);
    road.restore();
    count(kind);
  }
}
