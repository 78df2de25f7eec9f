/**
 * `npm run bench:upgrade -- [flags]`: upgrades a large PostgreSQL database while processes of the old release enqueue and run 50 jobs
 * a second, and reports the longest time that an enqueue took. The releases come from git.
 *
 *   --from 0.4.0,0.2.0   The releases to upgrade from.
 *   --cases plain,dump   `plain` has only the load. In `dump`, a transaction holds the locks of `pg_dump` at first. In `killed`, the
 *                        migrating process is killed after a second. In `prepared`, the script of docs/upgrading.md runs first.
 *                        The last two only apply to 0.2.0. All four run by default.
 *   --dump-seconds 30    How long the dump lasts.
 *   --scale 1            Multiplies the sizes of aged-database.mjs. At 1, the server needs about 12 GB of disk.
 *   --to COMMIT          Upgrades to that commit. The default is the build in dist/, and 0.4.0 for the releases before that,
 *                        whose nodes cannot run beside that build.
 *   --keep               Keeps the filled databases on the server of BENCH_DATABASE_URL, for the next run.
 */
import { fork } from 'node:child_process';
import { on, once } from 'node:events';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import pg from 'pg';
import { compileRelease, RELEASES } from '../test/support/last-release.mjs';
import { AGED_SIZES, fillAgedDatabase } from './aged-database.mjs';
import { freshDatabase, startServer } from './server.mjs';

const CASES = ['plain', 'dump', 'killed', 'prepared'];
const QUIET_MS = 5_000;
const VERSIONS = RELEASES.map(({ version }) => version);

const { values: flags } = parseArgs({
  options: {
    from: { type: 'string', default: VERSIONS.toReversed().join() },
    cases: { type: 'string', default: CASES.join() },
    'dump-seconds': { type: 'string', default: '30' },
    scale: { type: 'string', default: '1' },
    to: { type: 'string' },
    keep: { type: 'boolean' },
  },
});
const [versions, cases] = [listOf('from', VERSIONS), listOf('cases', CASES)];
const [dumpSeconds, scale] = [numberOf('dump-seconds'), numberOf('scale')];
const libraries = Object.fromEntries(
  RELEASES.map(({ version, commit }) => [version, compileRelease(commit, `bench-${version}`).library]),
);
const target = flags.to
  ? compileRelease(flags.to, 'bench-target').library
  : import.meta.resolve('../dist/index.js');

const server = await startServer();
const admin = await connect(server.url);
const children = new Set();
const templateOf = (version) => `bench_aged_${version}_${scale}`.replaceAll('.', '_');
const urlOf = (name) => Object.assign(new URL(server.url), { pathname: `/${name}` }).href;
try {
  const rows = [];
  for (const version of versions) {
    await fillTemplate(version);
    for (const name of cases) {
      if (version !== '0.2.0' && ['killed', 'prepared'].includes(name)) continue;
      console.log(`From ${version}, ${name}:`);
      rows.push({ from: version, case: name, ...(await measure(version, name)) });
    }
  }
  console.table(rows);
} finally {
  await stopChildren();
  for (const name of ['bench_upgrade', ...(flags.keep ? [] : VERSIONS.map(templateOf))])
    await admin.query(`drop database if exists ${name} with (force)`);
  await admin.end();
  await server.stop();
}

async function measure(version, name) {
  const url = await copy(templateOf(version), 'bench_upgrade');
  const [worker, producer] = [
    start('worker', url, libraries[version]),
    start('producer', url, libraries[version]),
  ];
  await Promise.all([worker.sent('isReady'), producer.sent('isReady')]);
  const client = await connect(url);
  if (name === 'prepared') await runManualScript(client);
  // The first calls open connections and fill caches.
  await sleep(QUIET_MS);
  await producer.figures();
  await sleep(QUIET_MS);
  const [before] = await Promise.all([producer.figures(), worker.figures()]);

  if (name === 'dump') await beginDump(client);
  const upgrader = start('upgrader', url, flags.to || version >= '0.4.0' ? target : libraries['0.4.0']);
  await upgrader.sent('isBooting');
  const began = performance.now();
  if (name === 'killed') await killDuringMigration(upgrader, client);
  else
    await Promise.all([
      upgrader.sent('isReady'),
      name === 'dump' && sleep(dumpSeconds * 1_000).then(() => client.query('commit')),
    ]);
  const seconds = (performance.now() - began) / 1_000;
  await sleep(QUIET_MS);
  const [{ calls }, { jobs }] = await Promise.all([producer.figures(), worker.figures()]);
  await Promise.all([client.end(), stopChildren()]);
  const longestMs = (list) => Math.round(list.reduce((longest, { ms }) => Math.max(longest, ms), 0));
  return {
    'took s': Number(seconds.toFixed(1)),
    'longest enqueue ms': longestMs(calls),
    'longest before ms': longestMs(before.calls),
    enqueues: calls.length,
    'over 100 ms': calls.filter(({ ms }) => ms > 100).length,
    failed: calls.filter(({ hasFailed }) => hasFailed).length,
    'jobs run': jobs,
  };
}

/** The oldest release's database is filled, and each later release migrates a copy, as in an app that has grown old. */
async function fillTemplate(version) {
  const name = templateOf(version);
  if ((await admin.query('select from pg_database where datname = $1', [name])).rowCount > 0) return;
  const earlier = VERSIONS[VERSIONS.indexOf(version) - 1];
  if (earlier) await fillTemplate(earlier);
  console.log(`Preparing the database of ${version}.`);
  const url = earlier
    ? await copy(templateOf(earlier), 'bench_upgrade')
    : (await freshDatabase(server.url, 'bench_upgrade')).url;
  await start('upgrader', url, libraries[version]).sent('isReady');
  await stopChildren();
  const sizes = Object.entries(AGED_SIZES).map(([key, size]) => [
    key,
    key === 'days' ? size : Math.ceil(size * scale),
  ]);
  if (!earlier) await fillAgedDatabase(url, Object.fromEntries(sizes));
  await admin.query(`alter database bench_upgrade rename to ${name}`);
}

async function copy(template, name) {
  await admin.query(`drop database if exists ${name} with (force)`);
  await admin.query(`create database ${name} template ${template} strategy file_copy`);
  return urlOf(name);
}

async function beginDump(client) {
  const { rows } = await client.query(`select string_agg(oid::regclass::text, ', ') as tables from pg_class
    where relnamespace = 'ratchet'::regnamespace and relkind in ('r', 'p')`);
  await client.query(
    `begin isolation level repeatable read, read only; lock ${rows[0].tables} in access share mode; select`,
  );
}

/** Resolves when the server has ended the transaction of the killed process. */
async function killDuringMigration(upgrader, client) {
  const isMigrating = async () =>
    (
      await client.query(`select from pg_locks where locktype = 'advisory' and objsubid = 1
        and (classid::bigint << 32 | objid::bigint) = hashtextextended('ratchet-migration:ratchet', 0)`)
    ).rowCount > 0;
  while (!(await isMigrating())) await sleep(10);
  await sleep(1_000);
  upgrader.child.kill('SIGKILL');
  while (await isMigrating()) await sleep(10);
}

/** Does what `psql` does with the script, whose last query returns the statements to run. */
async function runManualScript(client) {
  const manual = readFileSync(new URL('../docs/upgrading.md', import.meta.url), 'utf8');
  const results = await client.query(/```sql\n(set search_path[^]*?)\\gexec/.exec(manual)[1]);
  for (const { format } of results.at(-1).rows) await client.query(format);
}

function start(role, url, library) {
  const child = fork(new URL('./upgrade-node.mjs', import.meta.url), [role, url, library]);
  const began = performance.now();
  children.add(child);
  child.on('exit', () => children.delete(child));
  child.on('message', ({ line }) => {
    // No node serves the lanes of the stored backlog, on purpose.
    if (line && !line.includes('No running node serves'))
      console.log(`  ${role} after ${((performance.now() - began) / 1_000).toFixed(1)} s: ${line}`);
  });
  const sent = async (key) => {
    for await (const [message] of on(child, 'message', { close: ['exit'] }))
      if (message[key]) return message[key];
    throw new Error(`The ${role} has exited.`);
  };
  return { child, sent, figures: () => child.send('figures') && sent('figures') };
}

function stopChildren() {
  return Promise.all([...children].map((child) => child.kill('SIGKILL') && once(child, 'exit')));
}

async function connect(connectionString) {
  const client = new pg.Client({ connectionString });
  client.on('error', () => {});
  await client.connect();
  return client;
}

function listOf(flag, allowed) {
  const list = flags[flag].split(',');
  if (list.every((item) => allowed.includes(item))) return list;
  throw new Error(`--${flag} must list some of ${allowed.join(', ')}, but it is "${flags[flag]}".`);
}

function numberOf(flag) {
  if (Number(flags[flag]) > 0) return Number(flags[flag]);
  throw new Error(`--${flag} must be a number above 0, but it is "${flags[flag]}".`);
}
