import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, Job, type JobContext, RatchetLimits } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { itWithTransactions } from '../../support/test-store.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();

describe('a rate limit', () => {
  itWithTransactions(
    'counts the start of a transactional handler from the moment it gets a connection',
    async () => {
      const Call = defineJob<Work>('call', { rateLimit: { max: 1, duration: 50 } });
      const Clock = defineJob<Work>('clock', { rateLimit: { max: 1, duration: 50 } });
      const seen = new Witness();
      const handler = seen.handler();
      class Calls {
        @Job(Call, { transactional: true })
        call(payload: Work, context: JobContext) {
          return handler(payload, context);
        }
      }
      const data = await apps.testStore.appData({ connections: 4 });
      const { scheduler } = await apps.boot(
        {},
        { handlerTransactions: data.handlerTransactions },
        { providers: [Calls] },
      );
      await apps.boot({ clock: [Clock, () => undefined] });
      const freePool = await data.exhaustPool();
      const calls = await scheduler.enqueueMany(Call, work('a', 4));
      await allEnded(await scheduler.enqueueMany(Clock, work('t', 6)));
      freePool();
      await allEnded(calls);
      expect(seen.mostWithin(50)).toBe(1);
    },
  );

  it('lets max jobs start at once, and counts each key separately', async () => {
    const Call = defineJob<Work>('call', { rateLimit: { max: 3, duration: '1h', key: byKey } });
    const seen = new Witness();
    seen.hold('a0', 'a1', 'a2');
    const { scheduler } = await apps.boot({ call: [Call, seen.handler()] });
    await scheduler.enqueueMany(Call, work('a', 10));
    await seen.starts('a0', 'a1', 'a2');
    seen.letGo();
    await allEnded(await scheduler.enqueueMany(Call, work('b', 3)));
    expect(seen.of('a')).toHaveLength(3);
  });

  it('applies together with a concurrency limit by key', async () => {
    const Charge = defineJob<Work>('charge', {
      concurrency: { limit: 1, key: byKey },
      rateLimit: { max: 4, duration: 150 },
    });
    const seen = new Witness();
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    await allEnded(
      await scheduler.enqueueMany(
        Charge,
        ['a', 'b', 'c'].flatMap((key) => work(key, 4)),
      ),
    );
    expect(seen.mostWithin(150)).toBeLessThanOrEqual(4);
    expect(seen.of('b')).toEqual(['b0', 'b1', 'b2', 'b3']);
  });
});

describe('ctx.limit().hold()', () => {
  it.each([400, '0.4'])(
    'delays the next job of the limit even when the handler does not await the hold: %p',
    async (time) => {
      const Api = defineLimit('api', { concurrency: 1 });
      const Call = defineJob<Work>('call', { limits: [Api] });
      const seen = new Witness();
      const handler = seen.handler(({ no }, ctx) => {
        if (no === 0) void ctx.limit('api').hold(time);
      });
      const { scheduler } = await apps.boot({ call: [Call, handler] });
      await allEnded(await scheduler.enqueueMany(Call, work('a', 2)));
      expect(seen.startedMs[1]! - seen.startedMs[0]!).toBeGreaterThanOrEqual(400);
    },
  );

  it('holds only the key of the calling job under a limit by key, until the limit is resumed', async () => {
    const Call = defineJob<Work>('call', { concurrency: { limit: 1, key: byKey } });
    const seen = new Witness();
    const handler = seen.handler(
      ({ key, no }, ctx) => key === 'a' && no === 0 && ctx.limit('call').hold('1h'),
    );
    const { app, scheduler } = await apps.boot({ call: [Call, handler] });
    const [first, second] = await scheduler.enqueueMany(Call, work('a', 2));
    await first!.result();
    await allEnded(await scheduler.enqueueMany(Call, work('b', 3)));
    expect(seen.of('a')).toEqual(['a0']);
    expect(await app.get(RatchetLimits).resume('call')).toBe(true);
    await second!.result();
  });

  it.each([
    ['stripe', '30s', /LIMIT_NOT_FOUND: Job "call" has no limit named "stripe"\. Known limits: "call"/],
    ['call', true as never, /INVALID_LIMIT: ctx.limit\("call"\).hold: duration must be .*, but it is true\./],
  ])(
    'rejects an unknown limit or an invalid duration (limit %s, duration %s)',
    async (name, duration, error) => {
      const Call = defineJob<Work>('call', { concurrency: 1, maxRetries: 0 });
      const handler = new Witness().handler((_, ctx) => ctx.limit(name).hold(duration));
      const { scheduler } = await apps.boot({ call: [Call, handler] });
      const handle = await scheduler.enqueue(Call, { key: 'a', no: 0 });
      await expect(handle.result()).rejects.toThrow('JOB_FAILED');
      expect((await scheduler.get(handle.id))?.error).toMatch(error);
    },
  );
});
