import { describe, expect, it } from '@jest/globals';
import { defineSignal } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { monotonicMs, sleep } from '../../support/time.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();

describe('a wait', () => {
  it('holds no slot, and suspends the handler without running its finally block', async () => {
    let firstId: string | undefined;
    const { start, scheduler, done } = await bootFlow(
      apps,
      async (ctx, did) => {
        try {
          await ctx.sleep('long', ctx.jobId === (firstId ??= ctx.jobId) ? '1h' : 100);
        } finally {
          did('finally');
        }
      },
      { options: { concurrency: 1 } },
    );
    await hasLeft(scheduler, await start());
    const beganMs = monotonicMs();
    await (await start()).result();
    expect(monotonicMs() - beganMs).toBeGreaterThanOrEqual(100);
    expect(done).toEqual(['finally']);
  });

  it('accepts a date that a step has returned as a string', async () => {
    const until = new Date('2090-01-02T03:04:05.678Z');
    const { start, scheduler } = await bootFlow(apps, async (ctx) =>
      ctx.sleep('due', { until: await ctx.step('date', () => until) }),
    );
    const job = await start();
    await hasLeft(scheduler, job);
    expect(JSON.stringify(await scheduler.steps(job.id).then((steps) => steps[1]))).toContain(
      until.toISOString(),
    );
  });

  it.each(['2030-01-02T03:04', '2030-02-30T00:00:00Z'])('rejects the time %s', async (until) => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.sleep('due', { until }));
    expect(await failureOf(scheduler, await start())).toContain('an ISO 8601 time with a zone');
  });

  it('returns whichever of a signal and a timer came first, however late the job resumes', async () => {
    const { app, start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.waitForAny('end', { answered: Answered.for(ctx.jobId), late: ctx.timer('10s') }),
    );
    const [early, late] = [await start(), await start()];
    await Promise.all([hasLeft(scheduler, early), hasLeft(scheduler, late)]);
    await scheduler.pause({ id: [early.id, late.id] });
    await scheduler.signal(Answered, { by: 'early' }, { key: early.id });
    connectionOf(app).jobs.travel(11_000);
    await scheduler.signal(Answered, { by: 'late' }, { key: late.id });
    await scheduler.resume({ id: [early.id, late.id] });
    expect(await early.result()).toEqual({ key: 'answered', value: { by: 'early' } });
    expect(await late.result()).toEqual({ key: 'late', value: null });
  });

  it('distinguishes a timeout from a signal without a payload', async () => {
    const Ping = defineSignal('ping');
    const { start, scheduler } = await bootFlow(apps, async (ctx) => [
      (await ctx.waitForSignal('first', Ping, { timeout: '1h' })) === null,
      (await ctx.waitForSignal('second', Ping, { timeout: 10 })) === null,
    ]);
    const job = await start();
    await scheduler.signal(Ping);
    expect(await job.result()).toEqual([false, true]);
  });
});

describe('a signal', () => {
  const three = async (ctx: Parameters<Parameters<typeof bootFlow>[1]>[0]) => {
    const got = [];
    for (const no of [1, 2, 3]) got.push((await ctx.waitForSignal(`answer ${no}`, Answered.for('k'))).by);
    return got;
  };

  it('reaches every job of its key once and in order from another node, and a repeated id counts once', async () => {
    const { start } = await bootFlow(apps, three);
    const { scheduler } = await apps.boot({}, { worker: false });
    await scheduler.signal(Answered, { by: 'before the enqueue' }, { key: 'k', id: 'early' });
    const jobs = [await start(), await start()];
    for (const by of ['early', 'a', 'a', 'b', 'a', 'c'])
      await scheduler.signal(Answered, { by }, { key: 'k', id: by });
    await scheduler.signal(Answered, { by: 'for another' }, { key: 'other' });
    expect(await Promise.all(jobs.map((job) => job.result()))).toEqual(Array(2).fill(['a', 'b', 'c']));
  });

  it('that was sent before the enqueue is received by a wait with since', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      ctx.waitForSignal('answer', Answered, { key: 7, since: '1h' }),
    );
    await scheduler.signal(Answered, { by: 'a webhook' }, { key: '7' });
    expect(await (await start()).result()).toEqual({ by: 'a webhook' });
  });

  itWithTransactions(
    'is sent only when its transaction commits, and does not block other senders',
    async () => {
      const data = await apps.testStore.appData();
      const { start, scheduler } = await bootFlow(apps, three);
      const job = await start();
      const [kept, undone] = [await data.begin(), await data.begin()];
      await scheduler.signal(Answered, { by: 'late' }, { key: 'k', transaction: kept.handle });
      await scheduler.signal(Answered, { by: 'never' }, { key: 'k', id: 'same', transaction: undone.handle });
      await scheduler.signal(Answered, { by: 'a' }, { key: 'k', id: 'same' });
      await scheduler.signal(Answered, { by: 'b' }, { key: 'k' });
      await hasLeft(scheduler, job);
      await undone.rollback();
      await kept.commit();
      expect(((await job.result()) as string[]).toSorted()).toEqual(['a', 'b', 'late']);
    },
  );

  it('is delivered by the periodic sweep when its sender died before waking the job', async () => {
    const { start, scheduler } = await bootFlow(apps, (ctx) => ctx.waitForSignal('answer', Answered));
    const job = await start();
    await hasLeft(scheduler, job);
    const sender = await apps.testStore.open();
    await sender.steps.signal({ name: 'answered', key: '', id: 'x', payload: '{"by":"the dead"}' });
    expect(await job.result()).toEqual({ by: 'the dead' });
  });

  it('wakes 700 jobs, which is more than one statement handles', async () => {
    const { scheduler, start } = await bootFlow(apps, (ctx) => ctx.waitForSignal('answer', Answered), {
      options: { concurrency: 100 },
    });
    const jobs = await Promise.all(Array.from({ length: 700 }, start));
    await hasLeft(scheduler, jobs.at(-1)!);
    await scheduler.signal(Answered, { by: 'all' });
    expect(await Promise.all(jobs.map((job) => job.result()))).toEqual(Array(700).fill({ by: 'all' }));
  });

  it('is not lost when it arrives at the moment the job is suspended at its wait', async () => {
    const { app, start, scheduler } = await bootFlow(apps, async (ctx) => {
      for (let no = 0; no < 10; no += 1) {
        await ctx.step(
          `ask ${no}`,
          () => void sleep(no % 5).then(() => scheduler.signal(Answered, { by: 'x' }, { key: ctx.jobId })),
        );
        await ctx.waitForSignal(`answer ${no}`, Answered.for(ctx.jobId));
      }
    });
    const jobs = await Promise.all(Array.from({ length: 30 }, start));
    await Promise.all(jobs.map((job) => job.result()));
    for (const { id } of jobs)
      expect(await connectionOf(app).steps.isAwaited({ name: 'answered', key: id })).toBe(false);
  });
});
