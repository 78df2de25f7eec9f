/** Defines `RatchetHealthModule`, the Nest module that apps import to get the health indicator. */
import { Module } from '@nestjs/common';
import { ModulesContainer } from '@nestjs/core';
import { RatchetInstances } from '../index.js';
import { findTerminus, RatchetHealthIndicator } from './ratchet-health.indicator.js';

/**
 * Provides {@link RatchetHealthIndicator}. Import this module and `TerminusModule` in the module of your health
 * controller.
 *
 * Requires the optional peer dependency `@nestjs/terminus` 11 or 12. Without that package, the boot fails with
 * `HEALTH_PACKAGE_MISSING`.
 */
@Module({
  providers: [
    {
      provide: RatchetHealthIndicator,
      inject: [RatchetInstances, ModulesContainer],
      useFactory: async (instances: RatchetInstances, modules: ModulesContainer) =>
        new RatchetHealthIndicator(instances, await findTerminus(modules)),
    },
  ],
  exports: [RatchetHealthIndicator],
})
export class RatchetHealthModule {}
