/**
 * Decides which guards and interceptors (Nest calls them enhancers) apply to a handler. `HandlerEnhancers` calls this at
 * boot. An enhancer that can only be meant for jobs must run, or fail the boot. An enhancer that also serves requests runs
 * only with the module option `enhancers`, because it usually needs a request.
 */
import { APP_GUARD, APP_INTERCEPTOR, MetadataScanner } from '@nestjs/core';
import { ratchetError } from '../../errors/catalogue.js';
import type { EnhancerSettings } from '../../settings/worker-settings.js';
import type { ProviderMethod } from './invoker.js';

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

/** A payload already has a schema, and a catch-all filter would turn a failure into a success. */
const UNSUPPORTED_KINDS = [
  {
    metadata: '__pipes__',
    decorator: '@UsePipes',
    instead: 'To validate the payload, give the job a schema.',
  },
  {
    metadata: '__exceptionFilters__',
    decorator: '@UseFilters',
    instead: 'To handle errors, use @OnJobFailure or the module option onError.',
  },
] as const;

/** Matches the metadata of a method that Nest itself also calls, with its enhancers, such as a route or a resolver. */
const CALLED_BY_NEST = /^(path$|microservices:|graphql:|websockets:)/;

/** A kind of enhancer that applies to a handler. Those on the handler's method then always apply. */
export type AppliedKind = (typeof KINDS)[number] & {
  readonly includesGlobal: boolean;
  readonly includesClass: boolean;
  /** The class and the method, as far as their enhancers apply. */
  readonly targets: readonly object[];
};

/**
 * Returns the kinds of enhancers that apply to a handler. If there are none, the handler is called directly.
 *
 * @throws `ENHANCER_UNSUPPORTED` if a pipe or an exception filter can only be meant for jobs.
 */
export function appliedKinds(
  { owner, instance, key }: ProviderMethod,
  settings: EnhancerSettings,
): AppliedKind[] {
  const method: unknown = Reflect.get(instance, key);
  const type: unknown = instance.constructor;
  const all = [type, method].filter((target) => typeof target === 'function');
  const forJobsOnly = (metadata: string): object[] =>
    all.filter(
      (target) =>
        Reflect.hasMetadata(metadata, target) &&
        !(target === type ? servesRequests(instance) : isCalledByNest(target)),
    );
  for (const { metadata, decorator, instead } of UNSUPPORTED_KINDS)
    if (forJobsOnly(metadata).length > 0)
      throw ratchetError('ENHANCER_UNSUPPORTED', owner, decorator, instead);
  return KINDS.flatMap((kind) => {
    const includesGlobal = settings[kind.option];
    const targets = includesGlobal ? all : forJobsOnly(kind.metadata);
    if (!includesGlobal && targets.length === 0) return [];
    return [{ ...kind, includesGlobal, includesClass: targets.some((target) => target === type), targets }];
  });
}

/** True if the class has a route, a resolver or a message handler, for which the enhancers of the class are meant. */
function servesRequests(instance: object): boolean {
  const prototype = Object.getPrototypeOf(instance) as Record<string, object>;
  return new MetadataScanner()
    .getAllMethodNames(prototype)
    .some((name) => isCalledByNest(prototype[name] as object));
}

function isCalledByNest(method: object): boolean {
  return Reflect.getMetadataKeys(method).some((key) => CALLED_BY_NEST.test(String(key)));
}
