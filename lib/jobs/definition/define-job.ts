/**
 * Implements `defineJob`, which validates a job's name and policy and returns a frozen definition. Decorators and
 * failure handlers build their definitions here too, through `makeDefinition`.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { ratchetError } from '../../errors/catalogue.js';
import {
  accept,
  type Input,
  type InputRefusal,
  readInput,
  type RulesFor,
} from '../../support/input/reader.js';
import { DURATION_FORMS } from '../../support/input/values.js';
import { debounceLimit, readDebounce } from './debounce.js';
import { isResultType, type JobDefinition, type JobPolicyWithSchema } from './job-definition.js';
import { JOB_LIMITS, JOB_RULES, NO_RETRIES_AT_MOST_ONCE } from '../rules/job-rules.js';
import { readNewLane } from '../rules/lane-names.js';
import { readJobTags } from './job-tags.js';
import type { IfJson } from '../values/json-payload.js';
import { jsonText } from '../values/json-writer.js';
import {
  areSameLimit,
  isKeyed,
  LIMIT_POLICY_RULES,
  LIMIT_RULES,
  type LimitDefinition,
  limitOf,
  readLimits,
} from './limits.js';
import { JOB_PRIORITIES } from './priority.js';
import { RECURRING_SUFFIX } from './recurrence.js';
import { MAX_STEPS_VERSION } from './steps.js';
import { sortLimits } from '../rules/permits.js';
import { missingChoicesOf, noteMissingChoices } from '../rules/tenant-choices.js';
import { instanceField, readInstanceName } from '../rules/instance-route.js';

/** The job that calls a failure handler has the name of the failed job, followed by this suffix. */
export const FAILURE_SUFFIX = '#failed';

const POLICY_RULES = {
  instance: readInstanceName,
  lane: accept.nullOr(readNewLane),
  priority: accept.nullOr(accept.oneOf(JOB_PRIORITIES, "'lowest', 'low', 'normal', 'high' or 'critical'")),
  maxRetries: JOB_RULES.maxRetries,
  backoff: JOB_RULES.backoff,
  atMostOnce: accept.flag,
  timeout: accept.durationIn(1, Infinity, `a positive duration of at most 100 years (${DURATION_FORMS})`),
  expiresIn: JOB_RULES.expiresIn,
  debounce: readDebounce,
  tags: readJobTags,
  history: accept.nullOr(accept.oneOf(['keep', 'drop'], "'keep' or 'drop'")),
  keepLogs: accept.flag,
  encrypted: accept.flag,
  ...LIMIT_POLICY_RULES,
  limitPerTenant: accept.flag,
  limits: readLimits,
  version: accept.nullOr(accept.integer(1, JOB_LIMITS.version)),
  upcast: accept.callable<JobDefinition['upcast']>('a function of the form (stored, fromVersion) => payload'),
  defaultVersion: accept.integer(1, JOB_LIMITS.version),
  schema: accept.when(
    isStandardSchema,
    'a Standard Schema, such as a zod, valibot or arktype schema. For a class-validator DTO, use classSchema().',
  ),
  result: (input) =>
    isResultType(input.value) ||
    input.refuse('the value that resultType<T>() returns. Results are not validated when a job runs.'),
} satisfies RulesFor<JobPolicyWithSchema<StandardSchemaV1>>;

/**
 * Defines a kind of job: its name, its payload type and its settings. Import the definition both where you enqueue the
 * job and where you handle it.
 *
 * The payload must survive JSON unchanged:
 *
 * - An enqueue rejects `Date`, `Map`, `Set`, `BigInt`, `NaN`, functions, circular references, non-enumerable properties,
 *   `undefined` in arrays, NUL characters and unpaired Unicode surrogates. Patches such as `BigInt.prototype.toJSON` are
 *   ignored.
 * - Properties whose value is `undefined` are left out, and `-0` is stored as `0`.
 * - A class instance that has only fields becomes a plain object without its `#private` fields. An instance with a method, an
 *   accessor or data on its prototype needs a `schema`. The same rule applies to workflow signals and `metadata`.
 * - A batch copies the fields of each payload, so it also takes the entities of an ORM.
 *
 * A default that the `schema` generates is stored with the job, so every execution gets the same value:
 *
 * - A value counts as generated if it changes when the schema runs again, or looks like a date or a timestamp. A constant
 *   default is not stored, and neither is a small number that changes rarely, such as the current month.
 * - Each run of a schedule gets its own defaults. For such a run, and for a job from SQL, the worker stores the defaults before
 *   it calls the handler, which costs one write.
 * - A transform of a value that you have passed runs in each execution, and its result is not stored. The exception is a new
 *   UUID, as from `.catch(randomUUID)`.
 * - A generated value that cannot be stored, such as a `URL` from a transform, throws `PAYLOAD_NOT_JSON`.
 *
 * @typeParam Payload - The payload that `enqueue` takes. The payload must be JSON. Omit this type if the job
 * has no payload, or has a `schema`.
 * @typeParam Result - The value that the handler returns. With a `schema`, declare it as `result: resultType<…>()`.
 * @throws `INVALID_JOB_DEFINITION` if the name or an option is invalid.
 *
 * @example
 * export const SendInvoice = defineJob<{ orderId: string }>('invoice.send', { maxRetries: 5, timeout: '2m' });
 * export const Resize = defineJob('image.resize', { schema: z.object({ url: z.url() }), result: resultType<{ bytes: number }>() });
 */
export function defineJob<
  Payload = void,
  Result = unknown,
  Schema extends StandardSchemaV1 = StandardSchemaV1<Payload, Payload>,
>(
  name: IfJson<Payload, string>,
  policy: JobPolicyWithSchema<Schema, Result> = {},
): JobDefinition<StandardSchemaV1.InferInput<Schema>, StandardSchemaV1.InferOutput<Schema>, Result> {
  const definition = makeDefinition(name, policy);
  noteMissingChoices(missingChoicesOf(definition));
  return definition as JobDefinition<
    StandardSchemaV1.InferInput<Schema>,
    StandardSchemaV1.InferOutput<Schema>,
    Result
  >;
}

/** The untyped form of `defineJob`, for callers that have no payload type, such as `@Job('name', policy)`. */
export function makeDefinition(givenName: unknown, givenPolicy: unknown = {}): JobDefinition {
  const refusal = definitionRefusal(typeof givenName === 'string' ? givenName : 'defineJob');
  const name = readInput(givenName, 'name', refusal, readJobName);
  return readInput(givenPolicy, 'policy', refusal, (input) => {
    const policy = input.fields(POLICY_RULES, { refuseUndefined: 'unknown keys' });
    const { maxRetries, backoff, atMostOnce } = policy;
    const version = policy.version ?? 1;
    if (atMostOnce && maxRetries) input.at('maxRetries').refuse(NO_RETRIES_AT_MOST_ONCE);
    if (atMostOnce && policy.history === 'drop')
      input
        .at('history')
        .refuse(
          'cannot be combined with atMostOnce, because an enqueue whose reply is lost could not tell that the job has already run. Remove history.',
        );
    if (atMostOnce && version > MAX_STEPS_VERSION)
      input.at('version').refuse(`at most ${MAX_STEPS_VERSION} in a definition with atMostOnce`);
    if (policy.upcast && version === 1) {
      input
        .at('upcast')
        .refuse('needs a version above 1. Version 1 has no older payloads, so upcast would never be called.');
    }
    const { defaultVersion } = policy;
    if (defaultVersion !== undefined && (!policy.upcast || defaultVersion > version))
      input.at('defaultVersion').refuse('needs the option upcast, and cannot be above version.');
    const limits = limitsOf(input, ownLimitOf(input, name, policy), policy.limits ?? []);
    const { debounce, tags, perTenant } = policy;
    if (debounce && limits.some(({ concurrency }) => concurrency?.order === 'held')) {
      input
        .at('debounce')
        .refuse("cannot be combined with a limit that has onFailure: 'hold'. Remove one of the two options.");
    }
    if (debounce) limits.unshift(debounceLimit(name, debounce.key, perTenant) as LimitDefinition);
    return Object.freeze({
      name,
      version,
      ...instanceField(policy.instance),
      lane: policy.lane ?? 'default',
      priority: policy.priority ?? 'normal',
      maxRetries: atMostOnce ? 0 : maxRetries,
      ...(atMostOnce && { atMostOnce }),
      backoff: backoff && Object.freeze(backoff),
      timeoutMs: policy.timeout,
      ...(policy.expiresIn !== undefined && { expiresInMs: policy.expiresIn }),
      ...(debounce && {
        debounce: Object.freeze({ periodMs: debounce.periodMs, maxWaitMs: debounce.maxWaitMs }),
      }),
      ...(tags && { tags }),
      ...(perTenant !== undefined && { perTenant }),
      history: policy.history ?? 'keep',
      keepLogs: policy.keepLogs,
      ...(policy.encrypted === false && { encrypted: false }),
      ...(limits.length > 0 && { limits: Object.freeze(limits) }),
      schema: policy.schema,
      upcast: policy.upcast,
      ...(defaultVersion !== undefined && { defaultVersion }),
    });
  });
}

/** The limit does not inherit `perTenant: false`, which only makes the job's keys global. */
function ownLimitOf(
  input: Input,
  name: string,
  policy: Partial<LimitDefinition> & { readonly limitPerTenant?: boolean | undefined },
): LimitDefinition | undefined {
  const { perTenant, limitPerTenant } = policy;
  const own = limitOf(name, { ...policy, perTenant: limitPerTenant ?? (perTenant === true || undefined) });
  if (!own && limitPerTenant !== undefined)
    input
      .at('limitPerTenant')
      .refuse(
        "needs the job's own concurrency, rateLimit or breaker. For a shared limit, set perTenant in defineLimit.",
      );
  return own;
}

function limitsOf(
  policy: Input,
  own: LimitDefinition | undefined,
  shared: readonly LimitDefinition[],
): LimitDefinition[] {
  if (own) LIMIT_RULES.name(policy.at('name', own.name));
  const limits = own ? [own, ...shared] : shared;
  const duplicate = duplicateNameOf(limits);
  if (duplicate !== undefined)
    policy
      .at('limits', duplicate)
      .refuse(
        'cannot be the name of two different limits. ' +
          "The job's own concurrency and rateLimit count as a limit that is named after the job.",
      );
  // The job's own limit takes its key from the enqueue option `limitKey` only if no limit has a key function.
  if (own?.breaker?.scope === 'key' && !isKeyed(own) && shared.some(isKeyed))
    policy
      .at('breaker', own.breaker)
      .at('scope', 'key')
      .refuse(
        "cannot be used, because the job's own limit has no key function. Add breaker.key, or a key to the job's concurrency or rateLimit.",
      );
  return sortLimits(limits);
}

/** Reads the option `limits` for a job that has no limit of its own, in the order in which a definition keeps them. */
export function readSharedLimits(input: Input): readonly LimitDefinition[] {
  const limits = readLimits(input);
  const duplicate = duplicateNameOf(limits);
  if (duplicate !== undefined)
    input.refuse(
      `cannot contain two different limits named ${JSON.stringify(duplicate)}. Rename one of them.`,
    );
  return Object.freeze(sortLimits(limits));
}

function duplicateNameOf(limits: readonly LimitDefinition[]): string | undefined {
  return limits.map(({ name }) => name).find((name, index, names) => names.indexOf(name) < index);
}

export function definitionRefusal(jobName: string): InputRefusal {
  return (...fault) => ratchetError('INVALID_JOB_DEFINITION', jobName, ...fault);
}

export function readJobName(input: Input, maxLength: number = JOB_LIMITS.nameLength): string {
  const name = accept.text(maxLength)(input);
  const suffix = reservedSuffixOf(name);
  return suffix ? input.refuse(`cannot end in "${suffix}", because Ratchet reserves that suffix.`) : name;
}

/**
 * Returns the name's suffix if it is reserved for the jobs of failure handlers or schedules, and otherwise undefined.
 */
export function reservedSuffixOf(name: string): string | undefined {
  return [FAILURE_SUFFIX, RECURRING_SUFFIX].find((suffix) => name.endsWith(suffix));
}

/** Accepts functions as well as objects, because arktype's schemas are functions. */
function isStandardSchema(value: unknown): value is StandardSchemaV1 {
  if ((typeof value !== 'object' && typeof value !== 'function') || value === null) return false;
  const standard = (value as Partial<StandardSchemaV1>)['~standard'];
  return typeof standard === 'object' && typeof standard.validate === 'function';
}

/**
 * Returns the first setting in which two definitions of the same name differ, or undefined if they are equal. The error
 * at boot names that setting.
 */
export function differingKey(first: JobDefinition, other: JobDefinition): keyof JobDefinition | undefined {
  const keys = [
    'name',
    'version',
    'instance',
    'lane',
    'priority',
    'atMostOnce',
    'maxRetries',
    'timeoutMs',
    'expiresInMs',
    'history',
    'keepLogs',
    'encrypted',
    'perTenant',
    'schema',
    'upcast',
    'defaultVersion',
  ] as const;
  const key = keys.find((candidate) => first[candidate] !== other[candidate]);
  if (key) return key;
  if (jsonText(first.debounce ?? null) !== jsonText(other.debounce ?? null)) return 'debounce';
  // Two functions cannot be compared, so they count as equal, like the key functions of limits.
  const tagsText = ({ tags = [] }: JobDefinition): string =>
    typeof tags === 'function' ? '' : jsonText(tags);
  if (tagsText(first) !== tagsText(other)) return 'tags';
  const [limits, others] = [first.limits ?? [], other.limits ?? []];
  const hasTwin = (limit: LimitDefinition): boolean =>
    others.some((twin) => twin.name === limit.name && areSameLimit(twin, limit));
  if (limits.length !== others.length || !limits.every(hasTwin)) return 'limits';
  const parts = ['type', 'delayMs', 'factor', 'maxDelayMs', 'jitter'] as const;
  return parts.every((part) => first.backoff?.[part] === other.backoff?.[part]) ? undefined : 'backoff';
}
