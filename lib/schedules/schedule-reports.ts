/**
 * What is told about firings: wakeups and events, log lines for occurrences that did not run, and the mark on a broken
 * schedule.
 */

import { cleanText, counted, showValue } from '../errors/wording.js';
import type { PriorityRank } from '../jobs/priority.js';
import type { JobTemplate } from '../jobs/recurrence.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { redactSecrets } from '../support/logging/redact-secrets.js';
import { Throttle } from '../support/logging/throttle.js';
import type {
  BrokenSchedule,
  FiredJob,
  Firing,
  FiringOutcome,
  HeldOccurrence,
} from '../store/schedule-store.js';
import type { Clock } from '../support/timing/clock.js';
import type { RecurringParts } from './recurring-parts.js';

/**
 * Tells what has become of occurrences, once that is committed: the nodes of jobs that wait for them, and the listeners of this
 * process. Used by everything that fires: the timer, the queue, and a trigger by hand.
 */
export class OccurrenceReport {
  constructor(private readonly parts: Pick<RecurringParts, 'messages' | 'events'>) {}

  /** Occurrences have become jobs. */
  fired(jobs: readonly FiredJob[]): void {
    const streams = new Map<string, FiredJob>();
    for (const job of jobs) {
      const { scheduleId, at, jobId, missed } = job;
      this.parts.events.emit('schedule_fired', { scheduleId, scheduledFor: at, jobId, missed });
      const stream = `${job.priority}${job.lane}`;
      const earliest = streams.get(stream);
      if (!earliest || job.dueInMs < earliest.dueInMs) streams.set(stream, job);
    }
    for (const { lane, priority, dueInMs } of streams.values()) this.#wake(lane, priority, dueInMs);
  }

  /** What came of a firing that was carried out. */
  decided(
    firing: Firing,
    { jobs, skipped, refused = [], held = [] }: FiringOutcome & { readonly outcome: 'fired' },
  ): void {
    this.fired(jobs);
    const scheduleId = firing.id;
    const [first] = firing.missed;
    const last = firing.missed.at(-1);
    if (first && last) {
      const count = missedCount(firing);
      this.parts.events.emit('schedule_missed', {
        scheduleId,
        scheduledFor: first.from,
        through: last.to,
        count,
      });
    }
    for (const occurrence of held) this.held(occurrence);
    for (const at of refused) {
      this.parts.events.emit('schedule_skipped', {
        scheduleId,
        scheduledFor: at,
        reason: 'priority_disabled',
      });
    }
    for (const at of skipped) {
      const run = firing.runs.find((each) => each.at.getTime() === at.getTime());
      const reason = run?.ifBusy === 'wait' ? 'queue_full' : 'overlap';
      this.parts.events.emit('schedule_skipped', { scheduleId, scheduledFor: at, reason });
    }
  }

  /** An occurrence was skipped for its business key. */
  held({ scheduleId, at, heldBy }: HeldOccurrence): void {
    this.parts.events.emit('schedule_skipped', { scheduleId, scheduledFor: at, reason: 'key_held', heldBy });
  }

  /** The reply was lost: jobs of these templates may be there, and nobody will be told which. */
  unsure(templates: Iterable<Pick<JobTemplate, 'lane' | 'priority'>>): void {
    const streams = new Map([...templates].map((each) => [`${each.priority}${each.lane}`, each]));
    for (const { lane, priority } of streams.values()) this.#wake(lane, priority, 0);
  }

  /** One that is due now was due at its planned time, which claims may have passed. */
  #wake(lane: string, priority: PriorityRank, dueInMs: number): void {
    this.parts.messages.newWork(lane, priority, dueInMs > 0 ? { dueInMs } : { behind: true });
  }
}

export function missedCount({ missed }: Firing): number {
  return missed.reduce((sum, { count }) => sum + count, 0);
}

const MISSED_LINE_EVERY_MS = 10_000;
const REFUSED_LINE_EVERY_MS = 60_000;
/** A line names so many schedules, and counts the rest. */
const MOST_IDS = 5;

/** Adds up occurrences that did not run, for one line of the log however many schedules they belong to. */
export class OccurrenceTally {
  #count = 0;
  readonly #ids = new Set<string>();

  constructor(
    private readonly lines: Throttle,
    private readonly say: (occurrences: string, schedules: string) => void,
  ) {}

  note(id: string, count: number): void {
    if (count === 0) return;
    this.#count += count;
    this.#ids.add(id);
  }

  /** What the throttle holds back now is told with the next line. */
  tell(): void {
    if (this.#count === 0 || !this.lines.allows()) return;
    const ids = [...this.#ids];
    const shown = ids.slice(0, MOST_IDS).map((id) => showValue(id));
    const more = ids.length > MOST_IDS ? `, and of ${ids.length - MOST_IDS} more` : '';
    this.say(counted(this.#count, 'occurrence'), shown.join(', ') + more);
    this.#count = 0;
    this.#ids.clear();
  }
}

/** Occurrences that were missed: nodes were away, or stood still. */
export function missedTally(clock: Clock, logger: Pick<LineLogger, 'warn'>): OccurrenceTally {
  return new OccurrenceTally(new Throttle({ clock, gapMs: MISSED_LINE_EVERY_MS }), (occurrences, schedules) =>
    logger.warn(
      `${occurrences} of recurring schedules passed while no node saw to them, and have no run of their own (misfire): of ${schedules}`,
    ),
  );
}

/** Occurrences whose priority is switched off: a mistake in the settings. */
export function refusedTally(clock: Clock, logger: Pick<LineLogger, 'error'>): OccurrenceTally {
  return new OccurrenceTally(
    new Throttle({ clock, gapMs: REFUSED_LINE_EVERY_MS }),
    (occurrences, schedules) =>
      logger.error(
        `${occurrences} of recurring schedules did not become jobs (PRIORITY_DISABLED), of ${schedules}: every ` +
          'node that serves the lane has switched the priority off; give it a bucket (option "buckets" of the lane), or the schedule another priority',
      ),
  );
}

const FAULT_BYTES = 2_000;
/** More lines at once would be noise: the list of schedules shows all. */
const MOST_LINES = 5;

/** Takes schedules out that cannot be read, planned or fired: they are shown with their fault, and do not run until somebody changes them. */
export class BrokenSchedules {
  constructor(private readonly parts: Pick<RecurringParts, 'store' | 'events' | 'logger'>) {}

  /**
   * False: one of them was changed meanwhile, and may be whole now. Rejects when the database is away; it tries all the same to
   * mark each, since one that cannot be marked must not keep the others.
   */
  async mark(broken: readonly BrokenSchedule[]): Promise<boolean> {
    const { store, events, logger } = this.parts;
    const marked: BrokenSchedule[] = [];
    let failure: { readonly error: unknown } | undefined;
    for (const { id, revision, fault } of broken) {
      const text = cleanText(fault, FAULT_BYTES);
      try {
        if (!(await store.mark(id, revision, { kind: 'broken', fault: text }))) continue;
        marked.push({ id, revision, fault: text });
        events.emit('schedule_broken', { scheduleId: id, fault: text });
      } catch (error) {
        failure = { error };
      }
    }
    for (const { id, fault } of marked.slice(0, MOST_LINES)) {
      logger.error(
        `the recurring schedule ${showValue(id)} is broken, and does not run until it is changed (or its node starts again): ${redactSecrets(fault)}`,
      );
    }
    if (marked.length > MOST_LINES)
      logger.error(
        `${marked.length - MOST_LINES} more recurring schedules are broken: RecurringScheduler.list() shows them`,
      );
    if (failure) throw failure.error;
    return marked.length === broken.length;
  }
}
