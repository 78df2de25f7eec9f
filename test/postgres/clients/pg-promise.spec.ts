import { createRequire } from 'node:module';
import { PostgresApps } from '../../support/postgres-apps.js';

interface Database {
  query(text: string): Promise<unknown>;
  tx<T>(work: (t: Database) => Promise<T> | T): Promise<T>;
  task<T>(work: (t: Database) => Promise<T>): Promise<T>;
  connect(): Promise<Database & { done(): void }>;
  readonly $pool: { end(): Promise<void> };
}

const open = (createRequire(import.meta.url)('pg-promise') as () => (url: string) => Database)();
const apps = new PostgresApps();
const AWKWARD = `$1 $2:name \${a} 'b' {c,NULL} \\`;
const NOT_ACTIVE = { code: 'TRANSACTION_NOT_ACTIVE' };

async function boot(
  test: (
    db: Database,
    enqueue: (transaction?: Database, payload?: string) => Promise<unknown>,
  ) => Promise<void>,
) {
  const db = open(apps.database.url);
  const { scheduler } = await apps.boot({}, { worker: false, transaction: () => db as never });
  try {
    await test(db, (transaction, payload) => scheduler.enqueueNamed('any', payload, { transaction }));
  } finally {
    await db.$pool.end();
  }
  return (await apps.database.query('select payload from ratchet.job order by id')).map(
    (row) => row['payload'],
  );
}

it("pg-promise's database object and tasks are rejected as a transaction, and an ambient database object is ignored", async () => {
  const payloads = await boot(async (db, enqueue) => {
    await expect(enqueue(db)).rejects.toThrow(/TRANSACTION_NOT_ACTIVE.*pg-promise.*db\.tx/);
    await expect(db.task(enqueue)).rejects.toThrow(/TRANSACTION_NOT_ACTIVE.*pg-promise/);
    await enqueue(undefined, 'on its own');
  });
  expect(payloads).toEqual(['on its own']);
});

it('a job commits and rolls back with a transaction or savepoint of pg-promise, and an ended transaction is rejected', async () => {
  const undone = async (work: Promise<unknown>): Promise<never> => {
    await work;
    throw new Error('undone');
  };
  const payloads = await boot(async (db, enqueue) => {
    await expect(db.tx((t) => undone(enqueue(t, 'rolled back')))).rejects.toThrow('undone');
    const kept = await db.tx(async (t) => {
      await enqueue(t, AWKWARD);
      await expect(t.tx((inner) => undone(enqueue(inner, 'savepoint')))).rejects.toThrow('undone');
      await t.task((task) => enqueue(task, 'task in a transaction'));
      await expect(enqueue(await t.tx((inner) => inner))).rejects.toMatchObject(NOT_ACTIVE);
      return t;
    });
    await expect(enqueue(kept)).rejects.toMatchObject(NOT_ACTIVE);
    const shared = await db.connect();
    await shared.query('begin');
    await enqueue(shared, 'after BEGIN');
    await shared.query('commit');
    shared.done();
  });
  expect(payloads).toEqual([AWKWARD, 'task in a transaction', 'after BEGIN']);
});
