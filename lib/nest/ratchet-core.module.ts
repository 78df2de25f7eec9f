/**
 * Defines the two internal modules that `RatchetModule` imports. The split into modules controls the order in
 * which Nest calls the startup and shutdown hooks.
 */
import {
  type DynamicModule,
  Inject,
  Module,
  type ModuleMetadata,
  type OnApplicationBootstrap,
  type OnModuleDestroy,
  type Provider,
} from '@nestjs/common';
import { DiscoveryModule, ModulesContainer } from '@nestjs/core';
import { RatchetEvents } from '../events/ratchet-events.js';
import { RatchetMonitor } from '../events/ratchet-monitor.js';
import { Operator } from '../admin/operator/operator.js';
import { JobScheduler } from '../client/job-scheduler.js';
import { RatchetBuckets } from '../client/ratchet-buckets.js';
import { RatchetLimits } from '../client/ratchet-limits.js';
import { RecurringScheduler } from '../client/schedules/recurring-scheduler.js';
import { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { AppBoot } from '../worker/node/app-boot.js';
import { RatchetRuntime } from '../worker/runtime.js';
import { PORT_TOKENS, type RatchetExtras } from './ports.js';
import { RatchetEncryption } from '../encryption/ratchet-encryption.js';
import { engineProviders } from './providers.js';

/**
 * Notifies `AppBoot` when the bootstrap hooks of all other modules have finished. Nest has no hook after
 * `onApplicationBootstrap`. But it calls that hook module by module, starting with the module that is farthest from the
 * root module. This module sets its distance from the root to -1, so its bootstrap hook runs last and its shutdown hook
 * runs first.
 */
@Module({ providers: [AppBoot], exports: [AppBoot] })
class RatchetBootModule implements OnApplicationBootstrap, OnModuleDestroy {
  constructor(
    @Inject(ModulesContainer) modules: ModulesContainer,
    @Inject(AppBoot) private readonly boot: AppBoot,
  ) {
    for (const module of modules.values()) if (module.metatype === RatchetBootModule) module.distance = -1;
  }

  onApplicationBootstrap(): void {
    this.boot.end();
  }

  async onModuleDestroy(): Promise<void> {
    await this.boot.beforeShutdown?.();
  }
}

/** The providers that an app can inject. */
export const CORE_EXPORTS = [
  JobScheduler,
  RecurringScheduler,
  RatchetBuckets,
  RatchetLimits,
  RatchetEncryption,
  Operator,
  RatchetEvents,
  RatchetMonitor,
  RatchetStatistics,
  RatchetRuntime,
  ...Object.values(PORT_TOKENS),
];

/**
 * Holds all of Ratchet's providers. Apps import `RatchetModule`, which imports and re-exports this module. This module
 * is not global, so Nest shuts it down according to its position in the module graph. Ratchet therefore stops before a
 * `TypeOrmModule` that was imported later closes the database.
 */
@Module({})
export class RatchetCoreModule {
  /**
   * Creates the dynamic module.
   *
   * @param options - The providers of the unvalidated options, as `ConfigurableModuleBuilder` created them.
   */
  static make(
    options: readonly Provider[],
    extras: RatchetExtras,
    imports: NonNullable<ModuleMetadata['imports']>,
  ): DynamicModule {
    return {
      module: RatchetCoreModule,
      imports: [DiscoveryModule, RatchetBootModule, ...imports],
      providers: [
        ...options,
        ...(extras.extraProviders ?? []),
        ...engineProviders(extras, RatchetCoreModule),
      ],
      exports: [...CORE_EXPORTS],
    };
  }
}
