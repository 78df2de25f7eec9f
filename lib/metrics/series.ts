/** Where measurements are kept until somebody collects them: plain numbers, which the path of a job reaches without hashing labels. */

export interface InstrumentSpec {
  /** As OpenTelemetry spells names. */
  readonly name: string;
  readonly help: string;
  readonly labels?: readonly string[];
  readonly unit?: 's';
  /** What the conventions for messaging call it, and of which operation it tells. */
  readonly messaging?: { readonly name: string; readonly operation: 'send' | 'process' };
}

export type Labels = Readonly<Record<string, string>>;

export interface Value {
  readonly labels: Labels;
  value: number;
}

/** The series of one instrument. */
abstract class Family<Series> {
  readonly #series = new Map<string, Series>();

  constructor(readonly spec: InstrumentSpec) {}

  /** By the values of its labels, in their order. Who needs a series often keeps it. */
  of(...values: string[]): Series {
    const key = values.join('\0');
    let series = this.#series.get(key);
    if (!series) {
      const { labels = [] } = this.spec;
      series = this.make(Object.fromEntries(labels.map((label, index) => [label, values[index] ?? ''])));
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
  /** False: this process has nothing to say of it now. */
  known = true;

  /** Before it is filled anew: a series that is not named again has gone to 0. */
  reset(known = true): void {
    this.known = known;
    for (const series of this.all()) series.value = 0;
  }

  /** For one without labels. */
  set(value: number | undefined): void {
    this.reset(value !== undefined);
    if (value !== undefined) this.of().value = value;
  }

  protected override make(labels: Labels): Value {
    return { labels, value: 0 };
  }
}

/** Takes each single measurement of a series. */
export type Forward = (seconds: number, failed: boolean) => void;

export class Histogram extends Family<Distribution> {
  readonly kind = 'histogram';
  /** For a receiver that takes no counted buckets. Set before the first series is made. */
  forward: ((labels: Labels) => Forward) | undefined;

  /** @param bounds - the upper ones of its buckets, in seconds. */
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

export class Distribution {
  /** Of each bucket alone; the last has no bound. */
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

/** What a receiver is given. */
export interface Collection {
  readonly instruments: readonly Instrument[];
  /** Brings the gauges up to date. Bounded in time, and never rejects. */
  readonly refresh: () => Promise<void>;
}
