/**
 * Converts between a schedule's times and the form in which a dormant schedule stores them. Code that reads or writes
 * `enabled`, `anchor`, `nextAt` or `updatedAt` of a `@Recurring` schedule goes through this file.
 *
 * Nodes of 0.4.0 do not know `dormantAt`, and MongoDB has no triggers. So the document has the form of a suspended schedule
 * (schedules/schedule-suspension.ts) whose suspension never expires. Such a node does not fire the schedule, and continues
 * from the saved due time if it declares the schedule. The far `orphanedAt` keeps the node from removing the schedule.
 */
import { NEVER_DUE } from '../../../store/rules/outcomes.js';
import type { Database } from '../database.js';
import { type ScheduleDocument, schedulesOf } from './schedule-documents.js';

type Times = Pick<ScheduleDocument, 'enabled' | 'anchor' | 'nextAt' | 'updatedAt'>;
type StoredTimes = Times & Pick<ScheduleDocument, 'awake' | 'dormantAt' | 'orphanedAt'>;

const isNever = (time: Date | undefined): boolean => Number(time) === NEVER_DUE.getTime();

/** Returns the schedule with its real times. A write of 0.4.0 sets `updatedAt`, and then the saved times no longer apply. */
export function withRealTimes(schedule: ScheduleDocument): ScheduleDocument {
  const { awake, updatedAt, anchor } = schedule;
  if (!awake || !isNever(updatedAt)) return schedule;
  return { ...schedule, ...awake, enabled: true, nextAt: schedule.nextAt ?? new Date(-Number(anchor)) };
}

/** Returns the fields that store these real times. `dormantAt` is undefined for a schedule that is awake. */
export function storedTimes(
  { enabled, anchor, nextAt, updatedAt }: Times,
  dormantAt: Date | undefined,
): StoredTimes {
  const marks = { dormantAt, orphanedAt: dormantAt && NEVER_DUE };
  if (!dormantAt || !nextAt) return { enabled, anchor, nextAt, updatedAt, awake: undefined, ...marks };
  const suspended = {
    enabled: false,
    anchor: new Date(-Number(nextAt)),
    nextAt: undefined,
    updatedAt: NEVER_DUE,
  };
  return { ...suspended, awake: { anchor, updatedAt }, ...marks };
}

/** Matches a schedule that has no trace of a dormancy, so that its stored times are its real times. */
export const IS_AWAKE = { awake: { $exists: false }, dormantAt: { $exists: false } } as const;

/**
 * Returns the fields that change some of a schedule's real times.
 *
 * @param known - The schedule with its real times. It can be left out for a new schedule, and for one that matches `IS_AWAKE`.
 */
export function changedTimes<Changed extends Partial<Times>>(
  times: Changed,
  known: ScheduleDocument | undefined,
) {
  return known
    ? storedTimes({ ...known, ...times }, dormantSince(known))
    : { ...times, orphanedAt: undefined };
}

/** A node of 0.4.0 that declares the schedule only clears `orphanedAt`, which ends the dormancy too. */
export function dormantSince({
  dormantAt,
  orphanedAt,
}: Pick<ScheduleDocument, 'dormantAt' | 'orphanedAt'>): Date | undefined {
  return isNever(orphanedAt) ? dormantAt : undefined;
}

/** Returns those of the ids whose schedules are marked as dormant. */
export async function dormantAmong(database: Database, ids: readonly string[]): Promise<ReadonlySet<string>> {
  if (ids.length === 0) return new Set();
  const options = { projection: { dormantAt: 1, orphanedAt: 1 }, batchSize: ids.length + 1 };
  const schedules = await schedulesOf(database)
    .find({ _id: { $in: ids } }, options)
    .toArray();
  return new Set(schedules.filter(dormantSince).map(({ _id }) => _id));
}
