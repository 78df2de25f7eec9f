/** The nodes, buckets and paused lanes of one schema. There are few of them, so they need no indexes. */
import { type PriorityRank, rankOf } from '../../jobs/priority.js';
import type { AdmissionRequest } from '../../store/limit-store.js';
import type {
  BeatRequest,
  BucketRef,
  BucketStatus,
  NodeRef,
  NodeRegistration,
  Notice,
} from '../../store/membership.js';
import { type Departure, MOST_COUNTED } from '../../store/reason-store.js';

export interface MemoryNode extends NodeRef {
  readonly registration: NodeRegistration;
  readonly startedAt: Date;
  state: 'running' | 'draining';
  /** When someone drained the node by hand. */
  drainedAt: Date | undefined;
  heartbeatAt: Date;
  lastBeat: BeatRequest | undefined;
  readonly notices: Notice[];
}

export interface MemoryBucket {
  readonly ref: BucketRef;
  readonly createdAt: Date;
  status: BucketStatus;
  statusAt: Date;
  contender?: Contender;
}

/** What a bucket's last admission has left for its next one, and for the admissions of other buckets. */
export interface Contender {
  readonly request: AdmissionRequest;
  /** Buckets of one kind would take the same jobs. */
  readonly kind: string;
  /** Its free slots after its last admission. */
  slots: number;
  /** When another bucket left it a permit that it has not taken yet. */
  offeredAtMs?: number | undefined;
  /** Until then it claims no job without limits. */
  reservedUntilMs?: number | undefined;
  /** The start that its last admission has counted. */
  start?: { atMs: number; isConfirmed: boolean };
}

export class ClusterTable {
  /** Both maps are in the order of creation. */
  readonly nodes = new Map<string, MemoryNode>();
  readonly buckets = new Map<string, MemoryBucket>();
  /** Has the time at which each lane was paused. */
  readonly pausedLanes = new Map<string, Date>();
  /** By the name of the job whose failures they handle. They outlive their nodes, until `forgetFailureHandlers`. */
  readonly failureHandlers = new Map<string, { readonly lane: string; seenAt: Date }>();
  /** The last nodes that have left, the latest first. */
  departures: (Departure & { handlers: readonly string[]; crashed: boolean; draining: boolean })[] = [];
  lastEpoch = 0;

  /** A node that still has buckets has crashed. */
  deleteNode(id: string, now: Date): void {
    const node = this.nodes.get(id);
    if (!node) return;
    const crashed = this.bucketsWhere((ref) => isSameNode(ref.node, node)).length > 0;
    const draining = node.state === 'draining';
    const { handlers } = node.registration;
    const seenAt = draining && !crashed ? now : node.heartbeatAt;
    this.departures = [{ node: id, seenAt, handlers, crashed, draining }, ...this.departures].slice(
      0,
      MOST_COUNTED,
    );
    this.nodes.delete(id);
  }

  /** Returns the node if it is still registered under this epoch. */
  node({ id, epoch }: NodeRef): MemoryNode | undefined {
    const node = this.nodes.get(id);
    return node?.epoch === epoch ? node : undefined;
  }

  /** Returns the bucket if it still belongs to its owner. */
  bucket({ id, epoch }: BucketRef): MemoryBucket | undefined {
    const bucket = this.buckets.get(id);
    return bucket?.ref.epoch === epoch && bucket.status !== 'lost' ? bucket : undefined;
  }

  bucketsWhere(test: (ref: BucketRef, bucket: MemoryBucket) => boolean): MemoryBucket[] {
    return [...this.buckets.values()].filter((bucket) => test(bucket.ref, bucket));
  }

  /** Says whether a bucket may claim, as the answer of an exchange does. */
  standingOf(ref: BucketRef): { owned: boolean; completing: boolean; paused: boolean; mayClaim: boolean } {
    const status = this.bucket(ref)?.status;
    const isActive = status === 'active';
    const completing = status === 'completing';
    const paused = isActive && this.pausedLanes.has(ref.lane);
    return { owned: isActive || completing, completing, paused, mayClaim: isActive && !paused };
  }

  nodesOf(lane: string): MemoryNode[] {
    return [...this.nodes.values()].filter(({ registration }) => registration.lanes.includes(lane));
  }

  /** Returns the ids of a lane's running nodes if all of them have switched the priority off, and otherwise no ids. */
  disabledBy(lane: string, priority: PriorityRank): string[] {
    // `normal` is never off, because it is the priority of every job that names none.
    if (priority === rankOf('normal')) return [];
    const running = this.nodesOf(lane).filter(({ state }) => state === 'running');
    const isOff = running.every(({ registration }) => registration.disabled?.[lane]?.includes(priority));
    return isOff ? running.map(({ id }) => id).sort() : [];
  }
}

export function isSameNode(one: NodeRef, other: NodeRef): boolean {
  return one.id === other.id && one.epoch === other.epoch;
}

export function ageMs(time: Date, now: Date): number {
  return Math.max(0, now.getTime() - time.getTime());
}
