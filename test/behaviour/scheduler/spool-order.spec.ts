import { describe, expect, it, jest } from '@jest/globals';
import { defineJob, RatchetEvents, RatchetInstances, RatchetModule } from 'nestjs-ratchet';
import { memoryStore } from 'nestjs-ratchet/memory';
import { ENCRYPTED_STORE } from '../../../lib/nest/ports.js';
import { StoreError } from '../../../lib/store/faults/store-fault.js';
import type { StoreConnection } from '../../../lib/store/store.js';
import { connectionOf, HandlerApps, type Options } from '../../support/handler-app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';

const Book = defineJob<number>('book', { concurrency: { limit: 1, key: () => 'account' } });
const NUMBERS = Array.from({ length: 30 }, (_, no) => no);
const down = (): StoreError => new StoreError('unavailable', 'down', undefined);

const apps = new HandlerApps();

/** Boots a process without the definition, whose inserts fail. */
async function bootProducer(...[options, more]: [Options, Parameters<HandlerApps['boot']>[2]?]) {
  const { app, scheduler } = await apps.boot({}, { worker: false, ...options }, more);
  jest.spyOn(connectionOf(app).jobs, 'insert').mockRejectedValue(down());
  return { app, scheduler, jobs: app.get<StoreConnection>(ENCRYPTED_STORE).jobs };
}

describe('the entries in a spare instance', () => {
  it.each(['one after another', 'at once'])(
    'are restored in order for calls that were made %s',
    async (how) => {
      const runs: number[] = [];
      const store = memoryStore();
      await apps.boot({ book: [Book, (no: number) => void runs.push(no)] }, { store });
      const { app, scheduler, jobs } = await bootProducer(
        { store, spool: { instance: 'spare' } },
        { imports: [RatchetModule.forRoot({ name: 'spare', store: apps.testStore.store })] },
      );
      const restore = jobs.restore.bind(jobs);
      const spy = jest.spyOn(jobs, 'restore').mockRejectedValue(down());
      const now = jest.spyOn(jobs, 'now').mockRejectedValue(down());
      if (how === 'at once') await Promise.all(NUMBERS.map((no) => scheduler.enqueueNamed('book', no)));
      else for (const no of NUMBERS) await scheduler.enqueueNamed('book', no);
      const restored: number[] = [];
      now.mockRestore();
      // As on a busy machine, the restores take different times.
      spy.mockImplementation(async (given) => {
        const no = Number(given[0]!.payload);
        await sleep(no % 3 === 0 ? 40 : 0);
        restored.push(no);
        return restore(given);
      });
      await until(() => runs.length === 30);
      expect([restored, runs, apps.lines(/out of order/)]).toEqual([NUMBERS, NUMBERS, []]);
      await until(async () => (await app.get(RatchetInstances).get('spare').scheduler.count()) === 0);
    },
  );

  it('do not wait for an entry with another job name', async () => {
    const { scheduler, jobs } = await bootProducer(
      { store: memoryStore(), spool: { instance: 'spare' } },
      { imports: [RatchetModule.forRoot({ name: 'spare', store: apps.testStore.store })] },
    );
    const restore = jobs.restore.bind(jobs);
    jest
      .spyOn(jobs, 'restore')
      .mockImplementation((given) => (given[0]!.name === 'book' ? Promise.reject(down()) : restore(given)));
    const [stuck, other] = await Promise.all([
      scheduler.enqueueNamed('book', 1),
      scheduler.enqueueNamed('mail', 2),
    ]);
    await until(() => scheduler.get(other.id));
    expect(await scheduler.get(stuck.id)).toBeUndefined();
  });
});

describe('the entries of spool.put', () => {
  async function spoolCalls(count: number, hasClock = true) {
    const entries: string[] = [];
    const store = memoryStore();
    if (!hasClock) {
      const connect = store.connect.bind(store);
      jest.spyOn(store, 'connect').mockImplementation(async (context) => {
        const connection = await connect(context);
        jest.spyOn(connection.jobs, 'now').mockRejectedValue(down());
        return connection;
      });
    }
    const { scheduler } = await bootProducer({ store, spool: { put: async (entry) => entries.push(entry) } });
    const ids: string[] = [];
    for (const no of NUMBERS.slice(0, count)) ids.push((await scheduler.enqueueNamed('book', no)).id);
    return { entries, ids };
  }

  it('are restored in order if restore is called for all of them at once', async () => {
    const { entries, ids } = await spoolCalls(30);
    const { app, scheduler } = await apps.boot({}, { worker: false });
    const restored: string[] = [];
    app.get(RatchetEvents).on('job.enqueued', ({ jobId }) => void restored.push(jobId));
    await Promise.all(entries.toReversed().map((entry) => scheduler.restore(entry)));
    const runs: number[] = [];
    await apps.boot({ book: [Book, (no: number) => void runs.push(no)] });
    await until(() => runs.length === 30);
    expect([restored, runs, apps.lines(/out of order/)]).toEqual([ids, NUMBERS, []]);
  });

  it('keep the order of their calls although each restore measures the clock with another error', async () => {
    const { entries, ids } = await spoolCalls(3, false);
    // The first call is dated much earlier, because it has waited for the database.
    for (const list of [entries, ids]) list.shift();
    const { app, scheduler } = await apps.boot({}, { worker: false });
    await scheduler.restore(entries[0]!);
    const { jobs } = app.get<StoreConnection>(ENCRYPTED_STORE);
    const now = jobs.now.bind(jobs);
    jest.spyOn(jobs, 'now').mockImplementationOnce(() => now().finally(() => sleep(300)));
    await scheduler.restore(entries[1]!);
    const [first, second] = await Promise.all(ids.map((id) => scheduler.get(id)));
    expect(second!.createdAt.getTime()).toBeGreaterThanOrEqual(first!.createdAt.getTime());
  });

  it('cause a warning if an entry arrives before an earlier one', async () => {
    const { entries, ids } = await spoolCalls(2);
    const { scheduler } = await apps.boot({}, { worker: false });
    await scheduler.restore(entries[1]!);
    expect(apps.lines(/out of order/)).toEqual([expect.stringContaining(`before the earlier job ${ids[0]}`)]);
  });

  it.each(['with', 'without'])(
    'cause a warning in a mover %s the handler, if a later job has reached the database first',
    async (has) => {
      const { entries } = await spoolCalls(1);
      const { scheduler } = await apps.boot(has === 'with' ? { book: [Book, () => undefined] } : {});
      const { id } = await scheduler.enqueue(Book, 1);
      await scheduler.restore(entries[0]!);
      expect(apps.lines(/out of order/)).toEqual([expect.stringContaining(`after the later job ${id}`)]);
    },
  );

  it('cause no warning for a job without an ordered limit', async () => {
    const { entries } = await spoolCalls(2);
    const { scheduler } = await apps.boot({ book: () => undefined });
    for (const entry of entries.toReversed()) await scheduler.restore(entry);
    expect(apps.lines(/out of order/)).toEqual([]);
  });
});
