/** The part of a store that knows the nodes and their buckets, and takes back the jobs of nodes that have died. */
import type { PriorityRank } from '../jobs/priority.js';
import type {
  BeatAnswer,
  BeatRequest,
  BucketRef,
  BucketStatus,
  LostReport,
  NodeRef,
  NodeRegistration,
  NodeView,
  RescueReport,
  RescueRequest,
} from './membership.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from './upkeep.js';

export interface NodeRegistry {
  /** Registers a node. Each registration gets a new epoch, also under an id that is known. */
  registerNode(node: NodeRegistration): Promise<NodeRef>;
  /** Registers a node again after it was declared dead. Returns `undefined` if another process has taken its id. */
  returnNode(node: NodeRegistration): Promise<NodeRef | undefined>;
  /** Records that a node is alive, and returns what it must know. It should take one round trip. */
  beat(request: BeatRequest): Promise<BeatAnswer>;
  /** Lists the registered nodes, oldest first. */
  nodes(): Promise<readonly NodeView[]>;
  setNodeState(node: NodeRef, state: 'running' | 'draining'): Promise<void>;
  /** Removes a node if its epoch still matches, with its notices and its empty buckets. */
  removeNode(node: NodeRef): Promise<void>;
  /** Forgets the failure handlers that no node has had for so long, and returns the names of their jobs. */
  forgetFailureHandlers(ageMs: number): Promise<readonly string[]>;

  /**
   * Opens a bucket. A second call with the same `id` returns the same bucket, so the call can be repeated after a lost reply.
   *
   * @throws NodeDeposedError when the node's id has a newer epoch, NodeCordonedError while the node is drained by hand.
   */
  openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id?: string): Promise<BucketRef>;
  /**
   * Changes a bucket's status if its epoch and status still match, and returns whether the bucket is now at `to`. `ready_to_delete`
   * deletes the bucket, unless it still holds jobs. The call can be repeated.
   */
  setBucketStatus(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean>;

  /** Lists lanes with due jobs that no running node serves. It may leave some out, and must be cheap at any backlog. */
  unservedLanes(): Promise<readonly UnservedLane[]>;
  /**
   * Lists the lanes and priorities whose jobs have been due for long, and that no active bucket of a live node serves. Paused lanes
   * are left out, and so are lanes with an active fallback bucket, unless the asking node owns that bucket without knowing it.
   */
  starving(request: StarvingRequest): Promise<StarvingAnswer>;
  /** Opens the one fallback bucket that a lane may have. Returns `undefined` if the lane has one, or the node may open none. */
  openFallback(request: FallbackRequest): Promise<BucketRef | undefined>;
  fallbackNeeded(request: FallbackNeedRequest): Promise<FallbackNeed>;

  /**
   * Takes back the jobs of older epochs of `node.id`. Each started job counts one crash, and goes to the dead letter when it has more
   * than `maxCrashRedeliveries`.
   */
  rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport>;
  /**
   * Takes back the jobs of nodes that are past the grace or gone, by the same rules. Many nodes may call it at once, and one of them
   * drains each bucket. What fails is reported and left to the next call.
   */
  rescueLost(request: RescueRequest, signal?: AbortSignal): Promise<LostReport>;
  /** Takes back running jobs whose bucket does not exist, by the same rules. It must be cheap when there are none. */
  rescueOrphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport>;
}
