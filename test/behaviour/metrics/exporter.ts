/** Returns the metrics page of a node that has run jobs, from prom-client, the PrometheusExporter and a collector. */
import { createRequire } from 'node:module';
import { metrics } from '@opentelemetry/api';
import { MeterProvider, type MetricReader, type ResourceMetrics } from '@opentelemetry/sdk-metrics';
import { type HandlerApps } from '../../support/handler-app.js';
import { scrape, withHeldJob, workedApp } from './scrape.js';

const { PrometheusExporter, PrometheusSerializer } = createRequire(import.meta.url)(
  '@opentelemetry/exporter-prometheus',
) as {
  PrometheusExporter: new (options: object) => MetricReader;
  PrometheusSerializer: new () => { serialize(collected: ResourceMetrics): string };
};

/** Installs the global `MeterProvider`, and returns a function that reads the exporter's page. Call `metrics.disable()` afterwards. */
export function installExporter(): () => Promise<string> {
  const reader = new PrometheusExporter({ preventServerStart: true });
  metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
  return async () => new PrometheusSerializer().serialize((await reader.collect()).resourceMetrics);
}

export async function pagesOf(apps: HandlerApps): Promise<Record<string, string>> {
  const readExporter = installExporter();
  try {
    const app = await withHeldJob(await workedApp(apps, { openTelemetry: { traces: false } }));
    const exported = await readExporter();
    return { 'prom-client': await scrape(app), exporter: exported, collector: withUnitSuffixes(exported) };
  } finally {
    metrics.disable();
  }
}

/** Imitates a collector, which appends the unit to the name. */
function withUnitSuffixes(page: string): string {
  const names = page.match(/(?<=^# UNIT )\w+(?= s$)/gm) ?? [];
  return page.replace(new RegExp(`^(${names.join('|')})(?=(_bucket|_sum|_count)?[{ ])`, 'gm'), '$1_seconds');
}
