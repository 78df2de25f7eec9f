/**
 * Keeps the due time of a suspended schedule, which `ScheduleAgreement` has disabled because no live node enables it.
 * A restart of the only enabling node must not lose a run.
 *
 * A disabled row cannot keep `nextAt`, because the stores would fire it. The row needs no anchor, so the anchor holds
 * the negated due time. The sign tells a suspension from `enabled: false` in the code, which never catches up.
 */
import type {
  ScheduleRow,
  ScheduleStore,
  ScheduleWrite,
  StoredSchedule,
} from '../store/schedules/schedule-store.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { occurrencesUntil } from './time/occurrences.js';
import { anchorFor, MAX_EVERY_MS, type RuleCache } from './time/recurrence-rule.js';

/** Adds the row's due time to a write that disables the row. A `from` in the far future needs no such record. */
export function suspending(write: ScheduleWrite, { nextAt }: StoredSchedule, now: Date): ScheduleWrite {
  const isNear = nextAt && nextAt.getTime() - now.getTime() <= MAX_EVERY_MS;
  return isNear ? { ...write, anchor: new Date(-nextAt.getTime()) } : write;
}

/** Returns a suspended row with its earlier times. An ordinary anchor is at most one interval before 1970. */
export function beforeSuspension<Row extends StoredSchedule>(row: Row, rules: RuleCache): Row | undefined {
  const due = new Date(-row.anchor.getTime());
  if (row.enabled || row.removedAt || row.fault !== undefined || due.getTime() <= MAX_EVERY_MS)
    return undefined;
  const anchor = anchorFor(rules.of(row), { from: row.from ?? due }) ?? row.createdAt;
  return { ...row, enabled: true, anchor, nextAt: row.paused ? undefined : due };
}

/** Returns the write that drops the overdue runs of a suspended row, because a resumed schedule never catches up. */
export function droppingOverdue(row: StoredSchedule, now: Date, rules: RuleCache): ScheduleWrite | undefined {
  const old = beforeSuspension({ ...row, paused: false }, rules);
  if (!old?.nextAt || old.nextAt > now) return undefined;
  const write = { spec: row, revision: row.revision, anchor: now, nextAt: undefined };
  return suspending(write, { ...row, nextAt: rules.of(old).next(now, old.anchor) }, now);
}

/**
 * Returns the write with which the last node leaves a suspended schedule, which then becomes dormant. Its return must not
 * catch up on the time in which it was disabled, so the suspension ends if a run has become due in that time.
 *
 * @param isShutdown - True if an enabling node has only just stopped before this node. The schedule is then enabled again, so
 * that the order in which a cluster stops does not decide whether `misfire` applies.
 */
export function leavingSuspended(
  row: ScheduleRow,
  now: Date,
  rules: RuleCache,
  isShutdown: boolean,
): ScheduleWrite | undefined {
  const old = beforeSuspension(row, rules);
  if (!old?.nextAt) return undefined;
  const { revision, anchor, nextAt } = old;
  const dueSince = rules.of(old).next(row.updatedAt, anchor);
  if (dueSince && dueSince <= now) return { spec: row, revision, anchor: now, nextAt: undefined };
  return isShutdown ? { spec: old, revision, anchor, nextAt } : undefined;
}

/** Warns if `write` has ended a suspension without leaving the overdue runs to `misfire`. */
export async function warnOfRunsLeftOut(
  { logger, rules, store }: { logger: EngineLogger; rules: RuleCache; store: ScheduleStore },
  row: ScheduleRow | undefined,
  { anchor, nextAt }: ScheduleWrite,
  now: Date,
): Promise<void> {
  const old = row && anchor.getTime() !== row.anchor.getTime() ? beforeSuspension(row, rules) : undefined;
  if (!old?.nextAt || old.nextAt > now || (typeof nextAt === 'object' && nextAt <= now)) return;
  // A firing keeps the revision, so the suspension may have saved a due time that another node had just fired.
  const range = { scheduleId: old.id, since: old.nextAt, before: now, limit: 100 };
  const fired = (await store.occurrences(range).catch(() => [])).find(({ triggered }) => !triggered);
  const first = fired ? rules.of(old).next(fired.through, old.anchor) : old.nextAt;
  if (!first || first > now) return;
  const { count } = await occurrencesUntil(rules.of(old), first, now, old.anchor, 1);
  logger.warn('SCHEDULE_RUNS_LEFT_OUT', { schedule: old.id, count, since: first.toISOString() });
}
