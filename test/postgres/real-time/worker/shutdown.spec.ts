import { describe, expect, it } from '@jest/globals';
import { deferred } from '../../../support/engine-node.js';
import { engineFixture } from '../../engine-fixture.js';

describe('a node that shuts down', () => {
  const fixture = engineFixture();

  it('waits for a locked job row in order to release the job', async () => {
    const hold = deferred();
    const one = await fixture.node({
      settings: { drainTimeoutMs: 100 },
      handlers: { work: () => hold.promise },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const holder = await fixture.database.connect();
    await holder.query('begin');
    await holder.query('select 1 from ratchet.job where id = $1 for update', [id]);
    const releasing = deferred();
    one.debug.at('drain.releasing', () => {
      releasing.resolve();
      return undefined;
    });
    const waits = deferred();
    const real = one.real.exchange.bind(one.real);
    one.real.exchange = (request) => {
      if (request.wait) waits.resolve();
      return real(request);
    };
    const drained = one.runtime.drain();
    await Promise.all([releasing.promise, waits.promise]);
    await holder.query('commit');
    await drained;
    expect(await one.store.get(id!)).toMatchObject({ status: 'pending' });
    hold.resolve();
  });

  it('closes within 2 s of the drain timeout while the job row is locked and the handler hangs', async () => {
    const locker = await fixture.database.connect();
    const hold = deferred();
    const one = await fixture.node({
      settings: { drainTimeoutMs: 200 },
      handlers: { work: () => hold.promise },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    await one.enqueue({});
    await begun;
    await locker.query('begin; select from ratchet.job for update');

    const beganMs = performance.now();
    await one.runtime.close();
    const tookMs = performance.now() - beganMs;

    hold.resolve();
    await locker.end();
    expect(tookMs).toBeLessThanOrEqual(200 + 2_000);
  });
});
