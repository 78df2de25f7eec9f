/**
 * Reads whether a bucket may claim jobs, together with the server's time and any jobs that the caller asks for. Claims
 * and admissions use this to need only one round trip for each of their reads.
 */
import type { Document } from 'mongodb';
import type { ExchangeAnswer } from '../../../store/queue/exchange.js';
import type { BucketRef, BucketStatus } from '../../../store/nodes/membership.js';
import { realTime } from '../../../support/timing/clock.js';
import type { CollectionName } from '../collections.js';
import { unionStages } from '../commands.js';
import type { Database } from '../database.js';

export type Ownership = Pick<ExchangeAnswer, 'owned' | 'completing' | 'paused'>;

export interface BucketRead<Row> {
  readonly ownership: Ownership;
  readonly mayClaim: boolean;
  readonly now: Date;
  /** The results of all pipelines, in their order. */
  readonly rows: Row[];
}

/** A pipeline on the collection `job`, or on the named collection. */
export type Pipeline = Document[] | { readonly from: CollectionName; readonly stages: Document[] };

interface Header {
  readonly bucketStatus?: BucketStatus;
  readonly serverTime?: Date;
  readonly isLanePaused?: true;
}

export async function readWithBucket<Row extends Document>(
  database: Database,
  bucket: BucketRef,
  pipelines: readonly Pipeline[] = [],
): Promise<BucketRead<Row>> {
  const pausedLane = [
    { $match: { _id: bucket.lane, pausedAt: { $exists: true } } },
    { $project: { isLanePaused: { $literal: true } } },
  ];
  const parts = [{ from: 'lane' as const, stages: pausedLane }, ...pipelines].map((one) => {
    const { from, stages } = Array.isArray(one) ? { from: 'job' as const, stages: one } : one;
    return { coll: database.nameOf(from), pipeline: stages };
  });
  const own = [
    { $match: { _id: bucket.id, epoch: bucket.epoch } },
    { $project: { bucketStatus: '$status', serverTime: '$$NOW' } },
  ];
  const sentAtMs = realTime.monotonicMs();
  const rows = await database.buckets
    .aggregate<Row & Header>([...own, ...unionStages(parts)], { batchSize: 1_000_000 })
    .toArray();
  const header = rows[0]?.serverTime ? rows.shift() : undefined;
  if (header?.serverTime) database.clock.observe(header.serverTime, sentAtMs);
  const isLanePaused = rows[0]?.isLanePaused ? Boolean(rows.shift()) : false;
  const ownership = ownershipOf(header?.bucketStatus, isLanePaused);
  return { ownership, mayClaim: header?.bucketStatus === 'active' && !isLanePaused, now: database.now, rows };
}

/** @param status - Undefined if no bucket has the id and the epoch. */
export function ownershipOf(status: BucketStatus | undefined, isLanePaused: boolean): Ownership {
  const isActive = status === 'active';
  const completing = status === 'completing';
  return { owned: isActive || completing, completing, paused: isActive && isLanePaused };
}
