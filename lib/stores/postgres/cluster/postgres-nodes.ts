/** Implements `NodeRegistry` for PostgreSQL with the code in this folder. postgres-job-store.ts calls this file. */
import type { NodeRegistry } from '../../../store/nodes/node-registry.js';
import type { FailoverCheck } from '../failover/failover-check.js';
import type { PostgresSession } from '../session.js';
import { BucketMoves, openBucket } from './buckets.js';
import { fallbackNeeded, openFallback, starving } from './fallback.js';
import { activateFeatures, reservations } from './features.js';
import { sendBeat } from './heartbeat.js';
import { findUnservedLanes } from './lanes.js';
import {
  declareFailureHandlers,
  listNodes,
  registerNode,
  removeNode,
  returnNode,
  setNodeState,
  updateNode,
} from './nodes.js';
import { Rescue } from './rescue.js';
import { forgetFailureHandlers } from './failure-handlers.js';

export type PostgresNodes = NodeRegistry;

export function postgresNodes(session: PostgresSession, failovers: FailoverCheck): PostgresNodes {
  const moves = new BucketMoves(session);
  const rescue = new Rescue(session);
  return {
    registerNode: (node) => failovers.register(() => registerNode(session, node)),
    returnNode: (node) => failovers.register(() => returnNode(session, node)),
    updateNode: (ref, node) => updateNode(session, ref, node),
    declareFailureHandlers: (handlers) => declareFailureHandlers(session, handlers),
    beat: (request) => sendBeat(session, request),
    nodes: () => listNodes(session),
    setNodeState: (node, state) => setNodeState(session, node, state),
    removeNode: (node) => removeNode(session, node),
    forgetFailureHandlers: (ageMs) => forgetFailureHandlers(session, ageMs),
    activateFeatures: (names) => activateFeatures(session, names),
    reservations: (names) => reservations(session, names),

    openBucket: (node, lane, priority, id) => openBucket(session, node, lane, priority, id),
    setBucketStatus: (bucket, from, to) => moves.move(bucket, from, to),
    unservedLanes: () => findUnservedLanes(session),
    starving: (request) => starving(session, request),
    openFallback: (request) => openFallback(session, request),
    fallbackNeeded: (request) => fallbackNeeded(session, request),

    rescueOwn: (node, maxCrashRedeliveries) => rescue.own(node, maxCrashRedeliveries),
    rescueLost: (request, signal) => rescue.lost(request, signal),
    rescueOrphans: (maxCrashRedeliveries, signal) => rescue.orphans(maxCrashRedeliveries, signal),
  };
}
