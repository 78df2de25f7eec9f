/** Refuses a job that would not fit into a document later, when the job also has a result and errors. */
import { showValue } from '../../../errors/wording.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { StoreError } from '../../../store/faults/store-fault.js';

/** A document may have 16.7 MB. The open waits take up to 6 MB, the result 1 MB, and the errors 0.4 MB by default. */
const MAX_INPUT_BYTES = 9_000_000;

export function requireFittingJobs(jobs: readonly Pick<NewJob, 'name' | 'payload' | 'metadata'>[]): void {
  for (const { name, payload, metadata = '' } of jobs) {
    // A character has at most three bytes, so most jobs need no exact count.
    if (3 * (payload.length + metadata.length) <= MAX_INPUT_BYTES) continue;
    const bytes = Buffer.byteLength(payload) + Buffer.byteLength(metadata);
    if (bytes <= MAX_INPUT_BYTES) continue;
    const message =
      `Job ${showValue(name)}: The payload and the metadata have ${bytes} bytes, but the limit on MongoDB is ` +
      `${MAX_INPUT_BYTES} bytes. Store the data elsewhere and pass its id.`;
    throw new StoreError('bad_row', message, undefined);
  }
}
