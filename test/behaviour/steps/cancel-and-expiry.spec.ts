import { describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext, OnJobFailure, RatchetEvents } from 'nestjs-ratchet';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { type FlowHandler, startInKit, useKit } from './flows.js';

const REASON = 'The card was declined.';
const reserve = (ctx: JobContext, did: (what: string) => string) =>
  ctx.step('reserve', () => did('reserve'), { compensate: () => did('release') });

describe.each([new ListKit(), new StoreKit()])('in $name', (kit) => {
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
    [
      'if the undo meets another ctx.cancel before the steps',
      async (ctx, did) => {
        if (ctx.execution > 1) ctx.cancel('The order is gone.');
        await reserve(ctx, did);
        ctx.cancel(REASON);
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

  it.each<[string, (ctx: JobContext) => unknown]>([
    ['returns', (ctx) => ctx.cancel(REASON)],
    [
      'throws',
      (ctx) => {
        throw ctx.cancel(REASON) as Error;
      },
    ],
  ])('a handler that %s an early ctx.cancel keeps its compensations for a redrive', async (_, cancel) => {
    const flow: FlowHandler = (ctx, did) => reserve(ctx, did).then(() => ctx.sleep('pause', '1h'));
    const { scheduler, id, done, deploy, finish } = await startInKit(kit, (ctx, did) =>
      ctx.execution > 1 ? cancel(ctx) : flow(ctx, did),
    );
    expect(await finish()).toMatchObject({
      status: 'failed',
      executions: 3,
      error: expect.stringMatching(/UNDO_FAILED.*after ctx\.cancel.*"reserve".*without return or throw/),
    });
    deploy(async (ctx, did) => {
      if (ctx.execution > 1) ctx.cancel(REASON);
      await flow(ctx, did);
    });
    await scheduler.redrive(id);
    expect(await finish()).toMatchObject({ status: 'canceled', cancelReason: REASON });
    expect(done).toEqual(['reserve', 'release']);
  });

  it.each<[string, FlowHandler]>([
    ['without steps', () => 1],
    ['with steps', reserve],
  ])('ctx.cancel says that it is too late after a handler %s has succeeded', async (_, handler) => {
    let kept: JobContext | undefined;
    const { finish } = await startInKit(kit, (ctx, did) => handler((kept = ctx), did));
    await finish();
    expect(() => kept?.cancel(REASON)).toThrow(/^EXECUTION_ENDED: .*ctx\.cancel has no effect/);
    expect(await finish()).toMatchObject({ status: 'succeeded' });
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

  it("the expiresIn of a call overrides the definition's, and does not apply to the failure handler", async () => {
    const Code = defineJob<string>('code', { expiresIn: '1h' });
    const seen: string[] = [];
    @Injectable()
    class Jobs {
      @Job(Code)
      send(which: string): void {
        seen.push(`ran ${which}`);
      }

      @OnJobFailure(Code)
      failed(which: string, error: Error): void {
        if (error.message.includes('JOB_EXPIRED')) seen.push(`expired ${which}`);
      }
    }
    const { scheduler, tester } = await kit.boot([Jobs]);
    await scheduler.enqueue(Code, 'long', { expiresIn: '3h' });
    const short = await scheduler.enqueue(Code, 'short', { expiresIn: '1m' });
    await tester.advance('2h');
    while ((await scheduler.get(short.id))?.status !== 'failed') await tester.runNext();
    await tester.advance('5m');
    await tester.drain();
    expect(seen.sort()).toEqual(['expired short', 'ran long']);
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
