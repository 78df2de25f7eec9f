/**
 * Decides how many jobs may run at once on a node, in a lane and in a bucket. Buckets reserve and take their slots from
 * `NodeSlots`. `Suspects` lets a node run only one suspect at a time: a job that was running in two or more crashes.
 */
import type { ClaimedJob } from '../../store/queue/exchange.js';

/**
 * A bucket's view of the node's slots. A slot is free again as soon as the handler ends. A claim in flight reserves the
 * slots that it may fill, so that two buckets never claim jobs for the same slots.
 */
export interface BucketSlots {
  /**
   * The number of slots that this bucket may fill now: slots that are not taken, reserved or kept for another bucket.
   */
  readonly free: number;
  /** True while a claim of any bucket of the node has reserved slots. */
  readonly areSomeReserved: boolean;
  /** Reserves up to `max` free slots until `unreserve` is called, and returns how many it reserved. */
  reserve(max: number): number;
  unreserve(count: number): void;
  /**
   * Takes a slot, even if none is free. If the reply to a claim is lost, the node learns of the claimed jobs only
   * later, and they must still run.
   */
  take(): void;
  release(): void;
  /**
   * Sets whether the bucket wants more slots. The bucket calls this whenever its state changes, and passes false after
   * it has stopped claiming.
   *
   * A bucket that wants slots and finds none is notified when a slot becomes free. While it waits, the other buckets
   * may be limited to their fair share of the slots.
   */
  wants(yes: boolean): void;
}

/** The slot settings of one lane. */
export interface LaneSlots {
  readonly lane: string;
  /** The maximum number of slots that the lane may use. */
  readonly concurrency: number;
  /** The number of slots that only this lane may use. */
  readonly reserved: number;
}

export interface BucketShareOptions {
  /** If true, this bucket gets free slots before the other waiting buckets. */
  readonly first?: boolean;
  /** Called when slots become free for a bucket that wanted slots and found none. */
  readonly onSlotsFree: () => void;
}

/**
 * Shares the slots of a node among its buckets, according to their demand:
 *
 * - A lane uses at most its `concurrency`. Slots that are reserved for a lane are never given to another lane.
 * - While no bucket is waiting, any bucket may take all free slots.
 * - A bucket is **waiting** when it wants slots and finds none free. A waiting bucket with less than its fair share is
 *   **short**. While a bucket is short, other buckets can take slots only up to their own fair share. Free slots go to
 *   the short buckets first, starting with the bucket that has waited longest.
 * - The **fair share** is an equal part of the slots of the node and of the lane, for each bucket that holds or wants
 *   slots. It is at least one slot.
 *
 * Slots are never taken away from a bucket, so the shares even out only as jobs end. While no bucket is waiting, every
 * operation takes constant time.
 */
export class NodeSlots {
  readonly #lanes = new Map<string, Lane>();
  /**
   * The buckets that are waiting for slots. Buckets with the option `first` come first. The others are sorted by how
   * long they have waited, longest first.
   */
  readonly #queue: Share[] = [];
  #used = 0;
  /** The part of `#used` that claims in flight have reserved. */
  #reservedByClaims = 0;
  /** The number of slots that are reserved for a lane and not in use, summed over all lanes. */
  #unusedReserved = 0;
  /** The number of buckets that hold or want slots. */
  #active = 0;

  constructor(
    readonly capacity: number,
    lanes: readonly LaneSlots[],
  ) {
    this.setLanes(lanes);
  }

  /** Adds lanes, or changes their concurrency. A lane's reservation comes from the module options, and never changes. */
  setLanes(lanes: readonly LaneSlots[]): void {
    for (const { lane: name, concurrency, reserved } of lanes) {
      const lane = this.#lanes.get(name) ?? new Lane(concurrency, reserved);
      if (!this.#lanes.has(name)) this.#unusedReserved += reserved;
      lane.concurrency = concurrency;
      this.#lanes.set(name, lane);
    }
  }

  /** The number of slots that are taken, or reserved by a claim in flight. */
  get used(): number {
    return this.#used;
  }

  /** Returns the most slots that a lane can ever use, which excludes the slots that are reserved for other lanes. */
  maxOf(laneName: string): number {
    let shared = this.capacity;
    for (const [name, { reserved }] of this.#lanes) if (name !== laneName) shared -= reserved;
    return Math.min(shared, this.#lanes.get(laneName)?.concurrency ?? shared);
  }

  /**
   * Creates the slots of a new bucket. A taken slot stays taken until `release` is called, even after the bucket is
   * gone, because a handler that ignores the abort signal keeps running.
   */
  forBucket(laneName: string, { first = false, onSlotsFree }: BucketShareOptions): BucketSlots {
    const lane = this.#lanes.get(laneName) ?? new Lane(this.capacity, 0);
    this.#lanes.set(laneName, lane);
    const share = new Share(lane, first, onSlotsFree);
    const freeOf = (): number => this.#freeOf(share);
    const hold = (count: number): void => this.#hold(share, count);
    const areSomeReserved = (): boolean => this.#reservedByClaims > 0;
    return {
      get free() {
        return freeOf();
      },
      get areSomeReserved() {
        return areSomeReserved();
      },
      reserve: (max) => {
        const count = Math.min(max, freeOf());
        if (count <= 0) return 0;
        this.#dequeue(share);
        this.#reservedByClaims += count;
        hold(count);
        return count;
      },
      unreserve: (count) => {
        this.#reservedByClaims -= count;
        hold(-count);
      },
      take: () => {
        this.#dequeue(share);
        hold(1);
      },
      release: () => hold(-1),
      wants: (yes) => this.#want(share, yes),
    };
  }

  #hold(share: Share, count: number): void {
    if (count === 0) return;
    const { lane } = share;
    this.#unusedReserved -= lane.unusedReserved;
    lane.used += count;
    this.#unusedReserved += lane.unusedReserved;
    this.#used += count;
    share.held += count;
    this.#updateActive(share);
    this.#notifyWaiting();
  }

  #want(share: Share, yes: boolean): void {
    share.wanting = yes;
    this.#updateActive(share);
    if (!yes) this.#dequeue(share);
    else {
      share.notified = this.#freeOf(share) > 0;
      if (!share.notified && !this.#queue.includes(share)) this.#enqueue(share);
    }
    this.#notifyWaiting();
  }

  /** Updates the counts of active buckets. A bucket is active while it holds or wants slots. */
  #updateActive(share: Share): void {
    const active = share.held > 0 || share.wanting;
    if (active === share.active) return;
    share.active = active;
    this.#active += active ? 1 : -1;
    share.lane.active += active ? 1 : -1;
  }

  #enqueue(share: Share): void {
    const end = share.first ? this.#queue.findIndex(({ first }) => !first) : -1;
    if (end < 0) this.#queue.push(share);
    else this.#queue.splice(end, 0, share);
  }

  #dequeue(share: Share): void {
    const index = this.#queue.indexOf(share);
    if (index >= 0) this.#queue.splice(index, 1);
  }

  /** Notifies the waiting buckets for which slots have become free. */
  #notifyWaiting(): void {
    if (this.#queue.length === 0 || this.#used >= this.capacity) return;
    for (const share of [...this.#queue]) {
      if (share.notified || this.#freeOf(share) === 0) continue;
      share.notified = true;
      share.onSlotsFree();
    }
  }

  #freeOf(share: Share): number {
    const { lane } = share;
    const reservedForOthers = this.#unusedReserved - lane.unusedReserved;
    const available = Math.min(lane.concurrency - lane.used, this.capacity - this.#used - reservedForOthers);
    if (available <= 0) return 0;
    return this.#queue.length === 0 ? available : this.#fairPart(share, available);
  }

  /** Returns how many of the available slots a bucket may take while some buckets are waiting. */
  #fairPart(share: Share, available: number): number {
    const { lane } = share;
    const missing = this.#fairShare(share) - share.held;
    let others = false;
    /** The number of waiting buckets that have less than their fair share and get slots before this bucket. */
    let before = 0;
    let beforeInLane = 0;
    let passed = false;
    for (const other of this.#queue) {
      passed ||= other === share || (share.first && !other.first);
      const competes = other.lane === lane || other.lane.used < other.lane.concurrency;
      if (other === share || !competes || other.held >= this.#fairShare(other)) continue;
      others = true;
      if (passed && missing > 0) continue;
      before += 1;
      if (other.lane === lane) beforeInLane += 1;
    }
    if (!others) return available;
    const fair = missing > 0 ? Math.min(available - before, missing) : 0;
    // The lane's reserved slots are available beyond the fair share, because no other lane can use them.
    const reserved = Math.min(available, lane.unusedReserved - beforeInLane);
    return Math.max(0, fair, reserved);
  }

  #fairShare({ lane }: Share): number {
    const nodeShare = Math.floor(this.capacity / this.#active);
    const laneShare = Math.floor(lane.concurrency / lane.active);
    return Math.max(1, Math.min(nodeShare, laneShare));
  }
}

class Lane {
  used = 0;
  active = 0;

  constructor(
    public concurrency: number,
    readonly reserved: number,
  ) {}

  get unusedReserved(): number {
    return Math.max(0, this.reserved - this.used);
  }
}

class Share {
  held = 0;
  wanting = false;
  active = false;
  /** True if the bucket already knows that slots are free for it. */
  notified = false;

  constructor(
    readonly lane: Lane,
    readonly first: boolean,
    readonly onSlotsFree: () => void,
  ) {}
}

/** A job with this many crashes or more is a suspect. A node runs only one suspect at a time. */
const SUSPECT_CRASHES = 2;

/**
 * Suspects are jobs that were running in two or more crashes, so one of them may be what crashes the process. A node
 * runs at most one suspect at a time. This keeps innocent suspects from crashing together with the guilty job again and
 * again.
 */
export class Suspects {
  #running = 0;
  #claimInFlight = false;

  /**
   * @param onFree - Called when no suspect (a job that was running in repeated crashes) is running any more, so that
   * any bucket may claim the next one.
   */
  constructor(private readonly onFree: () => void) {}

  static is(job: Pick<ClaimedJob, 'crashes'>): boolean {
    return job.crashes >= SUSPECT_CRASHES;
  }

  /**
   * Returns true if the caller's claim may include one suspect (a job that was running in repeated crashes). Only one
   * claim at a time gets this permission, and only while no suspect is running. The caller must then call `endClaim`.
   */
  beginClaim(): boolean {
    if (this.#running > 0 || this.#claimInFlight) return false;
    this.#claimInFlight = true;
    return true;
  }

  /** Notes that the claim for which `beginClaim` returned true has ended. */
  endClaim(): void {
    this.#claimInFlight = false;
  }

  started(): void {
    this.#running += 1;
  }

  ended(): void {
    this.#running -= 1;
    if (this.#running === 0) this.onFree();
  }
}
