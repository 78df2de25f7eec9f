/**
 * Compares what the live nodes say about a decorated schedule. `ScheduleAgreement` and `diagnose` share these pure
 * functions, so that both apply the same rule.
 */
import { showValue } from '../errors/wording.js';
import type { AnnotatedSchedule } from '../jobs/definition/recurrence.js';
import { nodesNamed } from '../store/findings/words.js';
import type { NodeView } from '../store/nodes/membership.js';
import type { NodeFacts } from '../store/operations/reason-store.js';

export type ScheduleSettings = NonNullable<NodeView['scheduleSettings']>[number];
type Timing = Pick<ScheduleSettings, 'expression' | 'timeZone' | 'enabled'>;
type Liveness = Pick<NodeFacts, 'state' | 'drainedAt' | 'heartbeatAt' | 'startedAt' | 'graceMs'>;

/** One node's declaration of a schedule. */
export interface Vote {
  readonly node: string;
  readonly settings: ScheduleSettings;
}

export const AGREE_ON_SCHEDULE =
  'Unless this is intended or a deploy is under way, give all nodes the same code and `overrides.schedules`.';

/** Returns the settings that a node reports. Schedules with the scope `node` are left out, because each node decides. */
export function settingsOf(annotated: readonly AnnotatedSchedule[], bootedAtMs?: number): ScheduleSettings[] {
  return annotated
    .filter(({ spec }) => spec.scope === 'cluster')
    .map(({ spec: { id, expression, timeZone, enabled, from, until }, override }) => ({
      ...{ id, expression, timeZone, enabled },
      ...(override?.enabled !== undefined && { isConfigured: true }),
      ...(from && { fromMs: from.getTime() }),
      ...(until && { untilMs: until.getTime() }),
      ...(bootedAtMs !== undefined && { bootedAtMs }),
    }));
}

/**
 * Returns the nodes that have a vote. After an outage of the database, every heartbeat is overdue. So a node counts
 * until it is declared dead, unless it was already overdue when the newest node started.
 */
export function liveNodes<Node extends Liveness>(nodes: readonly Node[], defaultGraceMs = Infinity): Node[] {
  const newestMs = Math.max(...nodes.map(({ startedAt }) => startedAt?.getTime() ?? 0));
  return nodes.filter(
    ({ state, drainedAt, heartbeatAt, graceMs = 0 }) =>
      state === 'running' && !drainedAt && newestMs - heartbeatAt.getTime() <= (graceMs || defaultGraceMs),
  );
}

/** Sorts the nodes by the boot of their processes. A node that registers again after a silence has no newer code than before. */
export function inBootOrder(nodes: readonly NodeView[]): NodeView[] {
  const bootOf = (node: NodeView): number =>
    node.scheduleSettings?.[0]?.bootedAtMs ?? node.startedAt.getTime();
  return nodes.toSorted((one, other) => bootOf(one) - bootOf(other) || (one.id < other.id ? -1 : 1));
}

/** Returns the votes by schedule id, in the order of the nodes. */
export function votesOf(
  nodes: readonly Pick<NodeView, 'id' | 'scheduleSettings'>[],
): ReadonlyMap<string, readonly Vote[]> {
  const votes = nodes.flatMap(({ id: node, scheduleSettings = [] }) =>
    scheduleSettings.map((settings) => ({ id: settings.id, node, settings })),
  );
  return Map.groupBy(votes, ({ id }) => id);
}

/**
 * Returns the votes that can decide. A node whose configuration disables the schedule leaves the decision to the other
 * nodes. So does a node whose decorator disables the schedule, if the configuration of another node enables it.
 */
export function decidingVotes(votes: readonly Vote[]): Vote[] {
  const isSwitchedOn = votes.some(({ settings }) => settings.isConfigured && settings.enabled);
  return votes.filter(({ settings }) => settings.enabled || !(settings.isConfigured ?? isSwitchedOn));
}

/** Two schedules are due at the same times if this returns the same string for both. */
export function describeTiming(timing: Timing): string {
  return timing.enabled ? `"${timing.expression}" in ${timing.timeZone}` : 'disabled';
}

/** Says how the nodes disagree and which settings hold, or returns undefined if they agree. */
export function describeDisagreement(
  id: string,
  votes: readonly Vote[],
  stored?: Timing,
): string | undefined {
  const timingsOf = (some: readonly Vote[]): Set<string> =>
    new Set(some.map(({ settings }) => describeTiming(settings)));
  const deciding = decidingVotes(votes);
  if (timingsOf(votes).size < 2) return undefined;
  const sides = [...Map.groupBy(votes, ({ settings }) => describeTiming(settings))].map(
    ([timing, same]) => `${timing} on ${nodesNamed(same.map(({ node }) => node))}`,
  );
  const holding = stored ?? (timingsOf(deciding).size > 1 ? undefined : deciding[0]?.settings);
  const outcome = holding
    ? `is ${describeTiming(holding)}`
    : `follows the latest start of ${nodesNamed(deciding.map(({ node }) => node))}`;
  return (
    `The nodes disagree about the recurring schedule ${showValue(id, 200)}: ${sides.join('; ')}. ` +
    `For the whole cluster, the schedule ${outcome}.`
  );
}
