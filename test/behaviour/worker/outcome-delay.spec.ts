import { describe, expect, it, jest } from '@jest/globals';
import { type Settlement } from '../../../lib/store/queue/exchange.js';
import { type JobFacts, Outbox } from '../../../lib/worker/buckets/outbox.js';
import { OutcomeDelay } from '../../../lib/worker/recording/recorder.js';
import { FakeClock } from '../../support/fake-clock.js';
import { many } from './pace-fixture.js';
import { WorkerFixture } from './worker-fixture.js';

/** A bucket that has just sent a request, so its outcomes count as frequent. */
function busyBucket() {
  const clock = new FakeClock();
  const outbox = new Outbox();
  const onOver = jest.fn();
  const delay = new OutcomeDelay(clock, onOver);
  delay.sent();
  const holds = (): boolean => delay.holds(outbox.onlyFresh);
  /** Adds an outcome, and returns true if the outcomes are held. */
  const end = (
    tookMs: number,
    job: Partial<JobFacts> = {},
    settlement: Partial<Settlement> = {},
  ): boolean => {
    const claim = { id: `job-${outbox.size}`, claimSeq: '1' };
    const facts = { ...claim, crashes: 0, ...job } as JobFacts;
    outbox.add(facts, { ...claim, outcome: 'succeeded', ...settlement }, 0, tookMs);
    return holds();
  };
  return { clock, outbox, onOver, holds, end };
}

describe('the delay of outcomes', () => {
  it.each([
    [10, 20],
    [60_000, 40],
  ])('holds the success of a job that ran for %i ms for %i ms, even if more jobs end', (tookMs, delayMs) => {
    const { clock, onOver, holds, end } = busyBucket();
    expect(end(tookMs)).toBe(true);
    clock.advance(delayMs - 1);
    expect(end(1_000)).toBe(true);
    expect(onOver).not.toHaveBeenCalled();
    clock.advance(1);
    expect(onOver).toHaveBeenCalledTimes(1);
    expect(holds()).toBe(false);
  });

  it('does not hold a success while outcomes are rare', () => {
    const { clock, end } = busyBucket();
    clock.advance(51);
    expect(end(100)).toBe(false);
  });

  it.each<[string, number, Partial<JobFacts>, Partial<Settlement>]>([
    ['a very short job', 4, {}, {}],
    ['a job with a result', 100, {}, { result: '1' }],
    ['a job that will be retried', 100, {}, { outcome: 'retried' }],
    ['a child job', 100, { parentId: 'parent' }, {}],
    ['a job with a business key', 100, { businessKey: 'order-1' }, {}],
    ['a job with limits', 100, { permits: [] }, {}],
    ['a job that was running in repeated crashes', 100, { crashes: 2 }, {}],
  ])('sends the held successes as soon as %s ends', (_, tookMs, job, settlement) => {
    const { end } = busyBucket();
    expect(end(100)).toBe(true);
    expect(end(tookMs, job, settlement)).toBe(false);
  });

  it('sends the held successes as soon as a running job reports progress', () => {
    const { outbox, holds, end } = busyBucket();
    expect(end(100)).toBe(true);
    outbox.report({ id: 'running', claimSeq: '1', value: '50' });
    expect(holds()).toBe(false);
  });

  it('holds at most 19 successes', () => {
    const { end } = busyBucket();
    expect(Array.from({ length: 20 }, () => end(100)).indexOf(false)).toBe(19);
  });
});

describe('a node that finishes one job after the other', () => {
  const fixture = new WorkerFixture();

  it('records the successes in shared requests, even if the app has replaced the clock', async () => {
    const clock = new FakeClock();
    const one = await fixture.node({
      settings: { concurrency: 1 },
      parts: { clock },
      handlers: { work: () => clock.block(20) },
    });
    let requests = 0;
    one.events.on('round_trip', ({ sent }) => (requests += Math.sign(sent)));
    await one.enqueue(...many(30));
    await Promise.all([one.count('settled', 30), one.runtime.start()]);
    expect(requests).toBeLessThanOrEqual(20);
  });
});
