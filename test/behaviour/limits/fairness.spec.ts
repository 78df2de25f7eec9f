import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, RatchetLimits } from 'nestjs-ratchet';
import { HandlerApps } from '../../support/handler-app.js';
import { allEnded, byKey, Witness, type Work, work } from './support.js';

const apps = new HandlerApps();

describe('the backlog of a limit key does not delay other keys', () => {
  it.each([
    ['when slots are scarce', { concurrency: { limit: 3, key: byKey } }],
    ['when each key runs in order', { concurrency: { limit: 1, key: byKey } }],
    [
      'under a shared concurrency limit',
      { concurrency: { limit: 3, key: byKey }, limits: [defineLimit('api', { concurrency: 2 })] },
    ],
    [
      'under a shared rate limit',
      { concurrency: { limit: 1, key: byKey }, rateLimit: { max: 1, duration: 10 } },
    ],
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

  it('when a tenant with many concurrency keys has used up its rate', async () => {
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
