/**
 * Opens and closes fallback buckets, which run due jobs that no bucket of a live node serves. `BackgroundTasks` starts the
 * periodic check. The store allows only one fallback bucket for each lane in the whole cluster.
 */
import type { LineLogger } from '../../support/logging/line-logger.js';
import type { NodeRef } from '../../store/nodes/membership.js';
import type { StarvingAnswer } from '../../store/upkeep/upkeep.js';
import type { NodeRegistry } from '../../store/nodes/node-registry.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import { spread } from '../../support/timing/retry.js';
import type { LaneWatch } from '../../cluster/lane-watch.js';
import { OwnedBucket } from '../buckets/owned-bucket.js';
import type { ServedHandlers } from '../buckets/served-handlers.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * The longest interval between two checks for lanes that no node serves. Below this limit, the interval is a fifth of
 * `afterMs`.
 */
const MAX_CHECK_INTERVAL_MS = 30_000;
const CHECKS_PER_PERIOD = 5;
/** The fraction of the interval that is random, so that nodes that started together do not check together. */
const JITTER = 0.2;
/** A fallback bucket is closed after this many checks in a row have found no job for it. */
const MAX_IDLE_CHECKS = 3;

/** Runs the jobs of fallback buckets. `NodeBuckets` implements it. */
export interface FallbackHost {
  /** The fallback buckets that still claim jobs. */
  readonly buckets: readonly OwnedBucket[];
  /** The ids of all fallback buckets that are not removed yet, including buckets that only finish their jobs. */
  readonly known: readonly string[];
  /** Returns true if the bucket has running jobs or unrecorded outcomes. */
  isBusy(bucket: OwnedBucket): boolean;
  /** Starts to claim jobs into the bucket. */
  open(bucket: OwnedBucket): void;
  /** Stops claiming, lets the running jobs finish, and then removes the bucket. */
  retire(bucket: OwnedBucket): void;
}

export interface FallbackBucketsParts extends Pick<NodeBasics, 'clock' | 'events'> {
  readonly store: Pick<NodeRegistry, 'starving' | 'openFallback' | 'fallbackNeeded' | 'setBucketStatus'>;
  readonly host: FallbackHost;
  /** The names and versions of the jobs that this node can run. */
  readonly served: Pick<ServedHandlers, 'runnable'>;
  readonly lanes: LaneWatch;
  /** A lane is starving when no bucket serves jobs that have been due for this long. */
  readonly afterMs: number;
  readonly logger: Pick<LineLogger, 'log'>;
  readonly onFault: (error: unknown) => void;
}

/**
 * Opens a fallback bucket for a lane whose due jobs no node has served for too long. Only a node that has the handlers
 * for those jobs does so. The bucket runs jobs of every priority.
 *
 * The fallback bucket is closed when other buckets serve the same jobs, or after being idle for a while. If the node
 * leaves or dies, the bucket is removed or rescued like any other, and another node opens a new fallback bucket at the
 * next check.
 */
export class FallbackBuckets {
  #node: NodeRef | undefined;
  readonly #checks: PeriodicTask;
  #stopped = false;
  /** For each bucket id, the number of checks in a row that found no job for the bucket. */
  readonly #idleChecks = new Map<string, number>();

  constructor(private readonly parts: FallbackBucketsParts) {
    this.#checks = new PeriodicTask({
      clock: parts.clock,
      everyMs: () => spread(Math.min(MAX_CHECK_INTERVAL_MS, parts.afterMs / CHECKS_PER_PERIOD), JITTER),
      run: () => this.#check(),
      onError: (error) => this.#failed(error),
      background: true,
    });
  }

  /** Starts the periodic checks. It is called again when the node has registered under a new id. */
  startChecks(node: NodeRef): void {
    this.#node = node;
    if (!this.#stopped) this.#checks.start();
  }

  /** Stops the periodic checks. Resolves when the check in progress has ended. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#checks.stop();
  }

  /** Runs one check. Never rejects. */
  runOnce(): Promise<void> {
    return this.#checks.runOnce();
  }

  async #check(): Promise<void> {
    const { store, host, served, lanes, afterMs, events } = this.parts;
    const node = this.#node;
    if (!node) return;
    // Errors are caught for each bucket and lane, so that one failure does not skip the rest of the check.
    const failed = (error: unknown): void => this.#failed(error);
    for (const bucket of host.buckets) await this.#retireIfUnneeded(bucket).catch(failed);
    if (served.runnable.length === 0) return;
    const answer = await store.starving({ node, handlers: served.runnable, afterMs, known: host.known });
    const { now, still } = lanes.starving(answer);
    for (const lane of still) await this.#open(node, lane, answer).catch(failed);
    events.emit('fallback_looked', { node: node.id, starving: now });
  }

  #failed(error: unknown): void {
    if (!this.#stopped) this.parts.onFault(error);
  }

  async #open(node: NodeRef, lane: string, answer: StarvingAnswer): Promise<void> {
    const { store, host, events, lanes } = this.parts;
    if (this.#stopped) return;
    const ref = await store.openFallback({ node, lane, known: host.known });
    if (!ref) return;
    const bucket = new OwnedBucket(ref, store, events);
    events.emit('fallback', { bucket: ref.id, lane, change: 'opened' });
    lanes.logFallback(lane, answer);
    host.open(bucket);
  }

  async #retireIfUnneeded(bucket: OwnedBucket): Promise<void> {
    const { store, host, served } = this.parts;
    const { id } = bucket.ref;
    const need = await store.fallbackNeeded({ bucket: bucket.ref, handlers: served.runnable });
    // A bucket with running jobs does not count as idle, because those jobs may come back for a retry.
    const idleChecks = need === 'idle' && !host.isBusy(bucket) ? (this.#idleChecks.get(id) ?? 0) + 1 : 0;
    this.#idleChecks.set(id, idleChecks);
    if (need === 'served') this.#retire(bucket, 'a live node serves the lane again');
    if (idleChecks >= MAX_IDLE_CHECKS) this.#retire(bucket, 'no jobs are left to run');
  }

  #retire(bucket: OwnedBucket, why: string): void {
    const { host, events, logger } = this.parts;
    const { id, lane } = bucket.ref;
    this.#idleChecks.delete(id);
    if (this.#stopped) return;
    events.emit('fallback', { bucket: id, lane, change: 'retired' });
    logger.log(`This node is closing its fallback bucket for lane "${lane}", because ${why}.`);
    host.retire(bucket);
  }
}
