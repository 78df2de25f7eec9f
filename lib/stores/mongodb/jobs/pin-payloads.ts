/** Stores the pins of claimed jobs, for `mongoJobRecords.pinPayloads`. */
import { withPins } from '../../../jobs/values/job-extras.js';
import type { ClaimPins } from '../../../store/jobs/job-records.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { fenceOf, newRevision } from './job-document.js';

export async function pinPayloads(
  database: Database,
  claims: readonly ClaimPins[],
): Promise<readonly ClaimPins[]> {
  const read = async () => {
    const ids = claims.map(({ id }) => id);
    const jobs = await findByIds(database.jobs, ids, { projection: { metadata: 1, claimSeq: 1, status: 1 } });
    return new Map(jobs.map((job) => [job._id, job]));
  };
  const before = await read();
  const changes = claims.map((claim) => {
    const old = before.get(claim.id)?.metadata;
    return { claim, old, metadata: withPins(old, claim.pins) };
  });
  const operations = changes.map(({ claim, old, metadata }) => ({
    updateOne: {
      // An action may add tags to the metadata meanwhile.
      filter: { ...fenceOf(claim), metadata: old ?? { $exists: false } },
      update: { $set: { metadata, revision: newRevision() } },
    },
  }));
  const maxTimeMS = 4 * LOCK_WAIT_MS + operations.length;
  const { matchedCount } = await database.jobs.bulkWrite(operations, { ordered: false, maxTimeMS });
  if (matchedCount === claims.length) return claims;
  const after = await read();
  return changes.flatMap(({ claim, metadata }) => {
    const job = after.get(claim.id);
    const isHeld = job?.status === 'running' && String(job.claimSeq) === claim.claimSeq;
    return isHeld && job.metadata === metadata ? claim : [];
  });
}
