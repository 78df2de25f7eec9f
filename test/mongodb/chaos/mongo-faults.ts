/** The faults of the mix that only MongoDB has, apart from the elections: a frozen primary, lost replies and cut connections. */
import { setTimeout as sleep } from 'node:timers/promises';
import { GRACE_MS } from '../../chaos/chaos-fixture.js';
import { type Action, type Scene, type StoreFaults } from '../../chaos/mix.js';
import { type NodeNetwork } from '../../chaos/supervisor.js';
import { type FlakyNetwork } from '../../support/flaky-network.js';
import { type MongoChaosStore, REQUESTS } from './mongo-chaos-store.js';

/** The mix goes on if no node sends the request within this time. */
const PATIENCE_MS = 1_000;

export class MongoFaults implements StoreFaults {
  readonly #roads: FlakyNetwork[] = [];

  constructor(private readonly store: MongoChaosStore) {}

  async createNetwork(): Promise<NodeNetwork> {
    const road = await this.store.createRoad();
    this.#roads.push(road);
    return {
      url: road.url,
      swallow: () => road.swallow(),
      heal: () => road.restore(),
      close: () => road.close(),
    };
  }

  actions(scene: Scene): Action[] {
    return [
      ['freeze the primary', () => this.#freezePrimary(scene)],
      ['lose the replies to claims', () => this.#loseReplies(REQUESTS.claim)],
      ['lose the replies to outcomes', () => this.#loseReplies(REQUESTS.outcome)],
      ['cut all connections', () => this.#cutConnections(scene)],
    ];
  }

  /** A long freeze causes an election. The old primary then wakes up with requests in its sockets, and still acts as the primary. */
  async #freezePrimary({ random }: Scene): Promise<void> {
    const primary = await this.store.replicaSet.primary();
    primary.freeze();
    await sleep(random.between(0.2, 2.5) * GRACE_MS);
    primary.thaw();
  }

  async #loseReplies(request: RegExp): Promise<void> {
    const lost = Promise.all(this.#roads.map((road) => road.loseReplyTo(request)));
    await Promise.race([lost, sleep(PATIENCE_MS)]);
  }

  async #cutConnections({ random }: Scene): Promise<void> {
    for (const road of this.#roads) road.refuse();
    await sleep(random.between(0, 500));
    for (const road of this.#roads) road.restore();
  }
}
