/** Describes a node for its registration. Other nodes, `explain` and `diagnose` know only this about the node's code. */
import { featuresOf } from '../../jobs/rules/features.js';
import { plainNamesOf, type RegisteredHandler } from '../../jobs/handler-registry.js';
import { failureHandlersOf } from '../../jobs/definition/job-failure.js';
import type { AnnotatedSchedule } from '../../jobs/definition/recurrence.js';
import { rankOf } from '../../jobs/definition/priority.js';
import { needsTenant } from '../../jobs/rules/tenants.js';
import { settingsOf } from '../../schedules/schedule-votes.js';
import { disabledPriorities, type ServedLane } from '../../settings/lanes.js';
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { NodeRegistration } from '../../store/nodes/membership.js';

export type NodeDescription = Omit<NodeRegistration, 'id' | 'host' | 'pid' | 'process' | 'cordoned'>;

/** Returns the data with which a node registers: its lanes, handlers, schedules, features and capacity. */
export function describeNode(
  version: string,
  settings: WorkerSettings,
  lanes: readonly ServedLane[],
  handlers: readonly RegisteredHandler[],
  schedules: readonly AnnotatedSchedule[],
  groupMembers: readonly string[] | undefined,
  bootedAtMs: number | undefined,
): NodeDescription {
  const expiries = handlers.flatMap(({ definition: { name, expiresInMs } }) =>
    expiresInMs === undefined ? [] : [[name, expiresInMs] as const],
  );
  const { historyMs, deadLetterMs } = settings.retention;
  const chunked = handlers.flatMap(({ chunk, definition }) => (chunk ? definition.name : []));
  return {
    version,
    lanes: lanes.map(({ lane }) => lane),
    handlers: handlers.map(({ definition }) => definition.name),
    failureHandlers: failureHandlersOf(handlers),
    schedules: schedules.map(({ spec }) => spec.id),
    disabled: disabledPriorities(lanes),
    graceMs: settings.heartbeat.graceMs,
    features: featuresOf(settings),
    profile: {
      steps: true,
      hashedKeys: true,
      permitGraceMs: settings.permitGraceMs,
      priorityBoostMs: settings.priorityBoostMs,
      versions: handlers.map(({ definition }) => definition.version),
      placements: handlers.map(({ definition: job }) => [job.lane, rankOf(job.priority), needsTenant(job)]),
      ...(settings.context?.tenant !== undefined && { tenantField: settings.context.tenant }),
      ...(groupMembers && { groupMembers }),
      ...(schedules.length > 0 && { schedules: settingsOf(schedules, bootedAtMs) }),
      ...(expiries.length > 0 && { expiresInMs: Object.fromEntries(expiries) }),
      ...(chunked.length > 0 && { chunked }),
      ...(settings.encryption && { plainNames: plainNamesOf(handlers) }),
      keepsNeededAfter: { historyMs, deadLetterMs },
      slots: settings.concurrency,
      lanes: lanes.map(({ lane, concurrency, reserved }) => ({ lane, concurrency, reserved })),
    },
  };
}
