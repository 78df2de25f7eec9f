/**
 * Inserts jobs as already claimed, for `MongoQueue`. As for any claim, the bucket is read before and after the write. If
 * the bucket was lost in between, the jobs stay as pending jobs, and the caller learns that the result is unknown.
 */
import type { ClaimedJob } from '../../../store/queue/exchange.js';
import type { BucketRef } from '../../../store/nodes/membership.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import type { Database } from '../database.js';
import { insertJobs } from '../insert/insert-jobs.js';
import type { ClaimedNewJob } from '../insert/write-jobs.js';
import { toClaimedJob } from '../jobs/job-document.js';
import type { ClaimAttempt } from './claims.js';
import { readWithBucket } from './ownership.js';

/** A claim reads its jobs back. That would make the enqueue of a larger job wait noticeably longer. */
const MAX_PAYLOAD_LENGTH = 64_000;

export async function insertClaimed(
  database: Database,
  bucket: BucketRef,
  jobs: readonly NewJob[],
  attempt: ClaimAttempt,
): Promise<ClaimedJob[]> {
  if (jobs.some(({ payload }) => payload.length > MAX_PAYLOAD_LENGTH)) return [];
  const { mayClaim, now } = await readWithBucket(database, bucket);
  if (!mayClaim) return [];
  const claim = { ...attempt.update(now).$set, claimSeq: 1, executions: 1, queue: undefined };
  const claimedJobs = jobs.map((job): ClaimedNewJob => ({ ...job, claim }));
  const insert = { isRejected: false };
  const { rows } = await attempt.write(
    jobs.map(({ id }) => id),
    async () => {
      const results = await insertJobs(database, claimedJobs);
      insert.isRejected = results.some(({ outcome }) => outcome !== 'created');
    },
  );
  if (insert.isRejected) return [];
  const won = new Map(rows.map((job) => [job._id, toClaimedJob(job, database.now)]));
  if (won.size === jobs.length) return jobs.flatMap(({ id }) => won.get(id) ?? []);
  const message =
    'This node lost its bucket while it inserted the jobs. If they were saved, they will run on any node.';
  throw new StoreError('unknown', message, undefined);
}
