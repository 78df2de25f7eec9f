/**
 * Lets the nodes claim the jobs of a busy lane one after another, for `JobClaimer`. MongoDB has no `SKIP LOCKED`, so nodes
 * that claim at the same time choose the same jobs, and all but one waste their work. The lease only saves that work. No
 * guarantee depends on the lease. So these writes do not wait for a majority, and a node stops waiting after two seconds.
 */
import { realTime, sleep } from '../../../support/timing/clock.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import { CODE } from '../faults.js';
import { newRevision } from '../jobs/job-document.js';

/** The largest claim must fit into this time on a busy server. */
const LEASE_MS = 1_000;
/** Claims take the lease for this long after the last sign that another node is claiming too. */
const CONTENDED_MS = 10_000;
const FIRST_DELAY_MS = 4;
const MAX_DELAY_MS = 64;
const WRITE_OPTIONS = { writeConcern: { w: 1 } };

export class LaneLease {
  #contendedUntilMs = -Infinity;

  constructor(
    private readonly database: Database,
    private readonly id: string,
  ) {}

  noteContention(): void {
    this.#contendedUntilMs = realTime.monotonicMs() + CONTENDED_MS;
  }

  /** Waits for the lease if other nodes compete for the lane. Returns the function that releases the lease. */
  async acquire(): Promise<() => void> {
    if (this.#contendedUntilMs < realTime.monotonicMs()) return () => undefined;
    const owner = newRevision();
    const giveUpAtMs = realTime.monotonicMs() + 2 * LEASE_MS;
    let delayMs = FIRST_DELAY_MS;
    // An upsert fails with a duplicate key while the lease is held, which costs the server more than finding no match.
    for (let upsert = true; !(await this.#take(owner, upsert)); upsert = false) {
      this.noteContention();
      if (realTime.monotonicMs() > giveUpAtMs) break;
      await sleep(realTime, delayMs);
      delayMs = Math.min(2 * delayMs, MAX_DELAY_MS);
    }
    let release: Promise<unknown> | undefined;
    return () => {
      const update = { $set: { until: new Date(0) } };
      release ??= this.#leases
        .updateOne({ _id: this.id, owner }, update, WRITE_OPTIONS)
        .catch(() => undefined);
    };
  }

  async #take(owner: string, upsert: boolean): Promise<boolean> {
    const { now } = this.database;
    const update = { $set: { owner, until: new Date(now.getTime() + LEASE_MS) } };
    const options = { ...WRITE_OPTIONS, upsert };
    const writing = this.#leases.updateOne({ _id: this.id, until: { $lte: now } }, update, options);
    const result = await tolerate(CODE.duplicateKey, writing);
    return result !== undefined && result.matchedCount + result.upsertedCount > 0;
  }

  get #leases() {
    return this.database.collection<{ _id: string; owner: string; until: Date }>('claim_lease');
  }
}
