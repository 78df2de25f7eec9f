/**
 * Reports what happened when schedules were due: wakes nodes for the new jobs, emits events, logs runs that did not
 * take place, and marks broken schedules. The schedule runners, `ScheduleControl` and the test kit use this file.
 */

import { cleanText, counted, listFirst, showValue } from '../errors/wording.js';
import { withTenant } from '../jobs/values/job-extras.js';
import type { PriorityRank } from '../jobs/definition/priority.js';
import type { JobTemplate } from '../jobs/definition/recurrence.js';
import { brokenScheduleLine } from '../store/rules/occurrences.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import type {
  BrokenSchedule,
  FiredJob,
  Firing,
  FiringOutcome,
  HeldOccurrence,
} from '../store/schedules/schedule-store.js';
import type { Clock } from '../support/timing/clock.js';
import { withRunbook } from '../store/findings/finding.js';
import type { RecurringParts } from './recurring-parts.js';
import { parseExtras } from './template-extras.js';

/**
 * Reports what happened to occurrences, after the store has committed it. It wakes the nodes for new jobs, and emits
 * events in this process. Due schedules, queued occurrences and manual triggers all report through this class.
 */
export class OccurrenceReport {
  constructor(private readonly parts: Pick<RecurringParts, 'messages' | 'events'>) {}

  /** Reports occurrences that have become jobs. Sends one wakeup for each lane and priority. */
  fired(jobs: readonly FiredJob[]): void {
    const streams = new Map<string, FiredJob>();
    for (const job of jobs) {
      const { scheduleId, at: scheduledFor, jobId, missed, tenant } = job;
      this.parts.events.emit(
        'schedule_fired',
        withTenant({ scheduleId, scheduledFor, jobId, missed }, tenant),
      );
      const stream = `${job.priority}${job.lane}`;
      const earliest = streams.get(stream);
      if (!earliest || job.dueInMs < earliest.dueInMs) streams.set(stream, job);
    }
    for (const { lane, priority, dueInMs } of streams.values()) this.#wake(lane, priority, dueInMs);
  }

  /**
   * Reports what happened to the due runs of one schedule: which became jobs, which were missed, and which were
   * skipped.
   */
  decided(
    firing: Firing,
    { jobs, skipped, refused = [], held = [] }: FiringOutcome & { readonly outcome: 'fired' },
    template?: JobTemplate,
  ): void {
    this.fired(jobs);
    const about = withTenant({ scheduleId: firing.id }, parseExtras(template?.extras).tenant);
    const [first] = firing.missed;
    const last = firing.missed.at(-1);
    if (first && last) {
      const count = missedCount(firing);
      this.parts.events.emit('schedule_missed', {
        ...about,
        scheduledFor: first.from,
        through: last.to,
        count,
      });
    }
    for (const occurrence of held) this.held({ ...occurrence, ...about });
    for (const at of refused) {
      this.parts.events.emit('schedule_skipped', { ...about, scheduledFor: at, reason: 'priority_disabled' });
    }
    for (const at of skipped) {
      const run = firing.runs.find((each) => each.at.getTime() === at.getTime());
      const reason = run?.ifBusy === 'wait' ? 'queue_full' : 'overlap';
      this.parts.events.emit('schedule_skipped', { ...about, scheduledFor: at, reason });
    }
  }

  /** Reports an occurrence that was skipped because another job held the schedule's business key. */
  held({ scheduleId, at, heldBy, tenant }: HeldOccurrence): void {
    const about = withTenant({ scheduleId }, tenant);
    this.parts.events.emit('schedule_skipped', { ...about, scheduledFor: at, reason: 'key_held', heldBy });
  }

  /**
   * Wakes the nodes if the database was asked to create jobs for due schedules, but its reply was lost. Any of those
   * jobs may exist, so a wakeup is sent for each lane and priority that the schedules use.
   */
  replyLost(templates: Iterable<Pick<JobTemplate, 'lane' | 'priority'>>): void {
    const streams = new Map([...templates].map((each) => [`${each.priority}${each.lane}`, each]));
    for (const { lane, priority } of streams.values()) this.#wake(lane, priority, 0);
  }

  /**
   * Sends a wakeup for a schedule's new job. Nodes scan for jobs in order of due time, so they may already have passed
   * a job that was due in the past. For such a job, the `behind` flag makes the nodes scan from an earlier time.
   */
  #wake(lane: string, priority: PriorityRank, dueInMs: number): void {
    this.parts.messages.newWork(lane, priority, dueInMs > 0 ? { dueInMs } : { behind: true });
  }
}

export function missedCount({ missed }: Firing): number {
  return missed.reduce((sum, { count }) => sum + count, 0);
}

const REFUSED_LINE_EVERY_MS = 60_000;
/** The maximum number of schedule ids that a log line lists. Further schedules are only counted. */
const MAX_LISTED_IDS = 5;

/** Counts scheduled runs that did not take place, so that one log line can cover many schedules. */
export class OccurrenceCounter {
  #count = 0;
  readonly #ids = new Set<string>();

  /** @param log - Returns false if it has held the line back. */
  constructor(private readonly log: (occurrences: string, schedules: string) => boolean) {}

  note(id: string, count: number): void {
    if (count === 0) return;
    this.#count += count;
    this.#ids.add(id);
  }

  /**
   * Logs the counted occurrences and resets the count. If logging is currently throttled, the count carries over to the
   * next line.
   */
  flush(): void {
    if (this.#count === 0) return;
    const ids = [...this.#ids].map((id) => showValue(id));
    if (!this.log(counted(this.#count, 'occurrence'), listFirst(ids, MAX_LISTED_IDS))) return;
    this.#count = 0;
    this.#ids.clear();
  }
}

/** Returns a counter that warns about occurrences that were missed, because all nodes were down or frozen. */
export function createMissedCounter(logger: EngineLogger): OccurrenceCounter {
  return new OccurrenceCounter((occurrences, schedules) =>
    logger.warn('SCHEDULES_MISSED', { occurrences, schedules }),
  );
}

/**
 * Returns a counter that logs an error for occurrences whose priority is disabled, which is a configuration mistake.
 */
export function createRefusedCounter(clock: Clock, logger: Pick<LineLogger, 'error'>): OccurrenceCounter {
  const lines = new Throttle({ clock, gapMs: REFUSED_LINE_EVERY_MS });
  return new OccurrenceCounter((occurrences, schedules) => {
    if (!lines.allows()) return false;
    logger.error(
      `No job was created for ${occurrences} of recurring schedules (PRIORITY_DISABLED), because every node that ` +
        `serves the lane has disabled the schedule's priority. Affected schedules: ${schedules}. ` +
        "Give that priority a bucket in the lane's buckets option, or give the schedule another priority.",
    );
    return true;
  });
}

const FAULT_BYTES = 2_000;
/** The maximum number of broken schedules that are logged individually. `RecurringScheduler.list` shows all of them. */
const MAX_LOG_LINES = 5;

/**
 * Marks schedules as broken if they cannot be read, planned or fired. A broken schedule is listed with its error
 * (`fault`), and does not run until it is changed.
 */
export class BrokenSchedules {
  constructor(private readonly parts: Pick<RecurringParts, 'store' | 'events' | 'logger'>) {}

  /**
   * Marks and logs the broken schedules. Returns `false` if one of them was edited in the meantime, and so may work
   * again. A database error for one schedule does not stop the others from being marked. The method then rejects at the
   * end.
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
    for (const { id, fault } of marked.slice(0, MAX_LOG_LINES)) {
      logger.error(withRunbook('schedule_broken', brokenScheduleLine(id, fault)));
    }
    if (marked.length > MAX_LOG_LINES)
      logger.error(
        `${counted(marked.length - MAX_LOG_LINES, 'more recurring schedule is', 'more recurring schedules are')} ` +
          'broken. Call RecurringScheduler.list() to see all broken schedules.',
      );
    if (failure) throw failure.error;
    return marked.length === broken.length;
  }
}
