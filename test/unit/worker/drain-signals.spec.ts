import { EventEmitter } from 'node:events';
import { describe, expect, it } from '@jest/globals';
import { DrainSignals } from '../../../lib/worker/node/shutdown.js';

/** A process that only notes how it would end. */
class Process extends EventEmitter {
  readonly pid = 7;
  readonly killed: string[] = [];

  kill(pid: number, signal: string): void {
    this.killed.push(`${pid} ${signal}`);
  }

  get listening(): number {
    return this.listenerCount('SIGTERM') + this.listenerCount('SIGINT');
  }

  drain(): DrainSignals {
    return new DrainSignals(this as never);
  }
}

describe('process signals during a drain', () => {
  it('the first signal ends the wait, and the listener is removed when the drain ends', async () => {
    const on = new Process();
    on.on('SIGTERM', () => {});
    const signals = on.drain();
    expect(signals.received).toBeUndefined();
    on.emit('SIGTERM', 'SIGTERM');
    await signals.hurried;
    on.emit('SIGTERM', 'SIGTERM');
    signals.end();
    expect(signals.received).toBe('SIGTERM');
    expect(on.listening).toBe(1);
    expect(on.killed).toEqual([]);
  });

  it('a signal without an app listener ends the process after the drains, even with several drains', async () => {
    const on = new Process();
    const both = [on.drain(), on.drain()];
    on.emit('SIGINT', 'SIGINT');
    await Promise.all(both.map(({ hurried }) => hurried));
    expect(on.killed).toEqual([]);
    for (const signals of both) signals.end();
    expect(on.killed).toEqual(['7 SIGINT', '7 SIGINT']);
    expect(on.listening).toBe(0);
  });

  it('a signal with an app listener is left to the app', () => {
    const on = new Process();
    on.on('SIGTERM', () => {});
    const signals = on.drain();
    on.emit('SIGTERM', 'SIGTERM');
    expect(on.killed).toEqual([]);
    signals.end();
    expect(on.listening).toBe(1);
  });
});
