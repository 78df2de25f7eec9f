import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, type JobFilter, RatchetStatistics } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { Answered, bootFlow, hasLeft } from './support.js';

const apps = new HandlerApps();
const aDate: unknown = expect.any(Date);

describe('a job that is suspended at a wait', () => {
  it.each([
    ['without limits', {}],
    ['with limits', { limits: [defineLimit('api', { concurrency: 2 })] }],
  ])('has the status waiting in get, find, watch, count and statistics, %s', async (_, policy) => {
    const { app, start, scheduler } = await bootFlow(
      apps,
      (ctx) => ctx.waitForAny('answer', { yes: Answered.for('k'), late: ctx.timer('1h') }),
      { policy },
    );
    const job = await start();
    const later = await scheduler.enqueueNamed('flow', {}, { delay: '2h' });
    await hasLeft(scheduler, job);

    const waits = [
      { step: 'answer', signal: 'answered', key: 'k' },
      { step: 'answer', until: aDate },
    ];
    const shown = await scheduler.get(job.id);
    expect(shown).toMatchObject({ status: 'waiting', version: 1 });
    expect(shown?.waitingFor).toEqual({ reason: 'step', waits });
    expect(shown).not.toHaveProperty('undoing');
    expect((await scheduler.find({ status: 'waiting' })).jobs).toEqual([shown]);
    for await (const state of scheduler.watch(job.id)) {
      expect(state.data).toMatchObject({ status: 'waiting' });
      break;
    }

    const statistics = app.get(RatchetStatistics);
    const cases: [JobFilter['status'], string[]][] = [
      ['waiting', [job.id]],
      [['waiting', 'paused'], [job.id]],
      ['pending', [later.id]],
      [
        ['pending', 'waiting'],
        [later.id, job.id],
      ],
    ];
    for (const [status, ids] of cases) {
      for (const filter of [{ status }, { status, lane: 'default' }]) {
        expect(await scheduler.count(filter)).toBe(ids.length);
        expect((await statistics.search(filter)).jobs.map(({ id }) => id)).toEqual(ids);
        expect(await statistics.count(filter)).toMatchObject({ count: ids.length });
      }
    }
    expect(await app.get(RatchetStatistics).backlog()).toMatchObject([
      { due: 0, waiting: 1, atWait: 1, heldByLimit: 0, delayed: 1 },
    ]);

    expect(await scheduler.cancel({ status: 'pending' })).toMatchObject({ changed: 1 });
    expect(await scheduler.pause({ status: 'waiting' })).toMatchObject({ changed: 1 });
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'paused' });
    expect(await scheduler.count({ status: 'waiting' })).toBe(0);
  });

  it('lists a step retry and a batch in waitingFor under their step names', async () => {
    const { start, scheduler } = await bootFlow(
      apps,
      (ctx) =>
        Promise.all([
          ctx.step('charge', () => Promise.reject(new Error('declined'))),
          ctx.all('labels', defineJob<number>('nobody'), [1, 2]),
        ]),
      { policy: { backoff: { type: 'fixed', delay: '1h' } } },
    );
    const job = await start();
    await hasLeft(scheduler, job);
    const batchId: unknown = expect.any(String);
    expect((await scheduler.get(job.id))?.waitingFor).toEqual({
      reason: 'step',
      waits: expect.arrayContaining([
        { step: 'charge', until: aDate, retry: true },
        { step: 'labels', batchId },
      ]),
    });
  });

  it('gives the next job in its key queue no until time when the wait has no timeout', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.waitForSignal('answer', Answered), {
      policy: { limits: [defineLimit('line', { concurrency: { limit: 1, ordered: true } })] },
    });
    const first = await start();
    await hasLeft(scheduler, first);
    const second = await start();
    expect((await scheduler.get(second.id))?.waitingFor).toMatchObject({
      cause: 'order',
      behind: [first.id],
      until: undefined,
    });
  });
});

describe('a job whose undo is running', () => {
  it('shows undoing: true until the undo ends, and keeps its own version afterwards', async () => {
    let end: (() => void) | undefined;
    const { start, scheduler } = await bootFlow(apps, async (ctx) => {
      await ctx.step('a', () => 1, { compensate: () => new Promise<void>((resolve) => (end = resolve)) });
      await ctx.sleep('long', '1d');
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.cancel(job.id);
    await until(() => end !== undefined);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'running', undoing: true });
    expect((await scheduler.find()).jobs).toMatchObject([{ undoing: true }]);
    end?.();
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    const ended = await scheduler.get(job.id);
    expect(ended).toMatchObject({ version: 1 });
    expect(ended).not.toHaveProperty('undoing');
  });
});
