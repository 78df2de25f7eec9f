import { describe, expect, it } from '@jest/globals';
import { type CoordinatorHealth, NoCoordinator } from '../../../lib/store/nodes/cluster-coordinator.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { deferred } from '../../support/engine-node.js';
import { pollEvery } from '../../support/poll.js';
import { newJob } from '../../support/store.js';
import { WorkerFixture } from './worker-fixture.js';

class Transport extends NoCoordinator {
  state: CoordinatorHealth['state'] = 'connected';

  override health(): CoordinatorHealth {
    return { state: this.state };
  }
}

describe('the poller of a node', () => {
  const fixture = new WorkerFixture();
  // Each state lasts longer than a poll takes on a busy machine.
  const poll = { burstMs: 200, minMs: 200, maxMs: 200, deepIdleMs: 3_600_000, deepIdleAfterMs: 1_500 };

  it('slows from burst to idle to deep idle, and leaves deep idle when the coordinator goes down', async () => {
    const transport = new Transport();
    const one = await fixture.node({
      handlers: { work: () => {} },
      settings: { poll },
      parts: { coordinator: transport, messages: new ClusterMessages(transport, 'one') },
    });
    const states: string[] = [];
    one.events.on('pace', ({ state }) => states.at(-1) === state || states.push(state));
    const deep = one.events.next('pace', ({ waitMs = 0 }) => waitMs > 300);
    await one.runtime.start();
    await expect(deep).resolves.toMatchObject({ lane: 'default', state: 'deep_idle' });
    expect(states).toEqual(['burst', 'idle', 'deep_idle']);

    const left = one.events.next('pace', ({ state }) => state !== 'deep_idle');
    transport.state = 'down';
    one.events.emit('coordinator', { state: 'down', detail: 'by a test' });
    await left;
    expect(states[3]).toBe('idle');

    // Inserted without a word: only a poll finds it.
    const settled = one.count('settled', 1);
    await one.jobs.insert([newJob({ name: 'work' })]);
    await settled;
  });

  it('never enters deep idle without a coordinator, and finds a job that had no wakeup', async () => {
    const one = await fixture.node({ handlers: { work: () => {} }, settings: { poll } });
    const states = new Set<string>();
    one.events.on('pace', ({ state }) => states.add(state));
    // Long after deep idle would have begun.
    const turns = one.count('round_trip', 20);
    await one.runtime.start();
    await turns;
    const settled = one.count('settled', 1);
    await one.jobs.insert([newJob({ name: 'work' })]);
    await settled;
    expect([...states]).toEqual(['burst', 'idle']);
  });

  it('does not poll while all slots are taken, and returns to burst when a slot is free', async () => {
    const held = deferred();
    const one = await fixture.node({
      handlers: { work: () => held.promise },
      settings: { concurrency: 1, ...pollEvery(20) },
    });
    await one.runtime.start();
    const saturated = one.events.next('pace', ({ state }) => state === 'saturated');
    await one.enqueue({}, {});
    await expect(saturated).resolves.toMatchObject({ waitMs: undefined });
    const burst = one.events.next('pace');
    const settled = one.count('settled', 2);
    let polls = 0;
    one.events.on('round_trip', ({ sent }) => void (polls += sent === 0 ? 1 : 0));
    // Another node, of other jobs, measures the time: it polls at the same pace.
    const other = await fixture.node({ handlers: { other: () => {} }, settings: pollEvery(20) });
    const polled = other.count('round_trip', 10);
    await other.runtime.start();
    await polled;
    expect(polls).toBe(0);
    held.resolve();
    await settled;
    await expect(burst).resolves.toMatchObject({ state: 'burst' });
  });
});
