/**
 * Reads the module option `overrides.schedules`, and combines it with the arguments of a decorator. `buildSchedule`
 * calls this at boot. An expression is only checked then, because a disabled schedule needs no valid expression.
 */
import { isRatchetError, ratchetError } from '../errors/catalogue.js';
import { type AnnotatedSchedule, NO_EXPRESSION } from '../jobs/definition/recurrence.js';
import type { OptionSection } from '../support/input/option-section.js';
import { accept } from '../support/input/reader.js';
import { zoneName } from '../support/input/zone-name.js';
import { type ReadScheduleOptions, refuseLongJitter, SCHEDULE_RULES } from './schedule-options.js';
import { parseRule, type RuleSource, type StoredRule } from './time/recurrence-rule.js';

/**
 * Settings that replace those of a `@Recurring`, or of an adopted `@Cron`. `undefined` keeps the decorator's value.
 *
 * A process with `worker: false` needs no expression, and the test kit treats a schedule without one as disabled. To set the
 * lane, priority and retries, use `overrides.jobs`.
 *
 * If nodes disagree, the node that started last decides. When the last node with its settings shuts down or is declared dead,
 * the schedule follows the remaining nodes within one heartbeat.
 */
export interface ScheduleOverride {
  /** A cron expression, an alias such as `'@daily'`, or an interval such as `'@every 15s'` or `{ every: '15s' }`. */
  expression?: string | { readonly every: number | string } | undefined;
  /** An IANA time zone, such as `'Europe/Lisbon'`. */
  timeZone?: string | undefined;
  /**
   * With `false` or `'false'`, the schedule needs no valid expression. A schedule with the scope `cluster` keeps running
   * while another live node enables it.
   *
   * - A disabled schedule keeps its stored expression, and its time zone may be empty. If the schedule has never had an
   *   expression, you cannot list or trigger it.
   * - `true` on any node wins against `enabled: false` in a decorator. Any node with the handler can run the jobs.
   * - If a node enables the schedule again within five minutes, or a shorter `recurring.convergence`, `misfire` applies to the
   *   missed runs. A `resume`, or a deploy that changes the schedule's job or options, restarts this period.
   * - After that period, the schedule starts at its next due time. It also does so if a decorator had disabled it, or if it
   *   became due while disabled and its last node has stopped since.
   * - A `resume` of the disabled schedule drops the overdue runs. With encryption, that call needs the key if the schedule has
   *   a payload.
   */
  enabled?: boolean | string | undefined;
}

type ReadOverride = NonNullable<AnnotatedSchedule['override']>;
export type ScheduleOverrides = ReadonlyMap<string, ReadOverride>;

/** Reads the module option `overrides.schedules`. */
export function readScheduleOverrides(schedules: OptionSection): ScheduleOverrides {
  const read = (schedule: OptionSection): ReadOverride => ({
    expression: schedule.peek('expression'),
    timeZone: schedule.get('timeZone', SCHEDULE_RULES.timeZone),
    enabled: schedule.get('enabled', accept.flag),
  });
  const entries = schedules.keys().map((id) => [id, schedules.section(id, read)] as const);
  return new Map(entries.filter(([, each]) => Object.values(each).some((value) => value !== undefined)));
}

/**
 * Returns the expression and the time zone of a decorated schedule, with the override applied.
 *
 * @throws `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`, `INVALID_RECURRING_OPTION`
 */
export function resolveRule(
  { id, owner, source }: { readonly id: string; readonly owner: string; readonly source: RuleSource },
  options: ReadScheduleOptions & { readonly timeZone: string },
  override: ReadOverride = {},
): StoredRule {
  const originOf = (key: keyof ReadOverride): string =>
    override[key] === undefined ? owner : `${optionName(id, key)} (for ${owner})`;
  const { expression = source, enabled = options.enabled ?? true } = override;
  const givenZone = !enabled && override.timeZone === '' ? undefined : override.timeZone;
  const timeZone = zoneName(givenZone ?? options.timeZone, originOf('timeZone'));
  if (source === NO_EXPRESSION && expression === NO_EXPRESSION) return { expression, timeZone };
  try {
    const origin = originOf('expression');
    const rule = parseRule(expression as RuleSource, timeZone, { hashSeed: id, owner: origin });
    if (enabled) refuseLongJitter(origin, options.jitterMs, rule);
    return rule;
  } catch (error) {
    if (enabled || !isRatchetError(error, 'RECURRING_BAD_EXPRESSION')) throw error;
    return { expression: NO_EXPRESSION, timeZone };
  }
}

/**
 * Only a process that runs schedules calls this, so that other processes boot without the configuration.
 *
 * @throws `INVALID_OPTION` if an enabled schedule has no expression.
 */
export function requireExpressions(annotated: readonly AnnotatedSchedule[]): void {
  const problems = annotated
    .filter(({ spec }) => spec.enabled && spec.expression === NO_EXPRESSION)
    .map(({ spec: { id, owner = id } }) => ({
      option: optionName(id, 'expression'),
      problem:
        `must be set, because the decorator on ${owner} has no expression. Use a value such as "0 6 * * *" or ` +
        `"@every 15s", or set ${optionName(id, 'enabled')} to false.`,
    }));
  if (problems.length > 0) throw ratchetError('INVALID_OPTION', problems);
}

/** Says why a declared schedule is not stored, if it has no expression. */
export function whyNotStored(annotated: readonly AnnotatedSchedule[], id: string): string | undefined {
  if (!annotated.some(({ spec }) => spec.id === id && spec.expression === NO_EXPRESSION)) return undefined;
  return `It is declared, but is disabled and not stored, because it has no valid expression. Set ${optionName(id, 'expression')}.`;
}

const optionName = (id: string, key: string): string => `overrides.schedules.${id}.${key}`;
