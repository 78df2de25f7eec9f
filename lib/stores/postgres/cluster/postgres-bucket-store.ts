/**
 * Implements `BucketStore` for PostgreSQL, with which operators list, pause and drain buckets, lanes and nodes.
 * postgres-store.ts creates this class. The SQL is in buckets.ts and lanes.ts.
 */
import { isUuid } from '../../../support/input/values.js';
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
import {
  cordonNode,
  drainBucket,
  drainBucketsOfLane,
  drainBucketsOfNode,
  selectBuckets,
  uncordonNode,
} from './buckets.js';
import {
  agreeOnDisabled,
  MOVE_CHUNK,
  moveLane,
  pauseLane,
  resumeLane,
  selectLanes,
  selectMoveObstacles,
} from './lanes.js';
import type { PostgresSession } from '../session.js';
import { ALL_RANKS, type MakeStatement, parseRows, reviveView } from '../sql/statements.js';

/**
 * Runs operator actions on the app's connections, so that they also work in a process without a worker. Each statement
 * runs in its own transaction, which forces index scans and waits at most two seconds for a lock. The connections
 * belong to the job store, which opens and closes them.
 */
export class PostgresBucketStore extends BucketStore {
  constructor(private readonly session: PostgresSession) {
    super();
  }

  override async buckets(): Promise<readonly BucketView[]> {
    return parseRows(await this.session.indexed(selectBuckets, [this.session.offsetMs]), reviveView);
  }

  override async lanes(): Promise<readonly LaneView[]> {
    return parseRows(await this.session.indexed(selectLanes, []), reviveView);
  }

  override async pauseLane(lane: string): Promise<boolean> {
    return (await this.session.indexed(pauseLane, [this.session.offsetMs, lane])).length > 0;
  }

  override async resumeLane(lane: string): Promise<boolean> {
    return (await this.session.indexed(resumeLane, [lane])).length > 0;
  }

  override async drainBucket(id: string): Promise<Drained | undefined> {
    if (!isUuid(id)) return undefined;
    const rows = await this.session.indexed(drainBucket, [this.session.offsetMs, id]);
    return rows.length === 0 ? undefined : { moved: parseRows(rows.filter(({ row }) => row !== null)) };
  }

  override async drainLane(lane: string): Promise<Drained> {
    const rows = await this.session.indexed(drainBucketsOfLane, [this.session.offsetMs, lane]);
    return { moved: parseRows(rows) };
  }

  /**
   * Drains a node, so that it claims no more jobs. This takes two transactions, because the drain waits for claims in
   * progress. A single transaction would keep the node's row locked during that wait, and so block the node's
   * heartbeats.
   */
  override async drainNode(id: string): Promise<DrainedNode | undefined> {
    const node = await this.#node(cordonNode, [this.session.offsetMs, id]);
    if (!node) return undefined;
    const rows = await this.session.indexed(drainBucketsOfNode, [
      this.session.offsetMs,
      node.node.id,
      node.node.epoch,
    ]);
    return { ...node, moved: parseRows(rows) };
  }

  override undrainNode(id: string): Promise<DrainedNode | undefined> {
    return this.#node(uncordonNode, [id]);
  }

  override async moveObstacles({ from, to, priority }: LaneMove): Promise<readonly SwitchedOff[]> {
    return parseRows(await this.session.indexed(selectMoveObstacles, [from, to, priority ?? null]));
  }

  override async move({ from, to, priority }: LaneMove): Promise<MoveStep> {
    const ranks = priority === undefined ? ALL_RANKS : [priority];
    const [row] = await this.session.indexed(moveLane, [from, to, ranks]);
    const moved = Number(row?.['moved']);
    return { moved, more: moved === MOVE_CHUNK };
  }

  override async agreeOnPriorities(): Promise<void> {
    await this.session.service(agreeOnDisabled);
  }

  async #node(make: MakeStatement, parameters: readonly unknown[]): Promise<DrainedNode | undefined> {
    const [row] = await this.session.indexed(make, parameters);
    return row && { ...(JSON.parse(row['row'] as string) as Omit<DrainedNode, 'moved'>), moved: [] };
  }
}
