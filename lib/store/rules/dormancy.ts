/**
 * Decides which `@Recurring` schedules are dormant, and which jobs a schedule keeps from starting. The memory store and the
 * MongoDB store call these rules. PostgreSQL has the same rules as SQL in `update_dormancy` and `hold_schedule_jobs`.
 *
 * A job is kept from starting by an ordinary pause, because every claim, outcome and rescue already respects a pause, also
 * on a node of 0.4.0. A `ScheduleHold` on the job tells that pause apart from an operator's.
 */
import type { ControlAction } from '../jobs/job-control.js';
import type { ScheduleRow } from '../schedules/schedule-store.js';
import { isControllable } from './actions.js';
import type { JobState } from './job-state.js';
import { isStale } from './nodes.js';

/** Why a job was paused: its schedule is dormant, or was deleted while the job was running. These values are stored. */
export type ScheduleHold = 'dormant' | 'deleted';

export interface DeclaringNode {
  readonly state: 'running' | 'draining';
  readonly startedAt: Date;
  readonly heartbeatAt: Date;
  /** A node of the test kit has no grace period, because it sends no heartbeats. */
  readonly graceMs?: number | undefined;
  readonly schedules?: readonly string[] | undefined;
}

const isLiveAt = (node: DeclaringNode, time: Date): boolean =>
  node.state === 'running' && !(node.graceMs && isStale(node, 0, time));

/**
 * Returns the ids of the schedules that stay awake. After an outage of the database, every heartbeat is overdue. So a
 * node counts until it is declared dead, unless it was already overdue when the newest node started.
 *
 * Without a worker, nothing fires or runs, so `mayMark` is false, and a stopped cluster keeps its schedules as they are.
 * A sweep shows that a worker is there, unless that worker may be shutting down.
 */
export function declarationsOf(
  nodes: readonly DeclaringNode[],
  isSweep: boolean,
): {
  readonly declared: ReadonlySet<string>;
  readonly mayMark: boolean;
} {
  const newest = new Date(Math.max(0, ...nodes.map(({ startedAt }) => startedAt.getTime())));
  const live = nodes.filter((node) => isLiveAt(node, newest));
  return {
    declared: new Set(live.flatMap(({ schedules = [] }) => schedules)),
    mayMark:
      live.some(({ graceMs }) => graceMs) || (isSweep && nodes.every(({ state }) => state === 'running')),
  };
}

/** Returns `ScheduleRow.dormant`, which is also true while no node is left to mark the schedule. */
export function isDormant(
  { id, origin, removedAt }: Pick<ScheduleRow, 'id' | 'origin' | 'removedAt'>,
  nodes: readonly DeclaringNode[],
  now: Date,
): boolean {
  if (origin !== 'annotation' || removedAt) return false;
  return !nodes.some((node) => node.schedules?.includes(id) && isLiveAt(node, now));
}

/** True if a dormant or deleted schedule must pause the job. Compensations run even without the schedule. */
export function needsHold(job: JobState): boolean {
  return job.undo !== 'begun' && isControllable(job, 'pause');
}

/** Returns what happens to a job whose schedule was deleted while it ran, or undefined while its execution continues. */
export function actionAfterDeletion({ status, undo }: JobState): ControlAction | undefined {
  if (status !== 'paused') return undefined;
  return undo === 'begun' ? { kind: 'resume' } : { kind: 'cancel' };
}
