import { EventEmitter } from 'node:events';
import { describe, expect, it } from '@jest/globals';
import { DrainSignals, exitOnSignalAsPid1 } from '../../../lib/worker/basics/shutdown.js';
import { FakeClock } from '../../support/fake-clock.js';

/** A process that only notes how it would end. */
class Process extends EventEmitter {
  pid = 7;
  exitCode: number | undefined;
  readonly killed: string[] = [];

  kill(pid: number, signal: string): void {
    this.killed.push(`${pid} ${signal}`);
  }

  exit(code: number): void {
    this.exitCode = code;
  }

  get listening(): number {
    return this.listenerCount('SIGTERM') + this.listenerCount('SIGINT');
  }

  drain(): DrainSignals {
    return new DrainSignals(this as never);
  }
}

describe('a process with PID 1', () => {
  it.each([
    ['SIGTERM', 143],
    ['SIGINT', 130],
  ])('exits on %s once neither the app nor a drain listens for it', (signal, code) => {
    const on = Object.assign(new Process(), { pid: 1 });
    const clock = new FakeClock();
    const exitCodeAfterSignal = () => {
      on.emit(signal, signal);
      clock.advance(1_000);
      return on.exitCode;
    };
    on.once(signal, () => {});
    exitOnSignalAsPid1(on as never, clock);
    exitOnSignalAsPid1(on as never, clock);
    expect(exitCodeAfterSignal()).toBeUndefined();
    const signals = on.drain();
    expect(exitCodeAfterSignal()).toBeUndefined();
    signals.end();
    expect(on.killed).toEqual([`1 ${signal}`]);
    expect(exitCodeAfterSignal()).toBe(code);
  });

  it('is the only process that keeps a listener', () => {
    const on = new Process();
    exitOnSignalAsPid1(on as never);
    expect(on.listening).toBe(0);
  });
});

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
