/**
 * Chooses a bounded number of jobs that represent all jobs of a query, for the counts of `MongoStatistics`. Small sets are
 * read whole. Larger sets are sampled from an index, and the largest from the whole collection.
 */
import type { JobQuery } from '../../../store/jobs/job-control.js';
import {
  type DeadLetterSummary,
  type JobCount,
  MAX_TENANT_FAILURES,
} from '../../../store/operations/statistics-store.js';
import { type Failures, HEADLINE_LENGTH, headlineOf, summaryOf } from '../../../store/rules/error-groups.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { errorLine, GROUP_ID } from '../jobs/error-group.js';
import { allOf, type JobFilter } from '../jobs/job-filter.js';
import { isSmallTenant, overRanges, rangesOf } from '../jobs/scan-jobs.js';

/** Up to this many jobs are read without sampling. */
const EXACT_JOBS = 10_000;
/** The newest failed jobs are always read, so that a new error shows at once. */
const NEWEST_FAILED_JOBS = 2_000;
export const SAMPLED_JOBS = 3_000;
/** The number of index entries that are read to learn the size of a set. */
const MAX_INDEX_ENTRIES = 100_000;

/** Some jobs, each of which stands for `weight` jobs. Jobs that do not match the query may be among them. */
interface Sample {
  readonly ids: readonly string[];
  readonly weight: number;
}

export async function estimateCount(
  database: Database,
  query: JobQuery,
  filter: JobFilter,
): Promise<JobCount> {
  const narrowest = (await isSmallTenant(database, query)) ? { tenant: query.tenant } : query;
  const { ids, weight } = await sampleOf(database, rangesOf(narrowest, database.now));
  const count = await database.jobs.countDocuments(allOf({ _id: { $in: ids } }, filter), { hint: '_id_' });
  return { count: Math.round(count * weight), estimated: weight > 1 };
}

export async function readJobNames(database: Database, limit: number): Promise<string[]> {
  const coll = database.nameOf('job');
  const names = await database.jobs
    .aggregate<{ _id: string }>([
      { $sample: { size: SAMPLED_JOBS } },
      { $unionWith: { coll, pipeline: [{ $sort: { _id: -1 } }, { $limit: EXACT_JOBS }] } },
      { $unionWith: { coll, pipeline: [{ $match: { status: 'failed' } }, { $limit: NEWEST_FAILED_JOBS }] } },
      { $group: { _id: '$name' } },
      { $limit: limit },
    ])
    .toArray();
  return names.map(({ _id }) => _id);
}

/** One message can be listed several times, once for each part of the dead letter that was read. */
interface ReadGroups {
  readonly parts: readonly Failures[];
  readonly estimated: boolean;
}

async function groupsOfTenant(database: Database, tenant: string): Promise<ReadGroups> {
  const options = { projection: { _id: 1 }, sort: { _id: -1 }, limit: MAX_TENANT_FAILURES } as const;
  const ids = (await database.jobs.find({ tenant, status: 'failed' }, options).toArray()).map(
    ({ _id }) => _id,
  );
  const parts = await groupsOf(database, { _id: { $in: ids }, status: 'failed' }, '_id_', 1);
  return { parts, estimated: ids.length === MAX_TENANT_FAILURES };
}

async function groupsOfAll(database: Database): Promise<ReadGroups> {
  const failed: JobFilter = { status: 'failed' };
  const options = {
    projection: { _id: 1 },
    sort: { _id: -1 },
    skip: NEWEST_FAILED_JOBS,
    hint: 'unusual',
  } as const;
  const edge = await database.jobs.findOne(failed, options);
  const parts = [await groupsOf(database, allOf(failed, !!edge && { _id: { $gt: edge._id } }), 'unusual', 1)];
  const older = edge && allOf(failed, { _id: { $lte: edge._id } });
  const { ids, weight } = await sampleOf(database, older ? [older] : []);
  if (older) parts.push(await groupsOf(database, allOf(older, { _id: { $in: ids } }), '_id_', weight));
  return { parts: parts.flat(), estimated: weight > 1 };
}

export async function summarizeDeadLetter(database: Database, tenant?: string): Promise<DeadLetterSummary> {
  const { parts, estimated } = await (tenant === undefined
    ? groupsOfAll(database)
    : groupsOfTenant(database, tenant));
  return summaryOf(parts, estimated);
}

/** Reads some fields of randomly chosen jobs. Each job stands for `weight` jobs of the collection. */
export async function sampleCollection<Field extends keyof JobDocument>(
  database: Database,
  fields: readonly Field[],
): Promise<{ readonly jobs: Pick<JobDocument, Field>[]; readonly weight: number }> {
  const $project = Object.fromEntries(fields.map((field) => [field, 1]));
  const [jobs, total] = await Promise.all([
    database.jobs
      .aggregate<Pick<JobDocument, Field>>([{ $sample: { size: SAMPLED_JOBS } }, { $project }], {
        batchSize: SAMPLED_JOBS + 1,
      })
      .toArray(),
    database.jobs.estimatedDocumentCount(),
  ]);
  return { jobs, weight: total / Math.max(1, jobs.length) };
}

export async function sampleOf(database: Database, ranges: readonly JobFilter[]): Promise<Sample> {
  if (ranges.length === 0) return { ids: [], weight: 1 };
  const limit = { $limit: MAX_INDEX_ENTRIES };
  const [counted] = await overRanges<{ size: number }>(
    database,
    ranges,
    [limit],
    [limit, { $count: 'size' }],
  );
  const size = counted?.size ?? 0;
  if (size === MAX_INDEX_ENTRIES) {
    const { jobs, weight } = await sampleCollection(database, ['_id']);
    return { ids: jobs.map(({ _id }) => _id), weight };
  }
  const chosen = size > EXACT_JOBS ? [{ $match: { $sampleRate: SAMPLED_JOBS / size } }] : [];
  const [found] = await overRanges<{ ids: string[] }>(
    database,
    ranges,
    [limit, { $project: { _id: 1 } }],
    [...chosen, { $group: { _id: null, ids: { $push: '$_id' } } }],
  );
  const ids = found?.ids ?? [];
  return { ids, weight: chosen.length > 0 ? size / Math.max(1, ids.length) : 1 };
}

/** Jobs with the same error line are grouped first, so that the id of the group is computed only once for each line. */
async function groupsOf(
  database: Database,
  filter: JobFilter,
  hint: string,
  weight: number,
): Promise<Failures[]> {
  const $group = {
    _id: { errorGroup: '$errorGroup', error: errorLine(HEADLINE_LENGTH) },
    name: { $first: '$name' },
    exampleId: { $max: '$_id' },
    count: { $sum: weight },
    firstAt: { $min: '$endedAt' },
    lastAt: { $max: '$endedAt' },
  };
  const named = [
    { $set: { errorGroup: '$_id.errorGroup', error: '$_id.error' } },
    { $set: { errorGroup: GROUP_ID } },
    { $unset: '_id' },
  ];
  const lines = await database.jobs
    .aggregate<Failures>([{ $match: filter }, { $group }, ...named], { hint, batchSize: EXACT_JOBS })
    .toArray();
  return lines.map((line) => ({ ...line, error: headlineOf(line.error) }));
}
