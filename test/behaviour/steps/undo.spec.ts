import { describe, expect, it } from '@jest/globals';
import { type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();

const undoable = (ctx: JobContext, did: (what: string) => string, name: string) =>
  ctx.step(name, () => did(name), { compensate: (result) => did(`undo ${result}`) });

describe('the undo of a job', () => {
  it('runs the compensations since the last commit in reverse, then the job fails with its own error', async () => {
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      void ctx.commit('kept');
      await undoable(ctx, did, 'b');
      await ctx.step('plain', () => did('plain'));
      await undoable(ctx, did, 'c');
      throw new UnrecoverableError('out of stock');
    });
    expect(await failureOf(scheduler, await start())).toMatch(/^\S*\s?UnrecoverableError: out of stock/);
    expect(done).toEqual(['a', 'b', 'plain', 'c', 'undo c', 'undo b']);
  });

  it('runs when a waiting job is canceled, and the job ends as canceled only after its compensations', async () => {
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      await ctx.waitForSignal('answer', Answered);
      await ctx.step('never', () => did('never'));
    });
    const job = await start();
    await hasLeft(scheduler, job);
    expect(await scheduler.cancel(job.id)).toBe(true);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['a', 'undo a']);
  });

  it('does not consume a signal that arrived before the cancel, and leaves the record of the wait open', async () => {
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      await ctx.waitForSignal('answer', Answered);
      did('after the wait');
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.pause(job.id);
    await scheduler.signal(Answered, { by: 'late' });
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['a', 'undo a']);
    expect(await scheduler.steps(job.id)).toContainEqual(
      expect.objectContaining({ name: 'answer', state: 'open' }),
    );
  });

  it('waits for a step that is still running on the same node after the cancel', async () => {
    const [began, mayEnd] = [deferred(), deferred()];
    const { start, done, scheduler } = await bootFlow(
      apps,
      (ctx, did) => {
        const ship = async () => {
          if (ctx.execution === 1) await (began.resolve(), mayEnd.promise);
          did(`ship ${ctx.execution}`);
        };
        return ctx.step('ship', ship, { compensate: () => did('unship') });
      },
      { more: { other: () => 1 } },
    );
    const job = await start();
    await began.promise;
    await scheduler.cancel(job.id);
    await until(async () => (await scheduler.get(job.id))?.status !== 'pending');
    // Whole jobs run meanwhile, so the undo has had its chance.
    for (let count = 0; count < 3; count += 1) await (await scheduler.enqueueNamed('other')).result();
    mayEnd.resolve();
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['ship 1', 'ship 2', 'unship']);
  });

  it('can be abandoned when no node has the handler, as explain suggests', async () => {
    const {
      app,
      start,
      done,
      scheduler: own,
    } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      await ctx.sleep('long', '7d');
    });
    const { id } = await start();
    await hasLeft(own, own.handle(id));
    await app.close();
    const { scheduler } = await apps.boot({ other: () => 1 });
    await scheduler.cancel(id);
    expect((await scheduler.explain(id)).fix).toContain(`abandon ${id}`);
    expect([await scheduler.abandon(id), await scheduler.abandon(id)]).toEqual([true, false]);
    expect(await scheduler.get(id)).toMatchObject({ status: 'canceled' });
    expect(done).toEqual(['a']);
  });

  it('is skipped when there is nothing to compensate, so the job is canceled at once', async () => {
    const { app, start, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      await ctx.commit('kept');
      await ctx.waitForSignal('long', Answered, { timeout: '1d' });
    });
    const isAwaited = () => connectionOf(app).steps.isAwaited({ name: 'answered', key: '' });
    const job = await start();
    await hasLeft(scheduler, job);
    expect(await isAwaited()).toBe(true);
    await scheduler.cancel(job.id);
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'canceled' });
    expect(await isAwaited()).toBe(false);
  });

  it('first reruns an interrupted step with the same idempotency key, so that its compensation gets a result', async () => {
    const begun = deferred();
    const keys: string[] = [];
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const charge = async ({ idempotencyKey, signal }: { idempotencyKey: string; signal: AbortSignal }) => {
        if (keys.push(idempotencyKey) > 1) return { id: 'ch_1' };
        begun.resolve();
        return new Promise<never>((_, reject) =>
          signal.addEventListener('abort', () => reject(signal.reason as Error)),
        );
      };
      await ctx.step('charge', charge, { compensate: ({ id }) => did(`refund ${id}`) });
    });
    const job = await start();
    await begun.promise;
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['refund ch_1']);
    expect(keys).toEqual([`${job.id}:charge`, `${job.id}:charge`]);
  });

  it('waits for a step that runs in parallel with the failed step', async () => {
    const failed = deferred();
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const slow = ctx.step('slow', () => failed.promise.then(() => did('slow')), {
        compensate: () => did('undo slow'),
      });
      await Promise.all([slow, ctx.step('bad', () => Promise.reject(new UnrecoverableError('no')))]).finally(
        failed.resolve,
      );
    });
    expect(await failureOf(scheduler, await start())).toContain('STEP_FAILED');
    expect(done).toEqual(['slow', 'undo slow']);
  });

  it('runs all compensations of a long branch, although a short branch fails the handler earlier in the replay', async () => {
    const names = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
    const reached = deferred();
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      const long = async (): Promise<void> => {
        for (const name of names) await undoable(ctx, did, name);
        reached.resolve();
      };
      const bad = () => reached.promise.then(() => Promise.reject(new UnrecoverableError('no')));
      await Promise.all([long(), ctx.step('bad', bad)]);
    });
    expect(await failureOf(scheduler, await start())).not.toContain('undo failed');
    expect(done).toEqual([...names, ...names.toReversed().map((name) => `undo ${name}`)]);
  });

  it('runs after the job has timed out', async () => {
    const { start, done, scheduler } = await bootFlow(
      apps,
      async (ctx, did) => {
        await undoable(ctx, did, 'a');
        await new Promise((resolve) => ctx.signal.addEventListener('abort', resolve));
      },
      { policy: { timeout: 500, maxRetries: 0 } },
    );
    expect(await failureOf(scheduler, await start())).toContain('JOB_TIMEOUT');
    expect(done).toEqual(['a', 'undo a']);
  });

  it("is reported in the job's error when a compensation fails permanently, and a redrive continues the undo", async () => {
    let isMended = false;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('a', () => did('a'), {
        maxRetries: 1,
        compensate: () => (isMended ? did('undo a') : Promise.reject(new Error(did('bank is down')))),
      });
      await undoable(ctx, did, 'b');
      throw new UnrecoverableError('out of stock');
    });
    const job = await start();
    expect(await failureOf(scheduler, job)).toMatch(
      /undo failed: the compensation of step "a" threw Error: bank is down.*out of stock[^]*\nThe compensation threw Error: bank is down\n +at .*undo\.spec\.ts/,
    );
    isMended = true;
    await scheduler.redrive(job.id);
    expect(await failureOf(scheduler, scheduler.handle(job.id))).not.toContain('undo failed');
    expect(done).toEqual(['a', 'b', 'undo b', 'bank is down', 'bank is down', 'undo a']);
  });

  it('does not wait for the backoff of a step that it runs again', async () => {
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('a', ({ attempt }) => attempt > 1 || Promise.reject(new Error('not now')), {
        backoff: { type: 'fixed', delay: '1h' },
        compensate: () => did('undo a'),
      });
    });
    const job = await start();
    await hasLeft(scheduler, job);
    await scheduler.cancel(job.id);
    await expect(job.result()).rejects.toThrow('JOB_CANCELED');
    expect(done).toEqual(['undo a']);
  });

  it('lets a redrive retry a step that failed permanently during the undo, although a parallel step succeeded', async () => {
    let isMended = false;
    const unlessMended = (error: Error) => (isMended ? 'mended' : Promise.reject(error));
    const { start, scheduler } = await bootFlow(apps, (ctx) =>
      Promise.all([
        ctx.step('slow', () => unlessMended(new Error('down')), {
          maxRetries: 1,
          backoff: { type: 'fixed', delay: '1h' },
          compensate: () => undefined,
        }),
        ctx
          .step('good', () => 1)
          .then(() => ctx.step('bad', () => unlessMended(new UnrecoverableError('no')))),
      ]),
    );
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('"bad"');
    isMended = true;
    await scheduler.redrive(job.id);
    expect(await scheduler.handle(job.id).result()).toEqual(['mended', 'mended']);
  });

  it('does not restore a consumed signal, so a redriven job waits for a new signal', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      const { by } = await ctx.waitForSignal('answer', Answered);
      if (by !== 'third') throw new UnrecoverableError(`refused by ${by}`);
    });
    const job = await start();
    for (const by of ['first', 'second']) {
      await scheduler.signal(Answered, { by });
      expect(await failureOf(scheduler, scheduler.handle(job.id))).toContain(`refused by ${by}`);
      await scheduler.redrive(job.id);
    }
    await scheduler.signal(Answered, { by: 'third' });
    await scheduler.handle(job.id).result();
  });

  it.each([
    ['gives a redriven job a repeat of a signal that has no id', {}, 'repeat'],
    ['does not give a redriven job a repeat of a signal with the same id', { id: 'event-1' }, 'new'],
  ])('%s', async (_title, options, received) => {
    const { start, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      const { by } = await ctx.waitForSignal('answer', Answered);
      throw new UnrecoverableError(`refused by ${by}`);
    });
    const job = await start();
    await scheduler.signal(Answered, { by: 'first' }, options);
    expect(await failureOf(scheduler, job)).toContain('refused by first');
    await scheduler.signal(Answered, { by: 'repeat' }, options);
    await scheduler.redrive(job.id);
    await scheduler.signal(Answered, { by: 'new' });
    expect(await failureOf(scheduler, scheduler.handle(job.id))).toContain(`refused by ${received}`);
  });

  it('compensates a step whose result was too large to store, and runs it again after a redrive', async () => {
    let result: unknown = 'x'.repeat(300_000);
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('a', () => result, { compensate: () => did('undo a') });
      throw new UnrecoverableError('out of stock');
    });
    const job = await start();
    expect(await failureOf(scheduler, job)).toContain('INVALID_STEP');
    expect(done).toEqual(['undo a']);
    result = 1;
    await scheduler.redrive(job.id);
    expect(await failureOf(scheduler, scheduler.handle(job.id))).toContain('out of stock');
    expect(done).toEqual(['undo a', 'undo a']);
  });

  it('makes a later redrive start at the first undone step, with new idempotency keys', async () => {
    const keys: string[] = [];
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await ctx.step('first', () => did('first'));
      await ctx.step('a', ({ idempotencyKey }) => keys.push(idempotencyKey), {
        compensate: () => did('undo a'),
      });
      if (keys.length === 1) throw new UnrecoverableError('out of stock');
    });
    const job = await start();
    await failureOf(scheduler, job);
    await scheduler.redrive(job.id);
    await scheduler.handle(job.id).result();
    expect(done).toEqual(['first', 'undo a']);
    expect(keys).toEqual([`${job.id}:a`, expect.stringContaining(job.id)]);
    expect(keys[1]).not.toBe(keys[0]);
  });
});

it('runs compensateAlways for a failed step with the key of that step, and starts over after a redrive', async () => {
  const { start, scheduler, done } = await bootFlow(apps, async (ctx, did) => {
    await ctx.step('charge', (step) => Promise.reject(new Error(did(step.idempotencyKey))), {
      maxRetries: 0,
      compensateAlways: (result, step) => did(`refund ${String(result)} ${step.stepIdempotencyKey}`),
    });
  });
  const flow = await start();
  await failureOf(scheduler, flow);
  expect(await scheduler.redrive({ name: 'flow' }, { preview: true })).toMatchObject({ startOver: 1 });
  await scheduler.redrive(flow.id);
  await failureOf(scheduler, scheduler.handle(flow.id));
  const [first, , second] = done;
  expect(done).toEqual([first, `refund undefined ${first}`, second, `refund undefined ${second}`]);
  expect(second).not.toBe(first);
});
