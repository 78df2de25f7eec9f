/** Timeouts of steps, running steps and `atMostOnce`, in the in-memory test kit and on the test store. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext, type StepOptions } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { type Kit, ListKit } from '../../support/testing/app.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { aborted, hasRecord } from '../steps/flows.js';

const Render = defineJob<Pick<StepOptions, 'atMostOnce' | 'maxRetries'>>('render');
const Hang = defineJob<{ where: 'handler' | 'step' | 'nowhere' }>('hang', { timeout: 900, maxRetries: 0 });
const Post = defineJob('post', { atMostOnce: true, timeout: '1m' });

async function boot(kit: Kit) {
  const started: string[] = [];

  @Injectable()
  class Handlers {
    @Job(Render)
    render(options: Pick<StepOptions, 'atMostOnce' | 'maxRetries'>, ctx: JobContext) {
      const run = () => (started.push('render'), aborted(ctx.signal));
      return ctx.step('render', run, { ...options, timeout: '1m' });
    }

    @Job(Hang)
    async hang({ where }: { where: string }, ctx: JobContext) {
      if (where === 'handler') return new Promise(() => undefined);
      if (where === 'step') return ctx.step('hang', () => aborted(ctx.signal));
      for (const name of ['a', 'b', 'c']) await ctx.step(name, () => sleep(500));
      return 'done';
    }

    @Job(Post)
    post(_: unknown, ctx: JobContext) {
      started.push('post');
      return started.length > 1 ? 'posted' : aborted(ctx.signal);
    }
  }

  return { ...(await kit.boot([Handlers])), started };
}

describe.each([new ListKit(), new StoreKit()])('timeouts in $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  it.each([
    ['STEP_TIMEOUT', { maxRetries: 0 }],
    ['OUTCOME_UNKNOWN', { atMostOnce: true }],
  ])('show a running step, and fail it with %s on the test clock', async (code, options) => {
    const { tester, scheduler, started } = await boot(kit);
    const { id } = await scheduler.enqueue(Render, options);
    const run = tester.runNext(Render);
    await hasRecord(scheduler, id, 'render');
    await until(() => started.length > 0);
    await tester.advance('2m');
    expect(await run).toMatchObject({ outcome: 'failed', error: { failure: { code } } });
  });

  it.each([
    ['handler', { outcome: 'failed', error: { code: 'JOB_TIMEOUT' } }],
    ['step', { outcome: 'failed', error: { failure: { code: 'STEP_TIMEOUT' } } }],
    ['nowhere', { outcome: 'succeeded' }],
  ] as const)('expire during a drain only for code that hangs, here in: %s', async (where, expected) => {
    const { tester, scheduler } = await boot(kit);
    await scheduler.enqueue(Hang, { where });
    expect(await tester.drain()).toMatchObject([expected]);
  });

  it('fail a job with atMostOnce until it is redriven', async () => {
    const { tester, scheduler, started } = await boot(kit);
    const { id } = await scheduler.enqueue(Post);
    const run = tester.runNext(Post);
    await until(() => started.length > 0);
    await tester.advance('2m');
    expect(await run).toMatchObject({ outcome: 'failed', error: { code: 'OUTCOME_UNKNOWN' } });
    await scheduler.redrive(id);
    expect(await tester.drain()).toMatchObject([{ result: 'posted' }]);
  });
});
