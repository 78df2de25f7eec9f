/**
 * Opens, replaces and removes the buckets of one node: its regular buckets for `WorkerNode`, and temporary extra
 * buckets for `FallbackBuckets`. At shutdown it also stops the claimer and the recorder, the two loops that claim jobs
 * and record outcomes for all buckets.
 */
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import { newId } from '../../support/randomness.js';
import type { FallbackHost } from './fallback-buckets.js';
import { OwnedBucket } from '../buckets/owned-bucket.js';
import { describeError } from '../../errors/describe-error.js';
import type { PlannedBucket } from '../../settings/lanes.js';
import type { BucketRef, NodeRef } from '../../store/nodes/membership.js';
import { Alarm, Waiters } from '../../support/timing/clock.js';
import type { BucketOptions, WorkerBucket } from '../buckets/bucket.js';
import type { Claimer } from '../claiming/claimer.js';
import type { Recorder } from '../recording/recorder.js';
import type { StoreRetries } from '../basics/store-retries.js';
import type { OtherProcess, Registration } from './registration.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';
import { Outstanding } from '../../support/collections/renewed-map.js';

/**
 * A node that an operator has drained sends extra heartbeats to find out whether it is still drained. This is the
 * minimum time between two of them.
 */
const CHECK_EVERY_MS = 1_000;

export interface NodeBucketsParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'logger' | 'faults' | 'messages'
> {
  readonly nodes: Pick<NodeRegistry, 'openBucket' | 'setBucketStatus'>;
  readonly served: Pick<ServedHandlers, 'lanes'>;
  readonly registration: Registration;
  readonly retries: StoreRetries;
  readonly claimer: Claimer;
  readonly recorder: Recorder;
  readonly createBucket: (options: BucketOptions) => WorkerBucket;
  /** Sends a heartbeat immediately. The reply says whether an operator has drained the node. */
  readonly beatNow: () => void;
}

/** One of the buckets that the node is configured to have. When that bucket ends, a new bucket replaces it. */
interface PlanEntry extends PlannedBucket {
  readonly name: string;
  readonly bufferSize: number;
}

/**
 * Keeps the node's configured buckets (its plan) open. A bucket is replaced when another node takes it over or an
 * operator drains it. Temporary fallback buckets are opened and closed in addition to these. A bucket that has ended is
 * removed once it is idle.
 */
export class NodeBuckets implements FallbackHost {
  readonly #plan = new Map<string, PlanEntry>();
  /**
   * The buckets that are open in the store but claim no jobs, because the app is still booting or the node is shutting
   * down.
   */
  readonly #unused = new Map<OwnedBucket, PlanEntry>();
  /** The buckets that have ended, but that the store has not removed yet. */
  readonly #retiring = new Set<WorkerBucket>();
  /** The store requests in flight that open, update or remove a bucket. `leave` waits for them. */
  readonly #pending = new Outstanding();
  readonly #undrained = new Waiters();
  readonly #checkAlarm: Alarm;
  #unregister: (() => void) | undefined;
  #checkedMs = -Infinity;
  #drainedByHand = false;
  #held = false;
  #state: 'opening' | 'serving' | 'leaving' | 'stopped' = 'opening';

  /**
   * @param members - the buckets that are serving, or have ended but are not idle yet. The claimer and the recorder
   * share this set.
   */
  constructor(
    private readonly parts: NodeBucketsParts,
    private readonly members: Set<WorkerBucket>,
  ) {
    this.#checkAlarm = new Alarm(parts.clock);
  }

  get all(): readonly WorkerBucket[] {
    return [...this.members];
  }

  /**
   * True if an operator has drained the node, as far as this process knows. A drained node opens no buckets until it is
   * undrained.
   */
  get isDrainedByHand(): boolean {
    return this.#drainedByHand;
  }

  get isStopped(): boolean {
    return this.#state === 'stopped';
  }

  /**
   * Opens the buckets of the node's new lanes, and retires those of the lanes that the node no longer serves. On a
   * drained node, the buckets are opened in the background after the undrain. Rejects if the node stops, or if an error
   * that retrying cannot fix occurs during the app's startup.
   */
  async followLanes(): Promise<void> {
    const { lanes } = this.parts.served;
    const names = new Set(lanes.map(({ lane }) => lane));
    for (const [name, { lane }] of this.#plan) if (!names.has(lane)) this.#plan.delete(name);
    for (const { row, isFallback } of this.all) if (!isFallback && !names.has(row.ref.lane)) this.retire(row);
    for (const { lane, planned, bufferSize } of lanes) {
      for (const [index, bucket] of planned.entries()) {
        const entry = { ...bucket, bufferSize, name: `${lane} ${index}` };
        if (this.#plan.has(entry.name)) continue;
        this.#plan.set(entry.name, entry);
        await this.#fill(entry);
      }
    }
  }

  serve(): void {
    this.#state = 'serving';
    for (const [row, entry] of this.#unused) this.#use(row, entry);
    this.#unused.clear();
    this.parts.claimer.listen();
  }

  /** Pauses or resumes claims in all buckets. Claims are paused while the node's heartbeats are not acknowledged. */
  hold(held: boolean): void {
    this.#held = held;
    for (const bucket of this.members) bucket.hold(held);
  }

  /** Stores whether an operator has drained the node, as reported in a heartbeat's reply. */
  setDrainedByHand(drained: boolean): void {
    this.#drainedByHand = drained;
    if (!drained) this.#endWaitForUndrain();
  }

  /** Stops claiming jobs and opening buckets. */
  stopClaims(): void {
    this.#state = 'leaving';
    for (const bucket of this.members) bucket.finish();
    this.#endWaitForUndrain();
  }

  /**
   * Removes the buckets from the store. Returns false if a bucket remains, for example because its outcomes could not
   * be recorded. That bucket is rescued later.
   */
  async leave(): Promise<boolean> {
    await Promise.allSettled(this.#pending);
    this.#stopLoops();
    const removals = this.all.map(async ({ state, row, isRecorded, outbox }) => {
      // The jobs of a lost bucket belong to the node that took it over, so a lost bucket never counts as left behind.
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

  /** Stops all requests to the database. */
  stop(): void {
    this.#state = 'stopped';
    this.#stopLoops();
  }

  // The following members implement FallbackHost, which FallbackBuckets uses.

  get buckets(): readonly OwnedBucket[] {
    return this.all.flatMap(({ isFallback, row, hasEnded }) => (isFallback && !hasEnded ? [row] : []));
  }

  get known(): readonly string[] {
    return [...new Set([...this.members, ...this.#retiring])].flatMap(({ ref, isFallback }) =>
      isFallback ? [ref.id] : [],
    );
  }

  isBusy(row: OwnedBucket): boolean {
    // A hung handler holds no claim. It must not keep the lane's only fallback bucket from a node that can run the jobs.
    return this.all.some((one) => one.row === row && one.running.heldClaims().length + one.outbox.size > 0);
  }

  open(row: OwnedBucket): void {
    this.#use(row, undefined);
  }

  retire(row: OwnedBucket): void {
    const { retries } = this.parts;
    const bucket = this.all.find((member) => member.row === row);
    if (!bucket || bucket.hasEnded) return;
    bucket.finish();
    // Mark this bucket as `completing`. As long as the store shows it as `active`, no other node would open a
    // fallback bucket for the same jobs.
    const complete = async (): Promise<unknown> => row.status !== 'active' || row.moveTo('completing');
    const completed = retries.logFailure(
      'end of a bucket',
      retries.until('end of a bucket', complete, row.ref.id),
    );
    void this.#removeWhenIdle(bucket, this.#pending.add(completed));
  }

  async #fill(entry: PlanEntry): Promise<void> {
    const { nodes, events, logger } = this.parts;
    const ref = await this.#pending.add(this.#openRow(entry));
    this.#drainedByHand = ref === undefined;
    if (!ref) {
      void this.#whenUndrained().then(() => this.#fillInBackground(entry));
      return;
    }
    if (logger.resolved('NODE_DRAINED'))
      logger.log('The node was undrained. It opens buckets and claims jobs again.');
    const row = new OwnedBucket(ref, nodes, events);
    if (this.#state === 'serving') this.#use(row, entry);
    else this.#unused.set(row, entry);
  }

  #fillInBackground(entry: PlanEntry): void {
    void this.#pending.add(this.parts.retries.logFailure('opening of a bucket', this.#fill(entry)));
  }

  /**
   * Opens a bucket in the store. If the node's registration is no longer valid, the node registers again first. Returns
   * undefined if an operator has drained the node.
   */
  async #openRow({ lane, priority, name }: PlanEntry): Promise<BucketRef | undefined> {
    const { retries, registration } = this.parts;
    for (let renames = 0; ; renames += 1) {
      const node = registration.node as NodeRef;
      // Use the same bucket id for all retries. If an attempt opened the bucket but its reply was lost, the next
      // attempt finds that bucket.
      const id = newId();
      const open = (): Promise<BucketRef | Refusal> =>
        this.parts.nodes.openBucket(node, lane, priority, id).catch(refusalOf);
      const answer = await retries.until('opening of a bucket', open, name);
      if ('id' in answer) return answer;
      if (answer.drained) return undefined;
      // If another process has this node's id, the node registers with a new id. That should not happen twice in a row.
      // If it does, pause so that this loop does not flood the database.
      if (renames > 0) await retries.pause(renames);
      await registration.replace(node, answer.by);
    }
  }

  /**
   * Starts to claim jobs into a bucket. `entry` is undefined for a temporary fallback bucket, which prefetches no jobs
   * and is not replaced when it ends.
   */
  #use(row: OwnedBucket, entry: PlanEntry | undefined): void {
    const bucket: WorkerBucket = this.parts.createBucket({
      row,
      isFallback: !entry,
      bufferSize: entry?.bufferSize ?? 0,
      onEnded: (how) => this.#ended(bucket, how, entry),
    });
    this.members.add(bucket);
    if (this.#state === 'serving') bucket.hold(this.#held);
    else bucket.finish();
    // The lane's last handler may have been removed while the bucket was being opened.
    if (entry && this.#plan.get(entry.name) !== entry) this.retire(row);
  }

  #ended(bucket: WorkerBucket, how: 'lost' | 'drained', entry: PlanEntry | undefined): void {
    if (this.#retiring.has(bucket) || !this.members.has(bucket)) return;
    void this.#removeWhenIdle(bucket);
    if (this.#state !== 'serving') return;
    const { id, lane, node } = bucket.ref;
    const what =
      how === 'lost'
        ? `taken away from node ${node.id}. Its running jobs were aborted.`
        : 'drained manually. Its running jobs will finish.';
    this.parts.logger.warn('BUCKET_ENDED', {
      id,
      lane,
      what,
      replacement: entry && 'A new bucket will replace it.',
    });
    if (entry) this.#fillInBackground(entry);
  }

  /** Waits until a bucket that has ended is idle, and then removes it from the store. Never rejects. */
  async #removeWhenIdle(bucket: WorkerBucket, after?: Promise<void>): Promise<void> {
    const { row, outbox } = bucket;
    this.#retiring.add(bucket);
    await after;
    await bucket.whenIdle();
    // Release the jobs whose outcomes the database keeps rejecting. Otherwise the bucket could never be removed.
    if (outbox.parked > 0 && bucket.state !== 'lost') {
      bucket.release();
      await bucket.whenRecorded();
    }
    bucket.close();
    this.members.delete(bucket);
    // If another node has taken the bucket over, try the removal only once, because that node removes the bucket too.
    // Otherwise retry, so that a temporary failure does not leave the bucket behind.
    const removal =
      bucket.state === 'lost'
        ? this.#removeOnce(row)
        : this.parts.retries
            .until('removal of a bucket', () => row.remove(), row.ref.id)
            .catch(() => this.#removeOnce(row));
    await this.#pending.add(removal);
    this.#retiring.delete(bucket);
  }

  async #removeOnce(row: OwnedBucket): Promise<boolean> {
    if (this.#state === 'stopped') return false;
    return row.remove().catch((error: unknown) => {
      // Once the node has stopped, this error is expected, because the connections are closed. The shutdown already
      // logs that the node's rows remain in the database.
      if (this.#state !== 'stopped') this.parts.faults.failed('drain', error);
      return false;
    });
  }

  /**
   * Resolves when the node is undrained or shuts down. An undrain sends wakeups for the node's lanes, but new jobs send
   * the same wakeups. So after a wakeup the node sends a heartbeat, and the reply says whether the node is still
   * drained.
   */
  #whenUndrained(): Promise<void> {
    const { messages, logger, clock, served, registration, beatNow } = this.parts;
    if (this.#state === 'leaving' || this.#state === 'stopped') return Promise.resolve();
    logger.warn('NODE_DRAINED', { node: registration.node?.id ?? '' });
    this.#unregister ??= messages.onWakeup((wakeup) => {
      if (this.#checkAlarm.isSet || !served.lanes.some(({ lane }) => lane === wakeup.lane)) return;
      this.#checkAlarm.set(Math.max(0, this.#checkedMs + CHECK_EVERY_MS - clock.monotonicMs()), () => {
        this.#checkedMs = clock.monotonicMs();
        beatNow();
      });
    });
    return this.#undrained.wait();
  }

  #endWaitForUndrain(): void {
    this.#unregister?.();
    this.#unregister = undefined;
    this.#checkAlarm.clear();
    this.#undrained.notify();
  }

  #stopLoops(): void {
    this.parts.claimer.stop();
    this.parts.recorder.stop();
  }
}

/**
 * The reason why the store did not open a bucket: an operator has drained the node, or the node's registration is no
 * longer valid.
 */
interface Refusal {
  readonly drained: boolean;
  readonly by: OtherProcess;
}

function refusalOf(error: unknown): Refusal {
  const { code } = describeError(error);
  if (code !== 'NODE_CORDONED' && code !== 'NODE_DEPOSED') throw error;
  return { drained: code === 'NODE_CORDONED', by: (error as { by?: OtherProcess }).by };
}
