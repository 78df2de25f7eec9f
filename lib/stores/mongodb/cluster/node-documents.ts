/**
 * Writes, lists and deletes the documents of nodes, for `mongoNodes` and the rescue. A node is identified by its id and
 * an epoch. An epoch is never used twice, and a registration that arrives late never replaces a newer one.
 */
import type { Filter } from 'mongodb';
import { FAILURE_SUFFIX } from '../../../jobs/definition/define-job.js';
import { ENCRYPTION_FEATURE } from '../../../jobs/rules/features.js';
import type {
  DeclaredFailureHandler,
  NodeProfile,
  NodeRef,
  NodeRegistration,
  NodeView,
} from '../../../store/nodes/membership.js';
import { type Departure, MAX_COUNTED } from '../../../store/operations/reason-store.js';
import { ageMs, checkFeatures } from '../../../store/rules/nodes.js';
import { defined } from '../../../support/collections/defined.js';
import { pick } from '../../../support/collections/pick.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument, NodeDocument } from '../documents.js';
import { CODE } from '../faults.js';
import { failureHandlers, LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { followNodes } from '../schedules/dormancy.js';
import { countUp } from './cluster-state.js';

/** A node that has left, for `explain` and `diagnose`. The id is the node's epoch. Only the latest are kept. */
export interface DepartureDocument extends Departure {
  readonly _id: string;
  readonly leftAt: Date;
  readonly handlers: readonly string[];
  /** True if the node still had buckets. */
  readonly crashed: boolean;
  readonly draining: boolean;
}

export function filterOfNode({ id, epoch }: NodeRef): { _id: string; epoch: string } {
  return { _id: id, epoch };
}

export async function registerNode(database: Database, node: NodeRegistration): Promise<NodeRef> {
  const document = await prepare(database, node);
  const older = { _id: node.id, epochNumber: { $lt: document.epochNumber } };
  // If a newer registration has the id, the caller learns that from its first heartbeat, like any node that was replaced.
  const replacing = database.nodes.findOneAndReplace(older, document, { upsert: true });
  const replaced = await tolerate(CODE.duplicateKey, replacing);
  if (replaced) await recordDeparture(database, replaced);
  return confirm(database, node, document.epoch);
}

export async function returnNode(database: Database, node: NodeRegistration): Promise<NodeRef | undefined> {
  const document = await prepare(database, node);
  if (await tolerate(CODE.duplicateKey, database.nodes.insertOne(document)))
    return confirm(database, node, document.epoch);
  if (node.process === undefined) return undefined;
  const own = await database.nodes.findOneAndUpdate({ _id: node.id, process: node.process }, [
    { $set: { heartbeatAt: database.clock.expression } },
  ]);
  return own ? confirm(database, node, own.epoch) : undefined;
}

export async function updateNode(database: Database, ref: NodeRef, node: NodeRegistration): Promise<void> {
  const { matchedCount } = await database.nodes.updateOne(filterOfNode(ref), {
    $set: changeableFieldsOf(node),
  });
  if (matchedCount === 0) return;
  await declareFailureHandlers(database, node.failureHandlers);
  // Rivals must not leave permits to a handler that is gone. A bucket's next admission writes its document again.
  await database.collection('contender').deleteMany({ 'request.bucket.node.epoch': ref.epoch });
}

function changeableFieldsOf({ lanes, handlers, profile, disabled = {} }: NodeRegistration) {
  return {
    lanes,
    handlers,
    profile: profile && JSON.stringify(profile),
    hasUnsavedSchedules: profile?.hasUnsavedSchedules ?? false,
    disabled: Object.entries(disabled).map(([lane, priorities]) => ({ lane, priorities })),
  };
}

export async function declareFailureHandlers(
  database: Database,
  declared: readonly DeclaredFailureHandler[] = [],
): Promise<void> {
  const handlers = declared.map(({ jobName, lane }) => ({
    updateOne: { filter: { _id: jobName }, update: { $set: { lane, seenAt: database.now } }, upsert: true },
  }));
  if (handlers.length > 0) await failureHandlers(database).bulkWrite(handlers);
}

/** Checks that the node may register, records its failure handlers, and returns its document with a new epoch. */
async function prepare(database: Database, node: NodeRegistration): Promise<NodeDocument> {
  const { id, cordoned, ...others } = node;
  const [{ epochs, activeFeatures }, dataKey] = await Promise.all([
    countUp(database, 'epochs'),
    database.collection('data_key').findOne({}, { projection: { _id: 1 } }),
  ]);
  checkFeatures(node, [...activeFeatures, ...(dataKey ? [ENCRYPTION_FEATURE] : [])]);
  await declareFailureHandlers(database, node.failureHandlers);
  const { now } = database;
  return {
    ...others,
    _id: id,
    epoch: String(epochs),
    epochNumber: epochs,
    keepsHeldKeys: true,
    ...changeableFieldsOf(node),
    state: 'running',
    startedAt: now,
    heartbeatAt: now,
    drainedAt: cordoned ? now : undefined,
    running: 0,
    lagMs: 0,
  };
}

/** Checks the features again, because an activation may not have seen the node's document. */
async function confirm(database: Database, node: NodeRegistration, epoch: string): Promise<NodeRef> {
  const { activeFeatures } = await countUp(database, 'epochs');
  try {
    checkFeatures(node, activeFeatures);
  } catch (error) {
    await database.nodes.deleteOne({ _id: node.id, epoch });
    throw error;
  }
  await followNodes(database);
  return { id: node.id, epoch };
}

/** Deletes the node that matches the filter, and returns it. Of several callers, only one gets the node. */
export async function deleteNode(
  database: Database,
  filter: Filter<NodeDocument>,
): Promise<NodeDocument | null> {
  const node = await database.nodes.findOneAndDelete(filter);
  if (!node) return null;
  await followNodes(database);
  await recordDeparture(database, node);
  return node;
}

async function recordDeparture(database: Database, node: NodeDocument): Promise<void> {
  const departures = database.collection<DepartureDocument>('departure');
  const crashed = (await database.buckets.findOne({ 'node.epoch': node.epoch })) !== null;
  const draining = node.state === 'draining';
  const leftAt = database.now;
  const seenAt = draining && !crashed ? leftAt : node.heartbeatAt;
  const departure = { node: node._id, leftAt, seenAt, handlers: node.handlers, crashed, draining };
  const [, oldest] = await Promise.all([
    departures.replaceOne({ _id: node.epoch }, departure, { upsert: true }),
    departures.findOne({}, { sort: { leftAt: -1 }, skip: MAX_COUNTED, projection: { leftAt: 1 } }),
    clearNotices(database, { 'notice.nodeId': node._id }),
  ]);
  if (oldest) await departures.deleteMany({ leftAt: { $lte: oldest.leftAt } });
}

/**
 * Removes notices that no heartbeat will fetch. A notice is not part of the job's state, so the job keeps its revision.
 * A notice that stays behind does no harm, so a job that a transaction holds is skipped.
 */
export async function clearNotices(database: Database, filter: Filter<JobDocument>): Promise<void> {
  const options = { hint: 'notice.nodeId', maxTimeMS: LOCK_WAIT_MS };
  await tolerate(CODE.timeLimit, database.jobs.updateMany(filter, { $unset: { notice: true } }, options));
}

export async function listNodes(database: Database): Promise<NodeView[]> {
  const options = { sort: { epochNumber: 1 }, projection: { vitals: 0 } } as const;
  const nodes = await database.nodes.find({}, options).toArray();
  const { now } = database;
  return nodes.map(({ _id: id, schedules = [], drainedAt, graceMs = 0, ...node }) => ({
    id,
    ...pick(node, ['epoch', 'host', 'pid', 'version', 'lanes', 'handlers', 'state']),
    ...pick(node, ['startedAt', 'heartbeatAt', 'running', 'lagMs']),
    ...(drainedAt && { drainedAt }),
    schedules: schedules.toSorted(),
    ...defined({ scheduleSettings: (JSON.parse(node.profile ?? '{}') as Partial<NodeProfile>).schedules }),
    heartbeatAgeMs: ageMs(node.heartbeatAt, now),
    graceMs,
  }));
}

export async function forgetFailureHandlers(database: Database, maxAgeMs: number): Promise<string[]> {
  const { now } = database;
  const served = (await database.nodes.distinct('handlers'))
    .filter((name) => name.endsWith(FAILURE_SUFFIX))
    .map((name) => name.slice(0, -FAILURE_SUFFIX.length));
  const handlers = failureHandlers(database);
  await handlers.updateMany({ _id: { $in: served } }, { $set: { seenAt: now } });
  const isOld = { seenAt: { $lt: new Date(now.getTime() - maxAgeMs) } };
  const forgotten: string[] = [];
  for (const _id of await handlers.distinct('_id', isOld))
    if ((await handlers.deleteOne({ _id, ...isOld })).deletedCount > 0) forgotten.push(_id);
  return forgotten;
}
