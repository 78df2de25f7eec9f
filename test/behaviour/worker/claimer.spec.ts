import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it } from '@jest/globals';
import { SystemClock } from '../../../lib/support/timing/clock.js';
import { MAX_JOBS_PER_CLAIM } from '../../../lib/worker/claiming/claimer.js';
import { MAX_UNRECORDED } from '../../../lib/worker/buckets/outbox.js';
import { type ExchangeAnswer } from '../../../lib/store/queue/exchange.js';
import { newJob } from '../../support/store.js';
import { deferred, holdAt } from '../../support/engine-node.js';
import { claimingAhead, many, StoppedClock } from './pace-fixture.js';
import { pollEvery } from '../../support/poll.js';
import { STORE_ENTRY } from '../../support/test-store.js';
import { monotonicMs } from '../../support/time.js';
import { WorkerFixture } from './worker-fixture.js';
import { ENDED } from './other-process.js';

const itWithBoundedAnswers = STORE_ENTRY.boundsPayloads ? it : it.skip;

/** Breaks once, when a test says so. */
class BrittleClock extends SystemClock {
  broken = false;

  override monotonicMs(): number {
    if (this.broken) {
      this.broken = false;
      throw new Error('the clock broke');
    }
    return super.monotonicMs();
  }
}

/** Its timers ring a moment too early, as Node's do, and the time has come right after the first two looks at the clock. */
class EarlyClock extends SystemClock {
  #early: number[] = [];

  override monotonicMs(): number {
    return this.#early.pop() ?? super.monotonicMs();
  }

  override timer(ms: number, callback: () => void, background?: boolean): () => void {
    const atMs = super.monotonicMs() + ms;
    const ring = (): void => {
      this.#early = [atMs - 0.1, atMs - 0.1];
      callback();
      this.#early = [];
    };
    return super.timer(ms + 2, ring, background);
  }
}

describe('the claimer', () => {
  const fixture = new WorkerFixture();
  const settings = { ...pollEvery(59_000) };

  it('runs a delayed job when it is due, even if the job was enqueued while a claim was in flight', async () => {
    const one = await fixture.node({ settings, handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    const claim = holdAt(one.debug, 'claim.answered');
    one.messages.newWork('default', 2);
    await claim.reached;
    const settled = one.events.next('settled');
    await one.enqueue({ delayMs: 100 });
    claim.goOn();
    await settled;
  });

  it.each(['unavailable', 'unknown'] as const)(
    'retries a failed claim (%s), even if the retry timer fires slightly early',
    async (kind) => {
      const one = await fixture.node({
        settings,
        parts: { clock: new EarlyClock() },
        handlers: { work: () => {} },
      });
      await one.runtime.start();
      await one.events.next('idle');
      const settled = one.events.next('settled');
      const failed = one.faults.fail('exchange', { kind, when: 'before' }, { kind, when: 'before' });
      await one.enqueue({});
      await failed;
      await settled;
    },
  );

  it('does not start a job whose cancel arrives before the claim reply, unless the cancel is for another claim', async () => {
    const ran: string[] = [];
    const one = await fixture.node({ settings, handlers: { work: (_, { jobId }) => void ran.push(jobId) } });
    const [canceled, other] = (await one.enqueue({}, {})) as [string, string];
    await fixture.other.runOnce([other], 'released');
    const claim = holdAt(one.debug, 'claim.answered');
    await Promise.all([claim.reached, one.runtime.start()]);
    await one.jobs.cancel(canceled);
    for (const jobId of [canceled, other]) one.messages.signal({ kind: 'cancel', jobId, claimSeq: '1' });
    claim.goOn();
    await one.events.next('idle');
    expect(ran).toEqual([other]);
  });

  it('keeps the bucket running after an internal error in its loop', async () => {
    const clock = new BrittleClock();
    const one = await fixture.node({ settings, parts: { clock }, handlers: { work: () => {} } });
    one.queue.foreign = () => Promise.resolve([]);
    await one.runtime.start();
    await one.events.next('idle');
    const fault = one.events.next('fault');
    const settled = one.events.next('settled');
    await one.jobs.insert([newJob({ name: 'work' })]);
    // Right before the round, so that no timer reads the clock first.
    setImmediate(() => (clock.broken = true));
    one.messages.newWork('default', 2);
    expect(await fault).toMatchObject({ where: 'worker loop', message: 'the clock broke' });
    await settled;
  });

  it('recovers the claims of a reply that could not be processed completely', async () => {
    const one = await fixture.node({ settings, handlers: { work: () => {} } });
    await one.runtime.start();
    await one.events.next('idle');
    const exchange = one.queue.exchange.bind(one.queue);
    one.queue.exchange = async (request): Promise<ExchangeAnswer> => {
      const answer = await exchange(request);
      one.queue.exchange = exchange;
      return { ...answer, lost: undefined as never, claimed: undefined as never };
    };
    const reconciled = one.events.next('reconciled');
    const settled = one.events.next('settled');
    await one.enqueue({});
    expect(await reconciled).toMatchObject({ cause: 'unknown_commit', orphanedClaims: 1 });
    await settled;
  });

  itWithBoundedAnswers(
    'claims large payloads in several consecutive requests, without waiting for a poll',
    async () => {
      const beganMs = monotonicMs();
      const ran = new Set<unknown>();
      const one = await fixture.node({
        settings: { ...settings, concurrency: 1_000 },
        handlers: { work: (payload) => void ran.add((payload as { n: number }).n) },
      });
      const jobs = 40;
      const filling = Array.from({ length: 30_000 }, (_, n) => Math.sin(n));
      for (let n = 0; n < jobs; n += 1) {
        await one.jobs.insert([newJob({ name: 'work', payload: JSON.stringify({ n, filling }) })]);
      }
      const claims: number[] = [];
      one.events.on('round_trip', ({ claimed }) => {
        if (claimed > 0) claims.push(claimed);
      });
      const settled = one.count('settled', jobs);
      await one.runtime.start();
      await settled;
      expect(ran.size).toBe(jobs);
      expect(claims.length).toBeGreaterThan(1);
      // One look a second, however many claims.
      expect(one.faults.calls('foreign')).toBeLessThanOrEqual(Math.ceil((monotonicMs() - beganMs) / 1_000));
    },
  );

  it('fills thousands of free slots with claims of a limited size', async () => {
    const one = await fixture.node({
      settings: { ...settings, concurrency: 2_000 },
      handlers: { work: () => {} },
    });
    await one.jobs.insert(Array.from({ length: 1_200 }, () => newJob({ name: 'work' })));
    const claims: number[] = [];
    one.events.on('round_trip', ({ claimed }) => void claims.push(claimed));
    const settled = one.count('settled', 1_200);
    await one.runtime.start();
    await settled;
    expect(Math.max(...claims)).toBe(MAX_JOBS_PER_CLAIM);
  });

  it('sends no claim while all slots are taken, even after wakeups', async () => {
    const hold = deferred();
    const one = await fixture.node({ settings: { concurrency: 2 }, handlers: { work: () => hold.promise } });
    await one.enqueue({}, {}, {});
    await Promise.all([one.count('job_started', 2), one.runtime.start()]);
    const before = one.faults.calls('exchange');
    for (let times = 0; times < 3; times += 1) await one.enqueue({});
    expect(one.faults.calls('exchange')).toBe(before);
    hold.resolve();
    await one.count('settled', 6);
  });

  it('keeps claiming while the recorder is blocked, up to the limit of unrecorded outcomes', async () => {
    let ran = 0;
    const concurrency = 50;
    const jobs = MAX_UNRECORDED + 300;
    const one = await fixture.node({
      settings: claimingAhead({ concurrency, bufferSize: 500 }),
      parts: { clock: new StoppedClock() },
      handlers: { work: () => void (ran += 1) },
    });
    const recorder = holdAt(one.debug, 'record.sending');
    await one.enqueue(...many(jobs));
    // A claim that would not fit is not sent.
    await Promise.all([one.count('job_started', MAX_UNRECORDED - 500 - concurrency), one.runtime.start()]);
    let claiming = false as boolean;
    one.debug.at('claim.sending', () => void (claiming = true));
    one.events.on('round_trip', () => (claiming = false));
    for (let before = 0; before < ran || claiming;) {
      before = ran;
      await nextTurn();
      expect(await fixture.other.jobs(ENDED)).toEqual([]);
    }
    expect(ran).toBeLessThanOrEqual(MAX_UNRECORDED);
    recorder.goOn();
    await one.count('settled', jobs);
    expect(ran).toBe(jobs);
  });
});
