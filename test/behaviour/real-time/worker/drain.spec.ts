/** The manual promises that a drain returns at most 2 s after its timeout, so real servers must keep that bound too. */
import { describe, expect, it } from '@jest/globals';
import { deferred } from '../../../support/engine-node.js';
import { monotonicMs } from '../../../support/time.js';
import { WorkerFixture } from '../../worker/worker-fixture.js';

describe('the duration of a shutdown', () => {
  const fixture = new WorkerFixture();

  it('close() does not wait for a handler that ignores its signal', async () => {
    const hold = deferred();
    const one = await fixture.node({
      settings: { drainTimeoutMs: 20 },
      handlers: { work: () => hold.promise },
    });
    await one.runtime.start();
    const begun = one.events.next('job_started');
    const [id] = await one.enqueue({});
    await begun;
    const beganMs = monotonicMs();
    await one.runtime.close();
    expect(monotonicMs() - beganMs).toBeLessThanOrEqual(20 + 2_000);
    hold.resolve();
    expect(await fixture.other.jobs()).toMatchObject([{ id, status: 'pending', claimSeq: '2' }]);
  });

  it.each([
    ['is silent', 'ends'],
    ['is silent', 'hangs'],
    ['refuses connections', 'ends'],
    ['refuses connections', 'hangs'],
  ])(
    'the node drains and closes within 2 s of the timeout while the database %s and the handler %s',
    async (fault, handler) => {
      const hold = deferred();
      const { node: one, network } = await fixture.nodeBehindNetwork({
        settings: { drainTimeoutMs: 200 },
        handlers: { work: () => hold.promise },
      });
      await one.runtime.start();
      const begun = one.events.next('job_started');
      await one.enqueue({});
      await begun;
      if (fault === 'is silent') network.swallow();
      else network.refuse();
      if (handler === 'ends') hold.resolve();

      const beganMs = monotonicMs();
      await one.runtime.close();
      const tookMs = monotonicMs() - beganMs;

      hold.resolve();
      await network.close();
      expect(tookMs).toBeLessThanOrEqual(200 + 2_000);
    },
  );
});
