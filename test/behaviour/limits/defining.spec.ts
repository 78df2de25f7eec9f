import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit } from 'nestjs-ratchet';
import { z } from 'zod';
import { HandlerApps } from '../../support/handler-app.js';
import { byKey, Witness, type Work } from './support.js';

describe('an invalid limit definition', () => {
  it.each([
    [{ concurrency: 0 }, /concurrency must be .*, but it is the number 0\./],
    [{ concurrency: '5' }, /concurrency must be .*, but it is the string "5"\./],
    [{ concurrency: { key: byKey } }, /concurrency\.limit must be .*, but it is undefined\./],
    [
      { concurrency: { limit: 1, key: 'userId' } },
      /concurrency\.key must be a function .*, but it is the string "userId"\./,
    ],
    [{ concurrency: { limit: 2, ordered: true } }, /concurrency\.ordered true needs limit: 1/],
    [
      { concurrency: { limit: 1, ordered: false, onFailure: 'hold' } },
      /concurrency\.onFailure "hold" .*cannot be combined with ordered: false/,
    ],
    [{ rateLimit: { max: 10 } }, /rateLimit\.duration must be .*, but it is undefined\./],
    [{ rateLimit: { max: 1.5, duration: '1s' } }, /rateLimit\.max must be .*, but it is the number 1\.5\./],
    [{ rateLimit: { max: 1, duration: 0 } }, /rateLimit\.duration must be .*, but it is the number 0\./],
    [{ rateLimit: { max: 1, duration: '400d' } }, /at most one year/],
    [{ ratelimit: { max: 1, duration: '1s' } }, /Did you mean rateLimit\?/],
  ])('%j is rejected by defineLimit and defineJob', (policy, words) => {
    expect(() => defineLimit('api', policy as never)).toThrow(words);
    expect(() => defineLimit('api', policy as never)).toThrow('INVALID_LIMIT: defineLimit("api")');
    expect(() => defineJob('call', policy as never)).toThrow(words);
  });

  it('is rejected when its name is empty or has a tab, or when it has no concurrency and no rate', () => {
    expect(() => defineLimit('api', {})).toThrow('concurrency, rateLimit or both');
    expect(() => defineLimit('', { concurrency: 1 })).toThrow(/name must be .*, but it is an empty string\./);
    expect(() => defineLimit('a\tb', { concurrency: 1 })).toThrow('cannot contain a tab');
    expect(() => defineJob('a\tb', { concurrency: 1 })).toThrow('cannot contain a tab');
  });

  it('is rejected when limits contains undefined (a circular import) or repeats a name', () => {
    expect(() => defineJob('call', { limits: [undefined as never] })).toThrow(
      /limits\[0\] must be .*, but it is undefined\..*circular import/,
    );
    expect(() =>
      defineJob('call', { concurrency: 1, limits: [defineLimit('call', { concurrency: 2 })] }),
    ).toThrow('"call" cannot be the name of two different limits');
  });
});

describe('limit definitions in an app', () => {
  const apps = new HandlerApps();
  const nothing = (): void => undefined;

  it('two limits with the same name fail the boot only when their settings differ', async () => {
    const under = (name: string, concurrency: number) =>
      [defineJob(name, { limits: [defineLimit('api', { concurrency })] }), nothing] as const;
    await apps.boot({ a: under('a', 2), b: under('b', 2) });
    const app = await apps.create(apps.module({ a: under('a', 2), b: under('b', 3) }));
    await expect(app.init()).rejects.toThrow(
      'DUPLICATE_LIMIT: Jobs.b and Jobs.a both use a limit named "api", but with different settings',
    );
  });

  it.each([
    [() => undefined, 'returned undefined'],
    [() => '', 'returned ""'],
    [() => Number.NaN, 'returned NaN'],
    [() => 'x'.repeat(201), '1 to 200 characters'],
    [() => Promise.reject(new Error('async')), 'returned'],
    [() => JSON.parse('{') as unknown, 'threw'],
  ])(
    'enqueue rejects and saves nothing when the key function returns no valid key (%#)',
    async (key, words) => {
      const { scheduler } = await apps.boot({}, { worker: false });
      const Call = defineJob('call', { concurrency: { limit: 1, key: key as never } });
      await expect(scheduler.enqueue(Call)).rejects.toMatchObject({
        code: 'INVALID_LIMIT_KEY',
        message: expect.stringContaining(words),
      });
      expect(await scheduler.count()).toBe(0);
    },
  );

  it('enqueue rejects a limitKey when the job has no limit that can use a key', async () => {
    const { scheduler } = await apps.boot({}, { worker: false });
    const Shared = defineJob('shared', { limits: [defineLimit('api', { concurrency: 1 })] });
    for (const definition of [Shared, defineJob('plain')])
      await expect(scheduler.enqueue(definition, undefined, { limitKey: 'a' })).rejects.toThrow(
        'limitKey "a" cannot be used for this job',
      );
  });

  it('a key function receives the payload after the schema has transformed it', async () => {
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
