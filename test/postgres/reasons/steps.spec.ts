// @heartbeat-thread: The nodes report their state with their heartbeats.
import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { Answered } from '../../behaviour/steps/support.js';
import { saying, Scene } from './scene.js';

describe('explain and diagnose, for jobs with steps', () => {
  const scene = new Scene();
  const Flow = defineJob('flow', { version: 3, backoff: { type: 'fixed', delay: '1h' } });
  const withFix = (text: string): { fix: unknown } => ({ fix: expect.stringContaining(text) });
  const start = async (handler: (ctx: JobContext) => unknown) => {
    const worker = await scene.worker({ flow: [Flow, (_, ctx) => handler(ctx)] });
    return { ...worker, id: (await scene.scheduler.enqueue(Flow)).id };
  };
  beforeEach(() => scene.observe());

  it('name the awaited signal, how to send it and when old signals were removed, without a finding', async () => {
    const { id, app } = await start((ctx) => ctx.waitForSignal('answer', Answered.for('order 7')));
    const why = await scene.explained(id, 'signal', {
      status: 'waiting',
      step: 'answer',
      signal: 'answered',
      key: 'order 7',
      since: expect.any(Date),
      ...saying(/^The job has waited .* at step "answer" for signal "answered" with key "order 7"\.$/),
      ...withFix("nestjs-ratchet signal answered '--key=order 7' --payload JSON"),
    });
    expect(why).not.toHaveProperty('removedBefore');
    expect(await scene.findings()).toEqual([]);
    await scene.sql(`update ratchet.step_wait set since = since - interval '31 days'`);
    await scene.explained(id, 'signal', {
      removedBefore: expect.any(Date),
      ...saying(/deleted after 30 days/),
    });

    await app.close();
    await scene.worker({ other: [defineJob('other'), () => undefined] }, { nodeId: 'w2' });
    await scene.explained(id, 'signal', { obstacle: 'no_handler' });
    expect(await scene.findings()).toEqual([]);
  });

  it('report when a sleeping job continues', async () => {
    const { id } = await start((ctx) => ctx.sleep('review', '7d'));
    await scene.explained(
      id,
      'sleeping',
      saying(/^The job is sleeping at step "review" and will continue in 7 days, at /),
    );
  });

  it('show the error of a step that waits for its retry', async () => {
    const { id } = await start((ctx) => ctx.step('charge', () => Promise.reject(new Error('declined'))));
    await scene.explained(id, 'step_retry', {
      failures: 1,
      ...saying(/^Step "charge" has failed 1 time \(.*declined\) and will be retried in /),
    });
  });

  it('count the jobs of the batch that a job waits for', async () => {
    const { id } = await start((ctx) => ctx.all('labels', defineJob<number>('label'), [1, 2, 3]));
    await scene.explained(id, 'batch');
    const [last, , first] = (await scene.scheduler.find({ parentId: id })).jobs;
    await scene.scheduler.cancel(last!.id);
    await scene.explained(id, 'batch', {
      step: 'labels',
      counts: { total: 3, live: 2, failed: 0, canceled: 1 },
      ...withFix(`explain ${first!.id}`),
    });
  });

  it.each(['cancel', 'failure'])('report an undo after a %s, and what the undo waits for', async (after) => {
    const { id } = await start(async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => Promise.reject(new Error('bank down')) });
      if (after === 'failure') throw new UnrecoverableError('out of stock');
      await ctx.sleep('long', '1d');
    });
    if (after === 'cancel') await scene.explained(id, 'sleeping').then(() => scene.scheduler.cancel(id));
    await scene.explained(id, 'undoing', {
      after,
      meanwhile: 'step_retry',
      ...saying(
        /^The job (was canceled .* ago|failed permanently .*out of stock\))\. It will end when its steps have been undone\. .*bank down/,
      ),
    });
  });

  it('report that a failed job was undone, and what a redrive will do', async () => {
    const { id } = await start(async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => undefined });
      throw new UnrecoverableError('out of stock');
    });
    await scene.explained(id, 'failed', {
      ...saying(/Its steps were undone\.$/),
      ...withFix('start over from its first undone step'),
    });
  });

  it('distinguish a failed undo from an ordinary failure', async () => {
    const { id } = await start(async (ctx) => {
      await ctx.step('charge', () => 1, {
        compensate: () => Promise.reject(new UnrecoverableError('no refund')),
      });
      throw new UnrecoverableError('out of stock');
    });
    await scene.explained(id, 'failed', {
      undoFailed: true,
      ...saying(/^The undo of this job failed .*no refund/),
      ...withFix('to continue the undo'),
    });
    expect((await scene.scheduler.explain(id)).fix).toMatch(/docs\/errors\.md#undo_failed$/);
  });

  const failWith = (code: string) =>
    Promise.reject(Object.assign(new UnrecoverableError('no JOB_TIMEOUT'), { code }));

  it.each<[string, (ctx: JobContext) => unknown, RegExp]>([
    [
      'STEP_FAILED',
      (ctx) => ctx.step('charge', () => failWith('DECLINED')),
      / See node_modules\/nestjs-ratchet\/docs\/errors\.md#step_failed$/,
    ],
    ['INVALID_STEP', (ctx) => ctx.step('', () => 1), /errors\.md#invalid_step$/],
    ['DECLINED', () => failWith('DECLINED'), /redrive \S+`\.$/],
  ])("point to the manual only if the error code is Ratchet's: %s", async (_code, handler, fix) => {
    const { id } = await start(handler);
    await scene.explained(id, 'failed', { fix: expect.stringMatching(fix) });
  });

  it("show the job's own version without the marker for steps, and recognize nodes that do not support steps", async () => {
    const { id, app } = await start((ctx) => ctx.sleep('long', '1d'));
    await scene.explained(id, 'sleeping');
    await app.close();
    await scene.worker({ flow: [defineJob('flow', { version: 2 }), () => undefined] }, { nodeId: 'w2' });
    await scene.sql('update ratchet.job set scheduled_at = now()');
    await scene.explained(id, 'version_too_new', { version: 3, newestVersion: 2 });
    await scene.found('version_too_new', { data: { version: 3 } });
  });
});
