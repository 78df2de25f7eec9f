/** Handlers at run time: finding the one for a job's name, and calling its method on the right instance. */
import { types } from 'node:util';
import type { OnModuleInit } from '@nestjs/common';
import { type ContextId, ContextIdFactory, type DiscoveryService, ModuleRef } from '@nestjs/core';
import { HandlerRegistry, type RegisteredHandler } from '../../jobs/handler-registry.js';
import type { JobContext, JobDefinition } from '../../jobs/job-definition.js';
import { type JobFailure, readFailure } from '../../jobs/job-failure.js';
import { type LazySource, runLazy } from '../../jobs/lazy-values.js';
import type { AnnotatedSchedule } from '../../jobs/recurrence.js';
import { redactSecrets } from '../../support/logging/redact-secrets.js';
import { declaredLimits } from '../../store/limit-store.js';

/** What the methods of an app are marked as. */
export interface Discovered {
  readonly handlers: ReadonlyMap<string, RegisteredHandler>;
  readonly schedules: readonly AnnotatedSchedule[];
  /**
   * Checks what cannot be checked at once.
   *
   * @throws RecurringPayloadError
   */
  readonly verify: () => Promise<void>;
}

/**
 * The handlers and the annotated schedules of this process. Discovered at init, when every provider is made; the engine starts
 * later, at bootstrap. Modules that are initialised before this one may enqueue by name in their own hooks, and find the
 * handlers too: asked earlier it looks at what is there, and looks again the next time.
 */
export class DiscoveredHandlers extends HandlerRegistry implements OnModuleInit {
  #discovered: Discovered | undefined;

  /** @param check - of the app, when every provider is made; throws what must not boot. */
  constructor(
    private readonly explorer: { explore(): Discovered },
    private readonly check: () => void = () => undefined,
  ) {
    super();
  }

  async onModuleInit(): Promise<void> {
    this.check();
    this.#discovered = this.explorer.explore();
    // Throws when two limits of one name differ.
    declaredLimits(this.all());
    await this.#discovered.verify();
  }

  override find(name: string): RegisteredHandler | undefined {
    return this.#now().handlers.get(name);
  }

  override all(): readonly RegisteredHandler[] {
    return [...this.#now().handlers.values()].filter(({ ofNode }) => !ofNode);
  }

  override schedules(): readonly AnnotatedSchedule[] {
    return this.#now().schedules;
  }

  /** What there is before the init. */
  protected early(): Discovered {
    return this.explorer.explore();
  }

  #now(): Discovered {
    return this.#discovered ?? this.early();
  }
}

/** Nest's record of a provider: what it knows of scope, host module and instance. */
export type ProviderWrapper = ReturnType<DiscoveryService['getProviders']>[number];

/** A method of one object. */
export interface ProviderMethod {
  /** `InvoiceJobs.send`, for messages. */
  readonly owner: string;
  readonly instance: object;
  readonly key: string | symbol;
}

/** Calls a marked method with these parameters, the context among them. */
export type CallMethod = (parameters: readonly unknown[], context: JobContext) => unknown;

type Method = (...parameters: unknown[]) => unknown;

/** Calls a method with nothing of the app's in between. */
export function directCall(wrapper: ProviderWrapper, { instance, key, owner }: ProviderMethod): CallMethod {
  const call = wrapper.isDependencyTreeStatic()
    ? callOnInstance(instance, key)
    : callOnOwnInstance(wrapper, key);
  return (parameters, context) => runHandlerResult(call(parameters, context), owner, context);
}

/** Runs an Observable that a handler returned. Every job passes here, and most return nothing, so those allocate no `LazySource`. */
export function runHandlerResult(returned: unknown, owner: string, context: JobContext): unknown {
  if (types.isPromise(returned)) return returned.then((value) => runHandlerResult(value, owner, context));
  const mayBeLazy = typeof returned === 'object' || typeof returned === 'function';
  return mayBeLazy ? runLazy(returned, handlerSource(owner, context)) : returned;
}

export function handlerSource(owner: string, context: JobContext): LazySource {
  return {
    subject: owner,
    log: { warn: (line) => warn(context, line) },
    abortedBy: context,
    endedBy: context,
  };
}

/**
 * Calls the method directly: no guard, pipe, interceptor or filter of the app comes between. Looks the method up at each
 * call, so that a spy put on the instance is called too.
 */
function callOnInstance(instance: object, key: string | symbol): CallMethod {
  return (parameters) => methodOf(instance, key).call(instance, ...parameters);
}

/** Makes an instance for each execution, and calls its method directly. */
function callOnOwnInstance(wrapper: ProviderWrapper, key: string | symbol): CallMethod {
  return async (parameters, context) => {
    const isDurable = wrapper.isDependencyTreeDurable();
    const { moduleRef, contextId } = executionScope(wrapper, isDurable, context);
    const instance = await instanceIn(wrapper, moduleRef, contextId);
    return await methodOf(instance, key).apply(instance, [...parameters]);
  };
}

/**
 * Opens the scope of one execution for whatever is request-scoped, by Nest's public way. `REQUEST` is the job's context, or,
 * in a durable tree, what the app's `ContextIdStrategy` made of it.
 */
export function executionScope(
  { host }: ProviderWrapper,
  isDurable: boolean,
  context: JobContext,
): { readonly moduleRef: ModuleRef; readonly contextId: ContextId } {
  const moduleRef = host?.providers.get(ModuleRef)?.instance as ModuleRef;
  const contextId = ContextIdFactory.getByRequest(context);
  const { payload: durable } = contextId as { payload?: unknown };
  moduleRef.registerRequestByContextId(isDurable && durable !== undefined ? durable : context, contextId);
  return { moduleRef, contextId };
}

/** The host module's own ModuleRef is asked, since a token may mean another class in another module. */
export function instanceIn(
  wrapper: ProviderWrapper,
  moduleRef: ModuleRef,
  contextId: ContextId,
): Promise<object> {
  return moduleRef.resolve(wrapper.token as never, contextId, { strict: true });
}

/** As it is now: tests put spies on instances. */
export function methodOf(instance: object, key: string | symbol): Method {
  const method = (instance as Record<string | symbol, Method | undefined>)[key];
  if (method === undefined) throw new TypeError(`${String(key)} is no longer a method of its provider`);
  return method;
}

/** Calls a `@Job` method. */
export function jobInvoke(call: CallMethod): RegisteredHandler['invoke'] {
  return (payload, context) => call([payload, context], context);
}

/** How long the payload may take to be read. */
const PATIENCE_MS = 10_000;

/**
 * Calls an `@OnJobFailure` method with what the payload of its job holds.
 *
 * @param definition - of that job.
 */
export function failureInvoke(
  failureOf: JobDefinition,
  definition: Pick<JobDefinition, 'timeoutMs'>,
  call: CallMethod,
): RegisteredHandler['invoke'] {
  const { timeoutMs } = definition;
  // The method needs the other half.
  const patienceMs = timeoutMs === undefined ? PATIENCE_MS : Math.min(PATIENCE_MS, timeoutMs / 2);
  return async (failure, context) => {
    const { payload, error, unread } = await readFailure(failureOf, failure as JobFailure, patienceMs);
    if (unread !== undefined) {
      warn(context, `the payload of job ${error.jobId} is given as it was stored: ${redactSecrets(unread)}`);
    }
    return call([payload, error, context], context);
  };
}

function warn(context: JobContext, line: string): void {
  try {
    context.logger.warn(line);
  } catch {
    // A logger of the app that throws must not change the outcome of the job.
  }
}
