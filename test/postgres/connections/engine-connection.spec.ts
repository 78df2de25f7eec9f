// @heartbeat-thread: Some of these tests count or cut the server's connections.
import { Socket } from 'node:net';
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { clientConfigOf } from '../../../lib/stores/postgres/connections/connection-config.js';
import { EngineConnection } from '../../../lib/stores/postgres/connections/engine-connections.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { createFakePooler, type FakePooler } from '../../support/fake-pooler.js';
import { createTcpProxy } from '../../support/tcp-proxy.js';

let database: TestDatabase;
const open: EngineConnection[] = [];

beforeAll(async () => {
  database = await createTestDatabase();
});
afterEach(async () => {
  await Promise.all(open.splice(0).map((connection) => connection.close()));
});
afterAll(() => database.drop());

function engine(url = database.url, guardMs?: number): EngineConnection {
  const connection = new EngineConnection({
    config: clientConfigOf(url),
    applicationName: 'ratchet/a-node',
    ...(guardMs === undefined ? {} : { guardMs }),
  });
  open.push(connection);
  return connection;
}

const setting = async (connection: EngineConnection, name: string): Promise<unknown> =>
  (await connection.query({ text: `select current_setting($1) as value` }, [name]))[0]?.['value'];

describe('EngineConnection', () => {
  it('sets its planner settings, lock timeout, isolation level and application name when it connects', async () => {
    const connection = engine();
    expect(await setting(connection, 'plan_cache_mode')).toBe('force_generic_plan');
    expect(await setting(connection, 'enable_seqscan')).toBe('off');
    expect(await setting(connection, 'jit')).toBe('off');
    expect(await setting(connection, 'lock_timeout')).toBe('5s');
    expect(await setting(connection, 'default_transaction_isolation')).toBe('read committed');
    expect(await setting(connection, 'application_name')).toBe('ratchet/a-node');
  });

  it("keeps the application's startup options in addition to its own", async () => {
    const url = new URL(database.url);
    url.searchParams.set('options', '-c work_mem=7MB');
    const connection = engine(url.href);
    expect(await setting(connection, 'work_mem')).toBe('7MB');
    expect(await setting(connection, 'jit')).toBe('off');
  });

  it('parses column values with its own type parsers', async () => {
    const [row] = await engine().query({
      text: `select 9007199254740993::bigint as big, 1.5::float8 as float, '{"a":1}'::jsonb as json, array['x,"y', null] as texts,
                    true as yes, timestamptz '2026-01-02 03:04:05.123456+00' as moment`,
    });
    expect(row).toEqual({
      big: '9007199254740993',
      float: 1.5,
      json: { a: 1 },
      texts: ['x,"y', null],
      yes: true,
      moment: '2026-01-02 03:04:05.123456+00',
    });
  });

  it('reconnects after its session is terminated, during a statement or while idle', async () => {
    const connection = engine();
    const pid = (await connection.query({ text: 'select pg_backend_pid() as pid' }))[0]?.['pid'];
    const gone = connection.query({ text: 'select pg_terminate_backend(pg_backend_pid())' });
    await expect(gone).rejects.toMatchObject({ code: 'STORE_FAULT', kind: 'unknown' });
    const next = (await connection.query({ text: 'select pg_backend_pid() as pid' }))[0]?.['pid'];
    expect(next).not.toBe(pid);
    await database.terminateBackends('ratchet/%');
    // The loss may be noticed before or by the next statement; the one after it works in either case.
    await connection.query({ text: 'select 1' }).catch(() => undefined);
    expect(await connection.query({ text: 'select 1 as one' })).toEqual([{ one: 1 }]);
  });

  it('times out on a socket that never replies, and reconnects for the next statement', async () => {
    const proxy = await createTcpProxy(database.url);
    const connection = engine(proxy.url, 300);
    await connection.query({ text: 'select 1' });
    proxy.freeze();
    await expect(connection.query({ text: 'select 2' })).rejects.toMatchObject({
      kind: 'unknown',
      sourceCode: 'ETIMEDOUT',
    });
    proxy.thaw();
    expect(await connection.query({ text: 'select 3 as three' })).toEqual([{ three: 3 }]);
    await connection.close();
    await proxy.close();
  });

  it('classifies a lost reply as unknown, and a refused connection as unavailable', async () => {
    const proxy = await createTcpProxy(database.url);
    const connection = engine(proxy.url);
    await connection.query({ text: 'select 1' });
    proxy.loseNextReply();
    await expect(connection.query({ text: 'select 2' })).rejects.toMatchObject({ kind: 'unknown' });
    await proxy.close();
    await expect(connection.query({ text: 'select 3' })).rejects.toMatchObject({ kind: 'unavailable' });
  });

  it('runs the remaining queued statements when one fails', async () => {
    const connection = engine();
    const answers = await Promise.allSettled([
      connection.query({ text: 'select 1 as n' }),
      connection.query({ text: 'select 1/0' }),
      connection.query({ text: 'select 3 as n' }),
    ]);
    expect(answers.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'fulfilled']);
  });

  it('can be closed twice, and rejects statements afterwards', async () => {
    const connection = engine();
    await connection.query({ text: 'select 1' });
    await Promise.all([connection.close(), connection.close()]);
    await expect(connection.query({ text: 'select 1' })).rejects.toMatchObject({ code: 'STORE_CLOSED' });
  });
});

describe.each([
  { options: 'refused', ownPid: false },
  { options: 'dropped', ownPid: false },
  { options: 'dropped', ownPid: true },
] as const)('EngineConnection behind a pooler: %j', (habits) => {
  let pooler: FakePooler;
  beforeAll(async () => {
    pooler = await createFakePooler(database.url, habits);
  });
  afterAll(() => pooler.close());

  it('still has its settings, even after a failed statement', async () => {
    const connection = engine(pooler.url);
    expect(await setting(connection, 'plan_cache_mode')).toBe('force_generic_plan');
    await expect(connection.query({ text: 'select 1/0' })).rejects.toMatchObject({ kind: 'bad_row' });
    expect(await setting(connection, 'default_transaction_isolation')).toBe('read committed');
  });

  it('uses named prepared statements only if the session is not shared', async () => {
    const text = 'select count(*)::int as named from pg_prepared_statements';
    expect(await engine(pooler.url).query({ name: 'n', text })).toEqual([{ named: habits.ownPid ? 0 : 1 }]);
  });
});

describe("EngineConnection behind a proxy that invents process ids, as Neon's does", () => {
  it.each([
    ['ep-cool-darkness-a1b2.us-east-2.aws.neon.tech', false],
    ['ep-cool-darkness-a1b2.c-2.us-east-2.aws.neon.tech', false],
    ['ep-cool-darkness-a1b2-pooler.us-east-2.aws.neon.tech', true],
    ['ep-cool-darkness-a1b2.example.com', true],
  ])('decides whether the host %s is a pooler: %p', async (host, isPooler) => {
    const proxy = await createFakePooler(database.url, { ownPid: true });
    const url = new URL(proxy.url);
    // The host is only a name here: the socket always goes to the local stand-in.
    const stream = (): Socket => {
      const socket = new Socket();
      const connect = socket.connect.bind(socket);
      return Object.assign(socket, { connect: () => connect(Number(url.port), '127.0.0.1') });
    };
    url.hostname = host;
    let hasMetPooler = false;
    const connection = new EngineConnection({
      config: clientConfigOf({ url: url.href, extra: { stream } }),
      applicationName: 'ratchet/a-node',
      onPooler: () => (hasMetPooler = true),
    });
    try {
      const text = 'select count(*)::int as named from pg_prepared_statements';
      expect(await connection.query({ name: 'n', text })).toEqual([{ named: isPooler ? 0 : 1 }]);
      expect(hasMetPooler).toBe(isPooler);
    } finally {
      await connection.close();
      await proxy.close();
    }
  });
});
