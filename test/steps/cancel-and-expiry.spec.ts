import { describe, expect, it } from '@jest/globals';
import { type JobContext, RatchetEvents } from 'nestjs-ratchet';
import { DatabaseKit, ListKit } from '../testing/app.js';
import { type FlowHandler, startInKit, useKit } from './flows.js';

const REASON = 'The card was declined.';
const reserve = (ctx: JobContext, did: (what: string) => string) =>
  ctx.step('reserve', () => did('reserve'), { compensate: () => did('release') });

describe.each([new ListKit(), new DatabaseKit()])('in $name', (kit) => {
  useKit(kit);

  it.each<[string, FlowHandler, string[]]>([
    ['without steps', (ctx) => ctx.cancel(REASON), []],
    ['given as an error', (ctx) => ctx.cancel(new Error(REASON) as never), []],
    ['after a step', (ctx, did) => reserve(ctx, did).then(() => ctx.cancel(REASON)), ['reserve', 'release']],
    [
      'inside a step',
      async (ctx, did) => {
        await reserve(ctx, did);
        await ctx.step('charge', () => (did('charge'), ctx.cancel(REASON)), {
          compensate: () => did('refund'),
        });
      },
      ['reserve', 'charge', 'release'],
    ],
    [
      'if the handler catches the throw',
      async (ctx, did) => {
        await Promise.resolve()
          .then(() => ctx.cancel(REASON))
          .catch(() => undefined);
        await reserve(ctx, did);
      },
      [],
    ],
    [
      'in a replay, before the recorded steps',
      async (ctx, did) => {
        if (ctx.execution > 1) ctx.cancel(REASON);
        await reserve(ctx, did);
        await ctx.sleep('pause', '1h');
      },
      ['reserve', 'release'],
    ],
  ])('ctx.cancel undoes the job and records its reason %s', async (_, handler, expected) => {
    const heard: unknown[] = [];
    const settings = { onError: (error: Error) => heard.push(error) };
    const { app, scheduler, id, done, finish } = await startInKit(kit, handler, { settings });
    app.get(RatchetEvents).on('job.canceled', ({ reason }) => void heard.push(reason));
    expect(await finish()).toMatchObject({ status: 'canceled', cancelReason: REASON, failures: 0 });
    expect([done, heard]).toEqual([expected, [REASON]]);
    expect((await scheduler.explain(id)).sentence).toContain(REASON);
  });

  it('a job expires across its retries and snoozes, and a redrive starts the time again', async () => {
    const { scheduler, tester, id, done, deploy, finish } = await startInKit(
      kit,
      (ctx, did) => (did('ran'), ctx.execution === 1 ? ctx.snooze('1m') : Promise.reject(new Error('down'))),
      { policy: { expiresIn: '150s', maxRetries: 9 } },
    );
    await tester.drain({ within: '130s' });
    expect((await scheduler.explain(id)).sentence).toContain('before it is due');
    expect(await finish()).toMatchObject({ status: 'failed', error: expect.stringContaining('JOB_EXPIRED') });
    expect(done).toHaveLength(3);
    deploy(() => 1);
    await scheduler.redrive(id);
    expect(await finish()).toMatchObject({ status: 'succeeded' });
  });

  it('a job that has recorded a step does not expire', async () => {
    const { finish } = await startInKit(
      kit,
      (ctx, did) => reserve(ctx, did).then(() => ctx.sleep('pause', '1h')),
      { policy: { expiresIn: '1m' } },
    );
    expect(await finish()).toMatchObject({ status: 'succeeded' });
  });
});
