/**
 * Creates, changes and deletes schedules inside a transaction, which is the app's or one of `MongoSchedules`. Each change
 * reads before it writes, because a write that a unique index refuses would abort the transaction. write-alone.ts shares
 * the functions that build the fields.
 */
import { randomBytes } from 'node:crypto';
import type { AnyBulkWriteOperation, ClientSession, Filter } from 'mongodb';
import type { ScheduleDates } from '../../../jobs/definition/recurrence.js';
import { isOutsideDates, occurrenceOf, type Run } from '../../../store/rules/firings.js';
import type {
  DeletedSchedule,
  ScheduleMark,
  ScheduleWrite,
  WriteOutcome,
} from '../../../store/schedules/schedule-store.js';
import type { Database } from '../database.js';
import { changeWithin } from '../jobs/change-jobs.js';
import { ruleOf } from '../jobs/action-rule.js';
import { HEAD } from '../jobs/job-document.js';
import { declaredAmong, holdJobsWithin } from './dormancy.js';
import { changedTimes, dormantSince, storedTimes, withRealTimes } from './dormant-document.js';
import {
  historyOf,
  nextRevision,
  occurrencesOf,
  type ScheduleDocument,
  schedulesOf,
  scheduleUpdate,
  settingsOf,
  toOccurrenceDocument,
  waitingOf,
} from './schedule-documents.js';

/** The maximum number of jobs that one step of a deletion or a removal cancels. */
const CANCEL_CHUNK = 100;
/** The maximum number of occurrences that one step of a deletion deletes. */
const MAX_DELETED_OCCURRENCES = 5_000;

const WITHOUT_PAYLOAD = { 'template.payload': 0, 'template.extras': 0 };

export async function writeSchedules(
  database: Database,
  session: ClientSession,
  writes: readonly ScheduleWrite[],
): Promise<WriteOutcome[]> {
  const stored = await readSchedules(database, session, { _id: { $in: writes.map(({ spec }) => spec.id) } });
  const byId = new Map(stored.map((schedule) => [schedule._id, schedule]));
  const holders = await readKeyHolders(database, session, writes);
  const { now } = database;
  const operations: AnyBulkWriteOperation<ScheduleDocument>[] = [];
  const write = async (one: ScheduleWrite): Promise<WriteOutcome> => {
    const { spec, revision } = one;
    const { id: _id, businessKey } = spec;
    const heldBy = businessKey === undefined ? undefined : holders.get(businessKey);
    if (heldBy !== undefined && heldBy !== _id) return { heldBy };
    const known = byId.get(_id);
    if (known?.revision !== revision) return 'conflict';
    const fields = {
      ...writtenFields(one, known, now),
      ...(known?.waiting &&
        hasDates(spec) &&
        (await skipWaiting(database, session, known, (run) => isOutsideDates(run, spec)))),
    };
    const document = { ...(known ?? freshFields(_id, now)), ...fields };
    operations.push(
      known
        ? { updateOne: { filter: { _id }, update: scheduleUpdate(fields) } }
        : { insertOne: { document } },
    );
    byId.set(_id, document);
    holders.delete(known?.businessKey);
    holders.set(businessKey, _id);
    return 'written';
  };
  const outcomes: WriteOutcome[] = [];
  for (const one of writes) outcomes.push(await write(one));
  if (operations.length > 0) await schedulesOf(database).bulkWrite(operations, { session });
  return outcomes;
}

/** Returns the ids of the schedules that have the business keys of these writes, by key. */
export async function readKeyHolders(
  database: Database,
  session: ClientSession | undefined,
  writes: readonly ScheduleWrite[],
): Promise<Map<string | undefined, string>> {
  const keys = writes.flatMap(({ spec }) => spec.businessKey ?? []);
  if (keys.length === 0) return new Map();
  // The hint makes the read fail if the unique index is missing.
  const keyed = await readSchedules(database, session, { businessKey: { $in: keys } }, 'businessKey');
  return new Map(keyed.map(({ businessKey, _id }) => [businessKey, _id]));
}

export const hasDates = ({ from, until }: ScheduleDates): boolean => (from ?? until) !== undefined;

/** Returns the fields that only the insert of a schedule sets. */
export function freshFields(_id: string, now: Date) {
  const history = randomBytes(12).toString('base64url');
  return { _id, history, writes: 0, paused: false, untold: 0, createdAt: now };
}

/** Returns the fields that a write sets. `known` is only needed if the stored schedule may be dormant. */
export function writtenFields(
  { spec, revision, anchor, nextAt }: ScheduleWrite,
  known: ScheduleDocument | undefined,
  now: Date,
) {
  const times = { enabled: spec.enabled, anchor, ...(nextAt !== 'keep' && { nextAt }), updatedAt: now };
  return {
    ...settingsOf(spec),
    ...changedTimes(times, known),
    revision: nextRevision(revision === undefined ? undefined : { revision }, now),
    fault: undefined,
    removedAt: undefined,
  };
}

/** Returns the fields that a mark sets. `known` is only needed if the stored schedule may be dormant. */
export function markedFields(
  revision: string,
  mark: ScheduleMark,
  known: ScheduleDocument | undefined,
  now: Date,
) {
  return {
    ...(mark.kind !== 'broken' && { paused: mark.kind === 'paused' }),
    ...(mark.kind !== 'paused' && { fault: mark.kind === 'broken' ? mark.fault : undefined }),
    ...changedTimes({ nextAt: mark.kind === 'resumed' ? mark.nextAt : undefined, updatedAt: now }, known),
    revision: nextRevision({ revision }, now),
  };
}

export const markableOf = (_id: string, revision: string) => ({
  _id,
  revision,
  removedAt: { $exists: false },
});

export async function markSchedule(
  database: Database,
  session: ClientSession,
  id: string,
  revision: string,
  mark: ScheduleMark,
): Promise<boolean> {
  const filter = markableOf(id, revision);
  const [schedule] = await readSchedules(database, session, filter);
  if (!schedule) return false;
  const update = scheduleUpdate(markedFields(revision, mark, schedule, database.now));
  return (await schedulesOf(database).updateOne(filter, update, { session })).matchedCount > 0;
}

/** Runs a step of a change in a transaction. */
export type InTransaction = <Result>(work: (session: ClientSession) => Promise<Result>) => Promise<Result>;

/**
 * Cancels the jobs of schedules in steps. The step that finds no more jobs also deletes the schedules, so a job that is
 * fired meanwhile is either canceled or never created.
 *
 * @param isInApp - True in the app's transaction, which must stay short. Occurrences beyond the first step are then left
 * to retention. Nothing can read them, and they contain no payload.
 */
export async function deleteSchedules(
  database: Database,
  inTransaction: InTransaction,
  ids: readonly string[],
  isInApp: boolean,
  sparedJobIds?: readonly string[],
  keepsDeclared = false,
): Promise<DeletedSchedule[]> {
  const deleted = new Map<string, string[]>();
  for (let isDone = ids.length === 0; !isDone;) {
    const { schedules, kept, canceled, hasMore } = await inTransaction(async (session) => {
      const stored = await readSchedules(database, session, { _id: { $in: ids } });
      const declared = keepsDeclared ? await declaredAmong(database, stored) : [];
      const found = stored.filter((schedule) => !declared.includes(schedule));
      const hasJobs = await haveLiveJobs(database, session, found);
      const jobs = hasJobs ? await cancelJobs(database, session, found, sparedJobIds) : [];
      const isLast = found.length > 0 && jobs.length < CANCEL_CHUNK;
      if (isLast && hasJobs) await holdJobsWithin(database, session, found, 'deleted', sparedJobIds);
      return {
        schedules: found,
        kept: declared,
        canceled: jobs,
        hasMore: isLast && (await deleteDocuments(database, session, found)),
      };
    });
    for (let isLeft = hasMore && !isInApp; isLeft;)
      isLeft = await inTransaction((session) => deleteDocuments(database, session, schedules));
    for (const { _id } of kept) deleted.delete(_id);
    for (const { _id } of schedules)
      deleted.set(_id, [
        ...(deleted.get(_id) ?? []),
        ...canceled.flatMap(({ id, scheduleId }) => (scheduleId === _id ? id : [])),
      ]);
    isDone = canceled.length < CANCEL_CHUNK;
  }
  return [...deleted].map(([id, canceled]) => ({ id, canceled }));
}

/** Returns true if occurrences may be left. A repeated call spares a new schedule with the same id. */
async function deleteDocuments(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
): Promise<boolean> {
  const occurrences = occurrencesOf(database);
  await schedulesOf(database).deleteMany(
    { $or: schedules.map(({ _id, history }) => ({ _id, history })) },
    { session },
  );
  for (const schedule of schedules)
    if (schedule.waiting) await occurrences.deleteMany(waitingOf(schedule), { session });
  const options = {
    projection: { _id: 1 },
    limit: MAX_DELETED_OCCURRENCES,
    batchSize: MAX_DELETED_OCCURRENCES,
    session,
  };
  const found = await occurrences
    .find({ $or: schedules.map((schedule) => historyOf(schedule)) }, options)
    .toArray();
  if (found.length > 0)
    await occurrences.deleteMany({ _id: { $in: found.map(({ _id }) => _id) } }, { session });
  return found.length === MAX_DELETED_OCCURRENCES;
}

/**
 * Marks a dormant schedule as removed, or continues its removal, and cancels some of its jobs. `orphanedAt` stays until
 * the last job is canceled, so that the next sweep completes an interrupted removal.
 *
 * Nothing happens if the schedule has woken since the caller read its `dormantAt`.
 */
export async function removeDormant(
  database: Database,
  session: ClientSession,
  { _id, dormantAt }: Pick<ScheduleDocument, '_id' | 'dormantAt'>,
): Promise<{ readonly isNewlyRemoved: boolean; readonly isDone: boolean }> {
  const [schedule] = await readSchedules(database, session, { _id });
  const isStillDormant = schedule && Number(dormantSince(schedule)) === Number(dormantAt);
  if (!schedule?.orphanedAt || !(schedule.removedAt ?? isStillDormant))
    return { isNewlyRemoved: false, isDone: true };
  const { now } = database;
  const isDone = (await cancelJobs(database, session, [schedule])).length < CANCEL_CHUNK;
  if (isDone) await holdJobsWithin(database, session, [schedule], 'deleted');
  const update = scheduleUpdate({
    ...storedTimes({ ...schedule, nextAt: undefined }, undefined),
    ...(!schedule.removedAt && { removedAt: now, revision: nextRevision(schedule, now) }),
    ...(schedule.waiting && (await skipWaiting(database, session, schedule, () => true))),
    orphanedAt: isDone ? undefined : now,
  });
  await schedulesOf(database).updateOne({ _id }, update, { session });
  return { isNewlyRemoved: !schedule.removedAt, isDone };
}

function readSchedules(
  database: Database,
  session: ClientSession | undefined,
  filter: Filter<ScheduleDocument>,
  hint = '_id_',
): Promise<ScheduleDocument[]> {
  return schedulesOf(database)
    .find(filter, { projection: WITHOUT_PAYLOAD, batchSize: 10_000, hint, session })
    .map(withRealTimes)
    .toArray();
}

async function haveLiveJobs(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
): Promise<boolean> {
  if (schedules.length === 0) return false;
  const filter = { liveScheduleId: { $in: schedules.map(({ _id }) => _id) } };
  const options = { projection: { _id: 1 }, hint: 'liveScheduleId', session };
  return (await database.jobs.findOne(filter, options)) !== null;
}

/** Cancels up to `CANCEL_CHUNK` jobs of the schedules, except those that are running or undoing their steps. */
async function cancelJobs(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
  sparedJobIds: readonly string[] = [],
): Promise<{ readonly id: string; readonly scheduleId: string | undefined }[]> {
  const ids = schedules.map(({ _id }) => _id);
  const filter = {
    liveScheduleId: { $in: ids },
    _id: { $nin: sparedJobIds },
    status: { $ne: 'running' },
    undo: { $ne: 'begun' },
  } as const;
  const options = { projection: HEAD, limit: CANCEL_CHUNK, hint: 'liveScheduleId', session };
  const jobs = await database.jobs.find(filter, options).toArray();
  for (const before of jobs) {
    const change = ruleOf({ kind: 'cancel' })(before, database.now);
    if (change) await changeWithin(database, session, { before, change });
  }
  return jobs.map(({ _id: id, scheduleId }) => ({ id, scheduleId }));
}

/** Skips some waiting occurrences of a schedule, and returns the schedule's new field `waiting`. */
async function skipWaiting(
  database: Database,
  session: ClientSession,
  schedule: ScheduleDocument,
  shouldSkip: (run: Run) => boolean,
): Promise<Pick<ScheduleDocument, 'waiting'>> {
  const options = { projection: { 'run.trigger.payload': 0 }, batchSize: 10_000, session };
  const waiting = await occurrencesOf(database).find(waitingOf(schedule), options).toArray();
  const skipped = waiting.flatMap(({ _id, run }) => {
    if (!run || !shouldSkip(run)) return [];
    const replacement = toOccurrenceDocument(schedule, occurrenceOf(run, 'skipped', database.now));
    return { replaceOne: { filter: { _id }, replacement } };
  });
  if (skipped.length > 0) await occurrencesOf(database).bulkWrite(skipped, { session });
  return { waiting: waiting.length - skipped.length || undefined };
}
