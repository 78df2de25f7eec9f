import { afterAll, afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { Injectable } from '@nestjs/common';
import { defineJob, defineLimit, defineSignal, Job, type JobContext, type JobPolicy } from 'nestjs-ratchet';
import { hasLeft } from '../steps/support.js';
import { HandlerApps } from '../../support/handler-app.js';
import { StoreKit } from '../../support/store-kit.js';
import { until } from '../../support/until.js';
import { type Kit, ListKit } from '../../support/testing/app.js';
import { allEnded, Witness, type Work, work as workOf } from './support.js';

interface Order {
  readonly key: string;
  readonly isFlow?: boolean;
}

const Paid = defineSignal('paid');
const Child = defineJob('child', { priority: 'critical' });
const byKey = ({ key }: Order): string => key;

const LIMITS: Record<string, JobPolicy<Order>> = {
  'a concurrency': { concurrency: 2 },
  'a concurrency by key': { concurrency: { limit: 2, key: byKey } },
  'a rate': { rateLimit: { max: 100, duration: '1s' } },
  'ordered keys that share a limit': {
    concurrency: { limit: 1, key: byKey },
    limits: [defineLimit('shared', { concurrency: 2 })],
  },
};

async function boot(kit: Kit, policy: JobPolicy<Order>, flow: (ctx: JobContext) => Promise<unknown>) {
  const Limited = defineJob<Order>('limited', { ...policy, backoff: { type: 'fixed', delay: '1m' } });

  @Injectable()
  class Handlers {
    @Job(Limited)
    limited({ isFlow }: Order, ctx: JobContext) {
      return isFlow ? flow(ctx) : undefined;
    }

    @Job(Child)
    child() {}
  }

  const app = await kit.boot([Handlers]);
  const enqueue = async (order: Order, options = {}): Promise<string> =>
    (await app.scheduler.enqueue(Limited, order, options)).id;
  const runNext = async (count: number): Promise<unknown[]> => {
    const ids = [];
    while (ids.length < count) ids.push((await app.tester.runNext()).id);
    return ids;
  };
  return { ...app, enqueue, runNext };
}

type App = Awaited<ReturnType<typeof boot>>;

const compensated = (ctx: JobContext) => ctx.step('charge', () => 1, { compensate: () => undefined });

const WAKES: Record<
  string,
  [(ctx: JobContext) => Promise<unknown>, (app: App, id: string) => Promise<unknown>]
> = {
  'a signal': [
    (ctx) => ctx.waitForSignal('payment', Paid),
    ({ scheduler }) => scheduler.signal(Paid, undefined),
  ],
  'its timer': [(ctx) => ctx.sleep('pause', '1h'), ({ tester }) => tester.advance('2h')],
  'the end of its batch': [(ctx) => ctx.all('children', Child, [undefined]), ({ runNext }) => runNext(1)],
  'the retry of a step': [
    (ctx) => ctx.step('call', ({ attempt }) => (attempt === 1 ? Promise.reject(new Error('down')) : 1)),
    ({ tester }) => tester.advance('5m'),
  ],
  'a cancel that it must undo': [
    (ctx) => compensated(ctx).then(() => ctx.sleep('pause', '1h')),
    ({ scheduler }, id) => scheduler.cancel(id),
  ],
};

describe.each([new ListKit(), new StoreKit()])('a woken job under a limit in $name', (kit) => {
  beforeAll(() => kit.open());
  afterEach(() => kit.clear());
  afterAll(() => kit.close());

  describe.each(Object.entries(LIMITS))('with %s', (_, policy) => {
    it.each(Object.entries(WAKES))('runs before the backlog after %s', async (_, [flow, wake]) => {
      const app = await boot(kit, policy, flow);
      const id = await app.enqueue({ key: 'a', isFlow: true });
      await app.runNext(1);
      for (const key of ['a', 'b', 'c', 'a']) await app.enqueue({ key });
      await wake(app, id);
      expect(await app.runNext(1)).toEqual([id]);
      expect((await app.scheduler.get(id))?.endedAt).toBeDefined();
      expect(await app.tester.drain()).toHaveLength(4);
    });
  });

  it('runs before older jobs without limits, but after a job with a higher priority', async () => {
    const app = await boot(kit, { concurrency: 2 }, (ctx) => ctx.sleep('pause', '1s'));
    const id = await app.enqueue({ key: 'a', isFlow: true });
    await app.runNext(1);
    const plain = await app.scheduler.enqueue(Child, undefined, { priority: 'normal' });
    const urgent = await app.enqueue({ key: 'a' }, { priority: 'high' });
    await app.tester.advance('2s');
    expect(await app.runNext(3)).toEqual([urgent, id, plain.id]);
  });

  it('waits while the rate is used up, and then starts first', async () => {
    const app = await boot(kit, { rateLimit: { max: 1, duration: '1h' } }, (ctx) => ctx.sleep('pause', '1m'));
    const id = await app.enqueue({ key: 'a', isFlow: true });
    await app.runNext(1);
    await app.enqueue({ key: 'a' });
    await app.tester.advance('2m');
    expect(await app.tester.drain()).toEqual([]);
    await app.tester.advance('1h');
    expect(await app.tester.drain()).toMatchObject([{ id, outcome: 'succeeded' }]);
  });

  it('does not starve the backlog when it waits in a loop', async () => {
    const app = await boot(kit, { concurrency: 2 }, async (ctx) => {
      for (let round = 0; ; round += 1) await ctx.sleep(`poll ${round}`, '1m');
    });
    await app.enqueue({ key: 'a', isFlow: true });
    const behind = await app.enqueue({ key: 'a' });
    let rounds = 0;
    while (rounds < 100 && (await app.runNext(1))[0] !== behind) {
      await app.tester.advance('2m');
      rounds += 1;
    }
    expect(rounds).toBeGreaterThanOrEqual(10);
    expect(rounds).toBeLessThan(100);
  }, 30_000);

  it('does not delay other keys when many jobs of one key are woken', async () => {
    const app = await boot(kit, LIMITS['a concurrency by key']!, (ctx) => ctx.waitForSignal('payment', Paid));
    for (let no = 0; no < 50; no += 1) await app.enqueue({ key: 'a', isFlow: true });
    await app.tester.drain();
    await app.scheduler.signal(Paid, undefined);
    const other = await app.enqueue({ key: 'b' });
    expect(await app.runNext(50)).toContain(other);
  }, 30_000);
});

describe('woken jobs under a limit on real nodes', () => {
  const apps = new HandlerApps();

  it('finish before the backlog, and never exceed the limit', async () => {
    const Call = defineJob<Work>('call', { concurrency: 2 });
    const seen = new Witness();
    const work = seen.handler();
    const call = async (payload: Work, ctx: JobContext): Promise<void> => {
      if (payload.key === 'woken') await ctx.waitForSignal('payment', Paid);
      await work(payload, ctx);
    };
    const [{ scheduler }] = await Promise.all([
      apps.boot({ call: [Call, call] }),
      apps.boot({ call: [Call, call] }),
    ]);
    const woken = await scheduler.enqueueMany(Call, workOf('woken', 4));
    await Promise.all(woken.map((job) => hasLeft(scheduler, job)));
    seen.hold('new0', 'new1');
    const backlog = await scheduler.enqueueMany(Call, workOf('new', 20));
    await seen.starts('new0', 'new1');
    await scheduler.signal(Paid, undefined);
    for (const { id } of woken)
      await until(async () => (await scheduler.get(id))?.waitingFor?.reason !== 'step');
    seen.letGo('new0');
    await allEnded(woken);
    seen.letGo();
    await allEnded(backlog);
    expect(seen.started.slice(2, 6)).toEqual(seen.of('woken'));
    expect(seen.most['*']).toBe(2);
  });
});
