/**
 * Decides which ended jobs have expired, by age or by size, and lists them. Retention deletes these jobs, and the archive
 * reads them first, so both must use this file.
 */
import type { Document } from 'mongodb';
import type { ArchiveSource, ArchiveSpan } from '../../../store/upkeep/archive-store.js';
import type { RetentionRequest } from '../../../store/upkeep/upkeep.js';
import type { Database } from '../database.js';
import { allOf, type JobFilter } from '../jobs/job-filter.js';

const DAY_MS = 86_400_000;
/** A day expires by size no sooner than this after its end, when no write with a time of that day is under way. */
const DAY_MARGIN_MS = 600_000;
const SAMPLED_JOBS = 2_000;
const NEWEST_JOBS = 20;
/** The approximate size of the index entries of an ended job. */
const INDEX_BYTES = 100;
/** The timeout for a request that calls `expiredBeforeMs`, which may read an index entry for each job of the history. */
export const EXPIRY_TIMEOUT_MS = 600_000;

/** The position of a job in the order of end times. */
export interface EndedKey {
  readonly _id: string;
  readonly endedAt: Date;
}

export function endedWithin(source: ArchiveSource, { fromMs, untilMs }: ArchiveSpan): JobFilter {
  const status = source === 'deadLetter' ? 'failed' : { $in: ['succeeded', 'canceled'] as const };
  return { status, endedAt: { $gte: new Date(fromMs), $lt: new Date(untilMs) } };
}

export function expiredByAgeBeforeMs(source: ArchiveSource, request: RetentionRequest, now: Date): number {
  const ageMs = source === 'deadLetter' ? request.deadLetterMs : request.historyMs;
  return Math.max(0, Math.floor(now.getTime() - ageMs));
}

/** Returns the time before which the ended jobs of a source have expired. */
export async function expiredBeforeMs(
  database: Database,
  source: ArchiveSource,
  request: RetentionRequest,
): Promise<number> {
  const { now } = database;
  const byAgeMs = expiredByAgeBeforeMs(source, request, now);
  const { historyBytes } = request;
  if (source === 'deadLetter' || historyBytes === undefined) return byAgeMs;
  const history = endedWithin(source, { fromMs: byAgeMs, untilMs: now.getTime() + DAY_MS });
  const fittingJobs = Math.floor(historyBytes / (await meanBytesOf(database, history)));
  if (fittingJobs >= (await database.jobs.estimatedDocumentCount())) return byAgeMs;
  const firstTooMany = await database.jobs.findOne(history, {
    projection: { _id: 0, endedAt: 1 },
    sort: { endedAt: -1 },
    skip: fittingJobs,
    maxTimeMS: EXPIRY_TIMEOUT_MS,
    hint: 'endedAt',
  });
  if (!firstTooMany) return byAgeMs;
  const startOfDay = (ms: number): number => Math.floor(ms / DAY_MS) * DAY_MS;
  const bySizeMs = startOfDay(Number(firstTooMany.endedAt)) + DAY_MS;
  return Math.max(byAgeMs, Math.min(bySizeMs, startOfDay(now.getTime() - DAY_MARGIN_MS)));
}

/** Lists the next jobs of a range from `endedWithin`. The cost does not depend on how many jobs lie before `after`. */
export async function nextEnded(
  database: Database,
  range: JobFilter,
  limit: number,
  after: EndedKey | undefined,
): Promise<EndedKey[]> {
  // The index has no ids, so the server must sort the jobs itself. The end time of the last job keeps that sort small.
  const edge = await database.jobs.findOne(allOf(range, after && { endedAt: { $gt: after.endedAt } }), {
    projection: { _id: 0, endedAt: 1 },
    sort: { endedAt: 1 },
    skip: limit - 1,
    hint: 'endedAt',
  });
  const filter = allOf(
    range,
    !!edge && { endedAt: { $lte: edge.endedAt } },
    after && {
      endedAt: { $gte: after.endedAt },
      $nor: [{ endedAt: after.endedAt, _id: { $lte: after._id } }],
    },
  );
  const sort = { endedAt: 1, _id: 1 } as const;
  const keys = await database.jobs
    .find<EndedKey>(filter, {
      projection: { endedAt: 1 },
      sort,
      limit,
      batchSize: limit + 1,
      hint: 'endedAt',
    })
    .toArray();
  // A short list tells the caller that the range has no more jobs, which is not so if jobs have left since the first read.
  return edge && keys.length < limit ? nextEnded(database, range, limit, after) : keys;
}

/** Estimates the size of a job before compression. As on PostgreSQL, a large payload does not count. */
async function meanBytesOf(database: Database, history: JobFilter): Promise<number> {
  const newest: Document[] = [{ $match: history }, { $sort: { endedAt: -1 } }, { $limit: NEWEST_JOBS }];
  const [mean] = await database.jobs
    .aggregate<{ bytes: number }>([
      { $sample: { size: SAMPLED_JOBS } },
      { $match: history },
      // The sample may miss a history that is small beside the backlog.
      { $unionWith: { coll: database.nameOf('job'), pipeline: newest } },
      {
        $group: {
          _id: null,
          bytes: { $avg: { $subtract: [{ $bsonSize: '$$ROOT' }, { $ifNull: ['$bytes', 0] }] } },
        },
      },
    ])
    .toArray();
  return (mean?.bytes ?? 0) + INDEX_BYTES;
}
