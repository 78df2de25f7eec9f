import { uuidv7 } from 'uuidv7';
import { defined } from '../support/collections/defined.js';
import { RecurringScheduleNotFoundError } from '../errors/recurring-errors.js';
import { nearest } from '../errors/wording.js';
import { type Recurrence, recurrenceMetadata } from '../jobs/recurrence.js';
import { jitterOf } from '../schedules/occurrence-planner.js';
import { OccurrenceReport } from '../schedules/schedule-reports.js';
import { RuleCache } from '../schedules/time/recurrence-rule.js';
import type { NewJob } from '../store/new-job.js';
import type { Firing, PlannedRun, ScheduleRow, ScheduleStore } from '../store/schedule-store.js';
import type { RatchetTesterParts } from './test-executions.js';

/** A schedule that is due at some time. */
type Timed = ScheduleRow & { readonly nextAt: Date };

/** Runs of one firing; what is due beyond them is of the next. */
const MOST_RUNS = 1_000;
/** Schedules of one look. */
const LIMIT = 500;
const IF_BUSY = { allow: 'run', queue: 'wait', skip: 'skip' } as const;

/**
 * The recurring schedules of an application under test: they fire when the tester moves the clock over them, each occurrence at its
 * time, so that none is ever missed. What other applications have left in a database that is shared stays as it is.
 */
export class TestSchedules {
  readonly #rules = new RuleCache();
  readonly #report: OccurrenceReport;
  #hasFired = false;

  constructor(private readonly parts: RatchetTesterParts) {
    this.#report = new OccurrenceReport(parts);
    parts.events.on('schedule_fired', () => (this.#hasFired = true));
  }

  /** Fires what is due, and says how long it is until something else is; undefined: nothing will be. */
  async look(): Promise<{ readonly fired: boolean; readonly nextInMs?: number }> {
    const { schedules: store } = this.parts;
    if (!store) return { fired: false };
    for (let fired = false; ; fired = true) {
      const { now, schedules } = await this.#own(store);
      const due = schedules.filter(({ nextAt }) => nextAt <= now);
      if (due.length === 0) {
        const waits = schedules.map(({ nextAt }) => nextAt.getTime() - now.getTime());
        return { fired, nextInMs: waits.length > 0 ? Math.min(...waits) : undefined };
      }
      await this.#fire(
        store,
        due.map((schedule) => this.#plan(schedule, now)),
      );
    }
  }

  /** Occurrences that waited for a job that has ended by now become jobs. */
  async promote(): Promise<void> {
    const { schedules, handlers } = this.parts;
    // No occurrence can wait yet, so the store is spared the question.
    if (!schedules || (!this.#hasFired && handlers.schedules().length === 0)) return;
    this.#report.fired(await schedules.promote(LIMIT, (held) => this.#report.held(held)));
  }

  /** An occurrence now, whatever the plan says. Returns the id of its job. */
  async fire(id: string, said: Partial<Omit<Recurrence, 'scheduleId'>>): Promise<string> {
    const { source, schedules: store, intake } = this.parts;
    const row = (await store?.byIds([id]))?.schedules[0];
    if (!store || !row || row.removedAt) throw await this.#notFound(id);
    this.parts.events.emit('schedule_used', { scheduleId: id });
    const isPlain = Object.values<unknown>(said).every((value) => value === undefined);
    if (row.scope === 'cluster' && isPlain) {
      const fired = await store.trigger({ id, jobId: uuidv7(), ifBusy: 'run' });
      if (fired?.outcome === 'enqueued') {
        this.#report.fired([fired.job]);
        return fired.job.jobId;
      }
    }
    const job = occurrenceJob(row, { previous: row.lastAt, ...said }, await source.store.jobs.now());
    // A node runs those of scope `node` whatever lanes it serves.
    const lane = (row.scope === 'node' ? this.parts.settings.serveLanes?.[0] : undefined) ?? job.lane;
    await intake.submit(Promise.resolve({ ...job, lane }));
    return job.id;
  }

  /**
   * Those that may become due, of the annotations and the code of this application. Not by `ScheduleStore.due`: its lease would be held
   * by this journey's clock, beyond the time of whoever comes after it.
   */
  async #own(store: ScheduleStore): Promise<{ readonly now: Date; readonly schedules: readonly Timed[] }> {
    const { shared } = this.parts.source;
    const ids = this.parts.handlers.schedules().map(({ spec }) => spec.id);
    const { now, schedules } = await store.byIds(ids);
    const own = schedules.filter(({ origin }) => origin === 'annotation');
    for (let after: string | undefined; ;) {
      const page = await store.list({ after, limit: LIMIT, origin: 'api' });
      own.push(...page.filter(({ id }) => !shared || shared.firesFrom(id)));
      after = page.at(-1)?.id;
      if (page.length < LIMIT) break;
    }
    return { now, schedules: own.filter((row): row is Timed => row.nextAt !== undefined) };
  }

  #plan(schedule: Timed, now: Date): Firing {
    const { id, revision, nextAt, anchor, overlap, jitterMs } = schedule;
    const rule = this.#rules.of(schedule);
    const runs: PlannedRun[] = [];
    // What has come due since an earlier run of the tests is passed over.
    const from = this.parts.source.shared?.firesFrom(id) ?? nextAt;
    let at = nextAt < from ? rule.next(from, anchor) : this.#rules.dueAt(schedule, nextAt);
    while (at && at <= now && runs.length < MOST_RUNS) {
      const delayMs = jitterOf(id, at, jitterMs);
      runs.push({ at, jobId: uuidv7(), delayMs, missed: 0, ifBusy: IF_BUSY[overlap] });
      at = rule.next(at, anchor);
    }
    return { id, revision, nextAt, advanceTo: at, runs, missed: [] };
  }

  async #fire(store: ScheduleStore, firings: readonly Firing[]): Promise<void> {
    const outcomes = await store.fire(firings);
    outcomes.forEach((outcome, index) => {
      const firing = firings[index];
      if (outcome.outcome === 'failed') throw outcome.error;
      if (firing && outcome.outcome === 'fired') this.#report.decided(firing, outcome);
    });
  }

  async #notFound(id: string): Promise<RecurringScheduleNotFoundError> {
    const { schedules, handlers } = this.parts;
    const rows = (await schedules?.list({ limit: MOST_RUNS })) ?? [];
    const ids = [...rows.map((row) => row.id), ...handlers.schedules().map(({ spec }) => spec.id)];
    return new RecurringScheduleNotFoundError('fire', id, nearest(id, ids));
  }
}

/** A job that stands for an occurrence beside the plan, and is not recorded as one. */
function occurrenceJob(
  { id: scheduleId, template }: ScheduleRow,
  { scheduledFor, previous, missed = 0 }: Partial<Omit<Recurrence, 'scheduleId'>>,
  now: Date,
): NewJob {
  const { name, version, lane, priority, payload, maxRetries, backoff, timeoutMs, tags } = template;
  return defined({
    id: uuidv7(),
    name,
    version,
    lane,
    priority,
    payload,
    delayMs: 0,
    tags,
    metadata: recurrenceMetadata({ scheduleId, scheduledFor: scheduledFor ?? now, previous, missed }),
    maxRetries,
    backoff,
    timeoutMs,
  });
}
