/**
 * Implements `NodeRegistry` for MongoDB. Workers call this class to register a node, send heartbeats, open and close
 * buckets, and rescue the jobs of dead nodes. The other files of this folder do the work.
 */
import type { PriorityRank } from '../../../jobs/priority.js';
import type {
  BeatAnswer,
  BeatRequest,
  BucketRef,
  BucketStatus,
  FeatureState,
  LostReport,
  NodeRef,
  NodeRegistration,
  NodeView,
  RescueReport,
  RescueRequest,
  Reservations,
} from '../../../store/nodes/membership.js';
import type { NodeRegistry } from '../../../store/nodes/node-registry.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  FallbackRequest,
  StarvingAnswer,
  StarvingRequest,
  UnservedLane,
} from '../../../store/upkeep/upkeep.js';
import { defined } from '../../../support/collections/defined.js';
import { newId } from '../../../support/randomness.js';
import type { Database } from '../database.js';
import { abandonBuckets, openBucket, openFallback, setBucketStatus } from './bucket-documents.js';
import { activateFeatures, findReservations } from './cluster-state.js';
import type { Heartbeats } from './heartbeats.js';
import { findFallbackNeed, findStarving, findUnservedLanes } from './lanes.js';
import {
  deleteNode,
  filterOfNode,
  forgetFailureHandlers,
  listNodes,
  registerNode,
  returnNode,
  updateNode,
} from './node-documents.js';
import { Rescue } from './rescue.js';

export class MongoNodes implements Required<Omit<NodeRegistry, 'isInProcess'>> {
  readonly #rescue: Rescue;

  constructor(
    private readonly database: Database,
    private readonly heartbeats: Heartbeats,
  ) {
    this.#rescue = new Rescue(database);
  }

  registerNode(node: NodeRegistration): Promise<NodeRef> {
    return this.#request(registerNode, node);
  }

  returnNode(node: NodeRegistration): Promise<NodeRef | undefined> {
    return this.#request(returnNode, node);
  }

  updateNode(ref: NodeRef, node: NodeRegistration): Promise<void> {
    return this.#request(updateNode, ref, node);
  }

  beat(request: BeatRequest): Promise<BeatAnswer> {
    return this.heartbeats.send(request);
  }

  nodes(): Promise<readonly NodeView[]> {
    return this.database.request('app', () => listNodes(this.database));
  }

  async setNodeState(node: NodeRef, state: 'running' | 'draining'): Promise<void> {
    await this.#request(({ nodes }) => nodes.updateOne(filterOfNode(node), { $set: { state } }));
  }

  removeNode(node: NodeRef): Promise<void> {
    return this.#request(async (database) => {
      await deleteNode(database, filterOfNode(node));
      await abandonBuckets(database, node);
    });
  }

  forgetFailureHandlers(ageMs: number): Promise<readonly string[]> {
    return this.#request(forgetFailureHandlers, ageMs);
  }

  activateFeatures(names: readonly string[]): Promise<readonly FeatureState[]> {
    return this.database.request('app', () => activateFeatures(this.database, names));
  }

  reservations(names: readonly string[]): Promise<Reservations> {
    return this.#request(findReservations, names);
  }

  openBucket(node: NodeRef, lane: string, priority?: PriorityRank, id = newId()): Promise<BucketRef> {
    return this.#request(openBucket, defined({ id, epoch: 1, lane, node, priority }));
  }

  setBucketStatus(bucket: BucketRef, from: BucketStatus, to: BucketStatus): Promise<boolean> {
    return this.#request(setBucketStatus, bucket, from, to);
  }

  unservedLanes(): Promise<readonly UnservedLane[]> {
    return this.#request(findUnservedLanes);
  }

  starving(request: StarvingRequest): Promise<StarvingAnswer> {
    return this.#request(findStarving, request);
  }

  openFallback(request: FallbackRequest): Promise<BucketRef | undefined> {
    return this.#request(openFallback, request);
  }

  fallbackNeeded(request: FallbackNeedRequest): Promise<FallbackNeed> {
    return this.#request(findFallbackNeed, request);
  }

  rescueOwn(node: NodeRef, maxCrashRedeliveries: number): Promise<RescueReport> {
    return this.#rescue.own(node, maxCrashRedeliveries);
  }

  rescueLost(request: RescueRequest, signal?: AbortSignal): Promise<LostReport> {
    const { graceMs } = request;
    const mayDeclare = graceMs !== undefined && !this.heartbeats.isAfterElection(graceMs);
    return this.#rescue.lost({ ...request, graceMs: mayDeclare ? graceMs : undefined }, signal);
  }

  rescueOrphans(maxCrashRedeliveries: number, signal?: AbortSignal): Promise<RescueReport> {
    return this.#rescue.orphans(maxCrashRedeliveries, signal);
  }

  #request<Rest extends unknown[], T>(
    work: (database: Database, ...rest: Rest) => Promise<T>,
    ...rest: Rest
  ): Promise<T> {
    return this.database.request('service', () => work(this.database, ...rest));
  }
}
