import { afterEach, describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, type JobDefinition, type JobFilter, RatchetLimits } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { nowMs } from '../../support/time.js';
import { until } from '../../support/until.js';
import { byKey, Witness, type Work, work } from './support.js';

let seen: Witness;
afterEach(() => seen.letGo());
const apps = new HandlerApps();

const HOUR_MS = 3_600_000;
const Api = defineLimit<Work>('api', { concurrency: 2 });
const Charge = defineJob<Work>('charge', {
  concurrency: { limit: 1, key: byKey, onFailure: 'hold' },
  limits: [Api],
  maxRetries: 0,
});
const Mail = defineJob<Work>('mail', { concurrency: 5, rateLimit: { max: 1, duration: '1h', key: byKey } });

/** Jobs of the key `bad` fail. */
async function boot(worker = true) {
  seen = new Witness();
  const handler = seen.handler(({ key }) => (key === 'bad' ? Promise.reject(new Error('no')) : undefined));
  const { app, scheduler } = await apps.boot(
    { charge: [Charge, handler], mail: [Mail, handler] },
    { worker },
  );
  const limits = app.get(RatchetLimits);
  await limits.list();
  return {
    scheduler,
    limits,
    store: connectionOf(app).jobs,
    enqueue: async (job: JobDefinition<Work>, key: string, count: number) =>
      (await scheduler.enqueueMany(job, work(key, count))).map(({ id }) => id),
    waitingFor: async (id = '') => (await scheduler.get(id))?.waitingFor,
    found: async (filter: JobFilter) => (await scheduler.find(filter)).jobs.map(({ id }) => id).reverse(),
    reaches: (id = '', status: string) => until(async () => (await scheduler.get(id))?.status === status),
  };
}

describe('a job with limits', () => {
  it('is pending until it is due by the clock of the store, and then has the status waiting', async () => {
    const { scheduler, store, enqueue, found } = await boot(false);
    const [due] = await enqueue(Charge, 'a', 1);
    const { id } = await scheduler.enqueue(Charge, { key: 'a', no: 1 }, { delay: '1h' });
    const plain = (await scheduler.enqueueNamed('plain', {})).id;
    const watched: string[] = [];
    const watch = scheduler.watch(id).subscribe(({ data }) => watched.push(data.status));
    await until(() => watched.length === 1);

    expect(await scheduler.get(id)).toMatchObject({ status: 'pending' });
    expect(await scheduler.get(id)).not.toHaveProperty('waitingFor');
    expect(await found({ status: 'pending' })).toEqual([id, plain]);
    expect(await found({ status: 'waiting' })).toEqual([due]);
    expect(await scheduler.count({ status: ['waiting', 'pending'] })).toBe(3);
    expect(await scheduler.cancel({ status: 'waiting' }, { preview: true })).toEqual({ matched: 1 });

    store.travel(2 * HOUR_MS);
    await until(() => watched.length === 2);
    watch.unsubscribe();
    expect(watched).toEqual(['pending', 'waiting']);
    expect(await scheduler.get(id)).toMatchObject({ status: 'waiting', waitingFor: { behind: [due] } });
    expect(await scheduler.count({ status: 'pending' })).toBe(1);
    expect(await scheduler.cancel({ status: 'waiting' }, { preview: true })).toEqual({ matched: 2 });
    expect(await scheduler.pause({ status: 'waiting' })).toMatchObject({ changed: 2 });
    expect(await found({ status: 'paused' })).toEqual([due, id]);
  });

  it('lists in waitingFor the earlier jobs of its key, or the jobs that hold all permits', async () => {
    const { scheduler, enqueue, waitingFor } = await boot();
    seen.hold('a0', 'b0');
    const a = await enqueue(Charge, 'a', 9);
    const [b] = await enqueue(Charge, 'b', 1);
    await seen.starts('a0', 'b0');
    const [c] = await enqueue(Charge, 'c', 1);
    const own = { reason: 'limit', limit: 'charge', key: 'a' };
    expect(await waitingFor(a[1])).toEqual({ ...own, cause: 'concurrency', behind: [a[0]] });
    expect(await waitingFor(a[2])).toEqual({ ...own, cause: 'order', behind: a.slice(0, 2) });
    expect(await waitingFor(a[8])).toEqual({ ...own, cause: 'order', behind: a.slice(0, 5) });
    const shared = { reason: 'limit', limit: 'api', cause: 'concurrency', behind: [a[0], b] };
    expect(await waitingFor(c)).toEqual(shared);
    const { jobs } = await scheduler.find({ id: [c!, b!] });
    expect(jobs.map((job) => job.waitingFor)).toEqual([shared, undefined]);
  });

  it('reports in waitingFor whichever of a rate, a hold and a pause lasts longest', async () => {
    const { limits, enqueue, waitingFor, reaches } = await boot();
    const [first, second] = await enqueue(Mail, 'a', 2);
    await reaches(first, 'succeeded');
    const inHours = async () =>
      Math.round(((await waitingFor(second))!.until!.getTime() - nowMs()) / HOUR_MS);
    await limits.hold('mail', '1m');
    expect(await waitingFor(second)).toMatchObject({ limit: 'mail', key: 'a', cause: 'rate' });
    expect(await inHours()).toBe(1);
    await limits.hold('mail', '3h', { key: 'a' });
    expect(await waitingFor(second)).toMatchObject({ key: 'a', cause: 'hold' });
    expect(await inHours()).toBe(3);
    await limits.pause('mail');
    expect(await waitingFor(second)).toMatchObject({ cause: 'paused', until: undefined });
  });

  it('names the failed or paused job that blocks its key queue', async () => {
    const { scheduler, limits, enqueue, waitingFor, reaches } = await boot();
    const [failed, next, last] = await enqueue(Charge, 'bad', 3);
    await reaches(failed, 'failed');
    expect(await waitingFor(last)).toMatchObject({ key: 'bad', cause: 'blocked', behind: [failed] });
    expect(await limits.keys('charge')).toMatchObject([{ key: 'bad', waiting: 2, heldBy: failed }]);
    await scheduler.pause(next!);
    await limits.unblock('charge', 'bad');
    expect(await waitingFor(last)).toMatchObject({ cause: 'blocked', behind: [next] });
    expect(await limits.keys('charge')).toMatchObject([{ key: 'bad', waiting: 1, heldBy: next }]);
  });

  it('waits only for a claim when no worker has declared its limit', async () => {
    const { enqueue, waitingFor } = await boot(false);
    const [, id] = await enqueue(defineJob<Work>('unknown', { concurrency: 1 }), 'a', 2);
    expect(await waitingFor(id)).toEqual({ reason: 'limit', limit: 'unknown', cause: 'claim', behind: [] });
  });
});

describe('the filters limit and limitKey', () => {
  it('find, redrive and cancel live and failed jobs', async () => {
    const { scheduler, limits, enqueue, found, reaches } = await boot();
    const bad = await enqueue(Charge, 'bad', 2);
    await reaches(bad[0], 'failed');
    await reaches((await enqueue(Charge, 'done', 1))[0], 'succeeded');
    await limits.pause('api');
    await limits.pause('mail');
    const odd = `%_'"\\\t{ü}`;
    const [ofOdd, ofNumber] = [await enqueue(Charge, odd, 1), await enqueue(Mail, '7', 2)];
    expect(await found({ limit: 'api' })).toEqual([...bad, ...ofOdd]);
    expect(await found({ limit: 'ap' })).toEqual([]);
    expect(await found({ limit: 'charge', limitKey: odd })).toEqual(ofOdd);
    expect(await found({ limit: 'mail', limitKey: 7 })).toEqual(ofNumber);
    expect(await limits.keys('charge', { key: odd })).toMatchObject([{ key: odd, waiting: 1 }]);
    expect(await scheduler.redrive({ limit: 'charge', limitKey: 'bad' })).toMatchObject({ changed: 1 });
    expect(await scheduler.cancel({ limit: 'charge', limitKey: 'bad' })).toMatchObject({ changed: 2 });
    expect(await scheduler.count({ limit: 'api' })).toBe(1);
  });

  it('are rejected for limitKey without limit, and for the history', async () => {
    const { scheduler } = await boot(false);
    await expect(scheduler.cancel({ limitKey: 'a' })).rejects.toThrow(
      /limitKey "a" must be combined with limit/,
    );
    await expect(scheduler.cancel({ limit: 'api', limitKey: undefined })).rejects.toThrow('limitKey');
    await expect(scheduler.find({ limit: 'api', status: 'succeeded' })).rejects.toThrow(
      'the history does not store limits',
    );
  });
});

describe('RatchetLimits', () => {
  it('shows the declared settings, the run-time changes, and the state of each limit and key', async () => {
    const { scheduler, limits, enqueue, reaches } = await boot();
    seen.hold('a0');
    await enqueue(Charge, 'a', 3);
    await scheduler.enqueue(Charge, { key: 'later', no: 0 }, { delay: '1h' });
    await reaches((await enqueue(Mail, 'm', 2))[0], 'succeeded');
    await seen.starts('a0');
    await limits.set('api', { rateLimit: { max: 7, duration: '1m' } });
    await limits.hold('api', '1h');
    await limits.pause('api');
    await enqueue(Charge, 'b', 1);

    const [api, charge, mail] = await limits.list();
    expect(api).toEqual({
      name: 'api',
      jobs: ['charge'],
      keyed: { concurrency: false, rateLimit: false },
      concurrency: 2,
      rateLimit: { max: 7, durationMs: 60_000 },
      declared: { concurrency: 2 },
      changed: { rateLimit: { max: 7, durationMs: 60_000 } },
      pausedAt: expect.any(Date),
      heldUntil: expect.any(Date),
      nextFreeAt: api!.heldUntil,
      running: 1,
      waiting: 3,
      approximate: false,
    });
    expect(charge).toMatchObject({ running: 1, waiting: 3, changed: undefined, pausedAt: undefined });
    expect(mail).toMatchObject({ running: 0, waiting: 1, nextFreeAt: undefined });
    expect(await limits.keys('charge')).toEqual([
      { key: 'a', running: 1, waiting: 2, approximate: false },
      { key: 'b', running: 0, waiting: 1, approximate: false },
    ]);
    expect(await limits.keys('charge', { limit: 1 })).toMatchObject([{ key: 'a' }]);
    expect(await limits.keys('charge', { key: 'z' })).toMatchObject([{ key: 'z', running: 0, waiting: 0 }]);
    expect(await limits.keys('mail', { key: 'm' })).toMatchObject([
      { waiting: 1, heldUntil: undefined, nextFreeAt: expect.any(Date) },
    ]);
  });
});
