import { describe, expect, it } from '@jest/globals';
import { type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { diagnose } from '../../../lib/diagnosis/examiner.js';
import { connectionOf, HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { until } from '../../support/until.js';
import { startInKit, useKit } from './flows.js';
import { Answered, bootFlow, failureOf, hasLeft } from './support.js';

describe.each([new ListKit(), new StoreKit()])('explain in $name', (kit) => {
  useKit(kit);

  it('names a signal that was sent before its job, but no signal with another key', async () => {
    let key = 'other';
    const { tester, scheduler } = await startInKit(kit, (ctx) =>
      ctx.waitForSignal('answer', Answered.for(key)),
    );
    await tester.drain();
    await scheduler.signal(Answered, { by: 'Ann' }, { key: '7' });
    await tester.advance('1s');
    const explainNewJob = async () => {
      const { id } = await scheduler.enqueueNamed('flow', undefined);
      await tester.drain();
      return scheduler.explain(id);
    };
    expect(await explainNewJob()).not.toHaveProperty('earlySignal');
    key = '7';
    expect(await explainNewJob()).toMatchObject({
      reason: 'signal',
      earlySignal: { step: 'answer', signal: 'answered', key: '7', sentAt: expect.any(Date) },
      sentence: expect.stringMatching(/"answered" with key "7" was sent at .* before the job was enqueued/),
      fix: expect.stringContaining('`since`'),
    });
  });
});

describe('a waiting workflow under an ordered limit', () => {
  const apps = new HandlerApps();

  it('is a finding once it has blocked a later job for an hour', async () => {
    const policy = { concurrency: { limit: 1 } };
    const { app, scheduler, start } = await bootFlow(apps, (ctx) => ctx.waitForSignal('answer', Answered), {
      policy,
    });
    const first = await start();
    await hasLeft(scheduler, first);
    await start();
    await app.close();
    const { jobs, reasons } = await apps.testStore.open();
    const blockedAfter = async (minutes: number) => {
      jobs.travel(minutes * 60_000);
      return (await diagnose(reasons, jobs)).filter(({ code }) => code === 'line_blocked');
    };
    expect(await blockedAfter(59)).toEqual([]);
    expect(await blockedAfter(61)).toMatchObject([{ data: { jobId: first.id, step: 'answer' } }]);
  });
});

describe('the finding undo_owed', () => {
  const apps = new HandlerApps();
  const fail = () => Promise.reject(new UnrecoverableError('no'));
  const charge = (ctx: JobContext, compensate: () => unknown = () => {}) =>
    ctx.step('charge', () => 1, { compensate });

  it('counts the failed jobs whose undo has not run or has failed, until they are redriven or discarded', async () => {
    let handler: (ctx: JobContext) => unknown;
    const { app, scheduler, start } = await bootFlow(apps, (ctx) => handler(ctx));
    const owed = async () => (await scheduler.diagnose()).filter(({ code }) => code === 'undo_owed');
    const failAfter = async (work: (ctx: JobContext) => Promise<unknown>) => {
      handler = (ctx) => work(ctx).then(fail);
      const job = await start();
      expect(await failureOf(scheduler, job)).toBeDefined();
      return job.id;
    };
    await failAfter(charge);
    await failAfter((ctx) => ctx.step('read', () => 1));
    const committed = await failAfter((ctx) => charge(ctx).then(() => ctx.commit('paid')));
    expect(await owed()).toEqual([]);
    expect(await scheduler.explain(committed)).not.toHaveProperty('undoOwed');

    const refused = await failAfter((ctx) => charge(ctx, fail));
    const original = (ctx: JobContext) =>
      charge(ctx).then(() => ctx.waitForSignal('answer', Answered.for('7')));
    handler = original;
    const changed = await start();
    await hasLeft(scheduler, changed);
    handler = (ctx) => ctx.step('renamed', () => 1);
    await scheduler.signal(Answered, { by: 'Ann' }, { key: '7' });
    await until(async () => (await scheduler.explain(changed.id)).reason === 'steps_changed', 20_000);
    // A held job fails after a day.
    connectionOf(app).jobs.travel(25 * 3_600_000);
    await scheduler.reschedule(changed.id, { delay: 0 });
    expect(await failureOf(scheduler, changed)).toContain('STEPS_CHANGED');
    expect(await owed()).toMatchObject([
      { severity: 'critical', data: { name: 'flow', count: 2, exampleId: changed.id } },
    ]);
    expect(await scheduler.explain(changed.id)).toMatchObject({
      undoOwed: true,
      sentence: expect.stringContaining('have not been undone'),
    });

    handler = original;
    await scheduler.redrive(changed.id);
    await scheduler.discard(refused);
    expect(await owed()).toEqual([]);
  });
});
