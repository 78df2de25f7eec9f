/**
 * Keeps the requests for a dead shard from filling the client's pool, which the app and other instances share. `mongos`
 * holds each such command for 15 seconds or more. So after several requests without a success, further requests wait
 * for one shared read, and need no connection meanwhile. `Database.request` calls this class on a sharded cluster.
 */
import type { Collection } from 'mongodb';
import { isUnanswered, StoreError } from '../../store/faults/store-fault.js';
import { inTime, realTime } from '../../support/timing/clock.js';
import { toStoreError } from './faults.js';

const MAX_UNANSWERED = 10;
const PROBE_MS = 15_000;
const SILENT = 'The shard that holds this database does not reply, so the request was not sent.';

export class ShardGate {
  #unansweredCount = 0;
  #probing: Promise<void> | undefined;

  constructor(private readonly collection: Collection) {}

  async pass<T>(work: () => Promise<T>): Promise<T> {
    if (++this.#unansweredCount > MAX_UNANSWERED)
      await (this.#probing ??= this.#probe().finally(() => (this.#probing = undefined)));
    const result = await work();
    // Some requests succeed without reaching the shard, so only the probe may open a closed gate.
    if (this.#unansweredCount <= MAX_UNANSWERED) this.#unansweredCount = 0;
    return result;
  }

  async #probe(): Promise<void> {
    const silent = (cause?: unknown): Error => new StoreError('unavailable', SILENT, undefined, { cause });
    const reply = this.collection.findOne({}, { maxTimeMS: PROBE_MS }).catch((error: unknown) => {
      if (isUnanswered(toStoreError(error))) throw silent(error);
    });
    await inTime(realTime, PROBE_MS, reply, silent);
    this.#unansweredCount = 0;
  }
}
