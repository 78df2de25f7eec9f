/** The job that tells an `@OnJobFailure` method of a failure: its definition, and its payload as stored and as given. */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { describeError } from '../errors/describe-error.js';
import { JobFailedError } from '../errors/result-errors.js';
import { counted } from '../errors/wording.js';
import { readInput } from '../support/input/reader.js';
import type { Duration } from '../support/input/values.js';
import { inTime, realTime } from '../support/timing/clock.js';
import type { Backoff } from './backoff.js';
import { definitionRefusal, FAILURE_SUFFIX, makeDefinition } from './define-job.js';
import type { RegisteredHandler } from './handler-registry.js';
import type { JobContext, JobDefinition } from './job-definition.js';
import { decodePayload } from './payload-codec.js';
import { type JobPriority, priorityOf, type PriorityRank } from './priority.js';
import type { WithRetry } from './retry-option.js';
import { ownVersion } from './steps.js';

/** How the job runs that calls an `@OnJobFailure` method. */
export interface JobFailurePolicy extends WithRetry {
  /** @defaultValue the lane of the definition */
  lane?: string | undefined;
  /** Failures of the method that are followed by another execution. @defaultValue the module's `maxRetries`, `3` */
  maxRetries?: number | undefined;
  /** The wait between them. @defaultValue the module's `backoff` */
  backoff?: Backoff | undefined;
  /** The longest that one execution may run. @defaultValue none */
  timeout?: Duration | undefined;
  /** Keeps the lines of `ctx.logger` with the job, for `scheduler.logs(id)`. @defaultValue that of the definition */
  keepLogs?: boolean | undefined;
}

/** What the dead letter knows of a job, when it came there. */
export interface FailedJob {
  readonly id: string;
  readonly name: string;
  readonly version: number;
  readonly lane: string;
  readonly priority: JobPriority;
  /** Where it ran last; `undefined` when that is not known any more. */
  readonly node: string | undefined;
  readonly createdAt: Date;
  readonly failedAt: Date;
  readonly executions: number;
  readonly failures: number;
  readonly crashes: number;
  readonly businessKey: string | undefined;
  readonly tags: readonly string[];
  /** `undefined` for none. */
  readonly metadata: unknown;
}

/** The payload of the job that calls an `@OnJobFailure` method. */
export interface JobFailure {
  /** As the failed job stored it. */
  readonly payload: unknown;
  /** The text of its last error. */
  readonly error: string;
  readonly job: FailedJob;
}

/** A method that may be told of failures. Fewer parameters are fine. */
export type JobFailureHandler<Out> = (
  payload: Out,
  error: JobFailedError,
  context: JobContext<JobFailure>,
) => unknown;

/** What `@OnJobFailure(definition)` returns: it only fits on a method that takes the payload of the definition. */
export type JobFailureDecorator<Out> = <Method extends JobFailureHandler<Out>>(
  target: object,
  key: string | symbol,
  descriptor: TypedPropertyDescriptor<Method>,
) => void;

const POLICY_KEYS: readonly string[] = [
  'lane',
  'maxRetries',
  'backoff',
  'retry',
  'timeout',
  'keepLogs',
] satisfies (keyof JobFailurePolicy)[];

/**
 * The definition of the jobs `<name>#failed`. Nobody enqueues them but the statement that moves a job to the dead letter.
 *
 * @throws InvalidJobDefinitionError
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
  });
  return Object.freeze({ ...made, name, schema: FAILURE_SCHEMA });
}

/** What an `@OnJobFailure` method is called with, beside the context. */
interface FailureCall {
  readonly payload: unknown;
  readonly error: JobFailedError;
  /** Why the payload is as it was stored: its definition could not read it. */
  readonly unread: string | undefined;
}

/**
 * Reads the payload of a failure job. A payload that its own definition cannot read, or not in time, is often the very reason
 * of the failure, so that is no reason not to tell of it.
 */
export async function readFailure(
  definition: JobDefinition,
  failure: JobFailure,
  patienceMs: number,
): Promise<FailureCall> {
  const { payload, error: text, job } = failure;
  const { id, name, executions, failures, crashes } = job;
  const error = new JobFailedError({ jobId: id, jobName: name, error: text, executions, failures, crashes });
  const late = (): Error =>
    new Error(`its upcast or schema had not ended after ${counted(patienceMs, 'millisecond')}`);
  try {
    // An older release may have moved the job to the dead letter, and left a mark in its version.
    const version = ownVersion(job.version, definition.version);
    const read = await inTime(realTime, patienceMs, decodePayload(definition, payload, version), late);
    return { payload: read, error, unread: undefined };
  } catch (cause) {
    return { payload, error, unread: describeError(cause).message };
  }
}

/** What the database must know of the failure handlers among these. */
export function failureHandlersOf(
  handlers: readonly RegisteredHandler[],
): { readonly jobName: string; readonly lane: string }[] {
  return handlers.flatMap(({ failureOf, definition }) =>
    failureOf ? [{ jobName: failureOf.name, lane: definition.lane }] : [],
  );
}

/** The payload of a job `<name>#failed`, as the statement writes it that moves the failed job to the dead letter. */
export interface StoredFailure {
  readonly payload: unknown;
  readonly error: string;
  readonly job: Omit<FailedJob, 'priority' | 'node' | 'createdAt' | 'failedAt' | 'businessKey' | 'tags'> & {
    readonly priority: PriorityRank;
    readonly node: string | null;
    /** In ISO 8601. */
    readonly createdAt: string;
    readonly failedAt: string;
    readonly businessKey: string | null;
    readonly tags: readonly string[] | null;
  };
}

/** Makes of it what methods are given: the words and types that jobs have everywhere else. */
const FAILURE_SCHEMA: StandardSchemaV1<StoredFailure, JobFailure> = Object.freeze({
  '~standard': Object.freeze({
    version: 1,
    vendor: 'nestjs-ratchet',
    validate: (stored: unknown) => ({ value: failureOf(stored as StoredFailure) }),
  }),
});

function failureOf({ payload, error, job }: StoredFailure): JobFailure {
  return {
    payload,
    error,
    job: {
      ...job,
      priority: priorityOf(job.priority),
      node: job.node ?? undefined,
      createdAt: new Date(job.createdAt),
      failedAt: new Date(job.failedAt),
      businessKey: job.businessKey ?? undefined,
      tags: job.tags ?? [],
      metadata: job.metadata ?? undefined,
    },
  };
}
