/**
 * The entry point `nestjs-ratchet/metric-producer`. Apps import it where they set up the OpenTelemetry SDK, which must
 * happen before Nest and the database driver are loaded. This file must therefore import nothing.
 * The types mirror those of `@opentelemetry/sdk-metrics`, which is not a peer dependency.
 *
 * @packageDocumentation
 *
 * @module nestjs-ratchet/metric-producer
 */

/** The parts of the OpenTelemetry SDK's `ScopeMetrics` type that are needed for histograms. */
export interface ProducedHistograms {
  scope: { name: string; version: string };
  metrics: {
    descriptor: { name: string; description: string; unit: string; valueType: number };
    aggregationTemporality: number;
    dataPointType: number;
    dataPoints: {
      startTime: [seconds: number, nanoseconds: number];
      endTime: [seconds: number, nanoseconds: number];
      attributes: Record<string, string | undefined>;
      value: { buckets: { boundaries: number[]; counts: number[] }; sum: number; count: number };
    }[];
  }[];
}

/**
 * Passes Ratchet's histograms to an OpenTelemetry `MetricReader`. Ratchet counts the measurements in each histogram
 * bucket itself, so that the SDK is not called for every job. Pass the same instance to the reader's `metricProducers`
 * and to the option `openTelemetry.producer`.
 *
 * The histograms are always cumulative, and the SDK's views do not apply to them. They have no minimum, maximum or
 * `error.type`.
 */
export class RatchetMetricProducer {
  #read: (() => ProducedHistograms) | undefined;

  /** Connects the producer to Ratchet's histograms. `RatchetMetricsModule` calls this, so you do not need to. */
  attach(read: () => ProducedHistograms): void {
    this.#read = read;
  }

  /** Returns the current histograms. The `MetricReader` calls this, and fills in its own `resource`. */
  collect(): Promise<{
    resourceMetrics: { resource: never; scopeMetrics: ProducedHistograms[] };
    errors: [];
  }> {
    const scopeMetrics = this.#read ? [this.#read()] : [];
    return Promise.resolve({ resourceMetrics: { resource: undefined as never, scopeMetrics }, errors: [] });
  }
}
