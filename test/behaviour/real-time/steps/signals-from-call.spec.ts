/**
 * These tests run alone. The MongoDB store dates an enqueue by an estimate of the server's clock. On a busy machine that estimate is too
 * far behind to tell the enqueue from a signal that was sent just before.
 */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobHandle } from 'nestjs-ratchet';
import { StoreError } from '../../../../lib/store/faults/store-fault.js';
import { deferred } from '../../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../../support/handler-app.js';
import { itWithTransactions } from '../../../support/test-store.js';
import { sleep, useRealTime } from '../../../support/time.js';
import { listen, Listen, send } from '../../steps/listen.js';

const apps = new HandlerApps();
const buffered = { durability: 'buffered' } as const;

afterEach(() => void jest.restoreAllMocks());

async function boot() {
  const { app, scheduler } = await apps.boot({ listen: [Listen, listen] });
  const { scheduler: other } = await apps.boot({}, { worker: false });
  return { app, scheduler, other };
}

const resultsOf = (jobs: readonly JobHandle[]) => Promise.all(jobs.map((job) => job.result()));

describe('a job receives only the signals sent after its enqueue call', () => {
  it('when the signal directly follows a buffered enqueue, from the same app or from another', async () => {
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

  describe('with a wrong system clock', () => {
    // Virtual time does not read `Date.now`.
    useRealTime();

    it('when buffered jobs are saved after an outage by a node whose clock is an hour ahead', async () => {
      const { app, scheduler, other } = await boot();
      const { now } = Date;
      jest.spyOn(Date, 'now').mockImplementation(() => now() + 3_600_000);
      const outage = jest
        .spyOn(connectionOf(app).jobs, 'insert')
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
  });

  it('and buffered jobs of an ordered queue are created in the order of their calls', async () => {
    const Ordered = defineJob<number>('ordered', { concurrency: 1 });
    const { scheduler } = await apps.boot({}, { worker: false });
    const jobs = await Promise.all(
      Array.from({ length: 2_500 }, (_, n) => scheduler.enqueue(Ordered, n, buffered)),
    );
    await Promise.all(jobs.map(({ saved }) => saved));
    expect(await apps.testStore.orderedJobIds('ordered')).toEqual(jobs.map(({ id }) => id));
  });

  itWithTransactions("when the insert waits behind another enqueue in the caller's transaction", async () => {
    const data = await apps.testStore.appData();
    const { scheduler, other } = await boot();
    const { handle: transaction, commit } = await data.begin();
    await send(other, 1, 'before');
    const checked = deferred();
    const validate = (value: unknown) => checked.promise.then(() => ({ value }));
    const Slow = defineJob('slow', { schema: { '~standard': { version: 1, vendor: 'test', validate } } });
    const first = scheduler.enqueue(Slow, 0, { transaction, delay: '1h' });
    const second = scheduler.enqueue(Listen, 1, { transaction });
    await sleep(200);
    await send(other, 1, 'after');
    checked.resolve();
    const [, job] = await Promise.all([first, second]);
    await commit();
    expect(await job.result()).toBe('after');
  });
});
