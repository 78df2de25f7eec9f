/** Tests that a replay does not report the progress of earlier executions again. */
import { afterEach, expect, it, jest } from '@jest/globals';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import type { FlowHandler } from './flows.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();

afterEach(() => void jest.restoreAllMocks());

/** Runs a job up to its first wait, and then sends a signal. `reported` lists the values that reach the store after that. */
async function resumed(handler: FlowHandler) {
  const { app, scheduler, start } = await bootFlow(apps, handler, { policy: { maxRetries: 0 } });
  const job = await start();
  await hasLeft(scheduler, job);
  const exchange = jest.spyOn(connectionOf(app).queue, 'exchange');
  await scheduler.signal(Answered, { by: 'ada' });
  const reported = () => [...new Set(JSON.stringify(exchange.mock.calls).match(/(?<=stage )\w+/g))];
  return { scheduler, job, reported };
}

const review: FlowHandler = async (ctx) => {
  ctx.progress('stage extracting');
  await ctx.step('extract', () => 1);
  ctx.progress('stage review');
  await ctx.waitForSignal('approval', Answered.for());
};

it('a replay after a wait reports only the progress that follows the wait', async () => {
  const { scheduler, job, reported } = await resumed(async (ctx, did) => {
    await review(ctx, did);
    ctx.progress('stage publishing');
  });
  await job.result();
  expect(reported()).toEqual(['publishing']);
  expect(await scheduler.get(job.id)).toMatchObject({ progress: 'stage publishing' });
});

it('a replay keeps the progress that a step has reported', async () => {
  const { scheduler, job, reported } = await resumed(async (ctx) => {
    ctx.progress('stage starting');
    await ctx.step('extract', () => ctx.progress('stage extracted'));
    await ctx.waitForSignal('approval', Answered.for());
  });
  await job.result();
  expect(reported()).toEqual([]);
  expect(await scheduler.get(job.id)).toMatchObject({ progress: 'stage extracted' });
});

it('a replay that throws before its recorded steps keeps the later progress', async () => {
  const { scheduler, job } = await resumed(async (ctx, did) => {
    ctx.progress('stage starting');
    if (ctx.execution > 1) throw new Error('broken');
    await review(ctx, did);
  });
  await failureOf(scheduler, job);
  expect(await scheduler.get(job.id)).toMatchObject({ progress: 'stage review' });
});

it('the replay for an undo reports only the progress of the compensations', async () => {
  const { scheduler, job, reported } = await resumed(async (ctx, did) => {
    await ctx.step('charge', () => 1, { compensate: () => ctx.progress('stage refunding') });
    await review(ctx, did);
    throw new Error('rejected');
  });
  await failureOf(scheduler, job);
  expect(reported()).toEqual(['refunding']);
});
