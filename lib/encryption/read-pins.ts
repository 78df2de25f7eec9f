/**
 * Decrypts the pins that a worker has added to a job (jobs/values/pins.ts), for the jobs that a node claims. The pins have
 * an envelope of their own, because the envelope of the metadata was written at the enqueue.
 */
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import type { StoredFailure } from '../jobs/definition/job-failure.js';
import { extrasOf, withPins } from '../jobs/values/job-extras.js';
import type { ClaimedJob } from '../store/queue/exchange.js';
import { readClaimedJob, withFault } from './records.js';
import type { ValueReader } from './values.js';

/** Works like `readClaimedJob`, and also reads the pins. */
export function readPinnedJob(reader: ValueReader, stored: ClaimedJob): ClaimedJob {
  const job = readClaimedJob(reader, stored);
  const storedPins = extrasOf(stored.metadata)?.pins;
  if (storedPins === undefined) return job;
  const pins = reader.text('metadata', storedPins);
  const pinned = (metadata: unknown): unknown => JSON.parse(withPins(JSON.stringify(metadata), pins));
  if (!job.name.endsWith(FAILURE_SUFFIX))
    return withFault(reader, { ...job, metadata: pinned(job.metadata) });
  // The job of a failure handler has inherited the pins, which belong to the failed job inside its payload.
  const failure = job.payload as StoredFailure;
  const payload = { ...failure, job: { ...failure.job, metadata: pinned(failure.job.metadata) } };
  return withFault(reader, { ...job, payload });
}
