/** Defines `RatchetHealthModule`, the Nest module that apps import to get the health indicator. */
import { Module } from '@nestjs/common';
import { RatchetInstances } from '../index.js';
import { loadTerminus, RatchetHealthIndicator } from './ratchet-health.indicator.js';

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
      inject: [RatchetInstances],
      useFactory: async (instances: RatchetInstances) =>
        new RatchetHealthIndicator(instances, await loadTerminus()),
    },
  ],
  exports: [RatchetHealthIndicator],
})
export class RatchetHealthModule {}
