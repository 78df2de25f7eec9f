import { afterEach, describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { MainThreadBeater } from '../../../lib/worker/heartbeat/beater.js';
import { DynamicHeartbeatCalculator } from '../../../lib/worker/heartbeat/dynamic-heartbeat-calculator.js';
import { Heartbeat } from '../../../lib/worker/heartbeat/heartbeat.js';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { type BeatAnswer, type BeatRequest, type NodeRef } from '../../../lib/store/nodes/membership.js';
import { FakeClock, settled } from '../../support/fake-clock.js';
import { testLogger } from '../../support/test-logger.js';

const GRACE_MS = 30_000;

describe('DynamicHeartbeatCalculator', () => {
  const conditions = fc.record({ nodes: fc.integer({ min: 1, max: 5_000 }), backlog: fc.nat() });
  const limits = fc.record({
    graceMs: fc.integer({ min: 300, max: 3_600_000 }),
    baseMs: fc.integer({ min: 100, max: 600_000 }),
  });

  it('keeps the interval short enough to survive one lost heartbeat, for any cluster size and backlog', async () => {
    await fc.assert(
      fc.property(limits, conditions, (limit, condition) => {
        const wait = new DynamicHeartbeatCalculator(limit).intervalMs(condition);
        // One beat lost, the next one on its way: two waits and something for the round trip.
        expect(2 * wait).toBeLessThan(limit.graceMs);
        expect(wait).toBeGreaterThanOrEqual(Math.min(5_000, limit.graceMs / 3));
      }),
    );
  });

  it('never lengthens the interval for more nodes or a larger backlog', async () => {
    await fc.assert(
      fc.property(limits, conditions, conditions, (limit, one, other) => {
        const calculator = new DynamicHeartbeatCalculator(limit);
        const more = {
          nodes: Math.max(one.nodes, other.nodes),
          backlog: Math.max(one.backlog, other.backlog),
        };
        expect(calculator.intervalMs(more)).toBeLessThanOrEqual(calculator.intervalMs(one));
      }),
    );
  });

  it('returns the documented intervals for the default limits', () => {
    const calculator = new DynamicHeartbeatCalculator({ baseMs: 10_000, graceMs: GRACE_MS });
    expect(calculator.intervalMs({ nodes: 1, backlog: 0 })).toBe(10_000);
    expect(calculator.intervalMs({ nodes: 3, backlog: 5 })).toBe(10_000);
    expect(calculator.intervalMs({ nodes: 5, backlog: 30 })).toBe(7_200);
    expect(calculator.intervalMs({ nodes: 50, backlog: 1_000 })).toBe(5_000);
  });
});

/** A heartbeat over a store whose answers the test decides. */
class Subject {
  readonly clock = new FakeClock();
  readonly events = new EngineEvents();
  readonly asked: BeatRequest[] = [];
  readonly heard: unknown[][] = [];
  readonly cordoned: boolean[] = [];
  readonly lines: string[] = [];
  answer: () => Promise<BeatAnswer> = () => Promise.resolve(ALIVE);
  names: string[] = [];
  running = 0;
  readonly heartbeat: Heartbeat;

  constructor(node: NodeRef = { id: 'n', epoch: '1' }) {
    const line = (message: string): void => void this.lines.push(message);
    const tell =
      (name: string) =>
      (...given: unknown[]): void =>
        void this.heard.push([name, ...given]);
    const store = {
      beat: (request: BeatRequest) => {
        this.asked.push(request);
        return this.answer();
      },
    };
    this.heartbeat = new Heartbeat(node, {
      beater: new MainThreadBeater(store, this.clock),
      clock: this.clock,
      events: this.events,
      limits: { baseMs: 10_000, graceMs: GRACE_MS },
      logger: testLogger({ warn: line, error: line, log: line }),
      onFault: tell('fault'),
      onRecovered: tell('well'),
      listener: {
        load: () => ({ running: this.running, backlog: this.running }),
        recentHandlers: () => this.names.splice(0),
        lost: tell('lost'),
        noticed: tell('noticed'),
        cordoned: (yes) => void this.cordoned.push(yes),
        scheduled: tell('scheduled'),
        declaredDead: tell('declaredDead'),
        lease: tell('lease'),
      },
    });
    this.heartbeat.start();
  }

  /** In small steps, so that what is awaited meanwhile goes on. */
  async advance(ms: number): Promise<void> {
    for (let left = ms; ; left -= 100) {
      await settled();
      if (left <= 0) return;
      this.clock.advance(Math.min(100, left));
    }
  }

  stop(): Promise<void> {
    return this.heartbeat.stop();
  }
}

const ALIVE: BeatAnswer = { alive: true, nodes: 1, lost: false, notices: [], scheduleInMs: undefined };

describe('Heartbeat', () => {
  let subject: Subject;
  afterEach(() => subject.stop());

  it('sends a heartbeat immediately, and then at the interval', async () => {
    subject = new Subject();
    await subject.advance(0);
    expect(subject.asked).toHaveLength(1);
    await subject.advance(9_900);
    expect(subject.asked).toHaveLength(1);
    await subject.advance(200);
    expect(subject.asked).toHaveLength(2);
    expect(subject.asked[0]).toMatchObject({ node: { id: 'n', epoch: '1' }, graceMs: GRACE_MS, running: 0 });
  });

  it('passes the notices, lost nodes and next schedule time of a reply to its listener', async () => {
    subject = new Subject();
    const notice = { jobId: 'j', claimSeq: '4', reason: 'canceled' as const };
    subject.answer = () =>
      Promise.resolve({ ...ALIVE, nodes: 7, lost: true, notices: [notice], scheduleInMs: 40 });
    await subject.advance(10_100);
    expect(subject.heard).toEqual([
      ['noticed', [notice]],
      ['lost', false],
      ['scheduled', 40],
    ]);
    expect(subject.heartbeat.report().nodes).toBe(7);
  });

  it('reports whether the node was cordoned only from replies that found the node alive', async () => {
    subject = new Subject();
    const answers: BeatAnswer[] = [
      { ...ALIVE, cordoned: true },
      { ...ALIVE, alive: false },
    ];
    subject.answer = () => Promise.resolve(answers.shift() ?? ALIVE);
    await subject.advance(31_000);
    expect(subject.cordoned).toEqual([false, true, false]);
  });

  it('lets the node declare others dead only after its own heartbeats have succeeded for half the grace period', async () => {
    subject = new Subject();
    const mayDeclare = (): unknown => subject.heard.filter(([what]) => what === 'lost').at(-1)?.[1];
    subject.answer = () => Promise.resolve({ ...ALIVE, lost: true });
    await subject.advance(10_100);
    expect(mayDeclare()).toBe(false);
    await subject.advance(10_000);
    expect(mayDeclare()).toBe(true);
    // The database is away.
    subject.answer = () => Promise.reject(new Error('away'));
    await subject.advance(40_000);
    subject.answer = () => Promise.resolve({ ...ALIVE, lost: true });
    subject.heard.length = 0;
    await subject.advance(12_000);
    expect(mayDeclare()).toBe(false);
    await subject.advance(10_000);
    expect(mayDeclare()).toBe(true);
    // The whole machine stood still, and no beat failed.
    subject.clock.block(25_000);
    subject.heard.length = 0;
    await subject.advance(11_000);
    expect(mayDeclare()).toBe(false);
    await subject.advance(10_000);
    expect(mayDeclare()).toBe(true);
  });

  it('loses the lease when no heartbeat is acknowledged within the grace period, and regains it afterwards', async () => {
    subject = new Subject();
    await subject.advance(0);
    subject.answer = () => Promise.reject(new Error('away'));
    await subject.advance(GRACE_MS - 1_000);
    expect(subject.heartbeat.held).toBe(true);
    await subject.advance(4_000);
    expect(subject.heartbeat.held).toBe(false);
    expect(subject.heard.filter(([what]) => what === 'lease')).toEqual([['lease', false]]);
    subject.answer = () => Promise.resolve(ALIVE);
    await subject.advance(2_000);
    expect(subject.heartbeat.held).toBe(true);
    expect(subject.heard.filter(([what]) => what === 'lease')).toEqual([
      ['lease', false],
      ['lease', true],
    ]);
    expect(subject.heard).toContainEqual(['well']);
  });

  it('reports once that the node was declared dead, and sends a heartbeat for the next epoch immediately', async () => {
    subject = new Subject();
    subject.answer = () => Promise.resolve({ ...ALIVE, alive: false });
    await subject.advance(25_000);
    expect(subject.heard).toEqual([['declaredDead', { id: 'n', epoch: '1' }]]);
    subject.answer = () => Promise.resolve(ALIVE);
    subject.heartbeat.rename({ id: 'n', epoch: '2' });
    await subject.advance(0);
    expect(subject.asked.at(-1)!.node.epoch).toBe('2');
  });

  it.each<[string, number, () => Promise<BeatAnswer>, RegExp]>([
    [
      'were on time',
      0,
      () => Promise.resolve(ALIVE),
      /no longer registered, although its heartbeats were on time/,
    ],
    ['failed for a moment', 12_000, () => Promise.reject(new Error('away')), /heartbeats were on time/],
    [
      'failed for long',
      2 * GRACE_MS,
      () => Promise.reject(new Error('away')),
      /lost the registration in a failover, or/,
    ],
  ])('does not blame heartbeats that %s for a missing registration', async (_, forMs, answer, reason) => {
    subject = new Subject();
    await subject.advance(0);
    subject.answer = answer;
    await subject.advance(forMs);
    subject.answer = () => Promise.resolve({ ...ALIVE, alive: false });
    while (!subject.heard.some(([what]) => what === 'declaredDead')) await subject.advance(100);
    expect(subject.heartbeat.whyUnregistered()).toMatch(reason);
  });

  it('blames the missing heartbeats if the process was frozen for longer than the grace period', async () => {
    subject = new Subject();
    await subject.advance(0);
    subject.answer = () => Promise.resolve({ ...ALIVE, alive: false });
    subject.clock.advance(2 * GRACE_MS);
    await subject.advance(0);
    expect(subject.heartbeat.whyUnregistered()).toContain('its heartbeats did not arrive');
  });

  it('regains the lease only when a heartbeat of the new epoch is acknowledged, not when the node registers again', async () => {
    subject = new Subject();
    await subject.advance(0);
    subject.answer = () => Promise.reject(new Error('away'));
    await subject.advance(GRACE_MS + 4_000);
    subject.lines.length = 0;
    for (let epoch = 2; epoch < 5; epoch += 1) {
      subject.heartbeat.rename({ id: 'n', epoch: String(epoch) });
      await subject.advance(GRACE_MS + 4_000);
    }
    expect(subject.heartbeat.held).toBe(false);
    expect(subject.heartbeat.report().held).toBe(false);
    expect(subject.heard.filter(([what]) => what === 'lease')).toEqual([['lease', false]]);
    expect(subject.lines).toEqual([]);
    subject.answer = () => Promise.resolve(ALIVE);
    await subject.advance(2_000);
    expect(subject.heartbeat.held).toBe(true);
    expect(subject.lines).toEqual([
      'Node n: Heartbeats are acknowledged again, so the node resumes claiming jobs.',
    ]);
  });

  it('holds no lease between a new registration and its first acknowledged heartbeat, and warns only after the grace period', async () => {
    subject = new Subject();
    await subject.advance(100);
    subject.answer = () => Promise.resolve({ ...ALIVE, alive: false });
    subject.heartbeat.rename({ id: 'n', epoch: '2' });
    expect(subject.heartbeat.held).toBe(false);
    await subject.advance(1_000);
    expect(subject.heartbeat.held).toBe(false);
    subject.answer = () => Promise.resolve(ALIVE);
    subject.heartbeat.rename({ id: 'n', epoch: '3' });
    await subject.advance(0);
    expect(subject.heartbeat.held).toBe(true);
    expect(subject.heard.filter(([what]) => what === 'lease')).toEqual([
      ['lease', false],
      ['lease', true],
    ]);
    expect(subject.lines).toEqual([]);
    subject.answer = () => Promise.reject(new Error('away'));
    subject.heartbeat.rename({ id: 'n', epoch: '4' });
    await subject.advance(GRACE_MS + 1_500);
    expect(subject.lines).toEqual([expect.stringMatching(/has not acknowledged a heartbeat for 3\d{4} ms/)]);
  });

  it('reports a blocked event loop with the handlers that ran', async () => {
    subject = new Subject();
    await subject.advance(500);
    subject.names = ['invoice.send'];
    subject.clock.block(7_000);
    await subject.advance(1_000);
    expect(subject.lines).toHaveLength(1);
    expect(subject.lines[0]).toMatch(/was blocked for \d{4} ms\. Jobs that ran in that time: invoice\.send/);
  });

  it('sends the number of running jobs with the heartbeat', async () => {
    subject = new Subject();
    subject.running = 60;
    await subject.advance(15_000);
    expect(subject.asked.at(-1)).toMatchObject({ running: 60 });
  });
});
