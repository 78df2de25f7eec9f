/**
 * Tells a store whom a key belongs to, if the key's job is from before the option `context.tenant`. Such a job has its tenant
 * only in its encrypted context, so the store rejects the insert instead of guessing. encrypted-store.ts calls this file.
 */
import { ownerOf } from '../jobs/rules/tenants.js';
import { EXTRAS_KEY } from '../jobs/values/job-extras.js';
import type { Inserted, NewJob } from '../store/jobs/new-job.js';
import type { Cipher } from './cipher.js';
import type { ValueReader } from './values.js';

/** Sends the jobs again for as long as a rejection teaches an owner. A rejected insert has written nothing. */
export function sendWithOwners<Job extends NewJob>(
  cipher: Cipher,
  jobs: readonly Job[],
  send: (jobs: readonly Job[]) => Promise<readonly Inserted[]>,
): Promise<readonly Inserted[]> {
  if (!jobs.some(({ tenantField }) => tenantField)) return send(jobs);
  return send(jobs).then(async (results) => {
    const informed = await cipher.read((reader) =>
      jobs.map((job, at) => withOwner(reader, job, results[at])),
    );
    return informed.some((job, at) => job !== jobs[at]) ? sendWithOwners(cipher, informed, send) : results;
  });
}

function withOwner<Job extends NewJob>(reader: ValueReader, job: Job, result: Inserted | undefined): Job {
  const unread = result?.outcome === 'held' && result.unread;
  if (!unread || !unread.encrypted || job.owners?.[unread.id] !== undefined) return job;
  const metadata = reader.metadata({ [EXTRAS_KEY]: { encrypted: unread.encrypted } });
  if (reader.takeFault()) return job;
  return { ...job, owners: { ...job.owners, [unread.id]: ownerOf(metadata, job.tenantField) ?? '' } };
}
