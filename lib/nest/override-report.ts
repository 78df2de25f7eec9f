/**
 * Logs what the module option `overrides` sets, and warns about entries that have no effect. `BootReport` calls this
 * after the last bootstrap hook, because a hook can register handlers.
 */
import { listFirst, nearest, showValue } from '../errors/wording.js';
import type { HandlerRegistry } from '../jobs/handler-registry.js';
import { pathOf } from '../settings/job-overrides.js';
import { defined } from '../support/collections/defined.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import type { ResolvedOptions } from './resolve-options.js';

type Overrides = ResolvedOptions['overrides'];
const MAX_SHOWN = 20;

/** Returns undefined if nothing is overridden. */
export function overridesLine(overrides: Overrides): string | undefined {
  const all = entriesOf(overrides).map(
    ({ kind, name, keys }) => `${kind} ${showValue(name, 200)} (${keys.join(', ')})`,
  );
  return all.length > 0 ? `The option overrides has settings for: ${listFirst(all, MAX_SHOWN)}.` : undefined;
}

/** A handler can still be registered after the boot, so an unknown job or limit gets a log line, and no warning. */
export function reportUnusedOverrides(
  overrides: Overrides,
  handlers: HandlerRegistry,
  logger: EngineLogger,
): void {
  const definitions = handlers.all().flatMap(({ definition, isBuiltIn }) => (isBuiltIn ? [] : definition));
  const schedules = handlers.schedules();
  const ofNode = new Set(schedules.flatMap(({ spec, jobName }) => (spec.scope === 'node' ? jobName : [])));
  const known = {
    job: new Set([...definitions.map(({ name }) => name), ...ofNode]),
    limit: new Set(definitions.flatMap(({ limits = [] }) => limits.map(({ name }) => name))),
    schedule: new Set(schedules.map(({ spec }) => spec.id)),
  };
  for (const { kind, name, keys } of entriesOf(overrides)) {
    const path = pathOf(`${kind}s`, name);
    const warn = (problem: string): boolean => logger.warn('OVERRIDE_UNUSED', { path, problem });
    if (kind === 'job' && ofNode.has(name) && keys.some((key) => key !== 'timeout'))
      warn(
        "is for a schedule with the scope 'node', which creates no jobs. Only timeout applies, so remove the other settings.",
      );
    if (known[kind].has(name)) continue;
    const schedule = schedules.find(({ spec, jobName }) => name === (kind === 'job' ? spec.id : jobName));
    const near = schedule?.spec.id ?? nearest(name, [...known[kind]]);
    const hint = near === undefined ? '' : ` Did you mean ${showValue(near, 300)}?`;
    if (kind === 'schedule')
      warn(`matches no @Recurring schedule of this node, so it has no effect here.${hint}`);
    else if (kind === 'job' && schedule)
      warn(
        `matches no job. That is the id of a schedule, whose job is named ${showValue(schedule.jobName, 300)}.`,
      );
    else if (kind === 'job' && handlers.findElsewhere(name))
      warn('matches no job. That job belongs to another instance. Move the entry there.');
    else if (kind === 'job' && known.limit.has(name))
      warn('matches no job. That is a limit. Move the entry to overrides.limits.');
    else if (kind === 'limit' && known.job.has(name))
      warn('matches no limit. That is a job. Move the entry to overrides.jobs.');
    else logger.log(`${path} matches no ${kind} that this node has a handler for so far.${hint}`);
  }
}

function entriesOf({ jobs, schedules }: Overrides) {
  const maps = { job: jobs.byJob, limit: jobs.byLimit, schedule: schedules };
  return (['job', 'limit', 'schedule'] as const).flatMap((kind) =>
    [...maps[kind]].map(([name, given]) => ({ kind, name, keys: Object.keys(defined(given)) })),
  );
}
