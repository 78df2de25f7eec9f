/**
 * The instruments as metrics of a prom-client registry. They are collectors of our own, since prom-client's classes hash the labels
 * of each measurement, and its histograms take no counted buckets. The registry writes the page.
 */
import { optionError, type PrometheusRegistry } from './metrics-options.js';
import type { Collection, Histogram, Instrument, Value } from './series.js';

type Sample = Value & { readonly metricName?: string };

/** By OpenTelemetry's rules, so that a metric has the same name whichever way it came. */
function prometheusName({ spec, kind }: Instrument): string {
  return (
    spec.name.replaceAll('.', '_') + (spec.unit ? '_seconds' : '') + (kind === 'counter' ? '_total' : '')
  );
}

/**
 * Returns the function that takes them out again.
 *
 * @throws InvalidOptionError when the registry has them already.
 */
export function register(registry: PrometheusRegistry, { instruments, refresh }: Collection): () => void {
  const names = instruments.map(prometheusName);
  const taken = names.find((name) => registry.getSingleMetric(name));
  if (taken) {
    throw optionError(
      'prometheus.registry',
      `it has ${taken} already; close the app that uses it first, or give each app a registry of its own`,
    );
  }
  for (const instrument of instruments) registry.registerMetric(new Collector(instrument, refresh));
  return () => {
    for (const name of names) registry.removeSingleMetric(name);
  };
}

class Collector {
  /** A registry for OpenMetrics cuts `_total` off. */
  name: string;
  readonly help: string;
  readonly type: Instrument['kind'];
  /** How prom-client joins the processes of a `node:cluster`: ages do not add up. */
  readonly aggregator: 'max' | 'sum';

  constructor(
    private readonly instrument: Instrument,
    private readonly refresh: Collection['refresh'],
  ) {
    this.name = prometheusName(instrument);
    this.help = instrument.spec.help;
    this.type = instrument.kind;
    this.aggregator = instrument.kind === 'gauge' && instrument.spec.unit ? 'max' : 'sum';
  }

  async get(): Promise<object> {
    await this.refresh();
    const { name, help, type, aggregator } = this;
    return { name, help, type, aggregator, values: this.#samples() };
  }

  reset(): void {
    // For the registry's resetMetrics(). The counts stay: OpenTelemetry may be reading them too.
  }

  #samples(): Sample[] {
    const { instrument } = this;
    if (instrument.kind === 'histogram') return histogramSamples(this.name, instrument);
    if (instrument.kind === 'gauge' && !instrument.known) return [];
    // Copies: the registry writes its default labels into them.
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
