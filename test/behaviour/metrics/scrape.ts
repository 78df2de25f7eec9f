/** Helpers that scrape a metrics page as Prometheus does, and read the alert rules and the Grafana dashboard. */
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { type INestApplicationContext } from '@nestjs/common';
import { defineJob, type JobContext, JobScheduler, UnrecoverableError } from 'nestjs-ratchet';
import { RatchetMetrics, RatchetMetricsModule, type RatchetMetricsOptions } from 'nestjs-ratchet/metrics';
import { type HandlerApps } from '../../support/handler-app.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { testKey } from '../../support/encryption-key.js';

export const ALERTS = fileURLToPath(new URL('../../../monitoring/alerts.yml', import.meta.url));
export const ODD_LANE = 'a"b\\c\n} 1 ✓';

export const measured = (options: RatchetMetricsOptions = {}) => ({
  imports: [RatchetMetricsModule.forRoot({ prometheus: { port: 0 }, ...options })],
});

export async function scrape(app: INestApplicationContext): Promise<string> {
  return (await fetch(app.get(RatchetMetrics).url!)).text();
}

/** By the series as the page spells it, without `ratchet_`. */
export function valuesOf(page: string): Record<string, number | undefined> {
  return Object.fromEntries(
    [...page.matchAll(/^ratchet_(.*) (\S+)$/gm)].map(([, series, value]) => [series!, Number(value)]),
  );
}

export async function reaches(app: INestApplicationContext, series: string, value: number | undefined) {
  let values: ReturnType<typeof valuesOf> = {};
  await until(async () => (values = valuesOf(await scrape(app)))[series] === value);
  return values;
}

/** A node on which one job snoozed, was retried and succeeded, one failed, and one waits in a lane with an odd name. It has a limit. */
export async function workedApp(apps: HandlerApps, options?: RatchetMetricsOptions) {
  const { app, scheduler } = await apps.boot(
    {
      third: (_, ctx) => {
        if (ctx.execution === 1) ctx.snooze(1);
        if (ctx.execution === 2) throw new Error('not yet');
      },
      limited: [
        defineJob('limited', { concurrency: 2, breaker: { failures: 5, window: '1m', hold: '1m' } }),
        () => undefined,
      ],
      never: (_, ctx) => ctx.step('no', () => Promise.reject(new UnrecoverableError('no'))),
      changed: changeStep,
    },
    {
      spool: { put: () => Promise.resolve(), after: '10s' },
      encryption: { keys: { first: testKey() } },
    },
    measured(options),
  );
  await scheduler.enqueueNamed('later', null, { lane: ODD_LANE, delay: '1h' });
  await (await scheduler.enqueueNamed('third', null, { backoff: { type: 'fixed', delay: 1 } })).result();
  await scheduler.enqueueNamed('never', null, { priority: 'high', runAt: new Date(nowMs() - 100_000) });
  await reaches(app, 'jobs_dead_total{name="never",lane="default"}', 1);
  await reaches(app, 'backlog_reporter', 1);
  await reaches(app, 'encryption_state{state="encrypted"}', 1);
  await reaches(app, 'limit_concurrency{limit="limited"}', 2);
  await reaches(app, 'coordinator_connected', 1);
  await until(async () => 'heartbeat_age_seconds' in valuesOf(await scrape(app)));
  return app;
}

/** A handler that records the step "scan", and then behaves as if a deploy had changed the kind of that step. */
export async function changeStep(_: unknown, ctx: JobContext): Promise<void> {
  if (ctx.execution > 1) return ctx.sleep('scan', '1s');
  await ctx.step('scan', () => undefined);
  ctx.snooze(1);
}

/** Makes a `workedApp` hold a job. The metric of changed steps has no series before that. */
export async function withHeldJob(app: INestApplicationContext): Promise<INestApplicationContext> {
  await app.get(JobScheduler).enqueueNamed('changed');
  await reaches(app, 'steps_changed{name="changed",step="scan"}', 1);
  return app;
}

/** Those of the panels and of the variables, as Grafana would send them. */
export function dashboardQueries(): string[] {
  const { panels, templating } = JSON.parse(
    readFileSync(new URL('../../../monitoring/grafana-dashboard.json', import.meta.url), 'utf8'),
  ) as {
    panels: { targets?: { expr: string }[] }[];
    templating: { list: { type: string; query: string }[] };
  };
  return [
    ...panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr)),
    ...templating.list
      .filter(({ type }) => type === 'query')
      .map(({ query }) => query.replace(/^label_values\((.*), (\w+)\)$/, 'count by ($2) ($1)')),
  ].map((query) =>
    query.replace(/\$__(rate_interval|range)/g, '5m').replace(/\$(job|lane|ratchet_instance)/g, '.*'),
  );
}
