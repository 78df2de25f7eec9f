/**
 * Finds failed jobs whose compensations have not run, for `explain` and `diagnose`. No index lists these jobs, so the
 * search covers only the latest failures, and leaves the results of steps on the server.
 */
import { MAX_CHECKED_FAILURES, MAX_CHECKED_WORKFLOWS } from '../../../store/operations/reason-store.js';
import { owesUndo } from '../../../store/rules/workflows.js';
import { NOTES, type StepRecord } from '../../../store/steps/step-store.js';
import type { Database } from '../database.js';
import { LOGGED_JOB, type LoggedJob, readRecords } from '../steps/step-log.js';

/** The search ends after about this many records from the collection `step`. */
const MAX_MOVED_RECORDS = 50_000;

export async function findOwedUndos(database: Database): Promise<{ id: string; name: string }[]> {
  // Only the last entry counts, because a redrive adds an entry that deletes the note.
  const undone = { $last: { $filter: { input: '$stepLog', cond: { $eq: ['$$this.name', NOTES.undone] } } } };
  const pipeline = [
    { $match: { status: 'failed', endedAt: { $gt: new Date(0) } } },
    { $sort: { endedAt: -1 } },
    { $limit: MAX_CHECKED_FAILURES },
    { $match: { versionMark: { $gt: 0 } } },
    { $project: { ...LOGGED_JOB, name: 1, undone } },
    { $match: { 'undone.put': { $exists: false } } },
    { $limit: MAX_CHECKED_WORKFLOWS },
    { $project: { 'stepLog.put.value': 0, 'stepLog.amend.value': 0 } },
  ];
  const jobs = await database.jobs
    .aggregate<LoggedJob & { name: string }>(pipeline, { hint: 'endedAt' })
    .toArray();
  const found = [];
  let movedRecords = 0;
  for (const job of jobs) {
    if (await hasOwedUndo(database, job)) found.push({ id: job._id, name: job.name });
    movedRecords += job.movedEntries ?? 0;
    if (movedRecords > MAX_MOVED_RECORDS) break;
  }
  return found;
}

export async function hasOwedUndo(database: Database, job: LoggedJob): Promise<boolean> {
  return owesUndo(await readWithoutResults(database, job));
}

export function readWithoutResults(database: Database, job: LoggedJob): Promise<StepRecord[]> {
  return readRecords(database, job, { projection: { 'record.value': 0, 'record.error': 0 } });
}
