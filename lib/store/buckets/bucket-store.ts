/** Declares the part of a store behind `RatchetBuckets`, and the types that its methods use. */
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { BucketKind, BucketStatus, NodeRef } from '../nodes/membership.js';

/**
 * Lets an operator list, pause, drain and move buckets, lanes and nodes from any process. The methods only record the
 * request in the database. The node that owns the bucket sees the request at its next claim or heartbeat, and acts on
 * it.
 *
 * Every method can safely be repeated, and reports what it changed. No method takes a bucket away from its node. The
 * node keeps the bucket until it gives the bucket up itself.
 */
export abstract class BucketStore {
  /** Lists all buckets, sorted by lane and then by age. Must stay cheap while 100,000 jobs are running. */
  abstract buckets(): Promise<readonly BucketView[]>;
  /** Lists, sorted by name, every lane that has stored settings, is served by a node, or has live jobs. */
  abstract lanes(): Promise<readonly LaneView[]>;

  /** Stops all nodes from claiming jobs of the lane. Returns `false` if the lane was already paused. */
  abstract pauseLane(lane: string): Promise<boolean>;
  /** Lets nodes claim jobs of the lane again. Returns `false` if the lane was not paused. */
  abstract resumeLane(lane: string): Promise<boolean>;

  /** Changes the status of an `active` bucket to `completing`. Returns `undefined` if the bucket does not exist. */
  abstract drainBucket(id: string): Promise<Drained | undefined>;
  /** Changes the status of every `active` bucket of the lane to `completing`. */
  abstract drainLane(lane: string): Promise<Drained>;
  /**
   * Stops the node from opening buckets, and changes its `active` buckets to `completing`. This must include a bucket
   * that the node is opening at the same moment. Returns `undefined` if the node does not exist.
   */
  abstract drainNode(id: string): Promise<DrainedNode | undefined>;
  /** Allows a drained node to open buckets again. Returns `undefined` if the node does not exist. */
  abstract undrainNode(id: string): Promise<DrainedNode | undefined>;

  /**
   * Checks whether jobs can be moved to another lane. Returns the priorities of those jobs that the target lane has
   * disabled. An empty list means that the move is allowed.
   */
  abstract moveObstacles(move: LaneMove): Promise<readonly SwitchedOff[]>;
  /**
   * Moves up to 1,000 pending, waiting or paused jobs to another lane in one write, and changes nothing else about
   * them. Skips jobs that another session has locked.
   */
  abstract move(move: LaneMove): Promise<MoveStep>;

  /**
   * Records, for each lane, the priorities that all of its nodes have disabled. A store also does this whenever the
   * list of nodes changes, so this method only repairs missed updates.
   */
  abstract agreeOnPriorities(): Promise<void>;
}

/** A bucket as the database sees it. All times and ages use the database's clock. */
export interface BucketView {
  readonly id: string;
  readonly lane: string;
  /** The only priority that the bucket claims. Absent if the bucket claims all priorities. */
  readonly priority?: PriorityRank;
  readonly kind: BucketKind;
  readonly status: BucketStatus;
  /** The node that owns the bucket, or that owned it last. */
  readonly node: NodeRef;
  /** The node that is rescuing the bucket's jobs because the owner is gone. */
  readonly drainer?: NodeRef;
  readonly createdAt: Date;
  /** When the bucket entered its current status. */
  readonly statusAt: Date;
  readonly ageMs: number;
  readonly statusAgeMs: number;
  /** The number of jobs that started as soon as they were claimed. */
  readonly begun: number;
  /**
   * The number of jobs that were claimed ahead into the node's buffer. Some may have started since then, which only
   * their node knows.
   */
  readonly buffered: number;
  /** How long the oldest of the started jobs (`begun`) has been running. Absent if `begun` is 0. */
  readonly oldestBegunMs?: number;
  readonly lanePaused: boolean;
}

/** A lane as the database sees it. */
export interface LaneView {
  readonly name: string;
  /** When the lane was paused. Absent if the lane is not paused. */
  readonly pausedAt?: Date;
  /** The priorities that all nodes of the lane have disabled. An enqueue with such a priority is rejected. */
  readonly disabled: readonly PriorityRank[];
  /** The ids of the nodes that serve the lane, including nodes that are draining. */
  readonly nodes: readonly string[];
  /** The number of buckets in the lane. */
  readonly buckets: number;
}

/** A bucket whose status an operator has changed from `active` to `completing`. */
export interface DrainedByHand {
  readonly id: string;
  readonly lane: string;
  readonly node: NodeRef;
}

/** The result of draining a bucket, a lane or a node. */
export interface Drained {
  /** The buckets whose status this call changed. */
  readonly moved: readonly DrainedByHand[];
}

export interface DrainedNode extends Drained {
  readonly node: NodeRef;
  /** The lanes that the node serves. */
  readonly lanes: readonly string[];
  /** False if the node was already in the requested state. */
  readonly changed: boolean;
}

/** A request to move jobs from one lane to another. */
export interface LaneMove {
  readonly from: string;
  readonly to: string;
  /** If set, only jobs of this priority are moved. */
  readonly priority?: PriorityRank;
}

/**
 * A priority that prevents a move between lanes. Some of the jobs have this priority, but all nodes of the target lane
 * have disabled it.
 */
export interface SwitchedOff {
  readonly priority: PriorityRank;
  /** The ids of the nodes that have disabled the priority. */
  readonly nodes: readonly string[];
}

export interface MoveStep {
  /** The number of jobs that this call moved. */
  readonly moved: number;
  /** True if more jobs may be left to move, so that `move` must be called again. */
  readonly more: boolean;
}
