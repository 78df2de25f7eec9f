/**
 * Finds out why the schedules that this node fires skip runs. `StuckJobs` calls this, because the job that blocks a schedule
 * may wait, sleep or be paused, and is then on no node. Nothing is read while no run is skipped.
 */
import type { StuckJob } from '../../events/ratchet-monitor.js';
import { tenantOf } from '../../jobs/values/job-extras.js';
import { areOtherTenants } from '../../jobs/rules/tenants.js';
import { parseExtras } from '../../schedules/template-extras.js';
import { RuleCache } from '../../schedules/time/recurrence-rule.js';
import type { JobRecords } from '../../store/jobs/job-records.js';
import { MAX_WAITING_OCCURRENCES, type ScheduleStore } from '../../store/schedules/schedule-store.js';
import type { NodeBasics } from '../basics/node-basics.js';

export const MIN_SKIPS = 3;
export const READ_EVERY_MS = 60_000;
export const MAX_READS_PER_CHECK = 20;

export interface SkippedRunsParts extends Pick<NodeBasics, 'clock' | 'logger' | 'events'> {
  readonly schedules: Pick<ScheduleStore, 'occurrences' | 'byIds' | 'liveJobId'>;
  readonly jobs: Pick<JobRecords, 'get'>;
  readonly hasTenants: boolean;
}

export class SkippedRuns {
  /** The schedules that have skipped a run, in the order of their next read. */
  readonly #watched = new Map<
    string,
    { readonly sinceMs: number; readonly skippedAt?: Date; readonly blocker?: StuckJob }
  >();
  readonly #rules = new RuleCache();

  constructor(private readonly parts: SkippedRunsParts) {
    parts.events.on('schedule_skipped', ({ scheduleId: id, scheduledFor, reason, heldBy }) => {
      // If a read fails, the next skip tries again.
      if (heldBy && parts.hasTenants) this.#warnOfOtherTenant(id, heldBy).catch(() => undefined);
      if (!this.#watched.has(id))
        this.#watched.set(id, {
          sinceMs: parts.clock.monotonicMs(),
          ...(reason === 'overlap' && { skippedAt: scheduledFor }),
        });
      if (reason === 'queue_full')
        parts.logger.warn('SCHEDULE_QUEUE_FULL', { schedule: id, count: MAX_WAITING_OCCURRENCES });
    });
  }

  report(): StuckJob[] {
    return [...this.#watched.values()].flatMap(({ blocker }) => blocker ?? []);
  }

  async check(): Promise<void> {
    const nowMs = this.parts.clock.monotonicMs();
    const due = [...this.#watched].filter(([, { sinceMs }]) => nowMs - sinceMs >= READ_EVERY_MS);
    for (const [id, { skippedAt }] of due.slice(0, MAX_READS_PER_CHECK)) {
      if (skippedAt) await this.#warnOfDelay(id, skippedAt);
      const blocker = await this.#blockerOf(id);
      this.#watched.delete(id);
      if (blocker) this.#watched.set(id, { sinceMs: nowMs, blocker });
    }
  }

  async #warnOfOtherTenant(id: string, heldBy: string): Promise<void> {
    const { schedules, jobs, logger } = this.parts;
    const holder = tenantOf((await jobs.get(heldBy))?.metadata);
    const { tenant } = parseExtras((await schedules.byIds([id])).schedules[0]?.template.extras);
    if (areOtherTenants(tenant, holder)) logger.warn('SCHEDULE_KEY_OF_OTHER_TENANT', { schedule: id });
  }

  /** Users expect a skip behind a slow run, but not behind a retry or jitter. So one such skip is enough for a warning. */
  async #warnOfDelay(scheduleId: string, before: Date): Promise<void> {
    const { schedules, jobs, logger } = this.parts;
    const [run] = await schedules.occurrences({ scheduleId, before, limit: 1 });
    const job = run?.jobId && (await jobs.get(run.jobId));
    if (!job) return;
    const wasRetried = job.failures > 0 && job.executions > 1;
    if (!wasRetried && job.scheduledAt < before) return;
    logger.warn('SCHEDULE_SKIPPED_BY_DELAY', {
      schedule: scheduleId,
      time: before.toISOString(),
      id: job.id,
      jobName: job.name,
    });
  }

  async #blockerOf(scheduleId: string): Promise<StuckJob | undefined> {
    const { schedules: store, jobs } = this.parts;
    const skips = await store.occurrences({ scheduleId, limit: MIN_SKIPS });
    if (!skips.every(({ outcome }) => outcome === 'skipped')) return undefined;
    const heldBy = skips[0]?.heldBy;
    const jobId = heldBy ?? (await store.liveJobId(scheduleId));
    const job = jobId && (await jobs.get(jobId));
    if (!job || job.endedAt) return undefined;
    const { name, lane, status, createdAt } = job;
    // The node that runs the job reports this case.
    if (status === 'running' && skips.length === MIN_SKIPS && !heldBy) return undefined;
    const { now, schedules } = await store.byIds([scheduleId]);
    // A job that only waits for a slot or a permit is not stuck. `diagnose` reports what holds up its lane.
    const { cause } = job.waitingFor ?? {};
    const waitsForPermit = cause !== undefined && cause !== 'paused' && cause !== 'blocked';
    if (status === 'pending' ? job.scheduledAt <= now : waitsForPermit) return undefined;
    const [row] = schedules;
    if (!row?.nextAt || row.fault || row.dormant || now.getTime() - createdAt.getTime() < READ_EVERY_MS)
      return undefined;
    // The due times are counted, because retention deletes the earlier skips of a weekly or monthly schedule.
    let at: Date | undefined = new Date(Math.max(...[createdAt, row.createdAt, row.lastAt ?? 0].map(Number)));
    for (let count = 0; at && count < MIN_SKIPS; count += 1) at = this.#rules.of(row).next(at, row.anchor);
    return at && at < row.nextAt
      ? { jobId, name, lane, runningMs: 0, schedule: scheduleId, status }
      : undefined;
  }
}
