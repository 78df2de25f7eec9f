/**
 * Builds the queries that say when schedules need attention. Each heartbeat and `MongoSchedules` run them. They read the
 * first schedule of an index, and the schedules that have waiting occurrences.
 */
import type { Document } from 'mongodb';
import { ageMs } from '../../../store/rules/nodes.js';
import type { Database } from '../database.js';
import { FIRST_DATE } from './schedule-documents.js';

/** The schedules with waiting occurrences are looked up in about twice this many lists, so that no list gets too large. */
const LISTS = 8;

/** Returns the stages on `schedule` that give one document `{ _id }` for each schedule whose oldest waiting occurrence can run. */
export function promotableStages(database: Database, limit: number): Document[] {
  const live = [{ $match: { liveScheduleId: { $exists: true } } }, { $group: { _id: '$liveScheduleId' } }];
  return [
    { $match: { waiting: { $gt: 0 }, fault: { $exists: false }, dormantAt: { $exists: false } } },
    // One lookup for a list of schedules costs far less than one for each schedule.
    { $group: { _id: { $mod: [{ $toHashedIndexKey: '$_id' }, LISTS] }, ids: { $push: '$_id' } } },
    {
      $lookup: {
        from: database.nameOf('job'),
        localField: 'ids',
        foreignField: 'liveScheduleId',
        pipeline: live,
        as: 'busy',
      },
    },
    { $project: { _id: { $setDifference: ['$ids', '$busy._id'] } } },
    { $unwind: '$_id' },
    { $limit: limit },
  ];
}

/** A result of `heartbeatStages`. Without `nextAt`, it says that a waiting occurrence can become a job now. */
export interface NextDueRow {
  readonly schedule?: { readonly nextAt?: Date } | undefined;
}

/** Returns the stages on `schedule` that give the `NextDueRow` of the first schedule that is due after a time. */
export function nextDueStages(after = FIRST_DATE): Document[] {
  const toRow = { $project: { 'schedule.nextAt': '$nextAt' } };
  return [{ $match: { nextAt: { $gt: after } } }, { $sort: { nextAt: 1 } }, { $limit: 1 }, toRow];
}

/** Returns the stages on `schedule` whose results `scheduleInMsOf` reads. */
export function heartbeatStages(database: Database): Document[] {
  const pipeline = [...promotableStages(database, 1), { $project: { schedule: { $literal: {} } } }];
  return [...nextDueStages(), { $unionWith: { coll: database.nameOf('schedule'), pipeline } }];
}

export function scheduleInMsOf(rows: readonly NextDueRow[], now: Date): number | undefined {
  const times = rows.flatMap(({ schedule }) => (schedule ? ageMs(now, schedule.nextAt ?? now) : []));
  return times.length > 0 ? Math.min(...times) : undefined;
}
