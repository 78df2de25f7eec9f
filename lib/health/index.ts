/**
 * Health checks for `@nestjs/terminus`, an optional peer: 11 or 12.
 *
 * @packageDocumentation
 */
export { RatchetHealthIndicator, type HealthDetails, type HealthResult } from './ratchet-health.indicator.js';
export { RatchetHealthModule } from './ratchet-health.module.js';
