/**
 * Fires recurring schedules for `RatchetTester`. In a shared database, it must not fire the schedules of other
 * applications.
 */
import { ratchetError, type RatchetErrorOf } from '../errors/catalogue.js';
import { IF_BUSY } from '../store/rules/occurrences.js';
import { defined } from '../support/collections/defined.js';
import { pick } from '../support/collections/pick.js';
import { nearest } from '../errors/wording.js';
import { SCHEDULE_ATTRIBUTES } from '../jobs/definition/job-attributes.js';
import { type Recurrence, recurrenceMetadata } from '../jobs/definition/recurrence.js';
import { jitterOf, maxJitterMs } from '../schedules/occurrence-planner.js';
import { whyNotStored } from '../schedules/schedule-overrides.js';
import { OccurrenceReport } from '../schedules/schedule-reports.js';
import { cancelLeftJobs } from '../schedules/schedule-upkeep.js';
import { RuleCache } from '../schedules/time/recurrence-rule.js';
import type { NewJob } from '../store/jobs/new-job.js';
import type { Firing, PlannedRun, ScheduleRow, ScheduleStore } from '../store/schedules/schedule-store.js';
import type { Input } from '../support/input/reader.js';
import { newId } from '../support/randomness.js';
import type { RatchetTesterParts } from './test-executions.js';
import { schedulePages } from '../client/schedules/tenant-schedules.js';

/**
 * The option `schedules` of the test kit: `false` for no schedule, a list of ids, or a function that is called with each
 * id.
 */
export type SchedulesOption = boolean | readonly string[] | ((scheduleId: string) => boolean);

/** Returns true if the test clock fires the schedule. */
export type ScheduleFilter = (scheduleId: string) => boolean;

export function readScheduleFilter(input: Input): ScheduleFilter {
  const { value = true } = input;
  if (typeof value === 'function') return value as ScheduleFilter;
  if (typeof value === 'boolean') return () => value;
  return Array.isArray(value) && value.every((id) => typeof id === 'string')
    ? (id) => value.includes(id)
    : input.refuse('false, an array of schedule ids, or a function that returns true for the ids that fire');
}

/** A schedule that has a next due time. */
type Timed = ScheduleRow & { readonly nextAt: Date };

/**
 * The maximum number of due occurrences of one schedule that are fired in one request. The rest go into the next
 * request.
 */
const MAX_RUNS = 1_000;
/** The maximum number of schedules that one query lists, or creates jobs for. */
const LIMIT = 500;

/**
 * Fires the schedules of an application under test when the tester moves the clock past their due times. Each
 * occurrence fires at its own time, so no occurrence is missed.
 */
export class TestSchedules {
  readonly #rules = new RuleCache();
  readonly #report: OccurrenceReport;
  /** The id of the schedule that created a job, by job id. */
  readonly #scheduleOfJob = new Map<string | undefined, string>();

  constructor(private readonly parts: RatchetTesterParts & { readonly fires: ScheduleFilter }) {
    this.#report = new OccurrenceReport(parts);
    parts.events.on('schedule_fired', ({ jobId, scheduleId }) => this.#scheduleOfJob.set(jobId, scheduleId));
  }

  /** Returns the id of the schedule that created a job, if a schedule did. */
  scheduleOf(jobId: string): string | undefined {
    return this.#scheduleOfJob.get(jobId);
  }

  /** Fires the due schedules. `nextInMs` is the time until the next occurrence, or undefined if there is none. */
  async fireDue(): Promise<{ readonly fired: boolean; readonly nextInMs?: number }> {
    const { schedules: store } = this.parts;
    for (let fired = false; ; fired = true) {
      const { now, schedules } = await this.#own(store);
      const due = schedules.filter(({ nextAt }) => nextAt <= now);
      if (due.length === 0) {
        const waits = schedules.map(({ nextAt }) => nextAt.getTime() - now.getTime());
        return { fired, nextInMs: waits.length > 0 ? Math.min(...waits) : undefined };
      }
      await this.#fire(store, due, now);
    }
  }

  /**
   * Creates the next job of each schedule with `overlap: 'queue'`, if the previous job has ended and a run is queued.
   * Also cancels a job whose schedule was deleted during its last execution.
   */
  async promote(): Promise<void> {
    const { schedules, handlers } = this.parts;
    // Skip the query if this app has no `@Recurring` method and has not fired a schedule yet. No run can be queued
    // then.
    if (this.#scheduleOfJob.size === 0 && handlers.schedules().length === 0) return;
    await cancelLeftJobs({ ...this.parts, store: schedules });
    this.#report.fired(await schedules.promote(LIMIT, (held) => this.#report.held(held)));
  }

  /** Enqueues a job for a schedule now, even if the schedule is not due. Returns the id of the job. */
  async fire(id: string, overrides: Partial<Omit<Recurrence, 'scheduleId'>>): Promise<string> {
    const { source, schedules: store, intake } = this.parts;
    const row = (await store.byIds([id])).schedules[0];
    if (!row || row.removedAt) throw await this.#notFound(id);
    this.parts.events.emit('schedule_used', { scheduleId: id });
    const isPlain = Object.values<unknown>(overrides).every((value) => value === undefined);
    if (row.scope === 'cluster' && isPlain) {
      const fired = await store.trigger({ id, jobId: newId(), ifBusy: 'run' });
      if (fired?.outcome === 'enqueued') {
        this.#report.fired([fired.job]);
        return fired.job.jobId;
      }
    }
    const job = occurrenceJob(row, { previous: row.lastAt, ...overrides }, await source.store.jobs.now());
    // A real node runs a schedule with `scope: 'node'` regardless of its lane. To match that, put the job in a lane
    // that the tester serves.
    const lane = (row.scope === 'node' ? this.parts.settings.serveLanes?.[0] : undefined) ?? job.lane;
    await intake.submit(Promise.resolve({ ...job, lane }), false);
    return job.id;
  }

  /**
   * Returns this application's schedules that have a next due time, from both `@Recurring` and `RecurringScheduler`,
   * without those that the option `schedules` leaves out.
   * `ScheduleStore.due` is not used, because it takes the lease for firing schedules. If a test has moved the clock
   * forward, that lease would expire far in the future and block later tests.
   */
  async #own(store: ScheduleStore): Promise<{ readonly now: Date; readonly schedules: readonly Timed[] }> {
    const { shared } = this.parts.source;
    const ids = this.parts.handlers.schedules().map(({ spec }) => spec.id);
    const { now, schedules } = await store.byIds(ids);
    const own = schedules.filter(({ origin }) => origin === 'annotation');
    for await (const page of schedulePages(store, { origin: 'api' }))
      own.push(...page.filter(({ id }) => !shared || shared.firesFrom(id)));
    return {
      now,
      schedules: own.filter((row): row is Timed => row.nextAt !== undefined && this.parts.fires(row.id)),
    };
  }

  #plan(schedule: Timed, now: Date): Firing {
    const { id, revision, nextAt, anchor, overlap } = schedule;
    const rule = this.#rules.of(schedule);
    const runs: PlannedRun[] = [];
    // Skip the occurrences that became due between an earlier test run and the start of this application.
    const from = this.parts.source.shared?.firesFrom(id) ?? nextAt;
    let at = nextAt < from ? rule.next(from, anchor) : this.#rules.dueAt(schedule, nextAt);
    while (at && at <= now && runs.length < MAX_RUNS) {
      const delayMs = jitterOf(id, at, maxJitterMs(schedule, at));
      runs.push({ at, jobId: newId(), delayMs, missed: 0, ifBusy: IF_BUSY[overlap] });
      at = rule.next(at, anchor);
    }
    return { id, revision, nextAt, advanceTo: at, runs, missed: [] };
  }

  async #fire(store: ScheduleStore, due: readonly Timed[], now: Date): Promise<void> {
    // With `jobs: 'all'`, the schedule may belong to another application, and must still be reset at the end.
    for (const { id } of due) this.parts.source.shared?.schedules.usedIds.add(id);
    const firings = due.map((schedule) => this.#plan(schedule, now));
    const outcomes = await store.fire(firings);
    outcomes.forEach((outcome, index) => {
      const firing = firings[index];
      if (outcome.outcome === 'failed') throw outcome.error;
      if (firing && outcome.outcome === 'fired') this.#report.decided(firing, outcome, due[index]?.template);
    });
  }

  async #notFound(id: string): Promise<RatchetErrorOf<'RECURRING_SCHEDULE_NOT_FOUND'>> {
    const { schedules, handlers } = this.parts;
    const rows = await schedules.list({ limit: MAX_RUNS });
    const ids = [...rows.map((row) => row.id), ...handlers.schedules().map(({ spec }) => spec.id)];
    const reason = whyNotStored(handlers.schedules(), id);
    return ratchetError('RECURRING_SCHEDULE_NOT_FOUND', 'fire', id, nearest(id, ids), reason);
  }
}

/**
 * Builds a job that looks to its handler like a scheduled run. The job does not appear in the schedule's list of
 * occurrences.
 */
function occurrenceJob(
  { id: scheduleId, template }: ScheduleRow,
  { scheduledFor, previous, lastSucceeded = previous, missed = 0 }: Partial<Omit<Recurrence, 'scheduleId'>>,
  now: Date,
): NewJob {
  const { name, version, lane, priority, payload, backoff, timeoutMs, tags } = template;
  return defined({
    id: newId(),
    name,
    version,
    lane,
    priority,
    payload,
    delayMs: 0,
    tags,
    metadata: recurrenceMetadata(
      { scheduleId, scheduledFor: scheduledFor ?? now, previous, lastSucceeded, missed },
      template.extras,
    ),
    ...pick(template, SCHEDULE_ATTRIBUTES),
    backoff,
    timeoutMs,
  });
}
