/**
 * Lets the stores of all instances know that the boot has failed. Nest calls no shutdown hooks for an app that did not
 * start, and an open connection can keep the process running. The core module wraps its providers with this file.
 */
import { isPromise } from 'node:util/types';
import type { FactoryProvider, Provider } from '@nestjs/common';
import { InstanceDirectory } from './instance-directory.js';

/** Returns a provider that aborts `bootFailure` if its factory or its `onModuleInit` hook throws. */
export function reportingBootFailure(provider: Provider): Provider {
  if (!('useFactory' in provider)) return provider;
  const { inject = [], useFactory } = provider as FactoryProvider<unknown>;
  return {
    ...provider,
    inject: [InstanceDirectory, ...inject],
    useFactory: ({ bootFailure }: InstanceDirectory, ...parts: unknown[]) =>
      reporting(bootFailure, async () => {
        const made = (await useFactory(...parts)) as { onModuleInit?: () => unknown } | undefined;
        const hook = made?.onModuleInit?.bind(made);
        if (made && hook) Reflect.set(made, 'onModuleInit', () => reporting(bootFailure, hook));
        return made;
      }),
  };
}

/** A synchronous error stays synchronous, so that Nest does not call the hooks of further providers. */
function reporting(bootFailure: AbortController, work: () => unknown): unknown {
  const report = (error: unknown): never => {
    bootFailure.abort(error);
    throw error;
  };
  try {
    const result = work();
    return isPromise(result) ? result.catch(report) : result;
  } catch (error) {
    return report(error);
  }
}
