/**
 * Ends the default retries of a scheduled job before its schedule is due again. With `overlap: 'skip'`, a job that waits
 * for a retry would make that run skip. `Execution` reads the schedule when an attempt fails or is about to time out,
 * and before an attempt that may need it for `ctx.isLastAttempt`.
 * If the schedule cannot be read, the job is retried, and its next failure checks again.
 */
import { errorMessage } from '../../errors/describe-error.js';
import { type Recurrence, recurrenceOf } from '../../jobs/definition/recurrence.js';
import { MISFIRE_AFTER_MS } from '../../schedules/occurrence-planner.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import { inOwnContext, realTime, within } from '../../support/timing/clock.js';
import type { ExecutorParts } from './executor-parts.js';
import type { ExecutionLog } from './outcome.js';

/** A failure waits at most this long for the schedule to be read. */
export const MAX_READ_MS = 2_000;
/** The time that a retry needs to be claimed and to have its outcome recorded. */
const MARGIN_MS = 1_000;

type Parts = Pick<ExecutorParts, 'schedules' | 'clock'>;

/** The names of the scheduled jobs whose handlers have read `ctx.isLastAttempt`, for each node. */
const askingJobs = new WeakMap<Parts, Set<string>>();

export class RetryDeadline {
  readonly #startedMs: number;
  /** The time of the next run that a retry could make skip, on the monotonic clock. */
  #nextRunMs: number | undefined;
  /** True if `ctx.isLastAttempt` was false because the schedule had not been read. The handler relies on that retry. */
  #owesRetry = false;

  private constructor(
    private readonly job: ClaimedJob,
    private readonly run: Recurrence,
    private readonly parts: Parts,
    private readonly log: ExecutionLog,
    private readonly isUndoing: () => boolean,
  ) {
    this.#startedMs = parts.clock.monotonicMs();
  }

  /** Returns undefined if no schedule has created the job. */
  static of(
    job: ClaimedJob,
    parts: Parts,
    log: ExecutionLog,
    isUndoing: () => boolean,
  ): RetryDeadline | undefined {
    const run = recurrenceOf(job.metadata);
    return run && new RetryDeadline(job, run, parts, log, isUndoing);
  }

  /** Reads when the schedule is due next. Never rejects. */
  async read(): Promise<void> {
    const reading = inOwnContext(() => this.#readNextRunMs()).then(
      (atMs) => void (this.#nextRunMs = atMs),
      (error: unknown) => this.log.debug(`The job's schedule could not be read: ${errorMessage(error)}`),
    );
    await within(realTime, MAX_READ_MS, reading);
  }

  /** Reads the schedule before the handler starts. A first attempt pays for that only if its handler is known to ask. */
  readAhead(): Promise<void> | undefined {
    const { name, failures } = this.job;
    return failures > 0 || askingJobs.get(this.parts)?.has(name) ? this.read() : undefined;
  }

  /** A retry that is due sooner than this, and takes as long as this execution, ends in time. An undo is always retried. */
  get leftMs(): number {
    if (this.#owesRetry || this.isUndoing()) return Infinity;
    const nowMs = this.parts.clock.monotonicMs();
    return (this.#nextRunMs ?? Infinity) - nowMs - (nowMs - this.#startedMs) - MARGIN_MS;
  }

  /** Notes that the handler reads `ctx.isLastAttempt`. */
  noteForecast(): void {
    askingJobs.set(this.parts, (askingJobs.get(this.parts) ?? new Set<string>()).add(this.job.name));
    this.#owesRetry = this.#nextRunMs === undefined;
  }

  noteVerdict(isRetrySkipped: boolean): void {
    this.#owesRetry = false;
    if (isRetrySkipped) this.log.warn('SCHEDULE_RETRY_SKIPPED', { schedule: this.run.scheduleId });
  }

  async #readNextRunMs(): Promise<number> {
    const { schedules: store, clock } = this.parts;
    const { scheduleId, scheduledFor } = this.run;
    const askedMs = clock.monotonicMs();
    const { now, schedules } = await store.byIds([scheduleId]);
    const [schedule] = schedules;
    if (schedule?.overlap !== 'skip' || !schedule.nextAt) return Infinity;
    const before = new Date(scheduledFor.getTime() + 1);
    const [occurrence] = await store.occurrences({ scheduleId, since: scheduledFor, before, limit: 1 });
    if (!occurrence || occurrence.triggered) return Infinity;
    const isLate = occurrence.decidedAt.getTime() - scheduledFor.getTime() > MISFIRE_AFTER_MS;
    const isCatchUp = isLate && typeof schedule.misfire === 'object';
    return isCatchUp ? Infinity : askedMs + schedule.nextAt.getTime() - now.getTime();
  }
}
