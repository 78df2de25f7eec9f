/** The recurring schedules of one schema, with their occurrences and an index of their live jobs. */
import { RECURRENCE_KEYS, recurrenceOf } from '../../../jobs/recurrence.js';
import { parsed } from '../../../store/rules/claims.js';
import { isLive } from '../../../store/rules/job-state.js';
import { decidePromotion, jobKeyOf, type ScheduleStanding } from '../../../store/rules/occurrences.js';
import type { OccurrenceRow, PlannedRun, ScheduleSpec } from '../../../store/schedule-store.js';
import type { ClusterTable } from '../cluster-table.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';

export interface Run extends PlannedRun {
  /** A trigger has asked for it, and may have given a payload as JSON text. */
  readonly trigger?: { readonly payload: string | undefined };
}

export interface MemorySchedule {
  readonly createdAt: Date;
  /** By the time for which they were planned. */
  readonly occurrences: Map<number, Omit<OccurrenceRow, 'jobStatus'>>;
  /** The oldest first. */
  readonly waiting: Run[];
  spec: ScheduleSpec;
  revision: string;
  updatedAt: Date;
  anchor: Date;
  nextAt: Date | undefined;
  lastAt: Date | undefined;
  paused: boolean;
  fault: string | undefined;
  /** The missed occurrences that no run has been told of. */
  untold: number;
  /** Since when no node has had its annotation. */
  orphanedAt: Date | undefined;
  removedAt: Date | undefined;
}

export class ScheduleTable {
  readonly byId = new Map<string, MemorySchedule>();
  lastRevision = 0;
  readonly #liveJobs = new Map<string, Set<MemoryJob>>();

  constructor(
    private readonly jobs: JobTable,
    private readonly cluster: ClusterTable,
  ) {
    jobs.watch((job, _before, change) => {
      const { metadata } = job.job;
      const id = metadata?.includes(RECURRENCE_KEYS.schedule) && recurrenceOf(parsed(metadata))?.scheduleId;
      if (!id) return;
      const live = this.#liveJobs.get(id) ?? new Set();
      if (change && isLive(change.state)) this.#liveJobs.set(id, live.add(job));
      else if (live.delete(job) && live.size === 0) this.#liveJobs.delete(id);
    });
  }

  liveJobs({ spec }: MemorySchedule): ReadonlySet<MemoryJob> {
    return this.#liveJobs.get(spec.id) ?? new Set();
  }

  /** `heldBy` is the id of the job that holds the schedule's business key, if that job is not of the schedule. */
  standingOf(schedule: MemorySchedule): ScheduleStanding & { readonly heldBy: string | undefined } {
    const { spec, waiting } = schedule;
    const live = this.liveJobs(schedule);
    const key = jobKeyOf(spec);
    const holder = key === undefined ? undefined : this.jobs.holderOf(key);
    const heldBy = holder && !live.has(holder) ? holder.id : undefined;
    const isSwitchedOff = this.cluster.disabledBy(spec.template.lane, spec.template.priority).length > 0;
    return { hasLiveJob: live.size > 0, waiting: waiting.length, isKeyHeld: !!heldBy, heldBy, isSwitchedOff };
  }

  promotable(): MemorySchedule[] {
    return [...this.byId.values()].filter(
      (one) => one.waiting.length > 0 && one.fault === undefined && decidePromotion(this.standingOf(one)),
    );
  }

  /** The time until the next schedule is due, of those that are due later than `afterMs`. */
  nextInMs(now: Date, afterMs = -Infinity): number | undefined {
    let nextMs = Infinity;
    for (const { nextAt } of this.byId.values())
      if (nextAt && nextAt.getTime() > afterMs) nextMs = Math.min(nextMs, nextAt.getTime());
    return nextMs === Infinity ? undefined : Math.max(0, nextMs - now.getTime());
  }
}
