/**
 * Lists the collections and indexes that migration 1 creates. That migration is released, so nothing here may change,
 * and this file imports no value. Each index of `job` is partial, so that a write pays only for the indexes that the
 * job is in, and ended jobs never slow down a claim.
 */
import type { CreateCollectionOptions, IndexDescription } from 'mongodb';

export interface CollectionPlan {
  readonly options?: CreateCollectionOptions;
  readonly indexes?: readonly IndexDescription[];
}

/** Returns an index of the documents that have the field `name`. */
function where(name: string, key: IndexDescription['key'], unique = false): IndexDescription {
  return { name, key, partialFilterExpression: { [name]: { $exists: true } }, ...(unique && { unique }) };
}

/** Gives every plan the same type, and keeps the names of the collections in the type. */
const plans = <Name extends string>(byName: Record<Name, CollectionPlan>) => byName;

export const FIRST_COLLECTIONS = plans({
  job: {
    indexes: [
      // The last fields let a claim choose its jobs without reading their documents.
      where('queue', {
        queue: 1,
        lane: 1,
        priority: 1,
        scheduledAt: 1,
        _id: 1,
        name: 1,
        version: 1,
        executions: 1,
        bytes: 1,
      }),
      where('bucketId', { bucketId: 1 }),
      where('endedAt', { status: 1, endedAt: 1 }),
      where('heldKey', { heldKey: 1 }, true),
      where('businessKey', { businessKey: 1, _id: 1 }),
      where('parentId', { parentId: 1, _id: 1 }),
      where('liveScheduleId', { liveScheduleId: 1 }),
      where('debounceKey', { debounceKey: 1, debounceNo: 1 }),
      where('notice.nodeId', { 'notice.nodeId': 1 }),
      where('closedSince', { closedSince: 1 }),
      {
        name: 'unusual',
        key: { status: 1, _id: 1 },
        partialFilterExpression: { status: { $in: ['failed', 'canceled', 'paused'] } },
      },
      {
        name: 'suspended',
        key: { waits: 1, queue: 1, lane: 1, priority: 1, scheduledAt: 1, _id: 1 },
        partialFilterExpression: { waits: true },
      },
      {
        name: 'reserved',
        key: { name: 1, status: 1 },
        partialFilterExpression: { 'limits.turns.limit': '#feature' },
      },

      // Steps
      where('branches.topic', { 'branches.topic': 1, _id: 1 }),
      where('batch.id', { 'batch.id': 1, status: 1 }),

      // Limits
      where('keyQueue', { keyQueue: 1, keyQueueMs: 1, _id: 1 }),
      where('changedQueue', { changedQueue: 1, changeId: 1, _id: 1 }),
      where('seats.permit', { 'seats.permit': 1, 'seats.no': 1 }, true),
    ],
  },
  execution: {
    indexes: [
      { name: 'jobId', key: { jobId: 1 } },
      { name: 'endedAt', key: { endedAt: 1 } },
    ],
  },
  migration: {},
  claim_lease: {},

  // Enqueues and transactions
  key: {
    indexes: [{ name: 'expiresAt', key: { expiresAt: 1 } }, where('notice.nodeId', { 'notice.nodeId': 1 })],
  },

  // Nodes
  node: {},
  departure: { indexes: [{ name: 'leftAt', key: { leftAt: 1 } }] },
  cluster: {},
  feature: {},
  bucket: {
    indexes: [
      {
        name: 'fallback',
        key: { lane: 1 },
        partialFilterExpression: { kind: 'fallback', status: 'active' },
        unique: true,
      },
    ],
  },
  lease: {},
  wakeup: { options: { capped: true, size: 1024 * 1024 } },
  lane: {},
  failure_handler: {},

  // Schedules
  schedule: {
    indexes: [
      where('nextAt', { nextAt: 1, _id: 1 }),
      where('businessKey', { businessKey: 1 }, true),
      where('waiting', { waiting: 1 }),
      where('fault', { fault: 1 }),
      where('removedAt', { removedAt: 1 }),
      { name: 'origin', key: { origin: 1, _id: 1 } },
      { name: 'tags', key: { 'template.tags': 1, _id: 1 } },
    ],
  },
  occurrence: {
    indexes: [where('run', { '_id.history': 1, '_id.at': 1 }), { name: 'decidedAt', key: { decidedAt: 1 } }],
  },

  // Steps
  step: {},
  signal: {
    indexes: [
      { name: 'topic', key: { topic: 1, at: 1, _id: 1, identity: 1 } },
      { name: 'identity', key: { identity: 1, at: 1 } },
      { name: 'at', key: { at: 1 } },
      where('wake.id', { 'wake.id': 1 }),
    ],
  },
  batch: {
    indexes: [
      where('isOpen', { isOpen: 1, _id: 1 }),
      where('parentId', { parentId: 1, isOpen: 1 }),
      where('wake.id', { 'wake.id': 1 }),
    ],
  },

  // Limits
  limit: {},
  limit_key: {
    indexes: [
      { name: 'keepUntilMs', key: { keepUntilMs: 1 } },
      where('changed', { limit: 1, 'changed.concurrency': 1 }),
      where('heldUntilMs', { limit: 1, heldUntilMs: 1 }),
      where('breaker.isOpen', { limit: 1, 'breaker.isOpen': 1 }),
    ],
  },
  key_queue: {
    indexes: [{ name: 'group', key: { group: 1, atMs: 1, tie: 1 } }, where('isStale', { isStale: 1 })],
  },
  contender: {},

  // History and statistics
  log: { indexes: [{ name: 'jobId', key: { jobId: 1, claimSeq: 1, number: 1, bytes: 1 } }] },
  deletion: {},
  archive: {},
  data_key: { indexes: [{ name: 'generation', key: { generation: 1 }, unique: true }] },
  tally: { indexes: [{ name: 'expiresAt', key: { expiresAt: 1 }, expireAfterSeconds: 0 }] },
  operator_action: {
    indexes: [
      { name: 'latest', key: { at: 1, _id: 1 } },
      { name: 'expiry', key: { at: 1 }, expireAfterSeconds: 90 * 86_400 },
    ],
  },
});
