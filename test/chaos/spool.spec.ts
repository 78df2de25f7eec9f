import { afterAll, beforeAll, expect, it } from '@jest/globals';
import { defineJob, RatchetInstances, RatchetModule } from 'nestjs-ratchet';
import { type Mutation } from '../support/compile.mjs';
import { type TestDatabase } from '../support/database.js';
import { HandlerApps, type Options } from '../support/handler-app.js';
import { createMigratedDatabase } from '../support/migrated-database.js';
import { createTestStore } from '../support/test-store.js';
import { until } from '../support/until.js';
import { size } from './chaos-fixture.js';
import { OwnServer } from './own-server.js';
import { compileLibrary, WorkerProcess } from './worker-process.js';

const JOBS = size(120, 600);
const Count = defineJob<number>('chaos.count', { history: 'drop' });
/** The jobs leave no history, so only the receipt shows that a job was restored. */
const NO_RECEIPTS: Mutation = {
  file: 'insert/restore.ts',
  from: 'receipts.length < jobs.length',
  to: 'false',
};

const server = new OwnServer();
let spareDatabase: TestDatabase;
let mainUrl: string;
beforeAll(async () => {
  spareDatabase = await createMigratedDatabase();
  await server.open();
  mainUrl = process.env['RATCHET_TEST_DATABASE_URL']!;
}, 120_000);
afterAll(async () => {
  await server.close();
  await spareDatabase.drop();
}, 60_000);

const apps = new (class extends HandlerApps {
  protected override createStore = () => createTestStore('memory');
  protected override storeOption = (): Options => ({ connection: mainUrl });
})();

/** Returns how often each job ran. The first mover is killed between a commit and its acknowledgement. */
async function spoolAndKill(jobs: number, library: string): Promise<number[]> {
  const runs = Array<number>(jobs).fill(0);
  const { app, scheduler } = await apps.boot(
    { count: [Count, (no: number) => void (runs[no]! += 1)] },
    { spool: { instance: 'spare', timeout: '1m' }, poll: { burst: 50, min: 100, max: 200 } },
    { imports: [RatchetModule.forRoot({ name: 'spare', connection: spareDatabase.url, worker: false })] },
  );
  const spare = app.get(RatchetInstances).get('spare').scheduler;
  const isEmpty = async (instance: typeof spare) => (await instance.count().catch(() => 1)) === 0;
  const startMover = (options: Record<string, unknown>) =>
    new WorkerProcess({
      library,
      url: mainUrl,
      sideUrl: spareDatabase.url,
      nodeId: 'mover',
      options,
      script: './spool-worker.mjs',
    });
  await server.stop('fast');
  const handles = await Promise.all(runs.map((_, no) => scheduler.enqueue(Count, no)));
  expect(handles.filter(({ spooled }) => spooled)).toHaveLength(jobs);
  await server.start();
  const first = startMover({ killAt: jobs / 2 });
  await until(() => !first.alive, 60_000).finally(() => first.end());
  expect(first.crashed).toBe(true);
  await until(() => isEmpty(scheduler), 60_000);
  const second = startMover({});
  await until(() => isEmpty(spare), 60_000).finally(() => second.end());
  await until(() => isEmpty(scheduler), 60_000);
  return runs;
}

it('spooled jobs run once each, although the mover is killed before it acknowledges', async () => {
  expect(await spoolAndKill(JOBS, compileLibrary('spool'))).toEqual(Array(JOBS).fill(1));
}, 180_000);

it('control: without receipts, a job of the killed mover runs twice', async () => {
  const runs = await spoolAndKill(JOBS, compileLibrary('spool-control', [NO_RECEIPTS]));
  expect(runs).toContain(2);
}, 180_000);
