// @heartbeat-thread: Some of these tests depend on heartbeats.
import { readFileSync } from 'node:fs';
import { HandlerApps } from '../../support/handler-app.js';
import { useRealTime } from '../../support/time.js';
import { pagesOf } from './exporter.js';
import { ALERTS, dashboardQueries } from './scrape.js';

// The metrics are scraped over HTTP.
useRealTime();

const apps = new HandlerApps();

const SELECTOR = /\b((?:ratchet|messaging)_(?!instance\b)\w+)(?![\w="])(\{.*?\})?/g;
const MESSAGING_NAMES: Record<string, string> = {
  messaging_client_sent_messages_total: 'ratchet_jobs_enqueued_total',
  messaging_client_consumed_messages_total: 'ratchet_executions_started_total',
  messaging_process_duration_bucket: 'ratchet_execution_duration_bucket',
};

/** The spellings of one metric share this name. */
function metricOf(name: string): string {
  const bare = name.replace('_seconds', '');
  return MESSAGING_NAMES[bare] ?? bare;
}

/**
 * The first line of the page that has the selector's name and labels. Prometheus itself adds `job`, and only
 * named instances have `ratchet_instance`.
 */
function lineOf(page: string, [, name, matchers = '']: RegExpMatchArray): string | undefined {
  const labels =
    matchers.match(/\w+(?=[=!]~?")/g)?.filter((label) => !/^(job|ratchet_instance)$/.test(label)) ?? [];
  return page
    .match(new RegExp(`^${name}[{ ].*`, 'gm'))
    ?.find((line) => labels.every((label) => new RegExp(`[{,]${label}="`).test(line)));
}

function problemsOf(query: string, page: string): string[] {
  const selectors = [...query.matchAll(SELECTOR)];
  const found = selectors.filter((selector) => lineOf(page, selector));
  const lines = found.map((selector) => lineOf(page, selector)).join();
  const missing = selectors
    .map(([, name]) => metricOf(name!))
    .filter((metric) => !found.some(([, name]) => metricOf(name!) === metric));
  // A query may copy the job's name from messaging_destination_name.
  const ungrouped = (query.match(/(?<=by \([\w, ]*)\w+/g) ?? []).filter(
    (label) =>
      !/^(job|instance|ratchet_instance)$/.test(label) &&
      !new RegExp(`[{,](messaging_destination_)?${label}="`).test(lines),
  );
  return [...missing, ...ungrouped].map((what) => `no ${what} for ${query}`);
}

it('every alert and panel finds its series through prom-client, the PrometheusExporter and a collector', async () => {
  const pages = await pagesOf(apps);
  const queries = [...dashboardQueries(), ...readFileSync(ALERTS, 'utf8').match(/(?<=expr: ).*/g)!];
  for (const [way, page] of Object.entries(pages)) {
    expect({ way, problems: queries.flatMap((query) => problemsOf(query, page)) }).toEqual({
      way,
      problems: [],
    });
  }
  const selectors = queries.flatMap((query) => [...query.matchAll(SELECTOR)]);
  const unused = selectors.filter((selector) => !Object.values(pages).some((page) => lineOf(page, selector)));
  expect(unused.map(([selector]) => selector)).toEqual([]);
  expect(problemsOf('ratchet_heartbeat_age_seconds', pages['exporter']!)).toHaveLength(1);
});
