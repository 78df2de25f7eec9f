/**
 * Applies the rules of store/rules/dormancy.ts in the memory store. `MemoryNodes` calls this file when the nodes change, and
 * `MemorySchedules` for its requests.
 */
import {
  actionAfterDeletion,
  declarationsOf,
  type DeclaringNode,
  needsHold,
  type ScheduleHold,
} from '../../../store/rules/dormancy.js';
import type { LeftJob } from '../../../store/schedules/schedule-store.js';
import { actOn } from '../job-actions.js';
import type { MemoryJob } from '../memory-job.js';
import type { MemoryData } from '../memory-session.js';

export function declaringNodes({ cluster }: MemoryData): DeclaringNode[] {
  return [...cluster.nodes.values()].map((node) => ({
    ...node.registration,
    ...node,
    hasUnsavedSchedules: node.registration.profile?.hasUnsavedSchedules,
  }));
}

export function updateDormancy(data: MemoryData, now: Date, isSweep = false): void {
  const { declared, mayMark } = declarationsOf(declaringNodes(data), isSweep);
  for (const schedule of data.schedules.byId.values()) {
    if (schedule.spec.origin !== 'annotation' || schedule.removedAt) continue;
    const jobs = [...data.schedules.liveJobs(schedule)];
    if (declared.has(schedule.spec.id)) {
      if (schedule.dormantAt) schedule.wokeAt = now;
      schedule.dormantAt = undefined;
      for (const job of jobs.filter(({ scheduleHold }) => scheduleHold === 'dormant')) {
        job.scheduleHold = undefined;
        actOn(data, job, { kind: 'resume' }, now);
      }
    } else if (mayMark) {
      schedule.dormantAt ??= now;
      holdJobs(data, jobs, 'dormant', now);
    }
  }
}

export function holdJobs(data: MemoryData, jobs: Iterable<MemoryJob>, hold: ScheduleHold, now: Date): void {
  for (const job of [...jobs]) {
    if (needsHold(job.state)) actOn(data, job, { kind: 'pause' }, now);
    else if (hold === 'dormant') continue;
    job.scheduleHold = hold;
  }
}

export function cancelLeftJobs(data: MemoryData, now: Date, jobIds?: readonly string[]): LeftJob[] {
  const jobs = jobIds?.flatMap((id) => data.jobs.get(id) ?? []) ?? data.schedules.allLiveJobs();
  return jobs.flatMap((job) => {
    const action = job.scheduleHold === 'deleted' && actionAfterDeletion(job.state);
    const changed = action && actOn(data, job, action, now);
    if (!changed) return [];
    job.scheduleHold = undefined;
    return { ...changed, ...(job.state.undo && { undoing: true as const }) };
  });
}
