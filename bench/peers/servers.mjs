/**
 * Starts PostgreSQL, Redis and MongoDB for the runner. Each server has a `version`, gives every entry a database of its own with
 * `freshUrl(number)`, and reports the CPU time that it has used with `cpuMicros()`. PostgreSQL and MongoDB also have
 * `counters()`, which returns the `statements` that they have run and the `logBytes` of their WAL or journal, and
 * `statementTotals(number)`, which returns the `calls` and `ms` so far for each kind of statement in one database.
 */
import { fork, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { MongoClient } from 'mongodb';
import pg from 'pg';
import { freePort, freshDatabase, startEmbeddedServer, startServer } from '../server.mjs';
import { runnerCommands } from './mongo-storage.mjs';
import { sum } from './numbers.mjs';
import { cpuMicros, localPostmaster, processMicros } from './server-cpu.mjs';
import { hideStatements } from './sql-storage.mjs';

/** The commands with which a driver watches its server, and with which the runner reads the counters. */
const MONITORING = ['hello', 'isMaster', 'serverStatus'];

/** The kinds of operations that MongoDB counts for each collection. */
const OPERATIONS = ['queries', 'getmore', 'insert', 'update', 'remove', 'commands'];

/** Starts one server of a group. A group needs several servers, so it cannot use BENCH_DATABASE_URL. */
export const startMember = (kind) => (kind === 'mongodb' ? startMongo() : startPostgres(startEmbeddedServer));

export async function startPostgres(start = startServer) {
  const { url, stop } = await start(['-c', 'shared_preload_libraries=pg_stat_statements']);
  const admin = new pg.Client({ connectionString: url });
  admin.on('error', () => {}); // The next query fails.
  await admin.connect();
  const { rows } = await admin.query(
    `select pg_backend_pid() as pid, inet_client_port() as port,
            current_setting('server_version') || ', fsync ' || current_setting('fsync') as version`,
  );
  const postmaster = localPostmaster(rows[0].pid, rows[0].port);
  const nameOf = (number) => `bench_peers_${number}`;
  if (url !== process.env.BENCH_DATABASE_URL) await admin.query('create extension pg_stat_statements');
  await hideStatements(admin);
  // The server of BENCH_DATABASE_URL may lack the extension. Its statements are then not counted.
  const statements = await admin.query('select from pg_stat_statements(false)').then(
    () => 'select coalesce(sum(calls), 0) from pg_stat_statements(false) where toplevel',
    () => `'NaN'`,
  );
  let relay;
  return {
    version: rows[0].version,
    freshUrl: async (number) => (await freshDatabase(url, nameOf(number))).url,
    /** Works like `freshUrl`, but copies the database `original`, which is faster than a migration. */
    copyUrl: async (number, original) => (await freshDatabase(url, nameOf(number), nameOf(original))).url,
    async drop(number) {
      await admin.query(`drop database ${nameOf(number)} with (force)`);
      // A full pg_stat_statements evicts entries, which would lower the count in the middle of a round.
      if (url !== process.env.BENCH_DATABASE_URL) await admin.query('select pg_stat_statements_reset()');
    },
    /** Returns a URL for the same database, on which every round trip takes about 2 ms longer. */
    async farUrl(nearUrl) {
      relay ??= await startRelay(admin);
      const far = new URL(nearUrl);
      far.host = `127.0.0.1:${relay.port}`;
      for (const parameter of ['host', 'port']) far.searchParams.delete(parameter);
      return far.href;
    },
    cpuMicros: () => cpuMicros(postmaster),
    async counters() {
      const counted = await admin.query(
        `select (${statements})::float8 as statements, (pg_current_wal_insert_lsn() - '0/0')::float8 as "logBytes"`,
      );
      return counted.rows[0];
    },
    async statementTotals(number) {
      const totals = await admin.query(
        `select query as text, sum(calls)::float8 as calls, sum(total_exec_time) as ms
           from pg_stat_statements join pg_database on oid = dbid where toplevel and datname = $1 group by query`,
        [nameOf(number)],
      );
      return totals.rows;
    },
    async stop() {
      relay?.stop();
      await admin.end();
      await stop();
    },
  };
}

async function startRelay({ host, port }) {
  const target = host.startsWith('/') ? { path: `${host}/.s.PGSQL.${port}` } : { host, port };
  const child = fork(join(import.meta.dirname, 'relay.mjs'), [JSON.stringify(target)]);
  const relayPort = await new Promise((resolve, reject) => {
    child.once('message', resolve);
    child.once('exit', (code) => reject(new Error(`The delay relay ended with ${code}.`)));
  });
  return { port: relayPort, stop: () => child.kill() };
}

/**
 * Starts a Redis that is as durable as PostgreSQL: a write is on the disk before it is answered. Resolves to `undefined`
 * if redis-server is not installed.
 */
export async function startRedis() {
  const probe = spawnSync('redis-server', ['--version'], { encoding: 'utf8' });
  if (probe.error) return undefined;
  const dir = mkdtempSync(join(tmpdir(), 'ratchet-bench-redis-'));
  const port = await freePort();
  // Snapshots and rewrites of the log are off, because they would take CPU time from a later round.
  const settings = {
    bind: '127.0.0.1',
    port,
    dir,
    appendonly: 'yes',
    appendfsync: 'always',
    save: '',
    'auto-aof-rewrite-percentage': 0,
  };
  const server = spawn(
    'redis-server',
    Object.entries(settings).flatMap(([name, value]) => [`--${name}`, `${value}`]),
  );
  const exited = once(server, 'close');
  await new Promise((resolve, reject) => {
    let log = '';
    for (const output of [server.stdout, server.stderr]) {
      output.on('data', (text) => /ready to accept/i.test((log += text)) && resolve());
    }
    exited.then(() => reject(new Error(`redis-server did not start:\n${log}`)), reject);
  });
  function stop() {
    server.kill('SIGKILL');
    rmSync(dir, { recursive: true, force: true });
  }
  process.once('exit', stop);
  return {
    version: `${/v=(\S+)/.exec(probe.stdout)?.[1]}, appendfsync always`,
    freshUrl: (number) => `redis://127.0.0.1:${port}/${number}`,
    drop: (number) => spawnSync('redis-cli', ['-p', `${port}`, '-n', `${number}`, 'flushdb', 'sync']),
    cpuMicros: () => cpuMicros(server.pid),
    stop,
  };
}

/**
 * Starts MongoDB as a replica set of one member. Its default write concern is `majority`, so a write is on the disk before
 * it is answered. Resolves to `undefined` if mongod is not installed.
 */
export async function startMongo() {
  const probe = spawnSync('mongod', ['--version'], { encoding: 'utf8' });
  if (probe.error) return undefined;
  const dbpath = mkdtempSync(join(tmpdir(), 'ratchet-bench-mongodb-'));
  const port = await freePort();
  const host = `127.0.0.1:${port}`;
  const flags = [
    '--bind_ip',
    '127.0.0.1',
    '--port',
    `${port}`,
    '--nounixsocket',
    '--dbpath',
    dbpath,
    '--replSet',
    'bench',
  ];
  const server = spawn('mongod', flags, { stdio: 'ignore' });
  function kill() {
    server.kill('SIGKILL');
    rmSync(dbpath, { recursive: true, force: true, maxRetries: 5 });
  }
  process.once('exit', kill);
  const client = await MongoClient.connect(`mongodb://${host}/?directConnection=true`);
  const admin = client.db('admin');
  await admin.command({ replSetInitiate: { _id: 'bench', members: [{ _id: 0, host }] } });
  while (!(await admin.command({ hello: 1 })).isWritablePrimary) await sleep(50);
  const nameOf = (number) => `bench_peers_${number}`;
  return {
    version: /v(\S+)/.exec(probe.stdout.replace('db version', ''))?.[1],
    freshUrl: (number) => `mongodb://${host}/${nameOf(number)}?replicaSet=bench`,
    drop: (number) => client.db(nameOf(number)).dropDatabase(),
    // The threads of mongod end with their connections, and only the process keeps their time.
    cpuMicros: () => processMicros(server.pid),
    /** Works like `cpuMicros` without the steps of 10 ms, but costs the server a command. */
    async exactCpuMicros() {
      const { extra_info: usage } = await admin.command({
        serverStatus: 1,
        metrics: 0,
        wiredTiger: 0,
        tcmalloc: 0,
      });
      return usage.user_time_us + usage.system_time_us;
    },
    async statementTotals(number) {
      const { totals } = await admin.command({ top: 1 });
      const prefix = `${nameOf(number)}.`;
      return Object.keys(totals)
        .filter((name) => name.startsWith(prefix))
        .flatMap((name) =>
          OPERATIONS.map((operation) => {
            const { count, time } = totals[name][operation];
            return { text: `${operation} on ${name.slice(prefix.length)}`, calls: count, ms: time / 1000 };
          }),
        );
    },
    async counters() {
      const { metrics, wiredTiger } = await admin.command({ serverStatus: 1 });
      const commands = Object.entries(metrics.commands).filter(([name]) => !MONITORING.includes(name));
      return {
        statements: sum(commands.map(([, { total = 0 }]) => total)) - (runnerCommands.get(host) ?? 0),
        logBytes: wiredTiger.log['log bytes written'],
      };
    },
    async stop() {
      await client.close();
      kill();
    },
  };
}
