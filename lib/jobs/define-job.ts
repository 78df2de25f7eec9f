/** `defineJob`: checks a name and a policy, and makes the frozen definition of them. */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { InvalidJobDefinitionError } from '../errors/handler-errors.js';
import { accept, type Input, type InputRefusal, readInput, type RulesFor } from '../support/input/reader.js';
import { DURATION_WORDS } from '../support/input/values.js';
import { isResultType, type JobDefinition, type JobPolicyWithSchema } from './job-definition.js';
import { JOB_LIMITS, JOB_RULES } from './job-rules.js';
import type { IfJson } from './json-payload.js';
import {
  areSameLimit,
  LIMIT_POLICY_RULES,
  LIMIT_RULES,
  type LimitDefinition,
  limitOf,
  readLimits,
} from './limits.js';
import { JOB_PRIORITIES } from './priority.js';
import { RECURRING_SUFFIX } from './recurrence.js';
import { readRetry } from './retry-option.js';
import { inTurnOrder } from './turns.js';

/** Jobs of this name suffix belong to failure handlers. */
export const FAILURE_SUFFIX = '#failed';

const POLICY_RULES = {
  lane: accept.nullOr(JOB_RULES.lane),
  priority: accept.nullOr(accept.oneOf(JOB_PRIORITIES, JOB_PRIORITIES.join(', '))),
  maxRetries: JOB_RULES.maxRetries,
  backoff: JOB_RULES.backoff,
  retry: readRetry,
  timeout: accept.durationIn(1, Infinity, `${DURATION_WORDS}, above 0`),
  history: accept.nullOr(accept.oneOf(['keep', 'drop'], "'keep' or 'drop'")),
  keepLogs: accept.flag,
  ...LIMIT_POLICY_RULES,
  limits: readLimits,
  version: accept.nullOr(accept.integer(1, JOB_LIMITS.version)),
  upcast: accept.when(isUpcast, 'a function (stored, fromVersion) => payload'),
  schema: accept.when(isStandardSchema, 'a Standard Schema (zod, valibot, arktype, …)'),
  result: (input) =>
    isResultType(input.value) ||
    input.refuse('what resultType<…>() returns; results are not checked when a job runs'),
} satisfies RulesFor<JobPolicyWithSchema<StandardSchemaV1>>;

/**
 * Says once what a kind of job is. The module that holds the result is imported by whoever enqueues and by whoever handles.
 *
 * @typeParam Payload - what `enqueue` takes; it must be JSON. Leave it out for a job without a payload, or with a `schema`.
 * @typeParam Result - what the handler returns; with a `schema` say it by `result: resultType<…>()`.
 * @throws InvalidJobDefinitionError with the key, the value and what is allowed.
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
  return makeDefinition(name, policy) as JobDefinition<
    StandardSchemaV1.InferInput<Schema>,
    StandardSchemaV1.InferOutput<Schema>,
    Result
  >;
}

/** The same for what carries no types: `@Job('name', policy)`, JavaScript callers. */
export function makeDefinition(givenName: unknown, givenPolicy: unknown = {}): JobDefinition {
  const refusal = definitionRefusal(typeof givenName === 'string' ? givenName : 'defineJob');
  const name = readInput(givenName, 'name', refusal, readName);
  return readInput(givenPolicy, 'policy', refusal, (input) => {
    const policy = input.fields(POLICY_RULES, { refuseUndefined: 'unknown keys' });
    const { maxRetries, backoff } = { ...policy, ...policy.retry };
    const version = policy.version ?? 1;
    if (policy.upcast && version === 1) {
      input
        .at('upcast')
        .refuse('only with a version above 1: no version is older, so it would never be called');
    }
    const limits = limitsOf(input, limitOf(name, policy), policy.limits ?? []);
    return Object.freeze({
      name,
      version,
      lane: policy.lane ?? 'default',
      priority: policy.priority ?? 'normal',
      maxRetries,
      backoff: backoff && Object.freeze(backoff),
      timeoutMs: policy.timeout,
      history: policy.history ?? 'keep',
      keepLogs: policy.keepLogs,
      ...(limits.length > 0 && { limits: Object.freeze(limits) }),
      schema: policy.schema,
      upcast: policy.upcast,
    });
  });
}

function limitsOf(
  policy: Input,
  own: LimitDefinition | undefined,
  shared: readonly LimitDefinition[],
): LimitDefinition[] {
  if (own) LIMIT_RULES.name(policy.at('name', own.name));
  const limits = own ? [own, ...shared] : shared;
  const names = limits.map(({ name }) => name);
  const twice = names.find((name, index) => names.indexOf(name) < index);
  if (twice !== undefined)
    policy
      .at('limits', twice)
      .refuse("each name once; the job's own concurrency and rateLimit have the name of the job");
  return inTurnOrder(limits);
}

export function definitionRefusal(jobName: string): InputRefusal {
  return (...fault) => new InvalidJobDefinitionError(jobName, ...fault);
}

function readName(input: Input): string {
  const name = accept.text(JOB_LIMITS.nameLength)(input);
  const suffix = reservedSuffixOf(name);
  return suffix ? input.refuse(`a name that does not end in "${suffix}"`) : name;
}

/** The ending that marks a name as that of a failure handler's or a schedule's jobs, if it has one. */
export function reservedSuffixOf(name: string): string | undefined {
  return [FAILURE_SUFFIX, RECURRING_SUFFIX].find((suffix) => name.endsWith(suffix));
}

function isUpcast(value: unknown): value is JobDefinition['upcast'] {
  return typeof value === 'function';
}

/** arktype's schemas are functions, so an object is not asked for. */
function isStandardSchema(value: unknown): value is StandardSchemaV1 {
  if ((typeof value !== 'object' && typeof value !== 'function') || value === null) return false;
  const standard = (value as Partial<StandardSchemaV1>)['~standard'];
  return typeof standard === 'object' && typeof standard.validate === 'function';
}

/** The first setting in which two definitions of one name differ, for the boot error; `undefined`: they say the same. */
export function differingKey(one: JobDefinition, other: JobDefinition): keyof JobDefinition | undefined {
  const keys = [
    'name',
    'version',
    'lane',
    'priority',
    'maxRetries',
    'timeoutMs',
    'history',
    'keepLogs',
    'schema',
    'upcast',
  ] as const;
  const key = keys.find((candidate) => one[candidate] !== other[candidate]);
  if (key) return key;
  const [limits, others] = [one.limits ?? [], other.limits ?? []];
  const hasTwin = (limit: LimitDefinition): boolean =>
    others.some((twin) => twin.name === limit.name && areSameLimit(twin, limit));
  if (limits.length !== others.length || !limits.every(hasTwin)) return 'limits';
  const parts = ['type', 'delayMs', 'factor', 'maxDelayMs', 'jitter'] as const;
  return parts.every((part) => one.backoff?.[part] === other.backoff?.[part]) ? undefined : 'backoff';
}
