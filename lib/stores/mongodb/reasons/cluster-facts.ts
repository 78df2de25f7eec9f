/** Reads the nodes, their buckets and the nodes that have left, for `MongoReasons`. */
import type { NodeProfile } from '../../../store/nodes/membership.js';
import type { NodeVitals } from '../../../store/nodes/node-vitals.js';
import {
  type ClusterFacts,
  FEATURE_WANTED_MS,
  MAX_COUNTED,
  type NodeFacts,
  type NodesFacts,
} from '../../../store/operations/reason-store.js';
import { isSuspect, parsed } from '../../../store/rules/claims.js';
import { LOST_FOR_MS, RECENTLY_MS } from '../../../store/rules/facts.js';
import { ageMs } from '../../../store/rules/nodes.js';
import { defined } from '../../../support/collections/defined.js';
import { readWantedFeatures } from '../cluster/cluster-state.js';
import type { DepartureDocument } from '../cluster/node-documents.js';
import type { Database } from '../database.js';
import type { BucketDocument, JobDocument, NodeDocument } from '../documents.js';
import { readArchiveState } from '../history/mongo-archive.js';

export const NO_CLUSTER: ClusterFacts = { nodes: [], pausedLanes: [], lastHandlers: [] };
export const MAX_LISTED = 20;

/** The number of running jobs with the same bucket, name and number of crashes. */
interface Claimed {
  readonly _id: Pick<JobDocument, 'bucketId' | 'name' | 'crashes'>;
  readonly count: number;
}

/** @param countsJobs - Whether to count the claimed jobs of the nodes that have a handler for one of the names. */
export async function readCluster(
  database: Database,
  names: readonly string[],
  countsJobs = false,
): Promise<ClusterFacts> {
  const nodes = await database.nodes.find({}, { sort: { _id: 1 } }).toArray();
  const { now } = database;
  const buckets = await database.buckets.find({}, { sort: { _id: 1 } }).toArray();
  const bucketsOf = ({ epoch }: NodeDocument): BucketDocument[] =>
    buckets.filter(({ node }) => node.epoch === epoch);
  const serving = nodes.filter(({ handlers }) => countsJobs && handlers.some((name) => names.includes(name)));
  const claimed = await database.jobs
    .aggregate<Claimed>([
      { $match: { bucketId: { $in: serving.flatMap(bucketsOf).map(({ _id }) => _id) } } },
      { $group: { _id: { bucketId: '$bucketId', name: '$name', crashes: '$crashes' }, count: { $sum: 1 } } },
    ])
    .toArray();
  const lanes = await database.lanes.find({}, { sort: { _id: 1 } }).toArray();
  const lastHandlers = await database
    .collection('departure')
    .aggregate<ClusterFacts['lastHandlers'][number]>([
      { $match: { handlers: { $in: names } } },
      { $sort: { seenAt: -1 } },
      { $unwind: '$handlers' },
      { $match: { handlers: { $in: names } } },
      { $group: { _id: '$handlers', node: { $first: '$node' }, seenAt: { $first: '$seenAt' } } },
      { $project: { _id: 0, name: '$_id', node: 1, seenAt: 1 } },
    ])
    .toArray();
  return {
    nodes: nodes.map((node) => ({
      ...nodeFactsOf(node, bucketsOf(node), claimed),
      startedAt: node.startedAt,
      graceMs: node.graceMs || database.context.graceMs,
      silent: ageMs(node.heartbeatAt, now) > (node.graceMs || database.context.graceMs),
    })),
    pausedLanes: lanes.flatMap(({ _id: lane, pausedAt }) => (pausedAt ? { lane, pausedAt } : [])),
    lastHandlers,
  };
}

function nodeFactsOf(
  node: NodeDocument,
  buckets: readonly BucketDocument[],
  claimed: readonly Claimed[],
): Omit<NodeFacts, 'silent'> {
  const { _id: id, state, drainedAt, heartbeatAt, lanes, handlers, schedules, features, vitals } = node;
  const profile = parsed(node.profile) as NodeProfile | undefined;
  return defined({
    ...{ id, state, drainedAt, heartbeatAt, lanes, handlers, schedules, features, profile },
    disabled: Object.fromEntries(node.disabled.map(({ lane, priorities }) => [lane, priorities])),
    vitals: parsed(vitals?.text) as NodeVitals | undefined,
    vitalsAt: vitals?.takenAt,
    buckets: buckets.map(({ _id: bucketId, lane, priority, kind, status }) => {
      const countOf = (isCounted: (job: Claimed['_id']) => boolean): number => {
        const groups = claimed.filter(({ _id }) => _id.bucketId === bucketId && isCounted(_id));
        return Math.min(
          profile?.slots ?? 0,
          groups.reduce((sum, { count }) => sum + count, 0),
        );
      };
      const counts = {
        claimed: countOf(({ name }) => !profile?.chunked?.includes(name)),
        suspects: countOf(isSuspect),
      };
      return defined({ lane, priority, kind, status, ...counts });
    }),
  });
}

export async function readNodesFacts(database: Database): Promise<NodesFacts> {
  const { now } = database;
  const before = (ms: number): Date => new Date(now.getTime() - ms);
  const crashed = await database
    .collection<DepartureDocument>('departure')
    .find(
      { crashed: true, seenAt: { $gt: before(RECENTLY_MS) } },
      { sort: { seenAt: -1 }, limit: MAX_COUNTED },
    )
    .toArray();
  // A lost bucket has a drainer if its rescue has failed.
  const isStuck = { $or: [{ drainer: { $exists: true } }, { statusAt: { $lt: before(LOST_FOR_MS) } }] };
  const lost = await database.buckets
    .find({ status: 'lost', ...isStuck }, { sort: { _id: 1 }, limit: MAX_LISTED })
    .toArray();
  return {
    now,
    cluster: await readCluster(database, []),
    crashed: crashed.map(({ node, seenAt, draining }) => ({ node, seenAt, draining })),
    wantedFeatures: await readWantedFeatures(database, before(FEATURE_WANTED_MS)),
    archive: await readArchiveState(database),
    lostBuckets: lost.map(({ _id: id, lane, node }) => ({ id, lane, node: node.id })),
  };
}
