import { beforeEach, describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, UnrecoverableError } from 'nestjs-ratchet';
import { Answered } from '../steps/support.js';
import { saying, Scene } from './scene.js';

describe('explain and diagnose, of jobs with steps', () => {
  const scene = new Scene();
  const Flow = defineJob('flow', { version: 3, backoff: { type: 'fixed', delay: '1h' } });
  const mending = (text: string): { mend: unknown } => ({ mend: expect.stringContaining(text) });
  const start = async (handler: (ctx: JobContext) => unknown) => {
    const worker = await scene.worker({ flow: [Flow, (_, ctx) => handler(ctx)] });
    return { ...worker, id: (await scene.scheduler.enqueue(Flow)).id };
  };
  beforeEach(() => scene.observe());

  it('names the signal, how to send it, and that old ones are gone; and finds no fault', async () => {
    const { id, app } = await start((ctx) => ctx.waitForSignal('answer', Answered.for('order 7')));
    const why = await scene.explained(id, 'signal', {
      status: 'waiting',
      step: 'answer',
      signal: 'answered',
      key: 'order 7',
      since: expect.any(Date),
      ...saying(/^It has waited .* at "answer" for signal "answered" with key "order 7"\.$/),
      ...mending("nestjs-ratchet signal answered --key 'order 7' --payload JSON"),
    });
    expect(why).not.toHaveProperty('removedBefore');
    expect(await scene.findings()).toEqual([]);
    await scene.sql(`update ratchet.step_wait set since = since - interval '31 days'`);
    await scene.explained(id, 'signal', {
      removedBefore: expect.any(Date),
      ...saying(/removed after 30 days/),
    });

    await app.close();
    await scene.worker({ other: [defineJob('other'), () => undefined] }, { nodeId: 'w2' });
    await scene.explained(id, 'signal', { obstacle: 'no_handler' });
    expect(await scene.findings()).toEqual([]);
  });

  it('tells until when a job sleeps', async () => {
    const { id } = await start((ctx) => ctx.sleep('review', '7d'));
    await scene.explained(id, 'sleeping', saying(/^It sleeps at "review", and goes on in 7 days, at /));
  });

  it('tells the error of a step that is tried again', async () => {
    const { id } = await start((ctx) => ctx.step('charge', () => Promise.reject(new Error('declined'))));
    await scene.explained(id, 'step_retry', {
      failures: 1,
      ...saying(/^Step "charge" has failed 1 time \(.*declined\), and is tried again in /),
    });
  });

  it('counts the jobs of a batch', async () => {
    const { id } = await start((ctx) => ctx.all('labels', defineJob<number>('label'), [1, 2, 3]));
    await scene.explained(id, 'batch');
    const [last, , first] = (await scene.scheduler.find({ parentId: id })).jobs;
    await scene.scheduler.cancel(last!.id);
    await scene.explained(id, 'batch', {
      step: 'labels',
      counts: { total: 3, live: 2, failed: 0, canceled: 1 },
      ...mending(`explain ${first!.id}`),
    });
  });

  it.each(['cancel', 'failure'])('tells of an undo after a %s, and what it does now', async (after) => {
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
        /^It (was canceled .* ago|failed for good .*out of stock\)), and ends when its steps are undone\. .*bank down/,
      ),
    });
  });

  it('says that a job was undone, and what a redrive does then', async () => {
    const { id } = await start(async (ctx) => {
      await ctx.step('charge', () => 1, { compensate: () => undefined });
      throw new UnrecoverableError('out of stock');
    });
    await scene.explained(id, 'failed', {
      ...saying(/Its steps were undone\.$/),
      ...mending('from the first undone step again'),
    });
  });

  it('tells a failed undo from a failure', async () => {
    const { id } = await start(async (ctx) => {
      await ctx.step('charge', () => 1, {
        compensate: () => Promise.reject(new UnrecoverableError('no refund')),
      });
      throw new UnrecoverableError('out of stock');
    });
    await scene.explained(id, 'failed', {
      undoFailed: true,
      ...saying(/^Its undo failed .*no refund/),
      ...mending('goes on with the undo'),
    });
  });

  it('shows nobody the marked version, and knows nodes of a release without steps', async () => {
    const { id, app } = await start((ctx) => ctx.sleep('long', '1d'));
    await scene.explained(id, 'sleeping');
    await app.close();
    await scene.worker({ flow: [defineJob('flow', { version: 2 }), () => undefined] }, { nodeId: 'w2' });
    await scene.scheduler.reschedule(id, { delay: 0 });
    await scene.explained(id, 'version_too_new', { version: 3, newestVersion: 2 });
    await scene.found('version_too_new', { data: { version: 3 } });

    await scene.sql(
      `update ratchet.node set profile = (profile::jsonb - 'steps') || '{"versions": [3]}' where id = 'w2'`,
    );
    await scene.explained(id, 'version_too_new', {
      version: 3,
      lacksSteps: true,
      ...saying(/on node "w2" knows no steps/),
    });
    await scene.found('version_too_new', { data: { lacksSteps: true } });
  });
});
