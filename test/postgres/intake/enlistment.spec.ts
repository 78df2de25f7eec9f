import { afterAll, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { type DataSource } from 'typeorm';
import { CallersTransactions } from '../../../lib/stores/postgres/transactions/callers-transactions.js';
import { Enlistment } from '../../../lib/stores/postgres/transactions/enlistment.js';
import { JoinedTransaction } from '../../../lib/stores/postgres/transactions/joined-transactions.js';
import { TransactionEnd } from '../../../lib/store/transactions/transaction-end.js';
import { type QueryRunnerShape } from '../../../lib/stores/postgres/clients/typeorm.js';
import { type StoreTransaction } from '../../../lib/store/transactions/sql-transaction.js';
import { createTestDatabase, type TestDatabase } from '../../support/database.js';
import { testLogger } from '../../support/test-logger.js';
import { TYPEORM_VERSIONS } from './typeorm-versions.js';
import { type PostgresJobStore } from '../../../lib/stores/postgres/postgres-job-store.js';

function ambientOf(ambient: () => unknown): unknown {
  const handle = ambient();
  return new CallersTransactions({} as PostgresJobStore, testLogger()).isOpen(handle) ? handle : undefined;
}

describe.each(TYPEORM_VERSIONS)('Enlistment with TypeORM $version', ({ make }) => {
  let database: TestDatabase;
  let source: DataSource;
  let ambient: unknown;
  let reached: boolean;
  let asked: number;
  let enlistment: Enlistment;

  const reaches = (transaction: StoreTransaction): Promise<boolean> => {
    asked += 1;
    return transaction.query('select 1', []).then(() => reached);
  };

  const join = (runner: QueryRunnerShape): JoinedTransaction =>
    new JoinedTransaction(runner, new TransactionEnd({ owns: () => false }));
  const find = async (given: unknown): Promise<JoinedTransaction | undefined> => {
    const handle = given ?? ambientOf(() => ambient);
    if (handle === undefined) return undefined;
    const joined = enlistment.find(handle);
    await enlistment.requireSameDatabase(joined);
    return joined;
  };

  beforeAll(async () => {
    database = await createTestDatabase();
    await database.query('create table note (id int)');
    source = make(database.url);
    await source.initialize();
  });
  afterAll(async () => {
    await source.destroy();
    await database.drop();
  });
  beforeEach(() => {
    ambient = undefined;
    reached = true;
    asked = 0;
    enlistment = new Enlistment({ dataSource: source, reaches, join });
  });

  it('finds no transaction when none is passed and none is ambient', async () => {
    await expect(find(undefined)).resolves.toBeUndefined();
    ambient = source.manager;
    await expect(find(undefined)).resolves.toBeUndefined();
    ambient = null;
    await expect(find(undefined)).resolves.toBeUndefined();
  });

  it('joins a transaction through its manager, its query runner, or the module option', async () => {
    await source.transaction(async (tx) => {
      expect((await find(tx))?.runner).toBe(tx.queryRunner);
      expect((await find(tx.queryRunner))?.runner).toBe(tx.queryRunner);
      ambient = tx;
      expect((await find(undefined))?.runner).toBe(tx.queryRunner);
    });
    expect(asked).toBe(0);
  });

  it('writes in the joined transaction, and returns rows for INSERT, UPDATE and DELETE', async () => {
    await source
      .transaction(async (tx) => {
        const transaction = (await find(tx))!;
        expect(await transaction.query('insert into note values ($1) returning id', [1])).toEqual([
          { id: 1 },
        ]);
        expect(await transaction.query('update note set id = 2 returning id', [])).toEqual([{ id: 2 }]);
        expect(await transaction.query('delete from note where false returning id', [])).toEqual([]);
        throw new Error('roll back');
      })
      .catch(() => undefined);
    expect(await database.query('select * from note')).toEqual([]);
  });

  it('rejects a value that is not an active transaction', async () => {
    const runner = source.createQueryRunner();
    const strangers = [source.manager, source, runner, runner.manager, () => undefined, {}, 'tx', 1];
    for (const given of strangers) {
      await expect(find(given)).rejects.toMatchObject({ code: 'TRANSACTION_NOT_ACTIVE' });
    }
    await runner.release();
  });

  it('rejects a query runner whose transaction has ended or whose connection was released', async () => {
    const runner = source.createQueryRunner();
    await runner.startTransaction();
    await runner.commitTransaction();
    await expect(find(runner)).rejects.toMatchObject({ code: 'TRANSACTION_NOT_ACTIVE' });
    await runner.release();
    await expect(find(runner)).rejects.toMatchObject({ code: 'TRANSACTION_RELEASED' });
    const over = await source.transaction((tx) => Promise.resolve(tx));
    await expect(find(over)).rejects.toMatchObject({ code: 'TRANSACTION_RELEASED' });
  });

  it('rejects a transaction whose backend was terminated, and says that its connection was lost', async () => {
    const runner = source.createQueryRunner();
    await runner.startTransaction();
    const [backend] = (await runner.query('select pg_backend_pid() as pid')) as { pid: number }[];
    await database.query('select pg_terminate_backend($1)', [backend!.pid]);
    while (!runner.isReleased) await new Promise((resolve) => setImmediate(resolve));
    await expect(find(runner)).rejects.toMatchObject({
      code: 'TRANSACTION_NOT_ACTIVE',
      message: expect.stringContaining('Its connection was lost'),
    });
    // Nor is it passed over when it is the ambient one: the job would be committed although its transaction is not.
    ambient = runner.manager;
    await expect(find(undefined)).rejects.toMatchObject({ code: 'TRANSACTION_NOT_ACTIVE' });
  });

  it("checks only once whether a transaction of another DataSource can reach Ratchet's tables", async () => {
    enlistment = new Enlistment({ dataSource: undefined, reaches, join });
    await source.transaction(async (tx) => {
      expect(await find(tx)).toBeDefined();
      expect(await find(tx)).toBeDefined();
    });
    expect(asked).toBe(1);
  });

  it("names the database of a transaction that cannot reach Ratchet's tables", async () => {
    reached = false;
    enlistment = new Enlistment({ dataSource: undefined, reaches, join });
    await source.transaction(async (tx) => {
      await expect(find(tx)).rejects.toMatchObject({
        code: 'FOREIGN_TRANSACTION',
        message: expect.stringContaining(database.name),
      });
      await tx.query('select 1');
    });
  });

  it('rethrows an error that the module option throws', () => {
    expect(() =>
      ambientOf(() => {
        throw new Error('no store');
      }),
    ).toThrow('no store');
  });
});
