/**
 * Warns about guards and interceptors that do not treat jobs as their author expects. `JobExplorer` and interception.ts
 * call this file. Each warning is logged once for each handler, and never changes how a job runs.
 */
import type { ExecutionContext } from '@nestjs/common';
import type { EnhancerSettings } from '../../settings/worker-settings.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { Throttle } from '../../support/logging/throttle.js';

/** Matches the metadata of a method that Nest itself also calls, with its enhancers, such as a route or a resolver. */
const CALLED_BY_NEST = /^(path$|microservices:|graphql:|websockets:)/;
const DECORATORS = [
  ['guards', '@UseGuards'],
  ['interceptors', '@UseInterceptors'],
] as const;

export class EnhancerMistakes {
  readonly #logger = loggerOf('RatchetHandlers');
  readonly #warnings = new Throttle();

  /** The enhancers of the class are not checked, because they may be meant for its other methods. */
  checkSkipped(owner: string, method: object, settings: EnhancerSettings | undefined): void {
    const keys = Reflect.getMetadataKeys(method).map(String);
    if (keys.some((key) => CALLED_BY_NEST.test(key))) return;
    for (const [option, decorator] of DECORATORS) {
      if (settings?.[option] || !keys.includes(`__${option}__`)) continue;
      this.#warn(
        `${owner} has ${decorator}, but its jobs run without ${option}. ` +
          `Set the module option enhancers: { ${option}: true }, or remove the decorator.`,
      );
    }
  }

  warnOfHttpGuard(owner: string): void {
    this.#warn(
      `A guard of ${owner} asked for the HTTP request and rejected the job. A job has no request, so its retries ` +
        "will probably fail too. Return true from the guard when context.getType() === 'ratchet'.",
    );
  }

  warnOfFalseSuccess(owner: string): void {
    this.#warn(
      `An interceptor skipped ${owner} or hid its error, so the job counts as succeeded and is not retried. ` +
        "Return next.handle() unchanged when context.getType() === 'ratchet'. " +
        'If the interceptor is meant for jobs, a check of context.getType() turns this warning off.',
    );
  }

  #warn(line: string): void {
    if (this.#warnings.allows(line)) this.#logger.warn(`${line} This warning is logged only once.`);
  }
}

/** Nest's runner of guards or of interceptors. */
export interface Consumer {
  createContext(...parameters: unknown[]): ExecutionContext;
}

const TELLING_CALLS = ['switchToHttp', 'getType', 'getArgs'] as const;

/** Returns a copy of the consumer for one run. `calls` shows whether the enhancers of that run expect an HTTP request. */
export function withCallLog<T extends Consumer>(nest: T): T & { calls: (typeof TELLING_CALLS)[number][] } {
  const calls: (typeof TELLING_CALLS)[number][] = [];
  const createContext = (...parameters: unknown[]): ExecutionContext => {
    const context = nest.createContext(...parameters);
    for (const name of TELLING_CALLS) {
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
