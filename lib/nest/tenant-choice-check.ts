/**
 * Fails the boot of an instance with `context.tenant` while a signal or a limit with a key does not say whether the tenants
 * share it. Every process runs this check, also one without a worker, and so does the testing module.
 *
 * The handlers show their limits. Any other definition belongs to the first app that boots after the definition was made,
 * so the definitions of an earlier app or test in the same process stop no later app.
 */
import type { FactoryProvider, OnModuleDestroy, OnModuleInit } from '@nestjs/common';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { InstanceRoute } from '../jobs/rules/instance-route.js';
import {
  type MissingChoice,
  missingChoicesOf,
  refuseMissingChoices,
  takeMissingChoices,
} from '../jobs/rules/tenant-choices.js';
import { InstanceDirectory } from './instances/instance-directory.js';
import { factoryProvider, RESOLVED_OPTIONS } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';

/** All instances of an app share its directory, and must see the same definitions. */
const choicesByApp = new WeakMap<InstanceDirectory, readonly MissingChoice[]>();

class TenantChoiceCheck implements OnModuleInit, OnModuleDestroy {
  /** @param known - The missing choices of this instance. The list outlives the app, so that a second boot fails too. */
  constructor(
    private readonly known: MissingChoice[],
    private readonly hasTenants: boolean,
    private readonly handlers: HandlerRegistry,
    private readonly route: InstanceRoute,
    private readonly directory: InstanceDirectory,
  ) {}

  onModuleInit(): void {
    const { known, handlers, route } = this;
    const ofApp = choicesByApp.getOrInsertComputed(this.directory, takeMissingChoices);
    known.push(...ofApp.filter(({ instance }) => route.owns(instance)));
    if (!this.hasTenants) return;
    refuseMissingChoices([
      ...known,
      ...handlers.all().flatMap(({ definition }) => missingChoicesOf(definition)),
    ]);
    handlers.watch({ check: ({ definition }) => refuseMissingChoices(missingChoicesOf(definition)) });
  }

  /** Forgets definitions made while this app ran, as in a lazy import, so they cannot fail the next app. */
  onModuleDestroy(): void {
    takeMissingChoices();
  }
}

export function tenantChoiceProvider(): FactoryProvider {
  const known: MissingChoice[] = [];
  return factoryProvider(
    TenantChoiceCheck,
    [RESOLVED_OPTIONS, HandlerRegistry, InstanceRoute, InstanceDirectory],
    ({ engine }: ResolvedOptions, handlers, route, directory) =>
      new TenantChoiceCheck(known, engine.context?.tenant !== undefined, handlers, route, directory),
  );
}
