/** The manual promises how soon a node takes over the schedules or notices a change, so real servers must keep those bounds too. */
import { describe, expect, it } from '@jest/globals';
import {
  ClusterCoordinator,
  type Wakeup,
  type WakeupHint,
} from '../../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../../lib/cluster/cluster-messages.js';
import { type PriorityRank } from '../../../../lib/jobs/definition/priority.js';
import { LEASE_MS } from '../../../../lib/schedules/due-round.js';
import { notifyScheduleDue } from '../../../../lib/schedules/recurring-parts.js';
import { deferred } from '../../../support/engine-node.js';
import { isVirtualTime, monotonicMs, sleep } from '../../../support/time.js';
import { scheduleSpec } from '../../recurring/schedule-fixture.js';
import { QUICK_BEATS, SECOND_MS, tickingNodes } from '../../recurring/ticking-nodes.js';

const HOUR_MS = 3_600_000;

/** Its wakeups are heard by all other wires of its bus. */
class Wire extends ClusterCoordinator {
  constructor(private readonly hearers: Map<Wire, Set<(wakeup: Wakeup) => void>>) {
    super();
  }

  override notifyNewWork(priority: PriorityRank, source: string, lane: string, hint: WakeupHint = {}): void {
    for (const [wire, listeners] of this.hearers) {
      if (wire === this) continue;
      for (const hear of listeners) setImmediate(() => hear({ priority, source, lane, ...hint }));
    }
  }

  override registerWakeupListener(listener: (wakeup: Wakeup) => void): () => void {
    const own = this.hearers.get(this);
    own?.add(listener);
    return () => void own?.delete(listener);
  }

  override publish(): void {
    // Nobody cancels anything here.
  }

  override registerSignalListener(): () => void {
    return () => undefined;
  }

  override close(): Promise<void> {
    return Promise.resolve();
  }
}

/** Carries wakeups between the nodes of this process. */
class Bus {
  readonly #hearers = new Map<Wire, Set<(wakeup: Wakeup) => void>>();

  wire(): Wire {
    const wire = new Wire(this.#hearers);
    this.#hearers.set(wire, new Set());
    return wire;
  }
}

describe('how soon a node fires a recurring schedule', () => {
  const { fixture, node, times, expectEachOnce } = tickingNodes();

  it('another node fires within seconds when the lease holder freezes, and no occurrence runs twice when the holder resumes', async () => {
    const [frozen, other] = [await node('frozen'), await node('other', { schedules: [] })];
    await frozen.runtime.start();
    await fixture.ran(1);
    const standing = deferred();
    const reached = deferred();
    frozen.debug.at('recurring.firing', () => {
      reached.resolve();
      return standing.promise;
    });
    await reached.promise;
    const since = monotonicMs();
    await other.runtime.start();
    await other.events.next('schedule_fired');
    expect(monotonicMs() - since).toBeLessThan(isVirtualTime() ? LEASE_MS + SECOND_MS : 5_000);
    const superseded = frozen.events.next('schedules_looked');
    standing.resolve();
    await superseded;
    await fixture.ran(times().length + 2);
    await Promise.all([frozen, other].map(({ runtime }) => runtime.close()));
    expectEachOnce();
  });

  it('a node that stops in the middle of a firing releases the lease, so another node fires without waiting for it to expire', async () => {
    const bus = new Bus();
    const [first, second] = await Promise.all(
      ['first', 'second'].map((id) => node(id, { parts: { messages: new ClusterMessages(bus.wire(), id) } })),
    );
    // The second node checks, and the first node is told to stop, during this wait.
    first!.debug.at('recurring.firing', () => sleep(50));
    await first!.runtime.start();
    await fixture.ran(1);
    await second!.runtime.start();
    await second!.events.next('schedules_looked', ({ held }) => held);
    const fired = second!.events.next('schedule_fired');
    await first!.runtime.close();
    const since = monotonicMs();
    const { scheduledFor } = await fired;
    expect(monotonicMs() - since).toBeLessThan(isVirtualTime() ? SECOND_MS + 100 : 2_000);
    await fixture.ran(times().length + 1);
    await second!.runtime.close();
    expect(times()).toContain(scheduledFor.getTime());
    expectEachOnce();
  });

  describe('a schedule that another process creates', () => {
    /** In a process without an engine. */
    async function create(dueInMs: number): Promise<Date> {
      const store = fixture.other.connection.schedules;
      const now = await store.now();
      const nextAt = new Date(now.getTime() + dueInMs);
      const spec = scheduleSpec({ id: 'made', origin: 'api', owner: undefined, expression: '@every 1h' });
      const anchor = new Date(nextAt.getTime() - HOUR_MS);
      expect(await store.write([{ spec, revision: undefined, anchor, nextAt }])).toEqual(['written']);
      return nextAt;
    }

    it('is noticed with the next heartbeat when there is no coordinator', async () => {
      const one = await node('hears', { schedules: [], settings: QUICK_BEATS });
      await one.runtime.start();
      const nextAt = await create(700);
      await fixture.ran(1);
      expect(fixture.runs).toMatchObject([{ id: 'made', scheduledFor: nextAt }]);
      const lateMs = fixture.runs[0]!.startedAt.getTime() - nextAt.getTime();
      expect(lateMs).toBeGreaterThanOrEqual(0);
      expect(lateMs).toBeLessThan(isVirtualTime() ? 10 : 2_000);
    });

    it('is noticed immediately when there is a coordinator', async () => {
      const bus = new Bus();
      const one = await node('hears', {
        schedules: [],
        parts: { messages: new ClusterMessages(bus.wire(), 'hears') },
      });
      await one.runtime.start();
      await one.events.next('schedules_looked');
      await create(300);
      const since = monotonicMs();
      notifyScheduleDue(new ClusterMessages(bus.wire(), 'elsewhere'), 300);
      await fixture.ran(1);
      expect(monotonicMs() - since).toBeLessThan(isVirtualTime() ? 310 : 3_000);
      expect(fixture.runs).toMatchObject([{ id: 'made' }]);
    });
  });
});
