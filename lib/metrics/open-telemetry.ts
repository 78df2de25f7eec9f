/** The instruments as those of an OpenTelemetry meter, and the attributes of the conventions for messaging. */
import type { Meter } from '@opentelemetry/api';
import { neverThrowing } from '../support/logging/line-logger.js';
import type { ProducedHistograms } from './metric-producer.js';
import type { Collection, Histogram, InstrumentSpec, Labels } from './series.js';

type Attributes = Record<string, string | undefined>;

/** Of the SDK's enums `ValueType`, `AggregationTemporality` and `DataPointType`. */
const [DOUBLE, CUMULATIVE, HISTOGRAM] = [1, 1, 0];

/** The destination of a job is its name: that is what selects the handler. */
export function messagingAttributes(
  operation: 'send' | 'process',
  name: string | undefined,
  lane: string | undefined,
): Attributes {
  return {
    'messaging.system': 'ratchet',
    'messaging.operation.name': operation,
    'messaging.destination.name': name,
    'ratchet.lane': lane,
  };
}

/**
 * Counters and gauges are handed over when the SDK collects, also after the app has closed: the last export comes then. A gauge that
 * is known no more goes on as 0, since the SDK would repeat the last value of a series that is left out.
 */
export function observe(meter: Meter, { instruments, refresh }: Collection): void {
  for (const instrument of instruments) {
    if (instrument.kind === 'histogram') continue;
    const { spec, kind } = instrument;
    const create = kind === 'counter' ? 'createObservableCounter' : 'createObservableGauge';
    meter[create](nameOf(spec), optionsOf(spec)).addCallback(async (result) => {
      await refresh();
      for (const { value, labels } of instrument.all()) result.observe(value, attributesOf(spec, labels));
    });
  }
}

/** The API has no histogram that is observed, so the SDK gets each measurement by itself. */
export function forward(meter: Meter, histogram: Histogram): void {
  const { spec, bounds } = histogram;
  const advice = { explicitBucketBoundaries: [...bounds] };
  const target = meter.createHistogram(nameOf(spec), { ...optionsOf(spec), advice });
  histogram.forward = (labels) => {
    const attributes = attributesOf(spec, labels);
    // The names of errors have no bound; spans have them.
    const ofFailure = { ...attributes, 'error.type': '_OTHER' };
    return neverThrowing((seconds, failed) => target.record(seconds, failed ? ofFailure : attributes));
  };
}

/** For a producer, in place of {@link forward}. */
export function bucketReader(
  scope: ProducedHistograms['scope'],
  histograms: readonly Histogram[],
): () => ProducedHistograms {
  const startTime = timeNow();
  const metricOf = (histogram: Histogram) => {
    const { spec, bounds } = histogram;
    const endTime = timeNow();
    return {
      descriptor: { name: nameOf(spec), ...optionsOf(spec), valueType: DOUBLE },
      aggregationTemporality: CUMULATIVE,
      dataPointType: HISTOGRAM,
      dataPoints: histogram.all().map(({ labels, counts, sum }) => ({
        startTime,
        endTime,
        attributes: attributesOf(spec, labels),
        value: {
          buckets: { boundaries: [...bounds], counts: [...counts] },
          sum,
          count: counts.reduce((a, b) => a + b),
        },
      })),
    };
  };
  return () => ({
    scope,
    metrics: histograms.map(metricOf).filter(({ dataPoints }) => dataPoints.length > 0),
  });
}

function timeNow(): [seconds: number, nanoseconds: number] {
  const ms = Date.now();
  return [Math.floor(ms / 1_000), (ms % 1_000) * 1_000_000];
}

function nameOf({ name, messaging }: InstrumentSpec): string {
  return messaging?.name ?? name;
}

function optionsOf({ help, unit, messaging }: InstrumentSpec): { description: string; unit: string } {
  return { description: help, unit: unit ?? (messaging ? '{message}' : '') };
}

function attributesOf({ messaging }: InstrumentSpec, labels: Labels): Attributes {
  return messaging ? messagingAttributes(messaging.operation, labels['name'], labels['lane']) : labels;
}
