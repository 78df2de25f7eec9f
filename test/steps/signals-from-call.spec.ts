import { randomUUID } from 'node:crypto';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext, type JobHandle, type JobScheduler } from 'nestjs-ratchet';
import { PostgresJobStore } from '../../lib/stores/postgres/postgres-job-store.js';
import { StoreError } from '../../lib/store/store-fault.js';
import { deferred } from '../support/engine-node.js';
import { PostgresApps } from '../support/postgres-apps.js';
import { Answered } from './support.js';

const apps = new PostgresApps();
const Listen = defineJob<number, string>('listen');
const buffered = { durability: 'buffered' } as const;

afterEach(() => void jest.restoreAllMocks());

/** The job answers with the first signal of its key that counts. */
async function listen(key: number, ctx: JobContext): Promise<string> {
  return (await ctx.waitForSignal('answer', Answered.for(key), { timeout: '1s' }))?.by ?? 'missed';
}

async function boot() {
  const { scheduler } = await apps.boot({ listen: [Listen, listen] });
  const { scheduler: other } = await apps.boot({}, { worker: false });
  return { scheduler, other };
}

const send = (scheduler: JobScheduler, key: number, by: string) =>
  scheduler.signal(Answered, { by }, { key });
const resultsOf = (jobs: readonly JobHandle[]) => Promise.all(jobs.map((job) => job.result()));

describe('a signal counts from the call of enqueue, and not before', () => {
  it('right after a buffered enqueue, in the same app and in another', async () => {
    const { scheduler, other } = await boot();
    const jobs: JobHandle[] = [];
    for (let key = 0; key < 40; key += 1) {
      const sender = key % 2 === 0 ? scheduler : other;
      await send(sender, key, 'before');
      const job = await scheduler.enqueue(Listen, key, buffered);
      await send(sender, key, 'after');
      await job.saved;
      jobs.push(job);
    }
    expect(await resultsOf(jobs)).toEqual(jobs.map(() => 'after'));
  });

  it('when buffered jobs wait out an outage on a node whose clock is an hour wrong', async () => {
    const { scheduler, other } = await boot();
    const { now } = Date;
    jest.spyOn(Date, 'now').mockImplementation(() => now() + 3_600_000);
    const outage = jest
      .spyOn(PostgresJobStore.prototype, 'insert')
      .mockRejectedValue(new StoreError('unavailable', 'STORE_FAULT: away', 'ECONNREFUSED'));
    const jobs: JobHandle[] = [];
    for (let key = 0; key < 3; key += 1) {
      await send(other, key, 'before');
      jobs.push(...(await scheduler.enqueueMany(Listen, [{ payload: key }, { payload: key }], buffered)));
      await send(other, key, 'after');
    }
    outage.mockRestore();
    expect(await resultsOf(jobs)).toEqual(jobs.map(() => 'after'));
  });

  it('when the insert waits for a connection', async () => {
    const { scheduler: busy } = await apps.boot({}, { worker: false });
    const { scheduler: other } = await apps.boot({}, { worker: false });
    await send(other, 1, 'before');
    const lock = await apps.database.connect();
    await lock.query('begin; lock table ratchet.step');
    const reads = Array.from({ length: 30 }, () => busy.steps(randomUUID()));
    const enqueuing = busy.enqueue(Listen, 1);
    await apps.database.query('select pg_sleep(0.2)');
    await send(other, 1, 'after');
    expect(await other.count()).toBe(0);
    await lock.end();
    await Promise.all([...reads, apps.boot({ listen: [Listen, listen] })]);
    expect(await (await enqueuing).result()).toBe('after');
  });

  it('and buffered jobs of an ordered queue are created in the order of their calls', async () => {
    const Ordered = defineJob<number>('ordered', { concurrency: 1 });
    const { scheduler } = await apps.boot({}, { worker: false });
    const jobs = await Promise.all(
      Array.from({ length: 2_500 }, (_, n) => scheduler.enqueue(Ordered, n, buffered)),
    );
    await Promise.all(jobs.map(({ saved }) => saved));
    const rows = await apps.database.query(
      'select id from ratchet.job where line_order > 0 order by created_at, id',
    );
    expect(rows.map(({ id }) => id)).toEqual(jobs.map(({ id }) => id));
  });

  it("when the insert waits for its turn in the caller's transaction", async () => {
    const { scheduler, other } = await boot();
    const transaction = await apps.database.connect();
    await transaction.query('begin');
    await send(other, 1, 'before');
    const checked = deferred();
    const validate = (value: unknown) => checked.promise.then(() => ({ value }));
    const Slow = defineJob('slow', { schema: { '~standard': { version: 1, vendor: 'test', validate } } });
    const first = scheduler.enqueue(Slow, 0, { transaction, delay: '1h' });
    const second = scheduler.enqueue(Listen, 1, { transaction });
    await apps.database.query('select pg_sleep(0.2)');
    await send(other, 1, 'after');
    checked.resolve();
    const [, job] = await Promise.all([first, second]);
    await transaction.query('commit');
    await transaction.end();
    expect(await job.result()).toBe('after');
  });
});
