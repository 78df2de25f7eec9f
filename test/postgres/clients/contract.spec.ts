/**
 * Tests the rules that hold for the transactions of every supported database client. They share one file, because
 * loading the clients takes longer than testing them.
 */
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type EntityManager } from '@mikro-orm/postgresql';
import { type TestingModule } from '@nestjs/testing';
import {
  type AnyTransaction,
  defineJob,
  Job,
  type JobContext,
  type JobHandle,
  JobScheduler,
  JobTransactionContext,
  RatchetEvents,
  RatchetLimits,
  RatchetModule,
  RecurringScheduler,
  type TransactionalJobContext,
  type TransactionalStepContext,
} from 'nestjs-ratchet';
import { manualRatchet, RatchetTester, RatchetTestingModule } from 'nestjs-ratchet/testing';
import pg from 'pg';
import postgres from 'postgres';
import { z } from 'zod';
import { PostgresSession } from '../../../lib/stores/postgres/session.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { Apps } from '../../support/module/app.js';
import { createTestDatabase, serverUrl, type TestDatabase } from '../../support/database.js';
import { captureLogs } from '../../support/engine-node.js';
import { hurry, outcomesOf } from '../../behaviour/steps/flows.js';
import { until } from '../../support/until.js';
import { Note, POOL_SIZE, SET_UPS, SOURCES, type Subject } from './set-ups.js';

const Echo = defineJob<unknown>('echo');
const Checked = defineJob('checked', { schema: z.string(), concurrency: { limit: 1, key: (text) => text } });
const Work = defineJob<undefined>('work', { maxRetries: 0 });
const Strict = defineJob<undefined>('strict', { maxRetries: 0 });
const AWKWARD = `? \\? $1 :name 'a' "b" {c,NULL} \\ é😀`;
/** No poll comes within a test: a job that starts was woken. */
const poll = { burst: '1m', min: '1m', max: '1m' } as const;
const NOT_ACTIVE = { code: expect.stringMatching(/^TRANSACTION_(NOT_ACTIVE|RELEASED)$/) };

type Context = JobTransactionContext<AnyTransaction>;
let body: (ctx: Context) => Promise<unknown>;

const Tenants = defineJob<string>('tenants', { concurrency: { limit: 1, key: (tenant) => tenant } });

class EchoJobs {
  @Job(Tenants)
  tenants(): void {}

  @Job(Echo)
  echo(payload: unknown): unknown {
    return payload;
  }
}

class TransactionalJobs {
  @Job(Work, { transactional: true })
  work(_: undefined, ctx: JobTransactionContext<AnyTransaction>): Promise<unknown> {
    return body(ctx);
  }

  @Job('steps')
  async steps(_: undefined, ctx: JobContext): Promise<string> {
    const write = async ({ transaction, attempt }: TransactionalStepContext<AnyTransaction>) => {
      await note(transaction, `attempt ${attempt}`);
      return attempt === 1 ? undo() : AWKWARD;
    };
    const result = await ctx.step(AWKWARD, write, { transactional: true, backoff: { type: 'none' } });
    await ctx.sleep('for a replay', 50);
    return result;
  }

  @Job(Strict, { transactional: { isolation: 'SERIALIZABLE' } })
  strict(_: undefined, ctx: Context): Promise<unknown> {
    return body(ctx);
  }
}

const apps = new Apps();
let database: TestDatabase;
let client: Subject;
let app: TestingModule;
let scheduler: JobScheduler;

const column = async (text: string): Promise<unknown[]> =>
  (await database.query(text)).map((row) => Object.values(row)[0]);
const notes = () => column('select text from note order by 1');
const waiting = () => column(`select payload from ratchet.job where name = 'echo' order by 1`);
const note = (tx: AnyTransaction, text: string) => client.query(tx, `insert into note values ('${text}')`);
const later = (transaction: AnyTransaction | undefined, payload: unknown, options: object = {}) =>
  scheduler.enqueue(Echo, payload, { transaction, delay: '1h', ...options });
const undo = (): never => {
  throw new Error('undone');
};
const rolledBack = (work: (tx: AnyTransaction) => Promise<unknown>) =>
  expect(client.transaction((tx) => work(tx).then(undo))).rejects.toThrow('undone');

async function nested(
  tx: AnyTransaction,
  work: (inner: AnyTransaction) => Promise<unknown>,
): Promise<unknown> {
  if (client.nested) return client.nested(tx, work).catch(() => undefined);
  await client.query(tx, 'savepoint s');
  return work(tx).then(
    () => client.query(tx, 'release s'),
    () => client.query(tx, 'rollback to s'),
  );
}

/** Makes the connections that the pool has now behave like those to an old primary. New connections can write. */
async function makePoolReadOnly(): Promise<void> {
  let count = 0;
  const turn = async (tx: AnyTransaction): Promise<void> => {
    await client.query(tx, 'set default_transaction_read_only = on');
    count += 1;
    await until(() => count >= POOL_SIZE);
  };
  await Promise.all(Array.from({ length: POOL_SIZE }, () => client.transaction(turn)));
}

/** Counts the statements that Ratchet sends into transactions during `work`. */
async function statementsOf(work: () => Promise<unknown>): Promise<number> {
  const send = jest.spyOn(PostgresSession.prototype, 'app');
  try {
    await work();
    return send.mock.calls.filter(([, , transaction]) => transaction).length;
  } finally {
    send.mockRestore();
  }
}

async function cutOff(tx: AnyTransaction): Promise<void> {
  const [row] = await client.query(tx, 'select pg_backend_pid() as pid');
  await database.query('select pg_terminate_backend($1, 20000)', [row!['pid']]);
}

beforeAll(async () => {
  captureLogs();
  database = await createTestDatabase();
  await database.query('create table note (text text unique deferrable initially deferred)');
});
// Sequelize writes to the console when a commit or a rollback fails.
beforeEach(() => void jest.spyOn(console, 'warn').mockImplementation(() => undefined));
afterEach(() =>
  database.query(
    'delete from note; delete from ratchet.schedule; delete from ratchet.job; delete from ratchet.idempotency_key',
  ),
);
afterAll(() => database.drop());

describe("a caller's transaction", () => {
  let ambient: AnyTransaction | undefined;
  let recurring: RecurringScheduler;

  beforeAll(async () => {
    // As Prisma writes its URLs.
    const connection = `${database.url}?schema=public&connection_limit=5`;
    app = await apps.boot({
      imports: [RatchetModule.forRoot({ connection, poll, transaction: () => ambient })],
      providers: [EchoJobs],
    });
    scheduler = app.get(JobScheduler);
    recurring = app.get(RecurringScheduler);
  });
  beforeEach(() => (ambient = undefined));
  afterAll(() => apps.closeAll());

  describe.each(SET_UPS)('of $name', ({ name, open }) => {
    beforeAll(async () => void (client = await open(database.url)));
    afterAll(() => client.close());

    it("commits a job together with the caller's data, and wakes the lane", async () => {
      const payload = { snake_case: AWKWARD, at: '2030-01-01T00:00:00.000Z', long: 'x'.repeat(2_000) };
      const job = await client.transaction(async (transaction) => {
        await note(transaction, 'order');
        const job = await scheduler.enqueue(Echo, payload, { transaction, tags: [AWKWARD] });
        expect(await scheduler.get(job.id)).toBeUndefined();
        return job;
      });
      // Not result(), which would wake it too.
      await until(async () => (await scheduler.get(job.id))?.status === 'succeeded');
      expect(await scheduler.get(job.id)).toMatchObject({ result: payload, tags: [AWKWARD] });
      expect(await notes()).toEqual(['order']);
    });

    it('enqueues each job with one statement, with any key and even if the key is taken', async () => {
      const stop = app.get(RatchetEvents).on('job.enqueued', () => undefined);
      const [idempotencyKey, businessKey] = ['i', 'b'];
      const calls: ((transaction: AnyTransaction) => Promise<unknown>)[] = [
        (tx) => later(tx, 1),
        (tx) => later(tx, 2, { idempotencyKey }),
        (tx) => later(tx, 3, { idempotencyKey }),
        (tx) => later(tx, 4, { businessKey }),
        (tx) => expect(later(tx, 5, { businessKey })).rejects.toThrow('BUSINESS_KEY_HELD'),
        (tx) => later(tx, 6, { businessKey, onConflict: 'return', idempotencyKey: 'both' }),
        (tx) => later(tx, 7, { businessKey, onConflict: 'replace' }),
        (transaction) => scheduler.enqueue(Checked, 'key', { transaction, delay: '1h' }),
      ];
      // Ratchet checks the database of a client at the first call, and that of an executor once for each object.
      await rolledBack((tx) => later(tx, 0));
      const counts: number[] = [];
      for (const call of calls)
        await client.transaction(async (tx) => {
          await (name.includes('executor') ? later(tx, 'first') : note(tx, String(counts.length)));
          counts.push(await statementsOf(() => call(tx)));
        });
      stop();
      expect(counts).toEqual(calls.map(() => 1));
      expect((await waiting()).filter((payload) => payload !== 'first')).toEqual([1, 2, 7]);
    });

    it('enqueues with one statement before any other write, if the client reports open transactions', async () => {
      await rolledBack((tx) => later(tx, 0));
      const count = await client.transaction((tx) => statementsOf(() => later(tx, 1)));
      expect(count).toBe(/Prisma|Kysely|MikroORM|postgres\.js|executor|8\.11/.test(name) ? 2 : 1);
      expect(await waiting()).toEqual([1]);
    });

    it.each(['commit', 'rollback'])('rejects an enqueue after a raw %s', async (end) => {
      let call!: Promise<unknown>;
      const work = async (tx: AnyTransaction) => {
        await note(tx, 'written');
        await client.query(tx, end);
        await (call = later(tx, 1));
      };
      await expect(client.transaction(work)).rejects.toBeDefined();
      await expect(call).rejects.toMatchObject(NOT_ACTIVE);
      expect(await waiting()).toEqual([]);
    });

    it('leaves no job after a rollback, and result() rejects with JOB_NOT_FOUND', async () => {
      let job!: JobHandle;
      await rolledBack(async (tx) => (job = await later(tx, 1, { idempotencyKey: 'k' })));
      expect(await waiting()).toEqual([]);
      await expect(job.result()).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
    });

    it("neither keeps a job nor emits job.enqueued when the job's savepoint is rolled back", async () => {
      const told: string[] = [];
      const stop = app.get(RatchetEvents).on('job.enqueued', ({ jobId }) => void told.push(jobId));
      await client.transaction(async (tx) => {
        await later(tx, 1);
        await nested(tx, (inner) => later(inner, 2).then(undo));
        await nested(tx, (inner) => later(inner, 3));
        await later(tx, 4);
      });
      await until(() => told.length >= 3);
      stop();
      expect(await waiting()).toEqual([1, 3, 4]);
      expect(told.sort()).toEqual(await column('select id from ratchet.job order by id'));
    });

    it('stays usable after an enqueue is rejected because its business key is held', async () => {
      const holder = await later(undefined, 1, { businessKey: AWKWARD, idempotencyKey: 'NULL' });
      await client.transaction(async (transaction) => {
        const held = { code: 'BUSINESS_KEY_HELD' };
        await expect(later(transaction, 2, { businessKey: AWKWARD })).rejects.toMatchObject(held);
        const group = ['free', AWKWARD].map((businessKey) => ({ payload: 3, options: { businessKey } }));
        await expect(scheduler.enqueueMany(Echo, group, { transaction })).rejects.toMatchObject(held);
        expect(await later(transaction, 4, { idempotencyKey: 'NULL' })).toMatchObject({ id: holder.id });
        await later(transaction, 5, { businessKey: AWKWARD, onConflict: 'replace', idempotencyKey: 'k' });
        await note(transaction, 'after');
      });
      expect([await waiting(), await notes()]).toEqual([[5], ['after']]);
    });

    it.each(['repeatable read', 'serializable'])(
      'can enqueue under %s, and rejects a key conflict with ENQUEUE_CONFLICT',
      async (level) => {
        const strictly = (work: (tx: AnyTransaction) => Promise<unknown>) =>
          client.transaction((tx) =>
            client.query(tx, `set transaction isolation level ${level}`).then(() => work(tx)),
          );
        await strictly((tx) => later(tx, 1, { businessKey: 'a' }));
        const error = await strictly(async (tx) => {
          await note(tx, 'snapshot');
          await later(undefined, 2, { businessKey: 'b' });
          await later(tx, 'secret', { businessKey: 'b' });
        }).catch((error: unknown) => error);
        expect(error).toMatchObject({
          code: 'ENQUEUE_CONFLICT',
          cause: { sourceCode: '40001', message: expect.not.stringContaining('secret') },
        });
        expect(await waiting()).toEqual([1, 2]);
      },
    );

    it('runs the enqueues of a Promise.all in call order', async () => {
      const options = (n: number) => ({ businessKey: 'one', onConflict: 'replace', idempotencyKey: `k${n}` });
      await client.transaction((tx) => Promise.all([1, 2, 3, 4].map((n) => later(tx, n, options(n)))));
      expect(await waiting()).toEqual([4]);
    });

    it('keeps no job when it rolls back without awaiting its enqueues', async () => {
      const calls: Promise<unknown>[] = [];
      const hasty = async (tx: AnyTransaction) =>
        void calls.push(Promise.allSettled([later(tx, 1), later(tx, 2)]));
      await rolledBack(hasty);
      await client.transaction(async (tx) => {
        await nested(tx, (inner) => hasty(inner).then(undo));
        await Promise.all(calls);
      });
      expect(await waiting()).toEqual([]);
    });

    it('keeps all jobs of an enqueueMany or none when it commits during the call', async () => {
      const rival = await database.connect();
      await rival.query('begin');
      await later(rival, 0, { businessKey: 'b' });
      const group = [{ payload: 1, options: { businessKey: 'b', idempotencyKey: 'k' } }, { payload: 2 }];
      let ends!: Promise<PromiseSettledResult<unknown>[]>;
      await client
        .transaction(async (transaction) => {
          const call = scheduler.enqueueMany(Echo, group, { transaction, delay: '1h' });
          await database.somebodyWaits();
          ends = Promise.allSettled([call, rival.end()]);
        })
        .catch((error: unknown) =>
          expect(String((error as Error).cause) + String(error)).toContain('Await every call'),
        );
      const [call] = await ends;
      const kept = [await waiting(), await column('select key from ratchet.idempotency_key')];
      expect(kept).toEqual(call!.status === 'fulfilled' ? [[1, 2], ['k']] : [[], []]);
    });

    it('is required: the root client and the handle of an ended transaction are rejected', async () => {
      await expect(later(client.root, 1)).rejects.toThrow(
        /^TRANSACTION_NOT_ACTIVE: .*no active transaction.*\. Pass /,
      );
      const { kept } = await client.transaction(async (kept) => ({ kept }));
      await expect(later(kept, 2)).rejects.toMatchObject(NOT_ACTIVE);
      await expect(later(kept, 3, { businessKey: 'b', idempotencyKey: 'k' })).rejects.toMatchObject(
        NOT_ACTIVE,
      );
      await recurring.create({ id: 'old', every: '1h', job: Echo });
      const options = { transaction: kept };
      await expect(recurring.create({ id: 'new', every: '1h', job: Echo }, options)).rejects.toMatchObject(
        NOT_ACTIVE,
      );
      await expect(recurring.pause('old', options)).rejects.toMatchObject(NOT_ACTIVE);
      await expect(recurring.delete('old', options)).rejects.toMatchObject(NOT_ACTIVE);
      expect([await waiting(), await column('select id from ratchet.schedule where not paused')]).toEqual([
        [],
        ['old'],
      ]);
    });

    it('is rejected when it belongs to another database, and stays usable', async () => {
      const other = await open(serverUrl());
      await other
        .transaction(async (tx) => {
          await expect(later(tx, 1)).rejects.toMatchObject({ code: 'FOREIGN_TRANSACTION' });
          await other.query(tx, 'select 1 as one');
        })
        .finally(() => other.close());
    });

    it('is joined by jobs and schedules when it is ambient, and an ambient root client is ignored', async () => {
      await rolledBack(async (tx) => {
        ambient = tx;
        await later(undefined, 1);
        await expect(later(undefined, 2, { durability: 'buffered' })).rejects.toThrow(
          'cannot be used inside a transaction',
        );
        await recurring.create({ id: 'joined', every: '1h', job: Echo });
        await recurring.create({ id: 'apart', every: '1h', job: Echo }, { transaction: false });
      });
      ambient = client.root;
      await later(undefined, 3);
      expect([await waiting(), await column('select id from ratchet.schedule')]).toEqual([[3], ['apart']]);
    });

    it('applies a schedule change on commit, and discards the change on rollback', async () => {
      const id = AWKWARD;
      const changes: ((transaction: AnyTransaction) => Promise<unknown>)[] = [
        (transaction) =>
          recurring.create({ id, every: '1h', job: Echo, payload: { a_b: 1 } }, { transaction }),
        (transaction) => recurring.update(id, { every: '2h' }, { transaction }),
        (transaction) => recurring.pause(id, { transaction }),
        (transaction) => recurring.resume(id, { transaction }),
        (transaction) => recurring.delete(id, { transaction }),
      ];
      for (const change of changes) {
        const before = await recurring.get(id);
        await rolledBack(change);
        expect(await recurring.get(id)).toEqual(before);
        await client.transaction(async (transaction) => {
          await expect(recurring.pause('none', { transaction })).rejects.toThrow('NOT_FOUND');
          await change(transaction);
        });
        expect(await recurring.get(id)).not.toEqual(before);
      }
    });

    it('keeps a cancel and a change of a limit, and reports them, unless they are rolled back', async () => {
      const [limits, events] = [app.get(RatchetLimits), app.get(RatchetEvents)];
      const reported: unknown[] = [];
      const stops = [
        events.on('job.canceled', ({ jobId }) => reported.push(jobId)),
        events.on('limit.changed', ({ key }) => reported.push(key)),
      ];
      const keys = ['whole', 'savepoint', 'released', AWKWARD].map((key) => `${name} ${key}`);
      const [whole, savepoint, released, kept] = keys as [string, string, string, string];
      const ids = await Promise.all(
        keys.map(async (key) => (await later(undefined, key, { businessKey: key })).id),
      );
      const change = async (transaction: AnyTransaction, key: string) => [
        await scheduler.cancel({ businessKey: [key, 'none'] }, { transaction }),
        await limits.set(Tenants, { concurrency: 7 }, { key, transaction }),
      ];
      await rolledBack((transaction) => change(transaction, whole));
      const ended = await client.transaction(async (transaction) => {
        await nested(transaction, (inner) => change(inner, savepoint).then(undo));
        await nested(transaction, (inner) => change(inner, released));
        expect(await change(transaction, kept)).toEqual([{ matched: 1, changed: 1, aborted: false }, true]);
        const [row] = await client.query(transaction, `select current_setting('lock_timeout') as timeout`);
        expect(row).toEqual({ timeout: expect.not.stringMatching('2s') });
        return transaction;
      });
      await until(() => reported.length >= 4);
      for (const stop of stops) stop();
      expect(reported.sort()).toEqual([ids[2], ids[3], released, kept].sort());
      await expect(scheduler.cancel(ids[0]!, { transaction: ended })).rejects.toMatchObject(NOT_ACTIVE);
      await expect(
        limits.set(Tenants, { concurrency: 7 }, { key: whole, transaction: ended }),
      ).rejects.toMatchObject(NOT_ACTIVE);
      expect(await waiting()).toEqual([savepoint, whole]);
      const numbers = keys.map(async (key) => (await limits.get(Tenants, { key })).concurrency);
      expect(await Promise.all(numbers)).toEqual([1, 1, 7, 7]);
    });

    it('has its read-only connection replaced, or else Ratchet logs how to replace it', async () => {
      const logs = captureLogs();
      const stale = await open(database.url);
      try {
        await stale.transaction((tx) => stale.query(tx, 'set default_transaction_read_only = on'));
        const enqueue = () => stale.transaction((tx) => later(tx, 1));
        await expect(enqueue()).rejects.toThrow('25006');
        if (/Prisma|Kysely|MikroORM|postgres\.js|executor/.test(name)) {
          // The line is throttled for each kind of client.
          if (!/\$extends/.test(name))
            expect(logs.map(({ line }) => line).join()).toContain('maxLifetimeSeconds');
        } else await enqueue();
      } finally {
        await stale.close();
      }
    });

    it('keeps no job when its connection is lost between two enqueues', async () => {
      let second!: Promise<unknown>;
      let done!: Promise<unknown>;
      const work = async (tx: AnyTransaction) => {
        await later(tx, 1);
        await cutOff(tx);
        await (second = later(tx, 2));
      };
      await expect(client.transaction((tx) => (done = work(tx)))).rejects.toBeDefined();
      await Promise.allSettled([done]);
      await expect(second).rejects.toThrow(
        /^TRANSACTION_NOT_ACTIVE|^STORE_FAULT: The connection to the database was lost/,
      );
      expect(await waiting()).toEqual([]);
    });
  });

  it('does not block other schedules when it has locked 260 due schedules', async () => {
    const ids = Array.from({ length: 260 }, (_, n) => `held-${n}`);
    await Promise.all(ids.map((id) => recurring.create({ id, every: '1h', job: Echo })));
    const holder = await database.connect();
    await holder.query(`begin; update ratchet.schedule set next_at = date_trunc('second', now()); commit;
                        begin; select from ratchet.schedule for update`);
    try {
      await recurring.create({ id: 'free', every: '1s', job: Echo, overlap: 'allow' });
      await until(async () => (await recurring.occurrences('free')).length > 0);
    } finally {
      await holder.query('delete from ratchet.schedule; commit');
    }
  });

  it.each([false, true])(
    'rejects an enqueue that is queued behind a rollback on a pg client (pipeline: %s)',
    async (pipeline) => {
      const connection = new pg.Client({ connectionString: database.url, pipeline });
      await connection.connect();
      try {
        await connection.query('begin');
        await later(connection, 1);
        const rollback = connection.query('rollback');
        await expect(later(connection, 2)).rejects.toMatchObject(NOT_ACTIVE);
        await rollback;
        expect(await waiting()).toEqual([]);
      } finally {
        await connection.end();
      }
    },
  );

  describe('of pg, on which Ratchet may prepare its statement', () => {
    async function preparedAfterEnqueues(connection: pg.Client): Promise<number | null> {
      for (const n of [1, 2, 3]) {
        await connection.query('begin');
        await later(connection, n);
        await connection.query('commit');
      }
      return (await connection.query('select from pg_prepared_statements')).rowCount;
    }

    it.each(['discard all', 'deallocate all'])(
      'keeps accepting jobs after the app runs %s',
      async (reset) => {
        const connection = await database.connect();
        expect(await preparedAfterEnqueues(connection)).toBe(1);
        await connection.query(reset);
        expect(await preparedAfterEnqueues(connection)).toBe(0);
      },
    );

    it('names the cause when a DO block has deallocated the statement, and accepts the next job', async () => {
      const connection = await database.connect();
      await preparedAfterEnqueues(connection);
      await connection.query(`do 'begin execute ''deallocate all''; end'; begin`);
      await expect(later(connection, 4)).rejects.toThrow(/^STORE_FAULT: .*does not exist.*DEALLOCATE/);
      await connection.query('rollback');
      expect(await preparedAfterEnqueues(connection)).toBe(0);
    });

    it("has no prepared statement if Ratchet's own connections have detected a pooler", async () => {
      const connection = await database.connect();
      // Each new connection of Ratchet's pool gets a made-up process id.
      const pools: { connect(): Promise<object> } = pg.Pool.prototype;
      const connect = Reflect.get(pools, 'connect');
      const spy = jest.spyOn(pools, 'connect').mockImplementation(async function (this: object) {
        return Object.assign(await connect.call(this), { processID: 1 });
      });
      const shared = scheduler;
      try {
        const imports = [RatchetModule.forRoot({ connection: database.url, worker: false })];
        scheduler = (await apps.boot({ imports })).get(JobScheduler);
        expect(await preparedAfterEnqueues(connection)).toBe(0);
      } finally {
        scheduler = shared;
        spy.mockRestore();
      }
    });

    it('has no prepared statement if its process id is made up, as behind a pooler', async () => {
      const connection = Object.assign(await database.connect(), { processID: 1 });
      expect(await preparedAfterEnqueues(connection)).toBe(0);
    });
  });

  it('does not let a later statement of postgres.js overtake an enqueue that is not awaited', async () => {
    const sql = postgres(database.url, { max: 1 });
    try {
      await sql.begin((tx) => later(tx, 1));
      await sql.begin(async (tx) => {
        await tx`insert into note values ('written')`;
        await tx`savepoint a`;
        await Promise.allSettled([later(tx, 2), tx`rollback to a`.execute()]);
      });
      expect(await waiting()).toEqual([1]);
    } finally {
      await sql.end();
    }
  });

  it('does not let a single job overtake an earlier call through the same executor', async () => {
    const connection = await database.connect();
    const executor = { query: (text: string, values: unknown[]) => connection.query(text, values) };
    const options = { businessKey: 'one', onConflict: 'replace' } as const;
    await connection.query('begin');
    await later(executor, 0);
    await Promise.all([
      scheduler.enqueueMany(Echo, [{ payload: 1, options }], { transaction: executor, delay: '1h' }),
      later(executor, 2, options),
    ]);
    await connection.query('commit');
    expect(await waiting()).toEqual([0, 2]);
  });

  it('rejects an enqueue whose statement the client drops at a rollback, as postgres.js 3 does', async () => {
    const connection = await database.connect();
    await connection.query('begin');
    const sql = {
      savepoint: undo,
      async unsafe(text: string, parameters?: unknown[]): Promise<unknown> {
        if (!text.includes('insert_job')) return (await connection.query(text, parameters)).rows;
        await connection.query('rollback');
        return new Promise(() => undefined);
      },
    };
    await expect(later(sql, 1)).rejects.toMatchObject(NOT_ACTIVE);
  });

  it('rejects an enqueue when the statement after the insert aborts the transaction', async () => {
    const connection = await database.connect();
    await connection.query('begin');
    const query = (text: string, parameters: unknown[]) =>
      text.includes('j.xmin') ? connection.query('select 1 / 0') : connection.query(text, parameters);
    const stop = app.get(RatchetEvents).on('job.enqueued', () => undefined);
    await expect(later({ query }, 1).finally(stop)).rejects.toThrow('division by zero');
    await connection.query('rollback');
  });

  const PRISMA_SCOPE = Symbol.for('prisma.client.transaction.scope_context');
  it.each<[string, string, PropertyKey, unknown]>([
    ['Drizzle on node-postgres', 'tx._ of Drizzle', '_', undefined],
    ['Drizzle on node-postgres', 'tx.session of Drizzle', 'session', undefined],
    ['Knex', 'trx.client.acquireConnection of Knex', 'client', { dialect: 'postgresql', config: {} }],
    ['Knex', 'trx.client.config of Knex', 'client', { dialect: 'postgresql', acquireConnection: undo }],
    ['Kysely', 'trx.getExecutor of Kysely', 'getExecutor', undefined],
    ['Kysely', 'trx.getExecutor().adapter of Kysely', 'getExecutor', () => ({})],
    ['Prisma', 'the scope of a transaction of Prisma', PRISMA_SCOPE, undefined],
    ['Prisma', 'the scope of a transaction of Prisma', PRISMA_SCOPE, { scopeState: {} }],
    ['Sequelize', 'transaction.connection of Sequelize', 'connection', undefined],
    ['Sequelize', 'transaction.options of Sequelize', 'options', undefined],
  ])('of %s is rejected if %s has another shape', async (name, member, key, value) => {
    const subject = await SOURCES.find((source) => source.name === name)!.open(database.url);
    const changed = (tx: AnyTransaction) =>
      new Proxy(tx, { get: (_, asked): unknown => (asked === key ? value : Reflect.get(tx, asked)) });
    const enqueue = subject.transaction((tx) => later(changed(tx), 1)).finally(() => subject.close());
    await expect(enqueue).rejects.toThrow(`UNSUPPORTED_LIBRARY: Ratchet needs ${member}`);
    expect(await waiting()).toEqual([]);
  });

  it('of Prisma is rejected if it has neither a scope nor an id', async () => {
    const subject = await SOURCES.find(({ name }) => name === 'Prisma')!.open(database.url);
    const changed = (tx: AnyTransaction) =>
      new Proxy({} as AnyTransaction, {
        get: (_, key): unknown =>
          key === PRISMA_SCOPE || key === '$transaction' ? undefined : Reflect.get(tx, key),
      });
    const enqueue = subject.transaction((tx) => later(changed(tx), 1)).finally(() => subject.close());
    await expect(enqueue).rejects.toThrow(
      'UNSUPPORTED_LIBRARY: Ratchet needs the id of a transaction of Prisma',
    );
    expect(await waiting()).toEqual([]);
  });

  it('of Prisma is rejected if it names another provider than PostgreSQL', async () => {
    const subject = await SOURCES.find(({ name }) => name === 'Prisma')!.open(database.url);
    const enqueue = subject.transaction((tx) => {
      expect(Reflect.get(tx, '_activeProvider')).toBe('postgresql');
      return later(Object.create(tx, { _activeProvider: { value: 'mysql' } }) as AnyTransaction, 1);
    });
    await expect(enqueue.finally(() => subject.close())).rejects.toThrow(/FOREIGN_TRANSACTION.*mysql/);
  });

  describe('of Drizzle, whose handle still sends statements after the transaction has ended', () => {
    beforeAll(
      async () =>
        void (client = await SOURCES.find(({ name }) => name.includes('node-postgres'))!.open(database.url)),
    );
    afterAll(() => client.close());

    it('is rejected after its commit, even while its connection is in the next transaction', async () => {
      const kept = await client.transaction((tx) => later(tx, 1).then(() => tx));
      await client.transaction(() => expect(later(kept, 2)).rejects.toMatchObject(NOT_ACTIVE));
      expect(await waiting()).toEqual([1]);
    });

    it('has a single marker in ratchet.joined after several enqueues', async () => {
      await rolledBack(async (tx) => {
        for (const n of [1, 2, 3]) await later(tx, n);
        expect(await client.query(tx, `select current_setting('ratchet.joined') as marks`)).toEqual([
          { marks: expect.stringMatching(/^\w+$/) },
        ]);
      });
    });

    it('wakes the runner of a new schedule after the commit, and not before', async () => {
      const newWork = jest.spyOn(app.get(ClusterMessages, { strict: false }), 'newWork');
      // Wakeups for the jobs of the test before may still come.
      const isTold = () => newWork.mock.calls.some(([lane]) => lane !== 'default');
      await client.transaction(async (transaction) => {
        await recurring.create({ id: 'soon', every: '1h', job: Echo }, { transaction });
        expect(isTold()).toBe(false);
      });
      await until(isTold);
    });
  });
});

describe.each(SOURCES)('a transactional handler on $name', ({ name, open }) => {
  const providers = [EchoJobs, TransactionalJobs];
  const moduleOn = ({ source }: Subject) =>
    RatchetModule.forRootAsync({
      useFactory: () => ({ connection: database.url, poll, handlerTransactions: source }),
    });
  const run = async (work: typeof body, definition = Work): Promise<unknown> => {
    body = work;
    return (await scheduler.enqueue(definition)).result();
  };

  beforeAll(async () => {
    client = await open(database.url);
    app = await apps.boot({ imports: [moduleOn(client)], providers });
    scheduler = app.get(JobScheduler);
  });
  afterAll(async () => {
    await apps.closeAll();
    await client.close();
  });

  it("commits its writes and child jobs together with the job's outcome", async () => {
    let child!: JobHandle;
    const result = await run(async (ctx) => {
      await note(ctx.transaction, 'kept');
      await nested(ctx.transaction, (inner) => note(inner, 'undone').then(undo));
      child = await ctx.enqueue(Echo, 'child');
      await expect(child.result()).rejects.toMatchObject({ code: 'RESULT_OF_UNCOMMITTED' });
      expect(() => (ctx as unknown as TransactionalJobContext).manager).toThrow('Use ctx.transaction');
      return AWKWARD;
    });
    expect([result, await notes(), await child.result()]).toEqual([AWKWARD, ['kept'], 'child']);
  });

  it("can be a step, which commits its writes together with the step's record", async () => {
    const result = await (await scheduler.enqueueNamed('steps')).result();
    expect([result, await notes()]).toEqual([AWKWARD, ['attempt 2']]);
  });

  it('replaces read-only connections of the pool without using a retry', async () => {
    await makePoolReadOnly();
    const result = run((ctx) => note(ctx.transaction, 'kept').then(() => ctx.execution));
    expect([await result, await notes()]).toEqual([1, ['kept']]);
  });

  it('eventually fails when it writes after making its own transaction read-only', async () => {
    const failing = run(async ({ transaction }) => {
      await client.query(transaction, 'set transaction read only');
      await note(transaction, 'lost');
    });
    await expect(failing).rejects.toThrow('after 4 executions (1 failure');
  });

  it('is postponed without using a retry when the disk is full', async () => {
    body = (ctx) => client.query(ctx.transaction, `do 'begin raise disk_full; end'`);
    const { id } = await scheduler.enqueue(Work);
    await until(async () => !['running', 'queued'].includes((await scheduler.explain(id)).reason));
    expect(await scheduler.explain(id)).toMatchObject({ reason: 'database_fault' });
    expect(await scheduler.get(id)).toMatchObject({ status: 'pending', failures: 0 });
  });

  it('runs at the isolation level that it declares', async () => {
    const level = (ctx: Context) =>
      client.query(ctx.transaction, `select current_setting('transaction_isolation') as level`);
    expect(await run(level, Strict)).toEqual([{ level: 'serializable' }]);
  });

  it.each<[string, (tx: AnyTransaction) => Promise<unknown>, RegExp]>([
    ['throws', undo, /undone/],
    [
      'swallows a failed statement',
      (tx) => client.query(tx, 'select 1 / 0').catch(() => 0),
      /TRANSACTION_BROKEN/,
    ],
    ['breaks a deferred constraint', (tx) => note(tx, 'lost'), /duplicate key/],
    ['rolls back by itself', (tx) => client.query(tx, 'rollback'), /TRANSACTION_ENDED_BY_HANDLER/],
    ['loses its connection', cutOff, /TRANSACTION_CUT_OFF/],
  ])('keeps no writes and no child jobs when it %s', async (_, mishap, error) => {
    const failing = run(async (ctx) => {
      await note(ctx.transaction, 'lost');
      await ctx.enqueue(Echo, 1, { delay: '1h' });
      await mishap(ctx.transaction);
    });
    await expect(failing).rejects.toThrow(error);
    expect([await notes(), await waiting()]).toEqual([[], []]);
  });

  it.each<[string, (tx: AnyTransaction) => Promise<unknown>]>([
    [
      'during a statement',
      (tx) => client.query(tx, 'select pg_terminate_backend(pg_backend_pid()), pg_sleep(9)::text'),
    ],
    ['before a statement', (tx) => cutOff(tx).then(() => note(tx, 'lost'))],
  ])('is postponed once when its connection is closed %s', async (_, mishap) => {
    body = (ctx) => mishap(ctx.transaction);
    const { id } = await scheduler.enqueue(Work);
    await hurry(scheduler, id);
    expect(await outcomesOf(scheduler, id)).toEqual(['snoozed', 'failed']);
  });

  it('has its running statement canceled when the job is canceled, and cannot write afterwards', async () => {
    const asleep = async () =>
      (
        await column(
          `select 1 from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'`,
        )
      ).length;
    const woken = new Promise<Context>((resolve) => {
      body = (ctx) => client.query(ctx.transaction, 'select pg_sleep(100)::text').finally(() => resolve(ctx));
    });
    const { id } = await scheduler.enqueue(Work);
    await until(async () => (await asleep()) > 0);
    await scheduler.cancel(id);
    await expect(note((await woken).transaction, 'late')).rejects.toBeDefined();
    await expect(note((await woken).transaction, 'later')).rejects.toBeDefined();
    expect(await notes()).toEqual([]);
  });

  it('leaves connections of the pool free for other queries', async () => {
    expect(client.source!.poolSize).toBe(POOL_SIZE);
    body = (ctx) => client.transaction((second) => note(second, ctx.jobId));
    const jobs = await scheduler.enqueueMany(
      Work,
      Array.from({ length: 2 * POOL_SIZE }, () => ({ payload: undefined })),
    );
    await Promise.all(jobs.map((job) => job.result()));
    expect(await notes()).toHaveLength(2 * POOL_SIZE);
  });

  if (name === 'MikroORM') {
    it('has its entities flushed before the outcome is committed', async () => {
      await run(async (ctx) => void (ctx.transaction as EntityManager).create(Note, { text: 'entity' }));
      expect(await notes()).toEqual(['entity']);
    });
  }

  it("runs in the test kit, which also accepts a caller's transaction", async () => {
    await apps.closeAll();
    body = (ctx) => note(ctx.transaction, 'by hand');
    const kits = [
      { job: Work, kit: await apps.boot({ imports: [moduleOn(client)], providers }, manualRatchet) },
      { job: Echo, kit: await apps.boot({ imports: [RatchetTestingModule.forRoot()], providers }) },
    ];
    for (const { job, kit } of kits) {
      await client.transaction(async (transaction) => {
        await kit.get(JobScheduler).enqueue(job as typeof Work, undefined, { transaction });
        await kit.get(RecurringScheduler).create({ id: 'kit', every: '1h', job: Echo }, { transaction });
      });
      expect(await RatchetTester.of(kit).runNext()).toMatchObject({ outcome: 'succeeded' });
    }
    expect(await notes()).toEqual(['by hand']);
  });
});
