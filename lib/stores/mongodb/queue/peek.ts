/**
 * Reads what claims would find for many buckets, with one command for each 200. The worker polls its idle buckets with this, through
 * `MongoQueue`. The command reads only the first entry of each index range, so its cost does not grow with the jobs.
 */
import type { BucketRef, BucketStatus } from '../../../store/nodes/membership.js';
import type { PeekAnswer } from '../../../store/queue/exchange.js';
import { ONE_BATCH, PIPELINES_PER_COMMAND, unionStages } from '../commands.js';
import type { Database } from '../database.js';
import { firstPendingPipeline } from './heads.js';
import { ownershipOf } from './ownership.js';

/** The fields of a bucket, of a paused lane, or of the first job of the bucket with the id `_id`. */
interface Row {
  readonly _id: string;
  readonly epoch?: number;
  readonly status?: BucketStatus;
  readonly pausedAt?: Date;
  readonly scheduledAt?: Date;
}

export async function peek(database: Database, buckets: readonly BucketRef[]): Promise<PeekAnswer[]> {
  const answers: PeekAnswer[] = [];
  for (let start = 0; start < buckets.length; start += PIPELINES_PER_COMMAND)
    answers.push(
      ...(await peekWithOneCommand(database, buckets.slice(start, start + PIPELINES_PER_COMMAND))),
    );
  return answers;
}

async function peekWithOneCommand(database: Database, buckets: readonly BucketRef[]): Promise<PeekAnswer[]> {
  const own = [
    { $match: { _id: { $in: buckets.map(({ id }) => id) } } },
    { $project: { epoch: 1, status: 1 } },
  ];
  const pausedLanes = [
    { $match: { _id: { $in: buckets.map(({ lane }) => lane) }, pausedAt: { $exists: true } } },
    { $project: { pausedAt: 1 } },
  ];
  const parts = [
    { coll: database.nameOf('lane'), pipeline: pausedLanes },
    ...buckets.map((bucket) => ({
      coll: database.nameOf('job'),
      pipeline: [...firstPendingPipeline(bucket), { $set: { _id: bucket.id } }],
    })),
  ];
  const rows = await database.buckets.aggregate<Row>([...own, ...unionStages(parts)], ONE_BATCH).toArray();
  const having = (field: keyof Row) => new Map(rows.flatMap((row) => (field in row ? [[row._id, row]] : [])));
  const [stored, paused, firstJobs] = [having('status'), having('pausedAt'), having('scheduledAt')];
  const nowMs = database.now.getTime();
  return buckets.map(({ id, epoch, lane }) => {
    const bucket = stored.get(id);
    const firstDueAt = firstJobs.get(id)?.scheduledAt;
    return {
      ...ownershipOf(bucket?.epoch === epoch ? bucket.status : undefined, paused.has(lane)),
      firstDueInMs: firstDueAt && firstDueAt.getTime() - nowMs,
    };
  });
}
