/** Reads schedules and their occurrences for `MongoSchedules`, without a command for each schedule. */
import type { ClientSession, Filter, FindOptions } from 'mongodb';
import { MAX_LIVE_COUNTED } from '../../../jobs/job-status.js';
import { isDormant } from '../../../store/rules/dormancy.js';
import { isServed } from '../../../store/rules/firings.js';
import { statusAt } from '../../../store/rules/job-state.js';
import type {
  ListSchedules,
  OccurrenceRow,
  OccurrencesRequest,
  ScheduleKey,
  ScheduleRow,
  StoredSchedule,
} from '../../../store/schedules/schedule-store.js';
import { defined } from '../../../support/collections/defined.js';
import { pick } from '../../../support/collections/pick.js';
import { ONE_BATCH } from '../commands.js';
import type { Database } from '../database.js';
import { readDisabled } from '../insert/disabled.js';
import { readHeads } from '../jobs/change-jobs.js';
import { readDeclaringNodes } from './dormancy.js';
import { dormantSince, withRealTimes } from './dormant-document.js';
import {
  faultOf,
  historyOf,
  occurrencesOf,
  type ScheduleDocument,
  schedulesOf,
  specOf,
} from './schedule-documents.js';

export function listFilterOf({
  after = '',
  tag,
  origin,
  search,
  removed,
  tenant,
}: ListSchedules): Filter<ScheduleDocument> {
  // Escaping leaves no operator in the pattern, and no NUL, which MongoDB does not allow in one.
  const escape = (text: string) =>
    text.replace(
      /[\0-\x2f\x3a-\x40\x5b-\x60\x7b-\x7f]/g,
      (character) => `\\x{${character.charCodeAt(0).toString(16)}}`,
    );
  const $regex = search && escape(search);
  return {
    _id: { $gt: after },
    'template.tags': tag,
    'template.extras': tenant && { $regex: `^(?!\\{"tenant":(?!${escape(JSON.stringify(tenant))}))` },
    origin,
    removedAt: removed ? undefined : { $exists: false },
    $or: $regex
      ? ['_id', 'name', 'template.name'].map((field) => ({ [field]: { $regex, $options: 'i' } }))
      : undefined,
  };
}

export async function readRows(
  database: Database,
  filter: Filter<ScheduleDocument>,
  options: FindOptions & { readonly session: ClientSession | undefined },
): Promise<ScheduleRow[]> {
  const schedules = await schedulesOf(database)
    .find(filter, { ...options, batchSize: 10_000 })
    .toArray();
  return rowsOf(database, schedules, options.session);
}

export async function findStored(
  database: Database,
  key: ScheduleKey,
  session: ClientSession | undefined,
): Promise<StoredSchedule | undefined> {
  const schedule = await schedulesOf(database).findOne('id' in key ? { _id: key.id } : key, { session });
  return schedule ? storedOf(schedule) : undefined;
}

function storedOf(document: ScheduleDocument): StoredSchedule {
  const schedule = withRealTimes(document);
  return {
    ...specOf(schedule),
    ...pick(schedule, ['revision', 'anchor', 'nextAt', 'lastAt', 'paused']),
    ...pick(schedule, ['removedAt', 'createdAt', 'updatedAt']),
    fault: schedule.fault ?? faultOf(schedule),
    ...defined({ dormantSince: dormantSince(schedule) }),
  };
}

/** Reads the jobs and the nodes that the rows of these schedules describe. */
export async function rowsOf(
  database: Database,
  schedules: readonly ScheduleDocument[],
  session?: ClientSession,
): Promise<ScheduleRow[]> {
  if (schedules.length === 0) return [];
  const stored = schedules.map(storedOf);
  const [liveJobs, nodes, nodesThatDisable] = await Promise.all([
    countLiveJobs(
      database,
      stored.map(({ id }) => id),
      session,
    ),
    readDeclaringNodes(database),
    readDisabled(
      database,
      stored.map(({ template }) => template),
    ),
  ]);
  return stored.map((schedule, index) =>
    Object.assign(schedule, {
      waiting: schedules[index]?.waiting ?? 0,
      liveJobs: liveJobs.get(schedule.id) ?? 0,
      served: isServed(schedule, nodes),
      dormant: isDormant(schedule, nodes, database.now),
      switchedOff: nodesThatDisable(schedule.template).length > 0,
    }),
  );
}

/**
 * Reads a bounded part of the index with each command, and continues after the last schedule that it has reached. A schedule
 * rarely has several live jobs, so reading their keys costs less than setting up a pipeline that counts them.
 */
async function countLiveJobs(
  database: Database,
  ids: readonly string[],
  session: ClientSession | undefined,
): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  for (let left = ids; left.length > 0;) {
    const limit = left.length + MAX_LIVE_COUNTED;
    const projection = { _id: 0, liveScheduleId: 1 };
    const options = { ...ONE_BATCH, projection, sort: { liveScheduleId: 1 }, limit, session } as const;
    const keys = await database.jobs.find({ liveScheduleId: { $in: left } }, options).toArray();
    const groups = [...Map.groupBy(keys, ({ liveScheduleId = '' }) => liveScheduleId)];
    const isCut = keys.length === limit;
    if (isCut && (groups.at(-1)?.[1].length ?? 0) < MAX_LIVE_COUNTED) groups.pop();
    for (const [id, { length }] of groups) counts.set(id, Math.min(length, MAX_LIVE_COUNTED));
    left = isCut ? left.filter((id) => !counts.has(id)) : [];
  }
  return counts;
}

export async function readOccurrences(
  database: Database,
  { scheduleId, limit, before, since }: OccurrencesRequest,
): Promise<OccurrenceRow[]> {
  const schedule = await schedulesOf(database).findOne({ _id: scheduleId }, { projection: { history: 1 } });
  if (!schedule) return [];
  const found = await occurrencesOf(database)
    .find(historyOf(schedule, since, before), {
      projection: { run: 0 },
      sort: { _id: -1 },
      limit,
      batchSize: limit,
    })
    .toArray();
  const jobs = await readHeads(
    database,
    found.flatMap(({ jobId }) => jobId ?? []),
  );
  const statuses = new Map(jobs.map((job) => [job._id, statusAt(job, database.now)]));
  return found.map(({ _id, jobId, ...occurrence }) => ({
    ...occurrence,
    scheduledFor: _id.at,
    jobId,
    jobStatus: statuses.get(jobId ?? ''),
  }));
}
