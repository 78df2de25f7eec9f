import { afterAll, beforeAll, describe, expect, it } from '@jest/globals';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import { DataSource } from 'typeorm';
import { kysely } from '../../../../lib/stores/postgres/clients/kysely.js';
import {
  classifyFault,
  toConnectError,
  toStoreError,
} from '../../../../lib/stores/postgres/connections/classify-fault.js';
import { type PostgresJobStore } from '../../../../lib/stores/postgres/postgres-job-store.js';
import { faultIn, sendThrough } from '../../../../lib/stores/postgres/connections/client-statements.js';
import { isStalePlan } from '../../../../lib/stores/postgres/session.js';
import { createFlakyNetwork } from '../../../support/flaky-network.js';
import { createTestDatabase, type TestDatabase } from '../../../support/database.js';
import { createStore } from '../../../support/store.js';

let database: TestDatabase;
let store: PostgresJobStore;

beforeAll(async () => {
  database = await createTestDatabase();
  store = createStore(database.url);
  await store.open();
});
afterAll(async () => {
  await store.close();
  await database.drop();
});

const errorOf = (text: string): Promise<unknown> =>
  database.query(text).then(
    () => undefined,
    (error: unknown) => error,
  );

const history = (columns: string, values: string): string =>
  `insert into ratchet.job_history (id, name, version, lane, priority, outcome, scheduled_at, created_at, claim_seq, executions,
     failures, crashes, ended_at${columns}) values (gen_random_uuid(), 'n', 1, 'l', 1, 'succeeded', now(), now(), 1, 1, 0, 0, ${values})`;

describe('classifyFault', () => {
  it.each([
    [`select 1/0`, 'bad_row'],
    [`select '"\\u0000"'::jsonb`, 'bad_row'],
    [history('', `'1999-01-01'`), 'missing_partition'],
    [
      `insert into ratchet.job (id, name, version, lane, priority, scheduled_at, created_at) values (gen_random_uuid(), 'n', 1, 'l', 9, now(), now())`,
      'bad_row',
    ],
    [`select * from nowhere`, 'fatal'],
    [`begin read only; create table t ()`, 'unavailable'],
    [`set local statement_timeout = 1; select pg_sleep(1)`, 'unavailable'],
    [`do $$ begin raise exception 'x' using errcode = '40001'; end $$`, 'rolled_back'],
    [`do $$ begin raise exception 'x' using errcode = '40P01'; end $$`, 'rolled_back'],
    [`do $$ begin raise exception 'x' using errcode = '53300'; end $$`, 'unavailable'],
    [`do $$ begin raise exception 'x' using errcode = '57P01'; end $$`, 'unknown'],
    [`do $$ begin raise exception 'x' using errcode = '57P03'; end $$`, 'unavailable'],
  ])('classifies the error of "%s" as %s', async (text, kind) => {
    const error = await errorOf(text);
    await database.query('rollback').catch(() => undefined);
    expect(classifyFault(error)).toBe(kind);
  });

  it.each([
    [{ code: 'ECONNREFUSED' }, 'unavailable'],
    [{ code: 'ECONNRESET' }, 'unknown'],
    [{ code: 'EHOSTUNREACH', syscall: 'read' }, 'unknown'],
    [{ code: 'ETIMEDOUT', syscall: 'connect' }, 'unavailable'],
    [new Error('Connection terminated due to connection timeout'), 'unavailable'],
    [new Error('Connection terminated unexpectedly'), 'unknown'],
    [new Error('timeout exceeded when trying to connect'), 'unavailable'],
    [new Error('Client has encountered a connection error and is not queryable'), 'unknown'],
    [{ message: 'wrapped', driverError: { code: '40001' } }, 'rolled_back'],
    [{ code: '58P01' }, 'unavailable'],
    [{ code: 'XX000', routine: 'mdzeroextend', message: 'Disk quota exceeded' }, 'unavailable'],
    [{ code: '42501', routine: 'mdopenfork', message: 'Read-only file system' }, 'unavailable'],
    [{ code: '54000', routine: 'GetNewTransactionId' }, 'unavailable'],
    [{ code: '54000', routine: 'index_form_tuple' }, 'bad_row'],
    [new TypeError('x is not a function'), 'fatal'],
    [null, 'fatal'],
    ['text', 'fatal'],
  ])('classifies %j as %s', (error, kind) => {
    expect(classifyFault(error)).toBe(kind);
  });

  it.each([
    [
      { code: 'ECONNREFUSED', message: 'connect ECONNREFUSED' },
      'The database cannot be reached: connect ECON',
    ],
    [new Error('timeout exceeded when trying to connect'), 'The database cannot be reached: timeout'],
    [{ code: 'ECONNRESET', message: 'read ECONNRESET' }, 'The connection to the database was lost: read'],
    [new Error('Connection terminated unexpectedly'), 'The connection to the database was lost: Connection'],
    [
      { code: '28000', message: 'role "x" is not permitted to log in' },
      'The database refused the connection: role',
    ],
    [{ code: '57P03', message: 'starting up' }, 'The database refused the connection: starting up (57P03)'],
    [
      { code: '42501', message: 'no' },
      'The database rejected a statement: no (42501). Grant the database role',
    ],
    [
      { code: '3D000', message: 'no' },
      'The database refused the connection: no (3D000). Create the database',
    ],
    [
      { code: '28P01', message: 'no' },
      'The database refused the connection: no (28P01). Check the user name and password',
    ],
    [{ code: '55P03', message: 'lock timeout' }, 'The database rejected a statement: lock timeout (55P03)'],
  ])('gives %j the message: %s', (error, told) => {
    expect(toStoreError(error).message).toContain(`STORE_FAULT: ${told}`);
  });

  it.each([
    ['08P01', 'FATAL', 'server conn crashed?', 'unknown', 'unavailable'],
    ['08P01', 'ERROR', 'query_timeout', 'unknown', 'unavailable'],
    ['08P01', 'FATAL', 'query_wait_timeout', 'unavailable', 'unavailable'],
    ['08P01', 'FATAL', 'password authentication failed', 'fatal', 'fatal'],
    ['08P01', 'FATAL', 'no such database: shop', 'fatal', 'fatal'],
    ['XX000', 'FATAL', '{:shutdown, :db_termination}', 'unknown', 'unavailable'],
    ['XX000', 'FATAL', 'Max client connections reached', 'unavailable', 'unavailable'],
    ['XX000', 'FATAL', 'Tenant or user not found', 'fatal', 'fatal'],
    ['53200', 'FATAL', 'out of memory', 'unknown', 'unavailable'],
    ['53100', 'PANIC', 'could not write to file', 'unknown', 'unavailable'],
  ])(
    'classifies %s %s "%s" as %s after a statement was sent, and as %s while connecting',
    (code, severity, message, after, before) => {
      expect(toStoreError({ code, severity, message })).toMatchObject({ kind: after });
      expect(toStoreError({ code, severity, message }).refused).toBeUndefined();
      expect(toConnectError({ code, severity, message })).toMatchObject({ kind: before });
      expect(toConnectError({ code, severity, message }).refused).toBeUndefined();
    },
  );

  it.each(['P0001', 'XX000', '08P01', '08006', '57P01', '53300'])(
    'treats %s as a rejected row if the session stays open',
    async (state) => {
      const error = await errorOf(`do $$ begin raise exception 'x' using errcode = '${state}'; end $$`);
      expect(toStoreError(error)).toMatchObject({ refused: 'row', sourceCode: state });
    },
  );

  it('does not treat a terminated session or a broken pipe as a rejected statement', async () => {
    expect(
      toStoreError(await errorOf('select pg_terminate_backend(pg_backend_pid())')).refused,
    ).toBeUndefined();
    expect(toStoreError({ code: 'EPIPE' }).refused).toBeUndefined();
  });

  it('returns a StoreError unchanged', () => {
    const first = toStoreError({ code: '40001', message: 'm' });
    expect(toStoreError(first)).toBe(first);
    expect(first).toMatchObject({ kind: 'rolled_back', sourceCode: '40001', retryable: true });
  });
});

const failureOf = (work: Promise<unknown>): Promise<unknown> =>
  work.then(
    () => new Error('The work has succeeded.'),
    (error: unknown) => error,
  );

async function withClient(
  work: (client: pg.Client) => Promise<void>,
  config?: pg.ClientConfig,
): Promise<void> {
  const client = new pg.Client({ connectionString: database.url, ...config }).on('error', () => undefined);
  await client.connect();
  await work(client).finally(() => client.end());
}

describe('on a server whose messages are in another language', () => {
  const translatedFailureOf = async (work: Promise<unknown>): Promise<unknown> =>
    Object.assign((await failureOf(work)) as object, { message: 'eine Meldung', severity: 'FEHLER' });

  it('a prepared statement whose result type has changed counts as rolled back', () =>
    withClient(async (client) => {
      const statement = { name: 'all', text: 'select * from changing' };
      await client.query('create temporary table changing (a int)');
      await client.query(statement);
      await client.query('alter table changing add b int');
      expect(classifyFault(await translatedFailureOf(client.query(statement)))).toBe('rolled_back');
      const unsupported = client.query('select count(*) from changing for update');
      expect(toStoreError(await failureOf(unsupported))).toMatchObject({
        sourceCode: '0A000',
        kind: 'fatal',
      });
    }));

  it('a statement in an aborted transaction is recognized, also as the cause of another error', () =>
    withClient(async (client) => {
      await client.query('begin');
      expect(faultIn(await failureOf(client.query('select 1 / 0')))).toBeUndefined();
      const cause = await translatedFailureOf(client.query('select 1'));
      const forms = [cause, toStoreError(cause), new Error('Failed query', { cause })];
      expect(forms.map(faultIn)).toEqual(['aborted', 'aborted', 'aborted']);
    }));

  it('a relation that has vanished under a statement is recognized', () =>
    withClient(async (client) => {
      const error = await translatedFailureOf(client.query('select nextval(1)'));
      expect(isStalePlan(toStoreError(error))).toBe(true);
    }));
});

describe('an error without a code is recognized by its message', () => {
  it('when pg gets no reply, loses its connection, or was closed', async () => {
    const errors: unknown[] = [];
    await withClient(
      async (client) => {
        errors.push(await failureOf(client.query('select pg_sleep(5)')));
        client.connection.stream.destroy();
      },
      { query_timeout: 20 },
    );
    await withClient(async (client) => {
      const running = failureOf(client.query('select pg_sleep(5)'));
      client.connection.stream.destroy();
      errors.push(await running, await failureOf(client.query('select 1')));
    });
    await withClient(async (client) => {
      await client.end();
      errors.push(await failureOf(client.query('select 1')));
    });
    expect(errors.map(classifyFault)).toEqual(['unknown', 'unknown', 'unknown', 'unknown']);
  });

  it('when pg, its pool or TypeORM has no connection', async () => {
    const network = await createFlakyNetwork(database.url);
    network.swallow();
    const config = { connectionString: network.url, connectionTimeoutMillis: 20, max: 1 };
    const pool = new pg.Pool(config);
    const source = new DataSource({ type: 'postgres', url: database.url });
    const attempts = [
      new pg.Client(config).connect(),
      pool.connect(),
      pool.connect(),
      source.query('select 1'),
    ];
    const errors = await Promise.all(attempts.map(failureOf));
    await network.close();
    await pool.end();
    expect(errors.map(classifyFault)).toEqual(attempts.map(() => 'unavailable'));
  });

  it.each(['commit', 'rollback'] as const)('when Kysely refuses a statement after a %s', async (end) => {
    const pool = new pg.Pool({ connectionString: database.url });
    const db = new Kysely<object>({ dialect: new PostgresDialect({ pool }) });
    const trx = await db.startTransaction().execute();
    const opened = kysely.open(trx)!;
    await trx[end]().execute();
    const error = await failureOf(sendThrough(opened, 'select 1', []));
    await db.destroy();
    expect(error).toMatchObject({ code: 'TRANSACTION_NOT_ACTIVE' });
  });

  it('when the app has rethrown only the message of an aborted transaction', () =>
    withClient(async (client) => {
      await failureOf(client.query('begin; select 1 / 0'));
      const { message } = (await failureOf(client.query('select 1'))) as Error;
      expect(faultIn(new Error(`Could not save: ${message}`))).toBe('aborted');
      expect(faultIn(Object.assign(new Error(message), { code: 'E1001' }))).toBe('aborted');
    }));

  it('when a client reports a changed result type without the routine', () => {
    const error = Object.assign(new Error('cached plan must not change result type'), { code: '0A000' });
    expect(toStoreError(error)).toMatchObject({ kind: 'rolled_back' });
  });
});
