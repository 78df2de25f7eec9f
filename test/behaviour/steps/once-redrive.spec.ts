/** Tests which work with `atMostOnce` a redrive repeats, and that `explain` and the previews say so beforehand. */
import { describe, expect, it } from '@jest/globals';
import {
  defineJob,
  defineSignal,
  type JobContext,
  type JobFailedError,
  type StepFailedError,
  UnrecoverableError,
} from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { HandlerApps } from '../../support/handler-app.js';
import { aborted, type FlowHandler } from './flows.js';
import { bootFlow, failureOf } from './support.js';

const apps = new HandlerApps();
const ONCE = { atMostOnce: true } as const;
const Publish = defineJob<string, string>('publish', ONCE);
const Relay = defineJob('relay');
const Pay = defineJob<string, string>('pay');
const Order = defineJob<string, string>('order');
const Waiting = defineSignal('pay.waiting');
const CHECK_FIRST = 'Check the other system first';
const FAILED = { name: 'flow', status: 'failed' } as const;

function drop(): never {
  throw new TypeError('fetch failed');
}

/**
 * Runs `handler` in a job that fails. A child `publish` throws if its text is `bad`, and `Relay` throws in its step.
 * `Order` calls `Pay`, which publishes its text in a step with `atMostOnce`, unless the text is `free`. Until the repair,
 * `Pay` then fails if the text is `fails`, and waits if the text is `waits`.
 */
async function bootFailed(handler: (...given: [...Parameters<FlowHandler>, isBroken: boolean]) => unknown) {
  let isBroken = true;
  const published: string[] = [];
  const publish = (text: string) => (published.push(text), text === 'bad' && isBroken ? drop() : text);
  const relay = (_: unknown, ctx: JobContext) => ctx.step('send', () => publish('bad'), ONCE);
  const pay = async (text: string, ctx: JobContext) => {
    await ctx.step('transfer', () => publish(text), { atMostOnce: text !== 'free' });
    if (text === 'waits' && isBroken) await ctx.step('announce', () => scheduler.signal(Waiting, undefined));
    if (text === 'waits' && isBroken) await ctx.sleep('settle', '1d');
    if (text === 'fails' && isBroken) throw new UnrecoverableError('broken');
    return text;
  };
  const order = (text: string, ctx: JobContext) => ctx.call('pay', Pay, text);
  const flow = await bootFlow(apps, (ctx, did) => handler(ctx, did, isBroken), {
    policy: { maxRetries: 0 },
    more: { publish: [Publish, publish], relay: [Relay, relay], pay: [Pay, pay], order: [Order, order] },
  });
  const { scheduler } = flow;
  const job = await flow.start();
  expect(await failureOf(scheduler, job)).toBeDefined();
  return {
    ...flow,
    job,
    published,
    advice: async (id = job.id) => (await scheduler.explain(id)).fix,
    preview: () => scheduler.redrive(FAILED, { preview: true }),
    repair: async () => {
      isBroken = false;
      await scheduler.redrive(job.id);
      return scheduler.handle(job.id).result();
    },
  };
}

/** Runs `middle` between a step that is undone and a step that fails until the repair. */
const bootUndone = (middle: FlowHandler) =>
  bootFailed(async (ctx, did, isBroken) => {
    await ctx.step('upload', () => did('upload'), { compensate: () => did('delete') });
    const result = await middle(ctx, did);
    await ctx.step('log', () => undefined);
    await ctx.step('notify', () => {
      if (isBroken) throw new UnrecoverableError('broken');
    });
    return result;
  });

describe('a redrive after a complete undo', () => {
  it('keeps the result of a step with atMostOnce, through any number of redrives', async () => {
    const { scheduler, job, done, advice, preview, repair } = await bootUndone((ctx, did) =>
      ctx.step('publish', () => did('publish'), ONCE),
    );
    expect(await advice()).toContain('keeps the outcome of step "publish"');
    expect(await advice()).not.toContain(CHECK_FIRST);
    expect(await preview()).toEqual({ matched: 1, startOver: 1 });
    await scheduler.redrive(job.id);
    expect(await failureOf(scheduler, scheduler.handle(job.id))).toContain('broken');
    expect(await repair()).toBe('publish');
    expect(done).toEqual(['upload', 'publish', 'delete', 'upload', 'delete', 'upload']);
    expect((await scheduler.steps(job.id)).map(({ name }) => name)).not.toContain('@once publish');
  });

  it('replays the kept step after a later wait', async () => {
    const { done, repair } = await bootUndone(async (ctx, did) => {
      await ctx.sleep('before', 1);
      const result = await ctx.step('publish', () => did('publish'), ONCE);
      await ctx.call('after', Publish, 'good');
      await ctx.sleep('later', 1);
      return result;
    });
    expect([await repair(), done]).toEqual(['publish', ['upload', 'publish', 'delete', 'upload']]);
  });

  it('lets the handler take a path without the kept step', async () => {
    const { repair } = await bootUndone(async (ctx, did) => {
      const isFirst = await ctx.step('decide', () => ctx.execution === 1);
      return isFirst ? ctx.step('publish', () => did('publish'), ONCE) : 'skipped';
    });
    expect(await repair()).toBe('skipped');
  });

  it('repeats a step with atMostOnce that was itself undone, and says so', async () => {
    const { done, advice, repair } = await bootUndone((ctx, did) =>
      ctx.step('publish', () => did('publish'), { ...ONCE, compensateAlways: () => did('retract') }),
    );
    expect(await advice()).toContain('repeats work that has `atMostOnce`: step "publish"');
    await repair();
    expect(done).toEqual(['upload', 'publish', 'retract', 'delete', 'upload', 'publish']);
  });

  it('keeps an unknown outcome that the handler has caught', async () => {
    const { done, advice, repair } = await bootUndone((ctx, did) =>
      ctx
        .step('publish', ({ signal }) => (did('publish'), aborted(signal)), { ...ONCE, timeout: 20 })
        .catch((error: unknown) => (error as StepFailedError).failure.code),
    );
    expect(await advice()).not.toContain(CHECK_FIRST);
    expect([await repair(), done]).toEqual(['OUTCOME_UNKNOWN', ['upload', 'publish', 'delete', 'upload']]);
  });

  it('keeps the result of a call of a job with atMostOnce', async () => {
    const { published, repair } = await bootUndone((ctx) => ctx.call('publish', Publish, 'good'));
    expect([await repair(), published]).toEqual(['good', ['good']]);
  });

  it('keeps the caught failure of a call, and does not take its child for replaced', async () => {
    const { scheduler, published, repair } = await bootUndone((ctx) =>
      ctx.call('publish', Publish, 'bad').catch(() => 'caught'),
    );
    expect(await scheduler.redrive({ name: Publish }, { preview: true })).toEqual({
      matched: 1,
      atMostOnce: 1,
    });
    expect([await repair(), published]).toEqual(['caught', ['bad']]);
  });

  it('keeps a batch of jobs with atMostOnce that has succeeded', async () => {
    const { scheduler, published, repair } = await bootUndone(async (ctx) => {
      return (await ctx.all('publish', Publish, ['good', 'bad'], { onFailure: 'continue' })).succeeded;
    });
    expect(await scheduler.redrive({ name: Publish }, { preview: true })).toEqual({
      matched: 1,
      atMostOnce: 1,
    });
    expect([await repair(), published.toSorted()]).toEqual([1, ['bad', 'good']]);
  });

  it('replaces the child with atMostOnce that made the job fail, and says so', async () => {
    const { scheduler, published, advice, repair } = await bootUndone((ctx) =>
      ctx.call('publish', Publish, 'bad'),
    );
    expect(await advice()).toContain(`the child job of step "publish". ${CHECK_FIRST}`);
    expect(await scheduler.redrive({ name: Publish }, { preview: true })).toEqual({ matched: 1, leftOut: 1 });
    expect([await repair(), published]).toEqual(['bad', ['bad', 'bad']]);
  });
});

describe('a redrive after a complete undo, with steps that have atMostOnce in a child', () => {
  it.each([
    ['child', Pay],
    ['grandchild', Order],
  ])('keeps the result of a call whose %s has run such a step', async (_, child) => {
    const { published, advice, repair } = await bootUndone((ctx) => ctx.call('child', child, 'good'));
    expect(await advice()).toContain('keeps the outcome of step "child"');
    expect([await repair(), published]).toEqual(['good', ['good']]);
  });

  it('keeps that result although the call now has another payload', async () => {
    const { published, repair } = await bootUndone(async (ctx) =>
      ctx.call('child', Pay, await ctx.step('text', () => (ctx.execution === 1 ? 'first' : 'second'))),
    );
    expect([await repair(), published]).toEqual(['first', ['first']]);
  });

  it('keeps a batch in which only the last job has run such a step', async () => {
    const { published, repair } = await bootUndone(
      async (ctx) => (await ctx.all('children', Pay, ['free', 'good'])).succeeded,
    );
    expect([await repair(), published.toSorted()]).toEqual([2, ['free', 'good']]);
  });

  it('keeps the caught failure of a child that has run such a step', async () => {
    const { published, repair } = await bootUndone((ctx) =>
      ctx.call('child', Pay, 'fails').catch(() => 'caught'),
    );
    expect([await repair(), published]).toEqual(['caught', ['fails']]);
  });

  it('keeps a caught call whose child has run such a step only after its own redrive', async () => {
    const Late = defineJob('late');
    let [isChildBroken, isParentBroken, transfers] = [true, true, 0];
    const late = async (_: unknown, ctx: JobContext) => {
      if (isChildBroken) throw new UnrecoverableError('broken');
      await ctx.step('transfer', () => void (transfers += 1), ONCE);
    };
    const handler = async (ctx: JobContext) => {
      await ctx.step('upload', () => undefined, { compensate: () => undefined });
      const childId = await ctx
        .call('child', Late, undefined)
        .catch((error: unknown) => (error as JobFailedError).jobId);
      await ctx.step('repair', async () => {
        if (!isChildBroken) return;
        isChildBroken = false;
        await scheduler.redrive(String(childId));
        await scheduler.handle(String(childId)).result();
      });
      if (isParentBroken) throw new UnrecoverableError('broken');
    };
    const { scheduler, start } = await bootFlow(apps, handler, { more: { late: [Late, late] } });
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('broken');
    isParentBroken = false;
    await scheduler.redrive(job.id);
    await scheduler.handle(job.id).result();
    expect(transfers).toBe(1);
  });

  it('runs a child again that has run no such step', async () => {
    const { published, repair } = await bootUndone((ctx) => ctx.call('child', Order, 'free'));
    expect([await repair(), published]).toEqual(['free', ['free', 'free']]);
  });

  it.each([
    ['has made the job fail', (ctx: JobContext) => ctx.call('child', Pay, 'fails')],
    [
      'was stopped by the undo',
      (ctx: JobContext) =>
        Promise.race([ctx.call('child', Pay, 'waits'), ctx.waitForSignal('waiting', Waiting)]),
    ],
  ])('says beforehand that it replaces a child that %s', async (_, middle) => {
    const { advice, preview } = await bootUndone(middle);
    expect(await advice()).toContain(`the child job of step "child". ${CHECK_FIRST}`);
    expect(await preview()).toEqual({ matched: 1, startOver: 1, atMostOnce: 1 });
  });
});

describe('a redrive without an undo', () => {
  it('names the step with atMostOnce whose ordinary error made the job fail', async () => {
    const { done, advice, preview, repair } = await bootFailed((ctx, did, isBroken) =>
      ctx.step('publish', () => (did('publish'), isBroken && drop()), ONCE),
    );
    expect(await advice()).toContain(`step "publish". ${CHECK_FIRST}`);
    expect(await preview()).toEqual({ matched: 1, atMostOnce: 1 });
    await repair();
    expect(done).toEqual(['publish', 'publish']);
  });

  it("warns in the operator's previews for one job and for a filter", async () => {
    const { app, job } = await bootFailed((ctx) => ctx.step('publish', drop, ONCE));
    const operator = app.get(Operator, { strict: false });
    const [one, all] = [
      await operator.preview({ kind: 'redrive', id: job.id }),
      await operator.preview({ kind: 'redrive', filter: FAILED }),
    ];
    expect(one.sentence).toContain(`step "publish". ${CHECK_FIRST}`);
    expect(all.sentence).toContain(`1 job would repeat work that has atMostOnce. ${CHECK_FIRST}`);
  });

  it('keeps the caught failure of a step with atMostOnce if the next step made the job fail', async () => {
    const { done, preview, repair } = await bootFailed(async (ctx, did, isBroken) => {
      await ctx.step('publish', () => (did('publish'), drop()), ONCE).catch(() => undefined);
      await ctx.step('ask', () => (did('ask'), isBroken && drop()));
    });
    expect(await preview()).toEqual({ matched: 1 });
    await repair();
    expect(done).toEqual(['publish', 'ask', 'ask']);
  });

  it('names a job with atMostOnce that has thrown', async () => {
    const { scheduler, advice } = await bootFailed(drop);
    const job = await scheduler.enqueue(Publish, 'bad');
    await failureOf(scheduler, job);
    expect(await advice(job.id)).toContain(`the handler of job ${job.id}. ${CHECK_FIRST}`);
    expect(await advice()).not.toContain(CHECK_FIRST);
    expect(await scheduler.redrive({ status: 'failed' }, { preview: true })).toEqual({
      matched: 2,
      atMostOnce: 1,
    });
  });

  it.each([
    ['the handler', (ctx: JobContext) => ctx.call('child', Publish, 'bad')],
    ['step "send"', (ctx: JobContext) => ctx.call('child', Relay, undefined)],
  ])('names %s of the child that it repairs, and counts that child once', async (what, handler) => {
    const { scheduler, job, advice, preview } = await bootFailed(handler);
    const [child] = (await scheduler.find({ name: [Publish, Relay] })).jobs;
    for (const id of [job.id, child!.id])
      expect(await advice(id)).toContain(`${what} of child job ${child!.id}. ${CHECK_FIRST}`);
    expect(await preview()).toEqual({ matched: 1, children: 1, atMostOnce: 1 });
    expect(await scheduler.redrive({ status: 'failed' }, { preview: true })).toEqual({
      matched: 2,
      atMostOnce: 1,
    });
  });
});
