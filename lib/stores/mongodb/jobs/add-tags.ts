/** Adds tags to stored jobs, for `mongoJobRecords.addTags`. */
import { withInheritedTags } from '../../../jobs/values/job-extras.js';
import { combineTags } from '../../../jobs/definition/job-tags.js';
import type { AddedTags, TagsPurpose } from '../../../store/jobs/job-records.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { CODE, codeOf } from '../faults.js';
import { LOCK_WAIT_MS, SHORT_LOCK_WAIT_MS } from './change-jobs.js';
import { newRevision } from './job-document.js';

export async function addTags(
  database: Database,
  added: readonly AddedTags[],
  purpose: TagsPurpose,
): Promise<void> {
  const tagsById = new Map(added.map(({ id, tags }) => [id, tags]));
  const jobs = await findByIds(database.jobs, [...tagsById.keys()], { projection: { tags: 1, metadata: 1 } });
  const operations = jobs.map(({ _id, tags: own = [], metadata }) => {
    const tags = tagsById.get(_id) ?? [];
    const $set = {
      ...(tags.length > 0 && { tags: combineTags(own, tags).tags }),
      metadata: withInheritedTags(metadata, tags),
      revision: newRevision(),
    };
    // The metadata changes only if a debounced call has replaced the job, and that call has brought its own tags.
    return { updateOne: { filter: { _id, metadata: metadata ?? { $exists: false } }, update: { $set } } };
  });
  if (operations.length === 0) return;
  const write = async (waitMs: number): Promise<void> => {
    await database.jobs.bulkWrite(operations, { ordered: false, maxTimeMS: waitMs + operations.length });
  };
  if (purpose !== 'optional') return await write(4 * LOCK_WAIT_MS);
  // MongoDB cannot skip a job that a transaction holds, so an optional write gives up early, unless the server is only busy.
  await write(SHORT_LOCK_WAIT_MS).catch(async (error: unknown) => {
    if (codeOf(error) !== CODE.timeLimit || (await database.held.isAnyHeld([...tagsById.keys()])))
      throw error;
    await write(4 * LOCK_WAIT_MS);
  });
}
