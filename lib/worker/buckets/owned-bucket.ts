/**
 * Changes the stored status of a bucket that this node owns. `NodeBuckets`, `FallbackBuckets` and the test kit create
 * these objects. Every status change must be allowed by `store/buckets/bucket-transitions.ts`, is a compare-and-set in the
 * database, and emits a `bucket` event.
 */
import type { EngineEvents } from '../../events/engine-events.js';
import { mayMove, OWNER_REMOVAL_STATUSES } from '../../store/buckets/bucket-transitions.js';
import type { BucketRef, BucketStatus } from '../../store/nodes/membership.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';

/** A bucket that this node owns, with the database key and the last status that this node has set. */
export class OwnedBucket {
  #status: BucketStatus = 'active';
  #removal: Promise<boolean> | undefined;

  constructor(
    readonly ref: BucketRef,
    private readonly store: Pick<NodeRegistry, 'setBucketStatus'>,
    private readonly events: EngineEvents,
  ) {}

  get status(): BucketStatus {
    return this.#status;
  }

  /**
   * Changes the bucket's status, and can be called again after an error. Returns false if the status was changed from
   * outside in the meantime, which means that this node no longer owns the bucket.
   */
  async moveTo(to: BucketStatus): Promise<boolean> {
    const from = this.#status;
    if (!mayMove(from, to, 'owner'))
      throw new RangeError(`The status of a bucket cannot change from "${from}" to "${to}".`);
    if (!(await this.store.setBucketStatus(this.ref, from, to))) return false;
    this.#status = to;
    this.events.emit('bucket', { bucket: this.ref.id, lane: this.ref.lane, from, to });
    return true;
  }

  /**
   * Updates this object after an operator has drained the bucket, which set its status in the database to `completing`.
   * No event is emitted, because the operator's process has already emitted one.
   */
  markDrainedByHand(): void {
    if (this.#status === 'active') this.#status = 'completing';
  }

  /**
   * Takes an idle bucket through the remaining statuses up to removal. Resolves to false if this node no longer owns
   * the bucket, or if the bucket still holds jobs.
   */
  remove(): Promise<boolean> {
    this.#removal ??= this.#remove().finally(() => (this.#removal = undefined));
    return this.#removal;
  }

  async #remove(): Promise<boolean> {
    for (const to of OWNER_REMOVAL_STATUSES.slice(OWNER_REMOVAL_STATUSES.indexOf(this.#status) + 1)) {
      if (!(await this.moveTo(to))) return false;
    }
    return true;
  }
}
