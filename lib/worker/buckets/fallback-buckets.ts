import type { LineLogger } from '../../support/logging/line-logger.js';
import type { HandlerFilter } from '../../store/exchange.js';
import type { NodeRef } from '../../store/membership.js';
import type { StarvingAnswer } from '../../store/upkeep.js';
import type { NodeRegistry } from '../../store/node-registry.js';
import { PeriodicTask } from '../../support/timing/periodic-task.js';
import { spread } from '../../support/timing/retry.js';
import type { LaneWatch } from '../../cluster/lane-watch.js';
import { Bucket } from './owned-bucket.js';
import type { NodeBasics } from '../node-basics.js';

/** A node looks at least this often, and five times while a job comes to be due for long. */
const LONGEST_WAIT_MS = 30_000;
const LOOKS = 5;
/** Part of a wait that is random: nodes that started together do not look as one. */
const JITTER = 0.2;
/** After so many looks that found nothing for it, a fallback bucket ends. */
const IDLE_LOOKS = 3;

/** Who runs the jobs of a fallback bucket. */
export interface FallbackHost {
  /** Those that claim. */
  readonly buckets: readonly Bucket[];
  /** The ids of all that are not removed yet: also of those that only finish. */
  readonly known: readonly string[];
  /** Whether executions are in it. */
  busy(bucket: Bucket): boolean;
  /** Claims into it from now on. */
  open(bucket: Bucket): void;
  /** It claims no more, ends what runs, and goes. */
  retire(bucket: Bucket): void;
}

export interface FallbackBucketsParts extends Pick<NodeBasics, 'clock' | 'events'> {
  readonly store: Pick<NodeRegistry, 'starving' | 'openFallback' | 'fallbackNeeded' | 'setBucketStatus'>;
  readonly host: FallbackHost;
  /** What the node can run. */
  readonly handlers: readonly HandlerFilter[];
  readonly lanes: LaneWatch;
  readonly afterMs: number;
  readonly logger: Pick<LineLogger, 'log'>;
  readonly onFault: (error: unknown) => void;
}

/**
 * Gets due jobs run that no bucket of a live node serves. When {@link LaneWatch} finds that a lane starves, a node that has the handlers
 * opens a fallback bucket for it: one in the whole cluster, for every priority.
 *
 * The bucket ends when other buckets serve all that it could run, or when there has been nothing to run for a while; when its node
 * leaves or dies, it goes the way of that node's other buckets, and another node's next look makes the next one.
 */
export class FallbackBuckets {
  #node: NodeRef | undefined;
  readonly #looks: PeriodicTask;
  #stopped = false;
  /** Looks in a row that found nothing for a bucket. */
  readonly #idleLooks = new Map<string, number>();

  constructor(private readonly parts: FallbackBucketsParts) {
    this.#looks = new PeriodicTask({
      clock: parts.clock,
      everyMs: () => spread(Math.min(LONGEST_WAIT_MS, parts.afterMs / LOOKS), JITTER),
      run: () => this.#look(),
      onError: (error) => this.#failed(error),
      background: true,
    });
  }

  /** Begins, or goes on under another name. */
  attend(node: NodeRef): void {
    this.#node = node;
    if (!this.#stopped) this.#looks.start();
  }

  /** No further look; resolves when the one under way has ended. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#looks.stop();
  }

  /** One look. Never rejects. */
  runOnce(): Promise<void> {
    return this.#looks.runOnce();
  }

  async #look(): Promise<void> {
    const { store, host, handlers, lanes, afterMs, events } = this.parts;
    const node = this.#node;
    if (!node) return;
    // One that fails does not keep the look from the others.
    const failed = (error: unknown): void => this.#failed(error);
    for (const bucket of host.buckets) await this.#judge(bucket).catch(failed);
    const answer = await store.starving({ node, handlers, afterMs, known: host.known });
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
    const bucket = new Bucket(ref, store, events);
    events.emit('fallback', { bucket: ref.id, lane, change: 'opened' });
    lanes.tellFallback(lane, answer);
    host.open(bucket);
  }

  async #judge(bucket: Bucket): Promise<void> {
    const { store, host, handlers } = this.parts;
    const { id } = bucket.ref;
    const need = await store.fallbackNeeded({ bucket: bucket.ref, handlers });
    // What runs may come back for a retry.
    const idleLooks = need === 'idle' && !host.busy(bucket) ? (this.#idleLooks.get(id) ?? 0) + 1 : 0;
    this.#idleLooks.set(id, idleLooks);
    if (need === 'served') this.#retire(bucket, 'a live node serves it again');
    if (idleLooks >= IDLE_LOOKS) this.#retire(bucket, 'nothing is left to run');
  }

  #retire(bucket: Bucket, why: string): void {
    const { host, events, logger } = this.parts;
    const { id, lane } = bucket.ref;
    this.#idleLooks.delete(id);
    if (this.#stopped) return;
    events.emit('fallback', { bucket: id, lane, change: 'retired' });
    logger.log(`lane "${lane}": ${why}: its fallback bucket on this node ends`);
    host.retire(bucket);
  }
}
