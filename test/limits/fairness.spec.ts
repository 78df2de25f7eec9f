import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, RatchetLimits } from 'nestjs-ratchet';
import { HandlerApps } from '../support/handler-app.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();

describe('a backlog holds up no other key', () => {
  it.each([
    ['when slots are scarce', { concurrency: { limit: 3, key: byKey } }],
    ['in order', { concurrency: { limit: 1, key: byKey } }],
    [
      'at a shared limit',
      { concurrency: { limit: 3, key: byKey }, limits: [defineLimit('api', { concurrency: 2 })] },
    ],
    ['at a shared rate', { concurrency: { limit: 1, key: byKey }, rateLimit: { max: 1, duration: 10 } }],
  ])('%s', async (_, policy) => {
    const Call = defineJob<Work>('call', policy);
    const seen = new Witness();
    const handler = seen.handler(() => undefined);
    const { scheduler, app } = await apps.boot(
      { call: [Call, handler] },
      { concurrency: 3, lanes: { default: { bufferSize: 0 } } },
    );
    await app.get(RatchetLimits).pause('call');
    for (const key of ['a', 'b', 'c', 'd']) await scheduler.enqueueMany(Call, work(key, 200));
    await scheduler.enqueue(Call, { key: 'z', no: 0 });
    await app.get(RatchetLimits).resume('call');
    await seen.starts('z0');
    expect(seen.started.indexOf('z0')).toBeLessThan(15);
    await app.get(RatchetLimits).pause('call');
  });

  it('nor do the many users of a tenant whose rate is used up', async () => {
    const Call = defineJob<Work>('call', {
      concurrency: { limit: 1, key: ({ key, no }) => `${key}${no}` },
      rateLimit: { max: 1, duration: 100, key: byKey },
    });
    const seen = new Witness();
    const { scheduler, app } = await apps.boot({ call: [Call, seen.handler()] }, { concurrency: 2 });
    await app.get(RatchetLimits).pause('call');
    await scheduler.enqueueMany(Call, work('a', 10_000));
    const other = await scheduler.enqueueMany(Call, work('z', 1));
    await app.get(RatchetLimits).resume('call');
    await allEnded(other);
    expect(seen.of('a').length).toBeLessThan(10);
    await app.get(RatchetLimits).pause('call');
  });
});
