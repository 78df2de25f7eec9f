/** Boots an app with metrics and a health check. Its job `changed` gets held, and its job `down` meets an outage. */
import { RatchetHealthIndicator, RatchetHealthModule } from 'nestjs-ratchet/health';
import { RatchetMetrics } from 'nestjs-ratchet/metrics';
import { type HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { installExporter } from './exporter.js';
import { changeStep, measured, valuesOf } from './scrape.js';

export const CHANGED = 'steps_changed{name="changed",step="scan"}';

/** Call `metrics.disable()` after the test. */
export async function bootMeasured(apps: HandlerApps) {
  const readExporter = installExporter();
  const { imports } = measured({ prometheus: { path: false }, openTelemetry: { traces: false } });
  const { app, scheduler } = await apps.boot(
    {
      changed: changeStep,
      down: () => Promise.reject(Object.assign(new Error('down'), { retryAfterMs: 3_600_000 })),
    },
    {},
    { imports: [...imports, RatchetHealthModule] },
  );
  return {
    scheduler,
    health: () => app.get(RatchetHealthIndicator).isReady().ratchet,
    /** Returns the value of a series in prom-client and in OpenTelemetry, whose exporter adds a label of its own. */
    valuesFor: async (series: string) => {
      const pages = [(await app.get(RatchetMetrics).page()).text, await readExporter()];
      return pages.map((page) => valuesOf(page.replace(/,otel_scope_\w+="[^"]*"/g, ''))[series]);
    },
    enqueueUntil: async (name: string, reason: string) => {
      const job = await scheduler.enqueueNamed(name);
      await until(async () => (await scheduler.explain(job.id)).reason === reason);
      return job;
    },
  };
}
