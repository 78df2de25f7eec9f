// @heartbeat-thread: Some of these tests depend on heartbeats.
import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { type CoordinatorHealth, NoCoordinator } from '../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { type AnnotatedSchedule } from '../../../lib/jobs/definition/recurrence.js';
import { EngineConnection } from '../../../lib/stores/postgres/connections/engine-connections.js';
import { annotated } from '../../support/recurring/recurring-fixture.js';
import { FakeClock, settled } from '../../support/fake-clock.js';
import { engineFixture } from '../engine-fixture.js';

class Connected extends NoCoordinator {
  override health(): CoordinatorHealth {
    return { state: 'connected' };
  }
}

/** By words of a statement's name or text. */
const TIMERS: [timer: string, pattern: RegExp][] = [
  ['beat', /heartbeat_at = c\.now/],
  ['limits', /#feature|with waiting as materialized|\.queue_rule where/],
  ['lease', /\.lease\b/],
  ['poll', /ratchet-exchange|ratchet-foreign/],
  ['fallback', /ratchet-starving-streams/],
  ['sweep', /\blanes\b|ratchet-missing-buckets|ratchet-schedules-sweep|agree_on_disabled/],
  ['reconcile', /b\.status <> 'lost'|j\.bucket = any/],
];
const KINDS = ['beat', 'fallback', 'lease', 'limits', 'poll', 'reconcile', 'sweep'];
const MINUTES = 10;

describe('an idle node', () => {
  const fixture = engineFixture();
  afterEach(() => void jest.restoreAllMocks());

  /** What a node in deep idle asks for in so many minutes. */
  async function idleStatements(
    schedules: readonly AnnotatedSchedule[] = [],
  ): Promise<ReadonlyMap<string, number>> {
    const clock = new FakeClock();
    const pending = new Set<Promise<unknown>>();
    const counts = new Map<string, number>();
    function track<T>(answer: Promise<T>): Promise<T> {
      pending.add(answer);
      const done = (): void => void pending.delete(answer);
      answer.then(done, done);
      return answer;
    }
    // oxlint-disable-next-line typescript/unbound-method -- called with the connection that it is called on
    const query = EngineConnection.prototype.query;
    jest.spyOn(EngineConnection.prototype, 'query').mockImplementation(function (
      this: EngineConnection,
      statement,
      parameters,
    ) {
      const shown = `${statement.name ?? ''} ${statement.text}`;
      const timer = TIMERS.find(([, pattern]) => pattern.test(shown))?.[0] ?? shown;
      counts.set(timer, (counts.get(timer) ?? 0) + 1);
      return track(query.call(this, statement, parameters));
    });
    /** Time passes second by second, and each second's statements are answered in it. */
    const pass = async (seconds: number): Promise<void> => {
      for (let second = 0; second < seconds; second += 1) {
        clock.advance(1_000);
        await settled();
        while (pending.size > 0) {
          await Promise.allSettled(pending);
          await settled();
        }
      }
    };
    const coordinator = new Connected();
    const one = await fixture.node({
      handlers: { work: () => {} },
      schedules,
      settings: {
        poll: { burstMs: 500, minMs: 2_000, maxMs: 10_000, deepIdleMs: 60_000, deepIdleAfterMs: 300_000 },
      },
      parts: { clock, coordinator, messages: new ClusterMessages(coordinator, 'one') },
    });
    // Every tenth sweep reads through the pool. If the time passed during that read, the later sweeps would be late.
    const { examination } = one.connection.reasons;
    const examineJobs = examination.jobs.bind(examination);
    jest.spyOn(examination, 'jobs').mockImplementation((...given) => track(examineJobs(...given)));
    await one.runtime.start();
    const deep = one.events.next('pace', ({ waitMs }) => waitMs === 60_000);
    await pass(600);
    await deep;
    counts.clear();
    await pass(60 * MINUTES);
    return counts;
  }

  it('sends at most 25 statements a minute, not counting LISTEN', async () => {
    const counts = await idleStatements();
    expect([...counts.keys()].sort()).toEqual(KINDS);
    // Every 10 s: a third of the grace.
    expect(counts.get('beat')).toBe(6 * MINUTES);
    // One lease, taken and given back, for all sweeps.
    expect(counts.get('lease')).toBe(2 * MINUTES);
    expect(counts.get('sweep')).toBe(4 * MINUTES);
    expect(counts.get('reconcile')).toBe(2 * MINUTES);
    // Every 30 s, the node declares its limits, and looks for reserved jobs and for jobs with unknown limits.
    expect(counts.get('limits')).toBe(6 * MINUTES);
    // A claim that finds nothing looks whether jobs of other nodes stood in its way. The jitter makes a minute a little shorter.
    expect(counts.get('poll')).toBeLessThanOrEqual(2 * (MINUTES + 2));
    expect(counts.get('fallback')).toBeLessThanOrEqual(2 * (MINUTES + 3));
    expect([...counts.values()].reduce((sum, count) => sum + count, 0)).toBeLessThanOrEqual(25 * MINUTES);
  });

  it('sends no extra statements for a thousand recurring schedules that are not due', async () => {
    const distant = Array.from({ length: 1_000 }, (_, n) =>
      annotated({ id: `distant-${n}`, expression: '@every 3650d' }),
    );
    const counts = await idleStatements(distant);
    expect(await fixture.database.query('select count(*)::int as n from ratchet.schedule')).toEqual([
      { n: 1_000 },
    ]);
    expect([...counts.keys()].sort()).toEqual(KINDS);
    expect(counts.get('beat')).toBe(6 * MINUTES);
    expect(counts.get('lease')).toBe(2 * MINUTES);
    expect(counts.get('sweep')).toBe(4 * MINUTES);
    expect(counts.get('reconcile')).toBe(2 * MINUTES);
    expect(counts.get('limits')).toBe(6 * MINUTES);
    expect(counts.get('poll')).toBeLessThanOrEqual(2 * (MINUTES + 2));
  });
});
