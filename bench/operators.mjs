/**
 * `npm run bench:operators -- [--finished N] [--keys N] [--live N] [--dead N] [--days N] [--churn N] [URL] [PATTERN]`: runs every
 * command and every route of the dashboard once on the database of aged-database.mjs. It then does so again behind a dump, after
 * `churn` jobs have left dead rows. The script fails if a call fails, or if a query outlives its call.
 *
 * URL names a database that is already filled, and that the script may change. PATTERN is a regular expression that selects
 * calls, such as `^Behind.*discard`.
 */
import { execFile } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import pg from 'pg';
import { serveDashboard } from '../dist/dashboard/index.js';
import { defineJob, RatchetStatistics, RecurringScheduler } from '../dist/index.js';
import { AGED_SIZES, fillAgedDatabase, KEEP_EVERYTHING, readNumberFlags } from './aged-database.mjs';
import { Noop, startApp } from './app.mjs';
import { freshDatabase, startServer } from './server.mjs';

const BIN = fileURLToPath(new URL('../dist/cli/bin.js', import.meta.url));
/** These commands read no table that grows. The routes of `dashboard` are called directly. */
const LEFT_OUT = ['sql', 'rotate-key', 'dashboard'];
/** The exit codes of success, of an answer such as "no such batch", of a preview, and of critical findings. */
const ANSWERED = [0, 4, 5, 6];
const BULK_COMMANDS = ['cancel', 'abandon', 'pause', 'resume', 'run-now', 'redrive', 'discard'];
const Sync = defineJob('crm.sync', { concurrency: { limit: 1, key: ({ account }) => account } });

/** The filters that match nothing, only the oldest jobs, or a large share of all jobs. */
const filtersOf = ({ errorGroup }) => [
  { tag: 'nobody' },
  { tag: 'import' },
  { name: 'nobody' },
  { lane: 'mail' },
  { tenant: 'tenant-0', tag: 'nobody' },
  { businessKey: 'nobody' },
  { parentId: '00000000-0000-7000-8000-000000000000' },
  { createdUntil: '20d' },
  { under: 'crm.sync', limitKey: 'account-7' },
  { errorGroup, only: ['jobs', 'redrive', 'discard'] },
  { endedFrom: '12d', endedUntil: '10d', only: ['jobs', 'redrive', 'discard'] },
  ...['pending', 'waiting', 'running', 'paused', 'succeeded', 'canceled', 'failed'].map((status) => ({
    status,
    only: ['jobs'],
  })),
];

const filtersFor = (verb, facts) =>
  filtersOf(facts).flatMap(({ only, ...filter }) => (only?.includes(verb) === false ? [] : filter));

const asFlags = (filter) =>
  Object.entries(filter)
    .map(([key, value]) => `--${key.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)} ${value}`)
    .join(' ');

/** Each round changes other jobs, so that the second round has as much to do as the first. */
function commandsOf(facts, round) {
  const { ids, node } = facts;
  return [
    ...['status', 'diagnose', 'migrate', 'jobs', 'jobs --errors', 'schedules', 'schedules bench'],
    ...['limits', 'limits crm.sync', 'limits crm.sync --key account-7'],
    ...Object.values(ids).flatMap((id) => [`explain ${id}`, `steps ${id}`]),
    `batch ${ids.unknown}`,
    ...['jobs', 'cancel', 'redrive', 'discard'].flatMap((verb) =>
      filtersFor(verb, facts).map((filter) => `${verb} ${asFlags(filter)}`),
    ),
    ...BULK_COMMANDS.flatMap((verb, index) => {
      const tag = `campaign-${2 * (verb === 'resume' ? index - 1 : index) + round}`;
      return [`${verb} --tag ${tag} --lane mail`, `${verb} --tag ${tag} --lane mail --yes`];
    }),
    `move --tag campaign-${14 + round} --to-priority low`,
    `move --tag campaign-${14 + round} --to-priority low --yes`,
    'discard --tag nobody --name nobody --yes',
    `redrive --error-group ${facts.errorGroup} --tag campaign-${16 + round} --yes`,
    ...[`pause ${ids.pending}`, `resume ${ids.pending}`, `run-now ${ids.pending}`, `cancel ${ids.pending}`],
    ...[`redrive ${ids.failed}`, `discard ${ids.succeeded}`],
    ...[
      'pause lane mail',
      'drain lane mail',
      'resume lane mail',
      `drain node ${node}`,
      `resume node ${node}`,
    ],
    ...['pause schedule bench', 'resume schedule bench', 'trigger bench'],
    ...['enqueue bench.noop --payload {} --idempotency-key bench', 'signal bench --key 1'],
    ...['pause-limit crm.sync', 'hold-limit crm.sync 1s', 'resume-limit crm.sync'],
    ...['set-limit crm.sync --rate 100/s', 'clear-limit crm.sync', 'unblock-limit crm.sync --key account-7'],
    `remove-tenant tenant-${1 + round} --yes`,
    // With --tenant-field, this command would page through all jobs several times.
    'stop-archiving --yes',
  ];
}

/** Returns each route with its body, if it has one. */
function routesOf(facts, round) {
  const reads = [
    ...['session', 'series?window=24h', 'findings', 'lanes', 'nodes', 'dead-letter', 'names', 'actions'],
    ...['limits', 'limit?name=crm.sync', 'schedules', 'schedule-dates?id=bench', 'occurrences?id=bench'],
    ...Object.values(facts.ids).map((id) => `job?id=${id}`),
    `batch?id=${facts.ids.unknown}`,
    ...filtersFor('jobs', facts).flatMap((filter) =>
      ['jobs', 'count', 'status-counts'].map((route) => `${route}?${new URLSearchParams(filter)}`),
    ),
  ];
  return [
    ...reads.map((route) => [route]),
    ...['cancel', 'pause', 'redrive', 'discard'].flatMap((kind) =>
      filtersFor(kind, facts).map((filter) => ['preview', { kind, filter }]),
    ),
    ['preview', { kind: 'pause_lane', lane: 'mail' }],
    ...['cancel', 'redrive', 'discard'].map((kind) => [
      'actions',
      { kind, filter: { tag: `campaign-${18 + round}`, lane: 'reports' }, asOf: new Date().toISOString() },
    ]),
  ];
}

async function readFacts(client, app) {
  const idIn = async (rows) => (await client.query(`select id from ratchet.${rows} limit 1`)).rows[0].id;
  return {
    errorGroup: (await app.get(RatchetStatistics).deadLetter()).groups[0].errorGroup,
    node: await idIn('node'),
    ids: {
      pending: await idIn('job where status = 0 and tags is null'),
      waiting: await idIn('job where status = 3'),
      succeeded: await idIn('job_history'),
      failed: await idIn('dead_letter'),
      unknown: '00000000-0000-7000-8000-000000000000',
    },
  };
}

const runCommand = (url, line) =>
  promisify(execFile)(process.execPath, [BIN, ...line.split(' '), '--url', url]);

/** Returns the reason if the command fails. */
async function callCommand(url, line) {
  const { code = 0, stderr } = await runCommand(url, line).catch((error) => error);
  return ANSWERED.includes(code) ? undefined : `exit ${code}: ${stderr}`;
}

/** Returns the reason if the request fails. Each request gets a new app, so that no cache answers it. */
async function callRoute(url, route, body) {
  const { app, close } = await startApp(url, { worker: false, migrations: 'off', jobs: [] });
  const dashboard = await serveDashboard(app);
  try {
    const post = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    };
    const response = await globalThis.fetch(`${dashboard.url}api/${route}`, body && post);
    const text = await response.text();
    return response.ok || response.status === 404 ? undefined : `status ${response.status}: ${text}`;
  } finally {
    await dashboard.close();
    await close();
  }
}

/** Runs and prints one call. A session adds its buffers to the database's statistics when it ends. */
async function measure(client, label, call) {
  const one = async (text) => Number((await client.query(text)).rows[0].value);
  const buffers = () =>
    one('select blks_hit + blks_read as value from pg_stat_database where datname = current_database()');
  const running = () =>
    one(`select count(*) as value from pg_stat_activity where datname = current_database() and state <> 'idle'
            and backend_type = 'client backend' and application_name !~ '^(ratchet/|bench)'`);
  const [buffersBefore, began] = [await buffers(), performance.now()];
  let fault = await call();
  const ended = performance.now();
  do await sleep(50);
  while ((await running()) > 0);
  const lateMs = Math.round(performance.now() - ended);
  if (lateMs > 2_000) fault = `${fault ?? ''} A query ran on for ${lateMs} ms.`;
  const [ms, read] = [Math.round(ended - began), (await buffers()) - buffersBefore];
  console.log(`${String(ms).padStart(7)} ms ${String(read).padStart(9)} buffers  ${label}`);
  if (fault) console.log(`FAILED: ${fault.trim()}`);
  return fault === undefined;
}

/** Holds a snapshot and the locks of `pg_dump`. Jobs then come, run and go, and their rows cannot be vacuumed. */
async function beginDump(dump, client, churn) {
  await dump.query(`begin isolation level repeatable read read only; select from ratchet.lane;
    lock table ratchet.job, ratchet.job_history, ratchet.execution, ratchet.dead_letter, ratchet.idempotency_key in access share mode`);
  await client.query(`
    insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at, payload)
    select ratchet.uuid_at(clock_timestamp()), 'churn', 1, (array['default', 'mail', 'media'])[n % 3 + 1], 2, now() - interval '2 days', now(), '{}'
      from generate_series(1, ${churn}) n;
    update ratchet.job set status = 1, bucket = id where name = 'churn';
    delete from ratchet.job where name = 'churn'`);
}

const { flags, positionals } = readNumberFlags({ ...AGED_SIZES, churn: 300_000 });
const filledUrl = positionals.find((text) => text.includes('://'));
const pattern = new RegExp(positionals.find((text) => text !== filledUrl) ?? '');
const server = filledUrl ? undefined : await startServer();
const url = filledUrl ?? (await freshDatabase(server.url, 'bench_operators')).url;
const [client, dump] = [0, 1].map(() => new pg.Client({ connectionString: url, application_name: 'bench' }));
let node;
try {
  await runCommand(url, 'migrate');
  if (!filledUrl) await fillAgedDatabase(url, flags);
  // The node declares the limit, and serves no lane that has jobs.
  node = await startApp(url, {
    jobs: [Noop, Sync],
    serveLanes: ['idle'],
    silenceWarnings: ['LANE_JOBS_WAITING'],
    retention: KEEP_EVERYTHING,
  });
  await node.app
    .get(RecurringScheduler)
    .create({ id: 'bench', expression: '@daily', job: Noop, payload: {} });
  await Promise.all([client.connect(), dump.connect()]);
  const known = (await runCommand(url, '--help')).stdout.split('\n\n')[1].match(/(?<=^ {2})\S+/gm);
  let failures = 0;
  for (const [round, title] of ['Without a dump', 'Behind a dump'].entries()) {
    const facts = await readFacts(client, node.app);
    const commands = commandsOf(facts, round);
    const missed = known.filter(
      (name) => ![...LEFT_OUT, ...commands].some((line) => line.split(' ')[0] === name),
    );
    if (missed.length > 0) throw new Error(`Add these commands to the script: ${missed.join(', ')}`);
    if (round === 1) await beginDump(dump, client, flags.churn);
    console.log(title);
    const calls = [
      ...routesOf(facts, round).map(([route, body]) => [
        `/api/${route} ${JSON.stringify(body) ?? ''}`,
        () => callRoute(url, route, body),
      ]),
      ...commands.map((line) => [line, () => callCommand(url, line)]),
    ];
    for (const [label, call] of calls)
      if (pattern.test(`${title}: ${label}`) && !(await measure(client, label, call))) failures += 1;
  }
  console.log(`${failures} calls failed.`);
  if (failures > 0) process.exitCode = 1;
} finally {
  await Promise.all([client.end(), dump.end()]);
  await node?.close();
  await server?.stop();
}
