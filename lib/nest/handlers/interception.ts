/**
 * Subscribes to the Observable that a handler's interceptors return. Nest would use `lastValueFrom`, which never
 * unsubscribes. An interceptor's `finalize` would then not run when the handler is suspended, for example to wait for a
 * signal. `HandlerEnhancers` uses this file to build its handler calls.
 */
import { setImmediate } from 'node:timers';
import type { ExecutionContext, NestInterceptor } from '@nestjs/common';
import type { ExternalContextCreator } from '@nestjs/core';
import { Observable } from 'rxjs';
import type { StepsAwareContext } from '../../jobs/handler-registry.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import { contextEnhancers, type JobContextOptions } from '../../jobs/definition/job-hooks.js';
import { requireKeptTenant } from '../../jobs/definition/kept-tenant.js';
import { isObservable, type LazySource, runLazy } from '../../jobs/values/lazy-values.js';
import { keepingOutcome, onCallOf } from './interceptor-outcome.js';
import { handlerSource, runHandlerResult } from './invoker.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

type CallHandler = () => Promise<unknown>;

interface GuardsConsumer {
  tryActivate(guards: readonly object[], ...parameters: unknown[]): Promise<boolean>;
}

/** The part of Nest that chains interceptors. It has the same shape in Nest 11 and 12. */
interface InterceptorsConsumer {
  intercept(
    interceptors: readonly NestInterceptor[],
    parameters: readonly unknown[],
    instance: object,
    method: unknown,
    callHandler: CallHandler,
    type: string,
  ): Promise<unknown>;
}

/**
 * Returns a copy of Nest's `ExternalContextCreator` that lets Ratchet subscribe to the interceptors' Observable itself.
 * The original is not changed. Wrapping the handler method instead would change what `context.getHandler()` returns in
 * guards and interceptors.
 */
export function subscribingCreator(
  creator: ExternalContextCreator,
  owner: string,
  logger: EngineLogger,
  hooks: JobContextOptions | undefined,
): ExternalContextCreator {
  const nest = creator as unknown as {
    interceptorsConsumer: InterceptorsConsumer;
    guardsConsumer: GuardsConsumer & { createContext(...parameters: unknown[]): ExecutionContext };
  };
  const guardsConsumer: GuardsConsumer = {
    tryActivate: async (guards, ...parameters) => {
      let lastCall: string | undefined;
      const createContext = (...given: unknown[]): ExecutionContext =>
        onCallOf(
          nest.guardsConsumer.createContext(...given),
          ['switchToHttp', 'getType', 'getArgs'],
          (name) => (lastCall = name),
        );
      const consumer = Object.assign(Object.create(nest.guardsConsumer) as GuardsConsumer, { createContext });
      const verdict = consumer.tryActivate(guards.filter(keepsContext), ...parameters);
      const isAllowed = await verdict.catch(() => false);
      if (!isAllowed && lastCall === 'switchToHttp') logger.warn('GUARD_NEEDS_REQUEST', { handler: owner });
      return await verdict;
    },
  };
  const interceptorsConsumer: InterceptorsConsumer = {
    intercept: async (all, parameters, instance, method, callMethod, type) => {
      const interceptors = all.filter(keepsContext).map((interceptor) => keepingOutcome(interceptor, owner));
      // The context is the last parameter of every kind of handler.
      const context = parameters.at(-1) as JobContext;
      const callHandler = (): Promise<unknown> => {
        requireKeptTenant(hooks, context, owner);
        return callMethod();
      };
      if (interceptors.length === 0) return await runHandlerResult(callHandler(), owner, context);
      return await new Interception(owner, context).run(callHandler, (watched) =>
        nest.interceptorsConsumer.intercept(interceptors, parameters, instance, method, watched, type),
      );
    },
  };
  return Object.assign(Object.create(creator) as ExternalContextCreator, {
    interceptorsConsumer,
    guardsConsumer,
  });
}

const keepsContext = (enhancer: object): boolean =>
  !contextEnhancers.values().some((replacesContext) => replacesContext(enhancer));

/**
 * One call of a handler through its interceptors. If the job is aborted, the interceptors' Observable stays subscribed
 * until the handler's own promise has settled. The slot must stay occupied until then, and an interceptor must not
 * release a lock while the handler still runs.
 */
class Interception {
  readonly #source: LazySource;
  readonly #chain = new AbortController();
  /** The number of handler calls in progress. An interceptor may call the handler more than once. */
  #runningCalls = 0;
  #failure: { readonly error: unknown } | undefined;

  constructor(
    owner: string,
    private readonly context: JobContext & Partial<StepsAwareContext>,
  ) {
    this.#source = handlerSource(owner, context);
  }

  async run(
    callHandler: CallHandler,
    intercept: (watched: CallHandler) => Promise<unknown>,
  ): Promise<unknown> {
    const { signal } = this.context;
    const { log } = this.#source;
    signal.throwIfAborted();
    signal.addEventListener('abort', () => this.#unsubscribeIfAborted());
    return await runLazy(
      intercept(() => this.#watch(callHandler)),
      {
        ...this.#source,
        abortedBy: this.#chain,
        log: {
          // Suppress the warning about an open Observable while the handler runs. A slow handler naturally keeps the
          // Observable of its interceptors open.
          warn: (code, ...details) => {
            if (this.#runningCalls === 0) log.warn(code, ...details);
          },
        },
      },
    );
  }

  async #watch(callHandler: CallHandler): Promise<unknown> {
    // After an abort, return a promise that never settles. A rejection would make an interceptor with retry() loop
    // endlessly, and the chain is about to be unsubscribed anyway.
    if (this.context.signal.aborted) return new Promise(() => undefined);
    // An interceptor must not retry a handler that has run steps, because a second call would reuse the step names. The
    // execution fails instead, and the job's own retry replays the handler.
    if (this.#failure && this.context.failIfItHasSteps?.(this.#failure.error))
      return new Promise(() => undefined);
    this.#runningCalls += 1;
    let returned: unknown;
    try {
      returned = await callHandler();
      // The interceptors must see the errors of the promises in the result, and not end before that work has.
      if (!isObservable(returned)) returned = await runLazy(returned, this.#source);
    } catch (error) {
      this.#failure = { error };
      throw error;
    } finally {
      this.#runningCalls -= 1;
      this.#unsubscribeIfAborted();
    }
    if (!isObservable(returned)) return returned;
    this.context.signal.throwIfAborted();
    // Wrap the Observable, because Nest 11 subscribes only to Observables from its own copy of rxjs.
    const observable = returned;
    return new Observable((subscriber) => observable.subscribe(subscriber));
  }

  #unsubscribeIfAborted(): void {
    const { signal } = this.context;
    if (!signal.aborted || this.#runningCalls > 0) return;
    // Unsubscribe on the next tick, so that the result or error of the handler passes through the interceptors first.
    setImmediate(() => this.#chain.abort(signal.reason));
  }
}
