/**
 * `npm run bench:instances -- [--instances N] [--seconds N]`: measures what an idle named instance costs. One app boots
 * with only the default instance, and a second app boots with N named instances beside it. Each instance has a database of
 * its own. The cost of one instance is the difference between the two apps, divided by N.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { defineJob, RatchetModule } from '../dist/index.js';
import { Noop, startApp } from './app.mjs';
import { withClient } from './measures.mjs';
import { freshDatabase, startServer } from './server.mjs';

/** The boot's own work is over after this time, and PostgreSQL has counted its transactions. */
const SETTLE_MS = 20_000;
const PREFIX = 'ratchet_bench_instance_';

const { values } = parseArgs({
  options: {
    instances: { type: 'string', default: '8' },
    seconds: { type: 'string', default: '60' },
    app: { type: 'string', multiple: true },
  },
});
const [instances, seconds] = [values.instances, values.seconds].map(Number);
if (![instances, seconds].every((size) => Number.isInteger(size) && size > 0))
  throw new Error('--instances and --seconds must be whole numbers above 0.');

/** Runs in a process of its own, so that the two apps share no memory. The first URL is the default instance's. */
async function runApp([url, ...others]) {
  const beside = others.map((connection, n) =>
    RatchetModule.forRoot({ name: `shard-${n}`, group: 'shards', connection }),
  );
  const jobs = others.length > 0 ? [Noop, defineJob('bench.sharded', { instance: 'shards' })] : [Noop];
  const { close } = await startApp(url, { beside, jobs });
  await sleep(SETTLE_MS);
  const [before, cpuBefore] = [await serverCounts(url), process.cpuUsage()];
  await sleep(seconds * 1_000);
  const [{ user, system }, after] = [process.cpuUsage(cpuBefore), await serverCounts(url)];
  globalThis.gc();
  const perMinute = 60 / seconds;
  const figures = {
    'memory (RSS), MB': process.memoryUsage.rss() / 1e6,
    'CPU time of Node.js, ms a minute': ((user + system) / 1_000) * perMinute,
    'open connections': after.connections,
    'transactions a minute': (after.transactions - before.transactions) * perMinute,
  };
  await close();
  process.send(figures, () => process.disconnect());
}

/** Connects to the database `postgres`, so that the query does not count itself. */
function serverCounts(url) {
  return withClient(new URL('/postgres', url).href, async (client) => {
    const { rows } = await client.query(
      `select sum(numbackends)::int as connections, sum(xact_commit + xact_rollback)::int as transactions
       from pg_stat_database where starts_with(datname, $1)`,
      [PREFIX],
    );
    return rows[0];
  });
}

async function measure(serverUrl, named) {
  const urls = [];
  for (let n = 0; n <= named; n++) urls.push((await freshDatabase(serverUrl, `${PREFIX}${n}`)).url);
  const args = ['--seconds', String(seconds), ...urls.flatMap((url) => ['--app', url])];
  const child = fork(new URL(import.meta.url), args, { execArgv: ['--expose-gc'] });
  let figures;
  child.on('message', (message) => (figures = message));
  const [code] = await once(child, 'close');
  if (!figures) throw new Error(`The app with ${named} named instances exited with code ${code}.`);
  return figures;
}

async function compare() {
  const server = await startServer();
  try {
    const [one, many] = [await measure(server.url, 0), await measure(server.url, instances)];
    const rows = Object.keys(one).map((name) => [
      name,
      {
        'one instance': Math.round(one[name]),
        [`${instances + 1} instances`]: Math.round(many[name]),
        'each further one': Number(((many[name] - one[name]) / instances).toFixed(1)),
      },
    ]);
    console.table(Object.fromEntries(rows));
  } finally {
    await server.stop();
  }
}

await (values.app ? runApp(values.app) : compare());
