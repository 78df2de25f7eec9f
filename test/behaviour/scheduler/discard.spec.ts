import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable, type Type } from '@nestjs/common';
import { defineJob, OnJobFailure, UnrecoverableError } from 'nestjs-ratchet';
import { Operator } from '../../../lib/admin/operator/operator.js';
import { type Work } from '../limits/support.js';
import { deferred } from '../../support/engine-node.js';
import { connectionOf } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { fail, Stage } from '../../support/testing/limited-jobs.js';

const Parent = defineJob<Work>('parent');
const Child = defineJob<Work>('child');
const Ordered = defineJob<Work>('ordered', {
  concurrency: { limit: 1, key: ({ key }) => key, onFailure: 'hold' },
});
const Handled = defineJob<Work>('handled');
const Dropped = defineJob<Work>('dropped', { history: 'drop' });
const WORK = { key: 'a', no: 0 };
const BROKEN = new UnrecoverableError('broken');
const BY = { actor: 'ann', via: 'cli' } as const;

@Injectable()
class Failures {
  @OnJobFailure(Handled)
  handle(): void {
    // The tests only need the job of this method.
  }
}

describe.each([new ListKit(), new StoreKit()])('discard, with $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  async function boot() {
    const stage = new Stage();
    const providers: Type[] = [...stage.providers([Parent, Child, Ordered, Handled, Dropped]), Failures];
    return { stage, ...(await kit.boot(providers)) };
  }

  it('deletes a job only once it has ended, and keeps its idempotency key', async () => {
    const { tester, scheduler } = await boot();
    const { id } = await scheduler.enqueue(Child, WORK, { idempotencyKey: 'once' });
    expect(await scheduler.discard(id)).toBe(false);
    await tester.drain();
    expect(await scheduler.discard({ name: Child }, { preview: true })).toEqual({ matched: 1 });
    expect([await scheduler.discard(id.toUpperCase()), await scheduler.discard(id)]).toEqual([true, false]);
    expect(await scheduler.enqueue(Child, WORK, { idempotencyKey: 'once' })).toMatchObject({
      id,
      created: false,
    });
    await expect(scheduler.handle(id).result()).rejects.toThrow(/JOB_NOT_FOUND.*discarded/);
  });

  it('rejects a filter that could delete more than was meant', async () => {
    const { scheduler } = await boot();
    await expect(scheduler.discard({})).rejects.toThrow(
      "pass { status: ['succeeded', 'failed', 'canceled'] }",
    );
    await expect(scheduler.discard({ name: Child, tag: undefined })).rejects.toThrow('INVALID_JOB_FILTER');
    await expect(scheduler.discard({ status: 'pending' })).rejects.toThrow(
      'a status that discard applies to',
    );
    await expect(scheduler.discard('nothing')).rejects.toThrow('INVALID_JOB_ID');
  });

  it('lets the next job of an ordered queue run when the failed job is discarded', async () => {
    const { stage, tester, scheduler } = await boot();
    stage.act = (_, { no }) => no === 0 && fail(BROKEN)();
    await scheduler.enqueueMany(Ordered, [{ payload: WORK }, { payload: { key: 'a', no: 1 } }]);
    await tester.runNext();
    await expect(tester.runNext()).rejects.toThrow();
    expect(await scheduler.discard({ limit: 'ordered', limitKey: 'a' })).toMatchObject({ changed: 1 });
    await tester.runNext();
    expect(stage.started).toEqual(['a0', 'a1']);
  });

  it('keeps the results that a failed parent would read again, unless the parent is discarded too', async () => {
    const { stage, tester, scheduler } = await boot();
    stage.act = async (ctx, { no }) => {
      if (ctx.name === 'parent') await ctx.all('all', Child, [WORK, { key: 'a', no: 1 }]);
      return no === 1 && fail(BROKEN)();
    };
    await scheduler.enqueue(Parent, WORK);
    await tester.drain();
    expect(await scheduler.discard({ name: Child })).toEqual({
      matched: 2,
      changed: 1,
      leftOut: 1,
      aborted: false,
    });
    expect(await scheduler.discard({ name: [Parent, Child] })).toEqual({
      matched: 2,
      changed: 2,
      aborted: false,
    });
  });

  it('shows an operator why a job was kept, and counts a matching failure job once', async () => {
    const { app, stage, tester, scheduler } = await boot();
    const operator = app.get(Operator, { strict: false });
    const sentenceFor = async (id: string) => (await operator.act({ kind: 'discard', id }, BY)).sentence;
    stage.act = fail(BROKEN);
    const { id } = await scheduler.enqueue(Handled, WORK);
    expect(await sentenceFor(id)).toContain('has the status pending. Cancel the job first.');
    await tester.runNext();
    expect(await sentenceFor(id)).toMatch(/^Nothing to discard.*still needed by .*a failure handler/);
    const action = { kind: 'discard', filter: { status: ['failed', 'succeeded'] } } as const;
    expect((await operator.act(action, BY)).sentence).toContain('Left out 1 job still needed');
    await tester.drain();
    expect((await operator.preview(action)).sentence).toMatch(/^Would discard 2 jobs/);
    expect(await operator.act(action, BY)).toMatchObject({ matched: 2, changed: 2 });
  });

  it('does not report a job without history as succeeded when another process has discarded it', async () => {
    const { app, scheduler } = await boot();
    const { id } = await scheduler.enqueue(Dropped, WORK);
    const updates = scheduler.watch(id)[Symbol.asyncIterator]();
    await updates.next();
    const { jobs } = connectionOf(app);
    // Holding back the polls makes sure that the watcher does not see the canceled job.
    const [watched, gate] = [jobs.watched.bind(jobs), deferred()];
    jobs.watched = (...args) => gate.promise.then(() => watched(...args));
    await jobs.cancel(id);
    await jobs.discard({ ids: [id] });
    gate.resolve();
    await expect(updates.next()).rejects.toMatchObject({ code: 'JOB_NOT_FOUND' });
  });

  it('gives the outcome to the waiting callers of this process before it deletes the job', async () => {
    const { scheduler } = await boot();
    const job = await scheduler.enqueue(Dropped, WORK);
    const result = job.result();
    const statuses: string[] = [];
    for await (const { data } of scheduler.watch(job.id)) {
      statuses.push(data.status);
      if (data.ended) break;
      await scheduler.cancel(job.id);
      expect(await scheduler.discard({ name: Dropped })).toMatchObject({ changed: 1 });
    }
    expect(statuses).toEqual(['pending', 'canceled']);
    await expect(result).rejects.toMatchObject({ code: 'JOB_CANCELED' });
  });
});
