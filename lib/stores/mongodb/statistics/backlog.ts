/**
 * Counts the live jobs for each lane and priority, for the statistics and `diagnose`. It reads index entries, and no
 * documents except those of running jobs. A small backlog is counted in one snapshot. In a large backlog, only the counts
 * that reach a maximum are estimated, so the count of a small lane stays exact even if another lane is huge.
 */
import type { Document } from 'mongodb';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { DeclaredLimit } from '../../../store/limits/limit-store.js';
import type { BacklogView } from '../../../store/operations/statistics-store.js';
import { readAll } from '../commands.js';
import type { Database } from '../database.js';
import type { QueueKind } from '../documents.js';
import { ALL_QUEUES, type JobFilter, PENDING_QUEUES, RUNNING } from '../jobs/job-filter.js';
import { inSnapshot } from '../jobs/scan-jobs.js';
import { readStartable } from '../limits/read-limits.js';
import { sampleCollection } from './survey.js';

/** A backlog of up to this many jobs is counted with one command. */
const SMALL_BACKLOG_JOBS = 20_000;
/** In a larger backlog, each count first stops here. The counts that reach this number then share `COUNTED_JOBS`. */
const SMALL_RANGE_JOBS = 1_000;
const COUNTED_JOBS = 250_000;

/** The jobs of one range of the index `queue`. With `waits`, only the suspended jobs among them. */
interface Range {
  readonly queue?: QueueKind | undefined;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly isDue: boolean;
  readonly waits?: boolean | undefined;
}

type Stream = Pick<Range, 'queue' | 'lane' | 'priority'>;

/** The running jobs have no `queue`. */
interface Counted extends Range {
  readonly count: number;
  readonly oldest: Date;
  readonly isEstimated?: boolean;
}

/** @param own - The limits of this process's handlers, which apply if no worker has declared those limits yet. */
export async function readBacklog(
  database: Database,
  own?: readonly DeclaredLimit[],
): Promise<BacklogView[]> {
  const { now } = database;
  const counts = await countLiveJobs(database, now);
  const hasLimited = counts.some(({ queue, isDue }) => queue === 'limited' && isDue);
  const startable = hasLimited ? await readStartable(database, own) : [];

  const streams = new Map(counts.map(({ lane, priority }) => [`${priority} ${lane}`, { lane, priority }]));
  return [...streams.values()]
    .sort((one, other) => one.lane.localeCompare(other.lane) || other.priority - one.priority)
    .map(({ lane, priority }) => {
      const isOfStream = (one: Pick<Range, 'lane' | 'priority'>): boolean =>
        one.lane === lane && one.priority === priority;
      const all = counts.filter(isOfStream);
      const pending = all.filter(({ queue }) => queue && queue !== 'paused');
      const unlimited = pending.filter(({ queue, isDue }) => isDue && queue !== 'limited');
      const ready = startable.filter(isOfStream);
      const limited = sumOf(pending.filter(({ queue, isDue }) => isDue && queue === 'limited'));
      const heldByLimit = Math.max(0, limited - sumOf(ready));
      const atWait = sumOf(pending.filter(({ waits }) => waits));
      const agesMs = [
        ...unlimited.map(({ oldest }) => now.getTime() - oldest.getTime()),
        ...ready.map(({ dueMs }) => dueMs),
      ];
      return {
        lane,
        priority,
        due: sumOf(unlimited) + limited - heldByLimit,
        waiting: heldByLimit + atWait,
        heldByLimit,
        atWait,
        delayed: Math.max(0, sumOf(pending.filter(({ isDue, waits }) => !isDue && !waits)) - atWait),
        running: sumOf(all.filter(({ queue }) => !queue)),
        paused: sumOf(all.filter(({ queue }) => queue === 'paused')),
        ...(agesMs.length > 0 && { oldestDueMs: agesMs.reduce((one, other) => Math.max(one, other)) }),
        estimated: all.some(({ isEstimated }) => isEstimated),
      };
    });
}

async function countLiveJobs(database: Database, now: Date): Promise<Counted[]> {
  const grouped = (filter: JobFilter, limit: number, waits?: true): Document[] => [
    { $match: filter },
    { $limit: limit },
    {
      $group: {
        _id: {
          queue: '$queue',
          lane: '$lane',
          priority: '$priority',
          isDue: { $lte: ['$scheduledAt', now] },
        },
        count: { $sum: 1 },
        oldest: { $min: '$scheduledAt' },
      },
    },
    { $replaceWith: { $mergeObjects: ['$_id', { count: '$count', oldest: '$oldest', waits }] } },
  ];
  const suspended: JobFilter = {
    waits: true,
    queue: { $in: PENDING_QUEUES },
    scheduledAt: { $gt: now },
  };
  const pipelines = [
    grouped({ queue: { $in: ALL_QUEUES } }, SMALL_BACKLOG_JOBS),
    grouped(suspended, SMALL_BACKLOG_JOBS, true),
    grouped(RUNNING, COUNTED_JOBS),
  ];
  const counts = await readAll<Counted>(database.jobs, pipelines, inSnapshot(database));
  if (sumOf(counts.filter(({ queue, waits }) => queue && !waits)) < SMALL_BACKLOG_JOBS) return counts;
  return [...counts.filter(({ queue }) => !queue), ...(await countLargeBacklog(database, now))];
}

async function countLargeBacklog(database: Database, now: Date): Promise<Counted[]> {
  const first = await countRanges(database, await listRanges(database), SMALL_RANGE_JOBS, now);
  const large = first.filter(({ count }) => count === SMALL_RANGE_JOBS);
  const max = Math.max(SMALL_RANGE_JOBS, Math.floor(COUNTED_JOBS / Math.max(1, large.length)));
  const counts = [
    ...first.filter((one) => !large.includes(one)),
    ...(await countRanges(database, large, max, now)),
  ];
  if (!counts.some(({ count }) => count === max)) return counts;
  const { jobs, weight } = await sampleCollection(database, [
    'queue',
    'lane',
    'priority',
    'scheduledAt',
    'waits',
  ]);
  return counts.map((range) => {
    if (range.count < max) return range;
    const hits = jobs.filter(
      ({ queue, lane, priority, scheduledAt, waits }) =>
        queue === range.queue &&
        lane === range.lane &&
        priority === range.priority &&
        scheduledAt <= now === range.isDue &&
        (waits || !range.waits),
    );
    return { ...range, count: Math.max(max, Math.round(hits.length * weight)), isEstimated: true };
  });
}

/** Lists the lanes and priorities that have jobs in these queues. The server jumps from lane to lane in the index. */
export async function listStreams(database: Database, queues: readonly QueueKind[]): Promise<Stream[]> {
  const ofQueue = async (queue: QueueKind): Promise<Stream[]> => {
    const streams: Stream[] = [];
    for (const lane of await database.jobs.distinct('lane', { queue }))
      for (const priority of await database.jobs.distinct('priority', { queue, lane }))
        streams.push({ queue, lane, priority });
    return streams;
  };
  return (await Promise.all(queues.map(ofQueue))).flat();
}

async function listRanges(database: Database): Promise<Range[]> {
  return (await listStreams(database, ALL_QUEUES)).flatMap((stream) => [
    { ...stream, isDue: true },
    { ...stream, isDue: false },
    ...(stream.queue === 'paused' ? [] : [{ ...stream, isDue: false, waits: true }]),
  ]);
}

/** Counts each range up to `max`. An empty range has no result. */
function countRanges(
  database: Database,
  ranges: readonly Range[],
  max: number,
  now: Date,
): Promise<Counted[]> {
  const pipelines = ranges.map(({ queue, lane, priority, isDue, waits }) => [
    { $match: { waits, queue, lane, priority, scheduledAt: isDue ? { $lte: now } : { $gt: now } } },
    { $sort: { scheduledAt: 1 } },
    { $limit: max },
    { $group: { _id: null, count: { $sum: 1 }, oldest: { $first: '$scheduledAt' } } },
    { $replaceWith: { $mergeObjects: ['$$ROOT', { $literal: { queue, lane, priority, isDue, waits } }] } },
  ]);
  return readAll<Counted>(database.jobs, pipelines, inSnapshot(database));
}

function sumOf(counts: readonly { readonly count: number }[]): number {
  return counts.reduce((sum, { count }) => sum + count, 0);
}
