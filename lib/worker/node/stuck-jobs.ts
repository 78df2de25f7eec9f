/**
 * Finds running jobs that may hang, for the log and the node's snapshot. The periodic task of `BlockedLanes` calls this.
 * A job is only reported and never stopped, because a slow job looks the same.
 */
import type { StuckJob } from '../../events/ratchet-monitor.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import { freeStuckJob } from '../../store/findings/fixes.js';
import { mayBeStuck } from '../../store/findings/words.js';
import type { ClaimedJob } from '../../store/queue/exchange.js';
import type { WorkerBucket } from '../buckets/bucket.js';
import type { SlotHolder } from '../buckets/running.js';
import {
  MAX_READS_PER_CHECK,
  MIN_SKIPS,
  READ_EVERY_MS,
  SkippedRuns,
  type SkippedRunsParts,
} from './skipped-runs.js';

const MAX_QUIET_MS = 3_600_000;

export interface StuckJobsParts extends SkippedRunsParts {
  readonly buckets: { readonly all: readonly WorkerBucket[] };
}

export class StuckJobs {
  /** The job's age when its schedule was last read, and the schedule's id if the job has caused too many skips. */
  readonly #reads = new WeakMap<ClaimedJob, { readonly ageMs: number; readonly schedule?: string }>();
  readonly #skipped: SkippedRuns;

  constructor(private readonly parts: StuckJobsParts) {
    this.#skipped = new SkippedRuns(parts);
  }

  report(): StuckJob[] {
    const running = this.#holders().flatMap(({ job, ageMs, quietMs }) => {
      const schedule = this.#reads.get(job)?.schedule;
      if (schedule === undefined && quietMs < MAX_QUIET_MS) return [];
      const { id: jobId, name, lane } = job;
      return { jobId, name, lane, runningMs: Math.round(ageMs), ...(schedule && { schedule }) };
    });
    return [...running, ...this.#skipped.report()];
  }

  async check(): Promise<void> {
    const unreadMs = ({ job, ageMs }: SlotHolder): number => ageMs - (this.#reads.get(job)?.ageMs ?? 0);
    const due = this.#holders()
      .filter((holder) => unreadMs(holder) >= READ_EVERY_MS && recurrenceOf(holder.job.metadata))
      .sort((one, other) => unreadMs(other) - unreadMs(one));
    for (const holder of due.slice(0, MAX_READS_PER_CHECK)) await this.#readSkips(holder);
    await this.#skipped.check();
    for (const job of this.report())
      this.parts.logger.warn('JOB_STUCK', {
        jobName: job.name,
        id: job.jobId,
        problem: mayBeStuck(job),
        fix: freeStuckJob(job),
      });
  }

  /** The store is asked, because any node may have fired the schedule. */
  async #readSkips({ job, ageMs }: SlotHolder): Promise<void> {
    const recurrence = recurrenceOf(job.metadata);
    if (!recurrence) return;
    const { scheduleId, scheduledFor: since } = recurrence;
    const latest = await this.parts.schedules.occurrences({ scheduleId, since, limit: MIN_SKIPS });
    const skips = latest.filter(({ outcome, heldBy }) => outcome === 'skipped' && !heldBy).length;
    this.#reads.set(job, { ageMs, ...(skips === MIN_SKIPS && { schedule: scheduleId }) });
  }

  /** Aborted handlers are left out, because `HungHandlerWatch` reports them. */
  #holders(): SlotHolder[] {
    return this.parts.buckets.all
      .flatMap(({ running }) => running.holders())
      .filter(({ aborted }) => !aborted);
  }
}
