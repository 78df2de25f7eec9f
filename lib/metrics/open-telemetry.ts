/** The instruments as those of an OpenTelemetry meter, and the attributes of the conventions for messaging. */
import type { Attributes, Meter, MetricOptions } from '@opentelemetry/api';
import { neverThrowing } from '../logging/line-logger.js';
import { type Collection, type Histogram, type InstrumentSpec, type Labels } from './series.js';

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
    if (instrument.kind === 'histogram') {
      forward(meter, instrument);
      continue;
    }
    const { spec, kind } = instrument;
    const create = kind === 'counter' ? 'createObservableCounter' : 'createObservableGauge';
    meter[create](nameOf(spec), optionsOf(spec)).addCallback(async (result) => {
      await refresh();
      for (const { value, labels } of instrument.all()) result.observe(value, attributesOf(spec, labels));
    });
  }
}

/** The API has no histogram that is observed, so the SDK gets each measurement by itself. */
function forward(meter: Meter, histogram: Histogram): void {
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

function nameOf({ name, messaging }: InstrumentSpec): string {
  return messaging?.name ?? name;
}

function optionsOf({ help, unit, messaging }: InstrumentSpec): MetricOptions {
  return { description: help, unit: unit ?? (messaging && '{message}') };
}

function attributesOf({ messaging }: InstrumentSpec, labels: Labels): Attributes {
  return messaging ? messagingAttributes(messaging.operation, labels['name'], labels['lane']) : labels;
}
