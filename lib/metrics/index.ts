/**
 * The entry point `nestjs-ratchet/metrics`: metrics for Prometheus, and metrics and traces for OpenTelemetry. Install
 * `prom-client` to use the `prometheus` option, and `@opentelemetry/api` to use the `openTelemetry` option.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/metrics
 */
export {
  type OpenTelemetryOptions,
  type PrometheusOptions,
  type PrometheusRegistry,
  type RatchetMetricsOptions,
  type RatchetMetricsOptionsInput,
} from './metrics-options.js';
export { type MetricsPage, RatchetMetrics } from './page.js';
export { RatchetMetricsModule } from './ratchet-metrics.module.js';
