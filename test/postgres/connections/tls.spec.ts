// @heartbeat-thread: Some of these tests depend on heartbeats.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type RatchetConnectionOptions } from 'nestjs-ratchet';
import { DataSource } from 'typeorm';
import { toConnectError } from '../../../lib/stores/postgres/connections/classify-fault.js';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { PoolSqlClient } from '../../../lib/stores/postgres/connections/pool-sql-client.js';
import { loginOf } from '../../../lib/stores/postgres/login.js';
import { serverUrl } from '../../support/database.js';
import { PostgresApps } from '../../support/postgres-apps.js';
import { createTlsProxy } from '../../support/tls-proxy.js';
import { until } from '../../support/until.js';
import { databaseOf } from '../../support/database-choice.js';

const folder = mkdtempSync(join(tmpdir(), 'ratchet-tls-'));
const servers: { close(): unknown }[] = [];
afterAll(() => {
  for (const server of servers) server.close();
  rmSync(folder, { recursive: true });
});

async function tlsServer(options: Parameters<typeof createTlsProxy>[1] = {}, target = serverUrl()) {
  const proxy = await createTlsProxy(target, { requestCert: false, ...options });
  servers.push(proxy);
  return { url: proxy.url.replace('127.0.0.1', 'localhost'), ca: proxy.ssl.cert, key: proxy.ssl.key };
}

function fileWith(content: string | Buffer): string {
  const path = join(mkdtempSync(join(folder, 'file-')), 'tls.pem');
  writeFileSync(path, content);
  return path;
}

/** Returns `connected` or the error's message, followed by the warnings. */
async function connect(url: string, ssl?: RatchetConnectionOptions['ssl']): Promise<string[]> {
  const warnings: string[] = [];
  const client = new PoolSqlClient(
    clientConfigOf({ url, ssl }, (warning) => warnings.push(warning)),
    1,
  );
  const outcome = await loginOf(client).then(
    () => 'connected',
    (error: unknown) => (error as Error).message,
  );
  await client.close();
  return [outcome, ...warnings];
}

const saying = (pattern: RegExp): unknown => expect.stringMatching(pattern);

describe('the option ssl of an app whose URL has an sslmode', () => {
  const apps = new PostgresApps();

  it('applies to the pool, the worker connections, LISTEN and the heartbeat thread', async () => {
    const { url, ca, key } = await tlsServer({ requestCert: true }, apps.database.url);
    const connection = { url: `${url}?sslmode=require`, ssl: { ca, cert: ca, key } };
    const { scheduler } = await apps.boot(
      { ping: () => 'pong' },
      { connection, heartbeat: { interval: 200 } },
    );
    expect(await (await scheduler.enqueueNamed('ping')).result()).toBe('pong');
    const others = `select from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()
      and (application_name like '%/heartbeat' or query ~ 'listen "ratchet:|pg_listening_channels')`;
    await until(async () => (await apps.database.query(others)).length === 2);
    expect(apps.lines(/TLS|main thread/)).toEqual([]);
  });

  it.each(['wait', 'continue'] as const)(
    'fails the boot if the URL turns TLS off, with onDatabaseDown %j',
    async (onDatabaseDown) => {
      const connection = { url: `${apps.database.url}?sslmode=disable`, ssl: true };
      await expect(apps.boot({}, { connection, startup: { onDatabaseDown } })).rejects.toThrow(
        /^INVALID_OPTION: .*connection asks for TLS.*sslmode=verify-full/,
      );
    },
  );

  it('fails the boot if the URL of a DataSource turns TLS off', async () => {
    const url = `${apps.database.url}?sslmode=disable`;
    const dataSource = await new DataSource({ type: 'postgres', url, ssl: true }).initialize();
    await expect(
      apps.boot({}, { connection: undefined, dataSource } as never).finally(() => dataSource.destroy()),
    ).rejects.toThrow(/^INVALID_OPTION: .*dataSource asks for TLS/);
  });

  it('logs one warning at boot if it turns verification off', async () => {
    const { url } = await tlsServer({}, apps.database.url);
    const connection = { url: `${url}?sslmode=verify-full`, ssl: { rejectUnauthorized: false } };
    await apps.boot({}, { connection });
    expect(apps.lines(/weakens the sslmode/)).toHaveLength(1);
  });
});

describe('the option ssl combined with TLS parameters in the URL', () => {
  it.each(['sslmode=verify-full', 'sslmode=prefer', 'ssl=true', 'uselibpqcompat=true&sslmode=verify-ca'])(
    'verifies the server against ssl.ca with %s',
    async (query) => {
      const [{ url, ca }, other] = [await tlsServer(), await tlsServer()];
      expect(await connect(`${url}?${query}`, { ca })).toEqual(['connected']);
      expect(await connect(`${url}?${query}`, { ca: other.ca })).toEqual([saying(/TLS .* trusted CA/)]);
    },
  );

  it('checks the host name unless the URL asks for the rules of libpq', async () => {
    const { url, ca } = await tlsServer({ name: 'other' });
    expect(await connect(`${url}?sslmode=require`, { ca })).toEqual([saying(/TLS .* another host/)]);
    expect(await connect(`${url}?sslmode=require&uselibpqcompat=true`, { ca })).toEqual(['connected']);
  });

  it('keeps the TLS files of the URL, and a key that pg has made non-enumerable', async () => {
    const { url, ca, key } = await tlsServer({ requestCert: true });
    const hidden = Object.defineProperty({ cert: ca }, 'key', { value: key });
    expect(await connect(`${url}?sslrootcert=${fileWith(ca)}`, hidden)).toEqual(['connected']);
    const files = `sslcert=${fileWith(ca)}&sslkey=${fileWith(key)}`;
    expect(await connect(`${url}?${files}`, { ca })).toEqual(['connected']);
  });

  it('reads a certificate with a byte order mark and Windows line ends', async () => {
    const { url, ca } = await tlsServer();
    const file = fileWith(`\ufeff${ca.replaceAll('\n', '\r\n')}`);
    expect(await connect(`${url}?sslmode=verify-full&sslrootcert=${file}`)).toEqual(['connected']);
  });

  it('lets the URL decide whether TLS is used, and warns if the two contradict each other', async () => {
    const { url } = await tlsServer();
    expect(await connect(`${url}?sslmode=no-verify`, false)).toEqual(['connected', saying(/so TLS is used/)]);
    expect(await connect(`${url}?sslmode=no-verify`, { rejectUnauthorized: true })).toEqual([
      saying(/trusted CA/),
    ]);
  });

  it.each(['sslmode=no-verify', 'ssl=no-verify', 'sslmode=require&uselibpqcompat=true'])(
    'warns that ssl: true verifies nothing with %s',
    async (query) => {
      const { url } = await tlsServer();
      expect(await connect(`${url}?${query}`, true)).toEqual(['connected', saying(/is not verified/)]);
      expect(await connect(`${url}?${query}`, { rejectUnauthorized: false })).toEqual(['connected']);
    },
  );

  it.each([
    ['sslmode=disable', true, /would not be encrypted/],
    ['sslmode=disable', { rejectUnauthorized: false }, /would not be encrypted/],
    ['ssl=', true, /would not be encrypted/],
    ['ssl=off', { ca: 'any' }, /would not be encrypted/],
    ['sslmode=no-verify', { ca: 'any' }, /ssl.ca, but .* does not verify/],
  ])('refuses a URL with %s that takes away the protection of ssl: %j', async (query, ssl, problem) => {
    await expect(connect(`${serverUrl()}?${query}`, ssl)).rejects.toThrow(problem);
  });

  it('connects without TLS if the URL and the option both say so', async () => {
    expect(await connect(`${serverUrl()}?sslmode=disable`, false)).toEqual(['connected']);
  });

  it.each(['off', 'no', 'False'])('reads ssl=%s in the URL as off', async (word) => {
    expect(await connect(`${serverUrl()}?ssl=${word}`)).toEqual(['connected']);
  });

  it.each(['True', 'on', 'verify-full'])('reads ssl=%s in the URL as TLS with verification', async (word) => {
    const { url } = await tlsServer();
    expect(await connect(`${url}?ssl=${word}`)).toEqual([saying(/trusted CA/)]);
  });

  it('reads ssl=false as off, and sslrootcert=system as the CAs of Node.js', async () => {
    const { url } = await tlsServer();
    expect(await connect(`${serverUrl()}?ssl=false`)).toEqual(['connected']);
    expect(await connect(`${url}?sslmode=verify-full&sslrootcert=system`)).toEqual([saying(/trusted CA/)]);
  });
});

describe('the check of the TLS options at boot', () => {
  const url = 'postgres://app:hunter2@localhost/app';
  const read = (connection: unknown): unknown => databaseOf({ connection });

  it.each([
    [1, true],
    [0, false],
    ['off', false],
    ['false', false],
    ['Yes', true],
    [{ rejectUnauthorized: 'false' }, { rejectUnauthorized: false }],
  ])('reads %j as %j, in ssl and in extra.ssl', (ssl, meant) => {
    expect(read({ url, ssl })).toMatchObject({ settings: { ssl: meant } });
    expect(read({ url, extra: { ssl, keepAlive: true } })).toMatchObject({
      settings: { extra: { ssl: meant, keepAlive: true } },
    });
  });

  it.each([
    [{ url, ssl: 2 }, 'connection.ssl must be .*, but it is the number 2'],
    [{ url, extra: { ssl: 'maybe' } }, 'connection.extra.ssl must be .*, but it is .*maybe'],
    [`${url}?ssl=maybe`, 'connection has ssl="maybe"'],
    [{ extra: { connectionString: `${url}?ssl=maybe` } }, 'connection has ssl="maybe"'],
  ])('rejects %j, and shows no password', (connection, problem) => {
    expect(() => read(connection)).toThrow(new RegExp(`^(?!.*hunter2)INVALID_OPTION: .*${problem}`));
  });

  it.each(['sslrootcert', 'sslcert', 'sslkey'])('rejects a missing file in %s, and names it', (name) => {
    expect(() => read(`${url}?${name}=no-such.pem`)).toThrow(
      new RegExp(`^INVALID_OPTION: .*${name}="no-such.pem".*TLS file cannot be read`),
    );
    expect(() => read(`${url}?${name}=${fileWith('')}`)).not.toThrow();
  });

  it('rejects a TLS file in UTF-16, in which Node.js would find no certificate', () => {
    const file = fileWith(Buffer.from('\ufeff-----BEGIN', 'utf16le'));
    expect(() => read(`${url}?sslrootcert=${file}`)).toThrow('Save it as UTF-8');
  });

  it.each(['sslmode=require&ssl=maybe', 'sslrootcert=system', 'sslcert=', 'ssl=true#note'])(
    'accepts %s',
    (query) => {
      expect(() => read(`${url}?${query}`)).not.toThrow();
    },
  );
});

describe('a connection error mentions TLS and the fix', () => {
  it('for an expired certificate', async () => {
    const { url, ca } = await tlsServer({ validUntil: '20210101000000Z' });
    expect(await connect(url, { ca })).toEqual([saying(/TLS certificate .* has expired/)]);
  });

  it('for a missing or unusable client certificate, and a missing file', async () => {
    const { url, ca } = await tlsServer({ requestCert: true });
    expect(await connect(url, { ca })).toEqual([saying(/requires a TLS client certificate/)]);
    expect(await connect(url, { ca, cert: ca, key: 'client.key' })).toEqual([saying(/TLS .* PEM/)]);
    expect(await connect(`${url}?sslrootcert=${folder}/none`)).toEqual([saying(/TLS file cannot be read/)]);
  });

  it('for a server without TLS', async () => {
    const server = createServer((socket) => socket.once('data', () => socket.end('N')));
    servers.push(server);
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const url = `postgres://app@127.0.0.1:${(server.address() as AddressInfo).port}/app`;
    expect(await connect(url, true)).toEqual([saying(/does not offer TLS/)]);
  });

  it.each([
    ['28000', 'no pg_hba.conf entry for host "10.0.0.1", user "app", database "app", no encryption'],
    [
      '28000',
      'pg_hba.conf rejects connection for host "10.0.0.1", user "app", database "app", no encryption',
    ],
    ['28000', 'no pg_hba.conf entry for host "10.0.0.1", user "app", database "app", SSL encryption'],
    ['28000', 'connection requires a valid client certificate'],
    ['28000', 'certificate authentication failed for user "app"'],
    ['08P01', 'SSL required'],
    ['XX000', 'connection is insecure (try using `sslmode=require`)'],
  ])('and does not mention the password, when the server replies %s: %s', (code, said) => {
    const { message, kind } = toConnectError({ code, message: said, severity: 'FATAL' });
    expect(message).toContain('TLS');
    expect(message).not.toContain('password');
    expect(kind).toBe('fatal');
  });
});
