/**
 * `npm run bench:dashboard -- [--live N] [--finished N] [--dead N] [--watch SECONDS] [--viewers N]`: how long each read of the dashboard
 * takes over HTTP on a full database, and what an open overview costs the database. CPU time is read from /proc, so the server has
 * to run on this machine, under Linux.
 *
 * first: the very first request. cold: the median with no shared answer at hand. warm: the median of repeated requests.
 */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { serveDashboard } from '../dist/dashboard/index.js';
import { JobScheduler, RatchetStatistics, RecurringScheduler } from '../dist/index.js';
import { fillAgedDatabase, readNumberFlags } from './aged-database.mjs';
import { Noop, startApp } from './app.mjs';
import { median } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

const DEFAULTS = { live: 1_000_000, finished: 10_000_000, dead: 1_000_000, watch: 60, viewers: 3 };
const ROUNDS = 5;
const MOST_MS = 100;
const MOST_PERCENT = 1;
const SCHEDULES = 50;
const PAGE_SIZE = 50;
/** What the overview polls, and every how many seconds. */
const OVERVIEW = { 'series?window=5m': 5, lanes: 5, 'dead-letter': 5, findings: 30 };

/** Calls `work` with a client of a dashboard that has no shared answers yet. */
async function withDashboard(app, work) {
  app.get(RatchetStatistics).refresh();
  const { url, close } = await serveDashboard(app);
  const ask = async (route, body) => {
    const post = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    };
    const response = await globalThis.fetch(`${url}api/${route}`, body && post);
    if (!response.ok) throw new Error(`${route}: ${response.status} ${await response.text()}`);
    return response.json();
  };
  try {
    await ask('session');
    return await work(ask);
  } finally {
    await close();
  }
}

/** A function that tells the milliseconds of CPU that the database's other sessions have used. One that ended keeps its last reading. */
function cpuMeter(client) {
  const used = new Map();
  return async () => {
    const { rows } = await client.query(`select pid from pg_stat_activity
      where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()`);
    for (const { pid } of rows) {
      try {
        if (!readFileSync(`/proc/${pid}/comm`, 'utf8').startsWith('postgres')) continue;
        used.set(pid, Number.parseInt(readFileSync(`/proc/${pid}/schedstat`, 'utf8')) / 1e6);
      } catch {
        // It has just ended, or runs on another machine.
      }
    }
    return used.size === 0 ? NaN : [...used.values()].reduce((sum, ms) => sum + ms);
  };
}

/** Routes, some with a body. Lazy, so that what it looks up for later ones does not warm up the earlier. */
async function* reads(app) {
  yield* [
    ...Object.keys(OVERVIEW),
    'series?window=24h&lane=mail',
    'nodes',
    'schedules',
    'occurrences?id=bench-0',
    'actions',
    // The suggestions of the name field.
    'names',
  ].map((route) => [route]);
  const statistics = app.get(RatchetStatistics);
  const [{ errorGroup }] = (await statistics.deadLetter()).groups;
  const filters = [
    '',
    ...['pending', 'running', 'paused', 'succeeded', 'canceled', 'failed'].map(
      (status) => `status=${status}`,
    ),
    'status=pending&lane=reports',
    'lane=mail',
    'tag=nobody',
    'businessKey=nobody',
    `createdUntil=${new Date(Date.now() - 3 * 86_400_000).toISOString()}`,
    `errorGroup=${errorGroup}`,
  ];
  for (const filter of filters) {
    // A list of jobs includes the previews of their payloads.
    yield* [[`jobs?${filter}`], [`count?${filter}`]];
    // The status tabs ignore the status of the filter.
    if (!/^status=\w+$/.test(filter)) yield [`status-counts?${filter}`];
  }
  for (const status of ['pending', 'succeeded', 'failed'])
    yield [`job?id=${(await statistics.search({ status })).jobs.at(-1).id}`];
  yield ['preview', { kind: 'cancel', filter: { lane: 'mail' } }];
  yield ['preview', { kind: 'redrive', filter: { errorGroup } }];
  yield ['preview', { kind: 'discard', filter: { errorGroup } }];
  yield ['preview', { kind: 'pause_lane', lane: 'mail' }];
  // A preview lists the ids of up to 1 000 jobs.
  for (const [kind, status] of Object.entries({ cancel: 'pending', redrive: 'failed', discard: 'failed' })) {
    const { jobs } = await statistics.search({ status }, { limit: 1_000 });
    yield ['preview?of=1000', { kind, filter: { id: jobs.map(({ id }) => id) } }];
  }
}

async function timeRead(app, cpuMs, route, body) {
  const timed = async (ask) => {
    const cpuBefore = await cpuMs();
    const began = performance.now();
    await ask(route, body);
    return { ms: performance.now() - began, cpu: (await cpuMs()) - cpuBefore };
  };
  const rounds = [];
  while (rounds.length < ROUNDS)
    rounds.push(
      await withDashboard(app, async (ask) => ({ cold: await timed(ask), warm: await timed(ask) })),
    );
  const middle = (of) => Math.round(median(rounds.map(of)));
  return {
    'first ms': Math.round(rounds[0].cold.ms),
    'cold ms': middle(({ cold }) => cold.ms),
    'warm ms': middle(({ warm }) => warm.ms),
    'database CPU ms, cold': middle(({ cold }) => cold.cpu),
  };
}

/** Times the most expensive payload previews: each payload of the page is just small enough to get a preview. */
async function timeLargePreviews(app, cpuMs) {
  const payload = { lines: Array.from({ length: 500 }, (_, no) => ({ no, sku: `article-${no}` })) };
  await app.get(JobScheduler).enqueueMany(Noop, Array(PAGE_SIZE).fill({ payload }));
  const route = `jobs?limit=${PAGE_SIZE}`;
  const { jobs } = await withDashboard(app, (ask) => ask(route));
  if (jobs.some(({ hasLargePayload }) => hasLargePayload))
    throw new Error('The payloads are too large for previews.');
  return timeRead(app, cpuMs, route);
}

/** The percentage of a core, from the opening of the page on. Viewers poll a second apart. */
async function watchOverview(ask, cpuMs, { watch, viewers }) {
  const cpuBefore = await cpuMs();
  const began = performance.now();
  for (let second = 0; second < watch; second += 1) {
    for (let viewer = 0; viewer < viewers; viewer += 1) {
      const due = Object.keys(OVERVIEW).filter((route) => (second - viewer) % OVERVIEW[route] === 0);
      await Promise.all(due.map((route) => ask(route)));
    }
    await cpuMs();
    await sleep(Math.max(0, began + (second + 1) * 1_000 - performance.now()));
  }
  return (100 * ((await cpuMs()) - cpuBefore)) / (performance.now() - began);
}

const { flags } = readNumberFlags(DEFAULTS);
const server = await startServer();
let node, client;
try {
  const { url, version } = await freshDatabase(server.url, 'bench_dashboard');
  node = await startApp(url, { worker: false });
  const began = performance.now();
  await fillAgedDatabase(url, { ...flags, days: 6 });
  for (let n = 0; n < SCHEDULES; n += 1)
    await node.app
      .get(RecurringScheduler)
      .create({ id: `bench-${n}`, expression: '@daily', job: Noop, payload: {} });
  console.log(
    `PostgreSQL ${version}, filled in ${Math.round((performance.now() - began) / 1_000)} s:`,
    flags,
  );
  client = new pg.Client({ connectionString: url });
  await client.connect();
  const cpuMs = cpuMeter(client);
  const table = {};
  for await (const [route, body] of reads(node.app))
    table[body ? `${route} ${body.kind}` : route] = await timeRead(node.app, cpuMs, route, body);
  console.table(table);
  // The counts on the status tabs are one query for each status, and the job list does not wait for them.
  const isTabs = (route) => route.startsWith('status-counts');
  const slowestOf = (isIncluded) =>
    Math.max(...Object.entries(table).flatMap(([route, row]) => (isIncluded(route) ? row['cold ms'] : [])));
  const slowest = slowestOf((route) => !isTabs(route));
  console.log(`The slowest counts of all status tabs took ${slowestOf(isTabs)} ms.`);
  // No page: a sample can miss rare jobs, so before they are canceled all live ones are read.
  const exact = await timeRead(node.app, cpuMs, 'preview', { kind: 'cancel', filter: { tag: 'nobody' } });
  console.log(`The exact preview of a cancel took ${exact['cold ms']} ms.`);
  const percent = await withDashboard(node.app, (ask) => watchOverview(ask, cpuMs, flags));
  const previews = await timeLargePreviews(node.app, cpuMs);
  console.log(`A page with previews of ${PAGE_SIZE} large payloads took ${previews['cold ms']} ms.`);
  console.log(`The slowest cold read took ${slowest} ms (target: ${MOST_MS}).`);
  console.log(
    `Watching cost the database ${percent.toFixed(2)} % of a core (target: under ${MOST_PERCENT}).`,
  );
  if (slowest > MOST_MS || percent >= MOST_PERCENT) process.exitCode = 1;
} finally {
  await client?.end();
  await node?.close();
  await server.stop();
}
