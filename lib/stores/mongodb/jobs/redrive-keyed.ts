/**
 * Redrives the failed jobs that have a business key, for `steps/workflows.ts`. No unique index covers a key without a tenant
 * together with the tenants' forms of that key. So a redrive takes its key as an insert does, in a transaction with the scope locks.
 */
import type { ClientSession } from 'mongodb';
import { inHalves, isLockTimeout } from '../../../store/faults/store-fault.js';
import { firstTakers } from '../../../store/rules/keys.js';
import type { Database } from '../database.js';
import { CODE, codeOf } from '../faults.js';
import { businessKeysOf, scopeLocksOf } from '../insert/scope-locks.js';
import { readHoldersFor } from '../insert/stored-keys.js';
import { writeKeyRows } from '../insert/write-jobs.js';
import {
  type ChangedJob,
  type ChangeResult,
  LOCK_WAIT_MS,
  readHeads,
  SHORT_LOCK_WAIT_MS,
  updateAllWithin,
} from './change-jobs.js';

/** A job that has changed since it was read counts as `locked`, so that the caller reads that job again. */
export async function redriveKeyed(
  database: Database,
  planned: readonly ChangedJob[],
): Promise<ChangeResult> {
  const result: ChangeResult = { changed: [], locked: [], refused: [] };
  const waitMs = planned.length === 1 ? LOCK_WAIT_MS : SHORT_LOCK_WAIT_MS;
  await inHalves(
    planned,
    async (part) => {
      const work = (session: ClientSession) => redriveWithin(database, session, part);
      const { changed, locked, refused } = await database.transaction(work, part.length === 1 ? waitMs : 0);
      result.changed.push(...changed);
      result.locked.push(...locked);
      result.refused.push(...refused);
    },
    ({ before }, error) => void result[isLockTimeout(error) ? 'locked' : 'refused'].push(before),
    (error) => isLockTimeout(error) || codeOf(error) === CODE.duplicateKey,
  );
  return result;
}

async function redriveWithin(
  database: Database,
  session: ClientSession,
  planned: readonly ChangedJob[],
): Promise<ChangeResult> {
  const jobs = planned.map(({ before }) => before);
  const ids = jobs.map(({ _id }) => _id);
  const revisions = new Map((await readHeads(database, ids, session)).map((job) => [job._id, job.revision]));
  const { locked = [], current = [] } = Object.groupBy(jobs, ({ _id, revision }) =>
    revisions.get(_id) === revision ? 'current' : 'locked',
  );
  const holderOf = await readHoldersFor(database, current, session);
  const takers = new Set(firstTakers(current.filter((job) => !holderOf(job))));
  await writeKeyRows(database, session, await scopeLocksOf(database, businessKeysOf([...takers])));
  const changed = planned.filter(({ before }) => takers.has(before));
  await updateAllWithin(database, session, changed);
  return { changed, locked, refused: current.filter((job) => !takers.has(job)) };
}
