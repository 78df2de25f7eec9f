/**
 * Health checks for `@nestjs/terminus`. Requires version 11 or 12 of that optional peer dependency.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/health
 */
export {
  RatchetHealthIndicator,
  type HealthCheckOptions,
  type HealthDetails,
  type HealthResult,
} from './ratchet-health.indicator.js';
export { RatchetHealthModule } from './ratchet-health.module.js';
