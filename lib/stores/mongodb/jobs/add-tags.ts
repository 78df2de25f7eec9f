/** Adds tags to stored jobs, for `MongoJobRecords.addTags`. */
import { withInheritedTags } from '../../../jobs/job-extras.js';
import { combineTags } from '../../../jobs/job-tags.js';
import type { AddedTags } from '../../../store/jobs/job-records.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { LOCK_WAIT_MS } from './change-jobs.js';
import { newRevision } from './job-document.js';

export async function addTags(database: Database, added: readonly AddedTags[]): Promise<void> {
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
  const options = { ordered: false, maxTimeMS: 4 * LOCK_WAIT_MS + operations.length };
  if (operations.length > 0) await database.jobs.bulkWrite(operations, options);
}
