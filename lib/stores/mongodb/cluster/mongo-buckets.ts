/**
 * Implements `BucketStore` for MongoDB. `RatchetBuckets` uses it to list buckets and lanes, to pause lanes, to drain
 * buckets, lanes and nodes, and to move jobs between lanes.
 */
import {
  BucketStore,
  type BucketView,
  type Drained,
  type DrainedNode,
  type LaneMove,
  type LaneView,
  type MoveStep,
  type SwitchedOff,
} from '../../../store/buckets/bucket-store.js';
import { ageMs, disabledBy, laneViewsOf } from '../../../store/rules/nodes.js';
import { defined } from '../../../support/collections/defined.js';
import type { Database } from '../database.js';
import type { NodeDocument } from '../documents.js';
import { changeJobs } from '../jobs/change-jobs.js';
import { HEAD } from '../jobs/job-document.js';
import { ALL_QUEUES } from '../jobs/job-filter.js';
import { drainBuckets } from './bucket-documents.js';
import { jobsOf, lanesWithJobs, prioritiesWithJobs, readLaneNodes } from './lanes.js';

const MAX_MOVED = 1_000;

/** The running jobs of the bucket `_id`. */
interface BucketLoad {
  readonly _id: string;
  readonly held: number;
  readonly begun: number;
  readonly oldest: Date | null;
}

export class MongoBuckets extends BucketStore {
  constructor(private readonly database: Database) {
    super();
  }

  override buckets(): Promise<readonly BucketView[]> {
    const { database } = this;
    const begun = { $sum: { $cond: ['$begunAt', 1, 0] } };
    const pipeline = [
      { $match: { bucketId: { $gt: '' } } },
      { $group: { _id: '$bucketId', held: { $sum: 1 }, begun, oldest: { $min: '$begunAt' } } },
    ];
    return this.#request(async () => {
      const [buckets, loads, paused] = await Promise.all([
        database.buckets.find({}, { sort: { lane: 1, createdAt: 1, _id: 1 } }).toArray(),
        database.jobs.aggregate<BucketLoad>(pipeline, { hint: 'bucketId' }).toArray(),
        this.#pausedLanes(),
      ]);
      const loadOf = new Map(loads.map((load) => [load._id, load]));
      const { now } = database;
      return buckets.map(({ _id: id, lane, priority, kind, status, node, drainer, createdAt, statusAt }) => {
        const { held = 0, begun = 0, oldest } = loadOf.get(id) ?? {};
        return defined({
          ...{ id, lane, priority, kind, status, node, drainer, createdAt, statusAt, begun },
          ageMs: ageMs(createdAt, now),
          statusAgeMs: ageMs(statusAt, now),
          buffered: held - begun,
          oldestBegunMs: oldest ? ageMs(oldest, now) : undefined,
          lanePaused: paused.has(lane),
        });
      });
    });
  }

  override lanes(): Promise<readonly LaneView[]> {
    const { database } = this;
    return this.#request(async () => {
      const [nodes, buckets, withJobs, paused] = await Promise.all([
        readLaneNodes(database),
        database.buckets.find({}, { projection: { lane: 1 } }).toArray(),
        lanesWithJobs(database, ALL_QUEUES),
        this.#pausedLanes(),
      ]);
      const bucketLanes = buckets.map(({ lane }) => lane);
      return laneViewsOf(nodes, bucketLanes, withJobs, paused);
    });
  }

  override pauseLane(lane: string): Promise<boolean> {
    return this.#request(async () => {
      const update = [{ $set: { pausedAt: { $ifNull: ['$pausedAt', this.database.now] } } }];
      const before = await this.database.lanes.findOneAndUpdate({ _id: lane }, update, { upsert: true });
      return !before?.pausedAt;
    });
  }

  override resumeLane(lane: string): Promise<boolean> {
    return this.#request(async () => (await this.database.lanes.deleteOne({ _id: lane })).deletedCount > 0);
  }

  override drainBucket(id: string): Promise<Drained | undefined> {
    const filter = { _id: id.toLowerCase() };
    return this.#request(async () => {
      const moved = await drainBuckets(this.database, filter);
      return moved.length > 0 || (await this.database.buckets.findOne(filter)) ? { moved } : undefined;
    });
  }

  override drainLane(lane: string): Promise<Drained> {
    return this.#request(async () => ({ moved: await drainBuckets(this.database, { lane }) }));
  }

  override drainNode(id: string): Promise<DrainedNode | undefined> {
    const { database } = this;
    return this.#request(async () => {
      const update = [{ $set: { drainedAt: { $ifNull: ['$drainedAt', database.now] } } }];
      const before = await database.nodes.findOneAndUpdate({ _id: id }, update);
      if (!before) return undefined;
      const moved = await drainBuckets(database, { 'node.epoch': before.epoch });
      return { ...describeNode(before), changed: !before.drainedAt, moved };
    });
  }

  override undrainNode(id: string): Promise<DrainedNode | undefined> {
    return this.#request(async () => {
      const before = await this.database.nodes.findOneAndUpdate({ _id: id }, { $unset: { drainedAt: true } });
      return before
        ? { ...describeNode(before), changed: before.drainedAt !== undefined, moved: [] }
        : undefined;
    });
  }

  override moveObstacles({ from, to, priority }: LaneMove): Promise<readonly SwitchedOff[]> {
    return this.#request(async () => {
      const nodes = await readLaneNodes(this.database);
      const moving =
        priority === undefined ? await prioritiesWithJobs(this.database, ALL_QUEUES, from) : [priority];
      return moving
        .map((rank) => ({ priority: rank, nodes: disabledBy(nodes, to, rank) }))
        .filter((obstacle) => obstacle.nodes.length > 0);
    });
  }

  override move({ from, to, priority }: LaneMove): Promise<MoveStep> {
    const { database } = this;
    return this.#request(async () => {
      const options = { projection: HEAD, limit: MAX_MOVED, batchSize: MAX_MOVED, hint: 'queue' };
      const jobs = await database.jobs.find(jobsOf(ALL_QUEUES, from, priority), options).toArray();
      const { changed } = await changeJobs(database, jobs, (job) =>
        job.queue && job.lane === from ? { state: { ...job, lane: to } } : undefined,
      );
      return { moved: changed.length, more: jobs.length === MAX_MOVED && changed.length > 0 };
    });
  }

  /** Does nothing, because this store always derives the disabled priorities from the registered nodes. */
  override agreeOnPriorities(): Promise<void> {
    return Promise.resolve();
  }

  async #pausedLanes(): Promise<Map<string, Date | undefined>> {
    const lanes = await this.database.lanes.find({ pausedAt: { $exists: true } }).toArray();
    return new Map(lanes.map(({ _id, pausedAt }) => [_id, pausedAt]));
  }

  #request<T>(work: () => Promise<T>): Promise<T> {
    return this.database.request('app', work);
  }
}

function describeNode({ _id: id, epoch, lanes }: NodeDocument): Pick<DrainedNode, 'node' | 'lanes'> {
  return { node: { id, epoch }, lanes };
}
