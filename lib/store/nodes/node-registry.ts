/**
 * Declares the part of a store that tracks nodes and their buckets, and rescues the jobs of dead nodes. The worker is
 * its main caller.
 */
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type {
  BeatAnswer,
  BeatRequest,
  BucketRef,
  BucketStatus,
  DeclaredFailureHandler,
  FeatureState,
  LostReport,
  NodeRef,
  NodeRegistration,
  NodeView,
  RescueReport,
  RescueRequest,
  Reservations,
} from './membership.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from '../upkeep/upkeep.js';

/** Tracks nodes and their buckets, and rescues the jobs of dead nodes. */
export interface NodeRegistry {
  /** Registers a node. Each registration gets a new epoch, even if the id is already known. */
  registerNode(node: NodeRegistration): Promise<NodeRef>;
  /** Registers a node again after it was declared dead. Returns `undefined` if another process has taken its id. */
  returnNode(node: NodeRegistration): Promise<NodeRef | undefined>;
  /**
   * Replaces the `lanes`, `handlers`, `disabled` and `profile` of a registered node, and declares its `failureHandlers`.
   * The node keeps its epoch, state and buckets. Does not change a node whose epoch differs.
   */
  updateNode(ref: NodeRef, node: NodeRegistration): Promise<void>;
  /** Declares failure handlers as `updateNode` does, before any node lists them in its `handlers`. */
  declareFailureHandlers(handlers: readonly DeclaredFailureHandler[]): Promise<void>;
  /**
   * Records a heartbeat of a node. The reply says which of the node's jobs were canceled, and describes the state of
   * the cluster. Should take only one round trip.
   */
  beat(request: BeatRequest): Promise<BeatAnswer>;
  /** Lists the registered nodes, oldest first. */
  nodes(): Promise<readonly NodeView[]>;
  setNodeState(node: NodeRef, state: 'running' | 'draining'): Promise<void>;
  /**
   * Removes a node if its epoch still matches. Also removes its empty buckets and its unread notices about canceled
   * jobs.
   */
  removeNode(node: NodeRef): Promise<void>;
  /**
   * Deletes the registrations of `@OnJobFailure` handlers that no node has declared for `ageMs`. Returns the names of
   * the jobs that these handlers belonged to.
   */
  forgetFailureHandlers(ageMs: number): Promise<readonly string[]>;

  /**
   * Activates each of the named features that no registered node lacks. From then on, `registerNode` and `returnNode`
   * reject nodes without that feature, even if both calls happen at the same time. Returns the state of these features
   * and of all features that were named in earlier calls, sorted by name. With an empty list, the call only reads.
   * If a removed node can still claim jobs until its buckets are rescued, that node must delay the activation too.
   */
  activateFeatures(names: readonly string[]): Promise<readonly FeatureState[]>;
  /**
   * Looks for reserved jobs with the given names. Such a job needs a permit of the limit `#feature` whose key is a feature,
   * and `LimitStore.admit` must give that permit only to nodes with the feature.
   */
  reservations(names: readonly string[]): Promise<Reservations>;

  /**
   * Opens a bucket. A second call with the same `id` returns the same bucket, so the call can be repeated after a lost
   * reply.
   *
   * @throws `NODE_DEPOSED` if the node's id has been registered with a newer epoch.
   * @throws `NODE_CORDONED` if an operator has drained the node.
   */
  openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id?: string): Promise<BucketRef>;
  /**
   * Changes a bucket's status if its epoch matches and its status is `from`. Returns `true` if the status is `to`
   * afterwards. A change to `ready_to_delete` deletes the bucket, unless the bucket still holds jobs. The call can be
   * repeated.
   */
  setBucketStatus(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean>;

  /**
   * Lists the lanes that have due jobs, but that no running node serves. The list may be incomplete, and the call must
   * be cheap for a backlog of any size.
   */
  unservedLanes(): Promise<readonly UnservedLane[]>;
  /**
   * Lists the lanes and priorities that need a fallback bucket, which runs jobs that no regular bucket picks up. One is
   * needed if jobs have been due for longer than `afterMs`, and no active bucket of a live node serves them.
   *
   * Paused lanes are left out, and so are lanes that already have an active fallback bucket. However, a lane is still
   * listed if the requesting node owns its fallback bucket but did not pass that bucket's id in `known`.
   */
  starving(request: StarvingRequest): Promise<StarvingAnswer>;
  /**
   * Opens a lane's fallback bucket. Returns `undefined` if the lane already has one, or if the node may not open
   * buckets.
   */
  openFallback(request: FallbackRequest): Promise<BucketRef | undefined>;
  /** Reports whether a fallback bucket is still needed. */
  fallbackNeeded(request: FallbackNeedRequest): Promise<FallbackNeed>;

  /**
   * Rescues the jobs that an earlier registration of the same node id had claimed, for example before a restart. One
   * crash is counted for each started job. A job with more crashes than `maxCrashRedeliveries` moves to the dead
   * letter.
   */
  rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport>;
  /**
   * Rescues the jobs of nodes that have left, or that have sent no heartbeat within the grace period. Crashes are
   * counted as in `rescueOwn`. Many nodes may call this method at the same time, but only one node drains each bucket.
   * Failures are reported in the result, and the next call tries again.
   */
  rescueLost(request: RescueRequest, signal?: AbortSignal): Promise<LostReport>;
  /**
   * Rescues running jobs whose bucket no longer exists, by the rules of `rescueOwn`. Must be cheap when there are no
   * such jobs.
   */
  rescueOrphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport>;
}
