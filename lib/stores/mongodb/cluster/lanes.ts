/**
 * Answers questions about lanes for `mongoNodes`, `MongoBuckets` and inserts: which priorities are disabled, and which
 * due jobs no node or no bucket serves. The queries skip from lane to lane in the index `queue`, and read a bounded number
 * of its entries for each lane, so their cost does not depend on the backlog.
 */
import type { Filter } from 'mongodb';
import { PRIORITY_RANKS, type PriorityRank } from '../../../jobs/definition/priority.js';
import { ageMs, type LaneNode } from '../../../store/rules/nodes.js';
import type {
  FallbackNeed,
  FallbackNeedRequest,
  StarvingAnswer,
  StarvingRequest,
  StarvingStream,
  UnservedLane,
} from '../../../store/upkeep/upkeep.js';
import { chance } from '../../../support/randomness.js';
import type { Database } from '../database.js';
import type { BucketDocument, JobDocument, QueueKind } from '../documents.js';
import { PENDING_QUEUES } from '../jobs/job-filter.js';
import { isUnknownTo } from './bucket-documents.js';

const MAX_UNSERVED = 20;
/** One search for starving jobs looks into this many lanes. They are chosen at random, so that every lane is searched eventually. */
const MAX_SEARCHED = 100;
/** This many jobs of one lane and priority are read in search of jobs that the node can run. */
const MAX_READ = 10_000;
const MAX_COUNTED = 1_000;
const MAX_NAMES = 10;

type Handlers = StarvingRequest['handlers'];

/** Reads the nodes for `disabledBy`. */
export async function readLaneNodes(database: Database): Promise<LaneNode[]> {
  const nodes = await database.nodes.find({}, { projection: { state: 1, lanes: 1, disabled: 1 } }).toArray();
  return nodes.map(({ _id: id, state, lanes, disabled: entries }) => {
    const disabled = Object.fromEntries(entries.map(({ lane, priorities }) => [lane, priorities]));
    return { id, state, registration: { lanes, disabled } };
  });
}

export async function findUnservedLanes(database: Database): Promise<UnservedLane[]> {
  const { now } = database;
  const served = await database.nodes.distinct('lanes', { state: 'running', drainedAt: { $exists: false } });
  const lanes = (await lanesWithJobs(database, PENDING_QUEUES, now)).filter((lane) => !served.includes(lane));
  const found: UnservedLane[] = [];
  for (const lane of lanes.slice(0, MAX_UNSERVED)) {
    const backlog = await describeOldestJobs(database, jobsOf(PENDING_QUEUES, lane, undefined, now));
    if (backlog) found.push({ lane, ...backlog });
  }
  return found;
}

export async function findStarving(database: Database, request: StarvingRequest): Promise<StarvingAnswer> {
  const dueAt = new Date(database.now.getTime() - request.afterMs);
  const { serving, fallbacks } = await readActiveBuckets(database);
  const excluded = new Set([
    ...fallbacks.flatMap((bucket) => (isUnknownTo(bucket, request.node, request.known) ? [] : bucket.lane)),
    ...(await database.lanes.distinct('_id', { pausedAt: { $exists: true } })),
  ]);
  const lanes = (await lanesWithJobs(database, PENDING_QUEUES, dueAt)).filter(
    (lane) => !excluded.has(lane) && !PRIORITY_RANKS.every((priority) => isServed(serving, lane, priority)),
  );
  const start = Math.floor(chance.random() * lanes.length);
  const streams: StarvingStream[] = [];
  for (const lane of [...lanes.slice(start), ...lanes.slice(0, start)].slice(0, MAX_SEARCHED).sort()) {
    for (const priority of (await prioritiesWithJobs(database, PENDING_QUEUES, lane, dueAt)).reverse()) {
      if (isServed(serving, lane, priority)) continue;
      const backlog = await describeOldestJobs(
        database,
        jobsOf(PENDING_QUEUES, lane, priority, dueAt),
        request.handlers,
      );
      if (backlog) streams.push({ lane, priority, ...backlog });
    }
  }
  return { streams, served: [...new Set(serving.map(({ lane }) => lane))] };
}

/** Jobs that are not due count too, because they would need the bucket later. So do jobs that are too many to read. */
export async function findFallbackNeed(
  database: Database,
  request: FallbackNeedRequest,
): Promise<FallbackNeed> {
  const { lane } = request.bucket;
  const { serving } = await readActiveBuckets(database);
  let need: FallbackNeed = 'idle';
  for (const priority of await prioritiesWithJobs(database, PENDING_QUEUES, lane)) {
    const jobs = jobsOf(PENDING_QUEUES, lane, priority);
    const hasJobs =
      (await describeOldestJobs(database, jobs, request.handlers)) !== undefined ||
      (await database.jobs.countDocuments(jobs, { limit: MAX_READ, hint: 'queue' })) === MAX_READ;
    if (!hasJobs) continue;
    if (!isServed(serving, lane, priority)) return 'starving';
    need = 'served';
  }
  return need;
}

/** The filter names every field of the index up to the due time, so that the server can skip what does not match. */
export function jobsOf(
  kinds: readonly QueueKind[],
  lane: string | undefined,
  priority?: PriorityRank,
  dueAt?: Date,
): Filter<JobDocument> {
  return {
    queue: { $in: kinds },
    lane: lane ?? { $gte: '' },
    priority: priority ?? { $in: PRIORITY_RANKS },
    ...(dueAt && { scheduledAt: { $lte: dueAt } }),
  };
}

export async function lanesWithJobs(
  database: Database,
  kinds: readonly QueueKind[],
  dueAt?: Date,
): Promise<string[]> {
  return (await database.jobs.distinct('lane', jobsOf(kinds, undefined, undefined, dueAt))).sort();
}

export async function prioritiesWithJobs(
  database: Database,
  kinds: readonly QueueKind[],
  lane: string,
  dueAt?: Date,
): Promise<PriorityRank[]> {
  return (await database.jobs.distinct('priority', jobsOf(kinds, lane, undefined, dueAt))).sort();
}

/** Describes the oldest jobs that match the filter, and that one of the handlers can run if handlers are given. */
async function describeOldestJobs(
  database: Database,
  jobs: Filter<JobDocument>,
  handlers?: Handlers,
): Promise<Omit<UnservedLane, 'lane'> | undefined> {
  if (handlers?.length === 0) return undefined;
  const runnable = handlers?.map(({ name, version }) => ({ name, version: { $lte: version } }));
  const pipeline = [
    { $match: jobs },
    { $sort: { scheduledAt: 1 } },
    ...(runnable ? [{ $limit: MAX_READ }, { $match: { $or: runnable } }] : []),
    { $limit: MAX_COUNTED },
    {
      $group: {
        _id: null,
        due: { $sum: 1 },
        oldest: { $min: '$scheduledAt' },
        names: { $addToSet: '$name' },
      },
    },
  ];
  const [found] = await database.jobs
    .aggregate<{ due: number; oldest: Date; names: string[] }>(pipeline, { hint: 'queue' })
    .toArray();
  if (!found) return undefined;
  return {
    due: found.due,
    oldestMs: ageMs(found.oldest, database.now),
    names: found.names.sort().slice(0, MAX_NAMES),
  };
}

/** `serving` has the regular buckets of running nodes. */
async function readActiveBuckets(
  database: Database,
): Promise<Record<'serving' | 'fallbacks', BucketDocument[]>> {
  const buckets = await database.buckets.find({ status: 'active' }).toArray();
  const epochs = new Set(await database.nodes.distinct('epoch', { state: 'running' }));
  return {
    serving: buckets.filter(({ kind, node }) => kind === 'standard' && epochs.has(node.epoch)),
    fallbacks: buckets.filter(({ kind }) => kind === 'fallback'),
  };
}

function isServed(serving: readonly BucketDocument[], lane: string, priority: PriorityRank): boolean {
  return serving.some((bucket) => bucket.lane === lane && (bucket.priority ?? priority) === priority);
}
