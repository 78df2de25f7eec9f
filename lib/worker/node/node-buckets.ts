import { uuidv7 } from 'uuidv7';
import type { NodeRegistry } from '../../store/node-registry.js';
import type { FallbackHost } from '../buckets/fallback-buckets.js';
import { Bucket } from '../buckets/owned-bucket.js';
import { describeError } from '../../errors/describe-error.js';
import { Throttle } from '../../support/logging/throttle.js';
import type { PlannedBucket, ServedLane } from '../../settings/lanes.js';
import type { BucketRef, NodeRef } from '../../store/membership.js';
import { Alarm, Waiters } from '../../support/timing/clock.js';
import type { BucketOptions, WorkerBucket } from '../bucket.js';
import type { Claimer } from '../claimer.js';
import type { Recorder } from '../recorder.js';
import type { StoreRetries } from '../store-retries.js';
import type { OtherProcess, Registration } from './registration.js';
import type { NodeBasics } from '../node-basics.js';

/** A node that is drained by hand asks so often at most whether it still is. */
const ASK_EVERY_MS = 1_000;

export interface NodeBucketsParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'logger' | 'faults' | 'messages'
> {
  readonly nodes: Pick<NodeRegistry, 'openBucket' | 'setBucketStatus'>;
  readonly lanes: readonly ServedLane[];
  readonly registration: Registration;
  readonly retries: StoreRetries;
  readonly claimer: Claimer;
  readonly recorder: Recorder;
  readonly createBucket: (options: BucketOptions) => WorkerBucket;
  /** Its answer says whether the node is drained by hand. */
  readonly beatNow: () => void;
}

/** A place in the plan of a node. It has one bucket after the other. */
interface Place extends PlannedBucket {
  readonly name: string;
  readonly bufferSize: number;
}

/**
 * The buckets of a node, and the two loops that serve them. It opens one for each place of the plan, and another whenever that one is
 * taken away or drained by hand; fallback buckets come and go beside them. A bucket that has ended is removed once it is idle.
 */
export class NodeBuckets implements FallbackHost {
  /** Opened, and not claimed into: the app still boots, or the node leaves. */
  readonly #unused = new Map<Bucket, Place>();
  /** Those that have ended, until the store has removed them. */
  readonly #retiring = new Set<WorkerBucket>();
  /** Openings, moves and removals that a leave waits for. */
  readonly #pending = new Set<Promise<unknown>>();
  readonly #undrained = new Waiters();
  readonly #drainedLine = new Throttle();
  readonly #askAlarm: Alarm;
  #unregister: (() => void) | undefined;
  #askedMs = -Infinity;
  #drainedByHand = false;
  #held = false;
  #state: 'opening' | 'serving' | 'leaving' | 'stopped' = 'opening';

  /** @param members - is shared with the loops. It holds the buckets that serve, and those that have ended and are not idle yet. */
  constructor(
    private readonly parts: NodeBucketsParts,
    private readonly members: Set<WorkerBucket>,
  ) {
    this.#askAlarm = new Alarm(parts.clock);
  }

  get all(): readonly WorkerBucket[] {
    return [...this.members];
  }

  /** As far as this process knows. The node opens no bucket until somebody undrains it. */
  get isDrainedByHand(): boolean {
    return this.#drainedByHand;
  }

  /** Each place has its bucket, or waits by itself until the node is undrained. Rejects as {@link StoreRetries} do. */
  async openAll(): Promise<void> {
    for (const { lane, planned, bufferSize } of this.parts.lanes) {
      for (const [index, bucket] of planned.entries())
        await this.#fill({ ...bucket, bufferSize, name: `${lane} ${index}` });
    }
  }

  serve(): void {
    this.#state = 'serving';
    for (const [row, place] of this.#unused) this.#use(row, place);
    this.#unused.clear();
    this.parts.claimer.listen();
  }

  /** While no heartbeat of the node is acknowledged. */
  hold(held: boolean): void {
    this.#held = held;
    for (const bucket of this.members) bucket.hold(held);
  }

  /** What a heartbeat was answered. */
  heardDrained(drained: boolean): void {
    this.#drainedByHand = drained;
    if (!drained) this.#endWaitForUndrain();
  }

  /** No further claim and no further bucket. */
  stopClaims(): void {
    this.#state = 'leaving';
    for (const bucket of this.members) bucket.finish();
    this.#endWaitForUndrain();
  }

  /** Removes the buckets from the store. False: what some bucket holds could not be recorded, and waits for whoever rescues it. */
  async leave(): Promise<boolean> {
    await Promise.allSettled(this.#pending);
    this.#stopLoops();
    const removals = this.all.map(async ({ state, row, isRecorded, outbox }) => {
      // What a lost one held is somebody else's.
      if (state === 'lost') return this.#removeOnce(row).then(() => true);
      return isRecorded && outbox.size === 0 && this.#removeOnce(row);
    });
    const removed = await Promise.all([
      ...removals,
      ...[...this.#unused.keys()].map((row) => this.#removeOnce(row)),
    ]);
    await Promise.allSettled(this.#pending);
    return !removed.includes(false);
  }

  /** Nothing is asked of the database from now on. */
  stop(): void {
    this.#state = 'stopped';
    this.#stopLoops();
  }

  // What FallbackBuckets needs: see FallbackHost.

  get buckets(): readonly Bucket[] {
    return this.all.flatMap(({ isFallback, row, hasEnded }) => (isFallback && !hasEnded ? [row] : []));
  }

  get known(): readonly string[] {
    return [...new Set([...this.members, ...this.#retiring])].flatMap(({ ref, isFallback }) =>
      isFallback ? [ref.id] : [],
    );
  }

  busy(row: Bucket): boolean {
    return this.all.some((bucket) => bucket.row === row && bucket.running.size + bucket.outbox.size > 0);
  }

  open(row: Bucket): void {
    this.#use(row, undefined);
  }

  retire(row: Bucket): void {
    const { retries } = this.parts;
    const bucket = this.all.find((one) => one.row === row);
    if (!bucket || bucket.hasEnded) return;
    bucket.finish();
    // While the store says `active`, nobody else makes a bucket for what it serves.
    const complete = async (): Promise<unknown> => row.status !== 'active' || row.moveTo('completing');
    const completed = retries.logged(
      'end of a bucket',
      retries.until('end of a bucket', complete, row.ref.id),
    );
    void this.#removeWhenIdle(bucket, this.#track(completed));
  }

  async #fill(place: Place): Promise<void> {
    const { nodes, events, logger } = this.parts;
    const ref = await this.#track(this.#openRow(place));
    this.#drainedByHand = ref === undefined;
    if (!ref) {
      void this.#whenUndrained().then(() => this.#fillInBackground(place));
      return;
    }
    if (this.#drainedLine.forget()) logger.log('the node was undrained: it opens buckets again');
    const row = new Bucket(ref, nodes, events);
    if (this.#state === 'serving') this.#use(row, place);
    else this.#unused.set(row, place);
  }

  #fillInBackground(place: Place): void {
    void this.#track(this.parts.retries.logged('opening of a bucket', this.#fill(place)));
  }

  /** Under a new id of the node, if the old one is somebody else's by now. Undefined: the node is drained by hand. */
  async #openRow({ lane, priority, name }: Place): Promise<BucketRef | undefined> {
    const { retries, registration } = this.parts;
    for (let renames = 0; ; renames += 1) {
      const node = registration.node as NodeRef;
      // One id for all attempts: what one of them has opened whose answer was lost is found by the next.
      const id = uuidv7();
      const open = (): Promise<BucketRef | Refusal> =>
        this.parts.nodes.openBucket(node, lane, priority, id).catch(refusalOf);
      const answer = await retries.until('opening of a bucket', open, name);
      if ('id' in answer) return answer;
      if (answer.drained) return undefined;
      // That the new id is taken as well should not be; if it is, then not as fast as the network allows.
      if (renames > 0) await retries.pause(renames);
      await registration.instead(node, answer.by);
    }
  }

  /** Without a place it is a fallback bucket, which claims nothing ahead and has no successor. */
  #use(row: Bucket, place: Place | undefined): void {
    const bucket: WorkerBucket = this.parts.createBucket({
      row,
      isFallback: !place,
      bufferSize: place?.bufferSize ?? 0,
      onEnded: (how) => this.#ended(bucket, how, place),
    });
    this.members.add(bucket);
    if (this.#state === 'serving') bucket.hold(this.#held);
    else bucket.finish();
  }

  #ended(bucket: WorkerBucket, how: 'lost' | 'drained', place: Place | undefined): void {
    if (this.#retiring.has(bucket) || !this.members.has(bucket)) return;
    void this.#removeWhenIdle(bucket);
    if (this.#state !== 'serving') return;
    const { id, lane, node } = bucket.ref;
    const what =
      how === 'lost'
        ? `taken away from node ${node.id}; its executions were told`
        : 'drained by hand; it finishes what runs';
    this.parts.logger.warn(
      `bucket ${id} of lane "${lane}" was ${what}${place ? ', a new bucket follows' : ''}`,
    );
    if (place) this.#fillInBackground(place);
  }

  /** Never rejects. */
  async #removeWhenIdle(bucket: WorkerBucket, after?: Promise<void>): Promise<void> {
    const { row, outbox } = bucket;
    this.#retiring.add(bucket);
    await after;
    await bucket.whenIdle();
    // What the database refuses to record is given back: nobody would ever remove the bucket.
    if (outbox.parked > 0 && bucket.state !== 'lost') {
      bucket.release();
      await bucket.whenRecorded();
    }
    bucket.close();
    this.members.delete(bucket);
    // Whoever took a bucket removes it. One of our own is not left behind for a fault that passes.
    const removal =
      bucket.state === 'lost'
        ? this.#removeOnce(row)
        : this.parts.retries
            .until('removal of a bucket', () => row.remove(), row.ref.id)
            .catch(() => this.#removeOnce(row));
    await this.#track(removal);
    this.#retiring.delete(bucket);
  }

  async #removeOnce(row: Bucket): Promise<boolean> {
    if (this.#state === 'stopped') return false;
    return row.remove().catch((error: unknown) => {
      // One whose connections were closed over it is no news: the bucket stays, and is said to.
      if (this.#state !== 'stopped') this.parts.faults.failed('drain', error);
      return false;
    });
  }

  /** Or when the node leaves. Whoever undrains a node sends wakeups for its lanes; a heartbeat tells whether one meant that. */
  #whenUndrained(): Promise<void> {
    const { messages, logger, clock, lanes, registration, beatNow } = this.parts;
    if (this.#state === 'leaving' || this.#state === 'stopped') return Promise.resolve();
    if (this.#drainedLine.allows()) {
      logger.warn(
        `node ${registration.node?.id ?? ''} was drained by hand: it opens no bucket until somebody undrains it`,
      );
    }
    this.#unregister ??= messages.onWakeup((wakeup) => {
      if (this.#askAlarm.isSet || !lanes.some(({ lane }) => lane === wakeup.lane)) return;
      this.#askAlarm.set(Math.max(0, this.#askedMs + ASK_EVERY_MS - clock.monotonicMs()), () => {
        this.#askedMs = clock.monotonicMs();
        beatNow();
      });
    });
    return this.#undrained.wait();
  }

  #endWaitForUndrain(): void {
    this.#unregister?.();
    this.#unregister = undefined;
    this.#askAlarm.clear();
    this.#undrained.tell();
  }

  #stopLoops(): void {
    this.parts.claimer.stop();
    this.parts.recorder.stop();
  }

  #track<T>(work: Promise<T>): Promise<T> {
    const done = (): void => void this.#pending.delete(work);
    this.#pending.add(work);
    work.then(done, done);
    return work;
  }
}

/** Why a node gets no bucket: it is drained by hand, or its id is another process's. */
interface Refusal {
  readonly drained: boolean;
  readonly by: OtherProcess;
}

function refusalOf(error: unknown): Refusal {
  const { code } = describeError(error);
  if (code !== 'NODE_CORDONED' && code !== 'NODE_DEPOSED') throw error;
  return { drained: code === 'NODE_CORDONED', by: (error as { by?: OtherProcess }).by };
}
