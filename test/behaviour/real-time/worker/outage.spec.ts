/** The manual names the time in which a node recovers, so real servers must keep that bound too. */
import { describe, expect, it } from '@jest/globals';
import { deferred, laneOf } from '../../../support/engine-node.js';
import { pollEvery } from '../../../support/poll.js';
import { monotonicMs } from '../../../support/time.js';
import { until } from '../../../support/until.js';
import { WorkerFixture } from '../../worker/worker-fixture.js';

describe('a node whose database goes away', () => {
  const fixture = new WorkerFixture();

  it('loses no running job in an outage, logs at most one line a second, and recovers within 5 s', async () => {
    const hold = deferred();
    const { node: one, network } = await fixture.nodeBehindNetwork({
      settings: {
        lanes: new Map([
          ['a', laneOf({ concurrency: 2 })],
          ['b', laneOf({ concurrency: 2 })],
        ]),
        ...pollEvery(50),
      },
      handlers: { work: () => hold.promise },
    });
    await one.runtime.start();
    const begun = one.count('job_started', 3);
    const ids = await one.enqueue({}, { lane: 'a' }, { lane: 'b' });
    await begun;
    const failures = one.count('fault', 12);
    network.refuse();
    const wentAwayMs = monotonicMs();
    hold.resolve();
    await failures;
    const awayMs = monotonicMs() - wentAwayMs;
    const lines = fixture.logs.filter(({ level }) => level === 'warn' || level === 'error');
    expect(lines.length).toBeLessThanOrEqual(Math.ceil(awayMs / 1_000) + 1);
    expect(lines[0]?.line).toMatch(/failed: .*Ratchet will try again|reply was lost/);
    const settled = one.count('settled', 3);
    network.restore();
    const backMs = monotonicMs();
    await settled;
    expect(monotonicMs() - backMs).toBeLessThan(5_000);
    for (const id of ids)
      expect(await one.jobs.get(id)).toMatchObject({ status: 'succeeded', executions: 1 });
    // The claimer may come back later than the recorder.
    await until(() => fixture.logs.some(({ line }) => line.includes('works again')));
  });
});
