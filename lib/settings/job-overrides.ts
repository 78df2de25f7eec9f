/**
 * Reads the module options `overrides.jobs` and `overrides.limits`, and applies them to definitions. The handler
 * registry, `JobMaker` and schedules call `apply` where a definition enters. An override never changes the keys or the
 * order of a limit, so the permits from a producer without the override stay valid.
 */
import { ratchetError } from '../errors/catalogue.js';
import { escapeControls } from '../errors/wording.js';
import {
  type Backoff,
  BACKOFF_RULES,
  DEFAULT_BACKOFF,
  readBackoff,
  type ResolvedBackoff,
} from '../jobs/definition/backoff.js';
import { FAILURE_SUFFIX } from '../jobs/definition/define-job.js';
import type { JobDefinition } from '../jobs/definition/job-definition.js';
import { JOB_RULES, NO_RETRIES_AT_MOST_ONCE } from '../jobs/rules/job-rules.js';
import { readNewLane } from '../jobs/rules/lane-names.js';
import {
  LIMIT_RULES,
  type LimitDefinition,
  limitOf,
  MAX_BREAKER_FAILURES,
} from '../jobs/definition/limits.js';
import type { JobPriority } from '../jobs/definition/priority.js';
import { defined } from '../support/collections/defined.js';
import { type OptionSection, optionRefusal } from '../support/input/option-section.js';
import { accept, Input, isPlainObject, type ReadFields, type RulesFor } from '../support/input/reader.js';

/** The numbers that replace those of a limit. A number that you leave out keeps the value from your code. */
export interface ConfiguredLimit {
  /** How many jobs may run at once in the whole cluster, or for each key of the limit. */
  concurrency?: number | string | { limit?: number | string | undefined } | undefined;
  /** How many jobs may start within `duration`. A limit without a rate needs both values. */
  rateLimit?: { [Key in 'max' | 'duration']?: number | string | undefined } | undefined;
  /** The numbers of the circuit breaker. A limit without a breaker needs all three. */
  breaker?: { [Key in 'failures' | 'window' | 'hold']?: number | string | undefined } | undefined;
}

/** The settings that replace those of a job's definition. They mean the same as in `defineJob`, and may be strings. */
export interface JobOverride extends ConfiguredLimit {
  maxRetries?: number | string | undefined;
  /** A field that you leave out keeps its value from the definition, or else from the module. */
  backoff?: { [Key in keyof Backoff]?: Backoff[Key] | (string & {}) } | undefined;
  timeout?: number | string | undefined;
  /** The process that enqueues a job chooses its lane, so that process needs this override too. */
  lane?: string | undefined;
  /** The process that enqueues a job chooses its priority, so that process needs this override too. */
  priority?: JobPriority | (string & {}) | undefined;
}

type LimitSettings = ReturnType<typeof readNumbers>;
type JobSettings = ReturnType<typeof readJob>;

export class JobOverrides {
  /** This is a field, so that an app without overrides calls nothing in this file for a job. */
  readonly isEmpty: boolean;
  /** By job name, the lanes from the app's code that `apply` has replaced. */
  readonly replacedLanes = new Map<string, Set<string>>();
  readonly #applied = new WeakMap<JobDefinition, JobDefinition>();

  /** The maps hold only the names and the settings that have a value. */
  constructor(
    readonly byJob: ReadonlyMap<string, JobSettings> = new Map(),
    readonly byLimit: ReadonlyMap<string, LimitSettings> = new Map(),
    private readonly moduleBackoff: ResolvedBackoff = DEFAULT_BACKOFF,
  ) {
    this.isEmpty = byJob.size + byLimit.size === 0;
  }

  /** Reads `jobs` and `limits` from the section `overrides`. */
  static read(overrides: OptionSection, moduleBackoff: ResolvedBackoff): JobOverrides {
    const jobs = overrides.section('jobs', (all) => readByName(all, readJob));
    const limits = overrides.section('limits', (all) => readByName(all, readNumbers));
    for (const name of limits.keys()) {
      if (!hasNumbers(jobs.get(name))) continue;
      const problem = `cannot be combined with the numbers in ${pathOf('jobs', name)}, which are for the same limit. Set them in one place.`;
      overrides.refuse(`limits.${escapeControls(name)}`, problem);
    }
    return new JobOverrides(jobs, limits, moduleBackoff);
  }

  /** Returns the names of the limits that have numbers in either map. */
  limitNames(): string[] {
    return [
      ...this.byLimit.keys(),
      ...[...this.byJob].flatMap(([name, job]) => (hasNumbers(job) ? name : [])),
    ];
  }

  /**
   * Returns the definition with the configured settings. The same definition always gives the same object.
   *
   * @throws `INVALID_OPTION` if an override contradicts the definition.
   */
  apply(definition: JobDefinition): JobDefinition {
    if (this.isEmpty) return definition;
    let applied = this.#applied.get(definition);
    if (!applied) {
      applied = this.#merge(definition);
      this.#applied.set(definition, applied).set(applied, applied);
    }
    return applied;
  }

  #merge(definition: JobDefinition): JobDefinition {
    const { name } = definition;
    const job = this.byJob.get(name);
    if (definition.atMostOnce && job?.maxRetries)
      refuse(`${pathOf('jobs', name)}.maxRetries`, NO_RETRIES_AT_MOST_ONCE);
    const changes = defined({
      lane: job?.lane,
      priority: job?.priority,
      maxRetries: job?.maxRetries,
      timeoutMs: job?.timeout,
      backoff: job?.backoff && mergeBackoff(definition.backoff ?? this.moduleBackoff, job.backoff),
      limits: this.#limitsOf(definition),
    }) as Partial<JobDefinition>;
    if (job?.lane) this.replacedLanes.set(name, new Set(this.replacedLanes.get(name)).add(definition.lane));
    return unlessEmpty(changes) ? Object.freeze({ ...definition, ...changes }) : definition;
  }

  /** Returns undefined if no limit of the job changes. */
  #limitsOf({ name, perTenant, limits = [] }: JobDefinition): JobDefinition['limits'] {
    // A new limit comes last, because the first limit keeps the order of the jobs.
    const isNew = hasNumbers(this.byJob.get(name)) && !limits.some((limit) => limit.name === name);
    const all = isNew
      ? [
          ...limits,
          { name, perTenant: perTenant === true || undefined, concurrency: undefined, rateLimit: undefined },
        ]
      : limits;
    const merged = all.map((limit) => {
      // Other jobs can share the limit that has a job's name, and all of them must get the same numbers.
      const ofJob = this.byJob.get(limit.name);
      if (ofJob && hasNumbers(ofJob)) return mergeLimit(limit, ofJob, pathOf('jobs', limit.name));
      const shared = this.byLimit.get(limit.name);
      return shared ? mergeLimit(limit, shared, pathOf('limits', limit.name)) : limit;
    });
    return merged.some((limit, at) => limit !== limits[at]) ? Object.freeze(merged) : undefined;
  }
}

/** Returns the path of an entry, as errors and warnings show it. */
export function pathOf(map: string, name: string): string {
  return `overrides.${map}.${escapeControls(name)}`;
}

function mergeLimit(limit: LimitDefinition, given: LimitSettings, path: string): LimitDefinition {
  LIMIT_RULES.name(new Input(limit.name, path, optionRefusal));
  let { concurrency, rateLimit, breaker } = limit;
  // A setting that the limit lacks gets the key of the other settings, as it does with `RatchetLimits.set`.
  const key = (concurrency ?? rateLimit ?? breaker)?.key;
  const missing = (setting: string, field: string): never =>
    refuse(
      `${path}.${setting}.${field}`,
      `must be set too, because the definition has no ${setting} to take it from.`,
    );
  if (given.concurrency) {
    concurrency = Object.freeze({ key, order: 'none', ...concurrency, limit: given.concurrency });
    if (concurrency.order !== 'none' && concurrency.limit > 1)
      refuse(
        `${path}.concurrency`,
        `must be 1, because the jobs of this limit run in order, but it is ${concurrency.limit}. ` +
          'If the order does not matter, define the limit with concurrency: { limit: 1, ordered: false }.',
      );
  }
  if (given.rateLimit)
    rateLimit = Object.freeze({
      key,
      ...rateLimit,
      max: given.rateLimit.max ?? rateLimit?.max ?? missing('rateLimit', 'max'),
      durationMs: given.rateLimit.duration ?? rateLimit?.durationMs ?? missing('rateLimit', 'duration'),
    });
  if (given.breaker ?? breaker)
    breaker = Object.freeze({
      key: (concurrency ?? rateLimit) ? undefined : key,
      scope: breaker?.scope,
      failures: given.breaker?.failures ?? breaker?.failures ?? missing('breaker', 'failures'),
      windowMs: given.breaker?.window ?? breaker?.windowMs ?? missing('breaker', 'window'),
      holdMs: given.breaker?.hold ?? breaker?.holdMs ?? missing('breaker', 'hold'),
    });
  return limitOf(limit.name, { ...limit, concurrency, rateLimit, breaker }) ?? limit;
}

function mergeBackoff(base: ResolvedBackoff, input: Input): ResolvedBackoff {
  const given = input.fields(BACKOFF_RULES);
  if (base.type === 'none' && !given.type)
    refuse(`${input.path}.type`, "must be set too, because the job's backoff has the type 'none'.");
  const type = given.type ?? base.type;
  const delay = given.delay ?? base.delayMs;
  const factor = type === 'exponential' ? base.factor : undefined;
  const kept = { delay, factor, maxDelay: Math.max(base.maxDelayMs, delay), jitter: base.jitter };
  return Object.freeze(readBackoff(input.with({ ...kept, ...given, type })));
}

function refuse(option: string, problem: string): never {
  throw ratchetError('INVALID_OPTION', [{ option, problem }]);
}

function readByName<T extends object>(
  all: OptionSection,
  read: (one: OptionSection, name: string) => T,
): Map<string, T> {
  const entries = all
    .keys()
    .map((name) => [name, defined(all.section(name, (one) => read(one, name)))] as const);
  return new Map(entries.filter(([, settings]) => unlessEmpty(settings)));
}

function readJob(job: OptionSection, name: string) {
  if (name.endsWith(FAILURE_SUFFIX) && job.has('priority'))
    job.refuse(
      'priority',
      'cannot be set, because a failure handler has the priority of the failed job. Set it for that job.',
    );
  // A backoff stays an `Input`, because its fields can only be checked against each other after the merge.
  const readPartial = (input: Input): Input | undefined => someOf(BACKOFF_RULES)(input) && input;
  return {
    maxRetries: job.get('maxRetries', JOB_RULES.maxRetries),
    backoff: job.get('backoff', readPartial),
    timeout: job.get('timeout', JOB_RULES.timeout),
    // A value from an environment file can end with a space or a carriage return.
    lane: job.get('lane', (input) => readNewLane(input.with(JOB_RULES.lane(input).trim()))),
    priority: job.get('priority', JOB_RULES.priority),
    ...readNumbers(job),
  };
}

function readNumbers(limit: OptionSection) {
  const { count, duration } = LIMIT_RULES;
  return {
    concurrency: limit.get('concurrency', (input) =>
      isPlainObject(input.value) ? input.fields({ limit: count }).limit : count(input),
    ),
    rateLimit: limit.get('rateLimit', someOf({ max: count, duration })),
    breaker: limit.get(
      'breaker',
      someOf({ failures: accept.integer(1, MAX_BREAKER_FAILURES), window: duration, hold: duration }),
    ),
  };
}

/** An object whose fields all come from unset variables overrides nothing, so the rule returns undefined for it. */
function someOf<Rules extends RulesFor<Rules>>(
  rules: Rules,
): (input: Input) => ReadFields<Rules> | undefined {
  return (input) => unlessEmpty(input.fields(rules));
}

function unlessEmpty<T extends object>(fields: T): T | undefined {
  return Object.keys(fields).length > 0 ? fields : undefined;
}

function hasNumbers(settings: LimitSettings | undefined): boolean {
  return (settings?.concurrency ?? settings?.rateLimit ?? settings?.breaker) !== undefined;
}
