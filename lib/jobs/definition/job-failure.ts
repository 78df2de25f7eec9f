/**
 * Describes the job that calls an `@OnJobFailure` method: its definition, its stored payload, and the arguments of the
 * method. A store creates this job when it moves a job to the dead letter. `nest/handlers/invoker.ts` calls the method.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { describeError } from '../../errors/describe-error.js';
import { JobFailedError } from '../../errors/result-errors.js';
import { counted } from '../../errors/wording.js';
import { readInput } from '../../support/input/reader.js';
import type { Duration } from '../../support/input/values.js';
import { inTime, realTime } from '../../support/timing/clock.js';
import type { Backoff } from './backoff.js';
import { definitionRefusal, FAILURE_SUFFIX, makeDefinition } from './define-job.js';
import type { RegisteredHandler } from '../handler-registry.js';
import type { JobContext } from './job-context.js';
import type { JobDefinition } from './job-definition.js';
import { ownMetadata, tenantOf, withTenant } from '../values/job-extras.js';
import { decodePayload } from '../values/stored-payload.js';
import { type JobPriority, priorityOf, type PriorityRank } from './priority.js';
import { bareKey } from '../rules/job-rules.js';
import type { HandlerFault, HandlerKey, InferMethod } from './type-messages.js';

/** The settings of the job that calls an `@OnJobFailure` method. */
export interface JobFailurePolicy {
  /** The lane in which the method runs. @defaultValue the lane of the failed job's definition */
  lane?: string | undefined;
  /**
   * How many times the method is retried after it fails. @defaultValue the module option `maxRetries`, which defaults
   * to `12`
   */
  maxRetries?: number | undefined;
  /** The delay before a retry. @defaultValue the module option `backoff` */
  backoff?: Backoff | undefined;
  /** How long the handler may run, or each attempt of its steps. @defaultValue the module option `timeout` */
  timeout?: Duration | undefined;
  /**
   * Stores the lines of `ctx.logger` with the job. Read them with `scheduler.logs(id)`.
   *
   * @defaultValue the `keepLogs` of the failed job's definition
   */
  keepLogs?: boolean | undefined;
}

/** The details of a failed job at the time when it was moved to the dead letter. */
export interface FailedJob {
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: JobPriority;
  /** The id of the node that ran the job last. `undefined` if that is no longer known. */
  readonly node: string | undefined;
  readonly createdAt: Date;
  readonly failedAt: Date;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  /** The job's tenant. Absent if the job has none. */
  readonly tenant?: string;
  readonly businessKey: string | undefined;
  readonly tags: readonly string[];
  /** The `metadata` that the job was enqueued with. `undefined` if it had none. */
  readonly metadata: unknown;
}

/** The payload of the job that calls an `@OnJobFailure` method. */
export interface JobFailure {
  /** The payload of the failed job, as it was stored. */
  readonly payload: unknown;
  /** The text of the failed job's last error. */
  readonly error: string;
  readonly job: FailedJob;
}

/** The signature of an `@OnJobFailure` method. The method may declare fewer parameters. */
export type JobFailureHandler<Out> = (
  payload: Out,
  error: JobFailedError,
  context: JobContext<JobFailure>,
) => unknown;

/**
 * The decorator that `@OnJobFailure(definition)` returns. It compiles only on a method that takes the definition's
 * payload.
 */
export type JobFailureDecorator<Out> = <Method extends JobFailureHandler<Out>, Given = Method>(
  target: object,
  key: HandlerKey<Given, Method, HandlerFault<Given, Out, unknown>>,
  descriptor: TypedPropertyDescriptor<Method> & InferMethod<Given>,
) => void;

const POLICY_KEYS: readonly string[] = [
  'lane',
  'maxRetries',
  'backoff',
  'timeout',
  'keepLogs',
] satisfies (keyof JobFailurePolicy)[];

/**
 * Builds the definition of the `<name>#failed` jobs. Only the store creates such a job, when it moves a job to the dead
 * letter.
 *
 * @throws `INVALID_JOB_DEFINITION` if the policy is invalid.
 */
export function failureDefinition(definition: JobDefinition, policy: unknown = {}): JobDefinition {
  const name = definition.name + FAILURE_SUFFIX;
  const own = readInput(policy, 'policy', definitionRefusal(name), (input) => ({
    ...input.object(POLICY_KEYS, { refuseUndefined: 'unknown keys' }),
  }));
  const made = makeDefinition(definition.name, {
    ...own,
    lane: own['lane'] ?? definition.lane,
    keepLogs: own['keepLogs'] ?? definition.keepLogs,
    encrypted: definition.encrypted,
    instance: definition.instance,
  });
  return Object.freeze({ ...made, name, schema: FAILURE_SCHEMA });
}

/** The failed job's metadata with its extras, which the app must not see, but which have the pins of the payload. */
const storedMetadata = new WeakMap<JobFailure, unknown>();

/** The arguments of an `@OnJobFailure` method, apart from the context. */
interface FailureCall {
  readonly payload: unknown;
  readonly error: JobFailedError;
  /**
   * The error message if the definition's upcast or schema could not read the payload. `payload` is then the stored
   * value.
   */
  readonly decodeError: string | undefined;
}

/**
 * Builds the arguments for an `@OnJobFailure` method. If the upcast or the schema throws or takes too long, the method
 * gets the stored payload instead. A bad payload is often the very reason why the job failed, so it must not prevent
 * the call.
 */
export async function readFailure(
  definition: JobDefinition,
  failure: JobFailure,
  timeoutMs: number,
): Promise<FailureCall> {
  const { payload, error: text, job } = failure;
  const { id, name, executions, failures, crashes } = job;
  const error = new JobFailedError({ jobId: id, jobName: name, error: text, executions, failures, crashes });
  const timeoutError = (): Error =>
    new Error(
      `The upcast function or the schema did not finish within ${counted(timeoutMs, 'millisecond')}.`,
    );
  try {
    const stored = { payload, version: job.version, metadata: storedMetadata.get(failure) };
    const read = await inTime(realTime, timeoutMs, decodePayload(definition, stored), timeoutError);
    return { payload: read, error, decodeError: undefined };
  } catch (cause) {
    return { payload, error, decodeError: describeError(cause).message };
  }
}

/**
 * Returns the job name and the lane of each failure handler. The store needs them to create the `<name>#failed` jobs.
 */
export function failureHandlersOf(
  handlers: readonly RegisteredHandler[],
): { readonly jobName: string; readonly lane: string }[] {
  return handlers.flatMap(({ failureOf, definition }) =>
    failureOf ? [{ jobName: failureOf.name, lane: definition.lane }] : [],
  );
}

/** The payload of a `<name>#failed` job, as the store writes it when it moves the failed job to the dead letter. */
export interface StoredFailure {
  readonly payload: unknown;
  readonly error: string;
  readonly job: Omit<FailedJob, 'priority' | 'node' | 'createdAt' | 'failedAt' | 'businessKey' | 'tags'> & {
    readonly priority: PriorityRank;
    readonly node: string | null;
    /** A time in ISO 8601 format. */
    readonly createdAt: string;
    readonly failedAt: string;
    readonly businessKey: string | null;
    readonly tags: readonly string[] | null;
  };
}

/**
 * Converts the stored payload to a `JobFailure`, with priority names, `Date` objects, and undefined instead of null.
 */
const FAILURE_SCHEMA: StandardSchemaV1<StoredFailure, JobFailure> = Object.freeze({
  '~standard': Object.freeze({
    version: 1,
    vendor: 'nestjs-ratchet',
    validate: (stored: unknown) => ({ value: failureOf(stored as StoredFailure) }),
  }),
});

function failureOf({ payload, error, job }: StoredFailure): JobFailure {
  const failure = {
    payload,
    error,
    job: {
      ...withTenant(job, tenantOf(job.metadata)),
      priority: priorityOf(job.priority),
      node: job.node ?? undefined,
      createdAt: new Date(job.createdAt),
      failedAt: new Date(job.failedAt),
      businessKey: bareKey(job.businessKey) ?? undefined,
      tags: job.tags ?? [],
      metadata: ownMetadata(job.metadata) ?? undefined,
    },
  };
  storedMetadata.set(failure, job.metadata);
  return failure;
}
