import { describe, expect, it } from '@jest/globals';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { type ClaimedJob } from '../../../lib/store/queue/exchange.js';
import { deferred } from '../../support/engine-node.js';
import { pollEvery } from '../../support/poll.js';
import { WorkerFixture } from './worker-fixture.js';

/** Real time, except that the minute between two reconciles is short. */
class HastyClock extends SystemClock {
  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    return super.timer(ms === 60_000 ? 25 : ms, callback, background);
  }
}

describe('the periodic check for orphaned claims', () => {
  const fixture = new WorkerFixture();
  const settings = { ...pollEvery(59_000) };

  it('finds an orphaned claim, runs its job, and logs an error', async () => {
    const one = await fixture.node({
      settings,
      parts: { clock: new HastyClock() },
      handlers: { work: () => {} },
    });
    await one.runtime.start();
    await one.events.next('idle');
    const settled = one.events.next('settled');
    const [id] = await one.enqueue({ delayMs: 3_600_000 });
    const { claimSeq } = await fixture.other.claimFor(one.opened[0]!, id!);
    expect(await settled).toMatchObject({ jobId: id, claimSeq, outcome: 'succeeded' });
    expect(fixture.logs.filter(({ level }) => level === 'error')).toHaveLength(1);
  });

  it('runs the job of a failed claim that arrives late, and does not report a bug', async () => {
    const one = await fixture.node({
      settings,
      parts: { clock: new HastyClock() },
      handlers: { work: () => {} },
    });
    await one.runtime.start();
    await one.events.next('idle');
    const reconciled = one.events.next('reconciled', ({ cause }) => cause === 'unknown_commit');
    void one.faults.fail('exchange', { kind: 'unknown', when: 'before' });
    const first = one.events.next('settled');
    await one.enqueue({});
    await Promise.all([reconciled, first]);
    const settled = one.events.next('settled');
    const [id] = await one.enqueue({ delayMs: 3_600_000 });
    await fixture.other.claimFor(one.opened[0]!, id!);
    expect(await settled).toMatchObject({ jobId: id, outcome: 'succeeded' });
    expect(fixture.logs.filter(({ line }) => line.includes('1 claimed job'))).toEqual([
      { level: 'warn', line: expect.stringContaining('no action is needed') },
    ]);
  });

  it('does not treat a claim as orphaned while its reply is still in flight', async () => {
    const runs: string[] = [];
    const one = await fixture.node({
      settings,
      parts: { clock: new HastyClock() },
      handlers: { work: (_payload, { jobId }) => void runs.push(jobId) },
    });
    await one.runtime.start();
    await one.events.next('idle');
    const claimed = deferred();
    const goOn = deferred();
    const off = one.debug.at('claim.answered', () => {
      claimed.resolve();
      return goOn.promise;
    });
    const seen = deferred();
    await one.enqueue({}, {});
    await claimed.promise;
    off();
    const settled = one.count('settled', 2);
    // The database shows the claims; the node has not heard of them yet. It looks twice before it believes that.
    let looks = 0;
    const offReconcile = one.debug.at('reconcile.answered', () => {
      if ((looks += 1) === 2) seen.resolve();
      return undefined;
    });
    await seen.promise;
    offReconcile();
    const reconciled = one.events.next('reconciled');
    goOn.resolve();
    expect(await reconciled).toMatchObject({ cause: 'interval', orphanedClaims: 0 });
    await settled;
    expect(new Set(runs).size).toBe(2);
    expect(runs).toHaveLength(2);
    expect(fixture.logs.filter(({ level }) => level === 'error')).toEqual([]);
  });

  it('does not treat a claim as orphaned if its job started and finished during the check', async () => {
    const runs: string[] = [];
    const one = await fixture.node({
      settings,
      parts: { clock: new HastyClock() },
      handlers: { work: (_payload, { jobId }) => void runs.push(jobId) },
    });
    await one.runtime.start();
    await one.events.next('idle');
    const held = deferred();
    const goOn = deferred();
    // Looks first (by hand, while the claim stands), is answered last.
    const real = one.queue.reconcile.bind(one.queue);
    one.queue.reconcile = async (request) => {
      one.queue.reconcile = real;
      held.resolve();
      await goOn.promise;
      return {
        ...(await real(request)),
        orphanedClaims: [{ bucketId: request.buckets[0]!.id, job: stray! }],
      };
    };
    let stray: ClaimedJob | undefined;
    const exchange = one.queue.exchange.bind(one.queue);
    one.queue.exchange = async (request) => {
      const answer = await exchange(request);
      stray ??= answer.claimed[0];
      return answer;
    };
    await held.promise;
    const settled = one.events.next('settled');
    await one.enqueue({});
    await settled;
    const reconciled = one.events.next('reconciled');
    goOn.resolve();
    expect(await reconciled).toMatchObject({ orphanedClaims: 0 });
    expect(runs).toHaveLength(1);
  });
});
