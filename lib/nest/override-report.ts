/**
 * Logs what the module option `overrides` sets, and warns about entries that have no effect. `BootReport` calls this
 * after the last bootstrap hook, because a hook can register handlers.
 */
import { nearest, showValue } from '../errors/wording.js';
import type { EngineEventMap, EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import { priorityOf, type PriorityRank } from '../jobs/priority.js';
import { pathOf } from '../settings/job-overrides.js';
import { defined } from '../support/collections/defined.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { ResolvedOptions } from './resolve-options.js';

type Overrides = ResolvedOptions['overrides'];
type StartedJob = EngineEventMap['job_started'];
type RouteKey = keyof typeof DEFAULT_ROUTE;

/** A job gets these values from a producer that knows only the job's name. */
const DEFAULT_ROUTE = { lane: 'default', priority: 'normal' };
const MAX_SHOWN = 20;

/** Returns undefined if nothing is overridden. */
export function overridesLine(overrides: Overrides): string | undefined {
  const all = entriesOf(overrides).map(
    ({ kind, name, keys }) => `${kind} ${showValue(name, 200)} (${keys.join(', ')})`,
  );
  const more = all.length > MAX_SHOWN ? `, and ${all.length - MAX_SHOWN} more` : '';
  return all.length > 0
    ? `The option overrides has settings for: ${all.slice(0, MAX_SHOWN).join(', ')}${more}.`
    : undefined;
}

export function unusedOverrideWarnings(overrides: Overrides, handlers: HandlerRegistry): string[] {
  const definitions = handlers.all().flatMap(({ definition, isBuiltIn }) => (isBuiltIn ? [] : definition));
  const schedules = handlers.schedules();
  const ofNode = new Set(schedules.flatMap(({ spec, jobName }) => (spec.scope === 'node' ? jobName : [])));
  const known = {
    job: new Set([...definitions.map(({ name }) => name), ...ofNode]),
    limit: new Set(definitions.flatMap(({ limits = [] }) => limits.map(({ name }) => name))),
    schedule: new Set(schedules.map(({ spec }) => spec.id)),
  };
  const hintFor = (kind: keyof typeof known, name: string): string => {
    const schedule = schedules.find(({ spec, jobName }) => name === (kind === 'job' ? spec.id : jobName));
    if (kind === 'job' && schedule)
      return ` That is the id of a schedule, whose job is named ${showValue(schedule.jobName, 300)}.`;
    if (kind === 'job' && handlers.findElsewhere(name))
      return ' That job belongs to another instance. Move the entry there.';
    if (kind === 'job' && known.limit.has(name))
      return ' That is a limit. Move the entry to overrides.limits.';
    if (kind === 'limit' && known.job.has(name)) return ' That is a job. Move the entry to overrides.jobs.';
    const near = schedule?.spec.id ?? nearest(name, [...known[kind]]);
    return near === undefined ? '' : ` Did you mean ${showValue(near, 300)}?`;
  };
  return entriesOf(overrides).flatMap(({ kind, name, keys }) => {
    const path = pathOf(`${kind}s`, name);
    if (kind === 'job' && ofNode.has(name) && keys.some((key) => key !== 'timeout'))
      return `${path} is for a schedule with the scope 'node', which creates no jobs. Only timeout applies, so remove the other settings.`;
    if (known[kind].has(name)) return [];
    const hint = hintFor(kind, name);
    return kind === 'schedule'
      ? `${path} matches no @Recurring schedule of this node, so it has no effect here.${hint}`
      : `${path} matches no ${kind} that this node has a handler for so far.${hint} ` +
          'If the handler is registered later or runs on other nodes, you can ignore this warning.';
  });
}

/**
 * Warns once for each name if a job's producer lacked the lane or priority from an override or from `RatchetHandlers`.
 * Also warns once for each replaced lane that this worker does not serve, because it would never see those jobs.
 */
export function watchProducers(
  { overrides, engine: { worker, serveLanes } }: Pick<ResolvedOptions, 'overrides' | 'engine'>,
  handlers: HandlerRegistry,
  events: EngineEvents,
  logger: LineLogger,
): void {
  const { byJob, replacedLanes, replacedPriorities } = overrides.jobs;
  const [warnedNames, warnedLanes] = [new Set<string>(), new Set<string>()];
  const isWatched = ({ isFunction, failureOf, definition }: RegisteredHandler, key: RouteKey): boolean =>
    byJob.get(definition.name)?.[key] !== undefined ||
    (isFunction === true && !failureOf && definition[key] !== DEFAULT_ROUTE[key]);
  const compare = ({ jobId, name }: StartedJob, key: RouteKey, value: string): void => {
    const handler = handlers.find(name);
    if (!handler || value === handler.definition[key] || !isWatched(handler, key) || warnedNames.has(name))
      return;
    const isReplaced =
      key === 'lane' ? replacedLanes.get(name)?.has(value) : replacedPriorities.get(name) === value;
    if (value !== DEFAULT_ROUTE[key] && !isReplaced) return;
    warnedNames.add(name);
    const isOverride = byJob.get(name)?.[key] !== undefined;
    const source = isOverride ? `${pathOf('jobs', name)}.${key}` : `the ${key} of ${handler.owner}`;
    const orRegister = ', or register the handler there too, which runs nothing with worker: false';
    logger.warn(
      `Job ${jobId} has the ${key} ${showValue(value)}, although ${source} is ${showValue(handler.definition[key])}. ` +
        'A job gets its lane and priority when it is enqueued, so give the same overrides to every process that ' +
        `enqueues it${isOverride ? '' : orRegister}. ` +
        `If the job is older than that setting, or its call chose the ${key}, you can ignore this warning.`,
    );
  };
  const check = (job: StartedJob): void => {
    compare(job, 'lane', job.lane);
    if (job.priority !== undefined) compare(job, 'priority', priorityOf(job.priority as PriorityRank));
  };
  const added = (handler: RegisteredHandler): void => {
    // A listener costs time for every job, so only a watched handler adds it. Adding the same listener again has no effect.
    if (isWatched(handler, 'lane') || isWatched(handler, 'priority')) events.on('job_started', check);
    const { name, lane } = handler.definition;
    if (worker !== true || !serveLanes?.includes(lane)) return;
    for (const replaced of replacedLanes.get(name) ?? []) {
      if (serveLanes.includes(replaced) || warnedLanes.has(replaced)) continue;
      warnedLanes.add(replaced);
      logger.warn(
        `${pathOf('jobs', name)}.lane replaces the lane ${showValue(replaced)}, which serveLanes does not list. ` +
          'Older jobs, and jobs from a process without this override, wait in that lane. Add the lane to serveLanes. ' +
          'If there are no such jobs, or another node runs them, you can ignore this warning.',
      );
    }
  };
  handlers.all().forEach(added);
  handlers.watch({ added });
}

function entriesOf({ jobs, schedules }: Overrides) {
  const maps = { job: jobs.byJob, limit: jobs.byLimit, schedule: schedules };
  return (['job', 'limit', 'schedule'] as const).flatMap((kind) =>
    [...maps[kind]].map(([name, given]) => ({ kind, name, keys: Object.keys(defined(given)) })),
  );
}
