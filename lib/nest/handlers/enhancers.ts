/**
 * Applies the app's guards and interceptors (Nest calls them enhancers) to handlers. `JobExplorer` asks this file for
 * each handler, and declared-enhancers.ts decides which enhancers apply. A guard must never be skipped silently.
 */
import type { ContextId, ExternalContextCreator, ModuleRef, ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import { describeError } from '../../errors/describe-error.js';
import type { JobContext } from '../../jobs/definition/job-context.js';
import { CONTEXT_TYPE, type JobContextOptions } from '../../jobs/definition/job-hooks.js';
import type { EnhancerSettings } from '../../settings/worker-settings.js';
import { type AppliedKind, appliedKinds } from './declared-enhancers.js';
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

type Call = (...parameters: unknown[]) => Promise<unknown>;

/** A handler method, together with Nest's record of its provider. */
type HandlerMethod = ProviderMethod & { readonly wrapper: ProviderWrapper };

/** A handler method, with the kinds of enhancers that apply to it. */
type EnhancedMethod = HandlerMethod & { readonly kinds: readonly AppliedKind[] };

/**
 * Wraps handlers in the app's method, class and global guards and interceptors, using Nest's `ExternalContextCreator`.
 * Pipes and exception filters never apply.
 *
 * Nest silently skips an enhancer whose instance it cannot find. That would disable a guard, so such an enhancer fails
 * the boot during handler discovery.
 */
export class HandlerEnhancers {
  constructor(
    private readonly creator: ExternalContextCreator,
    private readonly modules: ModulesContainer,
    private readonly settings: EnhancerSettings,
    private readonly logger: EngineLogger,
    private readonly context: JobContextOptions | undefined,
  ) {}

  /**
   * Returns a function that calls the handler through its enhancers, or undefined if no enhancer applies.
   *
   * @throws `ENHANCER_UNREACHABLE` if Nest would skip an enhancer.
   * @throws `ENHANCER_UNSUPPORTED` if the handler has a pipe or an exception filter.
   */
  call(handler: HandlerMethod): CallMethod | undefined {
    const host = { ...handler, kinds: appliedKinds(handler, this.settings) };
    if (host.kinds.length === 0) return undefined;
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

  #callInScope(host: EnhancedMethod): CallMethod {
    const isStatic = host.wrapper.isDependencyTreeStatic();
    const extra = [...this.#scopedGlobals(host), ...(isStatic ? this.#transientEnhancers(host) : [])];
    return isStatic && extra.length === 0
      ? this.#sharedCall(host)
      : this.#perExecutionCall(host, isStatic, extra);
  }

  /**
   * Returns a function that builds the chain of guards and interceptors once and reuses it. This happens at the first
   * call, because by then the app has registered all global guards and interceptors. The chain is rebuilt if the
   * handler method is replaced, for example by a Jest spy.
   */
  #sharedCall(host: EnhancedMethod): CallMethod {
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
  #perExecutionCall(host: EnhancedMethod, isStatic: boolean, extra: readonly ProviderWrapper[]): CallMethod {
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

  #create({ wrapper, key, owner, kinds }: EnhancedMethod, instance: object, contextId?: ContextId): Call {
    const guards = kinds.some(({ option }) => option === 'guards');
    const interceptors = kinds.some(({ option }) => option === 'interceptors');
    const creator = creatorFor(this.creator, wrapper, kinds);
    return subscribingCreator(creator, owner, this.logger, this.context).create(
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
  #scopedGlobals({ kinds }: EnhancedMethod): readonly ProviderWrapper[] {
    const tokens = kinds.filter(({ includesGlobal }) => includesGlobal).map(({ token }) => `${token} (`);
    return [...this.modules.values()].flatMap(({ injectables }) =>
      [...injectables.values()].filter(({ token }) =>
        tokens.some((start) => String(token).startsWith(start)),
      ),
    );
  }

  /** Returns the transient enhancers of a singleton handler. Some versions of Nest do not create these themselves. */
  #transientEnhancers({ wrapper, kinds }: EnhancedMethod): readonly ProviderWrapper[] {
    const subtypes = kinds.map(({ subtype }) => subtype);
    const isEnabledTransient = ({ isTransient, subtype }: ProviderWrapper): boolean =>
      isTransient && subtypes.some((item) => item === subtype);
    return (
      (wrapper.getEnhancersMetadata() as ProviderWrapper[] | undefined)?.filter(isEnabledTransient) ?? []
    );
  }

  #requireReachable({ wrapper, instance, owner, kinds }: EnhancedMethod): void {
    const { constructor } = instance;
    const { host } = wrapper;
    for (const { metadata, method, decorator, targets } of kinds) {
      for (const target of targets) {
        const enhancers = (Reflect.getMetadata(metadata, target) ?? []) as readonly unknown[];
        for (const enhancer of enhancers) {
          if (typeof enhancer !== 'function' || method in enhancer) continue;
          if (host?.injectables.has(enhancer)) continue;
          throw ratchetError('ENHANCER_UNREACHABLE', owner, decorator, enhancer.name, constructor.name);
        }
      }
    }
  }
}

/** Returns a copy of Nest's creator that leaves out the global and class enhancers that do not apply to a handler. */
function creatorFor(
  creator: ExternalContextCreator,
  { host }: ProviderWrapper,
  kinds: readonly AppliedKind[],
): ExternalContextCreator {
  const limited = Object.create(creator) as ExternalContextCreator;
  // Nest looks for the class among the providers of all modules. It would not find a controller, and skip its enhancers.
  limited.getContextModuleKey = () => host?.token ?? '';
  const none = (): never[] => [];
  for (const { option, includesGlobal, includesClass } of kinds) {
    if (includesGlobal) continue;
    const part = `${option}ContextCreator`;
    const overrides = { getGlobalMetadata: none, ...(!includesClass && { reflectClassMetadata: none }) };
    Reflect.set(limited, part, Object.assign(Object.create(Reflect.get(creator, part) as object), overrides));
  }
  return limited;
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
