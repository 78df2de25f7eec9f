import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { FailureStreak, FaultLog } from '../../../lib/store/faults/fault-log.js';
import { type ExchangeRequest } from '../../../lib/store/queue/exchange.js';
import { StoreError, type StoreFaultKind } from '../../../lib/store/faults/store-fault.js';
import { faultDelayMs } from '../../../lib/support/timing/retry.js';
import { testLogger } from '../../support/test-logger.js';
import { FakeClock } from '../../support/fake-clock.js';
import { claimingAhead, many } from './pace-fixture.js';
import { WorkerFixture } from './worker-fixture.js';

const KINDS: StoreFaultKind[] = [
  'rolled_back',
  'unknown',
  'unavailable',
  'missing_partition',
  'bad_row',
  'fatal',
];

const fixture = new WorkerFixture();

describe('the claim and settle requests of a node', () => {
  /** Works off two lanes, with a failure on the way. */
  async function sentRequests() {
    const node = await fixture.node({
      settings: claimingAhead({ concurrency: 8, bufferSize: 20 }, ['default', 'mail']),
      handlers: { work: () => {}, mail: { policy: { lane: 'mail' }, run: () => {} } },
    });
    const exchange = node.queue.exchange.bind(node.queue);
    const requests: ExchangeRequest[] = [];
    let open = 0;
    let mostAtOnce = 0;
    node.queue.exchange = (request) => {
      if (requests.push(request) === 5)
        return Promise.reject(new StoreError('rolled_back', 'deadlock', '40P01'));
      mostAtOnce = Math.max(mostAtOnce, (open += 1));
      return exchange(request).finally(() => (open -= 1));
    };
    await node.enqueue(...many(80), ...many(80, { name: 'mail', lane: 'mail' }));
    const done = node.count('settled', 160, ({ outcome }) => outcome === 'succeeded');
    await node.runtime.start();
    await done;
    return { requests, mostAtOnce };
  }

  it('are sent concurrently', async () => {
    expect((await sentRequests()).mostAtOnce).toBeGreaterThan(1);
  });

  it.each(KINDS)('are reconciled only after an unknown commit (fault: %s)', async (kind) => {
    const node = await fixture.node({ handlers: { work: () => {} } });
    await node.runtime.start();
    await node.events.next('idle');
    const failed = node.faults.fail('exchange', { kind, when: 'before' });
    await Promise.all([failed, node.events.next('settled'), node.enqueue({})]);
    expect(node.faults.calls('reconcile')).toBe(kind === 'unknown' ? 1 : 0);
  });
});

describe('store faults', () => {
  it('always have a retry delay of at least 50 ms and less than 4 s', async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 10_000 }),
        fc.double({ min: 0, max: 1, noNaN: true }),
        (failures, random) => {
          const delayMs = faultDelayMs(failures, () => random);
          expect(delayMs).toBeGreaterThanOrEqual(50);
          expect(delayMs).toBeLessThan(4_000);
        },
      ),
      { seed: 1 },
    );
  });

  it('are retried without a delay only a limited number of times', () => {
    const waitAfter = (kind: StoreFaultKind, failures: number): number => {
      const silent = { log: () => {}, warn: () => {}, error: () => {} };
      const streak = new FailureStreak(
        new FaultLog(new FakeClock(), testLogger(silent), new EngineEvents()),
        'claims',
      );
      while (streak.count < failures) streak.failed('exchange', new StoreError(kind, 'no', undefined), 0);
      return streak.waitMs(0);
    };
    for (const kind of KINDS) expect(waitAfter(kind, 100)).toBeGreaterThan(0);
    expect(waitAfter('missing_partition', 1)).toBe(0);
    expect(waitAfter('rolled_back', 3)).toBe(0);
  });

  it('are logged once a second per node, with a count of the suppressed failures and one line on recovery', () => {
    const clock = new FakeClock();
    const lines: string[] = [];
    const say = (line: string): void => void lines.push(line);
    const faults = new FaultLog(clock, testLogger({ log: say, warn: say, error: say }), new EngineEvents());
    const away = new StoreError('unavailable', 'no route', undefined);
    for (let at = 0; at < 2_500; at += 10) {
      faults.failed('exchange', away, 100, 'bucket-a');
      faults.failed('exchange', away, 100, 'bucket-b');
      clock.advance(10);
    }
    expect(lines).toHaveLength(3);
    expect(lines[1]).toMatch(/199 earlier failures not shown/);
    faults.worked('exchange', 'bucket-a');
    expect(lines).toHaveLength(3);
    faults.worked('exchange', 'bucket-b');
    expect(lines[3]).toMatch(/works again/);
  });
});
