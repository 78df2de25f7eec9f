/** Tests a job that enqueues a job with its own name and business key. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, type JobScheduler } from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';

const apps = new HandlerApps();

const Loop = defineJob<{ round: number }>('loop');
const KEY = { businessKey: 'account:1' };
const NEXT = { round: 2 };
const FIX = expect.stringContaining('return ctx.continue(payload)');

async function start(handler: (ctx: JobContext, scheduler: JobScheduler) => unknown) {
  const run = ({ round }: { round: number }, ctx: JobContext): unknown =>
    round === 1 && handler(ctx, scheduler);
  const { scheduler } = await apps.boot({ loop: [Loop, run] });
  return { scheduler, job: await scheduler.enqueue(Loop, { round: 1 }, KEY) };
}

describe('a job that enqueues its own business key', () => {
  it.each([
    ['return', 'OWN_BUSINESS_KEY'],
    ['interrupt', 'OWN_BUSINESS_KEY'],
    ['reject', 'BUSINESS_KEY_HELD'],
    ['replace', 'BUSINESS_KEY_HELD'],
  ] as const)('gets an error that names the fix with %s, and saves nothing', async (onConflict, code) => {
    const errors: unknown[] = [];
    const options = { ...KEY, onConflict, idempotencyKey: 'next' };
    const { scheduler, job } = await start(async (ctx, scheduler) => {
      const calls = [
        () => ctx.enqueue(Loop, NEXT, options),
        () => scheduler.enqueue(Loop, NEXT, options),
        () => scheduler.enqueueNamed(Loop.name, NEXT, options),
        () => scheduler.enqueueMany(Loop, [{ payload: NEXT }, { payload: NEXT, options }]),
      ];
      const callAll = async () => {
        for (const call of calls) await call().catch((error: unknown) => errors.push(error));
      };
      await callAll();
      await ctx.step('inside', callAll);
    });
    await job.result();

    expect(errors).toMatchObject(Array.from({ length: 8 }, () => ({ code, message: FIX })));
    expect(await scheduler.count({ name: Loop.name })).toBe(1);
    expect(await scheduler.enqueue(Loop, NEXT, options)).toMatchObject({ created: true });
  });

  it('fails without a retry if it does not catch the error', async () => {
    const { scheduler, job } = await start((ctx) =>
      ctx.enqueue(Loop, NEXT, { ...KEY, onConflict: 'return' }),
    );
    await expect(job.result()).rejects.toThrow('ctx.continue');
    expect(await scheduler.get(job.id)).toMatchObject({ status: 'failed', executions: 1 });
  });

  it('gets the new holder, or a new job, once it no longer holds the key', async () => {
    const handles = deferred<{ id: string; created: boolean }[]>();
    await start(async (ctx, scheduler) => {
      const options = { ...KEY, onConflict: 'return', delay: '1h' } as const;
      await scheduler.cancel(ctx.jobId);
      handles.resolve([
        await scheduler.enqueue(Loop, NEXT, options),
        await scheduler.enqueue(Loop, NEXT, options),
        ...(await scheduler.enqueueMany(Loop, [{ payload: NEXT }], options)),
      ]);
    });
    const [first, ...others] = await handles.promise;
    expect(first).toMatchObject({ created: true });
    expect(others).toMatchObject([1, 2].map(() => ({ id: first?.id, created: false })));
  });

  it('gets the same error from a context of a direct call', async () => {
    const ctx = createJobContext({ name: Loop.name, ...KEY });
    await expect(ctx.enqueue(Loop, NEXT, { ...KEY, onConflict: 'return' })).rejects.toThrow('ctx.continue');
    await expect(ctx.enqueue(Loop, NEXT, { businessKey: 'other' })).resolves.toMatchObject({ created: true });
  });
});
