/** Sets fields of the extras of claimed jobs, such as the pins of `JobRecords.pinPayloads`. */
import { type JobExtras, withMoreExtras } from '../../../jobs/values/job-extras.js';
import type { ClaimRef } from '../../../store/queue/claim-ref.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { fenceOf, newRevision } from './job-document.js';

/** Returns the claims whose jobs now have these fields. */
export async function addExtras<Claim extends ClaimRef>(
  database: Database,
  claims: readonly Claim[],
  extrasFor: (claim: Claim) => JobExtras,
): Promise<readonly Claim[]> {
  if (claims.length === 0) return claims;
  const read = async () => {
    const ids = claims.map(({ id }) => id);
    const jobs = await findByIds(database.jobs, ids, { projection: { metadata: 1, claimSeq: 1, status: 1 } });
    return new Map(jobs.map((job) => [job._id, job]));
  };
  const before = await read();
  const changes = claims.map((claim) => {
    const old = before.get(claim.id)?.metadata;
    return { claim, old, metadata: withMoreExtras(old, extrasFor(claim)) };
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
