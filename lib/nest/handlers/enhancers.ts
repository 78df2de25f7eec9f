/**
 * Applies the app's guards and interceptors (Nest calls them enhancers) to handlers. `JobExplorer` uses this file only
 * if the module option `enhancers` turns guards or interceptors on. A guard must never be skipped silently.
 */
import type { Type } from '@nestjs/common';
import {
  APP_GUARD,
  APP_INTERCEPTOR,
  type ContextId,
  type ExternalContextCreator,
  type ModuleRef,
  type ModulesContainer,
} from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { JobContext } from '../../jobs/definition/job-definition.js';
import type { EnhancerSettings } from '../../settings/worker-settings.js';
import { subscribingCreator } from './interception.js';
import {
  type CallMethod,
  executionScope,
  resolveInstance,
  methodOf,
  type ProviderMethod,
  type ProviderWrapper,
} from './invoker.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/** The value that `context.getType()` returns in a guard or an interceptor. */
const CONTEXT_TYPE = 'ratchet';

/**
 * Nest's internal names for each kind of enhancer, such as the metadata key that `@UseGuards` or `@UseInterceptors`
 * sets, and the token for global enhancers.
 */
const KINDS = [
  {
    option: 'guards',
    subtype: 'guard',
    metadata: '__guards__',
    method: 'canActivate',
    token: APP_GUARD,
    decorator: '@UseGuards',
  },
  {
    option: 'interceptors',
    subtype: 'interceptor',
    metadata: '__interceptors__',
    method: 'intercept',
    token: APP_INTERCEPTOR,
    decorator: '@UseInterceptors',
  },
] as const;

type Call = (...parameters: unknown[]) => Promise<unknown>;

/** A handler method, together with Nest's record of its provider. */
type HandlerMethod = ProviderMethod & { readonly wrapper: ProviderWrapper };

/**
 * Wraps handlers in the app's method, class and global guards and interceptors, using Nest's `ExternalContextCreator`.
 * Pipes never apply, because a payload already has a schema. Exception filters never apply, because a catch-all filter
 * would turn a failure into a success.
 *
 * Nest silently skips an enhancer whose instance it cannot find. That would disable a guard, so such an enhancer fails
 * the boot during handler discovery.
 */
export class HandlerEnhancers {
  readonly #kinds: readonly (typeof KINDS)[number][];

  constructor(
    private readonly creator: ExternalContextCreator,
    private readonly modules: ModulesContainer,
    readonly settings: EnhancerSettings,
    private readonly logger: EngineLogger,
  ) {
    this.#kinds = KINDS.filter(({ option }) => settings[option]);
  }

  /**
   * Returns a function that calls the handler through its enhancers.
   *
   * @throws `ENHANCER_UNREACHABLE` if Nest would skip an enhancer.
   */
  call(host: HandlerMethod): CallMethod {
    this.#requireReachable(host);
    let call: CallMethod | undefined;
    return async (parameters, context) => {
      // The scope is read at the first call, for the same reason as in `directCall`.
      call ??= this.#callInScope(host);
      try {
        return await call(parameters, context);
      } catch (error) {
        throw isRefusal(error) ? ratchetError('GUARD_REFUSED', host.owner, { cause: error }) : error;
      }
    };
  }

  #callInScope(host: HandlerMethod): CallMethod {
    const isStatic = host.wrapper.isDependencyTreeStatic();
    const extra = [...this.#scopedGlobals(), ...(isStatic ? this.#transientEnhancers(host.wrapper) : [])];
    return isStatic && extra.length === 0
      ? this.#sharedCall(host)
      : this.#perExecutionCall(host, isStatic, extra);
  }

  /**
   * Returns a function that builds the chain of guards and interceptors once and reuses it. This happens at the first
   * call, because by then the app has registered all global guards and interceptors. The chain is rebuilt if the
   * handler method is replaced, for example by a Jest spy.
   */
  #sharedCall(host: HandlerMethod): CallMethod {
    const { instance, key } = host;
    let cached: { readonly method: unknown; readonly call: Call } | undefined;
    return async (parameters) => {
      const method = methodOf(instance, key);
      if (cached?.method !== method) cached = { method, call: this.#create(host, instance) };
      return cached.call(...parameters);
    };
  }

  /**
   * Returns a function that builds the chain of guards and interceptors anew for each execution, as request-scoped and
   * transient providers require.
   *
   * @param extra - The guards and interceptors that Nest does not create together with the instance of the handler.
   */
  #perExecutionCall(host: HandlerMethod, isStatic: boolean, extra: readonly ProviderWrapper[]): CallMethod {
    const { wrapper, instance } = host;
    const scoped = isStatic ? extra : [wrapper, ...extra];
    return async (parameters, context: JobContext) => {
      const isDurable = scoped.every((item) => item.isDependencyTreeDurable());
      const { moduleRef, contextId } = executionScope(wrapper, isDurable, context);
      for (const item of extra) await loadEnhancer(item, wrapper, moduleRef, contextId);
      const own = isStatic ? instance : await resolveInstance(wrapper, moduleRef, contextId);
      return this.#create(host, own, contextId)(...parameters);
    };
  }

  #create({ wrapper, key, owner }: HandlerMethod, instance: object, contextId?: ContextId): Call {
    const { guards, interceptors } = this.settings;
    return subscribingCreator(this.creator, owner, this.logger).create(
      instance,
      methodOf(instance, key),
      String(key),
      undefined,
      undefined,
      contextId,
      wrapper.id,
      { guards, interceptors, filters: false },
      CONTEXT_TYPE,
    ) as Call;
  }

  /** Returns the global enhancers with request or transient scope. Nest itself creates these only for controllers. */
  #scopedGlobals(): readonly ProviderWrapper[] {
    const tokens = this.#kinds.map(({ token }) => `${token} (`);
    return [...this.modules.values()].flatMap(({ injectables }) =>
      [...injectables.values()].filter(({ token }) =>
        tokens.some((start) => String(token).startsWith(start)),
      ),
    );
  }

  /** Returns the transient enhancers of a singleton handler. Some versions of Nest do not create these themselves. */
  #transientEnhancers(wrapper: ProviderWrapper): readonly ProviderWrapper[] {
    const subtypes = this.#kinds.map(({ subtype }) => subtype);
    const isEnabledTransient = ({ isTransient, subtype }: ProviderWrapper): boolean =>
      isTransient && subtypes.some((item) => item === subtype);
    return (
      (wrapper.getEnhancersMetadata() as ProviderWrapper[] | undefined)?.filter(isEnabledTransient) ?? []
    );
  }

  #requireReachable({ wrapper, instance, key, owner }: HandlerMethod): void {
    const { constructor } = instance;
    const { host } = wrapper;
    const isClassProvider = host?.providers.get(constructor as Type) === wrapper;
    for (const { metadata, method, decorator } of this.#kinds) {
      for (const target of [constructor, methodOf(instance, key)]) {
        const enhancers = (Reflect.getMetadata(metadata, target) ?? []) as readonly unknown[];
        for (const enhancer of enhancers) {
          if (typeof enhancer !== 'function' || method in enhancer) continue;
          if (isClassProvider && host.injectables.has(enhancer)) continue;
          throw ratchetError('ENHANCER_UNREACHABLE', owner, decorator, enhancer.name, constructor.name);
        }
      }
    }
  }
}

/**
 * Creates an enhancer for one execution. As with controllers in Nest, each provider gets its own instance of a
 * transient enhancer.
 */
async function loadEnhancer(
  enhancer: ProviderWrapper,
  host: ProviderWrapper,
  moduleRef: ModuleRef,
  contextId: ContextId,
): Promise<void> {
  const instance: object = await moduleRef.resolve(enhancer.token as never, contextId, { strict: false });
  if (!enhancer.isTransient) return;
  enhancer.setInstanceByInquirerId(contextId, host.id, {
    instance,
    isResolved: true,
    isPending: false,
    isConstructorCalled: true,
  });
}

/**
 * True if this is the error that Nest throws when a guard returns `false`. Only the message distinguishes that error from
 * a `ForbiddenException` of the app.
 */
function isRefusal(error: unknown): boolean {
  const { name, message } = describeError(error);
  return name === 'ForbiddenException' && message === 'Forbidden resource';
}
