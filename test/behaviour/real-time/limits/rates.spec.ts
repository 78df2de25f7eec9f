/** A store must grant all the starts that a rate allows. On a server, only an idle machine fits those starts into one short window. */
import { describe, expect, it } from '@jest/globals';
import { defineJob, defineLimit, RatchetLimits } from 'nestjs-ratchet';
import { HandlerApps } from '../../../support/handler-app.js';
import { sleep } from '../../../support/time.js';
import { allEnded, Witness, type Work, work } from '../../limits/support.js';

const apps = new HandlerApps();

describe('a rate limit', () => {
  it('starts at most max jobs in any window, measured in the handlers of three nodes', async () => {
    const Api = defineLimit('api', { rateLimit: { max: 5, duration: 200 } });
    const Call = defineJob<Work>('call', { limits: [Api], backoff: { type: 'none' } });
    const seen = new Witness();
    const handler = seen.handler(({ no }, { failures }) => {
      if (no % 5 === 0 && failures === 0) throw new Error('a retry is a start, too');
    });
    const { scheduler } = await apps.boot({ call: [Call, handler] });
    await Promise.all([1, 2].map(() => apps.boot({ call: [Call, handler] })));
    await allEnded(await scheduler.enqueueMany(Call, work('a', 30)));
    expect(seen.started).toHaveLength(36);
    expect(seen.mostWithin(200)).toBe(5);
  });

  it('neither uses nor accumulates starts while all slots are full', async () => {
    const Call = defineJob<Work>('call', { rateLimit: { max: 2, duration: 100 } });
    const Plain = defineJob<Work>('plain');
    const [seen, plain] = [new Witness(), new Witness()];
    plain.hold('p0', 'p1', 'p2', 'p3');
    const { app, scheduler } = await apps.boot(
      { call: [Call, seen.handler()], plain: [Plain, plain.handler()] },
      { concurrency: 4 },
    );
    await scheduler.enqueueMany(Plain, work('p', 4));
    await plain.starts('p0', 'p1', 'p2', 'p3');
    const calls = await scheduler.enqueueMany(Call, work('a', 8));
    await sleep(300);
    // Under this rate, a single counted start would put the next one off.
    const limits = app.get(RatchetLimits);
    await limits.set(Call, { rateLimit: { max: 1, duration: '1h' } });
    expect(await limits.list()).toMatchObject([{ running: 0, waiting: 8, nextFreeAt: undefined }]);
    await limits.clear(Call);
    plain.letGo();
    await allEnded(calls);
    expect(seen.mostWithin(100)).toBe(2);
  });
});
