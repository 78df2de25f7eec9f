/** A store that the app's code sets with `enterWith` must stay inside that one call. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { describe, expect, it, jest } from '@jest/globals';
import { Injectable, Logger } from '@nestjs/common';
import { defineJob, Job, type JobContext, RatchetEvents } from 'nestjs-ratchet';
import { lastValueFrom, tap } from 'rxjs';
import { testLogger } from '../../support/test-logger.js';
import { HandlerApps } from '../../support/handler-app.js';
import { until } from '../../support/until.js';

const apps = new HandlerApps();

/** Each call of `enter` notes the store that it finds, and then leaves a store of its own. */
function tracker() {
  const storage = new AsyncLocalStorage<string>();
  const found: (string | undefined)[] = [];
  const enter = (): void => {
    found.push(storage.getStore());
    storage.enterWith('leaked');
  };
  return { enter, found, leaks: () => found.filter((store) => store !== undefined) };
}

describe('a store that is set with enterWith', () => {
  it.each<[string, (events: RatchetEvents, enter: () => void) => () => void]>([
    ['an event listener', (events, enter) => events.on('job.started', enter)],
    [
      'a subscriber of events$',
      (events, enter) => {
        const subscription = events.events$.subscribe(enter);
        return () => subscription.unsubscribe();
      },
    ],
    [
      'a subscriber of a diagnostics channel',
      (_, enter) => {
        subscribe('nestjs-ratchet:job.started', enter);
        return () => unsubscribe('nestjs-ratchet:job.started', enter);
      },
    ],
  ])('in %s reaches no job and no later call', async (_, listen) => {
    const { enter, found, leaks } = tracker();
    const { app, scheduler } = await apps.boot({ work: enter });
    const stop = listen(app.get(RatchetEvents), enter);
    for (let n = 0; n < 3; n += 1) await (await scheduler.enqueueNamed('work')).result();
    stop();
    expect(found.length).toBeGreaterThanOrEqual(6);
    expect(leaks()).toEqual([]);
  });

  it('in the key function of a chunk reaches no handler and no later call', async () => {
    const { enter, leaks } = tracker();
    const Row = defineJob<number>('row');
    @Injectable()
    class Rows {
      @Job(Row, { chunk: { size: 2, wait: 10, key: () => (enter(), 'all') } })
      write(): void {
        enter();
      }
    }
    const { scheduler } = await apps.boot({}, {}, { providers: [Rows] });
    const jobs = await scheduler.enqueueMany(Row, [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
    await Promise.all(jobs.map((job) => job.result()));
    expect(leaks()).toEqual([]);
  });

  it('in onError does not reach the next call for the same execution', async () => {
    const { enter, found } = tracker();
    const fail = (ctx: JobContext, name: string) =>
      ctx.step(name, () => Promise.reject(new Error(name)), { maxRetries: 0 }).catch(() => undefined);
    const { scheduler } = await apps.boot(
      { work: (_, ctx) => Promise.all([fail(ctx, 'a'), fail(ctx, 'b')]) },
      { onError: enter, context: { capture: () => undefined, run: (_saved, _ctx, next) => next() } },
    );
    await (await scheduler.enqueueNamed('work')).result();
    expect(found).toEqual([undefined, undefined]);
  });

  it('in a step reaches neither another step nor the handler, which a replay could not repeat', async () => {
    const { enter, found } = tracker();
    const { scheduler } = await apps.boot({
      async work(_, ctx) {
        await Promise.all([ctx.step('a', enter), ctx.step('b', enter)]);
        await ctx.step('c', enter);
        enter();
      },
    });
    await (await scheduler.enqueueNamed('work')).result();
    expect(found).toEqual([undefined, undefined, undefined, undefined]);
  });

  it('in a subscriber of watch() does not reach another subscriber', async () => {
    const { enter, found, leaks } = tracker();
    const { scheduler } = await apps.boot({}, { worker: false });
    const { id } = await scheduler.enqueueNamed('work');
    const ends = [1, 2].map(() =>
      lastValueFrom(scheduler.watch(id).pipe(tap({ next: enter, complete: enter }))),
    );
    await until(() => found.length === 2);
    await scheduler.cancel(id);
    await Promise.all(ends);
    expect(leaks()).toEqual([]);
  });

  it("in the app's logger does not reach the code that logs", () => {
    const { enter, found } = tracker();
    const spy = jest.spyOn(Logger.prototype, 'warn').mockImplementation(enter);
    const logger = testLogger();
    for (const path of ['one', 'two']) logger.warn('METRICS_PATH_TAKEN', { path });
    spy.mockRestore();
    expect(found).toEqual([undefined, undefined]);
  });
});
