import { isRatchetError } from 'nestjs-ratchet';
import { type ChaosFixture, until } from './chaos-fixture.js';
import { type Random } from '../support/random.js';

const LANES = ['default', 'mail'];

/** A person who looks after the cluster by hand, not always wisely. What cannot be done now is not done. */
export class Operator {
  readonly #chaos: ChaosFixture;
  readonly #random: Random;
  readonly #drained = new Set<string>();

  constructor(chaos: ChaosFixture, random: Random) {
    this.#chaos = chaos;
    this.#random = random;
  }

  /** For a while nothing of it is claimed; half of the times nothing of it runs either. */
  async pauseLane(): Promise<void> {
    const lane = this.#random.one(LANES);
    const { buckets } = this.#chaos;
    const how = this.#random.next() < 0.5 ? buckets.pauseLane(lane) : buckets.drainLane(lane);
    await how.catch(() => undefined);
    await this.#pause();
    await buckets.resumeLane(lane).catch(() => undefined);
  }

  async drainBucket(): Promise<void> {
    const { buckets } = this.#chaos;
    const place = this.#random.next();
    const list = await buckets.list().catch(() => []);
    const bucket = list[Math.floor(place * list.length)];
    if (bucket) await buckets.drainBucket(bucket.id).catch(() => undefined);
  }

  /** Sometimes nobody thinks of letting it serve again, until the end. */
  async drainNode(nodeId: string): Promise<void> {
    const { buckets } = this.#chaos;
    const forgets = this.#random.next() < 0.2;
    this.#drained.add(nodeId);
    await buckets.drainNode(nodeId).catch(() => undefined);
    await this.#pause();
    if (!forgets) await buckets.undrainNode(nodeId).catch(() => undefined);
  }

  /** From now on every lane is served, by every node. */
  async putRight(): Promise<void> {
    const { buckets } = this.#chaos;
    await until(async () => {
      for (const lane of LANES) await buckets.resumeLane(lane);
      for (const id of this.#drained)
        await buckets.undrainNode(id).catch((error: unknown) => {
          if (!isRatchetError(error, 'NODE_NOT_FOUND')) throw error;
        });
      return true;
    });
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => setTimeout(resolve, this.#random.between(100, 2_000)));
  }
}
