/** The records of annotated schedules: written when a node starts, and swept away when no node has the annotation any more. */

import { isDeepStrictEqual } from 'node:util';
import { ScheduleIdTakenError, ScheduleRegistrationError } from '../errors/recurring-errors.js';
import { counted, showValue } from '../errors/wording.js';
import type { AnnotatedSchedule, ScheduleSpec } from '../jobs/recurrence.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { ScheduleRow, ScheduleStore, ScheduleWrite } from '../store/schedule-store.js';
import type { RuleCache } from './time/recurrence-rule.js';

/** A try fails only when another node has written meanwhile; nodes of one version agree after the first. */
const TRIES = 20;
const PAGE = 500;
/** A line names so many schedules at most. */
const MOST_IDS = 10;

export interface ScheduleRegistrationParts {
  readonly store: ScheduleStore;
  readonly rules: RuleCache;
  readonly events: EngineEvents;
  readonly logger: LineLogger;
  /** Repeats a step until the database lets it through. */
  readonly until: <T>(what: string, step: () => Promise<T>) => Promise<T>;
}

/**
 * Brings what the methods of this process are annotated with to the database, before the node serves: by id, in place, and only
 * what is new or says something else. Twenty nodes that start at once come to one record each; every write says what it has seen.
 * It never touches schedules that were created in code.
 */
export class ScheduleRegistration {
  readonly #created = new Set<string>();
  readonly #changed = new Set<string>();

  constructor(private readonly parts: ScheduleRegistrationParts) {}

  /** @throws ScheduleIdTakenError, ScheduleRegistrationError, and what `until` throws. */
  async register(annotated: readonly AnnotatedSchedule[]): Promise<void> {
    if (annotated.length === 0) return;
    let left = annotated;
    for (let tries = 0; left.length > 0; tries += 1) {
      if (tries === TRIES)
        throw new ScheduleRegistrationError(
          left.map(({ spec }) => spec.id),
          TRIES,
        );
      left = await this.#write(left);
    }
    this.#tell(annotated.length);
    await this.#tellRenamed(annotated);
  }

  /**
   * After the node was unregistered for a while: what nobody had meanwhile may be removed, and begins afresh. All others are left
   * alone: nodes of a newer version may have changed them.
   *
   * @throws as {@link ScheduleRegistration.register}.
   */
  async restore(annotated: readonly AnnotatedSchedule[]): Promise<void> {
    if (annotated.length === 0) return;
    const { store, until } = this.parts;
    const ids = annotated.map(({ spec }) => spec.id);
    const { schedules } = await until('registration of schedules', () => store.byIds(ids));
    const kept = new Set(schedules.flatMap(({ id, removedAt }) => (removedAt === undefined ? [id] : [])));
    await this.register(annotated.filter(({ spec }) => !kept.has(spec.id)));
  }

  /** Returns those that somebody else wrote meanwhile. */
  async #write(annotated: readonly AnnotatedSchedule[]): Promise<readonly AnnotatedSchedule[]> {
    const { store, rules, until } = this.parts;
    const ids = annotated.map(({ spec }) => spec.id);
    const { now, schedules } = await until('registration of schedules', () => store.byIds(ids));
    const rows = new Map(schedules.map((row) => [row.id, row]));
    for (const { spec } of annotated) {
      const row = rows.get(spec.id);
      if (row?.origin === 'api') throw new ScheduleIdTakenError(row.id, spec.owner ?? spec.id, row.name);
    }
    const writes = annotated.flatMap(({ spec }) => annotatedWrite(spec, rows.get(spec.id), now, rules) ?? []);
    if (writes.length === 0) return [];
    const outcomes = await until('registration of schedules', () => store.write(writes));
    const written = writes.filter((_, index) => outcomes[index] === 'written');
    for (const { spec, revision } of written)
      (revision === undefined ? this.#created : this.#changed).add(spec.id);
    const others = new Set(writes.filter((write) => !written.includes(write)).map(({ spec }) => spec.id));
    return annotated.filter(({ spec }) => others.has(spec.id));
  }

  #tell(count: number): void {
    const { logger, events } = this.parts;
    const created = [...this.#created];
    const changed = [...this.#changed];
    const unchanged = count - created.length - changed.length;
    const news = [listed('new', created), listed('changed', changed)].filter((text) => text !== '');
    logger.log(
      `${counted(count, 'recurring schedule')} of this node${news.length > 0 ? `; ${news.join('; ')}` : ''}`,
    );
    events.emit('schedules_registered', { created, changed, unchanged });
  }

  async #tellRenamed(annotated: readonly AnnotatedSchedule[]): Promise<void> {
    const { store, logger, until } = this.parts;
    const created = annotated.filter(({ spec }) => this.#created.has(spec.id) && hasDefaultId(spec));
    if (created.length === 0) return;
    const own = new Set(annotated.map(({ spec }) => spec.id));
    const others: ScheduleRow[] = [];
    for (let after: string | undefined; ;) {
      const page = await until('registration of schedules', () =>
        store.list({ after, limit: PAGE, origin: 'annotation' }),
      );
      others.push(...page.filter(({ id }) => !own.has(id)));
      after = page.at(-1)?.id;
      if (page.length < PAGE) break;
    }
    for (const schedule of created) {
      const old = others.find((row) => looksRenamed(row, schedule));
      if (!old) continue;
      logger.warn(
        `the recurring schedule ${showValue(schedule.spec.id)} is new, and ${showValue(old.id)}, which this node does not have, is of a method of the ` +
          'same name at the same times: if a class was renamed (or minified), both run until no node has the old one; give ' +
          `its @Recurring an id (id: ${showValue(old.id)} goes on with the old one)`,
      );
    }
  }
}

function listed(what: string, ids: readonly string[]): string {
  return ids.length === 0 ? '' : `${ids.length} ${what}: ${shownIds(ids)}`;
}

export function shownIds(ids: readonly string[], maxLength?: number): string {
  const shown = ids.slice(0, MOST_IDS).map((id) => showValue(id, maxLength));
  return `${shown.join(', ')}${ids.length > MOST_IDS ? ', …' : ''}`;
}

/**
 * What registering an annotation writes over the stored schedule; undefined: nothing, it says the same. Pure.
 *
 * When it is due next is left as it is unless its times are others: what a deploy or an outage passed over is seen by whoever
 * fires next, and nothing runs because of a deploy. What did not run for a while (removed, disabled, broken) begins afresh.
 * A paused one stays paused.
 */
export function annotatedWrite(
  spec: ScheduleSpec,
  row: ScheduleRow | undefined,
  now: Date,
  rules: RuleCache,
): ScheduleWrite | undefined {
  if (!row) return { spec, revision: undefined, anchor: now, nextAt: firstAt(spec, now, rules) };
  const isWhole = row.fault === undefined && row.removedAt === undefined;
  if (isWhole && isDeepStrictEqual(comparable(spec), comparable(row))) return undefined;
  const { revision, anchor } = row;
  const timing = ['expression', 'timeZone', 'enabled', 'scope'] as const;
  if (isWhole && timing.every((key) => spec[key] === row[key]))
    return { spec, revision, anchor, nextAt: 'keep' };
  return { spec, revision, anchor: now, nextAt: row.paused ? undefined : firstAt(spec, now, rules) };
}

function firstAt(spec: ScheduleSpec, now: Date, rules: RuleCache): Date | undefined {
  if (!spec.enabled || spec.scope === 'node') return undefined;
  return rules.of(spec).next(now, now);
}

/** The payload is compared as what it means: the database may write it in another way. */
function comparable(spec: ScheduleSpec): unknown {
  const { id, name, expression, timeZone, origin, owner, misfire, overlap, jitterMs, scope, enabled } = spec;
  const {
    name: jobName,
    version,
    lane,
    priority,
    payload,
    maxRetries,
    backoff,
    timeoutMs,
    tags,
  } = spec.template;
  return {
    schedule: [id, name, expression, timeZone, origin, owner, misfire, overlap, jitterMs, scope, enabled],
    businessKey: spec.businessKey,
    template: [jobName, version, lane, priority, JSON.parse(payload), maxRetries, backoff, timeoutMs, tags],
  };
}

/** An id that nobody gave is the class and the method. */
const hasDefaultId = ({ id, owner }: ScheduleSpec): boolean => id === owner;

/**
 * A class that was renamed, or minified, changes the ids of its schedules where none are given: the old one looks removed and the
 * new one begins afresh.
 */
function looksRenamed(old: ScheduleRow, { spec, method }: AnnotatedSchedule): boolean {
  const hasSameTimes = old.expression === spec.expression && old.timeZone === spec.timeZone;
  return hasDefaultId(old) && hasSameTimes && old.id.split('.').at(-1) === method;
}

export interface ScheduleSweepParts {
  readonly store: Pick<ScheduleStore, 'sweep' | 'forget'>;
  /** An annotated schedule that no node has had for longer is removed. */
  readonly convergenceMs: number;
  /** Occurrences are kept for so long, as the history of jobs is. */
  readonly historyMs: number;
  readonly logger: Pick<LineLogger, 'warn'>;
}

/**
 * The upkeep of recurring schedules, which one node of the cluster does at a time. Schedules whose annotation is gone are removed
 * only when no node had them for a while: during a deploy the nodes of the old version live on. It never touches those that were
 * created in code.
 */
export class ScheduleSweep {
  constructor(private readonly parts: ScheduleSweepParts) {}

  async run(): Promise<void> {
    const { store, convergenceMs, logger } = this.parts;
    const removed = await store.sweep(convergenceMs);
    if (removed.length === 0) return;
    logger.warn(
      `${counted(removed.length, 'recurring schedule')} removed, with the jobs of ${removed.length === 1 ? 'it' : 'them'} that wait, since no node has had the annotation for ` +
        `${Math.round(convergenceMs / 1_000)} s: ${shownIds(removed)}`,
    );
  }

  async forget(signal?: AbortSignal): Promise<void> {
    await this.parts.store.forget(this.parts.historyMs, signal);
  }
}
