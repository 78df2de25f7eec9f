/**
 * Exports the metrics to an OpenTelemetry meter, for `Telemetry`. Also builds the attributes of OpenTelemetry's
 * semantic conventions for messaging, which the metrics and the spans share.
 */
import type { Meter } from '@opentelemetry/api';
import { neverThrowing } from '../support/logging/line-logger.js';
import { wallClockMs } from '../support/timing/clock.js';
import type { ProducedHistograms } from './metric-producer.js';
import {
  type Collection,
  type Counter,
  type Gauge,
  groupByMetric,
  type Histogram,
  INSTANCE_LABEL,
  type InstrumentSpec,
  type Labels,
} from './series.js';

type Attributes = Record<string, string | undefined>;

/**
 * The numeric values of `ValueType.DOUBLE`, `AggregationTemporality.CUMULATIVE` and `DataPointType.HISTOGRAM` in the
 * SDK.
 */
const [DOUBLE, CUMULATIVE, HISTOGRAM] = [1, 1, 0];

/**
 * Returns the messaging attributes of a job. The destination is the job's name, because the name selects the handler.
 */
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
 * Registers the counters and gauges, which the SDK reads whenever it collects. The callbacks are never removed, because
 * the SDK's last export happens after the app has closed.
 *
 * A gauge whose value is no longer known is reported as 0. If its series were left out, the SDK would repeat the last
 * value.
 */
export function observe(meter: Meter, { instruments, refresh }: Collection): void {
  const observed = instruments.filter(
    (instrument): instrument is Counter | Gauge => instrument.kind !== 'histogram',
  );
  for (const group of groupByMetric(observed)) {
    const [{ spec, kind }] = group;
    const create = kind === 'counter' ? 'createObservableCounter' : 'createObservableGauge';
    meter[create](nameOf(spec), optionsOf(spec)).addCallback(async (result) => {
      await refresh();
      for (const { value, labels } of group.flatMap((instrument) => instrument.all()))
        result.observe(value, attributesOf(spec, labels));
    });
  }
}

/**
 * Passes each measurement of a histogram to the SDK as it happens, because the OpenTelemetry API has no observable
 * histogram.
 */
export function forward(meter: Meter, histogram: Histogram): void {
  const { spec, bounds } = histogram;
  const advice = { explicitBucketBoundaries: [...bounds] };
  const target = meter.createHistogram(nameOf(spec), { ...optionsOf(spec), advice });
  histogram.forward = (labels) => {
    const attributes = attributesOf(spec, labels);
    // `error.type` is a fixed value, because error names could create an unbounded number of series. Spans have the
    // real name.
    const failureAttributes = { ...attributes, 'error.type': '_OTHER' };
    return neverThrowing((seconds, failed) =>
      target.record(seconds, failed ? failureAttributes : attributes),
    );
  };
}

/**
 * Returns a function with which a `RatchetMetricProducer` reads the bucket counts of the histograms. This is the
 * alternative to `forward`, which passes each single measurement to the SDK.
 */
export function bucketReader(
  scope: ProducedHistograms['scope'],
  histograms: readonly Histogram[],
): () => ProducedHistograms {
  const startTime = timeNow();
  const metricOf = (group: [Histogram, ...Histogram[]]) => {
    const [{ spec, bounds }] = group;
    const endTime = timeNow();
    return {
      descriptor: { name: nameOf(spec), ...optionsOf(spec), valueType: DOUBLE },
      aggregationTemporality: CUMULATIVE,
      dataPointType: HISTOGRAM,
      dataPoints: group
        .flatMap((histogram) => histogram.all())
        .map(({ labels, counts, sum }) => ({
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
    metrics: groupByMetric(histograms)
      .map(metricOf)
      .filter(({ dataPoints }) => dataPoints.length > 0),
  });
}

function timeNow(): [seconds: number, nanoseconds: number] {
  const ms = wallClockMs();
  return [Math.floor(ms / 1_000), (ms % 1_000) * 1_000_000];
}

function nameOf({ name, messaging }: InstrumentSpec): string {
  return messaging?.name ?? name;
}

function optionsOf({ help, unit, messaging }: InstrumentSpec): { description: string; unit: string } {
  return { description: help, unit: unit ?? (messaging ? '{message}' : '') };
}

function attributesOf({ messaging }: InstrumentSpec, labels: Labels): Attributes {
  if (!messaging) return labels;
  const attributes = messagingAttributes(messaging.operation, labels['name'], labels['lane']);
  const instance = labels[INSTANCE_LABEL];
  return instance === undefined ? attributes : { ...attributes, [INSTANCE_LABEL]: instance };
}
