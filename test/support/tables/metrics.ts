/** Builds the tables of docs/metrics.md from the instruments and the options of the metrics module. */
import { makeInstruments } from '../../../lib/metrics/instruments.js';
import { prometheusName } from '../../../lib/metrics/prometheus.js';
import { code, codeList, type Tables } from './markdown.js';
import { optionTable, readOptions } from './options.js';

export function metricTables(): Tables {
  const metrics = Object.values(makeInstruments()).map((instrument) => ({
    ...instrument.spec,
    name: prometheusName(instrument),
    kind: instrument.kind,
  }));
  return {
    options: optionTable(readOptions('RatchetMetricsOptions')),
    metrics: [
      ['Name', 'Type', 'Labels', 'Meaning'],
      ...metrics.map(({ name, kind, labels = [], help }) => [code(name), kind, codeList(labels), help]),
    ],
    messaging: [
      ['OpenTelemetry', 'Prometheus'],
      ...metrics.flatMap(({ name, messaging }) => (messaging ? [[code(messaging.name), code(name)]] : [])),
    ],
  };
}
