/**
 * Tests the parts of a bulk redrive that need a real store: several pages of jobs, and parents that are no longer stored.
 * The rules of a redrive are tested in test/behaviour/testing/workflows.spec.ts.
 */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { defineJob, type JobContext, type JobPolicy, UnrecoverableError } from 'nestjs-ratchet';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { STORE_ENTRY } from '../../support/test-store.js';
import { until } from '../../support/until.js';
import { bootFlow, failureOf } from './support.js';

const apps = new HandlerApps();
const Middle = defineJob<number>('middle');
const Leaf = defineJob<number>('leaf');
const LEAVES = Array.from({ length: (STORE_ENTRY.controlPageSize ?? 0) + 10 }, (_, index) => index);

afterEach(() => void jest.restoreAllMocks());

/** A job whose child has more failed children than one page holds. Between two pages, the workers finish all that is due. */
async function bootFailedTree({ isUndone, policy }: { isUndone: boolean; policy?: JobPolicy }) {
  const shipped: number[] = [];
  let isBroken = true;
  const leaf = (index: number): void => {
    if (isBroken) throw new UnrecoverableError('broken');
    shipped.push(index);
  };
  const middle = async (_: number, ctx: JobContext) => (await ctx.all('leaves', Leaf, LEAVES)).total;
  const { app, scheduler, start } = await bootFlow(
    apps,
    async (ctx) => {
      if (isUndone) await ctx.step('charge', () => 1, { compensate: () => undefined });
      await ctx.all('middle', Middle, [1]);
    },
    { policy, more: { middle: [Middle, middle], leaf: [Leaf, leaf] } },
  );
  const job = await start();
  await failureOf(scheduler, job);
  isBroken = false;

  const idle = () =>
    until(async () => (await scheduler.count({ status: ['pending', 'running', 'waiting'] })) === 0);
  const { jobs } = connectionOf(app);
  const control = jobs.control.bind(jobs);
  jest.spyOn(jobs, 'control').mockImplementation(async (...given) => {
    const step = await control(...given);
    await idle();
    return step;
  });
  return { scheduler, job, shipped };
}

describe('a bulk redrive of several pages', () => {
  it('redrives parents after their children, so that all generations succeed', async () => {
    const { scheduler, job, shipped } = await bootFailedTree({ isUndone: false });

    const outcome = await scheduler.redrive({ status: 'failed' });

    expect(outcome).toEqual({ matched: LEAVES.length + 2, changed: LEAVES.length + 2, aborted: false });
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'succeeded' });
    expect(shipped).toHaveLength(LEAVES.length);
  });

  it("skips the old children of an undone parent that has since succeeded with history: 'drop'", async () => {
    const { scheduler, job, shipped } = await bootFailedTree({ isUndone: true, policy: { history: 'drop' } });

    expect(await scheduler.redrive({ status: 'failed' })).toMatchObject({
      changed: 1,
      leftOut: LEAVES.length + 1,
    });
    await until(async () => (await scheduler.steps(job.id)).length === 0);

    expect(await scheduler.redrive({ status: 'failed' })).toMatchObject({ changed: 0 });
    expect(shipped).toHaveLength(LEAVES.length);
  });
});
