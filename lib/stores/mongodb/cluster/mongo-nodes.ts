/**
 * Implements `NodeRegistry` for MongoDB. Workers call these methods to register a node, send heartbeats, open and close
 * buckets, and rescue the jobs of dead nodes. The other files of this folder do the work.
 */
import type { NodeRegistry } from '../../../store/nodes/node-registry.js';
import { defined } from '../../../support/collections/defined.js';
import { newId } from '../../../support/randomness.js';
import type { Database } from '../database.js';
import { followNodes } from '../schedules/dormancy.js';
import { abandonBuckets, openBucket, openFallback, setBucketStatus } from './bucket-documents.js';
import { activateFeatures, findReservations } from './cluster-state.js';
import type { Heartbeats } from './heartbeats.js';
import { findFallbackNeed, findStarving, findUnservedLanes } from './lanes.js';
import {
  declareFailureHandlers,
  deleteNode,
  filterOfNode,
  forgetFailureHandlers,
  listNodes,
  registerNode,
  returnNode,
  updateNode,
} from './node-documents.js';
import { Rescue } from './rescue.js';

export function mongoNodes(database: Database, heartbeats: Heartbeats): NodeRegistry {
  const rescue = new Rescue(database);
  const service = <T>(work: () => Promise<T>): Promise<T> => database.request('service', work);
  return {
    registerNode: (node) => service(() => registerNode(database, node)),
    returnNode: (node) => service(() => returnNode(database, node)),
    updateNode: (ref, node) => service(() => updateNode(database, ref, node)),
    declareFailureHandlers: (handlers) => service(() => declareFailureHandlers(database, handlers)),
    beat: (request) => heartbeats.send(request),
    nodes: () => database.request('app', () => listNodes(database)),
    setNodeState: (node, state) =>
      service(async () => {
        await database.nodes.updateOne(filterOfNode(node), { $set: { state } });
        await followNodes(database);
      }),
    removeNode: (node) =>
      service(async () => {
        await deleteNode(database, filterOfNode(node));
        await abandonBuckets(database, node);
      }),
    forgetFailureHandlers: (ageMs) => service(() => forgetFailureHandlers(database, ageMs)),
    activateFeatures: (names) => database.request('app', () => activateFeatures(database, names)),
    reservations: (names) => service(() => findReservations(database, names)),
    openBucket: (node, lane, priority, id = newId()) =>
      service(() => openBucket(database, defined({ id, epoch: 1, lane, node, priority }))),
    setBucketStatus: (bucket, from, to) => service(() => setBucketStatus(database, bucket, from, to)),
    unservedLanes: () => service(() => findUnservedLanes(database)),
    starving: (request) => service(() => findStarving(database, request)),
    openFallback: (request) => service(() => openFallback(database, request)),
    fallbackNeeded: (request) => service(() => findFallbackNeed(database, request)),
    rescueOwn: (node, maxCrashRedeliveries) => rescue.own(node, maxCrashRedeliveries),
    rescueLost(request, signal) {
      const { graceMs } = request;
      const mayDeclare = graceMs !== undefined && !heartbeats.isAfterElection(graceMs);
      return rescue.lost({ ...request, graceMs: mayDeclare ? graceMs : undefined }, signal);
    },
    rescueOrphans: (maxCrashRedeliveries, signal) => rescue.orphans(maxCrashRedeliveries, signal),
  };
}
