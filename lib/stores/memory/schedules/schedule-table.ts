/**
 * Holds the recurring schedules of one schema in the memory store, with the occurrences and live jobs of each schedule.
 * `MemorySchedules` does most of the reads and writes.
 */
import { RECURRENCE_KEYS, recurrenceOf } from '../../../jobs/definition/recurrence.js';
import { parsed } from '../../../store/rules/claims.js';
import type { FiringState, Occurrence, Run } from '../../../store/rules/firings.js';
import { isLive } from '../../../store/rules/job-state.js';
import { decidePromotion, jobKeyOf, takerOf } from '../../../store/rules/occurrences.js';
import type { ScheduleSpec } from '../../../store/schedules/schedule-store.js';
import type { ClusterTable } from '../cluster-table.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';

export interface MemorySchedule {
  readonly createdAt: Date;
  /** The recorded occurrences, keyed by their scheduled time in milliseconds. */
  readonly occurrences: Map<number, Occurrence>;
  /** The runs that are waiting for an earlier job of the schedule to end, oldest first. */
  readonly waiting: Run[];
  spec: ScheduleSpec;
  revision: string;
  updatedAt: Date;
  anchor: Date;
  nextAt: Date | undefined;
  lastAt: Date | undefined;
  lastSucceeded?: Date | undefined;
  paused: boolean;
  fault: string | undefined;
  /** The number of runs that the schedule has missed, and that no job has been told about yet in `ctx.missed`. */
  untold: number;
  /** Since when no live node declares this `@Recurring` schedule. */
  dormantAt: Date | undefined;
  /** When the last dormancy ended. */
  wokeAt?: Date | undefined;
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
      const run = runOf(job);
      if (!run) return;
      const { scheduleId: id, scheduledFor: at } = run;
      const schedule = change?.state.status === 'succeeded' ? this.byId.get(id) : undefined;
      // A time after `lastAt` belongs to a deleted schedule with the same id, or was made up by a test.
      if (schedule?.lastAt && at <= schedule.lastAt && at >= (schedule.lastSucceeded ?? at))
        schedule.lastSucceeded = at;
      const live = this.#liveJobs.get(id) ?? new Set();
      if (change && isLive(change.state)) this.#liveJobs.set(id, live.add(job));
      else if (live.delete(job) && live.size === 0) this.#liveJobs.delete(id);
    });
  }

  liveJobs({ spec }: MemorySchedule): ReadonlySet<MemoryJob> {
    return this.#liveJobs.get(spec.id) ?? new Set();
  }

  isOfDormantSchedule(job: MemoryJob): boolean {
    const id = runOf(job)?.scheduleId;
    return id !== undefined && this.byId.get(id)?.dormantAt !== undefined;
  }

  allLiveJobs(): MemoryJob[] {
    return [...this.#liveJobs.values()].flatMap((jobs) => [...jobs]);
  }

  /** Returns the state that decides whether the schedule's next run becomes a job, waits or is skipped. */
  stateOf(schedule: MemorySchedule): FiringState {
    const { spec, waiting } = schedule;
    const live = this.liveJobs(schedule);
    const key = jobKeyOf(spec);
    const holder = key === undefined ? undefined : this.jobs.holderOf(key, takerOf(spec));
    const isKeyHeld = holder !== undefined && !live.has(holder);
    const isSwitchedOff = this.cluster.disabledBy(spec.template.lane, spec.template.priority).length > 0;
    return {
      hasLiveJob: live.size > 0,
      waiting: waiting.length,
      isKeyHeld,
      keyHolderId: holder?.id,
      lastSucceeded: schedule.lastSucceeded,
      isSwitchedOff,
    };
  }

  promotable(): MemorySchedule[] {
    return [...this.byId.values()].filter(
      (schedule) =>
        schedule.waiting.length > 0 &&
        schedule.fault === undefined &&
        !schedule.dormantAt &&
        decidePromotion(this.stateOf(schedule)),
    );
  }

  /**
   * Returns the milliseconds until the next schedule is due. Schedules that are due at or before the time `afterMs` are
   * ignored.
   */
  nextInMs(now: Date, afterMs = -Infinity): number | undefined {
    let nextMs = Infinity;
    for (const { nextAt, dormantAt } of this.byId.values())
      if (nextAt && !dormantAt && nextAt.getTime() > afterMs) nextMs = Math.min(nextMs, nextAt.getTime());
    return nextMs === Infinity ? undefined : Math.max(0, nextMs - now.getTime());
  }
}

function runOf({ job: { metadata } }: MemoryJob): ReturnType<typeof recurrenceOf> {
  return metadata?.includes(RECURRENCE_KEYS.schedule) ? recurrenceOf(parsed(metadata)) : undefined;
}
