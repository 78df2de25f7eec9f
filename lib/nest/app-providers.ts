/**
 * Shows the app's providers to the code that works with an optional peer. That code must take the peer's classes and state
 * from here, because its own import may load another copy of the package than the app uses.
 */
import type { ModulesContainer } from '@nestjs/core';
import { type AppProvider, bootObservers, OFFERED_TRANSACTION } from '../jobs/definition/job-hooks.js';
import { at } from '../support/input/shapes.js';

/** Nest knows all providers before it creates the first one. */
export function providersOf(modules: ModulesContainer): AppProvider[] {
  return [...modules.values()].flatMap(({ providers }) => [...providers.values()]);
}

/**
 * Tells `fromCls` about the app. Returns the module options, with the `transaction` that `fromCls` offers if they have none.
 *
 * @param instance - The `EngineEvents` of the instance that boots.
 */
export function connectOptions<Options>(
  options: Options,
  modules: ModulesContainer,
  instance: object,
): Options {
  if (bootObservers.size === 0 || typeof options !== 'object' || options === null) return options;
  const given = at(options, 'transaction');
  const transaction = given ?? at(options, 'context', OFFERED_TRANSACTION);
  const hooks = [transaction, at(options, 'context', 'capture'), at(options, 'context', 'run')];
  for (const observe of bootObservers) observe({ providers: providersOf(modules), hooks, instance });
  return (transaction ?? given) === given ? options : { ...options, transaction };
}
