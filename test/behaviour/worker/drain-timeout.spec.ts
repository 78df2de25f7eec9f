import { afterEach, describe, expect, it, jest } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { WorkerFixture } from './worker-fixture.js';

describe('drain() with an invalid timeout', () => {
  const fixture = new WorkerFixture();
  afterEach(() => {
    jest.restoreAllMocks();
  });

  it.each([[-1], ['x'], [Number.NaN], [1e20]])(
    'logs an error for %p, and drains with drainTimeout instead',
    async (timeout) => {
      const error = jest.spyOn(Logger.prototype, 'error').mockImplementation(() => undefined);
      const one = await fixture.node({ settings: { drainTimeoutMs: 50 } });
      await one.runtime.start();
      await one.runtime.drain({ timeout: timeout as never });
      expect(one.runtime.state).toBe('drained');
      expect(error.mock.calls.map(([line]) => String(line))).toEqual([
        expect.stringMatching(
          /^The timeout of drain\(\) must be .* a duration .*, but it is .+\. The drain uses drainTimeout \(50 ms\) instead\.$/,
        ),
      ]);
    },
  );
});
