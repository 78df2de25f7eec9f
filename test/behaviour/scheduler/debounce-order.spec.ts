import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext } from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { byKey, type Work } from '../limits/support.js';

const WARNING = /older payload can then run last/;

describe('a pause or a new due time of a debounced job', () => {
  const apps = new HandlerApps();

  /** The handler always fails after a step, and the retry waits for an hour. */
  async function boot() {
    const retry = { maxRetries: 1, backoff: { type: 'fixed', delay: '1h' } } as const;
    const Index = defineJob<Work>('index', { debounce: { key: byKey, period: '1h' }, ...retry });
    const Sync = defineJob<Work>('sync', { concurrency: { limit: 1, key: byKey } });
    const fail = (_: Work, ctx: JobContext) =>
      ctx.step('read', () => 1).then(() => Promise.reject(new Error('The index is down.')));
    const { app, scheduler } = await apps.boot({ index: [Index, fail], sync: [Sync, fail] });
    const producer = await apps.boot({}, { worker: false });
    const enqueue = async (key: string, no: number) => (await scheduler.enqueue(Index, { key, no })).id;
    const enqueueNamed = async (key: string, no: number) =>
      (await producer.scheduler.enqueueNamed('index', { key, no }, { orderKey: key })).id;
    return { app, scheduler, Sync, enqueue, enqueueNamed };
  }

  it('does not warn if the only job of a key is run now, or if the job is only ordered', async () => {
    const { scheduler, Sync, enqueue, enqueueNamed } = await boot();
    await enqueueNamed('b', 1);
    await enqueue('a', 1);
    const id = await enqueue('a', 2);
    for (const no of [1, 2]) await scheduler.enqueue(Sync, { key: 'a', no }, { delay: '1h' });
    expect(await scheduler.reschedule(id, { delay: 0 })).toBe(true);
    expect(await scheduler.pause({ name: 'sync' })).toMatchObject({ changed: 2 });
    expect(apps.lines(WARNING)).toEqual([]);
  });

  it('warns if the job can pass an earlier job of its key', async () => {
    const { scheduler, enqueue, enqueueNamed } = await boot();
    await enqueueNamed('a', 1);
    const id = await enqueue('a', 2);
    await scheduler.reschedule(id, { delay: 0 });
    expect(apps.lines(WARNING)).toEqual([expect.stringContaining(`Job ${id} ("index") was rescheduled.`)]);
  });

  it('warns once if a filter postpones a job, because a later call from SQL would pass that job', async () => {
    const { scheduler, enqueue } = await boot();
    const id = await enqueue('a', 1);
    for (const delay of ['2h', '3h'] as const) await scheduler.reschedule({ name: 'index' }, { delay });
    expect(apps.lines(WARNING)).toEqual([expect.stringContaining(id)]);
  });

  it('warns if a job with steps is paused before its retry, but not if that job is postponed', async () => {
    const { app, scheduler, enqueue } = await boot();
    const id = await enqueue('a', 1);
    await scheduler.reschedule(id, { delay: 0 });
    await until(async () => (await scheduler.get(id))?.failures === 1);
    await scheduler.reschedule(id, { delay: '2h' });
    expect(apps.lines(WARNING)).toEqual([]);
    const preview = await app.get(Operator, { strict: false }).preview({ kind: 'pause', id });
    expect(preview.sentence).toMatch(WARNING);
    await scheduler.pause(id);
    expect(apps.lines(WARNING)).toEqual([expect.stringContaining(`Job ${id} ("index") was paused.`)]);
  });

  it('warns an operator before the action', async () => {
    const { app, enqueue, enqueueNamed } = await boot();
    await enqueueNamed('a', 1);
    const [id, alone] = [await enqueue('a', 2), await enqueue('b', 1)];
    const operator = app.get(Operator, { strict: false });
    expect((await operator.preview({ kind: 'run_now', id })).sentence).toMatch(WARNING);
    expect((await operator.preview({ kind: 'run_now', id: alone })).sentence).not.toMatch(WARNING);
    expect((await operator.preview({ kind: 'pause', id: alone })).sentence).not.toMatch(WARNING);
  });
});
