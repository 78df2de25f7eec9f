/** Tests streams in the test kit: under both testers, and in the context of `createJobContext`. */
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, Job, type JobContext } from 'nestjs-ratchet';
import { createJobContext } from 'nestjs-ratchet/testing';
import { deferred } from '../../support/engine-node.js';
import { connectionOf } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { ListKit } from '../../support/testing/app.js';
import { useRealTime } from '../../support/time.js';
import { useKit } from '../steps/flows.js';
import { follow, readAll, shown, valuesAfter } from '../streams/support.js';

const Answer = defineJob('answer', { maxRetries: 1 });
const Dropped = defineJob('dropped', { history: 'drop' });

@Injectable()
class Jobs {
  @Job(Answer)
  async answer(_: unknown, ctx: JobContext) {
    await ctx.step('first', () => ctx.emit('first'));
    ctx.emit(`try ${ctx.failures + 1}`);
    if (ctx.failures === 0) throw new Error('cut off');
  }

  @Job(Dropped)
  dropped(_: unknown, ctx: JobContext) {
    ctx.emit('only');
  }
}

useRealTime();

describe.each([new ListKit(), new StoreKit()])('a stream with $name', (kit) => {
  useKit(kit);

  describe.each(['real', 'fake'])('and %s timers', (timers) => {
    afterEach(() => void jest.useRealTimers());

    async function boot() {
      if (timers === 'fake') jest.useFakeTimers({ doNotFake: ['nextTick', 'queueMicrotask'] });
      return await kit.boot([Jobs]);
    }

    it('can be read after drain, without the values of the failed attempt', async () => {
      const { scheduler, tester } = await boot();
      const job = await scheduler.enqueue(Answer);
      await tester.drain({ within: '1h' });
      expect(shown(await readAll(scheduler, job))).toEqual(['first', 'try 2', '<succeeded>']);
    });

    it('tells a live reader to drop the failed attempt', async () => {
      const { scheduler, tester } = await boot();
      const job = await scheduler.enqueue(Answer);
      await tester.runNext();
      const events = scheduler.stream(job.id)[Symbol.asyncIterator]();
      const all = [(await events.next()).value, (await events.next()).value];
      await tester.drain({ within: '1h' });
      for await (const event of { [Symbol.asyncIterator]: () => events }) all.push(event);
      expect(shown(all)).toEqual(['first', 'try 1', '<drop>', 'try 2', '<succeeded>']);
    });

    it("gives a reader that came first the values of a job with history: 'drop'", async () => {
      const { scheduler, tester } = await boot();
      const live = follow(scheduler, await scheduler.enqueue(Dropped));
      await tester.drain();
      expect(valuesAfter(await live.all)).toEqual(['only']);
    });
  });

  it('is erased by tester.clear', async () => {
    const { app, scheduler, tester } = await kit.boot([Jobs]);
    const { id } = await scheduler.enqueue(Answer);
    await tester.drain({ within: '1h' });
    await tester.clear();
    expect(await connectionOf(app).streams.outlines([id], 'app')).toEqual([{ changes: [], lastNo: 0 }]);
  });
});

describe('recorded.emitted of createJobContext', () => {
  it.each(['ctx', 'step'])(
    'keeps what a step has emitted before its failure, and ignores a later %s.emit',
    async (via) => {
      const ctx = createJobContext();
      const gate = deferred();
      let late: Promise<void> | undefined;
      const failing = ctx.step('model', (step) => {
        const source = via === 'ctx' ? ctx : step;
        source.emit('before');
        late = gate.promise.then(() => source.emit('late'));
        throw new Error('cut off');
      });
      await failing.catch(() => ctx.emit('fallback'));
      gate.resolve();
      await late;
      expect(ctx.recorded.emitted).toEqual(['before', 'fallback']);
    },
  );
});
