import { describe, expect, it } from '@jest/globals';
import { defineJob, type JobContext, type JobHandle, RatchetBuckets, RatchetLimits } from 'nestjs-ratchet';
import { deferred } from '../../support/engine-node.js';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { sleep } from '../../support/time.js';
import { until } from '../../support/until.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();

/** Long enough for a node to start a job that nothing holds back. */
const CHANCE_MS = 300;

const ordered = { concurrency: { limit: 1, key: byKey } };
const Call = defineJob<Work>('call', { ...ordered, maxRetries: 0 });

const outcomeOf = (handle: JobHandle): Promise<unknown> => handle.result().catch((error: unknown) => error);

/** Job a0 has timed out and goes on, and a1 waits behind it. */
async function timedOut(options: Parameters<HandlerApps['boot']>[1] = {}) {
  const seen = new Witness();
  seen.hold('a0');
  const node = await apps.boot({ call: [Call, seen.handler()] }, options);
  const first = await node.scheduler.enqueue(Call, { key: 'a', no: 0 }, { timeout: 50 });
  const next = await node.scheduler.enqueue(Call, { key: 'a', no: 1 });
  await outcomeOf(first);
  return { ...node, seen, first, next };
}

describe('a handler that ignores its abort signal', () => {
  it('keeps its permit on all nodes after a timeout, although the failure is recorded at once', async () => {
    const { app, scheduler, seen, first, next } = await timedOut();
    await apps.boot({ call: [Call, seen.handler()] });
    await (await scheduler.enqueue(Call, { key: 'b', no: 0 })).result();
    await sleep(CHANCE_MS);

    expect(seen.of('a')).toEqual(['a0']);
    expect(await scheduler.get(first.id)).toMatchObject({ status: 'failed' });
    expect(await app.get(RatchetLimits).get('call')).toMatchObject({ running: 1, waiting: 1 });
    expect(await app.get(RatchetLimits).keys('call')).toMatchObject([{ key: 'a', running: 1, waiting: 1 }]);
    expect((await scheduler.get(next.id))?.waitingFor).toMatchObject({
      cause: 'concurrency',
      behind: [first.id],
      keptBy: [first.id],
      until: expect.any(Date),
    });
    expect(JSON.stringify(await scheduler.explain(next.id))).toContain(
      `Job ${first.id} has timed out or was canceled, but its handler is still running`,
    );

    seen.letGo();
    await next.result();
    expect(seen.most['a']).toBe(1);
  });

  it('keeps its permit after a cancel from another process', async () => {
    const seen = new Witness();
    seen.hold('a0');
    await apps.boot({ call: [Call, seen.handler()] });
    const { scheduler } = await apps.boot({}, { worker: false });
    const [first, next] = await scheduler.enqueueMany(Call, work('a', 2));
    await seen.starts('a0');
    await scheduler.cancel(first!.id);
    await sleep(CHANCE_MS);

    expect(seen.started).toEqual(['a0']);
    expect(await scheduler.get(first!.id)).toMatchObject({ status: 'canceled' });
    seen.letGo();
    await next!.result();
  });

  it('does not overlap its own retry', async () => {
    const Retried = defineJob<Work>('call', { concurrency: 1, timeout: 200, backoff: { type: 'none' } });
    const seen = new Witness();
    const handler = seen.handler(() => seen.started.length === 1 && sleep(200 + CHANCE_MS));
    const { scheduler } = await apps.boot({ call: [Retried, handler] });
    await allEnded(await scheduler.enqueueMany(Retried, work('a', 2)));

    expect(seen.started).toEqual(['a0', 'a0', 'a1']);
    expect(seen.most['a']).toBe(1);
  });

  it('keeps its permit after a retry of its job has succeeded without history', async () => {
    const options = { concurrency: 2, timeout: 200, backoff: { type: 'none' }, history: 'drop' } as const;
    const Dropped = defineJob<Work>('call', options);
    const hanging = deferred();
    const retried = deferred();
    let calls = 0;
    const handler = () => (++calls === 1 ? hanging.promise : retried.resolve());
    const { scheduler, app } = await apps.boot({ call: [Dropped, handler] });
    const { id } = await scheduler.enqueue(Dropped, { key: 'a', no: 0 });
    await retried.promise;
    await until(async () => (await scheduler.get(id))?.status !== 'running');

    expect(await app.get(RatchetLimits).get('call')).toMatchObject({ running: 1 });
    hanging.resolve();
  });

  async function expectPermitKeptInStep(transactional: boolean): Promise<void> {
    const seen = new Witness();
    const body = seen.handler(({ no }) => no === 0 && sleep(500 + CHANCE_MS));
    const handler = (payload: Work, ctx: JobContext) =>
      transactional
        ? ctx.step('slow', () => body(payload, ctx), { transactional })
        : ctx.step('slow', () => body(payload, ctx));
    const data = transactional ? await apps.testStore.appData() : undefined;
    const { scheduler, app } = await apps.boot(
      { call: [Call, handler] },
      { handlerTransactions: data?.handlerTransactions },
    );
    await scheduler.enqueue(Call, { key: 'a', no: 0 }, { timeout: 500 });
    await (await scheduler.enqueue(Call, { key: 'a', no: 1 })).result();
    await app.close();

    expect(seen.started).toEqual(['a0', 'a1']);
    expect(seen.most['a']).toBe(1);
  }

  it('keeps its permit while a step is still running (transactional: false)', () =>
    expectPermitKeptInStep(false));

  itWithTransactions('keeps its permit while a step is still running (transactional: true)', () =>
    expectPermitKeptInStep(true),
  );

  it.each([0, 300])('loses its permit after a permitGrace of %d ms', async (permitGrace) => {
    const { seen, next } = await timedOut({ permitGrace });
    await next.result();
    expect(seen.most['a']).toBe(2);
    seen.letGo();
  });

  it.each(['timeout', 'cancel', 'timeout in a step'])(
    'is named in one warning when permitGrace ends after a %s',
    async (how) => {
      const seen = new Witness();
      seen.hold('a0');
      const body = seen.handler(({ key }, { signal }) => key === 'b' && sleep(60_000, { signal }));
      const handler = (payload: Work, ctx: JobContext) =>
        how === 'timeout in a step' ? ctx.step('slow', () => body(payload, ctx)) : body(payload, ctx);
      const { scheduler } = await apps.boot({ call: [Call, handler] }, { permitGrace: 100 });
      // This handler stops at its signal, so no warning names it.
      await outcomeOf(await scheduler.enqueue(Call, { key: 'b', no: 0 }, { timeout: 50 }));
      const { id } = await scheduler.enqueue(
        Call,
        { key: 'a', no: 0 },
        how === 'cancel' ? {} : { timeout: 300 },
      );
      await seen.starts('a0');
      if (how === 'cancel') await scheduler.cancel(id);
      await until(() => apps.lines(/permitGrace/).length > 0);
      await sleep(CHANCE_MS);

      expect(apps.lines(/permitGrace/)).toEqual([
        expect.stringMatching(`${id}.*released.*may run at the same time`),
      ]);
      seen.letGo();
    },
  );

  it('loses its permit when its node shuts down', async () => {
    const { app, seen } = await timedOut({ drainTimeout: 50 });
    await apps.boot({ call: [Call, seen.handler()] });
    await app.close();
    await seen.starts('a1');
    seen.letGo();
  });

  it('loses its permit when an operator drains its node', async () => {
    const { app, seen } = await timedOut({ nodeId: 'stuck' });
    await apps.boot({ call: [Call, seen.handler()] });
    await app.get(RatchetBuckets).drainNode('stuck');
    await seen.starts('a1');
    seen.letGo();
  });
});

describe('a permit is released without waiting for permitGrace', () => {
  it.each(['timeout', 'cancel'])('when the handler stops at its abort signal after a %s', async (how) => {
    const seen = new Witness();
    const handler = seen.handler(({ no }, { signal }) => no === 0 && sleep(60_000, { signal }));
    const { scheduler } = await apps.boot({ call: [Call, handler] });
    const first = await scheduler.enqueue(
      Call,
      { key: 'a', no: 0 },
      how === 'timeout' ? { timeout: 50 } : {},
    );
    const next = await scheduler.enqueue(Call, { key: 'a', no: 1 });
    await seen.starts('a0');
    if (how === 'cancel') await scheduler.cancel(first.id);
    await next.result();
  });

  it('when prefetched jobs are canceled before they start', async () => {
    const seen = new Witness();
    seen.hold('slow0');
    const { app, scheduler } = await apps.boot({ call: [Call, seen.handler()] }, { concurrency: 1 });
    const keys = Array.from({ length: 300 }, (_, index) => (index === 150 ? 'slow' : `key${index}`));
    await scheduler.enqueueMany(
      Call,
      keys.flatMap((key) => work(key, 1)),
    );
    await seen.starts('slow0');
    await scheduler.cancel({ name: 'call' });
    seen.letGo();
    while ((await app.get(RatchetLimits).get('call')).running > 0) await sleep(20);
  });
});
