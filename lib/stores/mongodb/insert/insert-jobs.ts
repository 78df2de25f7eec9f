/**
 * Inserts the jobs of one enqueue call, all or none. `mongoJobRecords`, the schedules and the steps call this file. One
 * plain job is one command. Anything else runs in a transaction, which reads the keys before it writes, because a
 * duplicate key would abort the transaction. A concurrent write of the same key then causes a write conflict.
 */
import type { ClientSession } from 'mongodb';
import { allOrNothing, type Inserted, type NewJob } from '../../../store/jobs/new-job.js';
import {
  checkKeys,
  idsForStatus,
  refuseDisabled,
  type TakenKeys,
  withStatus,
} from '../../../store/rules/keys.js';
import { RECEIPT_PREFIX } from '../../../store/jobs/spooled-job.js';
import { isLockTimeout, KeyLockedError, StoreError } from '../../../store/faults/store-fault.js';
import { CONFLICT_RETRY_MS, type Database } from '../database.js';
import { CODE, codeOf, lacksResources, toStoreError } from '../faults.js';
import { fenceOf } from '../jobs/job-document.js';
import { isOrdered } from '../limits/job-fields.js';
import { reserveBatchPositions } from '../steps/batches.js';
import { copySteps } from '../steps/copied-steps.js';
import { readDisabled } from './disabled.js';
import { hasTenants } from './job-scopes.js';
import { requireFittingJobs } from './job-size.js';
import { readKeys, readStatuses, type StoredKeys } from './stored-keys.js';
import { documentOf, writeJobs } from './write-jobs.js';

const MAX_SHORT_JOBS = 100;
const MAX_SHORT_LENGTH = 1_000_000;
/** A debounced call waits this long for a transaction that holds its key, and then creates its own job. */
const DEBOUNCE_WAIT_MS = 2_000;
/** Most conflicts are short, such as that with an admission. So the first attempt of a call is repeated for this long. */
const FIRST_ATTEMPT_MS = 10;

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
      ? await insertForApp(database, session, jobs)
      : fenced(jobs);
  if (jobs.length === 1 && (await insertAlone(database, first)))
    return [{ outcome: 'created', id: first.id }];
  const kind = isLarge(jobs) || first.fork ? 'long' : 'short';
  const insert = async (own: ClientSession, isBusy = false): Promise<readonly Inserted[]> => {
    if (!(await areParentsHeld(database, jobs, own))) return fenced(jobs);
    const keys = await readKeys(database, own, jobs);
    return await insertWithin(database, own, jobs, { ...keys, isBusy: () => isBusy });
  };
  const { debounce, keyWaitedMs } = first;
  const briefMs = keyWaitedMs === 0 ? FIRST_ATTEMPT_MS : 0;
  const transact = async (isBusy: boolean, retryMs?: number): Promise<readonly Inserted[]> => {
    const { election } = database;
    let results: readonly Inserted[] | undefined;
    const work = async (own: ClientSession): Promise<readonly Inserted[]> => {
      results = undefined;
      return (results = await insert(own, isBusy));
    };
    try {
      return await database.transaction(work, keyWaitedMs === undefined ? retryMs : briefMs, parent, kind);
    } catch (error) {
      // The driver waits only 10 s for the secondaries. The primary has committed, so wait on, as a plain insert does.
      if (
        results &&
        codeOf(error) === CODE.writeConcernFailed &&
        (await database.confirmWritesSince(election))
      )
        return results;
      if (results || !lacksResources(error)) throw error;
      // No commit was sent, so the spool can also take a job that it must refuse while an insert is in doubt.
      const { message, sourceCode, reason } = toStoreError(error) as StoreError;
      throw new StoreError('unavailable', message, sourceCode, { cause: error, reason });
    }
  };
  try {
    return await transact(false, debounce && DEBOUNCE_WAIT_MS).catch((error: unknown) => {
      if (!debounce || !isLockTimeout(error) || (keyWaitedMs ?? Infinity) < DEBOUNCE_WAIT_MS) throw error;
      return transact(true);
    });
  } catch (error) {
    if (keyWaitedMs === undefined || !isLockTimeout(error)) throw error;
    throw new KeyLockedError(CONFLICT_RETRY_MS, error);
  }
}

/** The app's transaction may stay open for long, so the workers learn which running jobs it holds. */
async function insertForApp(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
): Promise<readonly Inserted[]> {
  const keys = await readKeys(database, session, jobs, true);
  const results = await insertWithin(database, session, jobs, keys);
  const held = results.flatMap(
    (result) => ('waitsFor' in result && keys.heads.get(result.waitsFor ?? '')) || [],
  );
  if (held.length > 0) await database.held.list(held);
  return results;
}

/** A healthy process may need seconds to prepare and send the commands of a large insert. */
function isLarge(jobs: readonly NewJob[]): boolean {
  const length = jobs.reduce((sum, { payload }) => sum + payload.length, 0);
  return jobs.length > MAX_SHORT_JOBS || length > MAX_SHORT_LENGTH;
}

/**
 * Inserts a job with one command. Returns false if nothing was written, and the job needs a transaction. A business key
 * always needs one. A single command would wait for an open transaction that holds the key, even beyond its `maxTimeMS`,
 * and a few such commands stall all writes of the server.
 */
async function insertAlone(database: Database, job: NewJob): Promise<boolean> {
  if (job.parent || job.batch || job.idempotencyKey || job.debounce || job.mayBeSpooled || job.fork)
    return false;
  if (job.followsTenant && (await hasTenants(database, [job]))) return false;
  if (job.businessKey !== undefined || (await readDisabled(database, [job]))(job).length > 0) return false;
  await database.jobs.insertOne(documentOf(database, job));
  return true;
}

/** @param keys - The keys, which the caller has read in the same transaction. */
export async function insertWithin(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
  keys: StoredKeys,
): Promise<readonly Inserted[]> {
  const lastDebounced: StoredKeys['lastDebounced'] = (key) =>
    keys.isBusy?.(key) ? undefined : keys.lastDebounced?.(key);
  const taken: TakenKeys = new Map();
  const results = checkKeys(jobs, { ...keys, lastDebounced }, taken);
  const refusal = refuseDisabled(jobs, results, await readDisabled(database, jobs));
  if (refusal) return refusal;
  if (results.some(({ outcome }) => outcome === 'held')) return allOrNothing(results);
  const restored = jobs.find(({ id, mayBeSpooled }) => mayBeSpooled && keys.ownerOf(RECEIPT_PREFIX + id));
  if (restored)
    throw new StoreError('bad_row', `The job ${restored.id} was already restored from the spool.`, undefined);

  if (!(await reserveBatchPositions(database, jobs, session))) return fenced(jobs);
  for (const { id, fork } of jobs) if (fork) await copySteps(database, session, id, fork);
  const written = await writeJobs(database, session, jobs, results, { ...keys, taken });
  const statuses = await readStatuses(database, session, idsForStatus(jobs, written));
  return written.map((result, index) => withStatus(jobs[index], result, statuses));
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
