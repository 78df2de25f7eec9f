/**
 * Finds the ids of matching jobs in id order, for `find`, the dashboard's search and bulk actions. Most filters have no
 * index, because every index slows down every job. If an index narrows a query to a few jobs, those jobs are read.
 * Otherwise one call scans a window of ids, so that its work stays bounded.
 */
import type { AggregateOptions, Document } from 'mongodb';
import { type JobStatus, LIVE_STATUSES, TERMINAL_STATUSES } from '../../../jobs/job-status.js';
import type { JobQuery } from '../../../store/jobs/job-control.js';
import { unionStages } from '../commands.js';
import type { Database } from '../database.js';
import {
  allOf,
  filterOf,
  idsOfBatch,
  type JobFilter,
  keyFilterOf,
  QUEUED,
  RUNNING,
  statusesOf,
} from './job-filter.js';

/** The number of jobs that one call of `scanJobs` examines at most. */
const WINDOW_JOBS = 10_000;
/** If the index ranges of a query have at most this many jobs, all of those jobs are read. */
const FEW_JOBS = 5_000;
/** The statuses of the index `unusual`, which sorts their jobs by id. */
const UNUSUAL_STATUSES: readonly JobStatus[] = ['failed', 'canceled', 'paused'];
/** A job that moves from one index to another is seen exactly once in a snapshot. */
export const inSnapshot = (database: Database): AggregateOptions => ({ readConcern: database.snapshot });

export interface Scan {
  /** Chooses the index. Every job that matches `filter` must match this query. */
  readonly query: JobQuery;
  readonly filter: JobFilter;
  /** 1 reads the oldest ids first, and -1 the newest. */
  readonly order: 1 | -1;
  /** The scan starts after this id. */
  readonly cursor: string | undefined;
  readonly limit: number;
}

export interface Scanned {
  readonly ids: string[];
  /** The id after which the next scan starts, or `undefined` if no matching job is left. */
  readonly next: string | undefined;
}

/** Returns up to `limit` ids. The list can be shorter, or empty, although more jobs match. */
export async function scanJobs(database: Database, scan: Scan): Promise<Scanned> {
  const { query, order, cursor } = scan;
  if (query.ids) return readIds(database, scan, '_id_');
  const { range, hint } = orderedIndexOf(query);
  const isWide = hint === 'tenant' ? query.statuses && !(await isSmallTenant(database, query)) : !range;
  const few = isWide ? await fewIds(database, query) : undefined;
  if (few?.length === 0) return { ids: [], next: undefined };
  if (few) return readIds(database, scan, '_id_', { _id: { $in: few } });
  const edge = await database.jobs.findOne(allOf(range, beyond(cursor, order)), {
    projection: { _id: 1 },
    sort: { _id: order },
    skip: WINDOW_JOBS - 1,
    hint,
  });
  const window = allOf(range, !!edge && { _id: { [order > 0 ? '$lte' : '$gte']: edge._id } });
  const { ids, next } = await readIds(database, scan, hint, window);
  return { ids, next: next ?? edge?._id };
}

/**
 * Like `scanJobs`, but passes over ended jobs if a window has no match and the query only wants live jobs. Delayed jobs
 * often lie behind a long history. Finding the first of them reads the index entries of all live jobs, but no document.
 */
export async function scanPastHistory(database: Database, scan: Scan): Promise<Scanned> {
  const { query, order } = scan;
  const scanned = await scanJobs(database, scan);
  const isLiveOnly = query.statuses?.every((status) => LIVE_STATUSES.some((live) => live === status));
  if (!isLiveOnly || scanned.ids.length > 0 || !scanned.next || orderedIndexOf(query).range) return scanned;
  const first = { $group: { _id: null, id: { [order > 0 ? '$min' : '$max']: '$_id' } } };
  const stages = [{ $project: { _id: 1 } }, { $match: beyond(scanned.next, order) }, first];
  const found = await overRanges<{ id: string }>(database, rangesOf(query, database.now), stages, [
    { $sort: { id: order } },
  ]);
  const id = found[0]?.id;
  if (id === undefined) return { ids: [], next: undefined };
  // The cursor is a string that sorts directly before the id, in the direction of the scan.
  return scanJobs(database, { ...scan, cursor: order > 0 ? id.slice(0, -1) : `${id}0` });
}

/** Returns a full page of ids if enough jobs match. A rare filter without an index reads all jobs. */
export async function findIds(database: Database, scan: Scan): Promise<Scanned> {
  const first = await scanPastHistory(database, scan);
  const { range, hint } = orderedIndexOf(scan.query);
  if (first.next === undefined || (first.ids.length === scan.limit && first.next === first.ids.at(-1)))
    return first;
  const limit = scan.limit - first.ids.length;
  const rest = await readIds(database, { ...scan, cursor: first.next, limit }, hint, range);
  const ids = [...first.ids, ...rest.ids];
  return { ids, next: rest.next === undefined ? undefined : ids.at(-1) };
}

/** True if the query names a tenant with few jobs. For a larger tenant, the index of a status may be narrower. */
export async function isSmallTenant({ jobs }: Database, { tenant, ids }: JobQuery): Promise<boolean> {
  if (tenant === undefined || ids) return false;
  return (await jobs.countDocuments({ tenant }, { hint: 'tenant', limit: FEW_JOBS })) < FEW_JOBS;
}

/** Returns the ids of all jobs in the index ranges of the query, or `undefined` if there are too many. */
async function fewIds(database: Database, query: JobQuery): Promise<string[] | undefined> {
  const ranges = rangesOf(query, database.now);
  if (ranges.length === 0) return [];
  const limit = { $limit: FEW_JOBS + 1 };
  const [found] = await overRanges<{ ids: string[] | null }>(
    database,
    ranges,
    [limit, { $project: { _id: 1 } }],
    [
      limit,
      { $group: { _id: null, ids: { $push: '$_id' } } },
      { $project: { ids: { $cond: [{ $gt: [{ $size: '$ids' }, FEW_JOBS] }, null, '$ids'] } } },
    ],
  );
  return found ? (found.ids ?? undefined) : [];
}

/** Runs the stages `each` on every range, and the stages `all` on their results together. There must be a range. */
export function overRanges<Result extends Document>(
  database: Database,
  ranges: readonly JobFilter[],
  each: readonly Document[],
  all: readonly Document[] = [],
): Promise<Result[]> {
  const [first = [], ...others] = ranges.map((range) => [{ $match: range }, ...each]);
  const unions = unionStages(others.map((pipeline) => ({ coll: database.nameOf('job'), pipeline })));
  return database.jobs.aggregate<Result>([...first, ...unions, ...all], inSnapshot(database)).toArray();
}

/** Returns conditions that each select a range of an index. The ranges do not overlap, and contain all matching jobs. */
export function rangesOf(query: JobQuery, now: Date): JobFilter[] {
  const { ids, batchId, businessKeys, parentId, lanes, priorities, ended, limit } = query;
  if (ids ?? batchId) return [filterOf({ ids, batchId }, now)];
  if (businessKeys) return [keyFilterOf(query)];
  if (parentId !== undefined) return [filterOf({ parentId }, now)];
  const statuses = statusesOf(query);
  if (!ended && statuses.length === LIVE_STATUSES.length + TERMINAL_STATUSES.length)
    return [filterOf({ tenant: query.tenant }, now)];
  const has = (status: JobStatus): boolean => statuses.includes(status);
  const inLanes = (range: JobFilter): JobFilter =>
    allOf(range, filterOf({ lanes, priorities: lanes && priorities }, now));
  const ranges: JobFilter[] = [];
  if (has('pending')) ranges.push(inLanes(limit === undefined ? QUEUED : { queue: 'limited' }));
  else if (has('waiting'))
    ranges.push(
      inLanes({ queue: 'limited' }),
      inLanes({ waits: true, queue: { $in: ['plain', 'suspect'] } }),
    );
  if (has('paused')) ranges.push(inLanes({ queue: 'paused' }));
  if (has('running')) ranges.push(RUNNING);
  const terminal = TERMINAL_STATUSES.filter(has);
  if (terminal.length > 0) ranges.push(filterOf({ statuses: terminal, ended }, now));
  return ranges;
}

/** Returns the narrowest index that has all matching jobs in id order. */
function orderedIndexOf(query: JobQuery): { readonly range?: JobFilter; readonly hint: string } {
  const { batchId, businessKeys, parentId } = query;
  if (batchId !== undefined) return { range: idsOfBatch(batchId), hint: '_id_' };
  if (businessKeys?.length === 1 && !(query.hasScopedKeys ?? query.tenant))
    return { range: keyFilterOf(query), hint: 'businessKey' };
  if (parentId !== undefined) return { range: { parentId: parentId.toLowerCase() }, hint: 'parentId' };
  if (query.tenant !== undefined && !businessKeys) return { range: { tenant: query.tenant }, hint: 'tenant' };
  const statuses = statusesOf(query);
  if (!businessKeys && statuses.length > 0 && statuses.every((status) => UNUSUAL_STATUSES.includes(status)))
    return { range: { status: { $in: statuses } } as JobFilter, hint: 'unusual' };
  return { hint: '_id_' };
}

async function readIds(database: Database, scan: Scan, hint: string, range?: JobFilter): Promise<Scanned> {
  const { filter, order, cursor, limit } = scan;
  const options = {
    projection: { _id: 1 },
    sort: { _id: order },
    limit: limit + 1,
    batchSize: limit + 2,
    hint,
  };
  const found = await database.jobs.find(allOf(range, beyond(cursor, order), filter), options).toArray();
  const ids = found.slice(0, limit).map(({ _id }) => _id);
  return { ids, next: found.length > limit ? (ids.at(-1) ?? cursor) : undefined };
}

function beyond(cursor: string | undefined, order: 1 | -1): JobFilter {
  return cursor === undefined ? {} : { _id: { [order > 0 ? '$gt' : '$lt']: cursor.toLowerCase() } };
}
