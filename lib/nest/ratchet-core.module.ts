/** The modules behind `RatchetModule`. They exist for the order in which Nest starts and stops things. */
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
import { engineProviders } from './providers.js';

/**
 * Ends the boot. Nest has no hook after `onApplicationBootstrap`; it calls that one module by module, the farthest from the root
 * first, so this module places itself nearer than the root. That also makes it the first to hear of a shutdown.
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

/** What an app can inject. */
export const CORE_EXPORTS = [
  JobScheduler,
  RecurringScheduler,
  RatchetBuckets,
  RatchetLimits,
  Operator,
  RatchetEvents,
  RatchetMonitor,
  RatchetStatistics,
  RatchetRuntime,
  ...Object.values(PORT_TOKENS),
];

/**
 * Holds the engine's providers. Not global, so that Nest stops it by its place in the graph, before the database of a
 * TypeOrmModule that was imported later. Users import `RatchetModule`, which imports and exports it.
 */
@Module({})
export class RatchetCoreModule {
  /**
   * @param options - the provider of the raw options, as the module builder made it.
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
