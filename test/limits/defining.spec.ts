import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit } from 'nestjs-ratchet';
import { z } from 'zod';
import { HandlerApps } from '../support/handler-app.js';
import { byKey, Witness, type Work } from './support.js';

describe('a limit that cannot be right', () => {
  it.each([
    [{ concurrency: 0 }, 'concurrency: 0'],
    [{ concurrency: '5' }, 'concurrency: "5"'],
    [{ concurrency: { key: byKey } }, 'concurrency.limit: undefined'],
    [{ concurrency: { limit: 1, key: 'userId' } }, 'concurrency.key: "userId"'],
    [{ concurrency: { limit: 2, ordered: true } }, 'true only with limit: 1'],
    [{ concurrency: { limit: 1, ordered: false, onFailure: 'hold' } }, 'there is no line to hold'],
    [{ rateLimit: { max: 10 } }, 'rateLimit.duration: undefined'],
    [{ rateLimit: { max: 1.5, duration: '1s' } }, 'rateLimit.max: 1.5'],
    [{ rateLimit: { max: 1, duration: 0 } }, 'rateLimit.duration: 0'],
    [{ rateLimit: { max: 1, duration: '400d' } }, 'at most a year'],
    [{ ratelimit: { max: 1, duration: '1s' } }, 'did you mean rateLimit?'],
  ])('%j is refused where it is defined', (policy, words) => {
    expect(() => defineLimit('api', policy as never)).toThrow(words);
    expect(() => defineLimit('api', policy as never)).toThrow('INVALID_LIMIT: defineLimit("api")');
    expect(() => defineJob('call', policy as never)).toThrow(words);
  });

  it('needs a name and something to limit', () => {
    expect(() => defineLimit('api', {})).toThrow('concurrency, rateLimit or both');
    expect(() => defineLimit('', { concurrency: 1 })).toThrow('name: ""');
    expect(() => defineLimit('a\tb', { concurrency: 1 })).toThrow('without a tab');
    expect(() => defineJob('a\tb', { concurrency: 1 })).toThrow('without a tab');
  });

  it('is named when an import has not run yet, or when a name stands twice', () => {
    expect(() => defineJob('call', { limits: [undefined as never] })).toThrow(
      /limits\[0\]: undefined.*circular import/,
    );
    expect(() =>
      defineJob('call', { concurrency: 1, limits: [defineLimit('call', { concurrency: 2 })] }),
    ).toThrow('each name once');
  });
});

describe('in an app', () => {
  const apps = new HandlerApps();
  const nothing = (): void => undefined;

  it('two different limits of one name fail the boot, and two alike are one', async () => {
    const under = (name: string, concurrency: number) =>
      [defineJob(name, { limits: [defineLimit('api', { concurrency })] }), nothing] as const;
    await apps.boot({ a: under('a', 2), b: under('b', 2) });
    const app = await apps.create(apps.module({ a: under('a', 2), b: under('b', 3) }));
    await expect(app.init()).rejects.toThrow(
      'DUPLICATE_LIMIT: Jobs.b: its limit "api" differs from the one of that name of Jobs.a',
    );
  });

  it.each([
    [() => undefined, 'returned undefined'],
    [() => '', 'returned ""'],
    [() => Number.NaN, 'returned NaN'],
    [() => 'x'.repeat(201), '1 to 200 characters'],
    [() => Promise.reject(new Error('async')), 'returned'],
    [() => JSON.parse('{') as unknown, 'threw'],
  ])('an enqueue whose key function gives no key is refused, and saves nothing (%#)', async (key, words) => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const Call = defineJob('call', { concurrency: { limit: 1, key: key as never } });
    await expect(scheduler.enqueue(Call)).rejects.toMatchObject({
      code: 'INVALID_LIMIT_KEY',
      message: expect.stringContaining(words),
    });
    expect(await scheduler.count()).toBe(0);
  });

  it('a limitKey that would mean nothing is refused', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const Shared = defineJob('shared', { limits: [defineLimit('api', { concurrency: 1 })] });
    for (const definition of [Shared, defineJob('plain')])
      await expect(scheduler.enqueue(definition, undefined, { limitKey: 'a' })).rejects.toThrow(
        'limitKey: "a"',
      );
  });

  it('a key function gets what the schema makes of the payload', async () => {
    const schema = z.object({ key: z.string().trim().toLowerCase(), no: z.number() });
    const Charge = defineJob('charge', { schema, concurrency: { limit: 1, key: ({ key }) => key } });
    const seen = new Witness();
    const { scheduler } = await apps.boot({ charge: [Charge, seen.handler()] });
    const payloads: Work[] = ['a', 'A', ' a '].map((key, no) => ({ key, no }));
    const handles = await scheduler.enqueueMany(
      Charge,
      payloads.map((payload) => ({ payload })),
    );
    await Promise.all(handles.map((handle) => handle.result()));
    expect(seen.most['*']).toBe(1);
  });
});
