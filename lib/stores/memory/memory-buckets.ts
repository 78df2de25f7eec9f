/**
 * Implements `BucketStore` for the memory store. `RatchetBuckets` uses it to list buckets and lanes, to pause lanes, to
 * drain buckets, lanes and nodes, and to move jobs between lanes.
 */
import { PRIORITY_RANKS } from '../../jobs/definition/priority.js';
import {
  BucketStore,
  type BucketView,
  type Drained,
  type DrainedNode,
  type LaneMove,
  type LaneView,
  type MoveStep,
  type SwitchedOff,
} from '../../store/buckets/bucket-store.js';
import type { BucketRef } from '../../store/nodes/membership.js';
import { laneViewsOf } from '../../store/rules/nodes.js';
import { defined } from '../../support/collections/defined.js';
import { ageMs, type ClusterTable, isSameNode } from './cluster-table.js';
import type { JobTable } from './job-table.js';
import type { MemorySession } from './memory-session.js';

const MAX_MOVED = 1_000;

export class MemoryBuckets extends BucketStore {
  readonly #cluster: ClusterTable;
  readonly #jobs: JobTable;

  constructor(private readonly session: MemorySession) {
    super();
    this.#cluster = session.data.cluster;
    this.#jobs = session.data.jobs;
  }

  override buckets(): Promise<readonly BucketView[]> {
    return this.session.run((now) =>
      [...this.#cluster.buckets.values()]
        .sort((one, other) => one.ref.lane.localeCompare(other.ref.lane))
        .map(({ ref: { id, lane, priority, kind = 'standard', node }, status, createdAt, statusAt }) => {
          const running = this.#jobs.runningIn(id);
          const startedMs = running.flatMap(({ state }) => (state.begunAt ? ageMs(state.begunAt, now) : []));
          return defined({
            id,
            lane,
            priority,
            kind,
            status,
            node: { id: node.id, epoch: node.epoch },
            createdAt: new Date(createdAt),
            statusAt: new Date(statusAt),
            ageMs: ageMs(createdAt, now),
            statusAgeMs: ageMs(statusAt, now),
            begun: startedMs.length,
            buffered: running.length - startedMs.length,
            oldestBegunMs: startedMs.sort((one, other) => other - one)[0],
            lanePaused: this.#cluster.pausedLanes.has(lane),
          });
        }),
    );
  }

  override lanes(): Promise<readonly LaneView[]> {
    const { nodes, buckets, pausedLanes } = this.#cluster;
    return this.session.run(() => {
      const bucketLanes = [...buckets.values()].map(({ ref }) => ref.lane);
      return laneViewsOf([...nodes.values()], bucketLanes, this.#jobs.lanes(), pausedLanes);
    });
  }

  override pauseLane(lane: string): Promise<boolean> {
    return this.session.run((now) => {
      if (this.#cluster.pausedLanes.has(lane)) return false;
      this.#cluster.pausedLanes.set(lane, now);
      return true;
    });
  }

  override resumeLane(lane: string): Promise<boolean> {
    return this.session.run(() => this.#cluster.pausedLanes.delete(lane));
  }

  override drainBucket(given: string): Promise<Drained | undefined> {
    const id = given.toLowerCase();
    return this.session.run(
      (now) => this.#cluster.buckets.get(id) && this.#drain((ref) => ref.id === id, now),
    );
  }

  override drainLane(lane: string): Promise<Drained> {
    return this.session.run((now) => this.#drain((ref) => ref.lane === lane, now));
  }

  override drainNode(id: string): Promise<DrainedNode | undefined> {
    return this.session.run((now) => {
      const marked = this.#markDrained(id, now);
      return marked && { ...marked, ...this.#drain((ref) => isSameNode(ref.node, marked.node), now) };
    });
  }

  override undrainNode(id: string): Promise<DrainedNode | undefined> {
    return this.session.run(() => this.#markDrained(id, undefined));
  }

  override moveObstacles({ from, to, priority: requested }: LaneMove): Promise<readonly SwitchedOff[]> {
    return this.session.run(() =>
      (requested === undefined
        ? PRIORITY_RANKS.filter((rank) => this.#jobs.streams(from, rank).length > 0)
        : [requested]
      )
        .map((priority) => ({ priority, nodes: this.#cluster.disabledBy(to, priority) }))
        .filter(({ nodes }) => nodes.length > 0),
    );
  }

  override move({ from, to, priority }: LaneMove): Promise<MoveStep> {
    return this.session.run(() => {
      let moved = 0;
      for (const { jobs } of this.#jobs.streams(from, priority))
        for (; jobs.first && moved < MAX_MOVED; moved += 1) this.#jobs.update(jobs.first, { lane: to });
      return { moved, more: moved === MAX_MOVED };
    });
  }

  /** Does nothing, because this store always derives the disabled priorities from the registered nodes. */
  override agreeOnPriorities(): Promise<void> {
    return Promise.resolve();
  }

  #drain(shouldDrain: (ref: BucketRef) => boolean, now: Date): Drained {
    const buckets = this.#cluster.bucketsWhere((ref, { status }) => status === 'active' && shouldDrain(ref));
    for (const bucket of buckets) Object.assign(bucket, { status: 'completing', statusAt: now });
    const { limits } = this.session.data;
    limits.kept = limits.kept.filter(({ bucketId }) => !buckets.some(({ ref }) => ref.id === bucketId));
    return { moved: buckets.map(({ ref: { id, lane, node } }) => ({ id, lane, node: { ...node } })) };
  }

  #markDrained(id: string, drainedAt: Date | undefined): DrainedNode | undefined {
    const node = this.#cluster.nodes.get(id);
    if (!node) return undefined;
    const changed = !node.drainedAt !== !drainedAt;
    if (changed) node.drainedAt = drainedAt;
    return { node: { id, epoch: node.epoch }, lanes: [...node.registration.lanes], changed, moved: [] };
  }
}
