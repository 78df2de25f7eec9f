/**
 * An entry of its own that imports nothing: it is needed where the OpenTelemetry SDK is set up, before Nest and the database driver may be loaded.
 * The shapes are those of `@opentelemetry/sdk-metrics`, which is no peer.
 *
 * @packageDocumentation
 */

/** The SDK's `ScopeMetrics`, as far as histograms need it. */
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
 * Gives a `MetricReader` Ratchet's histograms as counted buckets, so that the SDK is not called for each job. Put the same one into
 * the reader's `metricProducers` and into the option `openTelemetry.producer`. They are cumulative, and pass no views.
 */
export class RatchetMetricProducer {
  #read: (() => ProducedHistograms) | undefined;

  /** Called by `RatchetMetricsModule`. */
  attach(read: () => ProducedHistograms): void {
    this.#read = read;
  }

  /** Called by the reader, which puts its own resource in. */
  collect(): Promise<{
    resourceMetrics: { resource: never; scopeMetrics: ProducedHistograms[] };
    errors: [];
  }> {
    const scopeMetrics = this.#read ? [this.#read()] : [];
    return Promise.resolve({ resourceMetrics: { resource: undefined as never, scopeMetrics }, errors: [] });
  }
}
