/**
 * Adds the metrics to a prom-client registry, which formats them for Prometheus. `Telemetry` calls `register`.
 * Ratchet uses its own collectors instead of prom-client's metric classes. Those classes hash the labels for every
 * measurement, and their histograms accept only single values, not precomputed counts.
 */
import { optionError, type PrometheusRegistry } from './metrics-options.js';
import { type Collection, groupByMetric, type Histogram, type Instrument, type Value } from './series.js';

type Sample = Value & { readonly metricName?: string };

/**
 * Converts a metric's name by OpenTelemetry's rules, so that the name is the same through prom-client and through an
 * OpenTelemetry collector.
 */
export function prometheusName({ spec, kind }: Instrument): string {
  return (
    spec.name.replaceAll('.', '_') + (spec.unit ? '_seconds' : '') + (kind === 'counter' ? '_total' : '')
  );
}

/**
 * Adds the metrics to the registry, and returns a function that removes them.
 *
 * @throws `INVALID_OPTION` if the registry already contains one of the metrics.
 */
export function register(registry: PrometheusRegistry, { instruments, refresh }: Collection): () => void {
  const groups = groupByMetric(instruments);
  const names = groups.map(([first]) => prometheusName(first));
  const taken = names.find((name) => registry.getSingleMetric(name));
  if (taken) {
    throw optionError(
      'prometheus.registry',
      `already contains the metric ${taken}. Close the other app that uses this registry first, ` +
        'or give each app its own registry.',
    );
  }
  for (const group of groups) registry.registerMetric(new Collector(group, refresh));
  return () => {
    for (const name of names) registry.removeSingleMetric(name);
  };
}

class Collector {
  /** The name is not readonly, because a registry in the OpenMetrics format removes the suffix `_total` from it. */
  name: string;
  readonly help: string;
  readonly type: Instrument['kind'];
  /**
   * How prom-client combines the values of the processes in a `node:cluster`. Gauges that measure a duration, such as
   * the age of the oldest job, use the maximum, because a sum of ages means nothing.
   */
  readonly aggregator: 'max' | 'sum';

  constructor(
    private readonly instruments: readonly [Instrument, ...Instrument[]],
    private readonly refresh: Collection['refresh'],
  ) {
    const [instrument] = instruments;
    this.name = prometheusName(instrument);
    this.help = instrument.spec.help;
    this.type = instrument.kind;
    this.aggregator = instrument.kind === 'gauge' && instrument.spec.unit ? 'max' : 'sum';
  }

  async get(): Promise<object> {
    await this.refresh();
    const { name, help, type, aggregator } = this;
    return {
      name,
      help,
      type,
      aggregator,
      values: this.instruments.flatMap((instrument) => this.#samples(instrument)),
    };
  }

  reset(): void {
    // The registry's `resetMetrics()` calls this method. The counts are kept, because OpenTelemetry may also be reading
    // them.
  }

  #samples(instrument: Instrument): Sample[] {
    if (instrument.kind === 'histogram') return histogramSamples(this.name, instrument);
    if (instrument.kind === 'gauge' && !instrument.known) return [];
    // Return copies, because the registry writes its default labels into the samples.
    return instrument.all().map((series) => ({ ...series }));
  }
}

function histogramSamples(name: string, histogram: Histogram): Sample[] {
  return histogram.all().flatMap(({ labels, counts, sum }) => {
    let total = 0;
    const buckets = counts.map((count, index) => ({
      metricName: `${name}_bucket`,
      labels: { ...labels, le: String(histogram.bounds[index] ?? '+Inf') },
      value: (total += count),
    }));
    return [
      ...buckets,
      { metricName: `${name}_sum`, labels, value: sum },
      { metricName: `${name}_count`, labels, value: total },
    ];
  });
}
