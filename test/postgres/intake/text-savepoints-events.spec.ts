import { afterAll, beforeAll, beforeEach, describe, expect, it } from '@jest/globals';
import { type EntityManager } from 'typeorm';
import { defineJob } from '../../../lib/jobs/definition/define-job.js';
import { DataSourceTransactions } from '../../../lib/stores/postgres/transactions/data-source-transactions.js';
import { createRatchetDatabase, type RatchetDatabase } from './ratchet-database.js';
import { TYPEORM_VERSIONS } from './typeorm-versions.js';
import { testLogger } from '../../support/test-logger.js';

const Note = defineJob('note');

describe.each(TYPEORM_VERSIONS)('job.enqueued with TypeORM $version', ({ make }) => {
  let app: RatchetDatabase;
  let emitted: string[];
  let statements: string[];

  beforeAll(async () => {
    app = await createRatchetDatabase({ make });
    app.events.on('enqueued', ({ jobId }) => void emitted.push(jobId));
    app.source.subscribers.push({ beforeQuery: ({ query }) => void statements.push(query) });
  });
  afterAll(() => app.close());
  beforeEach(async () => {
    emitted = [];
    statements = [];
    await app.database.query('truncate ratchet.job');
  });

  const enqueue = async (transaction: EntityManager): Promise<string> =>
    (await app.scheduler.enqueue(Note, undefined, { transaction })).id;

  it('is emitted only for the jobs that a raw rollback to a savepoint has left', async () => {
    const kept = await app.source.transaction(async (manager) => {
      const before = await enqueue(manager);
      await manager.query('SAVEPOINT x');
      await enqueue(manager);
      await enqueue(manager);
      await manager.query('ROLLBACK TO SAVEPOINT x');
      return [before, await enqueue(manager)];
    });
    expect((await app.live()).map(({ id }) => id)).toEqual(kept);
    expect(emitted).toEqual(kept);
  });

  it('is not emitted after a raw rollback inside a nested transaction', async () => {
    await app.source.transaction((outer) =>
      outer.transaction(async (manager) => {
        await manager.query('SAVEPOINT x');
        await enqueue(manager);
        await manager.query('ROLLBACK TO SAVEPOINT x');
      }),
    );
    expect(emitted).toEqual([]);
  });

  it('is emitted only for the jobs that a raw rollback has left in the transaction of a handler', async () => {
    const transactions = new DataSourceTransactions(app.source, testLogger());
    const begun = (await transactions.begin({
      owner: 'test',
      wanted: () => Promise.resolve(true),
    } as never))!;
    const manager = begun.handle as EntityManager;
    const kept = await enqueue(manager);
    await manager.query('SAVEPOINT x');
    await enqueue(manager);
    await manager.query('ROLLBACK TO SAVEPOINT x');
    await begun.close();
    const end = await begun.commit(() => Promise.resolve(true)).finally(() => begun.end());
    expect(end).toBe('committed');
    expect(emitted).toEqual([kept]);
  });

  it('is not emitted after ROLLBACK AND CHAIN', async () => {
    await app.source.transaction(async (manager) => {
      await enqueue(manager);
      await manager.query('ROLLBACK AND CHAIN');
    });
    expect(emitted).toEqual([]);
  });

  it('is not emitted, and the commit does not reject, if a statement fails after a raw rollback', async () => {
    await app.source.transaction(async (manager) => {
      await enqueue(manager);
      await manager.query('SAVEPOINT x');
      await manager.query('ROLLBACK TO SAVEPOINT x');
      await manager.query('select 1 / 0').catch(() => undefined);
    });
    expect(emitted).toEqual([]);
  });

  it('needs no query before the commit if only TypeORM has rolled back a savepoint', async () => {
    const kept = await app.source.transaction(async (manager) => {
      const id = await enqueue(manager);
      await manager.transaction(() => Promise.reject(new Error('inner fails'))).catch(() => undefined);
      statements = [];
      return id;
    });
    expect(statements).toEqual(['COMMIT']);
    expect(emitted).toEqual([kept]);
  });
});
