import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmod, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePort } from '../../lib/stores/postgres/embedded/embedded-postgres.js';

export interface PgBouncer {
  readonly url: string;
  close(): Promise<void>;
}

/** A PgBouncer of the test's own in front of one database, with `settings` as in its ini file. */
export async function startPgBouncer(
  target: string,
  settings: Partial<Record<string, string | number>>,
): Promise<PgBouncer> {
  const url = new URL(target);
  const folder = await mkdtemp(join(tmpdir(), 'ratchet-pgbouncer-'));
  await chmod(folder, 0o755);
  const port = await freePort();
  const all = {
    listen_addr: '127.0.0.1',
    listen_port: port,
    unix_socket_dir: '',
    auth_type: 'plain',
    auth_file: join(folder, 'users'),
    // It refuses to run as root.
    ...(process.getuid?.() === 0 ? { user: 'nobody' } : {}),
    ...settings,
  };
  const ini = [
    '[databases]',
    `${url.pathname.slice(1)} = host=${url.hostname} port=${url.port || 5432}`,
    '[pgbouncer]',
    ...Object.entries(all).map(([name, value]) => `${name} = ${String(value)}`),
  ];
  url.password ||= 'unasked';
  await writeFile(all.auth_file, `"${url.username}" "${decodeURIComponent(url.password)}"\n`);
  await writeFile(join(folder, 'ini'), ini.join('\n'));
  const child = spawn('pgbouncer', [join(folder, 'ini')], {
    env: { PATH: `${process.env['PATH']}:/usr/sbin` },
  });
  const exited = once(child, 'close');
  await new Promise<void>((resolve, reject) => {
    let log = '';
    child.stderr.on('data', (chunk) => {
      log += String(chunk);
      if (log.includes('process up')) resolve();
    });
    exited.then(() => reject(new Error(`pgbouncer ended: ${log}`)), reject);
  });
  url.host = `127.0.0.1:${port}`;
  return {
    url: url.href,
    async close() {
      child.kill('SIGKILL');
      await exited;
      await rm(folder, { recursive: true, force: true });
    },
  };
}
