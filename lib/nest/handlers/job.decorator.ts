/**
 * Defines the decorators `@Job` and `@OnJobFailure`. Both validate the arguments when the class is loaded, and store
 * metadata that `JobExplorer` finds at boot.
 */
import type { ChunkDecorator, ChunkOptions } from '../../jobs/definition/chunks.js';
import type { JobDecorator, OfferedContext } from '../../jobs/definition/job-context.js';
import type { DefinitionOption, JobDefinition, JobPolicy } from '../../jobs/definition/job-definition.js';
import {
  failureDefinition,
  type JobFailureDecorator,
  type JobFailurePolicy,
} from '../../jobs/definition/job-failure.js';
import type { JobOptions, Transactional } from '../../jobs/definition/transactional.js';
import { readJob } from './job-options.js';
import { markMethod } from './marks.js';

/**
 * Makes a provider method the handler of a job, and runs many jobs in each call. The method receives an array of
 * {@link ChunkItem}, and uses one slot.
 *
 * Each job keeps its own outcome and retries. A job succeeds unless the method calls `fail` on its item, or throws. To
 * give the jobs results, return an array with one entry for each item. Steps and `transactional` are not available.
 *
 * @param definition - The result of `defineJob`, which holds all settings of the job.
 * @param options - `chunk` decides which jobs share a call.
 * @throws `INVALID_JOB_DEFINITION` if an option is unknown or invalid.
 *
 * @example
 * ```ts
 * @Injectable()
 * export class SearchJobs {
 *   @Job(IndexProduct, { chunk: { size: 100, wait: '1s', split: true } })
 *   async index(items: ChunkItem<PayloadOf<typeof IndexProduct>>[]) {
 *     await this.search.indexAll(items.map(({ payload }) => payload));
 *   }
 * }
 * ```
 */
export function Job<In, Out, Result>(
  definition: JobDefinition<In, Out, Result>,
  options: { readonly chunk: ChunkOptions<NoInfer<Out>>; readonly transactional?: undefined },
): ChunkDecorator<Out, Result>;
/**
 * Makes a provider method the handler of a job.
 *
 * The method receives the payload, as parsed by the schema of the definition, and a {@link JobContext}. The return
 * value becomes the result of the job. If the method returns an Observable, the last emitted value is the result.
 *
 * The job ends only when the returned work has ended, and fails with the first error of that work:
 *
 * - Promises in arrays, plain objects, maps and sets are awaited, and so is a stream at work. The results of
 *   `Promise.allSettled` are stored, even with rejections.
 * - An Observable is unsubscribed when the execution is aborted.
 * - A function, a generator, `iterator.map(…)`, a stream that nothing reads, and a query builder of TypeORM or Kysely fail the
 *   job with `LAZY_VALUE`, without a retry. So do Observables inside an array or an object, so combine them with `forkJoin`.
 *   Those of `ClientProxy.emit` in an array are awaited.
 *
 * `@UseGuards` and `@UseInterceptors` apply, but those that also serve requests need the module option `enhancers`. Pipes
 * and exception filters never apply. A request-scoped provider gets a new instance for each execution, with the job's
 * context as `REQUEST`.
 *
 * - An interceptor's time counts toward the job's timeout, and its last value is the job's result.
 * - RxJS's `retry()` does not call a handler with steps again. The execution fails instead.
 * - `finalize` runs once per execution, also when the handler is suspended, as in `ctx.sleep()`. After a cancel or a timeout,
 *   it runs only when the handler has ended.
 * - With `fromCls`, a job skips `ClsGuard` and `ClsInterceptor`, because they would replace its store. A subclass's own method
 *   runs, and its call of `super` only lets the job pass.
 * - Request-scoped guards and interceptors are created for each execution. Durable providers are shared as your
 *   `ContextIdStrategy` decides. Avoid transient ones on Nest 11.0.1, which does not inject their dependencies. Nest 11.2.10
 *   and 12.5.1 do.
 *
 * The boot fails with an error that names the class and the method if:
 * - another method handles the same job,
 * - the provider is transient,
 * - a decorator above `@Job` replaces the method, or
 * - a subclass overrides the method without `@Job`.
 *
 * @param definition - The result of `defineJob`, which holds all settings of the job.
 * @param options - How this node runs the handler: in a transaction, or for many jobs at once with `chunk`.
 * @throws `INVALID_JOB_DEFINITION` if an option is unknown or invalid.
 *
 * @example
 * ```ts
 * @Injectable()
 * export class InvoiceJobs {
 *   @Job(SendInvoice)
 *   async send({ orderId }: PayloadOf<typeof SendInvoice>, ctx: JobContext) {
 *     await this.mailer.send(orderId, { signal: ctx.signal });
 *   }
 * }
 * ```
 */
export function Job<In, Out, Result, T extends Transactional | undefined = undefined>(
  definition: JobDefinition<In, Out, Result>,
  options?: JobOptions<T>,
): JobDecorator<Out, Result, OfferedContext<T, Out>>;
/** Reports an unknown or misplaced option. The result does not compile as a decorator, and the call throws. */
export function Job<In, Out, Result, Definition, Option extends PropertyKey>(
  // The compiler first looks for an overload without missing optional fields. `notPreferred` makes that search fail here.
  definition: Definition & JobDefinition<In, Out, Result> & { notPreferred?: never },
  options: Record<Option, unknown> & (JobPolicy<NoInfer<Out>> | object),
  ...none: OnlyIfMisplaced<Definition, Option>
): (
  target: object,
  key:
    | `${Extract<Option, DefinitionOption>} belongs in defineJob, not in @Job`
    | `${Exclude<Option, DefinitionOption | keyof JobOptions | 'chunk' | symbol>} is not an option of @Job`,
  descriptor: 0,
) => void;
/**
 * Defines a job and makes a provider method its handler, without a separate `defineJob`. Use this form for jobs that
 * the same process enqueues and runs. Enqueue the job with `scheduler.enqueueNamed(name, payload)`.
 *
 * If the same process enqueues a definition with this name, the job carries the retries and the timeout of that definition. The
 * enqueue throws if the handler would miss a limit, a default or a transform.
 *
 * @param name - The name of the job. The name must be unique among all job definitions that use the database.
 * @param policy - The options of `defineJob`, and `transactional` or `chunk`.
 * @throws `INVALID_JOB_DEFINITION` if the name or the policy is invalid.
 */
export function Job<
  T extends Transactional | undefined = undefined,
  Chunk extends ChunkOptions<never> | undefined = undefined,
>(
  name: string,
  policy?: JobPolicy & JobOptions<T> & { readonly chunk?: Chunk },
): [Chunk] extends [undefined]
  ? JobDecorator<never, unknown, OfferedContext<T, never>>
  : ChunkDecorator<never, unknown>;
// At most three overloads may apply to a call. With more, the compiler explains a mistake only in terms of the last.
export function Job(definitionOrName: JobDefinition | string, options?: object): unknown {
  const mark = readJob('@Job', definitionOrName, options);
  return (target: object, key: string | symbol, descriptor: PropertyDescriptor) => {
    markMethod('@Job', mark.definition, { target, key, descriptor }, () => mark);
  };
}

/**
 * Requires one more argument, unless a definition comes with an option that `@Job` lacks. The compiler skips an overload
 * that lacks an argument, and leaves it out of its errors. A first argument of type `any` or `never` may be a name.
 */
type OnlyIfMisplaced<Definition, Option> = [Definition] extends [string]
  ? [never]
  : [Option] extends [keyof JobOptions | 'chunk']
    ? [never]
    : string extends Option
      ? [never]
      : [];

/**
 * Makes a provider method the failure handler of a job. The method is called when a job fails permanently: the job has
 * used up its retries, thrown an `UnrecoverableError`, or crashed too often. The method is not called for a canceled
 * job.
 *
 * The method receives the payload, a `JobFailedError` that identifies the failed job, and the context of its own
 * execution. The call is itself a durable job named `<name>#failed`, which is created atomically with the move to the
 * dead letter. That job runs at least once, on any node that has the method, and is retried according to `policy`. If
 * the failure handler also fails permanently, that is only logged.
 *
 * A node can have the failure handler without having the handler of the job. As with {@link Job}, the boot fails if a
 * definition has two failure handlers, if the provider is transient, or if an override lacks the decorator.
 *
 * - The method gets the stored payload unchecked if `upcast` or the schema fails, or if they take longer than 10 s or than half
 *   of the method's timeout. `ctx.payload.payload` is always the stored payload.
 * - The job `<name>#failed` has the priority, metadata, context and inherited tags of the failed job. A node runs it whatever
 *   its `version` of the definition. You can redrive it like any other job.
 * - If nodes set different lanes for a failure handler, the most recently started node wins.
 * - When no node has had the method for a day, Ratchet stops creating `<name>#failed` jobs. Existing ones wait until a node has
 *   the method again, or until you cancel them.
 *
 * @param definition - The result of `defineJob` for the job whose failures the method handles.
 * @param policy - The settings of the failure handler's own job, such as its retries.
 * @throws `INVALID_JOB_DEFINITION` if the policy is invalid.
 *
 * @example
 * ```ts
 * @Injectable()
 * export class InvoiceFailures {
 *   @OnJobFailure(SendInvoice, { maxRetries: 10 })
 *   async flagOrder({ orderId }: PayloadOf<typeof SendInvoice>, error: JobFailedError) {
 *     await this.orders.flag(orderId, error.message);
 *   }
 * }
 * ```
 */
export function OnJobFailure<In, Out, Result>(
  definition: JobDefinition<In, Out, Result>,
  policy: JobFailurePolicy = {},
): JobFailureDecorator<Out> {
  return (target, key, descriptor) => {
    markMethod('@OnJobFailure', definition, { target, key, descriptor }, () => ({
      definition: failureDefinition(definition, policy),
      failureOf: definition,
    }));
  };
}
