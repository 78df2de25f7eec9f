import { Logger } from '@nestjs/common';
import { afterEach, describe, expect, it } from '@jest/globals';
import { WorkerFixture } from './worker-fixture.js';

describe('a logger that throws', () => {
  const fixture = new WorkerFixture();
  afterEach(() => void Logger.overrideLogger(false));

  it('does not stop the node from running jobs or from draining', async () => {
    const unhandled: unknown[] = [];
    const note = (reason: unknown): void => void unhandled.push(reason);
    process.on('unhandledRejection', note);
    const one = await fixture.node({ handlers: { work: () => {} } });
    const broken = (): never => {
      throw new Error('the logger broke');
    };
    Logger.overrideLogger({ log: broken, warn: broken, error: broken, debug: broken });
    await one.runtime.start();
    await one.events.next('idle');
    for (const kind of ['unavailable', 'fatal', 'unknown'] as const) {
      void one.faults.fail('exchange', { kind, when: 'before' });
      const settled = one.events.next('settled');
      await one.enqueue({});
      await settled;
    }
    await fixture.loseBuckets();
    const settled = one.events.next('settled');
    await one.enqueue({});
    await settled;
    await one.runtime.close();
    process.off('unhandledRejection', note);
    expect(one.runtime.state).toBe('closed');
    expect(unhandled).toEqual([]);
  });
});
