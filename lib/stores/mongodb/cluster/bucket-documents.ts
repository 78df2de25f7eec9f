/**
 * Opens, changes and deletes the documents of buckets, for `mongoNodes`, `MongoBuckets` and the rescue. No write can
 * lock the node and the bucket together. So the node is read again after its bucket is inserted: either that read sees
 * a drain or a takeover, or the process that made the change sees the bucket.
 */
import type { Filter } from 'mongodb';
import { ratchetError } from '../../../errors/catalogue.js';
import type { DrainedByHand } from '../../../store/buckets/bucket-store.js';
import type { BucketRef, BucketStatus, NodeRef } from '../../../store/nodes/membership.js';
import { ageMs, isSameNode } from '../../../store/rules/nodes.js';
import type { FallbackRequest } from '../../../store/upkeep/upkeep.js';
import { defined } from '../../../support/collections/defined.js';
import { newId } from '../../../support/randomness.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { BucketDocument } from '../documents.js';
import { freeKeptSeatsOf } from '../limits/seats.js';
import { CODE } from '../faults.js';
import { filterOfNode } from './node-documents.js';

/** If some jobs of a bucket could not be rescued, all nodes wait this long before they try that bucket again. */
const RESCUE_RETRY_MS = 5_000;

export async function openBucket(database: Database, bucket: BucketRef): Promise<BucketRef> {
  const { id, node } = bucket;
  const readOwner = async (): Promise<{ drainedAt?: Date | undefined }> => {
    const owner = await database.nodes.findOne({ _id: node.id });
    if (owner?.epoch === node.epoch) return owner;
    throw ratchetError('NODE_DEPOSED', node.id, owner ? { host: owner.host, pid: owner.pid } : undefined);
  };
  const wasDrained = (await readOwner()).drainedAt !== undefined;
  const isNew = !wasDrained && (await insertBucket(database, bucket));
  if (!isNew) {
    const known = await database.buckets.findOne({ _id: id });
    if (!known && wasDrained) throw ratchetError('NODE_CORDONED', node.id);
    if (known?.epoch !== bucket.epoch || !isSameNode(known.node, node))
      throw ratchetError('NODE_DEPOSED', node.id, undefined);
  }
  if (!(await readOwner()).drainedAt) return bucket;
  // The drain of the node may have come too early to see this bucket. A new bucket has no jobs yet, so it can be refused.
  if (!isNew) await drainBuckets(database, { _id: id });
  else if ((await database.buckets.deleteOne({ _id: id, status: 'active' })).deletedCount > 0)
    throw ratchetError('NODE_CORDONED', node.id);
  return bucket;
}

export async function openFallback(
  database: Database,
  { node, lane, known }: FallbackRequest,
): Promise<BucketRef | undefined> {
  const mayOpen = async (): Promise<boolean> =>
    (await database.nodes.findOne({
      ...filterOfNode(node),
      state: 'running',
      drainedAt: { $exists: false },
    })) !== null;
  if (!(await mayOpen())) return undefined;
  const bucket = { id: newId(), epoch: 1, lane, kind: 'fallback', node } as const;
  if (await insertBucket(database, bucket)) {
    if (await mayOpen()) return bucket;
    await database.buckets.deleteOne({ _id: bucket.id });
    return undefined;
  }
  const open = await database.buckets.findOne({ lane, kind: 'fallback', status: 'active' });
  return open && isUnknownTo(open, node, known) ? { ...bucket, id: open._id, epoch: open.epoch } : undefined;
}

/** True if the node owns the bucket but does not know about it, because the reply to `openFallback` was lost. */
export function isUnknownTo(bucket: BucketDocument, node: NodeRef, known: readonly string[]): boolean {
  return isSameNode(bucket.node, node) && !known.includes(bucket._id);
}

/** Returns false if the id is taken, or if the lane already has a fallback bucket. */
async function insertBucket(database: Database, bucket: BucketRef): Promise<boolean> {
  const { id: _id, epoch, lane, priority, kind = 'standard', node } = bucket;
  const { now } = database;
  const fields = { _id, epoch, lane, priority, kind, node: { id: node.id, epoch: node.epoch } };
  const document = defined<BucketDocument>({ ...fields, status: 'active', createdAt: now, statusAt: now });
  return (await tolerate(CODE.duplicateKey, database.buckets.insertOne(document))) !== undefined;
}

export async function setBucketStatus(
  database: Database,
  { id: _id, epoch }: BucketRef,
  from: BucketStatus,
  to: BucketStatus,
): Promise<boolean> {
  const filter = { _id, epoch, status: from };
  const isChanged =
    to === 'ready_to_delete'
      ? await deleteIfEmpty(database, filter)
      : (await database.buckets.updateOne(filter, { $set: { status: to, statusAt: database.now } }))
          .matchedCount > 0;
  if (isChanged) return true;
  const bucket = await database.buckets.findOne({ _id });
  return bucket ? bucket.epoch === epoch && bucket.status === to : to === 'ready_to_delete';
}

/** Deletes a bucket unless it holds jobs. A claim that is still on its way leaves orphans, which `rescueOrphans` finds. */
export async function deleteIfEmpty(
  database: Database,
  filter: Pick<BucketDocument, '_id' | 'epoch' | 'status'>,
): Promise<boolean> {
  const job = await database.jobs.findOne({ bucketId: filter._id }, { projection: { _id: 1 } });
  return !job && (await database.buckets.deleteOne(filter)).deletedCount > 0;
}

/** Marks the buckets of a node that has left as `lost`, and deletes the empty ones. The others are left for a rescue. */
export async function abandonBuckets(database: Database, node: NodeRef): Promise<void> {
  const own = { 'node.id': node.id, 'node.epoch': node.epoch, drainer: { $exists: false } };
  await database.buckets.updateMany(
    { ...own, status: { $ne: 'lost' } },
    { $set: { status: 'lost', statusAt: database.now }, $inc: { epoch: 1 } },
  );
  const lost = await database.buckets.find({ ...own, status: 'lost' }).toArray();
  await Promise.all(lost.map(({ _id, epoch, status }) => deleteIfEmpty(database, { _id, epoch, status })));
}

/** Changes the `active` buckets that match the filter to `completing`, and returns those that this call has changed. */
export async function drainBuckets(
  database: Database,
  filter: Filter<BucketDocument>,
): Promise<DrainedByHand[]> {
  const moved: DrainedByHand[] = [];
  const active = await database.buckets.find({ ...filter, status: 'active' }, { sort: { _id: 1 } }).toArray();
  for (const { _id, lane, node } of active) {
    const update = { $set: { status: 'completing', statusAt: database.now } } as const;
    const { matchedCount } = await database.buckets.updateOne({ _id, status: 'active' }, update);
    if (matchedCount > 0) moved.push({ id: _id, lane, node });
  }
  await freeKeptSeatsOf(
    database,
    moved.map(({ id }) => id),
  );
  return moved;
}

export type BucketOwnership = Pick<BucketDocument, 'node' | 'status' | 'statusAt' | 'drainer'>;

/**
 * True if the node `rescuer` should rescue the bucket. `epochs` has the epochs of the registered nodes. They must have
 * been read after the bucket, because the bucket of a new node would otherwise seem to have no owner.
 */
export function needsRescue(
  { node, status, statusAt, drainer }: BucketOwnership,
  epochs: ReadonlySet<string>,
  rescuer: NodeRef,
  now: Date,
): boolean {
  if (status === 'lost') return !drainer || statusAt > now || ageMs(statusAt, now) >= RESCUE_RETRY_MS;
  // A node runs one rescue at a time, so an error must have interrupted the rescue in which it adopted this bucket.
  if (drainer && isSameNode(drainer, rescuer)) return true;
  return !epochs.has((drainer ?? node).epoch);
}
