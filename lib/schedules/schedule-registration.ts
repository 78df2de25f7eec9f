/**
 * Keeps the stored `@Recurring` schedules ("annotated" schedules) in line with the code. `NodeRecurring` saves them
 * when a node starts. It never changes a schedule that was made by `RecurringScheduler.create`.
 */

import { isDeepStrictEqual } from 'node:util';
import { ratchetError } from '../errors/catalogue.js';
import { isKeyUnavailable } from '../errors/encryption-error.js';
import { counted, showValue } from '../errors/wording.js';
import { SCHEDULE_ATTRIBUTES } from '../jobs/definition/job-attributes.js';
import {
  type AnnotatedSchedule,
  needsDataKey,
  NO_EXPRESSION,
  type ScheduleSpec,
} from '../jobs/definition/recurrence.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import type {
  ScheduleRow,
  ScheduleStore,
  ScheduleWrite,
  StoredSchedule,
} from '../store/schedules/schedule-store.js';
import { missedRanges, occurrencesToKeep } from './occurrence-planner.js';
import { beforeSuspension, warnOfRunsLeftOut } from './schedule-suspension.js';
import { parseExtras } from './template-extras.js';
import { occurrencesUntil } from './time/occurrences.js';
import { anchorFor, type RuleCache } from './time/recurrence-rule.js';
import type { RecurringParts } from './recurring-parts.js';

/**
 * The maximum number of attempts to register. An attempt only fails if another node wrote the same schedule meanwhile.
 * Nodes with the same code agree after the first write.
 */
const MAX_ATTEMPTS = 20;
/**
 * A suspended schedule catches up only if a node enables it again within this time, as after a restart of the only
 * enabling node. A longer suspension means that the schedule was meant to be disabled.
 */
const MAX_RESTART_MS = 5 * 60_000;
/** The maximum number of schedule ids that a log line lists. */
const MAX_LISTED_IDS = 10;

export interface ScheduleRegistrationParts extends Pick<RecurringParts, 'store' | 'events' | 'logger'> {
  readonly rules: RuleCache;
  /** The ids of the schedules that must not be switched off here. See `ScheduleAgreement.yielded`. */
  readonly yielded?: ReadonlySet<string>;
  /** The module option `recurring.convergence`. Without it, a suspended schedule starts afresh. */
  readonly convergenceMs?: number;
  /** Retries a database request until it succeeds. `what` names the request in logs. */
  readonly until: <T>(what: string, step: () => Promise<T>) => Promise<T>;
}

/**
 * Saves the `@Recurring` schedules of this process in the database, before the node starts to run jobs. Schedules are
 * matched by id, and only new or changed schedules are written. Each write is a compare-and-set on the revision, so
 * nodes that start at the same time end up with one row per schedule.
 */
export class ScheduleRegistration {
  readonly #created = new Set<string>();
  readonly #changed = new Set<string>();
  readonly #postponed = new Set<string>();

  constructor(private readonly parts: ScheduleRegistrationParts) {}

  /** The ids of the schedules that could not be compared or written, because a data key is unavailable. */
  get postponed(): ReadonlySet<string> {
    return this.#postponed;
  }

  /** True if this registration has replaced the declaration of other code. */
  get hasChangedAny(): boolean {
    return this.#changed.size > 0;
  }

  /** @throws `RECURRING_SCHEDULE_ID_TAKEN`, `RECURRING_REGISTRATION_CONTENDED`, or any error that `until` throws. */
  async register(annotated: readonly AnnotatedSchedule[]): Promise<void> {
    if (annotated.length === 0) return;
    let left = annotated;
    for (let tries = 0; left.length > 0; tries += 1) {
      if (tries === MAX_ATTEMPTS)
        throw ratchetError(
          'RECURRING_REGISTRATION_CONTENDED',
          left.map(({ spec }) => spec.id),
          MAX_ATTEMPTS,
        );
      left = await this.#write(left);
    }
    if (annotated.length > this.#postponed.size) this.#report(annotated.length - this.#postponed.size);
  }

  /**
   * Restores the schedules that were removed or deleted while this node was silent. They start from their next due time. All
   * other schedules are left unchanged, because nodes with newer code may have updated them.
   *
   * @throws The errors of {@link ScheduleRegistration.register}.
   */
  async restore(annotated: readonly AnnotatedSchedule[]): Promise<void> {
    if (annotated.length === 0) return;
    const { store, until } = this.parts;
    const ids = annotated.map(({ spec }) => spec.id);
    const { schedules } = await until('registration of schedules', () => store.byIds(ids));
    const kept = new Set(schedules.flatMap(({ id, removedAt }) => (removedAt === undefined ? [id] : [])));
    await this.register(annotated.filter(({ spec }) => !kept.has(spec.id)));
  }

  /**
   * Writes the new and changed schedules. Returns the schedules that must be tried again, because another node wrote
   * them meanwhile.
   */
  async #write(annotated: readonly AnnotatedSchedule[]): Promise<readonly AnnotatedSchedule[]> {
    const { store, until, yielded } = this.parts;
    const ids = annotated.map(({ spec }) => spec.id);
    const { now, schedules } = await until('registration of schedules', () => store.byIds(ids));
    const rows = new Map(schedules.map((row) => [row.id, row]));
    for (const { spec } of annotated) {
      const row = rows.get(spec.id);
      if (row?.origin === 'api')
        throw ratchetError('RECURRING_SCHEDULE_ID_TAKEN', row.id, spec.owner ?? spec.id, row.name);
      if (isKeyUnavailable(row?.template.unreadable)) this.#postponed.add(spec.id);
    }
    const isLeftOn = (row: ScheduleRow | undefined): boolean =>
      row?.enabled === true && isComparable(row) && !row.template.unreadable && yielded?.has(row.id) === true;
    const writes = annotated
      .filter(({ spec }) => !this.#postponed.has(spec.id) && !isLeftOn(rows.get(spec.id)))
      .flatMap(({ spec }) => resumingWrite(spec, rows.get(spec.id), now, this.parts) ?? []);
    if (writes.length === 0) return [];
    const outcomes = await until('registration of schedules', () => this.#writeUnlessKeyIsMissing(writes));
    const written = writes.filter((_, index) => outcomes[index] === 'written');
    for (const { spec, revision } of written)
      (revision === undefined ? this.#created : this.#changed).add(spec.id);
    for (const write of written) {
      const row = rows.get(write.spec.id);
      if (row?.removedAt) await this.#reportReturn(row, row.removedAt, now);
      else warnOfDroppedRuns(this.parts.logger, row, write.nextAt, now);
      await warnOfRunsLeftOut(this.parts, row, write, now);
    }
    const others = new Set(writes.filter((write) => !written.includes(write)).map(({ spec }) => spec.id));
    return annotated.filter(({ spec }) => others.has(spec.id) && !this.#postponed.has(spec.id));
  }

  /** Only the node whose write has restored a removed schedule calls this, so the cluster warns once. */
  async #reportReturn(row: ScheduleRow, removedAt: Date, now: Date): Promise<void> {
    const { store, rules, until, logger, events } = this.parts;
    if (row.paused || !row.enabled || row.scope === 'node' || row.fault !== undefined) return;
    const { id, anchor } = row;
    const rule = rules.of(row);
    const first = rule.next(removedAt, anchor);
    if (!first) return;
    const { count, newest } = await occurrencesUntil(rule, first, now, anchor, occurrencesToKeep('skip'));
    logger.warn('SCHEDULE_RETURNED', { schedule: id, count, removedAt: removedAt.toISOString() });
    const through = newest.at(-1);
    if (!through) return;
    const missed = missedRanges(first, newest, count);
    // A firing without runs records the missed times. After a lost reply, a second firing would count them twice.
    const record = async (): Promise<boolean> => {
      const range = { since: through, before: new Date(through.getTime() + 1), limit: 1 };
      if ((await store.occurrences({ scheduleId: id, ...range })).length > 0) return true;
      const { revision = '', nextAt } = (await store.byIds([id])).schedules[0] ?? {};
      if (!nextAt) return true;
      const [fired] = await store.fire([{ id, revision, nextAt, advanceTo: nextAt, runs: [], missed }]);
      return fired?.outcome === 'fired';
    };
    for (let tries = 0; tries < MAX_ATTEMPTS; tries += 1)
      if (await until('registration of schedules', record)) break;
    events.emit('schedule_missed', { scheduleId: id, scheduledFor: first, through, count });
  }

  /** Without a data key, this writes nothing, and postpones the schedules that need the key. */
  async #writeUnlessKeyIsMissing(writes: readonly ScheduleWrite[]): ReturnType<ScheduleStore['write']> {
    try {
      return await this.parts.store.write(writes);
    } catch (error) {
      if (!isKeyUnavailable(error)) throw error;
      for (const { spec } of writes) if (needsDataKey(spec.template)) this.#postponed.add(spec.id);
      return [];
    }
  }

  #report(count: number): void {
    const { logger, events } = this.parts;
    const created = [...this.#created];
    const changed = [...this.#changed];
    const unchanged = count - created.length - changed.length;
    const news = listed('new', created) + listed('changed', changed);
    logger.log(`This node registered ${counted(count, 'recurring schedule')}.${news}`);
    events.emit('schedules_registered', { created, changed, unchanged });
  }
}

function listed(what: string, ids: readonly string[]): string {
  if (ids.length === 0) return '';
  return ` ${counted(ids.length, 'schedule is', 'schedules are')} ${what}: ${shownIds(ids)}.`;
}

export function shownIds(ids: readonly string[], maxLength?: number): string {
  const shown = ids.slice(0, MAX_LISTED_IDS).map((id) => showValue(id, maxLength));
  return `${shown.join(', ')}${ids.length > MAX_LISTED_IDS ? ', …' : ''}`;
}

/**
 * Returns the write that brings the stored schedule in line with its decorator, or `undefined` if they already match.
 * This is a pure function.
 *
 * The next due time is kept unless the schedule's timing has changed. So a deploy never triggers a run, and occurrences
 * that were missed during a deploy or an outage are handled at the next firing. A schedule that was removed, disabled
 * or broken starts from its next due time after `now`. A paused schedule stays paused.
 *
 * A schedule without an expression is disabled, and keeps the stored expression. If there is none, the schedule is not stored.
 */
export function annotatedWrite(
  spec: ScheduleSpec,
  row: StoredSchedule | undefined,
  now: Date,
  rules: RuleCache,
): ScheduleWrite | undefined {
  if (spec.expression === NO_EXPRESSION) {
    if (!row?.expression) return undefined;
    const { expression, timeZone } = row;
    return annotatedWrite({ ...spec, expression, timeZone, enabled: false }, row, now, rules);
  }
  const isIntact = row !== undefined && row.fault === undefined && row.removedAt === undefined;
  if (isIntact && !row.template.unreadable && isSameDeclaration(spec, row)) return undefined;
  const revision = row?.revision;
  const timing = ['expression', 'timeZone', 'enabled', 'scope'] as const;
  const hasSameRule = isIntact && timing.every((key) => spec[key] === row[key]);
  if (hasSameRule && isDeepStrictEqual(datesOf(spec), datesOf(row)))
    return { spec, revision, anchor: row.anchor, nextAt: 'keep' };

  // An interval that is still waiting for its old `from` has not started, so its anchor is not kept.
  const isWaiting = row?.from !== undefined && row.from > now && rules.of(spec).everyMs !== undefined;
  const keptAnchor = hasSameRule && !isWaiting ? row.anchor : undefined;
  const anchor = (spec.from && anchorFor(rules.of(spec), spec)) ?? keptAnchor ?? now;
  if (row?.paused || !spec.enabled || spec.scope === 'node')
    return { spec, revision, anchor, nextAt: undefined };
  // If only the dates have changed, an overdue occurrence is still fired. `keep` would be wrong here, because the
  // schedule may reach its old end before this write.
  const storedAt = anchor.getTime() === keptAnchor?.getTime() ? row?.nextAt : undefined;
  const after = storedAt && storedAt <= now ? new Date(storedAt.getTime() - 1) : now;
  return { spec, revision, anchor, nextAt: rules.of(spec).next(after, anchor) };
}

/** True if a suspended schedule may still be waiting for the restart of an enabling node. */
export function isRecent({ updatedAt }: ScheduleRow, now: Date, convergenceMs: number): boolean {
  return now.getTime() - updatedAt.getTime() < Math.min(convergenceMs, MAX_RESTART_MS);
}

/** Like `annotatedWrite`, but a schedule that was suspended recently continues as after an outage. */
export function resumingWrite(
  spec: ScheduleSpec,
  row: ScheduleRow | undefined,
  now: Date,
  { rules, convergenceMs = 0 }: Pick<ScheduleRegistrationParts, 'rules' | 'convergenceMs'>,
): ScheduleWrite | undefined {
  const old = row && beforeSuspension(row, rules);
  if (!old) return annotatedWrite(spec, row, now, rules);
  // Any write renews `updatedAt`, so it must end a lasting suspension.
  if (!isRecent(old, now, convergenceMs)) return annotatedWrite(spec, { ...row, anchor: now }, now, rules);
  // The saved due time belongs to the stored times, so a disabling node changes everything but those.
  const { expression, timeZone, from, until } = row;
  if (!spec.enabled) return annotatedWrite({ ...spec, expression, timeZone, from, until }, row, now, rules);
  const write = annotatedWrite(spec, old, now, rules);
  const { revision, anchor, nextAt } = old;
  return write && write.nextAt !== 'keep' ? write : { spec, revision, anchor, nextAt };
}

/** Warns if a pause or a change has replaced an overdue time with `nextAt`, because no misfire policy applies then. */
export function warnOfDroppedRuns(
  logger: EngineLogger,
  row: StoredSchedule | undefined,
  nextAt: ScheduleWrite['nextAt'],
  now: Date,
): void {
  if (!row?.nextAt || row.nextAt > now || nextAt === 'keep' || (nextAt && nextAt <= now)) return;
  logger.warn('SCHEDULE_RUNS_DROPPED', { id: row.id, since: row.nextAt.toISOString() });
}

function datesOf({ from, until }: ScheduleSpec): unknown {
  return [from?.getTime(), until?.getTime()];
}

/** True if both schedules have the same times, job, payload and options. */
export function isSameDeclaration(one: ScheduleSpec, other: ScheduleSpec): boolean {
  return isDeepStrictEqual(comparable(one), comparable(other));
}

/**
 * Returns the fields of a schedule for comparison. The payload is written again, because the database may format JSON
 * differently. The order of the payload's keys counts, because a handler can see that order.
 */
function comparable(spec: ScheduleSpec): unknown {
  const { id, name, expression, timeZone, origin, owner, misfire, overlap, jitterMs, scope, enabled } = spec;
  const { name: jobName, version, lane, priority, payload, backoff, timeoutMs, tags } = spec.template;
  return {
    schedule: [id, name, expression, timeZone, origin, owner, misfire, overlap, jitterMs, scope, enabled],
    businessKey: spec.businessKey,
    dates: datesOf(spec),
    extras: parseExtras(spec.template.extras),
    template: [jobName, version, lane, priority, backoff, timeoutMs, tags],
    payload: JSON.stringify(JSON.parse(payload)),
    attributes: SCHEDULE_ATTRIBUTES.map((attribute) => spec.template[attribute]),
  };
}

/** True if `ScheduleAgreement` may change the schedule. Any write revives a broken or removed schedule. */
export const isComparable = ({ origin, scope, fault, removedAt }: ScheduleRow): boolean =>
  origin === 'annotation' && scope === 'cluster' && fault === undefined && !removedAt;
