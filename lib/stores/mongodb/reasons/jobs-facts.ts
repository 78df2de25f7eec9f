/**
 * Reads what `diagnose` needs to know about jobs, for `MongoReasons`. It takes a sample from the front of each lane and
 * priority, so its cost does not grow with the number of jobs.
 */
import { HELD_PREFIX } from '../../../errors/step-errors.js';
import { HOLD_PACE } from '../../../jobs/rules/outage.js';
import { readStoppedLimits } from '../../../store/limits/stopped-limits.js';
import { ENVELOPE_PREFIX } from '../../../store/data-keys/data-key-store.js';
import {
  type JobCount,
  type JobsFacts,
  MAX_CHECKED_DELAYED,
  MAX_CHECKED_FOR_PLAIN,
  MAX_COUNTED,
  NO_SLOT_MS,
  type SampledJobs,
  type WaitingJobs,
} from '../../../store/operations/reason-store.js';
import { asHeld, RECENTLY_MS, workOf } from '../../../store/rules/facts.js';
import { isAtWait } from '../../../store/rules/job-state.js';
import { defined } from '../../../support/collections/defined.js';
import { readAll } from '../commands.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { idPrefixAt, type JobFilter, PENDING_QUEUES } from '../jobs/job-filter.js';
import { inSnapshot } from '../jobs/scan-jobs.js';
import { FIRST_HINTS, readFirstJobs } from '../limits/key-queues.js';
import { hintsOf } from '../limits/limit-documents.js';
import { listKeys, listLimits, readBlockers, readStartable, readWaitingFor } from '../limits/read-limits.js';
import { IN_DUE_ORDER } from '../queue/heads.js';
import { schedulesOf } from '../schedules/schedule-documents.js';
import { listStreams, readBacklog } from '../statistics/backlog.js';
import { sampleOf } from '../statistics/survey.js';
import { batchesOf } from '../steps/step-documents.js';
import { MAX_LISTED, readCluster } from './cluster-facts.js';
import { findOwedUndos } from './owed-undos.js';
import { ONLY_NO_VERSION } from '../../../jobs/values/job-extras.js';

/** The lanes and priorities that have jobs share this number evenly. */
const MAX_SAMPLED_JOBS = 5_000;
const MAX_LANES = 500;
const MAX_KINDS = 500;
/** The number of job names for which the last node with a handler is looked up. */
const MAX_NAMES = 200;
const SAMPLED = {
  name: 1,
  version: 1,
  versionMark: 1,
  lane: 1,
  priority: 1,
  scheduledAt: 1,
  waits: 1,
  limits: 1,
  keyQueue: 1,
  keyQueueMs: 1,
  outageSince: 1,
};

export async function readJobsFacts(database: Database): Promise<JobsFacts> {
  const { now } = database;
  const all = await listStreams(database, PENDING_QUEUES);
  const lanes = [...new Set(all.map(({ lane }) => lane))].sort();
  const cutAfterLane = lanes.length > MAX_LANES ? lanes[MAX_LANES - 1] : undefined;
  const streams = all.filter(({ lane }) => cutAfterLane === undefined || lane <= cutAfterLane);
  const fronts = await readAll<JobHead>(
    database.jobs,
    streams.map((stream) => [
      { $match: stream },
      { $sort: IN_DUE_ORDER },
      { $limit: Math.ceil(MAX_SAMPLED_JOBS / streams.length) },
      { $project: SAMPLED },
    ]),
    inSnapshot(database),
  );
  const hasLimits = streams.some(({ queue }) => queue === 'limited');
  const heads = hasLimits ? await readHeadsOfKeyQueues(database) : [];
  const sample = [...new Map([...fronts, ...heads].map((job) => [job._id, job])).values()];
  const waiting = groupsOf(sample.filter((job) => !isAtWait(job, now)));
  const names = [...new Set(waiting.map(({ name }) => name))].slice(0, MAX_NAMES);
  const someAreDue = waiting.some(({ dueAt }) => dueAt <= now);
  const isBehind = waiting.some(({ dueAt }) => now.getTime() - dueAt.getTime() >= NO_SLOT_MS);
  const broken = await schedulesOf(database)
    .find(
      { fault: { $exists: true }, removedAt: { $exists: false } },
      { projection: { fault: 1 }, limit: MAX_LISTED, hint: 'fault' },
    )
    .toArray();
  return defined({
    now,
    waiting,
    ...(waiting.some(({ limited }) => limited) && (await readLimitFacts(database, waiting, sample, now))),
    ...(await readStoppedLimits({
      list: () => listLimits(database, undefined),
      keys: (limit, which) => listKeys(database, limit, which),
    })),
    sample: [
      ...(isBehind
        ? await sampleJobs(database, { queue: { $in: PENDING_QUEUES }, scheduledAt: { $lte: now } })
        : []),
      ...(await sampleJobs(database, { queue: 'paused' })),
    ],
    cutAfterLane,
    cluster: await readCluster(database, names, someAreDue),
    failed: await countRecentFailures(database, now),
    owedUndos: await findOwedUndos(database),
    heldJobs: await readHeldJobs(database, streams, fronts),
    brokenSchedules: broken.map(({ _id: id, fault = '' }) => ({ id, fault })),
  });
}

async function sampleJobs(database: Database, range: JobFilter): Promise<SampledJobs[]> {
  const { ids, weight } = await sampleOf(database, [range]);
  const options = { projection: { _id: 0, lane: 1, name: 1, tenant: 1, queue: 1 }, hint: '_id_' };
  const jobs = await database.jobs
    .find({ _id: { $in: ids }, scheduleHold: { $exists: false }, ...range }, options)
    .toArray();
  return jobs.map(({ lane, name, tenant, queue }) => {
    return {
      lane,
      name,
      tenant,
      state: queue === 'paused' || queue === 'limited' ? queue : 'due',
      count: 1,
      weight,
    };
  });
}

/** Held jobs can lie behind a backlog, so the search also reads the jobs that are due within the longest hold. */
async function readHeldJobs(
  database: Database,
  streams: readonly object[],
  fronts: readonly JobHead[],
): Promise<JobsFacts['heldJobs']> {
  const { now } = database;
  const scheduledAt = { $gt: now, $lte: new Date(now.getTime() + HOLD_PACE.maxMs) };
  const delayed = await readAll<JobHead>(
    database.jobs,
    streams.map((stream) => [
      { $match: { ...stream, scheduledAt } },
      { $sort: IN_DUE_ORDER },
      { $limit: Math.ceil(MAX_CHECKED_DELAYED / streams.length) },
      { $project: { outageSince: 1, versionMark: 1 } },
      { $match: { outageSince: { $exists: true } } },
    ]),
    inSnapshot(database),
  );
  const ids = [...fronts, ...delayed].flatMap((job) =>
    job.outageSince && job.versionMark > 0 ? job._id : [],
  );
  if (ids.length === 0) return [];
  const jobs = await database.jobs
    .find(
      { _id: { $in: ids }, error: new RegExp(`^${HELD_PREFIX}`) },
      {
        projection: { name: 1, status: 1, outageSince: 1, error: 1, undo: 1 },
        sort: { _id: 1 },
        limit: MAX_COUNTED,
        hint: '_id_',
      },
    )
    .toArray();
  return jobs.flatMap((job) => asHeld({ id: job._id, name: job.name }, job));
}

/**
 * A healthy backlog behind one limit can fill the whole sample. So this also reads the first job of one key queue of each
 * kind, and of the queues that no admission has seen since they changed.
 */
async function readHeadsOfKeyQueues(database: Database): Promise<JobHead[]> {
  const onlyIds = [{ $limit: MAX_KINDS }, { $project: { _id: 1 } }];
  const changed = [
    { $match: { changedQueue: { $gt: '' } } },
    { $sort: { changedQueue: 1 } },
    { $group: { _id: '$changedQueue' } },
  ];
  const unionWith = { coll: database.nameOf('job'), pipeline: [...changed, ...onlyIds] };
  const queues = await hintsOf(database)
    .aggregate<{ _id: string }>([...FIRST_HINTS, ...onlyIds, { $unionWith: unionWith }])
    .toArray();
  const { heads } = await readFirstJobs(
    database,
    queues.map(({ _id }) => _id),
  );
  const ids = [...heads.values()].map(({ _id }) => _id);
  return database.jobs
    .find({ _id: { $in: ids }, queue: 'limited' }, { projection: SAMPLED, hint: '_id_' })
    .toArray();
}

/** Adds what limits have to do with the waiting jobs. */
async function readLimitFacts(
  database: Database,
  groups: readonly WaitingJobs[],
  sample: readonly JobHead[],
  now: Date,
): Promise<Pick<JobsFacts, 'waiting' | 'backlog' | 'blockedQueues'>> {
  const dueIds = new Set(
    groups.flatMap(({ limited, dueAt, exampleId }) => (limited && dueAt <= now ? exampleId : [])),
  );
  const reasons = await readWaitingFor(
    database,
    sample.filter(({ _id }) => dueIds.has(_id)),
  );
  const startable = dueIds.size > 0 ? await readStartable(database) : [];
  const waiting = groups.flatMap((group): WaitingJobs[] => {
    if (!dueIds.has(group.exampleId)) return [group];
    const { name, lane, priority } = group;
    const oldest = { ...group, cause: reasons.get(group.exampleId)?.cause };
    // If a limit blocks the oldest job, a later job may still only need a free slot. That job gets an entry of its own.
    const free = startable.find(
      (jobs) => jobs.name === name && jobs.lane === lane && jobs.priority === priority,
    );
    if (!free || oldest.cause === 'claim') return [oldest];
    return [oldest, { ...group, count: 0, exampleId: free.id, dueAt: free.scheduledAt, cause: 'claim' }];
  });
  const blockers = new Map((await readBlockers(database)).map((job) => [job.keyQueue, job]));
  const behind = { keyQueue: { $in: [...blockers.keys()] }, keyQueueMs: { $gt: -Infinity } };
  const blockedQueues = (await database.jobs.distinct('keyQueue', behind)).flatMap((keyQueue = '') => {
    const job = blockers.get(keyQueue);
    const permit = job?.limits?.turns[0];
    return permit
      ? { limit: permit.limit, key: permit.key || undefined, jobId: job._id, failedAt: job.endedAt ?? now }
      : [];
  });
  return {
    waiting: waiting.sort((one, other) => one.dueAt.getTime() - other.dueAt.getTime()),
    backlog: dueIds.size > 0 ? await readBacklog(database) : undefined,
    blockedQueues,
  };
}

/** Groups the jobs that the same nodes can run, with the oldest group first. */
function groupsOf(jobs: readonly JobHead[]): WaitingJobs[] {
  const groups = new Map<string, WaitingJobs>();
  for (const job of jobs.toSorted((one, other) => one.scheduledAt.getTime() - other.scheduledAt.getTime())) {
    const kind = { ...workOf(job, job), limited: job.limits !== undefined };
    const key = JSON.stringify(kind);
    const group = groups.get(key) ?? { ...kind, count: 0, exampleId: job._id, dueAt: job.scheduledAt };
    groups.set(key, { ...group, count: group.count + 1 });
  }
  return [...groups.values()];
}

function countRecentFailures(database: Database, now: Date): Promise<JobsFacts['failed']> {
  const pipeline = [
    { $match: { status: 'failed', endedAt: { $gt: new Date(now.getTime() - RECENTLY_MS) } } },
    { $sort: { endedAt: -1 } },
    { $limit: MAX_COUNTED },
    { $group: { _id: '$name', count: { $sum: 1 } } },
    { $sort: { count: -1, _id: 1 } },
    { $project: { _id: 0, name: '$_id', count: 1 } },
  ];
  return database.jobs.aggregate<JobsFacts['failed'][number]>(pipeline, { hint: 'endedAt' }).toArray();
}

/** Implements `Examination.plainJobs`. */
export async function countPlainJobs(database: Database, needsNoKey: boolean): Promise<JobCount[]> {
  const keys = database.collection<{ createdAt?: Date }>('data_key');
  const firstKey = await keys.findOne({}, { sort: { generation: 1 } });
  if (!firstKey && !needsNoKey) return [];
  // Release 0.2.0 did not store when it added a key.
  const sinceMs = Math.max(database.now.getTime() - RECENTLY_MS, firstKey?.createdAt?.getTime() ?? 0);
  const hasPlainMetadata = {
    metadata: { $exists: true, $ne: ONLY_NO_VERSION, $not: /"encrypted":"/ },
    scheduleId: { $exists: false },
  };
  const pipeline = [
    { $match: { _id: { $gte: idPrefixAt(sinceMs - RECENTLY_MS) } } },
    { $sort: { _id: -1 } },
    { $limit: MAX_CHECKED_FOR_PLAIN },
    {
      $match: {
        createdAt: { $gte: new Date(sinceMs) },
        payload: { $not: new RegExp(`^"${ENVELOPE_PREFIX}`) },
        $or: [{ payload: { $ne: 'null' } }, hasPlainMetadata],
      },
    },
    { $group: { _id: '$name', count: { $sum: 1 } } },
    { $project: { _id: 0, name: '$_id', count: 1 } },
  ];
  return database.jobs.aggregate<JobCount>(pipeline, { hint: '_id_' }).toArray();
}

/** Every deadlock includes a parent that keeps its position in an ordered queue while it waits for its children. */
export async function readBlockingParents(database: Database): Promise<string[]> {
  const batches = await batchesOf(database)
    .find(
      { isOpen: true, parentId: { $exists: true } },
      { projection: { parentId: 1 }, sort: { _id: 1 }, limit: MAX_SAMPLED_JOBS, hint: 'isOpen' },
    )
    .toArray();
  return database.jobs.distinct('_id', {
    _id: { $in: batches.flatMap(({ parentId }) => parentId ?? []) },
    'limits.order': { $exists: true, $ne: 'none' },
  });
}
