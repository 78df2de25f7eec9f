/**
 * Finds guards and interceptors that do not treat jobs as their author expects. `JobExplorer` and interception.ts
 * call this file. A finding causes a warning, and never changes how a job runs.
 */
import type { ExecutionContext } from '@nestjs/common';
import type { EnhancerSettings } from '../../settings/worker-settings.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';

/** Matches the metadata of a method that Nest itself also calls, with its enhancers, such as a route or a resolver. */
const CALLED_BY_NEST = /^(path$|microservices:|graphql:|websockets:)/;
const DECORATORS = [
  ['guards', '@UseGuards'],
  ['interceptors', '@UseInterceptors'],
] as const;

/** The enhancers of the class are not checked, because they may be meant for its other methods. */
export function warnOfSkippedEnhancers(
  handler: string,
  method: object,
  settings: EnhancerSettings | undefined,
  logger: EngineLogger,
): void {
  const keys = Reflect.getMetadataKeys(method).map(String);
  if (keys.some((key) => CALLED_BY_NEST.test(key))) return;
  for (const [option, decorator] of DECORATORS)
    if (!settings?.[option] && keys.includes(`__${option}__`))
      logger.warn('ENHANCER_SKIPPED', { handler, decorator, option });
}

/** Nest's runner of guards or of interceptors. */
export interface Consumer {
  createContext(...parameters: unknown[]): ExecutionContext;
}

const LOGGED_CALLS = ['switchToHttp', 'getType', 'getArgs'] as const;

/** Returns a copy of the consumer for one run. `calls` shows whether the enhancers of that run expect an HTTP request. */
export function withCallLog<T extends Consumer>(nest: T): T & { calls: (typeof LOGGED_CALLS)[number][] } {
  const calls: (typeof LOGGED_CALLS)[number][] = [];
  const createContext = (...parameters: unknown[]): ExecutionContext => {
    const context = nest.createContext(...parameters);
    for (const name of LOGGED_CALLS) {
      const original: () => unknown = context[name].bind(context);
      const value = (): unknown => {
        calls.push(name);
        return original();
      };
      Object.defineProperty(context, name, { value, writable: true, configurable: true });
    }
    return context;
  };
  return Object.assign(Object.create(nest) as T, { createContext, calls });
}
