/** What happens to the connections of a node with steps while its process lives. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type FlakyNetwork } from '../support/flaky-network.js';
import { GRACE_MS } from './chaos-fixture.js';
import { type Random } from './random.js';

/** The database does what these ask for, and its answer is lost with the connection. */
const REQUESTS = {
  'load-steps': /ratchet-load-steps/,
  'check-waits': /ratchet-check-waits/,
  'end-waits': /ratchet-end-waits/,
  'write-steps': /ratchet-write-steps/,
  'write-waits': /ratchet-write-waits/,
  wake: /ratchet-wake/,
  // TypeORM's: of a transactional step, or of the children of a batch.
  commit: /COMMIT\0/,
  'write in a transaction': /idle_in_transaction_session_timeout[^]*\.step as s/,
  'sending of a batch': /\.batch as b |\.batch b set sent/,
  'check of batches': /ratchet-check-batches/,
  exchange: /ratchet-exchange/,
};
const KINDS = [...(Object.keys(REQUESTS) as (keyof typeof REQUESTS)[]), 'refuse', 'swallow'] as const;
/** A node that sends no such request for so long gets the next cut instead. */
const PATIENCE_MS = 700;

/** Deals out all kinds by turns, so that a short run has each of them. */
export class Cuts {
  /** A lost reply counts only if there was such a request. */
  readonly done: Record<string, number> = {};
  #turn = 0;

  constructor(private readonly random: Random) {}

  async next(road: FlakyNetwork): Promise<void> {
    const kind = KINDS[this.#turn++ % KINDS.length]!;
    const count = (name: string): void => void (this.done[name] = (this.done[name] ?? 0) + 1);
    if (kind !== 'refuse' && kind !== 'swallow') {
      const lost = road.loseReplyTo(REQUESTS[kind]).then(() => count(`lost ${kind}`));
      return Promise.race([lost, sleep(PATIENCE_MS)]);
    }
    road[kind]();
    await sleep(this.random.one([0.01, 0.1, 0.3, 1.6]) * GRACE_MS);
    road.restore();
    count(kind);
  }
}
