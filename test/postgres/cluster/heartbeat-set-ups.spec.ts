// @heartbeat-thread: Some of these tests depend on heartbeats.
import { execFile } from 'node:child_process';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { RatchetModule, type RatchetModuleOptions } from 'nestjs-ratchet';
import pg from 'pg';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { compileLibrary } from '../../chaos/worker-process.js';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createTlsProxy, type TlsProxy } from '../../support/tls-proxy.js';

const apps = new Apps();
let database: TestDatabase;
let tls: TlsProxy;
let warnings: string[];

beforeAll(async () => {
  database = await createTestDatabase();
  tls = await createTlsProxy(database.url);
});
beforeEach(() => {
  warnings = [];
  jest.spyOn(Logger.prototype, 'warn').mockImplementation((line) => void warnings.push(String(line)));
  jest.spyOn(Logger.prototype, 'error').mockImplementation(() => {});
});
afterEach(async () => {
  await apps.closeAll();
  jest.restoreAllMocks();
});
afterAll(async () => {
  tls.close();
  await database.drop();
});

async function boot(connection: NonNullable<RatchetModuleOptions['connection']>): Promise<EngineEvents> {
  const heartbeat = { interval: '1s', grace: '3s' } as const;
  const app = await apps.boot({ imports: [RatchetModule.forRoot({ connection, heartbeat })] });
  return app.get(EngineEvents, { strict: false });
}

async function untilTheThreadBeats(events: EngineEvents): Promise<void> {
  const sessions = `select from pg_stat_activity
    where datname = current_database() and application_name like '%/heartbeat' and query like '%heartbeat_at%'`;
  while ((await database.query(sessions)).length === 0) await events.next('beat');
}

function addressOf(url: string): { host: string; port: number; username: string; database: string } {
  const { hostname, port, username } = new URL(url);
  return { host: hostname, port: Number(port), username, database: database.name };
}

const ofMainThread = (): string[] => warnings.filter((line) => line.includes('sent from the main thread'));

describe('the heartbeat thread connects like the other connections', () => {
  it('with a client certificate', async () => {
    await untilTheThreadBeats(
      await boot({ url: tls.url, ssl: { ...tls.ssl, key: Buffer.from(tls.ssl.key) } }),
    );
  });

  it('with pg.defaults', async () => {
    const { host, port, username } = addressOf(tls.url);
    jest.replaceProperty(pg.defaults, 'ssl', { ...tls.ssl });
    jest.replaceProperty(pg.defaults, 'database', database.name);
    jest.replaceProperty(pg.defaults, 'password', new URL(tls.url).password);
    await untilTheThreadBeats(await boot({ host, port, username }));
  });

  it('with a password function that reads the user name from its argument', async () => {
    const url = new URL(database.url);
    const password = (asked?: { user: string }): string =>
      asked!.user === url.username ? url.password : 'wrong';
    await untilTheThreadBeats(await boot({ ...addressOf(database.url), password }));
  });
});

describe('heartbeats fall back to the main thread with one warning', () => {
  it('when pg.defaults contains a function', async () => {
    jest.replaceProperty(pg.defaults, 'ssl', { ...tls.ssl, checkServerIdentity: () => undefined });
    await (await boot(tls.url)).next('beat');
    expect(ofMainThread()).toEqual([expect.stringContaining('settings contain functions')]);
  });

  it('while the server accepts no new connections', async () => {
    const events = await boot(database.url);
    await untilTheThreadBeats(events);
    const other = await createTestDatabase();
    try {
      await other.query(`alter database ${database.name} allow_connections false`);
      await database.terminateBackends('%/heartbeat');
      while (ofMainThread().length === 0) await events.next('beat');
      expect(await events.next('beat')).toMatchObject({ alive: true });
    } finally {
      await other.query(`alter database ${database.name} allow_connections true`);
      await other.drop();
    }
    await untilTheThreadBeats(events);
    expect(ofMainThread()).toEqual([expect.stringContaining('not currently accepting connections')]);
  });
});

describe('preloaded modules', () => {
  it('do not run again in the heartbeat thread, except for those of Yarn PnP', async () => {
    const folder = await mkdtemp(join(tmpdir(), 'ratchet preloads '));
    const log = join(folder, 'log');
    const preload = async (name: string): Promise<string> => {
      const note = `if (process.getBuiltinModule('worker_threads').workerData?.statement)
        process.getBuiltinModule('fs').appendFileSync(${JSON.stringify(log)}, '${name} ')`;
      await writeFile(join(folder, name), note);
      return name.endsWith('.mjs') ? pathToFileURL(join(folder, name)).href : join(folder, name);
    };
    try {
      const options = [
        `-r ${JSON.stringify(await preload('metrics.cjs'))}`,
        `--import=${await preload('tracing.mjs')}`,
        `--require ${JSON.stringify(await preload('.pnp.cjs'))}`,
        '--use-openssl-ca --max-old-space-size=512 --dns-result-order ipv4first',
      ];
      const flags = ['--require', await preload('flag.cjs'), `--require=${await preload('.pnp.js')}`];
      const program = fileURLToPath(new URL('one-beat.mjs', import.meta.url));
      await promisify(execFile)(
        process.execPath,
        [...flags, program, compileLibrary('preloads'), database.url],
        {
          env: { ...process.env, NODE_OPTIONS: options.join(' ') },
        },
      );
      expect(await readFile(log, 'utf8')).toBe('.pnp.cjs .pnp.js ');
    } finally {
      await rm(folder, { recursive: true });
    }
  });
});
