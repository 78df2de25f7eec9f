/**
 * Creates, changes and deletes schedules inside a transaction, which is the app's or one of `MongoSchedules`. Each function
 * reads before it writes, because a write that a unique index refuses would abort the transaction.
 */
import { randomBytes } from 'node:crypto';
import type { AnyBulkWriteOperation, ClientSession, Filter } from 'mongodb';
import { isOutsideDates, occurrenceOf, type Run } from '../../../store/rules/firings.js';
import type {
  DeletedSchedule,
  ScheduleMark,
  ScheduleWrite,
  WriteOutcome,
} from '../../../store/schedules/schedule-store.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import { CODE } from '../faults.js';
import { requireFittingJobs } from '../insert/job-size.js';
import { changeWithin, LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { ruleOf } from '../jobs/job-actions.js';
import { HEAD } from '../jobs/job-document.js';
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
  requireFittingJobs(writes.map(({ spec: { template } }) => ({ ...template, metadata: template.extras })));
  const keys = writes.flatMap(({ spec }) => spec.businessKey ?? []);
  const stored = await readSchedules(database, session, { _id: { $in: writes.map(({ spec }) => spec.id) } });
  // The hint makes the read fail if the unique index is missing.
  const keyed =
    keys.length > 0
      ? await readSchedules(database, session, { businessKey: { $in: keys } }, 'businessKey')
      : [];
  const byId = new Map(stored.map((schedule) => [schedule._id, schedule]));
  const holders = new Map(keyed.map(({ businessKey, _id }) => [businessKey, _id]));
  const { now } = database;
  const operations: AnyBulkWriteOperation<ScheduleDocument>[] = [];
  const write = async ({ spec, revision, anchor, nextAt }: ScheduleWrite): Promise<WriteOutcome> => {
    const { id: _id, businessKey } = spec;
    const heldBy = businessKey === undefined ? undefined : holders.get(businessKey);
    if (heldBy !== undefined && heldBy !== _id) return { heldBy };
    const known = byId.get(_id);
    if (known?.revision !== revision) return 'conflict';
    const hasDates = (spec.from ?? spec.until) !== undefined;
    const fields = {
      ...settingsOf(spec),
      ...(nextAt !== 'keep' && { nextAt }),
      ...(known?.waiting &&
        hasDates &&
        (await skipWaiting(database, session, known, (run) => isOutsideDates(run, spec)))),
      revision: nextRevision(known, now),
      anchor,
      updatedAt: now,
      fault: undefined,
      orphanedAt: undefined,
      removedAt: undefined,
    };
    const fresh = {
      _id,
      history: randomBytes(12).toString('base64url'),
      writes: 0,
      paused: false,
      untold: 0,
      createdAt: now,
    };
    const document = { ...(known ?? fresh), ...fields };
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

export async function markSchedule(
  database: Database,
  session: ClientSession,
  id: string,
  revision: string,
  mark: ScheduleMark,
): Promise<boolean> {
  const { now } = database;
  const update = scheduleUpdate({
    ...(mark.kind !== 'broken' && { paused: mark.kind === 'paused' }),
    ...(mark.kind !== 'paused' && { fault: mark.kind === 'broken' ? mark.fault : undefined }),
    nextAt: mark.kind === 'resumed' ? mark.nextAt : undefined,
    revision: nextRevision({ revision }, now),
    updatedAt: now,
  });
  const filter = { _id: id, revision, removedAt: { $exists: false } };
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
): Promise<DeletedSchedule[]> {
  const deleted = new Map<string, string[]>();
  for (let isDone = ids.length === 0; !isDone;) {
    const { schedules, canceled, hasMore } = await inTransaction(async (session) => {
      const found = await readSchedules(database, session, { _id: { $in: ids } });
      const jobs = await cancelJobs(database, session, found, sparedJobIds);
      const isLast = found.length > 0 && jobs.length < CANCEL_CHUNK;
      return {
        schedules: found,
        canceled: jobs,
        hasMore: isLast && (await deleteDocuments(database, session, found)),
      };
    });
    for (let isLeft = hasMore && !isInApp; isLeft;)
      isLeft = await inTransaction((session) => deleteDocuments(database, session, schedules));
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

/** Starts or ends the time for which no node has declared the schedules. A sweep repeats what a lock has prevented. */
export async function setOrphanedAt(
  database: Database,
  ids: readonly string[],
  orphanedAt: Date | undefined,
): Promise<void> {
  if (ids.length === 0) return;
  const filter = { _id: { $in: ids }, orphanedAt: { $exists: !orphanedAt }, removedAt: { $exists: false } };
  const update = scheduleUpdate({ orphanedAt });
  const options = { maxTimeMS: LOCK_WAIT_MS + ids.length };
  await tolerate(CODE.timeLimit, schedulesOf(database).updateMany(filter, update, options));
}

/**
 * Marks an orphaned schedule as removed, or continues its removal, and cancels some of its jobs. `orphanedAt` stays until
 * the last job is canceled, so that the next sweep completes an interrupted removal.
 */
export async function removeOrphan(
  database: Database,
  session: ClientSession,
  _id: string,
  orphanedAt: Date,
): Promise<{ readonly isNewlyRemoved: boolean; readonly isDone: boolean }> {
  const [schedule] = await readSchedules(database, session, { _id, orphanedAt });
  if (!schedule) return { isNewlyRemoved: false, isDone: true };
  const { now } = database;
  const isDone = (await cancelJobs(database, session, [schedule])).length < CANCEL_CHUNK;
  const update = scheduleUpdate({
    ...(!schedule.removedAt && { removedAt: now, nextAt: undefined, revision: nextRevision(schedule, now) }),
    ...(schedule.waiting && (await skipWaiting(database, session, schedule, () => true))),
    ...(isDone && { orphanedAt: undefined }),
  });
  await schedulesOf(database).updateOne({ _id }, update, { session });
  return { isNewlyRemoved: !schedule.removedAt, isDone };
}

function readSchedules(
  database: Database,
  session: ClientSession,
  filter: Filter<ScheduleDocument>,
  hint = '_id_',
): Promise<ScheduleDocument[]> {
  return schedulesOf(database)
    .find(filter, { projection: WITHOUT_PAYLOAD, batchSize: 10_000, hint, session })
    .toArray();
}

/** Cancels up to `CANCEL_CHUNK` jobs of the schedules, except those that are running or undoing their steps. */
async function cancelJobs(
  database: Database,
  session: ClientSession,
  schedules: readonly ScheduleDocument[],
  sparedJobIds: readonly string[] = [],
): Promise<{ readonly id: string; readonly scheduleId: string | undefined }[]> {
  if (schedules.length === 0) return [];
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
