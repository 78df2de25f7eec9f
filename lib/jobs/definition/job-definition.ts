/**
 * Declares the public types of a kind of job: its policy and its definition. `define-job.ts` builds the definitions.
 * The types of the handler are in `job-context.ts`.
 */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import type { Duration } from '../../support/input/values.js';
import type { Backoff, ResolvedBackoff } from './backoff.js';
import type { DebounceOptions, DebounceTimes } from './debounce.js';
import type { JobTags } from './job-tags.js';
import type { LimitDefinition, LimitPolicy } from './limits.js';
import type { JobPriority } from './priority.js';

/**
 * The settings of a kind of job. These settings belong to the definition, because the process that enqueues a job may
 * not have its handler. `concurrency` and `rateLimit` form a cluster-wide limit that is named after the job.
 *
 * @typeParam Payload - The payload that the `key` functions of the job's limits receive.
 */
export interface JobPolicy<Payload = unknown> extends LimitPolicy<Payload> {
  /**
   * `false` lets all tenants share the job's keys, and with `true` every enqueue needs a tenant.
   *
   * The keys are the idempotency keys, business keys and debounce keys. With `true`, an enqueue without a tenant throws
   * `TENANT_REQUIRED`.
   *
   * - A key without a tenant and a tenant's key meet only under the same job name. To let jobs of different names exclude each
   *   other across tenants, give both `perTenant: false`.
   * - A redrive and the run of a schedule take a business key by the same rules as a call.
   * - Debounced calls merge only within one tenant. A tenant holds a debounce key while its job is live, and that job runs
   *   after an earlier job of the key that has no tenant. With `false`, the jobs of a key run one at a time, whatever their
   *   tenant.
   * - A debounce key gets slower if thousands of tenants use it at once with `false`. On PostgreSQL, a debounced call without a
   *   tenant gets slower with the number of tenants that have live jobs.
   * - Ratchet cannot refuse a debounced job whose key it learns only later: that of a schedule, a redrive, the spool, a
   *   buffered call, or a call without the definition and without `orderKey`. Without a tenant, such a job can run beside a
   *   tenant's job of its key.
   * - SQL's `enqueue`, and `enqueueNamed` with a key, follow this option once a worker with the definition has started. While
   *   two builds run, either definition can apply. A job that still arrives without a required tenant runs with a warning.
   *
   * @see docs/tenants.md#keys
   * @defaultValue none: a key belongs to the caller's tenant, and a call without a tenant takes its key for all tenants
   */
  perTenant?: boolean | undefined;
  /**
   * `true` gives each tenant its own limit of this job, and with `false` all tenants share that limit and its keys.
   *
   * The job's own limit consists of its `concurrency`, `rateLimit` and `breaker`. In an app with tenants, this option is
   * required if that limit has a key function, or gets keys from the enqueue option `limitKey`. With `true`, an enqueue
   * without a tenant throws `TENANT_REQUIRED`.
   *
   * `perTenant: false` chooses nothing for the limit. The boot cannot see `limitKey`, so without a choice a tenant's enqueue
   * throws. A job from SQL, or from a process without the definition, then fails when a node claims it, and can be redriven.
   *
   * @see docs/tenants.md#limits-and-signals
   * @defaultValue `true` with `perTenant: true`, and otherwise `false` for a limit without keys
   */
  limitPerTenant?: boolean | undefined;
  /**
   * Up to ten shared limits from `defineLimit`.
   *
   * They apply to the whole cluster. This is unrelated to `forRoot({ limits })`, which sets sizes in bytes.
   *
   * @see docs/limits.md#limits-for-the-whole-cluster
   */
  limits?: readonly LimitDefinition<NoInfer<Payload>>[] | undefined;
  /**
   * The instance or group that stores and runs the jobs.
   *
   * Every other instance rejects them. See the module options `name` and `group`.
   *
   * @see docs/scaling.md#named-instances
   * @defaultValue `'default'`, the instance without a name
   */
  instance?: string | undefined;
  /**
   * The job's queue.
   *
   * @see docs/lanes.md
   * @defaultValue `'default'`
   */
  lane?: string | undefined;
  /**
   * The job's urgency.
   *
   * @see docs/lanes.md
   * @defaultValue `'normal'`
   */
  priority?: JobPriority | undefined;
  /**
   * How often a job is retried.
   *
   * The first attempt does not count.
   *
   * @see docs/handlers.md#retries-and-timeouts
   * @defaultValue the module option `maxRetries`
   */
  maxRetries?: number | undefined;
  /**
   * The delay before a retry.
   *
   * @see docs/handlers.md#retries-and-timeouts
   * @defaultValue the module option `backoff`
   */
  backoff?: Backoff | undefined;
  /**
   * `true` keeps the handler from starting a second time, unless you redrive the job.
   *
   * After a crash, a timeout or a shutdown, the job fails with the code `OUTCOME_UNKNOWN`. The job has no retries, and
   * cannot use steps, which have this option themselves.
   *
   * Ratchet commits a mark before it calls the handler:
   *
   * - A job whose node stops before the mark is committed runs on another node. A lost claim, or a crash between the mark and
   *   the call, gives `OUTCOME_UNKNOWN`. An interrupted chunk fails all its jobs.
   * - A thrown error fails the job, even if the error has `retryAfter`, or was thrown because the database is down.
   * - The job is claimed like a job under a limit, so it can start a little later than a less urgent job.
   * - A job from SQL, from a schedule or from a process with an older definition is protected from the moment that a node with
   *   this option first claims it.
   *
   * @see docs/handlers.md#at-most-once
   * @defaultValue `false`
   */
  atMostOnce?: boolean | undefined;
  /**
   * How long the handler may run. With steps, the limit applies separately to each attempt of a step, and to the code
   * between two steps.
   *
   * @see docs/handlers.md#retries-and-timeouts
   * @defaultValue the module option `timeout`, which is unset by default
   */
  timeout?: Duration | undefined;
  /**
   * Fails a job that would start too late.
   *
   * The age counts from the first due time, and is checked before each attempt. A job that is too old fails with the
   * code `JOB_EXPIRED`. A job that has recorded a step no longer expires.
   *
   * @see docs/enqueueing.md#expiry
   * @defaultValue none: jobs never expire
   */
  expiresIn?: Duration | undefined;
  /**
   * Merges quickly repeated calls into one job.
   *
   * Calls of `enqueue` are merged if they have the same key, and the job runs with the last payload. The jobs of a key
   * never run at the same time. While one runs, further calls are merged into the next job.
   *
   * @see docs/enqueueing.md#debounce
   * @example
   * defineJob<{ id: string }>('document.index', { debounce: { key: ({ id }) => id, period: '30s', maxWait: '5m' } });
   */
  debounce?: DebounceOptions<Payload> | undefined;
  /**
   * Tags for every job, which its children inherit.
   *
   * A function derives the tags from the payload. They are added to the `tags` of the call, and reach all descendants.
   *
   * @see docs/jobs/defining.md#tags
   * @example
   * defineJob<{ tenant: string }>('report.build', { tags: ({ tenant }) => [`tenant:${tenant}`] });
   */
  tags?: JobTags<Payload> | undefined;
  /**
   * `'drop'` deletes a job when it succeeds.
   *
   * The job's result is deleted too. Its logs, steps and errors follow a moment later, but its idempotency key is kept.
   * PostgreSQL also keeps the times and outcomes of the job's earlier executions. The child of a `ctx.call` is kept, without
   * its logs and steps.
   *
   * @see docs/jobs/managing.md#not-keeping-successful-jobs
   * @defaultValue `'keep'`
   */
  history?: 'keep' | 'drop' | undefined;
  /**
   * `true` stores the lines of `ctx.logger` with the job.
   *
   * Read them with `scheduler.logs(id)`.
   *
   * - Every level is stored, even if your app does not print it. A failure handler's lines are stored with its own job.
   * - The arguments of a call become one string of up to 16 kB, without NUL characters. Objects are shown four levels deep, and
   *   errors with their stack and causes.
   * - Secrets are removed before a line is stored, and your app's logger gets the original line. Your own `redact` hook applies
   *   only when a line is shown.
   * - The lines are written every 500 ms and when the handler ends, outside the handler's transaction. Another process can see
   *   a job end just before its last lines appear. In the process that ran the job, `logs()` waits up to 2 s for them.
   * - While the database is down, the lines wait in memory. Above 16 MB, each execution keeps only its last line. Above 32 MB,
   *   new lines are dropped. Your app's logger still gets every line.
   *
   * @see docs/jobs/results.md#logs
   * @defaultValue the module option `keepLogs`, which defaults to `false`
   */
  keepLogs?: boolean | undefined;
  /**
   * `false` keeps the job's values readable in the database, even with encryption.
   *
   * The module option `encryption` always applies to signals.
   *
   * @see docs/security.md
   * @defaultValue `true`
   */
  encrypted?: boolean | undefined;
  /**
   * The payload format's version.
   *
   * Raise it when the format changes. A node does not run jobs whose version is newer than its own definition.
   *
   * @see docs/jobs/defining.md#changing-a-definition
   * @defaultValue `1`
   */
  version?: number | undefined;
  /**
   * Converts older payloads.
   *
   * Needs a `version` above 1. The function runs at each execution, before the schema, and counts towards the timeout.
   * The function may be async, and need not return JSON. If the function throws, the execution fails. The stored payload is
   * not changed.
   *
   * @see docs/jobs/defining.md#changing-a-definition
   * @defaultValue none: an older payload is passed on unchanged
   */
  upcast?: ((stored: unknown, fromVersion: number) => unknown) | undefined;
  /**
   * The version of jobs whose enqueue states none.
   *
   * Such jobs come from SQL, or from `enqueueNamed` in a process without the handler. Needs `upcast`. Set this option if
   * the formats look alike, so that such a job would fail with `PAYLOAD_UPCAST_FAILED`.
   *
   * Without this option, these rules choose the version:
   *
   * - If the schema accepts the payload only as it is, or only after `upcast`, that decides.
   * - Otherwise the payload has version 1 if the definition has no schema, and `upcast` adds fields without changing or
   *   wrapping the others.
   * - The payload has the newest version if `upcast` would only lose fields.
   *
   * The same holds for a payload that you pass to `update` or `trigger` of a schedule, if the process has no definition of the
   * schedule's version.
   *
   * @see docs/jobs/defining.md#changing-a-definition
   * @defaultValue 1 or `version`, whichever the payload fits
   */
  defaultVersion?: number | undefined;
}

declare const result: unique symbol;

/** Declares the type of a job's result. Create it with {@link resultType}. */
export interface ResultType<out Result> {
  /** Exists only for the compiler, and is never set at run time. */
  readonly [result]: Result;
}

/** A job policy with a schema for the payload. Any Standard Schema works, such as a zod, valibot or arktype schema. */
export interface JobPolicyWithSchema<Schema extends StandardSchemaV1, Result = unknown> extends JobPolicy<
  NoInfer<StandardSchemaV1.InferOutput<Schema>>
> {
  /**
   * Validates the payload with any Standard Schema library, such as zod, valibot or arktype.
   *
   * The schema runs at `enqueue`, and again before each execution. The schema's input is stored, and the handler
   * receives the schema's output.
   */
  schema?: Schema | undefined;
  /**
   * The result type, with `schema`. Nothing is checked at run time.
   *
   * Pass {@link resultType}.
   *
   * @defaultValue the type parameter `Result`
   */
  result?: ResultType<Result> | undefined;
}

/** The name of an option of `defineJob`. */
export type DefinitionOption = keyof JobPolicyWithSchema<StandardSchemaV1>;

declare const types: unique symbol;

/**
 * A kind of job, as a frozen object. Create it with `defineJob`, and import it both where you enqueue the job and where
 * you handle it.
 *
 * @typeParam In - The payload that `enqueue` takes.
 * @typeParam Out - The payload that the handler receives, which is the schema's output.
 * @typeParam Result - The value that the handler returns.
 */
export interface JobDefinition<In = unknown, Out = In, Result = unknown> {
  readonly name: string;
  readonly version: number;
  /** The instance or group that the jobs belong to. Undefined for the default instance. */
  readonly instance?: string | undefined;
  readonly lane: string;
  readonly priority: JobPriority;
  /** How many times a job is retried after a failure. If undefined, the module option `maxRetries` applies. */
  readonly maxRetries: number | undefined;
  readonly backoff: ResolvedBackoff | undefined;
  readonly timeoutMs: number | undefined;
  /** True if the handler never starts a second time by itself. */
  readonly atMostOnce?: boolean | undefined;
  /** How long after its first due time a job may still start. Undefined if the jobs never expire. */
  readonly expiresInMs?: number | undefined;
  /** Undefined if the jobs are not debounced. */
  readonly debounce?: DebounceTimes | undefined;
  readonly tags?: JobTags | undefined;
  readonly history: 'keep' | 'drop';
  /** Whether the lines of `ctx.logger` are stored with the job. If undefined, the module option `keepLogs` applies. */
  readonly keepLogs?: boolean | undefined;
  /** False if the job's values are stored plain, even with the module option `encryption`. */
  readonly encrypted?: boolean | undefined;
  /** Undefined if the job's keys belong to its tenant, but the job needs no tenant. */
  readonly perTenant?: boolean | undefined;
  /** The job's own limit and the limits that it shares with other jobs. Undefined if the job has no limits. */
  readonly limits?: readonly LimitDefinition[] | undefined;
  readonly schema: StandardSchemaV1 | undefined;
  readonly upcast: ((stored: unknown, fromVersion: number) => unknown) | undefined;
  readonly defaultVersion?: number | undefined;
  /** Exists only for the compiler, and is never set at run time. */
  readonly [types]?: { readonly in: In; readonly out: Out; readonly result: Result };
}

type TypesOf<Definition extends JobDefinition> = NonNullable<Definition[typeof types]>;

/** The payload type that `enqueue` takes for a definition. */
export type InputOf<Definition extends JobDefinition> = TypesOf<Definition>['in'];

/** The payload type that the handler of a definition receives. */
export type PayloadOf<Definition extends JobDefinition> = TypesOf<Definition>['out'];

/** The type that the handler of a definition returns. */
export type ResultOf<Definition extends JobDefinition> = TypesOf<Definition>['result'];

const RESULT_TYPE = Object.freeze({});

/**
 * Declares the result type of a job that has a `schema`. Such a job cannot use the type parameter `Result`, because
 * TypeScript stops inferring the schema's type once you pass any type argument. Nothing is checked at run time.
 *
 * @typeParam Result - The value that the handler returns.
 *
 * @example
 * export const Resize = defineJob('image.resize', { schema: z.object({ url: z.url() }), result: resultType<{ bytes: number }>() });
 */
export function resultType<Result>(): ResultType<Result> {
  return RESULT_TYPE as ResultType<Result>;
}

/**
 * True only for the value that `resultType` returns. A schema is rejected as `result`, because it would suggest that
 * results are validated.
 */
export function isResultType(value: unknown): boolean {
  return value === RESULT_TYPE;
}
