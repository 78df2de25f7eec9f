/**
 * Inserts the jobs of one enqueue call, all or none. `MongoJobRecords`, the schedules and the steps call this file. One
 * plain job is one command. Anything else runs in a transaction, which reads the keys before it writes, because a
 * duplicate key would abort the transaction. A concurrent write of the same key then causes a write conflict.
 */
import type { ClientSession } from 'mongodb';
import { allOrNothing, type Inserted, type NewJob } from '../../../store/new-job.js';
import { checkKeys, refuseDisabled } from '../../../store/rules/keys.js';
import { RECEIPT_PREFIX } from '../../../store/spooled-job.js';
import { StoreError } from '../../../store/store-fault.js';
import { at } from '../../../support/input/shapes.js';
import type { Database } from '../database.js';
import { CODE, codeOf } from '../faults.js';
import { fenceOf } from '../jobs/job-document.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { isOrdered } from '../limits/job-fields.js';
import { reserveBatchPositions } from '../steps/batches.js';
import { readDisabled } from './disabled.js';
import { requireFittingJobs } from './job-size.js';
import { readKeys, type StoredKeys } from './stored-keys.js';
import { documentOf, writeJobs } from './write-jobs.js';

const MAX_SHORT_JOBS = 100;
const MAX_SHORT_LENGTH = 1_000_000;

/** Without `session`, the insert commits by itself. A rejected job leaves the transaction of `session` usable. */
export async function insertJobs(
  database: Database,
  jobs: readonly NewJob[],
  session?: ClientSession,
): Promise<readonly Inserted[]> {
  const [first] = jobs;
  if (!first) return [];
  requireFittingJobs(jobs);
  // Ordered jobs are sorted by time. A fresh reading is later than the time of every enqueue that another process has finished.
  if (jobs.some(isOrdered)) await database.readClock();
  const { parent } = first;
  // The snapshot of the caller's transaction may be old, so the parents are read outside it.
  if (session)
    return (await areParentsHeld(database, jobs))
      ? await insertWithin(database, session, jobs)
      : fenced(jobs);
  if (jobs.length === 1 && (await insertAlone(database, first)))
    return [{ outcome: 'created', id: first.id }];
  const insert = async (own: ClientSession): Promise<readonly Inserted[]> =>
    (await areParentsHeld(database, jobs, own)) ? await insertWithin(database, own, jobs) : fenced(jobs);
  return await database.transaction(insert, undefined, parent, isLarge(jobs) ? 'long' : 'short');
}

/** A healthy process may need seconds to prepare and send the commands of a large insert. */
function isLarge(jobs: readonly NewJob[]): boolean {
  const length = jobs.reduce((sum, { payload }) => sum + payload.length, 0);
  return jobs.length > MAX_SHORT_JOBS || length > MAX_SHORT_LENGTH;
}

/** Inserts a job with one command. Returns false if nothing was written, and the job needs a transaction. */
async function insertAlone(database: Database, job: NewJob): Promise<boolean> {
  if (job.parent || job.batch || job.idempotencyKey || job.debounce || job.mayBeSpooled) return false;
  if ((await readDisabled(database, [job]))(job).length > 0) return false;
  const hasKey = job.businessKey !== undefined;
  try {
    await database.jobs.insertOne(documentOf(database, job), hasKey ? { maxTimeMS: LOCK_WAIT_MS } : {});
    return true;
  } catch (error) {
    if (hasKey && codeOf(error) === CODE.duplicateKey) return false;
    if (!hasKey || codeOf(error) !== CODE.timeLimit) throw error;
    // The time limit also ends the wait for the secondaries, so the job may have been written.
    await database.awaitMajority();
    if (await database.jobs.findOne({ _id: job.id }, { projection: { _id: 1 } })) return true;
    // An election has undone the insert, or the job has already ended and was deleted.
    if (at(error, 'result', 'n') === 1) throw error;
    return false;
  }
}

/** @param known - The keys, if the caller has read them in the same transaction. */
export async function insertWithin(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
  known?: StoredKeys,
): Promise<readonly Inserted[]> {
  const keys = known ?? (await readKeys(database, session, jobs));
  const results = checkKeys(jobs, keys);
  const refusal = refuseDisabled(jobs, results, await readDisabled(database, jobs));
  if (refusal) return refusal;
  if (results.some(({ outcome }) => outcome === 'held')) return allOrNothing(results);
  const restored = jobs.find(({ id, mayBeSpooled }) => mayBeSpooled && keys.ownerOf(RECEIPT_PREFIX + id));
  if (restored)
    throw new StoreError('bad_row', `The job ${restored.id} was already restored from the spool.`, undefined);

  if (!(await reserveBatchPositions(database, jobs, session))) return fenced(jobs);
  return await writeJobs(database, session, jobs, results, keys);
}

function fenced(jobs: readonly NewJob[]): Inserted[] {
  return jobs.map(() => ({ outcome: 'fenced' }));
}

/**
 * The parents are only read, because a write would make a parent's transactional handler fail. If the node freezes
 * before its commit, the rescue of the parent aborts the transaction. A transaction of the app is not aborted, so it can
 * commit a child after the parent has lost its claim.
 */
async function areParentsHeld(
  database: Database,
  jobs: readonly NewJob[],
  session?: ClientSession,
): Promise<boolean> {
  const parents = new Map(
    jobs.flatMap(({ parent }) => (parent ? [[`${parent.id} ${parent.claimSeq}`, parent]] : [])),
  );
  for (const parent of parents.values())
    if (!(await database.jobs.findOne(fenceOf(parent), { projection: { _id: 1 }, session }))) return false;
  return true;
}
