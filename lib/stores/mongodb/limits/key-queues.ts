/**
 * Reads the first jobs of key queues, and keeps one hint for each queue, so that an admission need not look at all queues.
 * A change of a job sets a flag on the job itself. An admission then creates the queue's hint or marks it as stale, and only
 * afterwards clears the flag. A hint stops being stale only if nobody has marked it again since its jobs were read. So a process can
 * die between any two commands, and no job is forgotten.
 */
import type { AnyBulkWriteOperation, ClientSession, Document } from 'mongodb';
import { reservedFor } from '../../../jobs/rules/features.js';
import { withoutCosts } from '../../../jobs/rules/permits.js';
import { byPosition } from '../../../store/rules/admission.js';
import { duplicatesOf, ONE_BATCH, ownValue, readAll, tolerate, writeInParts } from '../commands.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { CODE } from '../faults.js';
import { newRevision } from '../jobs/job-document.js';
import { isOrdered, isResumed, limitKeyId } from './job-fields.js';
import { type Gate, hintsOf, type QueueHint } from './limit-documents.js';
import type { LimitStates } from './limit-states.js';

/** The number of flags, and of stale hints, that one refresh takes. */
export const REFRESH_BATCH = 1_000;
/** Every admission reads the flags that wait, so more than this many are worth a refresh. */
const MAX_WAITING_FLAGS = 64;
/** A refresh waits only this long for a flagged job that an open transaction holds. The flag then stays. */
const CLEAR_WAIT_MS = 50;
/** A refresh stops clearing flags after this long, so that its admission still has time to claim. */
const MAX_CLEAR_MS = 4_000;
/** If the first jobs of an ordered queue may be overtaken, the next due job is searched among this many jobs. */
const MAX_OVERTAKEN = 1_000;
/** One update of many hints costs the server far less than many updates, but each hint searches the update's list. */
const HINTS_PER_UPDATE = 100;

const IN_QUEUE_ORDER = { keyQueue: 1, keyQueueMs: 1, _id: 1 } as const;
export const IN_HINT_ORDER = { group: 1, atMs: 1, tie: 1 } as const;
const QUEUED_FIELDS = [
  ...['revision', 'name', 'version', 'priority', 'lane', 'status', 'scheduledAt', 'claimSeq', 'executions'],
  ...[
    'failures',
    'crashes',
    'limits',
    'undo',
    'hasWaited',
    'bytes',
    'keyQueue',
    'keyQueueMs',
    'changedQueue',
    'seats',
  ],
] as const;
export const QUEUED_PROJECTION = Object.fromEntries(QUEUED_FIELDS.map((field) => [field, 1]));

export type QueuedJob = Pick<JobHead, '_id' | (typeof QUEUED_FIELDS)[number]> & { readonly keyQueue: string };
export interface Flag {
  readonly _id: string;
  readonly changedQueue: string;
  readonly changeId: string;
  /** Undefined if the job has left the queue. */
  readonly keyQueueMs?: number | undefined;
}
export type StaleHint = Pick<QueueHint, '_id' | 'revision' | 'served' | 'changedQueue'>;
type Listing = Omit<QueueHint, keyof StaleHint | 'isStale'>;

/** The pipeline for the first hint of each group. The server jumps from group to group in the index. */
export const FIRST_HINTS = [
  { $match: { group: { $gte: '' } } },
  { $sort: IN_HINT_ORDER },
  { $group: { _id: '$group', first: { $first: '$$ROOT' } } },
  { $replaceWith: '$first' },
];
export const STALE_HINTS = [
  { $match: { isStale: true } },
  { $limit: REFRESH_BATCH },
  { $project: { revision: 1, served: 1, changedQueue: 1 } },
];

/** Returns the pipeline for the flags of the queues after `queueId`. */
export function flagsAfter(queueId: string): Document[] {
  return [
    { $match: { changedQueue: { $gt: queueId } } },
    { $sort: { changedQueue: 1 } },
    { $limit: REFRESH_BATCH },
    { $project: { changedQueue: 1, changeId: 1, keyQueueMs: 1 } },
  ];
}

/**
 * True if a later admission may deal with these flags. That is so if they are few, and if the hint of each flag's queue
 * is already early enough for the flagged job, as for a retry that joins the end of a backlog. A change of an ordered
 * queue cannot wait, because it may bring a job of another kind to the front.
 */
export function canFlagsWait(flags: readonly Flag[], hints: readonly QueueHint[]): boolean {
  if (flags.length > MAX_WAITING_FLAGS) return false;
  const byId = new Map(hints.map((hint) => [hint._id, hint]));
  return flags.every(({ changedQueue, keyQueueMs = -Infinity }) => {
    const hint = byId.get(changedQueue);
    return hint && !hint.gate && !isOrderedQueue(hint) && hint.atMs <= keyQueueMs;
  });
}

export function isOrderedQueue({ _id, turns: [first] }: QueueHint): boolean {
  return first !== undefined && _id === limitKeyId(first);
}

/**
 * Returns the first job of each queue that has one. `busy` has those of the `ordered` queues of which a job is running.
 * Both come from one snapshot, because a running job that is retried returns to the front of its queue.
 */
export async function readFirstJobs(
  database: Database,
  queueIds: readonly string[],
  ordered: readonly string[] = [],
): Promise<{ heads: Map<string, QueuedJob>; busy: Set<string> }> {
  if (queueIds.length === 0) return { heads: new Map(), busy: new Set() };
  const running = [
    { $match: { 'seats.permit': { $in: ordered }, status: 'running' } },
    { $project: { permits: '$seats.permit' } },
  ];
  const pipeline = [
    ...headsOf(queueIds),
    { $project: QUEUED_PROJECTION },
    ...(ordered.length > 0 ? [{ $unionWith: { coll: database.nameOf('job'), pipeline: running } }] : []),
  ];
  const options = {
    ...ONE_BATCH,
    ...(ordered.length > 0 && { readConcern: database.snapshot }),
  };
  const rows = await database.jobs.aggregate<QueuedJob & { permits?: string[] }>(pipeline, options).toArray();
  return {
    heads: new Map(rows.filter(({ permits }) => !permits).map((job) => [job.keyQueue, job])),
    busy: new Set(rows.flatMap(({ permits = [] }) => permits)),
  };
}

/** Returns the pipeline for the first job of each of these queues, or of all queues. */
export function headsOf(queueIds?: readonly string[], filter: Document = {}): Document[] {
  return [
    { $match: { keyQueue: queueIds ? { $in: queueIds } : { $gte: '' }, ...filter } },
    { $sort: IN_QUEUE_ORDER },
    { $group: { _id: '$keyQueue', first: { $first: '$$ROOT' } } },
    { $replaceWith: '$first' },
  ];
}

/** Returns the pipeline for the first jobs of a queue that match `filter`. */
export function firstJobsOf(keyQueue: string, count: number, filter: Document = {}): Document[] {
  return [
    { $match: { keyQueue, ...filter } },
    { $sort: IN_QUEUE_ORDER },
    { $limit: count },
    { $project: QUEUED_PROJECTION },
  ];
}

export function streamOf(job: QueuedJob): string {
  const { lane, priority, name, version, limits: { turns: permits = [] } = {} } = job;
  const limits = permits.map(({ limit, key, rateKey }) => [limit, key === '', rateKey === '']);
  return JSON.stringify([lane, priority, name, version, isResumed(job), limits, reservedFor(permits)]);
}

/** True if the first jobs of the stream's queues continue after a wait. */
export function isResumedStream(stream: string): boolean {
  return (JSON.parse(stream) as unknown[])[4] === true;
}

export function groupOf(stream: string, gate: Gate | undefined): string {
  return gate ? stream + JSON.stringify(Object.values(gate)) : stream;
}

/** Marks the hints of these queues as stale, and creates the missing ones. A queue with a `served` value has just started a job. */
export async function markStale(
  database: Database,
  queues: ReadonlyMap<string, QueueHint['served']>,
  revision = newRevision(),
): Promise<void> {
  if (queues.size === 0) return;
  const fieldsOf = (id: string) => ({ isStale: true as const, revision, served: queues.get(id) });
  const operations = [...Map.groupBy(queues.keys(), (id) => queues.get(id)?.id ?? '').values()].map(
    (ids) => ({
      updateMany: { filter: { _id: { $in: ids } }, update: { $set: fieldsOf(ids[0] ?? '') } },
    }),
  );
  if ((await hintsOf(database).bulkWrite(operations)).matchedCount === queues.size) return;
  // A hint that exists by now was either marked above, or has been created since. Both are enough.
  const missing = await withoutHint(database, [...queues.keys()]);
  await insertHints(
    database,
    missing.map((_id) => ({ _id, ...fieldsOf(_id) })),
  );
}

async function withoutHint(database: Database, ids: readonly string[]): Promise<string[]> {
  if (ids.length === 0) return [];
  const existing = new Set(await hintsOf(database).distinct('_id', { _id: { $in: ids } }));
  return ids.filter((id) => !existing.has(id));
}

/** Returns the ids of the hints that another node has created first. */
async function insertHints(database: Database, hints: readonly StaleHint[]): Promise<string[]> {
  if (hints.length === 0) return [];
  const refused = await duplicatesOf(hintsOf(database).insertMany(hints as QueueHint[], { ordered: false }));
  return hints.flatMap(({ _id }, index) => (refused.has(index) ? _id : []));
}

/** Leaves a note for each queue that the deletion of these jobs changes. A new document blocks no admission. */
export async function noteDeletedJobs(
  database: Database,
  session: ClientSession,
  jobs: readonly JobHead[],
): Promise<void> {
  const ids = new Set(jobs.flatMap(({ keyQueue, changedQueue }) => keyQueue ?? changedQueue ?? []));
  const notes = [...ids].map((changedQueue) => ({
    _id: newRevision(),
    revision: '',
    isStale: true,
    changedQueue,
  }));
  if (notes.length > 0) await hintsOf(database).insertMany(notes as QueueHint[], { session });
}

/** Brings the hints of the flagged, stale and `outdated` queues up to date. */
export async function refreshHints(
  database: Database,
  states: LimitStates,
  flags: readonly Flag[],
  stale: readonly StaleHint[],
  outdated: readonly string[],
): Promise<void> {
  const flagged = new Set([...flags, ...stale].flatMap(({ changedQueue }) => changedQueue ?? []));
  // Most new jobs of a limit with many keys begin a new queue, whose hint needs only one write.
  const created = new Set(await withoutHint(database, [...flagged]));
  const revision = newRevision();
  const revisions = new Map(stale.map((hint) => [hint._id, hint.revision]));
  const marked = [...outdated, ...flagged].filter((id) => !created.has(id));
  const mark = (ids: readonly string[]): Promise<void> =>
    markStale(database, new Map(ids.map((id) => [id, undefined])), revision);
  await mark(marked);
  for (const id of marked) revisions.set(id, revision);
  for (const id of created) revisions.delete(id);

  const listings = await describeQueues(database, states, [...revisions.keys(), ...created]);
  const hints = [...created].flatMap((_id) => {
    const listing = listings.get(_id);
    return listing ? { _id, revision, ...listing } : [];
  });
  await markStale(database, new Map((await insertHints(database, hints)).map((id) => [id, undefined])));
  // Flags and notes are only removed now that each of their queues has a hint.
  await Promise.all([clearFlags(database, flags), writeListings(database, revisions, listings)]);
}

/** Repeats a write that runs out of time, because each flag that stays costs another refresh of its queue. */
async function clearFlags(database: Database, flags: readonly Flag[]): Promise<void> {
  const { jobs } = database;
  const untilMs = database.now.getTime() + MAX_CLEAR_MS;
  // The job keeps its revision, because no rule reads the flag, and an admission may be about to claim the job.
  const update = { $unset: { changedQueue: true, changeId: true } } as const;
  await writeInParts(flags, async (part) => {
    if (database.now.getTime() > untilMs) return [];
    const filter = {
      _id: { $in: part.map(({ _id }) => _id) },
      changeId: { $in: part.map(({ changeId }) => changeId) },
    };
    const options = { hint: '_id_', maxTimeMS: CLEAR_WAIT_MS + part.length };
    if (await tolerate(CODE.timeLimit, jobs.updateMany(filter, update, options))) return [];
    // The time limit may only have ended the wait for the secondaries.
    await database.awaitMajority();
    const left = new Set(await jobs.distinct('_id', filter));
    return part.filter(({ _id }) => left.has(_id)).sort((a, b) => (a._id < b._id ? -1 : 1));
  });
}

/** Describes the job that each queue could start next. A queue that is empty or blocked has no entry. */
async function describeQueues(
  database: Database,
  states: LimitStates,
  queueIds: readonly string[],
): Promise<Map<string, Listing>> {
  const { heads } = await readFirstJobs(database, queueIds);
  const gates = new Map<string, Gate>();
  const overtaking = new Set<string>();
  // An ordered job that waits for its retry holds back the jobs behind it only while its key allows one job at a time.
  const retrying = [...heads.values()].flatMap((job) => {
    const isRetrying = job.status === 'pending' && job.executions > 0 && job.scheduledAt > states.now;
    return (
      job.limits?.turns.slice(0, isRetrying && isOrdered(job) ? 1 : 0).map((permit) => ({ job, permit })) ??
      []
    );
  });
  await states.load(retrying.map(({ permit }) => permit));
  for (const { job, permit } of retrying) {
    const version = states.byName.get(permit.limit)?.version ?? '';
    gates.set(job.keyQueue, { limit: permit.limit, version, lacksPermit: false });
    if (!states.isStrict(permit)) overtaking.add(job.keyQueue);
  }
  const nextDue = [...overtaking].map((id) => [
    ...firstJobsOf(id, MAX_OVERTAKEN, { status: 'pending' }),
    { $sort: { scheduledAt: 1, _id: 1 } },
    { $limit: 1 },
  ]);
  for (const job of await readAll<QueuedJob>(database.jobs, nextDue)) heads.set(job.keyQueue, job);

  const listings = new Map<string, Listing>();
  for (const [id, head] of heads) {
    // A queue that a failed or paused job blocks needs no hint, because the end of the block sets a flag.
    if (head.status !== 'pending') continue;
    const {
      _id: tie,
      lane,
      priority,
      name,
      version,
      limits: { turns: permits = [] } = {},
      scheduledAt,
    } = head;
    const [stream, gate] = [streamOf(head), gates.get(id)];
    const position = { stream, gate, group: groupOf(stream, gate), atMs: scheduledAt.getTime(), tie };
    listings.set(id, {
      ...position,
      lane,
      priority,
      name,
      version,
      turns: withoutCosts(permits),
      isOvertaking: overtaking.has(id),
    });
  }
  return listings;
}

/**
 * Updates or deletes stale hints. A hint that was marked again stays stale, but is still written. Otherwise a queue that
 * changes all the time would never be listed.
 *
 * @param revisions - The revision that each hint had before the queue's jobs were read.
 */
async function writeListings(
  database: Database,
  revisions: ReadonlyMap<string, string>,
  listings: ReadonlyMap<string, Listing>,
): Promise<void> {
  const operations: AnyBulkWriteOperation<QueueHint>[] = [];
  const empty = [...revisions.keys()].filter((id) => !listings.has(id));
  for (const [revision, ids] of Map.groupBy(empty, (id) => revisions.get(id) ?? ''))
    operations.push({ deleteMany: { filter: { _id: { $in: ids }, revision, isStale: true }, hint: '_id_' } });
  const listed = [...revisions.keys()].filter((id) => listings.has(id));
  for (let start = 0; start < listed.length; start += HINTS_PER_UPDATE) {
    const ids = listed.slice(start, start + HINTS_PER_UPDATE);
    const values = ids.map((id) => ({ ...listings.get(id), readRevision: revisions.get(id) }));
    const derived = {
      isStale: { $cond: [{ $eq: ['$revision', '$readRevision'] }, '$$REMOVE', true] },
      readRevision: '$$REMOVE',
      atMs: { $max: ['$atMs', '$served.atMs'] },
      tie: { $cond: [{ $gte: ['$served.atMs', '$atMs'] }, { $concat: ['$served.id', '$tie'] }, '$tie'] },
    };
    const kept = { _id: '$_id', revision: '$revision', served: '$served' };
    const update = [{ $replaceWith: { $mergeObjects: [kept, ownValue(ids, values)] } }, { $set: derived }];
    operations.push({ updateMany: { filter: { _id: { $in: ids }, isStale: true }, update, hint: '_id_' } });
  }
  if (operations.length > 0) await hintsOf(database).bulkWrite(operations, { ordered: false });
}

/** A hint with the gate and the time that it gets. A hint without a gate is ready. */
export interface Move {
  readonly hint: QueueHint;
  readonly gate?: Gate | undefined;
  readonly atMs?: number | undefined;
}

/** Parks queues or makes them ready. A hint that has changed since it was read is left alone. */
export async function moveHints(database: Database, moves: Iterable<Move>): Promise<void> {
  const alike = Map.groupBy(moves, ({ hint, gate, atMs }) =>
    JSON.stringify([hint.group, hint.revision, hint.isStale, gate, atMs]),
  );
  const operations = [...alike.values()].map((same): AnyBulkWriteOperation<QueueHint> => {
    const { hint, gate, atMs } = same[0] as Move;
    const unchanged = {
      revision: hint.revision,
      group: hint.group,
      isStale: { $exists: hint.isStale === true },
    };
    const filter = { _id: { $in: same.map((move) => move.hint._id) }, ...unchanged };
    const $set = { group: groupOf(hint.stream, gate), gate, atMs };
    const update = { $set, ...(!gate && { $unset: { gate: true as const } }) };
    return { updateMany: { filter, update, hint: '_id_' } };
  });
  if (operations.length > 0) await hintsOf(database).bulkWrite(operations, { ordered: false });
}

export function compareHints(one: QueueHint, other: QueueHint): number {
  return byPosition({ atMs: one.atMs, id: one.tie }, { atMs: other.atMs, id: other.tie });
}
