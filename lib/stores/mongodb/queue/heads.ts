/**
 * Builds the queries for the first pending jobs of a lane that have no limits. Claims and admissions read them with
 * `readWithBucket`. Each query reads one range of the index `queue` and no documents, so delayed and ended jobs cost nothing.
 */
import type { Document } from 'mongodb';
import { PRIORITY_RANKS, type PriorityRank } from '../../../jobs/definition/priority.js';
import type { ExchangeRequest, HandlerFilter } from '../../../store/queue/exchange.js';
import type { BucketRef } from '../../../store/nodes/membership.js';
import type { JobDocument } from '../documents.js';

/** The fields by which a claim chooses a job. `bytes` is `null` for a small job. */
export type QueueEntry = Pick<JobDocument, '_id' | 'queue' | 'priority' | 'scheduledAt' | 'executions'> & {
  readonly bytes: number | null;
};

export type HeadsRequest = Pick<ExchangeRequest, 'bucket' | 'handlers' | 'cursors' | 'only' | 'suspect'>;

export const IN_DUE_ORDER = { scheduledAt: 1, _id: 1 } as const;
const ENTRY = { queue: 1, priority: 1, scheduledAt: 1, executions: 1, bytes: 1 };

/**
 * Returns the pipelines for up to `count` runnable jobs of each priority that are due by `dueBy`, and for one suspect if
 * the request allows it.
 *
 * @param merged - These priorities share one pipeline, which ignores their cursors and returns any `count` of their jobs.
 */
export function headPipelines(
  request: HeadsRequest,
  count: number,
  dueBy: Date,
  merged: readonly PriorityRank[] = [],
): Document[][] {
  const { bucket, handlers, cursors, suspect } = request;
  const shared = { lane: bucket.lane, ...runnableBy(handlers), ...onlyFilter(request) };
  const heads = prioritiesOf(bucket)
    .filter((priority) => !merged.includes(priority))
    .map((priority) => {
      const cursor = cursors[priority];
      const scheduledAt = { $lte: dueBy, ...(cursor !== undefined && { $gte: new Date(cursor) }) };
      return first({ queue: 'plain', priority, scheduledAt, ...shared }, count);
    });
  if (merged.length > 0) {
    const due = { ...dueFilter(request, dueBy), priority: { $in: merged } };
    // A forward scan of an empty priority would run into the deleted entries at the start of the next priority.
    heads.push([
      { $match: due },
      { $sort: { priority: -1, scheduledAt: -1 } },
      { $limit: count },
      { $project: ENTRY },
    ]);
  }
  const suspects = {
    queue: 'suspect',
    priority: { $in: prioritiesOf(bucket) },
    scheduledAt: { $lte: dueBy },
    ...shared,
  };
  return suspect ? [...heads, first(suspects, 1)] : heads;
}

/** Returns the filter for the runnable jobs of all priorities that are due by `dueBy`, apart from suspects. */
export function dueFilter(request: HeadsRequest, dueBy: Date): Document {
  const { bucket, handlers } = request;
  const streams = { queue: 'plain', lane: bucket.lane, priority: { $in: prioritiesOf(bucket) } };
  return { ...streams, scheduledAt: { $lte: dueBy }, ...runnableBy(handlers), ...onlyFilter(request) };
}

/** Returns the pipeline for the first job that is due after `after`, whatever its name. */
export function nextDuePipeline(request: Pick<HeadsRequest, 'bucket' | 'only'>, after: Date): Document[] {
  const { bucket } = request;
  const streams = {
    queue: { $in: ['plain', 'suspect'] },
    lane: bucket.lane,
    priority: { $in: prioritiesOf(bucket) },
  };
  return first({ ...streams, scheduledAt: { $gt: after }, ...onlyFilter(request) }, 1);
}

/** Returns the pipeline for the pending job that is due first, whatever its name, and even if it has limits. */
export function firstPendingPipeline(bucket: BucketRef): Document[] {
  const queue = { $in: ['plain', 'suspect', 'limited'] };
  return first({ queue, lane: bucket.lane, priority: { $in: prioritiesOf(bucket) } }, 1);
}

export function prioritiesOf({ priority }: Pick<BucketRef, 'priority'>): readonly PriorityRank[] {
  return priority === undefined ? PRIORITY_RANKS : [priority];
}

/** Returns the filter for the jobs that one of the handlers can run. With `$or`, the server would read each job that it skips. */
export function runnableBy(handlers: readonly HandlerFilter[]): Document {
  const versions = new Map<string, number>();
  for (const { name, version } of handlers) versions.set(name, Math.max(version, versions.get(name) ?? 0));
  const [highest = 0, ...lower] = [...new Set(versions.values())].sort((one, other) => other - one);
  const names = [...versions.keys()];
  const tooNew = lower.map((version) => ({
    name: { $in: names.filter((name) => versions.get(name) === version) },
    version: { $gt: version },
  }));
  return { name: { $in: names }, version: { $lte: highest }, ...(tooNew.length > 0 && { $nor: tooNew }) };
}

/** Returns the filter for the request's `only`, which names jobs and their parents. */
export function onlyFilter({ only }: Pick<HeadsRequest, 'only'>): Document {
  return only ? { $and: [{ $or: [{ _id: { $in: only } }, { parentId: { $in: only } }] }] } : {};
}

function first(filter: Document, count: number): Document[] {
  return [{ $match: filter }, { $sort: IN_DUE_ORDER }, { $limit: count }, { $project: ENTRY }];
}
