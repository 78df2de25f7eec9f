// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { type TestingModule } from '@nestjs/testing';
import { TypeOrmModule } from '@nestjs/typeorm';
import { defineJob, JobScheduler, type RatchetConnectionOptions, RatchetModule } from 'nestjs-ratchet';
import pg from 'pg';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';
import { Apps } from '../../support/module/app.js';

const Mail = defineJob('mail');
const apps = new Apps();
let database: TestDatabase;

beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(() => apps.closeAll());
afterAll(() => database.drop());

async function boot(connection: string | RatchetConnectionOptions | undefined): Promise<TestingModule> {
  return await apps.boot({ imports: [RatchetModule.forRoot({ connection, worker: false })] });
}

describe('the option connection', () => {
  it.each<[string, (url: URL) => string | RatchetConnectionOptions]>([
    [
      'the host as a parameter',
      (url) =>
        `postgres://${url.username}:${url.password}@${url.pathname}?host=${url.hostname}&port=${url.port}`,
    ],
    [
      'the user as a parameter, and an @ in another parameter',
      (url) =>
        `postgres://${url.host}${url.pathname}?user=${url.username}&password=${url.password}&application_name=me@shop`,
    ],
    ['a line end', (url) => `${url.href}?sslmode=disable\r`],
    ['spaces around it', (url) => ({ url: ` ${url.href} \n` })],
    ['a scheme in capitals', (url) => url.href.replace(/^\w+/, 'PostgreSQL')],
    [
      'line ends after its parts',
      ({ hostname, port, username, password }) => ({
        host: `${hostname}\r`,
        port: Number(port),
        username: `${username}\r`,
        password,
        database: `${database.name}\r`,
      }),
    ],
  ])('connects when the address has %s', async (_, spell) => {
    const app = await boot(spell(new URL(database.url)));
    const { id } = await app.get(JobScheduler).enqueue(Mail);
    expect(await database.query('select from ratchet.job where id = $1', [id])).toHaveLength(1);
  });

  it('uses a socket folder as the host when the password has special characters', async () => {
    const config = await clientConfigOf('postgres://me:100% sure@/shop?host=/cloudsql/a:b:c')();
    expect(new pg.Client(config).host).toBe('/cloudsql/a:b:c');
  });

  it.each([undefined, '', ' \r', 'undefined', { url: '' }])(
    'suggests checking DATABASE_URL when the value is %j',
    async (connection) => {
      await expect(boot(connection)).rejects.toThrow('DATABASE_URL is set');
    },
  );

  it.each([
    ['"postgres://db/shop"', 'Remove the quotes'],
    ['prisma+postgres://db/?api_key=1', 'pass the direct URL'],
    ['postgres://me:a#b@db/shop', '# as %23'],
  ])('explains how to fix the URL %s', async (connection, fix) => {
    await expect(boot(connection)).rejects.toThrow(fix);
  });

  it.each(['/zebra==', '12/zebra', '12#zebra', '?zebra'])(
    'rejects the unescaped password %s, which begins like a port, and does not print it',
    async (password) => {
      const failure = boot(`postgres://localhost:${password}@localhost/shop`);
      await expect(failure).rejects.toThrow('/ as %2F');
      await expect(failure).rejects.not.toThrow('zebra');
    },
  );
});

describe('a database that has stopped replying', () => {
  it.each(['connection', 'dataSource'])(
    'fails an enqueue that was never sent as unavailable, with the option %s',
    async (way) => {
      const proxy = await createTcpProxy(database.url);
      const settings = { url: proxy.url, extra: { connectionTimeoutMillis: 1_600 } };
      const quiet = { worker: false, migrations: 'off' } as const;
      const imports =
        way === 'connection'
          ? [RatchetModule.forRoot({ ...quiet, connection: settings })]
          : [
              TypeOrmModule.forRoot({ type: 'postgres', ...settings }),
              RatchetModule.forRoot({ ...quiet, dataSource: 'default' }),
            ];
      const scheduler = (await apps.boot({ imports })).get(JobScheduler);
      try {
        // So that no connection is open when the enqueue comes.
        proxy.refuse(true);
        proxy.cut();
        await expect(scheduler.count({})).rejects.toThrow();
        proxy.refuse(false);
        proxy.freeze();
        await expect(scheduler.enqueue(Mail)).rejects.toMatchObject({
          code: 'STORE_FAULT',
          kind: 'unavailable',
        });
      } finally {
        await proxy.close();
      }
    },
  );
});
