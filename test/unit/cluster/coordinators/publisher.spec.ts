import { afterEach, describe, expect, it } from '@jest/globals';
import { Publisher } from '../../../../lib/cluster/coordinators/publisher.js';
import { type CoordinatorMessage } from '../../../../lib/cluster/coordinators/coordinator-message.js';
import { FakeClock, settled } from '../../../support/fake-clock.js';

const wakeup = (lane: string): CoordinatorMessage => ({ kind: 'wakeup', lane, priority: 2, source: 'me' });

class Bench {
  readonly clock = new FakeClock();
  readonly sent: string[][] = [];
  readonly faults: unknown[] = [];
  mended = 0;
  answer: () => Promise<void> = () => Promise.resolve();
  readonly publisher: Publisher;

  constructor(pace: { intervalMs?: number } = { intervalMs: 20 }) {
    this.publisher = new Publisher({
      clock: this.clock,
      ...pace,
      send: (messages) => {
        this.sent.push(messages.map((message) => ('lane' in message ? message.lane : message.jobId)));
        return this.answer();
      },
      onFault: (error) => this.faults.push(error),
      onRecovered: () => (this.mended += 1),
    });
  }

  add(...lanes: string[]): Promise<void> {
    for (const lane of lanes) this.publisher.add(wakeup(lane));
    return settled();
  }

  /** Step by step: a timer that rings sets the next one only after its promises. */
  async pass(ms: number): Promise<void> {
    const step = Math.max(1, ms / 200);
    for (let left = ms; left >= 0; left -= step) {
      this.clock.advance(Math.min(step, left));
      await settled();
    }
  }
}

describe('Publisher', () => {
  let bench = new Bench();
  afterEach(() => {
    bench = new Bench();
  });

  it('sends the first message at the end of the tick, together with all messages of that tick', async () => {
    await bench.add('a', 'b', 'a');
    expect(bench.sent).toEqual([['b', 'a']]);
  });

  it('with a fixed interval, sends at most once in that time, and loses no message', async () => {
    await bench.add('a');
    await bench.add('b');
    await bench.pass(19);
    await bench.add('c');
    expect(bench.sent).toEqual([['a']]);
    await bench.pass(1);
    expect(bench.sent).toEqual([['a'], ['b', 'c']]);
    await bench.pass(60_000);
    expect(bench.sent).toHaveLength(2);
    await bench.add('d');
    expect(bench.sent).toHaveLength(3);
  });

  it('sends each message immediately at a rate of 300 messages a second', async () => {
    bench = new Bench({});
    for (let count = 1; count <= 300; count += 1) {
      await bench.add('a');
      expect(bench.sent).toHaveLength(count);
      // Three messages arrive together every 10 ms.
      if (count % 3 === 0) bench.clock.advance(10);
    }
  });

  it('sends every 20 ms during a flood of messages, and immediately again after the flood', async () => {
    bench = new Bench({});
    for (let ms = 0; ms < 400; ms += 1) {
      if (ms === 200) bench.sent.length = 0;
      await bench.add(...Array<string>(10).fill('a'));
      bench.clock.advance(1);
      await settled();
    }
    expect(bench.sent).toHaveLength(10);
    await bench.pass(1_000);
    await bench.add('b');
    await bench.add('c');
    expect(bench.sent.slice(-2)).toEqual([['b'], ['c']]);
  });

  it('does not start a send while another send is in progress', async () => {
    let done = (): void => {};
    bench.answer = () => new Promise((resolve) => (done = resolve));
    await bench.add('a');
    await bench.add('b');
    await bench.pass(1_000);
    expect(bench.sent).toEqual([['a']]);
    done();
    await settled();
    await bench.pass(0);
    expect(bench.sent).toEqual([['a'], ['b']]);
  });

  it('backs off after a failed send, keeps the unsent messages, and reports the failure once', async () => {
    bench.answer = () => Promise.reject(new Error('away'));
    await bench.add('a');
    await bench.add('b');
    await bench.pass(99);
    expect(bench.sent).toHaveLength(1);
    await bench.pass(101);
    expect(bench.sent).toEqual([['a'], ['a', 'b']]);
    await bench.pass(120_000);
    const attempts = bench.sent.length;
    expect(attempts).toBeLessThan(40);
    expect(attempts).toBeGreaterThan(10);
    expect(bench.faults).toHaveLength(1);
    bench.answer = () => Promise.resolve();
    await bench.pass(10_000);
    expect(bench.sent.at(-1)).toEqual(['a', 'b']);
    expect(bench.mended).toBe(1);
    const total = bench.sent.length;
    await bench.pass(120_000);
    expect(bench.sent).toHaveLength(total);
  });

  it('sends the pending messages on close, and nothing afterwards', async () => {
    await bench.add('a');
    await bench.add('b');
    await bench.publisher.close();
    await bench.publisher.close();
    await bench.add('c');
    await bench.pass(60_000);
    expect(bench.sent).toEqual([['a'], ['b']]);
    expect(bench.clock.pending).toBe(0);
  });

  it('closes without leaving a timer while the transport is unreachable', async () => {
    bench.answer = () => Promise.reject(new Error('away'));
    await bench.add('a');
    await bench.publisher.close();
    expect(bench.clock.pending).toBe(0);
  });

  it('reports a send that throws synchronously as a failure', async () => {
    bench.answer = () => {
      throw new Error('broken');
    };
    await bench.add('a');
    expect(bench.faults).toHaveLength(1);
    await bench.publisher.close();
  });
});
