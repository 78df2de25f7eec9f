import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { ANNOUNCEMENT_LIFETIME_MS, STEP_IN_MS, WakeupOrder } from '../../../lib/cluster/wakeup-order.js';
import { type Availability, type Wakeup } from '../../../lib/store/nodes/cluster-coordinator.js';
import { FakeClock } from '../../support/fake-clock.js';

/** Nodes that serve one lane, and whose announcements arrive at once unless `isLost` says otherwise. */
class Cluster {
  readonly clock = new FakeClock();
  readonly nodes = new Map<string, WakeupOrder>();
  readonly full = new Set<string>();
  readonly announcements: Availability[] = [];
  /** The new waits that the nodes computed when another node left the order. */
  readonly reordered = new Map<string, number>();
  isLost: (from: string, to: string) => boolean = () => false;

  constructor(ids: readonly string[]) {
    for (const id of ids) this.add(id);
  }

  add(source: string, abilities = ['mail', 'report'], connected = true): void {
    const announce = (announced: Omit<Availability, 'source'>): void => {
      this.announcements.push({ ...announced, source });
      for (const [id, other] of this.nodes) {
        const waitMs = this.isLost(source, id) ? undefined : other.noteAvailability({ ...announced, source });
        if (waitMs !== undefined) this.reordered.set(id, waitMs);
      }
    };
    const order = new WakeupOrder({ source, connected, announce }, this.clock);
    order.serve('default', abilities);
    this.nodes.set(source, order);
  }

  /** Sends a wakeup, lets the nodes announce, and returns each node's wait. */
  wake(ticket: number | undefined, more: Partial<Wakeup> = {}): Record<string, number> {
    const wakeup: Wakeup = { lane: 'default', priority: 2, source: 'web', ticket, ...more };
    const waits = [...this.nodes].map(([id, order]) => [id, order.woken(wakeup)] as const);
    for (const [id, order] of this.nodes) order.announce(() => !this.full.has(id));
    return Object.fromEntries(waits);
  }

  /** Sends enough wakeups for the nodes to learn about each other. */
  warmUp(): this {
    this.wake(1);
    this.wake(2);
    return this;
  }
}

const firstOf = (waits: Record<string, number>): string[] =>
  Object.keys(waits).filter((id) => waits[id] === 0);
const tickets = (count: number): number[] => Array.from({ length: count }, (_, index) => 1_000 + index);

describe('WakeupOrder', () => {
  it('lets one node claim at once, and the others step in one after another', () => {
    const cluster = new Cluster(['a', 'b', 'c', 'd', 'e', 'f']).warmUp();
    for (const ticket of tickets(50))
      expect(Object.values(cluster.wake(ticket)).sort((a, b) => a - b)).toEqual([0, 100, 200, 400, 500, 500]);
  });

  it('spreads the wakeups evenly over the nodes, even if the tickets are consecutive numbers', () => {
    const ids = ['pod-1', 'pod-2', 'pod-3', 'pod-4'];
    const cluster = new Cluster(ids).warmUp();
    const firsts = tickets(4_000).flatMap((ticket) => firstOf(cluster.wake(ticket)));
    for (const id of ids) expect(firsts.filter((first) => first === id).length / 4_000).toBeCloseTo(0.25, 1);
  });

  it('lets some node claim at once, whichever announcements are lost', async () => {
    const ids = ['a', 'b', 'c', 'd', 'e'];
    const losses = fc.array(fc.tuple(fc.constantFrom(...ids), fc.constantFrom(...ids)));
    const check = fc.property(losses, fc.nat(), fc.constantFrom('web', ...ids), (lost, ticket, source) => {
      const cluster = new Cluster(ids);
      cluster.isLost = (from, to) => lost.some((pair) => pair.join() === [from, to].join());
      expect(firstOf(cluster.warmUp().wake(ticket, { source }))).not.toEqual([]);
    });
    await fc.assert(check, { seed: 30, numRuns: 200 });
  });

  it('puts the node that enqueued the job first', () => {
    const cluster = new Cluster(['a', 'b', 'c']).warmUp();
    for (const ticket of tickets(20)) expect(firstOf(cluster.wake(ticket, { source: 'b' }))).toEqual(['b']);
  });

  it('lets every node claim at once after a wakeup without a ticket', () => {
    expect(new Cluster(['a', 'b']).warmUp().wake(undefined)).toEqual({ a: 0, b: 0 });
  });

  it('lets one node of each set of handlers claim at once', () => {
    const cluster = new Cluster(['a']);
    cluster.add('b', ['report', 'mail']);
    cluster.add('c', ['mail']);
    cluster.warmUp();
    for (const ticket of tickets(20)) expect(firstOf(cluster.wake(ticket)).join('')).toMatch(/^[ab]c$/);
  });

  it('passes the wakeup to the second node at once if the first node has no free slot', () => {
    const cluster = new Cluster(['a', 'b', 'c']).warmUp();
    const waits = cluster.wake(7);
    const [first = '', second = '', third = ''] = Object.keys(waits).sort((a, b) => waits[a]! - waits[b]!);
    cluster.full.add(first);
    cluster.wake(7);
    expect(Object.fromEntries(cluster.reordered)).toEqual({ [second]: 0, [third]: STEP_IN_MS });
  });

  it('never waits for a node that receives no wakeups from other processes', () => {
    const cluster = new Cluster(['a']);
    cluster.add('behind a pooler', undefined, false);
    cluster.warmUp();
    for (const ticket of tickets(20)) expect(cluster.wake(ticket)['a']).toBe(0);
  });

  it('stops waiting for a killed node when its announcement expires', () => {
    const cluster = new Cluster(['a', 'b']).warmUp();
    cluster.nodes.delete('b');
    const waitsOver = (ms: number): number[] =>
      tickets(ms / 100).map((ticket) => {
        cluster.clock.advance(100);
        return cluster.wake(ticket)['a']!;
      });
    expect(new Set(waitsOver(ANNOUNCEMENT_LIFETIME_MS))).toEqual(new Set([0, STEP_IN_MS]));
    expect(new Set(waitsOver(5_000))).toEqual(new Set([0]));
  });

  it('announces nothing while wakeups are rare', () => {
    const cluster = new Cluster(['a', 'b']);
    for (const ticket of tickets(20)) {
      cluster.clock.advance(5_000);
      expect(cluster.wake(ticket)).toEqual({ a: 0, b: 0 });
    }
    expect(cluster.announcements).toEqual([]);
  });

  it('announces at most twice a second if the slots of a node fill up with every job', () => {
    const cluster = new Cluster(['a']);
    for (const ticket of tickets(1_000)) {
      cluster.clock.advance(10);
      if (!cluster.full.delete('a')) cluster.full.add('a');
      cluster.wake(ticket);
    }
    expect(cluster.announcements.length).toBeGreaterThan(10);
    expect(cluster.announcements.length).toBeLessThanOrEqual(20);
  });
});
