/**
 * Finds `ctx.lastSucceeded`. An outcome writes only its job, so a schedule lists its runs since the last known success, and
 * each firing looks their jobs up. Code that deletes a succeeded job must call `noteSuccesses` first.
 */
import type { ClientSession } from 'mongodb';
import { recurrenceOf } from '../../../jobs/definition/recurrence.js';
import { parsed } from '../../../store/rules/claims.js';
import type { FiringPlan } from '../../../store/rules/firings.js';
import { findByIds } from '../commands.js';
import type { Database } from '../database.js';
import { historyOf, occurrencesOf, type ScheduleDocument, schedulesOf } from './schedule-documents.js';

/** The limit keeps the document of a schedule small if all its runs fail. */
const MAX_RUNS = 100;

/** Returns the schedules with current values in `lastSucceeded` and `laterRuns`. */
export async function withSuccesses(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
): Promise<ScheduleDocument[]> {
  const listed = [];
  for (const schedule of schedules)
    listed.push({ schedule, runs: await runsOf(database, session, schedule) });
  const ids = listed.flatMap(({ runs }) => runs.map(({ jobId }) => jobId));
  const found = await findByIds(database.jobs, ids, { projection: { status: 1, metadata: 1 }, session });
  const jobs = new Map(found.map((job) => [job._id, job]));
  return listed.map(({ schedule, runs }) => {
    // Among the runs before the upgrade, a run whose job is no longer stored counts as succeeded.
    const ifMissing = schedule.laterRuns ? undefined : 'succeeded';
    const succeeded = runs.filter(({ jobId }) => (jobs.get(jobId)?.status ?? ifMissing) === 'succeeded');
    const unlisted = runs[0]
      ? recurrenceOf(parsed(jobs.get(runs[0].jobId)?.metadata))?.previous
      : schedule.lastAt;
    const times = [schedule.lastSucceeded, ifMissing && unlisted, ...succeeded.map(({ at }) => at)];
    const latestMs = Math.max(...times.map((at) => at?.getTime() ?? 0));
    const laterRuns = runs.filter(({ at }) => at.getTime() > latestMs);
    return { ...schedule, laterRuns, lastSucceeded: latestMs > 0 ? new Date(latestMs) : undefined };
  });
}

/** Returns the fields to store after a firing, for a schedule from `withSuccesses`. */
export function successFields(
  { lastSucceeded, laterRuns = [] }: ScheduleDocument,
  plan: FiringPlan,
): Partial<ScheduleDocument> {
  const added = plan.outcome.jobs.map(({ at, jobId }) => ({ at, jobId }));
  return { lastSucceeded, laterRuns: [...laterRuns, ...added].slice(-MAX_RUNS) };
}

/** A schedule that 0.2.0 has fired does not list that run, so the occurrences fill that gap. */
async function runsOf(database: Database, session: ClientSession, schedule: ScheduleDocument) {
  const { lastAt, laterRuns = [] } = schedule;
  const knownMs = Math.max(Number(schedule.lastSucceeded ?? 0), ...laterRuns.map(({ at }) => Number(at)));
  if (!lastAt || lastAt.getTime() <= knownMs) return laterRuns;
  const filter = { ...historyOf(schedule, new Date(knownMs + 1)), outcome: 'enqueued' } as const;
  const found = await occurrencesOf(database)
    .find(filter, { sort: { _id: -1 }, limit: MAX_RUNS, session })
    .toArray();
  return [...laterRuns, ...found.reverse().map(({ _id, jobId = '' }) => ({ at: _id.at, jobId }))];
}

/** Stores the successes among these jobs in their schedules. `maxTimeMS` limits the wait for a locked schedule. */
export async function noteSuccesses(
  database: Database,
  ids: readonly string[],
  maxTimeMS: number,
): Promise<void> {
  const ofSchedules = { _id: { $in: ids }, status: 'succeeded', scheduleId: { $exists: true } } as const;
  const jobs = await database.jobs.find(ofSchedules, { projection: { metadata: 1 }, hint: '_id_' }).toArray();
  const runs = jobs.flatMap(({ metadata }) => recurrenceOf(parsed(metadata)) ?? []);
  const updates = runs.map(({ scheduleId: _id, scheduledFor: at }) => {
    const filter = { _id, lastAt: { $gte: at }, lastSucceeded: { $not: { $gte: at } } };
    return { updateOne: { filter, update: { $set: { lastSucceeded: at } } } };
  });
  if (updates.length > 0) await schedulesOf(database).bulkWrite(updates, { maxTimeMS });
}
