/** Checks a real scrape, the alert rules and the dashboard queries with Prometheus's own parser and query engine. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pagesOf } from '../behaviour/metrics/exporter.js';
import { ALERTS, dashboardQueries, scrape, withHeldJob, workedApp } from '../behaviour/metrics/scrape.js';
import { HandlerApps } from '../support/handler-app.js';

const apps = new HandlerApps();
const folder = mkdtempSync(join(tmpdir(), 'ratchet-promtool-'));
afterAll(() => rmSync(folder, { recursive: true }));

function complaints(parameters: string[], input?: string): string {
  const { status, error, stdout, stderr } = spawnSync('promtool', parameters, { input, encoding: 'utf8' });
  if (error) throw error;
  return status === 0 ? '' : `${String(status)}: ${stdout}${stderr}`;
}

/** Plays the series of a page for 40 minutes, each from a start by a step, and expects a number of each query. */
function play(
  page: string,
  course: (series: string, value: number) => [number, number],
  expected: [string, number][],
): string {
  const file = join(folder, 'test.yml');
  const test = {
    interval: '1m',
    input_series: [...page.matchAll(/^((?:ratchet|messaging)_.*) (\S+)$/gm)].map(([, series, value]) => ({
      series,
      values: `${course(series!, Number(value)).join('+')}x40`,
    })),
    promql_expr_test: expected.map(([expr, value]) => ({
      expr,
      eval_time: '40m',
      exp_samples: [{ labels: '{}', value }],
    })),
  };
  writeFileSync(file, JSON.stringify({ rule_files: [ALERTS], tests: [test] }));
  return complaints(['test', 'rules', file]);
}

/** Keeps a series as it was scraped, but without the lag of a busy machine and without the held job. */
function healthy(series: string, value: number): [number, number] {
  return [/lag|steps_changed/.test(series) ? 0 : value, 0];
}

describe('promtool', () => {
  it('accepts a real scrape and the alert rules', async () => {
    const page = await scrape(await withHeldJob(await workedApp(apps)));
    expect(complaints(['check', 'metrics'], page)).toBe('');
    expect(complaints(['check', 'metrics'], `${page}broken{ 1\n`)).not.toBe('');
    expect(complaints(['check', 'rules', '--lint-fatal', ALERTS])).toBe('');
  });
});

describe('the alert RatchetStepsChanged', () => {
  it('fires at once, only once for two nodes, names the job and the step, and ends with the last hold', () => {
    const file = join(folder, 'steps-changed.yml');
    const series = (node: string) => `ratchet_steps_changed{instance="${node}",name="upload",step="scan"}`;
    const rule = readFileSync(ALERTS, 'utf8').split('alert: RatchetStepsChanged')[1] ?? '';
    const annotation = (key: string) => new RegExp(`${key}: '(.*)'`).exec(rule)?.[1];
    const alert = {
      exp_labels: { severity: 'critical', name: 'upload', step: 'scan' },
      exp_annotations: {
        summary:
          'Jobs named upload are held, because their handler does not reach the recorded step "scan". They fail after 24 hours.',
        description: annotation('description'),
        runbook_url: annotation('runbook_url'),
      },
    };
    const test = {
      interval: '1m',
      // When a hold is over, prom-client leaves the series out, and OpenTelemetry reports 0.
      input_series: [
        { series: series('a'), values: '_ 1 1 stale' },
        { series: series('b'), values: '_ 1 1 1 0' },
      ],
      alert_rule_test: [[], [alert], [alert], [alert], []].map((alerts, minute) => ({
        alertname: 'RatchetStepsChanged',
        eval_time: `${minute}m`,
        exp_alerts: alerts,
      })),
    };
    writeFileSync(file, JSON.stringify({ rule_files: [ALERTS], tests: [test] }));
    expect(complaints(['test', 'rules', file])).toBe('');
  });
});

describe('promtool, with a healthy unnamed instance and an unhealthy named instance', () => {
  it('fires every alert for the named instance only', async () => {
    const page = await scrape(await withHeldJob(await workedApp(apps)));
    const named = page
      .replace(/^(ratchet_\w+) /gm, '$1{} ')
      .replace(/^(ratchet_\w+)\{/gm, '$1{ratchet_instance="billing",');
    const course = (series: string, value: number): [number, number] => {
      if (!series.includes('billing')) return healthy(series, value);
      return /^ratchet_slots|outcome="succeeded"|reporter|connected|grace|le="\d/.test(series)
        ? [0, 0]
        : [1_000, 1];
    };
    const names = readFileSync(ALERTS, 'utf8').match(/(?<=alert: )\w+/g)!;
    expect(
      play(page + named, course, [
        ['count(ALERTS{ratchet_instance=""}) or vector(0)', 0],
        [
          'count(group by (alertname) (ALERTS{ratchet_instance="billing",alertstate="firing"}))',
          names.length,
        ],
      ]),
    ).toBe('');
  });
});

describe.each(['prom-client', 'exporter', 'collector'])('promtool, with the series of the %s', (way) => {
  it('finds data for each query of the dashboard', async () => {
    const page = (await pagesOf(apps))[way]!;
    const answer = (queries: string[]) =>
      play(
        page,
        () => [1, 1],
        queries.map((query) => [`group(${query})`, 1]),
      );
    expect(answer(dashboardQueries())).toBe('');
    expect(answer(['ratchet_backlog_jobs{state="unheard of"}'])).not.toBe('');
  });

  it('fires no alert for a healthy node, and every alert for an unhealthy node', async () => {
    const page = (await pagesOf(apps))[way]!;
    expect(play(page, healthy, [['count(ALERTS) or vector(0)', 0]])).toBe('');
    const sick = (series: string): [number, number] =>
      /^ratchet_slots|outcome="succeeded"|reporter|connected|grace|le="\d/.test(series) ? [0, 0] : [1_000, 1];
    const names = readFileSync(ALERTS, 'utf8').match(/(?<=alert: )\w+/g)!;
    expect(
      play(
        page,
        sick,
        names.map((name) => [`group(ALERTS{alertname="${name}",alertstate="firing"})`, 1]),
      ),
    ).toBe('');
  });
});
