/**
 * Defines the internal module that holds the providers of one instance. `RatchetModule` imports it. The split into
 * modules controls the order in which Nest calls the startup and shutdown hooks.
 */
import { type DynamicModule, Module, type ModuleMetadata, type Provider } from '@nestjs/common';
import { DiscoveryModule } from '@nestjs/core';
import { RatchetEvents } from '../events/ratchet-events.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import { Operator } from '../admin/operator/operator.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/control/ratchet-buckets.js';
import { RatchetLimits } from '../client/control/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { type InstanceIdentity, InstanceRoute } from '../jobs/rules/instance-route.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import type { DiscoveredHandlers } from './handlers/invoker.js';
import { RatchetHandlers } from './handlers/ratchet-handlers.js';
import { reportingBootFailure } from './instances/boot-failure.js';
import { noteConfiguredName } from './instances/configured-names.js';
import { INSTANCE_IDENTITY, InstanceDirectory } from './instances/instance-directory.js';
import { getRatchetToken, renameProviders, tokenOf } from './instances/instance-tokens.js';
import { RatchetInstancesModule } from './instances/instances.module.js';
import { drainsInProgress, JointShutdown } from './instances/joint-shutdown.js';
import {
  factoryProvider,
  PORT_TOKENS,
  RATCHET_OPTIONS,
  type RatchetExtras,
  type Replacements,
} from './ports.js';
import { RatchetEncryption } from '../encryption/ratchet-encryption.js';
import { engineProviders } from './providers.js';

/** The providers that an app can inject. */
export const CORE_EXPORTS = [
  JobScheduler,
  RecurringScheduler,
  RatchetBuckets,
  RatchetLimits,
  RatchetHandlers,
  RatchetEncryption,
  Operator,
  RatchetEvents,
  RatchetMonitor,
  RatchetStatistics,
  RatchetRuntime,
  ...Object.values(PORT_TOKENS),
];

/**
 * Holds all providers of one instance. Apps import `RatchetModule`, which imports and re-exports this module. This
 * module is not global, so Nest shuts it down according to its position in the module graph. Ratchet therefore stops
 * before a `TypeOrmModule` that was imported later closes the database.
 */
@Module({})
export class RatchetCoreModule {
  /**
   * Creates the dynamic module.
   *
   * @param options - The providers of the unvalidated options, as `ConfigurableModuleBuilder` created them.
   */
  static make(
    identity: InstanceIdentity,
    options: readonly Provider[],
    extras: RatchetExtras & Replacements,
    imports: NonNullable<ModuleMetadata['imports']>,
  ): DynamicModule {
    noteConfiguredName(identity.name);
    const engine = engineProviders(extras, RatchetCoreModule);
    const instance = instanceMetadata(identity, engine, extras.extraProviders);
    return {
      module: RatchetCoreModule,
      imports: [...instance.imports, ...imports],
      // The factory of the options runs before its own instance exists, so what it injects is not renamed.
      providers: [
        ...renameProviders(identity.name, options.map(reportingBootFailure), new Set([RATCHET_OPTIONS])),
        ...instance.providers,
      ],
      exports: instance.exports,
    };
  }
}

/**
 * Returns the metadata of the module of one instance, with that instance's tokens. The test kit uses this too.
 *
 * @param engine - The providers of the engine, with the tokens of the default instance.
 */
export function instanceMetadata(
  identity: InstanceIdentity,
  engine: readonly Provider[],
  extraProviders: readonly Provider[] = [],
): Required<Omit<ModuleMetadata, 'controllers'>> {
  const { name } = identity;
  // `RatchetHandlers` needs neither the store nor the worker, so the app's replacements for their parts can inject it.
  const handlers = factoryProvider(
    RatchetHandlers,
    [HandlerRegistry, InstanceRoute],
    (registry, route) => new RatchetHandlers(registry as DiscoveredHandlers, route),
  );
  const own = [...engine, handlers, ...linkProviders(name)].map(reportingBootFailure);
  const tokens = new Set([RATCHET_OPTIONS, ...own.map(tokenOf)]);
  return {
    imports: [DiscoveryModule, RatchetInstancesModule],
    providers: [
      { provide: INSTANCE_IDENTITY, useValue: identity },
      ...renameProviders(name, [...extraProviders, ...own], tokens),
    ],
    exports: [RatchetInstancesModule, ...CORE_EXPORTS.map((token) => getRatchetToken(token, name))],
  };
}

/** Returns the providers that link one instance to the other instances of the app. */
function linkProviders(name: string): Provider[] {
  return [
    factoryProvider(InstanceRoute, [InstanceDirectory], (directory) => directory.routeOf(name)),
    factoryProvider(
      AppBoot,
      [InstanceDirectory],
      (directory) => new AppBoot(() => drainsInProgress(directory), directory),
    ),
    {
      provide: JointShutdown,
      // This provider injects everything that the instance exports, so its factory runs when the instance is complete.
      inject: [InstanceDirectory, ...CORE_EXPORTS],
      useFactory: (directory: InstanceDirectory) => {
        directory.entry(name).markCreated();
        return new JointShutdown(directory);
      },
    },
  ];
}
