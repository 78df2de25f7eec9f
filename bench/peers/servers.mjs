/** The two servers. Each has a `version`, gives a `freshUrl(number)` to each entry, and tells its `cpuMicros()`. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { freePort, freshDatabase, startServer } from '../server.mjs';

const MICROS_PER_TICK = 10_000;

/** The ticks include those of children that have ended. Nothing if the process has gone, or there is no /proc. */
function statOf(pid) {
  try {
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ').map(Number);
    return { pid: Number(pid), parent: fields[1], ticks: fields[11] + fields[12] + fields[13] + fields[14] };
  } catch {
    return undefined;
  }
}

/** The CPU time of a process and its children; NaN where it cannot be known. */
function cpuMicros(pid) {
  if (!statOf(pid)) return NaN;
  return readdirSync('/proc')
    .filter(Number)
    .map(statOf)
    .filter((stat) => stat?.pid === pid || stat?.parent === pid)
    .reduce((sum, stat) => sum + stat.ticks * MICROS_PER_TICK, 0);
}

export async function startPostgres() {
  const { url, stop } = await startServer();
  const client = new pg.Client({ connectionString: url });
  await client.connect();
  const { rows } = await client.query(
    `select pg_backend_pid() as pid, current_setting('server_version') || ', fsync ' || current_setting('fsync') as version`,
  );
  // The process ids of a server that somebody else started may be those of another machine.
  const postmaster = process.env.BENCH_DATABASE_URL ? undefined : statOf(rows[0].pid)?.parent;
  await client.end();
  return {
    version: rows[0].version,
    freshUrl: async (number) => (await freshDatabase(url, `bench_peers_${number}`)).url,
    cpuMicros: () => cpuMicros(postmaster),
    stop,
  };
}

/** As durable as PostgreSQL: a write is on the disk before it is answered. Nothing if there is no redis-server. */
export async function startRedis() {
  const probe = spawnSync('redis-server', ['--version'], { encoding: 'utf8' });
  if (probe.error) return undefined;
  const dir = mkdtempSync(join(tmpdir(), 'ratchet-bench-redis-'));
  const port = await freePort();
  // No snapshots and no rewrites of the log: they would run into somebody's round.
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
    cpuMicros: () => cpuMicros(server.pid),
    stop,
  };
}
