/** Reads which expired data is still needed, for retention and for `diagnose`. */
import { type ExpiryTimes, type KeptFacts, MAX_COUNTED } from '../../../store/operations/reason-store.js';
import { canStillRun, needOf } from '../../../store/rules/needed.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { hasOwedUndo } from '../reasons/owed-undos.js';
import { batchesOf, signalsOf } from '../steps/step-documents.js';
import { LOGGED_JOB } from '../steps/step-log.js';
import { type EndedKey, endedWithin, nextEnded } from './expired-jobs.js';

/** The search for the oldest job reads this many jobs, because ids are only roughly in the order of enqueues. */
const FIRST_JOBS = 100;

export async function neededAmong(database: Database, keys: readonly EndedKey[]): Promise<KeptFacts['jobs']> {
  const $or = [{ status: 'failed' }, { parentId: { $exists: true } }, { batch: { $exists: true } }];
  const pipeline = [
    { $match: { _id: { $in: keys.map(({ _id }) => _id) }, $or } },
    { $project: { ...LOGGED_JOB, name: 1, status: 1, parentId: 1, batch: 1, keyQueue: 1 } },
    { $project: { 'stepLog.put.value': 0, 'stepLog.amend.value': 0 } },
  ];
  const jobs = await database.jobs.aggregate<JobDocument>(pipeline, { hint: '_id_' }).toArray();
  const parentIds = jobs.flatMap(({ parentId }) => parentId ?? []);
  const parents = await findByIds(database.jobs, parentIds, { projection: { status: 1, versionMark: 1 } });
  const batchIds = jobs.flatMap(({ batch }) => batch?.id ?? []);
  const batches = await findByIds(batchesOf(database), batchIds, { projection: { isOpen: 1 } });
  const needed = [];
  for (const job of jobs) {
    const need = needOf({
      name: job.name,
      owesUndo: job.status === 'failed' && (await hasOwedUndo(database, job)),
      blocksKey: job.keyQueue !== undefined,
      isInOpenBatch: batches.some(({ _id, isOpen }) => isOpen && _id === job.batch?.id),
      parent: parents.find(({ _id }) => _id === job.parentId),
    });
    if (need) needed.push({ id: job._id, need });
  }
  return needed;
}

/**
 * Returns the oldest job that can still receive signals. No index lists the live jobs by age, so only the first ids are
 * read. If all of those jobs are finished, the last one stands in, because every other job is younger.
 */
export async function findOldestJob(database: Database): Promise<JobDocument | undefined> {
  const options = { projection: { status: 1, createdAt: 1 }, sort: { _id: 1 }, limit: FIRST_JOBS } as const;
  const jobs = await database.jobs.find({}, options).toArray();
  const [oldest] = jobs
    .filter(canStillRun)
    .sort((one, other) => Number(one.createdAt) - Number(other.createdAt));
  return oldest ?? jobs[FIRST_JOBS - 1];
}

export async function readKept(database: Database, before: ExpiryTimes): Promise<KeptFacts> {
  const keys = [];
  for (const source of ['deadLetter', 'history'] as const) {
    const range = endedWithin(source, { fromMs: 0, untilMs: before[source].getTime() });
    keys.push(...(await nextEnded(database, range, MAX_COUNTED, undefined)));
  }
  const oldest = await findOldestJob(database);
  return {
    jobs: await neededAmong(database, keys),
    signals: await signalsOf(database).countDocuments(
      { at: { $lt: before.signals } },
      { limit: MAX_COUNTED },
    ),
    oldestJob: oldest && canStillRun(oldest) ? { id: oldest._id, createdAt: oldest.createdAt } : undefined,
  };
}
