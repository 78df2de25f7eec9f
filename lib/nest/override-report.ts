/**
 * Logs what the module option `overrides` sets, and warns about entries that have no effect. `BootReport` calls this
 * after the last bootstrap hook, because a hook can register handlers.
 */
import { nearest, showValue } from '../errors/wording.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { HandlerRegistry, RegisteredHandler } from '../jobs/handler-registry.js';
import { type JobOverrides, pathOf } from '../settings/job-overrides.js';
import { defined } from '../support/collections/defined.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { ResolvedOptions } from './resolve-options.js';

type Overrides = ResolvedOptions['overrides'];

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

/** Warns once for each name if a job's producer lacked the lane from an override or from `RatchetHandlers`. */
export function watchProducers(
  { byJob, replacedLanes }: JobOverrides,
  handlers: HandlerRegistry,
  events: EngineEvents,
  logger: LineLogger,
): void {
  const warned = new Set<string>();
  const isWatched = ({ isFunction, failureOf, definition: { name, lane } }: RegisteredHandler): boolean =>
    replacedLanes.has(name) || (isFunction === true && !failureOf && lane !== 'default');
  const check = ({ jobId, name, lane }: Record<'jobId' | 'name' | 'lane', string>): void => {
    const handler = handlers.find(name);
    if (!handler || lane === handler.definition.lane || !isWatched(handler) || warned.has(name)) return;
    if (lane !== 'default' && !replacedLanes.get(name)?.has(lane)) return;
    warned.add(name);
    const source = byJob.get(name)?.lane ? `${pathOf('jobs', name)}.lane` : `the lane of ${handler.owner}`;
    const orRegister = ', or register the handler there too, which runs nothing with worker: false';
    logger.warn(
      `Job ${jobId} runs in the lane ${showValue(lane)}, although ${source} is ${showValue(handler.definition.lane)}. ` +
        'A job gets its lane and priority when it is enqueued, so give the same overrides to every process that ' +
        `enqueues it${byJob.get(name)?.lane ? '' : orRegister}. ` +
        'If the job is older than that setting, or its call chose the lane, you can ignore this warning.',
    );
  };
  // A listener costs time for every job, so only a watched handler adds it. Adding the same listener again has no effect.
  const added = (handler: RegisteredHandler): void => {
    if (isWatched(handler)) events.on('job_started', check);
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
