/**
 * Keeps the due time of a suspended schedule, which `ScheduleAgreement` has disabled because no live node enables it.
 * A restart of the only enabling node must not lose a run.
 *
 * A disabled row cannot keep `nextAt`, because the stores would fire it. The row needs no anchor, so the anchor holds
 * the negated due time. The sign tells a suspension from `enabled: false` in the code, which never catches up.
 */
import { counted, showValue } from '../errors/wording.js';
import type { ScheduleRow, ScheduleWrite } from '../store/schedules/schedule-store.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { occurrencesUntil } from './time/occurrences.js';
import { anchorFor, MAX_EVERY_MS, type RuleCache } from './time/recurrence-rule.js';

/** Adds the row's due time to a write that disables the row. A `from` in the far future needs no such record. */
export function suspending(write: ScheduleWrite, { nextAt }: ScheduleRow, now: Date): ScheduleWrite {
  const isNear = nextAt && nextAt.getTime() - now.getTime() <= MAX_EVERY_MS;
  return isNear ? { ...write, anchor: new Date(-nextAt.getTime()) } : write;
}

/** Returns a suspended row with its earlier times. An ordinary anchor is at most one interval before 1970. */
export function beforeSuspension(row: ScheduleRow, rules: RuleCache): ScheduleRow | undefined {
  const due = new Date(-row.anchor.getTime());
  if (row.enabled || row.removedAt || row.fault !== undefined || due.getTime() <= MAX_EVERY_MS)
    return undefined;
  const anchor = anchorFor(rules.of(row), { from: row.from ?? due }) ?? row.createdAt;
  return { ...row, enabled: true, anchor, nextAt: row.paused ? undefined : due };
}

/** Warns if `write` has ended a suspension without leaving the overdue runs to `misfire`. */
export async function warnOfRunsLeftOut(
  { logger, rules }: { readonly logger: Pick<LineLogger, 'warn'>; readonly rules: RuleCache },
  row: ScheduleRow | undefined,
  nextAt: ScheduleWrite['nextAt'],
  now: Date,
): Promise<void> {
  const old = row && beforeSuspension(row, rules);
  if (!old?.nextAt || old.nextAt > now || (typeof nextAt === 'object' && nextAt <= now)) return;
  const { count } = await occurrencesUntil(rules.of(old), old.nextAt, now, old.anchor, 1);
  logger.warn(
    `The recurring schedule ${showValue(old.id, 200)} has left out ${counted(count, 'run')} since ` +
      `${old.nextAt.toISOString()}, because no live node enabled it. The option misfire only applies if a node enables ` +
      'the same times again within recurring.convergence. To run the schedule once, call trigger().',
  );
}
