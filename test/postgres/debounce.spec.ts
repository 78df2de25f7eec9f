import { afterAll, beforeAll, describe, expect, it, jest } from '@jest/globals';
import { Test, type TestingModule } from '@nestjs/testing';
import { defineJob, JobScheduler, RatchetModule } from 'nestjs-ratchet';
import pg from 'pg';
import { byKey, type Work } from '../behaviour/limits/support.js';
import { type TestDatabase } from '../support/database.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { connectionOf } from '../support/handler-app.js';
import { until } from '../support/until.js';

const Index = defineJob<Work>('index', { debounce: { key: byKey, period: '1h' } });

describe('debounced calls in concurrent transactions', () => {
  let database: TestDatabase;
  let app: TestingModule;
  let pool: pg.Pool;

  beforeAll(async () => {
    database = await createMigratedDatabase();
    // `pool.end()` resolves before its sockets have closed, so dropping the database can still reach them.
    pool = new pg.Pool({ connectionString: database.url }).on('error', () => {});
    const ratchet = RatchetModule.forRoot({ connection: database.url, worker: false });
    app = await (await Test.createTestingModule({ imports: [ratchet] }).compile()).init();
  });
  afterAll(async () => {
    await app.close();
    await pool.end();
    await database.drop();
  });

  const call = (key: string, no: number, transaction?: pg.PoolClient) =>
    app.get(JobScheduler).enqueue(Index, { key, no }, { transaction });

  async function begin(isolation = 'read committed') {
    const client = await pool.connect();
    await client.query(`begin isolation level ${isolation}`);
    await client.query('select 1');
    const end = async (how: 'commit' | 'rollback'): Promise<string> =>
      (await client.query(how).finally(() => client.release())).command;
    return { client, end };
  }

  /** The numbers in the payloads of a key's jobs, in the order in which the jobs will run. */
  async function waiting(key: string): Promise<unknown[]> {
    const text = `select payload -> 'no' as no from ratchet.job where payload ->> 'key' = $1 order by scheduled_at`;
    return (await database.query(text, [key])).map(({ no }) => no);
  }

  const isPolling = async (): Promise<boolean> => {
    const text = `select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'`;
    return (await database.query(text)).length > 0;
  };

  it('waits outside the database for the transaction that created the job, and then merges into that job', async () => {
    const { client, end } = await begin();
    const first = await call('created', 1, client);
    const insert = jest.spyOn(connectionOf(app).jobs, 'insert');
    const second = call('created', 2);
    await until(() => insert.mock.calls.length > 1);
    insert.mockRestore();
    expect(await isPolling()).toBe(false);
    await end('commit');
    expect((await second).id).toBe(first.id);
    expect(await waiting('created')).toEqual([2]);
  });

  it('merges only one of two overlapping requests for the same call', async () => {
    const { client, end } = await begin();
    const first = await call('overlap', 1, client);
    const { jobs } = connectionOf(app);
    const insert = jobs.insert.bind(jobs);
    let merges = 0;
    jest.spyOn(jobs, 'insert').mockImplementationOnce(async (given) => {
      // After a lost reply, a request waits for its key in the database.
      const repeated = given.map((job) => ({ ...job, keyWaitedMs: undefined }));
      const results = await Promise.all([insert(repeated), insert(repeated)]);
      merges = results.flat().filter((result) => 'mergedDueInMs' in result).length;
      return results[0];
    });
    const second = call('overlap', 2);
    // One request polls for the key, and the other waits for the receipt of that request.
    await until(isPolling);
    await database.somebodyWaits();
    await end('commit');
    expect([(await second).id, merges]).toEqual([first.id, 1]);
    expect(await waiting('overlap')).toEqual([2]);
  });

  it('keeps the earlier payload when the transaction of a merged call is rolled back', async () => {
    await call('rolled-back', 1);
    const { client, end } = await begin();
    expect((await call('rolled-back', 2, client)).created).toBe(false);
    await end('rollback');
    expect(await waiting('rolled-back')).toEqual([1]);
  });

  it('creates one job for many transactions that enqueue a new key at once', async () => {
    const transactions = await Promise.all(Array.from({ length: 8 }, () => begin()));
    const handles = await Promise.all(
      transactions.map(({ client, end }, no) => call('many', no, client).finally(() => end('commit'))),
    );
    expect(new Set(handles.map(({ id }) => id)).size).toBe(1);
    expect(await waiting('many')).toHaveLength(1);
  });

  it('fails neither of two transactions that enqueue two keys in opposite order', async () => {
    const [one, other] = [await begin(), await begin()];
    await call('left', 1, one.client);
    await call('right', 1, other.client);
    await Promise.all([call('right', 2, one.client), call('left', 2, other.client)]);
    expect([await one.end('commit'), await other.end('commit')]).toEqual(['COMMIT', 'COMMIT']);
    await call('left', 3);
    expect([await waiting('left'), await waiting('right')]).toEqual([
      [1, 3],
      [1, 2],
    ]);
  });

  it('does not abort a repeatable read transaction when the job has changed since its snapshot', async () => {
    await call('strict', 1);
    const { client, end } = await begin('repeatable read');
    await call('strict', 2);
    await call('strict', 3, client);
    expect(await end('commit')).toBe('COMMIT');
    expect(await waiting('strict')).toEqual([2, 3]);
  });

  it('takes only a few advisory locks for thousands of new keys', async () => {
    const { client, end } = await begin();
    const items = Array.from({ length: 2_000 }, (_, no) => ({ payload: { key: `bulk-${no}`, no } }));
    await app.get(JobScheduler).enqueueMany(Index, items, { transaction: client });
    const locks = await client.query(
      `select from pg_locks where pid = pg_backend_pid() and locktype = 'advisory'`,
    );
    await end('rollback');
    expect(locks.rowCount).toBe(50);
  });
});
