/**
 * Implements `RatchetHandlers`, through which an app registers functions as handlers. This file only validates the
 * arguments. A function is then built and registered by the same code as a decorated method.
 */
import type { JobFailedError } from '../../errors/result-errors.js';
import type { ChunkContext, ChunkItem, ChunkOptions, ChunkResults } from '../../jobs/definition/chunks.js';
import { makeDefinition, reservedSuffixOf } from '../../jobs/definition/define-job.js';
import { instanceField, type InstanceRoute } from '../../jobs/rules/instance-route.js';
import type { JobContext, TransactionalJobContext } from '../../jobs/definition/job-context.js';
import type {
  DefinitionOption,
  JobDefinition,
  JobPolicy,
  PayloadOf,
} from '../../jobs/definition/job-definition.js';
import {
  failureDefinition,
  type JobFailure,
  type JobFailurePolicy,
} from '../../jobs/definition/job-failure.js';
import type { Observed } from '../../jobs/values/lazy-values.js';
import type { DeclaredTransaction } from '../../jobs/definition/transaction-types.js';
import type { JobOptions, Transactional } from '../../jobs/definition/transactional.js';
import { isPlainObject } from '../../support/input/reader.js';
import type { DiscoveredHandlers, HandlerSpec } from './invoker.js';
import { readJob } from './job-options.js';
import { isDefinition } from './marks.js';
import { argumentRefusal } from '../../support/input/option-section.js';

/** A handler that was registered with {@link RatchetHandlers}. */
export interface HandlerRegistration<Definition = JobDefinition> {
  /** The definition of the handler's jobs, with the module option `overrides` applied. */
  readonly definition: Definition;
  /** Works like {@link RatchetHandlers.unregister}, but never removes a later handler of the same job. */
  readonly unregister: () => Promise<boolean>;
}

/** The types that {@link RatchetHandlers} derives from a definition, or from a name and the type argument `Payload`. */
export type HandlerTypes<Job, Payload> = [Job] extends [JobDefinition<infer In, infer Out, infer Result>]
  ? {
      definition: JobDefinition<In, Out, Result>;
      result: Result;
      policy: { [Option in DefinitionOption]?: `${Option} belongs in defineJob` };
    }
  : { definition: JobDefinition<Payload, Payload>; result: unknown; policy: JobPolicy<Payload> };

/** Lets the compiler infer `T` from `Shape`, and requires nothing of the argument. */
type InferOnly<T, Shape> = [T] extends [unknown] ? unknown : Shape;

// These types require one more argument if the options belong to another overload, so that the compiler leaves this
// overload out of its errors. With an explicit `Payload`, nothing is inferred, and every overload applies.
type OnlyWithOption<Name, Option> = Name extends Option ? [] : [never];
type OnlyWithoutChunk<Size> = Size extends number ? [never] : [];

/**
 * Registers functions as handlers, during the boot or at any later time. Each call affects only this process and one
 * instance of Ratchet. With the module option `enhancers`, the app's global guards and interceptors apply.
 *
 * @example
 * ```ts
 * await handlers.register(SendInvoice, ({ orderId }) => mailer.send(orderId));
 * await handlers.register<{ url: string }>('page.fetch', ({ url }) => crawler.fetch(url), { concurrency: 5 });
 * ```
 *
 * @hideconstructor
 */
export class RatchetHandlers {
  readonly #registry: DiscoveredHandlers;
  readonly #route: InstanceRoute;

  constructor(registry: DiscoveredHandlers, route: InstanceRoute) {
    this.#registry = registry;
    this.#route = route;
  }

  /** Registers a function that runs many jobs in each call, as `@Job` does with `chunk`. */
  register<
    Payload = unknown,
    Job extends JobDefinition | string = string,
    Option extends PropertyKey = string,
  >(
    job: Job,
    handler: (
      items: ChunkItem<HandledPayload<Job, Payload>>[],
      chunk: ChunkContext,
    ) =>
      | ChunkResults<HandlerTypes<Job, Payload>['result']>
      | Observed<ChunkResults<HandlerTypes<Job, Payload>['result']>>,
    options: HandlerTypes<Job, Payload>['policy'] & {
      readonly chunk: ChunkOptions<HandledPayload<Job, Payload>>;
      readonly transactional?: undefined;
    } & InferOnly<Option, Record<Option, unknown>>,
    ...none: OnlyWithOption<'chunk', Option>
  ): Promise<HandlerRegistration<HandlerTypes<Job, Payload>['definition']>>;
  /** Registers a function that runs in a transaction, as `@Job` does with `transactional`. */
  register<
    Payload = unknown,
    Job extends JobDefinition | string = string,
    Transaction = DeclaredTransaction,
    Option extends PropertyKey = string,
  >(
    job: Job,
    handler: (
      payload: HandledPayload<Job, Payload>,
      context: TransactionalJobContext<HandledPayload<Job, Payload>> & { readonly transaction: Transaction },
    ) => HandlerTypes<Job, Payload>['result'] | Observed<HandlerTypes<Job, Payload>['result']>,
    options: HandlerTypes<Job, Payload>['policy'] & { readonly transactional: Transactional } & InferOnly<
        Option,
        Record<Option, unknown>
      >,
    ...none: OnlyWithOption<'transactional', Option>
  ): Promise<HandlerRegistration<HandlerTypes<Job, Payload>['definition']>>;
  /**
   * Makes a function the handler of a job. When the promise resolves, you can enqueue the job, and a running worker
   * runs it. A node with more than 100 handlers may first need 0.1 ms for each of its handlers. In an outage, the call
   * waits at most 5 s, and then continues in the background. A call that rejects has changed nothing.
   *
   * @param job - The result of `defineJob`, or a name. A name defines a job of this instance.
   * @param options - The options of `@Job`. With a name, they include the options of `defineJob`.
   * @throws `INVALID_JOB_DEFINITION` if the name or an option is invalid.
   * @throws `DUPLICATE_HANDLER` if the job already has a handler in this process.
   */
  register<Payload = unknown, Job extends JobDefinition | string = string, Size = unknown>(
    job: Job,
    handler: (
      payload: HandledPayload<Job, Payload>,
      context: JobContext<HandledPayload<Job, Payload>>,
    ) => HandlerTypes<Job, Payload>['result'] | Observed<HandlerTypes<Job, Payload>['result']>,
    options?: HandlerTypes<Job, Payload>['policy'] & JobOptions & InferOnly<Size, { chunk?: { size: Size } }>,
    ...none: OnlyWithoutChunk<Size>
  ): Promise<HandlerRegistration<HandlerTypes<Job, Payload>['definition']>>;
  // Keep at most three overloads. With more, the compiler explains a mistake only in terms of the last overload.
  async register(
    job: JobDefinition | string,
    handler: unknown,
    ...[options = {}]: unknown[]
  ): Promise<HandlerRegistration<unknown>> {
    const call = 'RatchetHandlers.register';
    this.#nameOf(call, job);
    const needsInstance =
      typeof job === 'string' && isPlainObject(options) && options['instance'] === undefined;
    const routed = needsInstance ? { ...options, ...instanceField(this.#route.name) } : options;
    return this.#add(call, readJob(call, job, routed), handler);
  }

  /**
   * Makes a function the failure handler of a job, as `@OnJobFailure` does for a method. Remove the function with the
   * `unregister` of the result.
   *
   * @param job - The result of `defineJob`, or a name. A name stands for the definition of its handler in this process, if
   * that handler is already registered.
   * @throws `INVALID_JOB_DEFINITION` if the name or the policy is invalid.
   * @throws `DUPLICATE_HANDLER` if the job already has a failure handler in this process.
   */
  async registerFailureHandler<Payload = unknown, Job extends JobDefinition | string = string>(
    job: Job,
    handler: (
      payload: HandledPayload<Job, Payload>,
      error: JobFailedError,
      context: JobContext<JobFailure>,
    ) => unknown,
    policy?: JobFailurePolicy,
  ): Promise<HandlerRegistration> {
    const call = 'RatchetHandlers.registerFailureHandler';
    const name = this.#nameOf(call, job);
    const findFailing = () => (isDefinition(job) ? job : this.#registry.find(name)?.definition);
    const failureOf = findFailing() ?? makeDefinition(name, instanceField(this.#route.name));
    return this.#add(
      call,
      { definition: failureDefinition(failureOf, policy), failureOf, findFailing },
      handler,
    );
  }

  /**
   * Removes the handler of a job, which may be a `@Job` method. This process stops claiming the job at once. The promise
   * resolves when the running jobs have ended, or after `drainTimeout`. The job's failure handler stays registered.
   * The call does not wait if it comes from a job whose own handler is unregistered.
   *
   * Waiting jobs stay in the queue. Claimed jobs that have not started are released, which counts in `ctx.execution`, but not
   * as a failure. `enqueueNamed` keeps using the definitions of recently unregistered names.
   *
   * @returns False if the job had no handler.
   * @throws `INVALID_OPTION` if a `@Recurring` schedule or Ratchet itself needs the handler.
   */
  async unregister(job: JobDefinition | string): Promise<boolean> {
    return this.#registry.removeNamed(this.#nameOf('RatchetHandlers.unregister', job));
  }

  /** True if this process has a handler for the job, either a function or a `@Job` method. */
  has(job: JobDefinition | string): boolean {
    if (isDefinition(job) && !this.#route.owns(job.instance)) return false;
    return this.#registry.find(this.#nameOf('RatchetHandlers.has', job)) !== undefined;
  }

  async #add(call: string, spec: HandlerSpec, run: unknown): Promise<HandlerRegistration> {
    const name = this.#nameOf(call, spec.failureOf ?? spec.definition);
    if (reservedSuffixOf(name))
      throw argumentRefusal(call)('job', name, 'a job of the app, and not one that Ratchet defines');
    if (typeof run !== 'function') throw argumentRefusal(call)('handler', run, 'a function');
    const handler = await this.#registry.addFunction(`${call}(${JSON.stringify(name)})`, spec, run);
    return { definition: handler.definition, unregister: () => this.#registry.remove(handler) };
  }

  /** Returns the name of the job. Throws unless `job` is a name, or a definition that belongs to this instance. */
  #nameOf(call: string, job: unknown): string {
    if (typeof job === 'string') return job;
    if (!isDefinition(job))
      throw argumentRefusal(call)('job', job, 'a definition from defineJob, or a job name');
    this.#route.requireOwnJob(job);
    return job.name;
  }
}

/** The payload that a function in {@link RatchetHandlers} receives: that of the definition, or `Payload` for a name. */
export type HandledPayload<Job, Payload> = Job extends JobDefinition ? PayloadOf<Job> : Payload;
