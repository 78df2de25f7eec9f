/**
 * Decides which `@Recurring` schedules are dormant, and which jobs a schedule keeps from starting. The memory store and the
 * MongoDB store call these rules. PostgreSQL has the same rules as SQL in `schema/schedules/`.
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
  /** See `NodeProfile.hasUnsavedSchedules`. */
  readonly hasUnsavedSchedules?: boolean | undefined;
}

type Identity = Pick<ScheduleRow, 'id' | 'origin' | 'removedAt'>;

const isDecorated = ({ origin, removedAt }: Identity): boolean => origin === 'annotation' && !removedAt;

const isLiveAt = (node: DeclaringNode, time: Date): boolean =>
  node.state === 'running' && !(node.graceMs && isStale(node, 0, time));

/**
 * Returns the ids of the schedules that stay awake. After an outage of the database, every heartbeat is overdue. So a
 * node counts until it is declared dead, unless it was already overdue when the newest node started. A starting
 * node counts once it has saved its schedules.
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
  const live = nodes.filter((node) => isLiveAt(node, newest) && !node.hasUnsavedSchedules);
  return {
    declared: new Set(live.flatMap(({ schedules = [] }) => schedules)),
    mayMark:
      live.some(({ graceMs }) => graceMs) || (isSweep && nodes.every(({ state }) => state === 'running')),
  };
}

/** Returns `ScheduleRow.dormant`, which is also true while no node is left to mark the schedule. */
export function isDormant(schedule: Identity, nodes: readonly DeclaringNode[], now: Date): boolean {
  return isDecorated(schedule) && !isDeclared(schedule, nodes, now);
}

/** True for a `@Recurring` schedule that a live node declares, even if that node is still starting. */
export function isDeclared(schedule: Identity, nodes: readonly DeclaringNode[], now: Date): boolean {
  return (
    isDecorated(schedule) &&
    nodes.some((node) => node.schedules?.includes(schedule.id) && isLiveAt(node, now))
  );
}

/** True if a dormant or deleted schedule must pause the job. Compensations run even without the schedule. */
export function needsHold(job: JobState): boolean {
  return job.undo !== 'begun' && isControllable(job, 'pause');
}

/**
 * Returns the hold of a job that has just been redriven, which replaces the hold with which the job failed. The job waits for
 * a dormant schedule, as a triggered run does. A deleted schedule never returns, so its redriven job is an ordinary job.
 */
export function holdAfterRedrive(job: JobState, isScheduleDormant: boolean): ScheduleHold | undefined {
  return isScheduleDormant && needsHold(job) ? 'dormant' : undefined;
}

/** Returns what happens to a job whose schedule was deleted while it ran, or undefined while its execution continues. */
export function actionAfterDeletion({ status, undo }: JobState): ControlAction | undefined {
  if (status !== 'paused') return undefined;
  return undo === 'begun' ? { kind: 'resume' } : { kind: 'cancel' };
}
