/**
 * Builds a schedule from a `@Recurring` declaration. `JobExplorer` calls this at boot, because the provider and the
 * module options are not yet known when the decorator runs.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { RatchetError } from '../../errors/ratchet-error.js';
import type { InputRefusal } from '../../support/input/reader.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { combineTags, derivedTags } from '../../jobs/definition/job-tags.js';
import { encodePayload, payloadText } from '../../jobs/values/payload-codec.js';
import { decodeTemplate } from '../../jobs/values/stored-payload.js';
import { permitsOf } from '../../jobs/rules/permits.js';
import { type AnnotatedSchedule, RECURRING_SUFFIX } from '../../jobs/definition/recurrence.js';
import {
  defaultScheduleId,
  refuseRetries,
  scheduleSpecOf,
  templateOf,
} from '../../schedules/schedule-options.js';
import { refusePerTenant, withAdditions } from '../../schedules/template-extras.js';
import { resolveRule } from '../../schedules/schedule-overrides.js';
import { pick } from '../../support/collections/pick.js';
import type { ResolvedOptions } from '../resolve-options.js';
import type { RecurringDeclaration } from './marks.js';
import { instanceField } from '../../jobs/rules/instance-route.js';

/** The module options that apply to all schedules. */
export interface ScheduleDefaults {
  readonly timeZone: string;
  readonly payloadBytes: number;
  readonly overrides?: ResolvedOptions['overrides'];
}

const POLICY_KEYS = ['lane', 'priority', 'maxRetries', 'backoff', 'timeoutMs'] as const;
/** These options hold for all jobs of a handler, so a schedule cannot change them for an existing `@Job`. */
const HANDLER_KEYS = ['keepLogs', 'atMostOnce', 'encrypted', 'limits', 'transactional'] as const;

/** The method on which a declaration was found. */
interface DeclaredOn {
  /** The class of the instance and the method, such as `ReportJobs.daily`. */
  readonly owner: string;
  /** The definition of the `@Job` on the same method, if there is one. */
  readonly job: JobDefinition | undefined;
}

/** The schedule for one `@Recurring` of a provider, and the definition of the jobs that the schedule creates. */
export interface FoundSchedule {
  readonly schedule: AnnotatedSchedule;
  readonly definition: JobDefinition;
  /**
   * Validates the payload against the schema of the definition, and adds the definition's tags to the schedule. This is
   * a separate step, because a schema may be asynchronous.
   *
   * @throws `RECURRING_BAD_PAYLOAD`
   */
  readonly verify: () => Promise<void>;
}

/**
 * Builds the schedule for a declaration, and fills in the defaults from the module options.
 *
 * @throws `INVALID_RECURRING_OPTION`, `RECURRING_BAD_EXPRESSION`, `RECURRING_BAD_TIME_ZONE`, `RECURRING_BAD_PAYLOAD`
 */
export function buildSchedule(
  declaration: RecurringDeclaration,
  { owner, job }: DeclaredOn,
  defaults: ScheduleDefaults,
): FoundSchedule {
  const { source, options, scope, payload } = declaration;
  const refusal: InputRefusal = (path, value, allowed) =>
    ratchetError(
      'INVALID_RECURRING_OPTION',
      owner,
      path,
      value,
      `${allowed.replace(/\.$/, '')}. Set the option id in @Recurring.`,
    );
  const id = declaration.id ?? defaultScheduleId(owner, 'id', refusal);
  if (job && scope === 'node') {
    const allowed =
      `cannot be combined with @Job("${job.name}"), because this scope creates no jobs. ` +
      "Use the scope 'cluster', or remove @Job from the method.";
    throw ratchetError('INVALID_RECURRING_OPTION', owner, 'scope', scope, allowed);
  }
  const policyKey = HANDLER_KEYS.find((key) => declaration[key] !== undefined);
  if (job && policyKey) {
    const place = policyKey === 'transactional' ? '@Job' : 'the definition of that job';
    const allowed = `cannot be combined with @Job("${job.name}"). Set ${policyKey} in ${place}.`;
    throw ratchetError('INVALID_RECURRING_OPTION', owner, policyKey, declaration[policyKey], allowed);
  }
  if (job) refusePerTenant(`@Recurring on ${owner}`, job);
  const tenantLimit = declaration.limits?.find(({ perTenant }) => perTenant);
  if (tenantLimit) {
    const allowed =
      'cannot be a perTenant limit, because the schedule has no tenant. ' +
      'Define a job with that limit, and let this method enqueue the job with forTenant(id).';
    throw ratchetError('INVALID_RECURRING_OPTION', owner, 'limits', tenantLimit.name, allowed);
  }
  const override = defaults.overrides?.schedules.get(id);
  const timeZone = options.timeZone ?? defaults.timeZone;
  const rule = resolveRule({ id, owner, source }, { ...options, timeZone }, override);
  const withOverrides = (given: JobDefinition): JobDefinition =>
    defaults.overrides?.jobs.apply(given) ?? given;
  const definition = withOverrides(job ?? definitionOf(id, declaration));
  refuseRetries(owner, definition, options);
  // The decorator's options replace those of the definition, and `overrides.jobs` replaces both.
  const keys = POLICY_KEYS.filter((key) => options[key] !== undefined);
  const policy = pick(withOverrides({ ...definition, ...pick(options, keys) } as JobDefinition), keys);
  const text = withPayloadError(owner, id, () =>
    payloadText(definition, payload?.value, defaults.payloadBytes),
  );
  // If the method has no `@Job`, Ratchet generates a definition with the retry and timeout settings. The settings are
  // not copied into each job, so a deploy that changes them also affects jobs that are already waiting.
  const jobOptions = job
    ? policy
    : { ...policy, maxRetries: undefined, backoff: undefined, timeoutMs: undefined };
  const spec = scheduleSpecOf(
    { id, origin: 'annotation', owner, scope, businessKey: undefined },
    rule,
    templateOf(definition, text),
    { ...options, ...jobOptions, enabled: override?.enabled ?? options.enabled },
  );
  const takesPayload = job !== undefined || payload !== undefined;
  const schedule = { spec, jobName: definition.name, takesPayload, ...(override && { override }) };
  return {
    schedule,
    definition,
    verify: async () => {
      try {
        await encodePayload(definition, payload?.value, defaults.payloadBytes);
        // A key function that does not fit the payload would otherwise fail each run, long after the deploy.
        if (declaration.limits) permitsOf(definition, JSON.parse(text));
        const { name, tags, debounce, expiresInMs } = definition;
        if (!tags && !debounce && expiresInMs === undefined) return;
        const decoded = await decodeTemplate(definition, text);
        const all = combineTags(spec.template.tags, derivedTags(name, tags, decoded));
        schedule.spec = {
          ...spec,
          template: withAdditions(spec.template, all),
        };
      } catch (error) {
        throw payloadError(owner, id, error);
      }
    },
  };
}

/**
 * Builds the job definition for a `@Recurring` method without `@Job`. This function bypasses `defineJob`, because the
 * generated name has a reserved suffix and may exceed the usual length limit.
 */
function definitionOf(
  id: string,
  { options, keepLogs, atMostOnce, encrypted, instance, limits }: RecurringDeclaration,
): JobDefinition {
  return Object.freeze({
    name: id + RECURRING_SUFFIX,
    version: 1,
    ...instanceField(instance),
    lane: options.lane ?? 'default',
    priority: options.priority ?? 'normal',
    maxRetries: atMostOnce ? 0 : options.maxRetries,
    ...(atMostOnce && { atMostOnce }),
    backoff: options.backoff,
    timeoutMs: options.timeoutMs,
    history: 'keep',
    keepLogs,
    ...(encrypted === false && { encrypted }),
    ...(limits && { limits }),
    schema: undefined,
    upcast: undefined,
  });
}

function withPayloadError<T>(owner: string, id: string, read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw payloadError(owner, id, error);
  }
}

/**
 * Wraps a payload error so that it names the method and the schedule. The original error names only the job, and the
 * user may never have seen that generated name.
 */
function payloadError(owner: string, id: string, cause: unknown): RatchetError {
  return ratchetError('RECURRING_BAD_PAYLOAD', owner, id, describeError(cause).message, { cause });
}
