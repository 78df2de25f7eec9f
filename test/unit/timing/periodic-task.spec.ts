import { describe, expect, it, jest } from '@jest/globals';
import { sleep } from '../../../lib/support/timing/clock.js';
import { PeriodicTask, type PeriodicTaskOptions } from '../../../lib/support/timing/periodic-task.js';
import { FakeClock, settled } from '../../support/fake-clock.js';

/** Each run takes 5 ms, and the next comes 10 ms after it. */
function setUp(options: Partial<PeriodicTaskOptions> = {}) {
  const clock = new FakeClock();
  const began: number[] = [];
  const onError = jest.fn();
  const run = (): Promise<void> => {
    began.push(clock.monotonicMs());
    return sleep(clock, 5);
  };
  const pass = async (ms: number): Promise<void> => {
    for (let tick = 0; tick < ms; tick += 1) {
      clock.advance(1);
      await settled();
    }
  };
  return {
    clock,
    began,
    onError,
    pass,
    task: new PeriodicTask({ clock, everyMs: 10, run, onError, ...options }),
  };
}

describe('PeriodicTask', () => {
  it('measures the interval from the end of a run, and ignores a second start', async () => {
    const { task, began, pass } = setUp();
    task.start();
    task.start(1);
    task.startNow();
    await pass(40);
    expect(began).toEqual([10, 25, 40]);
  });

  it('first runs after the delay given to start(), and calls everyMs for each later interval', async () => {
    let waitMs = 0;
    const { task, began, pass } = setUp({ everyMs: () => (waitMs += 10) });
    task.start(2);
    await pass(45);
    expect(began).toEqual([2, 17, 42]);
  });

  it('never runs twice at once', async () => {
    const { task, began, pass } = setUp();
    task.startNow();
    expect(task.isRunning).toBe(true);
    await Promise.all([task.runOnce(), pass(5)]);
    expect(began).toEqual([0]);
    expect(task.isRunning).toBe(false);
  });

  it('reports the error of a run that throws, and keeps running', async () => {
    const error = new Error('away');
    const { task, onError, pass } = setUp({
      run: () => {
        throw error;
      },
    });
    task.start();
    await pass(20);
    expect(onError.mock.calls).toEqual([[error], [error]]);
  });

  it('waits for the current run when it is stopped, leaves no timer, and can start again', async () => {
    const { task, clock, began, pass } = setUp();
    await task.stop();
    task.startNow();
    const stoppedAt = task.stop().then(() => clock.monotonicMs());
    await pass(6);
    expect(await stoppedAt).toBe(5);
    expect(clock.pending).toBe(0);
    task.start();
    await pass(10);
    await Promise.all([task.stop(), pass(20)]);
    expect(began).toEqual([0, 16]);
  });
});
