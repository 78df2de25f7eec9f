/**
 * The counters, gauges and histograms that hold measurements until they are collected. instruments.ts creates them.
 * They are updated for every job, so an update must be cheap. Each series holds plain numbers, and callers keep a
 * reference to it instead of hashing labels each time.
 */

export interface InstrumentSpec {
  /** The name in OpenTelemetry's style, with dots and without a suffix. */
  readonly name: string;
  readonly help: string;
  readonly labels?: readonly string[];
  readonly unit?: 's';
  /**
   * The name and operation of the metric in OpenTelemetry's semantic conventions for messaging, if the conventions
   * define it.
   */
  readonly messaging?: { readonly name: string; readonly operation: 'send' | 'process' };
}

export type Labels = Readonly<Record<string, string>>;

export interface Value {
  readonly labels: Labels;
  value: number;
}

/** All series of one metric, with one series for each combination of label values. */
abstract class Family<Series> {
  readonly #series = new Map<string, Series>();
  /** The labels that every series gets, such as the name of the instance. Set them before the first series is created. */
  fixedLabels: Labels = {};

  constructor(readonly spec: InstrumentSpec) {}

  /**
   * Returns the series for these label values, and creates it if needed. Pass the values in the order of `spec.labels`.
   * Frequent callers should keep the result, to avoid the lookup.
   */
  of(...values: string[]): Series {
    const key = values.join('\0');
    let series = this.#series.get(key);
    if (!series) {
      const { labels = [] } = this.spec;
      series = this.make({
        ...Object.fromEntries(labels.map((label, index) => [label, values[index] ?? ''])),
        ...this.fixedLabels,
      });
      this.#series.set(key, series);
    }
    return series;
  }

  all(): Series[] {
    return [...this.#series.values()];
  }

  protected abstract make(labels: Labels): Series;
}

export class Counter extends Family<Value> {
  readonly kind = 'counter';

  protected override make(labels: Labels): Value {
    return { labels, value: 0 };
  }
}

export class Gauge extends Family<Value> {
  readonly kind = 'gauge';
  /** False if this process currently has no value for the gauge, for example because another process reports it. */
  known = true;

  /**
   * Sets all series to 0. Call this before filling the gauge again, so that a series without a new value does not keep
   * its old value.
   */
  reset(known = true): void {
    this.known = known;
    for (const series of this.all()) series.value = 0;
  }

  /** Sets the value of a gauge that has no labels. `undefined` marks the value as unknown. */
  set(value: number | undefined): void {
    this.reset(value !== undefined);
    if (value !== undefined) this.of().value = value;
  }

  protected override make(labels: Labels): Value {
    return { labels, value: 0 };
  }
}

/** A callback that receives every single measurement of a series. */
export type Forward = (seconds: number, failed: boolean) => void;

export class Histogram extends Family<Distribution> {
  readonly kind = 'histogram';
  /**
   * Creates the callback that passes each measurement of a series to the exporter. It is only needed if the exporter
   * requires single measurements instead of a count for each histogram bucket. Must be set before the first series is
   * created.
   */
  forward: ((labels: Labels) => Forward) | undefined;

  /** @param bounds - The upper bounds of the histogram's buckets, in seconds. */
  constructor(
    spec: InstrumentSpec,
    readonly bounds: readonly number[],
  ) {
    super({ ...spec, unit: 's' });
  }

  protected override make(labels: Labels): Distribution {
    return new Distribution(labels, this.bounds, this.forward?.(labels));
  }
}

/** One series of a histogram. */
export class Distribution {
  /** The number of measurements in each bucket, not cumulative. The last bucket has no upper bound. */
  readonly counts: number[];
  sum = 0;

  constructor(
    readonly labels: Labels,
    private readonly bounds: readonly number[],
    private readonly forward: Forward | undefined,
  ) {
    this.counts = Array.from({ length: bounds.length + 1 }, () => 0);
  }

  add(ms: number, failed = false): void {
    const { bounds, counts } = this;
    const seconds = ms > 0 ? ms / 1_000 : 0;
    let bucket = 0;
    while (bucket < bounds.length && seconds > (bounds[bucket] as number)) bucket += 1;
    (counts[bucket] as number) += 1;
    this.sum += seconds;
    this.forward?.(seconds, failed);
  }
}

export type Instrument = Counter | Gauge | Histogram;

/** Prometheus uses the label `instance` for the scraped process, so the name of a Ratchet instance needs another. */
export const INSTANCE_LABEL = 'ratchet_instance';

/** Groups the instruments of several instances by metric, because an exporter accepts each metric only once. */
export function groupByMetric<T extends Instrument>(instruments: readonly T[]): [T, ...T[]][] {
  return [...Map.groupBy(instruments, ({ spec }) => spec.name).values()] as [T, ...T[]][];
}

/** The metrics that an exporter (Prometheus or OpenTelemetry) receives. */
export interface Collection {
  readonly instruments: readonly Instrument[];
  /** Updates the gauges. Waits only a limited time for the database, and never rejects. */
  readonly refresh: () => Promise<void>;
}
