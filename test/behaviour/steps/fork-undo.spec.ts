/** Tests that a fork and its original never rely on a step that the other one undoes. */
import { describe, expect, it } from '@jest/globals';
import { type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

const apps = new HandlerApps();

const undoable = (ctx: JobContext, did: (what: string) => string, name: string) =>
  ctx.step(name, () => did(name), { compensate: (result) => did(`undo ${result}`) });

const refusal = (step: string, words: string) => ({
  code: 'FORK_REFUSED',
  step,
  message: expect.stringContaining(words),
});

describe('a fork of a job with compensations', () => {
  it('undoes only its own steps, also when it fails again after a redrive', async () => {
    let isBroken = false;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      const fail = () => Promise.reject(new UnrecoverableError('no'));
      await ctx.step('try', fail, { compensateAlways: () => did('undo try') }).catch(() => undefined);
      await undoable(ctx, did, 'b');
      if (isBroken) throw new UnrecoverableError('broken');
    });
    const original = await start();
    await original.result();
    isBroken = true;
    const fork = await scheduler.fork(original.id, { from: 'b' });
    expect(await failureOf(scheduler, fork)).toContain('broken');
    await scheduler.redrive(fork.id);
    expect(await failureOf(scheduler, fork)).toContain('broken');
    expect(done).toEqual(['a', 'b', 'b', 'undo b', 'b', 'undo b']);
  });

  it('is refused after a step was undone, and allowed from that step', async () => {
    let isBroken = true;
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'kept');
      await ctx.commit('paid');
      await ctx.step('plain', () => did('plain'));
      await undoable(ctx, did, 'a');
      await ctx.step('b', () => isBroken && Promise.reject(new UnrecoverableError('broken')));
    });
    const original = await start();
    await failureOf(scheduler, original);
    isBroken = false;
    await expect(scheduler.fork(original.id, { from: 'b' })).rejects.toMatchObject(
      refusal('a', 'was undone'),
    );
    await (await scheduler.fork(original.id, { from: 'a' })).result();
    expect(done).toEqual(['kept', 'plain', 'a', 'undo a', 'a']);
  });

  it('is refused while the original can undo a step, until it commits or is abandoned', async () => {
    const { start, done, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      await ctx.waitForSignal('first', Answered);
      await ctx.commit('paid');
      await undoable(ctx, did, 'b');
      await ctx.waitForSignal('second', Answered);
    });
    const original = await start();
    const forkFrom = (from: string) => scheduler.fork(original.id, { from });
    await hasLeft(scheduler, original);
    await expect(forkFrom('first')).rejects.toMatchObject(refusal('a', 'has a compensation'));
    await scheduler.signal(Answered, { by: 'ann' });
    await hasLeft(scheduler, original, 2);
    await expect(forkFrom('second')).rejects.toMatchObject(refusal('b', 'has a compensation'));
    const early = await forkFrom('first');
    await scheduler.abandon(original.id);
    for (const fork of [early, await forkFrom('second')]) {
      await hasLeft(scheduler, fork);
      await scheduler.cancel(fork.id);
      await expect(fork.result()).rejects.toThrow('JOB_CANCELED');
    }
    expect(done).toEqual(['a', 'b']);
  });

  it('is refused while a redrive of the original would continue its undo', async () => {
    const { start, scheduler } = await bootFlow(apps, async (ctx, did) => {
      await undoable(ctx, did, 'a');
      await ctx.step('b', () => 1, { compensate: () => Promise.reject(new UnrecoverableError('stuck')) });
      throw new UnrecoverableError('broken');
    });
    const original = await start();
    expect(await failureOf(scheduler, original)).toContain('UNDO_FAILED');
    await expect(scheduler.fork(original.id, { from: 'b' })).rejects.toMatchObject(refusal('a', 'a redrive'));
  });
});
