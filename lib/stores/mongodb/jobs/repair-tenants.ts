/**
 * A node of 0.2.0 writes a job's metadata without the fields `tenant` and `bareKey`, for example when it fires a schedule.
 * Claims and the activation of the feature `tenant` call this file to add those fields.
 */
import { tenantInText } from '../../../jobs/job-extras.js';
import { bareKey } from '../../../jobs/job-rules.js';
import { duplicatesOf } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { idPrefixAt } from './job-filter.js';

const SCAN_GAP_MS = 10_000;
/** An id can be older than its job's commit, so scans overlap by this time. One read also covers this time. */
const OVERLAP_MS = 60_000;

export async function repairTenants(database: Database, jobs: readonly JobDocument[]): Promise<void> {
  const repairs = jobs.flatMap(({ _id, metadata, businessKey }) => {
    const tenant = tenantInText(metadata);
    // Each field has its own write, because a unique index can refuse `bareKey`.
    return Object.entries({ tenant, bareKey: tenant && bareKey(businessKey) }).map(([field, value]) => {
      const update = { [value ? '$set' : '$unset']: { [field]: value ?? true } };
      return { updateOne: { filter: { _id, metadata: metadata ?? { $exists: false } }, update } };
    });
  });
  const options = { maxTimeMS: LOCK_WAIT_MS + 2 * repairs.length, ordered: false };
  if (repairs.length > 0) await duplicatesOf(database.jobs.bulkWrite(repairs, options));
}

/** Repairs the jobs that were created since the previous scan of any process. `isLast` means that no old node is left. */
export async function repairNewJobs(database: Database, isLast: boolean): Promise<void> {
  const features = database.collection<{ _id: string; scannedMs?: number }>('feature');
  const nowMs = database.now.getTime();
  const scannedMs = (await features.findOne({ _id: 'tenant' }))?.scannedMs;
  if (!isLast && nowMs - (scannedMs ?? 0) < SCAN_GAP_MS) return;
  for (let fromMs = (scannedMs ?? nowMs) - OVERLAP_MS; fromMs < nowMs + OVERLAP_MS; fromMs += OVERLAP_MS) {
    const _id = { $gte: idPrefixAt(fromMs), $lt: idPrefixAt(fromMs + OVERLAP_MS) };
    const filter = { _id, tenant: { $exists: false }, metadata: /"tenant"/ };
    const jobs = await database.jobs.find(filter, { projection: { metadata: 1, businessKey: 1 } }).toArray();
    const owned = jobs.filter(({ metadata }) => tenantInText(metadata));
    await repairTenants(database, owned);
    await features.updateOne({ _id: 'tenant' }, { $max: { scannedMs: Math.min(fromMs, nowMs) } });
  }
}
