/**
 * Finds the handler for a job name, and calls the handler method on the right instance. The worker and the client use
 * `DiscoveredHandlers` as their `HandlerRegistry`. `JobExplorer` builds each handler from the other functions here.
 */
import { types } from 'node:util';
import type { OnModuleInit } from '@nestjs/common';
import { type ContextId, ContextIdFactory, type DiscoveryService, ModuleRef } from '@nestjs/core';
import { ratchetError, type RatchetErrorOf } from '../../errors/catalogue.js';
import { differingKey } from '../../jobs/definition/define-job.js';
import {
  HandlerRegistry,
  type HandlerWatcher,
  type RegisteredHandler,
  type StepsAwareContext,
} from '../../jobs/handler-registry.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { type JobFailure, readFailure } from '../../jobs/definition/job-failure.js';
import { type LazySource, runLazy } from '../../jobs/values/lazy-values.js';
import type { AnnotatedSchedule } from '../../jobs/definition/recurrence.js';
import { warningsOf } from '../../jobs/current-job.js';
import { declaredLimits } from '../../store/limits/limit-store.js';
import type { JobMark } from './marks.js';

/** An app can register and unregister new names for ever, so the registry forgets the oldest removals. */
const MAX_REMOVED = 10_000;
const doNothing = (): void => undefined;

/** The handlers and schedules that discovery found in the app. */
export interface Discovered {
  readonly handlers: ReadonlyMap<string, RegisteredHandler>;
  readonly schedules: readonly AnnotatedSchedule[];
  /** The definitions of the `@Job` methods that belong to other instances, by name. */
  readonly elsewhere: ReadonlyMap<string, JobDefinition>;
  /**
   * Runs the asynchronous checks, which validate the payloads of the schedules.
   *
   * @throws `RECURRING_BAD_PAYLOAD`
   */
  readonly verify: () => Promise<void>;
  /** False if Nest has created a provider since the scan. */
  readonly isCurrent: () => boolean;
}

/** The validated arguments of a decorator, or of a call of `RatchetHandlers`. */
export interface HandlerSpec extends Omit<JobMark, 'owner'> {
  /** Returns the current definition of `failureOf`. A job that is known by name may get its definition later. */
  readonly findFailing?: () => JobDefinition | undefined;
}

interface HandlerSource {
  explore(): Discovered;
  buildFunction(owner: string, spec: HandlerSpec, run: object): RegisteredHandler;
}

/**
 * The registry of the handlers and `@Recurring` schedules of this process. Discovery runs in `onModuleInit`, when all
 * providers exist. The worker starts later, at bootstrap.
 *
 * A provider may register a handler or enqueue a job by name earlier. Until `onModuleInit`, a lookup therefore scans the
 * providers again if Nest has created more of them.
 */
export class DiscoveredHandlers extends HandlerRegistry implements OnModuleInit {
  readonly #handlers = new Map<string, RegisteredHandler>();
  /** The handlers that use each limit, by the name of the limit. */
  readonly #limitUsers = new Map<string, Set<RegisteredHandler>>();
  /** The handlers that came from the last scan. The next scan replaces them. */
  readonly #scanned = new Set<RegisteredHandler>();
  /** The jobs whose decorated methods were unregistered. A later scan must not add these methods again. */
  readonly #unregistered = new Set<string>();
  /** The unregistered handlers, oldest first. These copies do not keep the app's functions in memory. */
  readonly #removed = new Map<string, RegisteredHandler>();
  #all: readonly RegisteredHandler[] | undefined;
  #discovered: Discovered | undefined;
  #isInitialized = false;

  /** @param check - Runs once all providers exist, and throws if the app must not boot. */
  constructor(
    private readonly explorer: HandlerSource,
    private readonly check = doNothing,
    private readonly replacedLanes?: ReadonlyMap<string, ReadonlySet<string>>,
  ) {
    super();
  }

  async onModuleInit(): Promise<void> {
    this.check();
    const { verify } = this.#scan();
    this.#isInitialized = true;
    await verify();
  }

  override find(name: string): RegisteredHandler | undefined {
    this.#current();
    return this.#handlers.get(name);
  }

  override findRemoved(name: string): RegisteredHandler | undefined {
    return this.#removed.get(name);
  }

  override firstUserOf(limit: string): RegisteredHandler | undefined {
    return this.#limitUsers.get(limit)?.values().next().value;
  }

  override findElsewhere(name: string): JobDefinition | undefined {
    return this.#current().elsewhere.get(name);
  }

  override all(): readonly RegisteredHandler[] {
    this.#current();
    return (this.#all ??= [...this.#handlers.values()].filter(({ ofNode }) => !ofNode));
  }

  override schedules(): readonly AnnotatedSchedule[] {
    return this.#current().schedules;
  }

  /** Includes the lanes that `overrides` has replaced, because older jobs still wait there. */
  override lanes(): readonly string[] {
    if (!this.replacedLanes?.size) return this.currentLanes();
    const replaced = (job?: JobDefinition) => [...((job && this.replacedLanes?.get(job.name)) ?? [])];
    const jobs = this.all().flatMap(({ definition, failureOf }) => [definition, failureOf]);
    return [...this.currentLanes(), ...jobs.flatMap(replaced)];
  }

  /** Adds a function as a handler in this tick, and resolves when the watchers have followed. */
  async addFunction(owner: string, spec: HandlerSpec, run: object): Promise<RegisteredHandler> {
    this.#current();
    const handler = this.explorer.buildFunction(owner, spec, run);
    this.#add(handler, this.watchers);
    await Promise.all(this.watchers.map(async (watcher) => watcher.added?.(handler)));
    return handler;
  }

  /** Removes the handler of a job. If that has already happened, this call still waits for the running jobs. */
  async removeNamed(name: string): Promise<boolean> {
    const handler = this.find(name);
    if (handler) return this.remove(handler);
    const removed = this.#removed.get(name);
    if (removed) await Promise.all(this.watchers.map(async (watcher) => watcher.removed?.(removed)));
    return false;
  }

  /** Removes a handler in this tick. Resolves to false if the handler was already removed. */
  async remove(handler: RegisteredHandler): Promise<boolean> {
    const { owner, definition, failureOf } = handler;
    const { name } = definition;
    if (this.#handlers.get(name) !== handler) return !this.find(name) && this.removeNamed(name);
    const schedule = this.#discovered?.schedules.find(({ jobName }) => jobName === name);
    if (schedule || handler.isBuiltIn) {
      const reason = schedule
        ? `the schedule "${schedule.spec.id}" of ${handler.owner} needs its handler. Pause that schedule instead.`
        : 'its handler is part of Ratchet. Unregister only the jobs of the app.';
      const problem = `cannot be "${name}", because ${reason}`;
      throw ratchetError(
        'INVALID_OPTION',
        [{ option: 'job', problem }],
        undefined,
        'RatchetHandlers.unregister',
      );
    }
    if (this.#scanned.has(handler)) this.#unregistered.add(name);
    this.#delete(handler);
    this.#removed.set(name, { owner, definition, failureOf, invoke: doNothing });
    if (this.#removed.size > MAX_REMOVED) this.#removed.delete(this.#removed.keys().next().value as string);
    await Promise.all(this.watchers.map(async (watcher) => watcher.removed?.(handler)));
    return true;
  }

  /** Every handler enters the registry here. All checks come first, so that a refused handler changes nothing. */
  #add(handler: RegisteredHandler, checkers: readonly HandlerWatcher[]): void {
    const { name, limits = [] } = handler.definition;
    const earlier = this.#handlers.get(name);
    if (earlier) throw duplicateHandlerError(earlier, handler);
    const others = limits.flatMap((limit) => this.firstUserOf(limit.name) ?? []);
    // This call is only a check. `declaredLimits` throws if two limits have the same name but different settings.
    declaredLimits([...others, handler]);
    for (const checker of checkers) checker.check?.(handler);
    this.#handlers.set(name, handler);
    this.#removed.delete(name);
    for (const limit of limits)
      this.#limitUsers.set(
        limit.name,
        (this.#limitUsers.get(limit.name) ?? new Set<RegisteredHandler>()).add(handler),
      );
    this.#all = undefined;
  }

  #delete(handler: RegisteredHandler): void {
    this.#handlers.delete(handler.definition.name);
    this.#scanned.delete(handler);
    for (const { name } of handler.definition.limits ?? []) {
      const users = this.#limitUsers.get(name);
      if (users?.delete(handler) && users.size === 0) this.#limitUsers.delete(name);
    }
    this.#all = undefined;
  }

  #scan(): Discovered {
    const found = this.explorer.explore();
    for (const handler of this.#scanned) this.#delete(handler);
    for (const [name, handler] of found.handlers) {
      if (this.#unregistered.has(name)) continue;
      // The watchers check all handlers together at boot, so that one error can name every method concerned.
      this.#add(handler, []);
      this.#scanned.add(handler);
    }
    return (this.#discovered = found);
  }

  #current(): Discovered {
    const last = this.#discovered;
    return last && (this.#isInitialized || last.isCurrent()) ? last : this.#scan();
  }
}

/** Where a handler or a schedule was declared. Only a decorated method has a `host`, which names its module. */
interface Located {
  readonly owner: string;
  readonly host?: string;
}

export function describeLocation({ owner, host }: Located, other: Located): string {
  return host !== undefined && owner === other.owner ? `${owner} (in ${host})` : owner;
}

export function duplicateHandlerError(
  earlier: RegisteredHandler,
  later: RegisteredHandler,
  fix?: string,
): RatchetErrorOf<'DUPLICATE_HANDLER'> {
  const one = earlier.failureOf ?? earlier.definition;
  const other = later.failureOf ?? later.definition;
  const differs = differingKey(one, other);
  return ratchetError(
    'DUPLICATE_HANDLER',
    one.name,
    describeLocation(earlier, later),
    describeLocation(later, earlier),
    {
      hint: differs && `and the two definitions of that name differ in ${String(differs)}`,
      ofFailure: later.failureOf !== undefined,
      fix,
    },
  );
}

/** Nest's record of a provider, with the scope, the module and the instance. */
export type ProviderWrapper = ReturnType<DiscoveryService['getProviders']>[number];

/** A method of one provider instance. */
export interface ProviderMethod {
  /** The name that messages show for the method, such as `InvoiceJobs.send`. */
  readonly owner: string;
  readonly instance: object;
  readonly key: string | symbol;
}

/**
 * Calls a handler method. `context` is the context of the execution, which is usually also the last of the
 * `parameters`.
 */
export type CallMethod = (parameters: readonly unknown[], context: JobContext) => unknown;

type Method = (...parameters: unknown[]) => unknown;

/** Returns a function that calls the method directly, without the app's guards and interceptors. */
export function directCall(wrapper: ProviderWrapper, { instance, key, owner }: ProviderMethod): CallMethod {
  let call: CallMethod | undefined;
  return (parameters, context) => {
    // Nest caches this answer. A scan may run before Nest knows the provider's dependencies, so a scan must not ask.
    call ??= wrapper.isDependencyTreeStatic()
      ? callOnInstance(instance, key)
      : callOnScopedInstance(wrapper, key);
    return runHandlerResult(call(parameters, context), owner, context);
  };
}

/**
 * Finishes the work in the value that a handler returned. Every job passes through here, and most handlers return nothing,
 * so a `LazySource` is only allocated for an object or a function.
 */
export function runHandlerResult(returned: unknown, owner: string, context: JobContext): unknown {
  if (types.isPromise(returned)) {
    return returned.then((value) => {
      (context as Partial<StepsAwareContext>).noteReturn?.();
      return runHandlerResult(value, owner, context);
    });
  }
  const mayBeLazy = typeof returned === 'object' || typeof returned === 'function';
  return mayBeLazy ? runLazy(returned, handlerSource(owner, context)) : returned;
}

export function handlerSource(
  owner: string,
  context: JobContext & Pick<LazySource, 'finishArray'>,
): LazySource {
  return {
    subject: owner,
    log: warningsOf(context),
    abortedBy: context,
    endedBy: context,
    finishArray: context.finishArray,
  };
}

/**
 * Returns a function that calls the method on a singleton provider, without guards, pipes, interceptors or filters. The
 * method is looked up on each call, so that a spy that a test installs later is called too.
 */
function callOnInstance(instance: object, key: string | symbol): CallMethod {
  return (parameters) => methodOf(instance, key).call(instance, ...parameters);
}

/** Returns a function that creates a provider instance for each execution, and calls the method on it directly. */
function callOnScopedInstance(wrapper: ProviderWrapper, key: string | symbol): CallMethod {
  return async (parameters, context) => {
    const isDurable = wrapper.isDependencyTreeDurable();
    const { moduleRef, contextId } = executionScope(wrapper, isDurable, context);
    const instance = await resolveInstance(wrapper, moduleRef, contextId);
    return await methodOf(instance, key).apply(instance, [...parameters]);
  };
}

/**
 * Opens a request scope for one execution, using Nest's public API. Request-scoped providers get the job's context as
 * `REQUEST`. In a durable provider tree, `REQUEST` is the payload from the app's `ContextIdStrategy` instead, if there
 * is one.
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

/**
 * Resolves the provider for one execution. The lookup is limited to the provider's own module, because the same token
 * may stand for a different class in another module.
 */
export function resolveInstance(
  wrapper: ProviderWrapper,
  moduleRef: ModuleRef,
  contextId: ContextId,
): Promise<object> {
  return moduleRef.resolve(wrapper.token as never, contextId, { strict: true });
}

/** Returns the current value of a method. Do not cache the result, because tests replace methods with spies. */
export function methodOf(instance: object, key: string | symbol): Method {
  const method = (instance as Record<string | symbol, Method | undefined>)[key];
  if (method === undefined)
    throw new TypeError(
      `The handler ${String(key)} cannot be called, because its provider no longer has that method.`,
    );
  return method;
}

/** Returns the `invoke` function for a `@Job` method, which passes the payload and the context. */
export function jobInvoke(call: CallMethod): RegisteredHandler['invoke'] {
  return (payload, context) => call([payload, context], context);
}

/**
 * The longest time that decoding the payload of a failed job may take. After that, the failure handler receives the
 * payload as it was stored.
 */
const DECODE_TIMEOUT_MS = 10_000;

/**
 * Returns the `invoke` function for an `@OnJobFailure` method, which passes the payload and the error of the failed
 * job.
 *
 * @param failureOf - Returns the definition of the job that failed.
 * @param definition - The definition of the failure handler's own job.
 */
export function failureInvoke(
  failureOf: () => JobDefinition,
  definition: Pick<JobDefinition, 'timeoutMs'>,
  call: CallMethod,
): RegisteredHandler['invoke'] {
  const { timeoutMs } = definition;
  // Decoding the payload may use at most half of the timeout, so that the method has the other half.
  const decodeTimeoutMs =
    timeoutMs === undefined ? DECODE_TIMEOUT_MS : Math.min(DECODE_TIMEOUT_MS, timeoutMs / 2);
  return async (failure, context) => {
    const {
      payload,
      error,
      decodeError: unread,
    } = await readFailure(failureOf(), failure as JobFailure, decodeTimeoutMs);
    if (unread !== undefined)
      warningsOf(context).warn('FAILED_PAYLOAD_UNDECODED', { id: error.jobId, error: unread });
    return call([payload, error, context], context);
  };
}
