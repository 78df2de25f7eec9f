/**
 * Holds the nodes, buckets and paused lanes of one schema in the memory store. The other parts of the store reach this
 * table through `MemoryData`. A cluster has few nodes and buckets, so lookups simply scan them.
 */
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { AdmissionRequest } from '../../store/limits/limit-store.js';
import type {
  BeatRequest,
  BucketRef,
  BucketStatus,
  NodeRef,
  NodeRegistration,
  Notice,
} from '../../store/nodes/membership.js';
import { type Departure, MAX_COUNTED } from '../../store/operations/reason-store.js';
import { ageMs, disabledBy, isSameNode } from '../../store/rules/nodes.js';

export interface MemoryNode extends NodeRef {
  registration: NodeRegistration;
  readonly startedAt: Date;
  state: 'running' | 'draining';
  /** When an operator drained the node manually. */
  drainedAt: Date | undefined;
  heartbeatAt: Date;
  lastHeartbeat: BeatRequest | undefined;
  readonly notices: Notice[];
}

export interface MemoryBucket {
  readonly ref: BucketRef;
  readonly createdAt: Date;
  status: BucketStatus;
  statusAt: Date;
  contender?: Contender | undefined;
}

/**
 * The state that a bucket keeps between its claims of jobs with limits. Buckets compete for a limit's free permits, and
 * read each other's state to decide whether to leave a permit to another bucket.
 */
export interface Contender {
  readonly request: AdmissionRequest;
  /** Equal for two buckets that have the same lane, priority, handlers, limits and priority boost. */
  readonly kind: string;
  /** The number of slots that were still free after the bucket last claimed jobs with limits. */
  slots: number;
  /**
   * When another bucket chose not to take a limit's free permit, so that this bucket could take it. Undefined if there
   * is no such offer.
   */
  offeredAtMs?: number | undefined;
  /** Until this time, the bucket keeps its free slots for jobs with limits, and claims no other jobs. */
  reservedUntilMs?: number | undefined;
  /**
   * The starts that count against rate limits, and that the bucket has not confirmed yet. Their times are provisional
   * until a later admission of the bucket says that the handlers have been called.
   */
  starts: {
    readonly jobId: string;
    atMs: number;
    isConfirmed: boolean;
    readonly charges?: ClaimedJob['charges'];
  }[];
}

export class ClusterTable {
  /** `nodes` and `buckets` are keyed by id, in the order of creation. */
  readonly nodes = new Map<string, MemoryNode>();
  readonly buckets = new Map<string, MemoryBucket>();
  /** The time at which each paused lane was paused, keyed by lane. */
  readonly pausedLanes = new Map<string, Date>();
  /**
   * The failure handlers, keyed by the name of the job that failed. An entry remains after the node has left, until
   * `forgetFailureHandlers` deletes the entry.
   */
  readonly failureHandlers = new Map<string, { readonly lane: string; seenAt: Date }>();
  /** The nodes that have left most recently, newest first. */
  departures: (Departure & { handlers: readonly string[]; crashed: boolean; draining: boolean })[] = [];
  /** The features that some process has asked for, keyed by name. */
  readonly features = new Map<string, { readonly wantedAt: Date; readonly isActive: boolean }>();
  lastEpoch = 0;

  /** Deletes a node and adds it to `departures`. A node that still has buckets counts as crashed. */
  deleteNode(id: string, now: Date): void {
    const node = this.nodes.get(id);
    if (!node) return;
    const crashed = this.bucketsWhere((ref) => isSameNode(ref.node, node)).length > 0;
    const draining = node.state === 'draining';
    const { handlers } = node.registration;
    const seenAt = draining && !crashed ? now : node.heartbeatAt;
    this.departures = [{ node: id, seenAt, handlers, crashed, draining }, ...this.departures].slice(
      0,
      MAX_COUNTED,
    );
    this.nodes.delete(id);
  }

  /** Returns the node if it is still registered with the given epoch. */
  node({ id, epoch }: NodeRef): MemoryNode | undefined {
    const node = this.nodes.get(id);
    return node?.epoch === epoch ? node : undefined;
  }

  /** Returns the bucket if it still has the given epoch and has not been marked as lost. */
  bucket({ id, epoch }: BucketRef): MemoryBucket | undefined {
    const bucket = this.buckets.get(id);
    return bucket?.ref.epoch === epoch && bucket.status !== 'lost' ? bucket : undefined;
  }

  bucketsWhere(test: (ref: BucketRef, bucket: MemoryBucket) => boolean): MemoryBucket[] {
    return [...this.buckets.values()].filter((bucket) => test(bucket.ref, bucket));
  }

  /**
   * Returns the bucket's status for the reply to a claim: whether the node still owns it, whether it is completing,
   * whether its lane is paused, and whether it may claim jobs now.
   */
  ownershipOf(ref: BucketRef): { owned: boolean; completing: boolean; paused: boolean; mayClaim: boolean } {
    const status = this.bucket(ref)?.status;
    const isActive = status === 'active';
    const completing = status === 'completing';
    const paused = isActive && this.pausedLanes.has(ref.lane);
    return { owned: isActive || completing, completing, paused, mayClaim: isActive && !paused };
  }

  /** Returns the sorted ids of the nodes that lack the feature. */
  nodesLacking(feature: string): string[] {
    return [...this.nodes.values()]
      .flatMap(({ id, registration }) => (registration.features?.includes(feature) ? [] : id))
      .sort();
  }

  disabledBy(lane: string, priority: PriorityRank): string[] {
    return disabledBy(this.nodes.values(), lane, priority);
  }
}

export { ageMs, isSameNode };
