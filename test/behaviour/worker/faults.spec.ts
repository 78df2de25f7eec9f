// @heartbeat-thread: Some of these tests depend on heartbeats.
import { describe, expect, it } from '@jest/globals';
import { pollEvery } from '../../support/poll.js';
import { WorkerFixture } from './worker-fixture.js';

describe('a node whose database fails', () => {
  const fixture = new WorkerFixture();

  it('runs all jobs without an unhandled rejection when each kind of request fails once', async () => {
    const unhandled: unknown[] = [];
    const note = (reason: unknown): void => void unhandled.push(reason);
    process.on('unhandledRejection', note);
    const one = await fixture.node({ handlers: { work: () => {} }, settings: { ...pollEvery(20) } });
    for (const method of ['registerNode', 'rescueOwn', 'openBucket'] as const) {
      void one.faults.fail(method, { kind: 'unavailable', when: 'before' });
    }
    for (const method of ['probe', 'foreign', 'reconcile', 'beat', 'retain'] as const) {
      void one.faults.fail(method, { kind: 'unknown', when: 'after' });
    }
    void one.faults.fail('exchange', { kind: 'unknown', when: 'after' });
    const settled = one.count('settled', 20);
    await one.enqueue(...Array.from({ length: 20 }, () => ({})));
    await one.runtime.start();
    await settled;
    await one.runtime.close();
    process.off('unhandledRejection', note);
    expect(unhandled).toEqual([]);
  });
});
