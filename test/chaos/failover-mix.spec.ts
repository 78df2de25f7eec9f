/** A mixed load through a failover with a real standby. `RATCHET_CHAOS_SEED` chooses another mix. docs/chaos.md lists the checks. */
import { afterEach, beforeAll, describe, expect, it } from '@jest/globals';
import { until } from '../support/until.js';
import { size } from './chaos-fixture.js';
import { FailoverFleet } from './failover-fleet.js';
import { FailoverMix, findViolations } from './failover-mix.js';
import { compileLibrary } from './worker-process.js';

const SEED = Number(process.env['RATCHET_CHAOS_SEED'] ?? 1);
const JOBS_PER_PHASE = size(80, 400);

describe(`a mixed load through a failover (seed ${SEED})`, () => {
  let library: string;
  let fleet: FailoverFleet;
  let mix: FailoverMix;

  beforeAll(() => void (library = compileLibrary('failover-mix')), 120_000);
  afterEach(async () => {
    mix.abort();
    await fleet.close();
  }, 60_000);

  async function startLoad(standby: { synchronous: boolean }): Promise<void> {
    fleet = await FailoverFleet.start(library, standby);
    mix = new FailoverMix(fleet, SEED);
    await fleet.addNodes(2);
    await mix.start();
    await sendMoreJobs();
  }

  function sendMoreJobs(count = JOBS_PER_PHASE): Promise<void> {
    const target = mix.acknowledged.length + count;
    return until(() => mix.acknowledged.length >= target, 60_000);
  }

  it('loses no acknowledged job or signal with a synchronous standby', async () => {
    await startLoad({ synchronous: true });
    await sendMoreJobs();

    await fleet.rig.failOver();
    await sendMoreJobs();
    await mix.stop({ mayHaveLostSignals: false });
    await fleet.settle();

    expect(await findViolations(fleet, mix.acknowledged)).toEqual([]);
    expect(fleet.backInTimeLines()).toEqual([0, 0]);
  }, 240_000);

  it('finishes the jobs whose commits hang on an old primary that has lost its synchronous standby', async () => {
    await startLoad({ synchronous: true });

    await fleet.rig.failOver({ oldPrimary: 'read-only' });
    await sendMoreJobs();
    await mix.stop({ mayHaveLostSignals: false });
    // Ratchet's own statements, such as the insert of a batch's children, give up on a silent server only after 30 s.
    await fleet.settle(60_000);

    expect(await findViolations(fleet, mix.acknowledged)).toEqual([]);
    expect(fleet.backInTimeLines()).toEqual([0, 0]);
  }, 240_000);

  it.each(['crashed', 'read-only'] as const)(
    'leaves a state that a plain crash could have left with a lagging standby (old primary: %s)',
    async (oldPrimary) => {
      await startLoad({ synchronous: false });
      const beforeLag = [...mix.acknowledged];
      await fleet.rig.startLag();
      // The lag is shorter than most handlers take, so that many executions lose some of their writes and then go on.
      await sendMoreJobs(25);
      const lost = mix.acknowledged.at(-1)!;

      await fleet.rig.failOver({ oldPrimary });
      // The reply to one enqueue may still be on its way from the old primary.
      const firstAfterFailover = mix.acknowledged.length + 1;
      await sendMoreJobs();
      await mix.stop({ mayHaveLostSignals: true });
      await fleet.settle();

      expect(await fleet.job(lost)).toBeUndefined();
      expect(
        await findViolations(fleet, [...beforeLag, ...mix.acknowledged.slice(firstAfterFailover)]),
      ).toEqual([]);
      expect(fleet.backInTimeLines()).toEqual([1, 1]);
    },
    240_000,
  );
});
