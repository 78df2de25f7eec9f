import { performance } from 'node:perf_hooks';
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { ClockOrigin } from '../../../lib/stores/postgres/insert/clock-origin.js';
import type { PostgresSession } from '../../../lib/stores/postgres/session.js';

afterEach(() => void jest.restoreAllMocks());

/**
 * Measures a clock whose true origin is 0, so the result is the error of the measurement. `travelMs` returns the time
 * that a probe takes to reach the server. The reply takes as long.
 */
async function measure(travelMs: (probe: number) => number) {
  let nowMs = 0;
  let probes = 0;
  jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const app = () => {
    const origin = travelMs(probes++);
    nowMs += 2 * origin;
    return Promise.resolve([{ origin: String(origin) }]);
  };
  const clock = new ClockOrigin({ app } as unknown as PostgresSession);
  await clock.refresh();
  return { errorMs: clock.originFor([]), probes };
}

describe("measuring the database's clock for buffered jobs", () => {
  it('continues while a busy machine delays the probes, so that a job does not miss the next signal', async () => {
    const delayedMs = [4.1, 2.8, 1.3, 3, 0.7, 2.2];
    const { errorMs } = await measure((probe) => delayedMs[probe] ?? 0.06);
    expect(errorMs).toBe(0.06);
  });

  it.each([
    ['on the same machine', [0.4, 0.07, 0.06, 0.08]],
    ['far away', [22, 20.4, 20, 21]],
  ])('takes four probes for an idle database %s', async (_, travelMs) => {
    expect(await measure((probe) => travelMs[probe]!)).toEqual({ errorMs: Math.min(...travelMs), probes: 4 });
  });

  it('uses the best of 24 probes if they never agree', async () => {
    expect(await measure((probe) => (probe === 1 ? 0.1 : 0.5))).toEqual({ errorMs: 0.1, probes: 24 });
  });

  it('stops after 50 ms if the probes to a distant database do not agree', async () => {
    expect(await measure((probe) => 2 + probe)).toEqual({ errorMs: 2, probes: 6 });
  });
});
