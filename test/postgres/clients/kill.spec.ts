import { expect, it } from '@jest/globals';
import { compileLibrary, WorkerProcess } from '../../chaos/worker-process.js';
import { createMigratedDatabase } from '../../support/migrated-database.js';

it('after a kill -9 inside a transactional handler on Drizzle, only the writes of the second execution remain', async () => {
  const library = compileLibrary('clients');
  const database = await createMigratedDatabase();
  const { url } = database;
  const killAt = async (moment: string): Promise<void> => {
    const worker = new WorkerProcess({
      library,
      url,
      sideUrl: url,
      nodeId: 'one',
      options: {},
      script: '../postgres/clients/drizzle-worker.mjs',
    });
    await worker.until(({ event }) => event === moment).finally(() => worker.kill('SIGKILL'));
    await worker.exited;
  };
  try {
    await database.query('create table payment (execution int)');
    await killAt('begin');
    await killAt('ended');
    expect(await database.query('select * from payment')).toEqual([{ execution: 2 }]);
    expect(await database.query('select name, payload from ratchet.job')).toEqual([
      { name: 'receipt', payload: 2 },
    ]);
    expect(await database.query('select outcome, crashes from ratchet.job_history')).toEqual([
      { outcome: 'succeeded', crashes: 1 },
    ]);
  } finally {
    await database.drop();
  }
}, 120_000);
