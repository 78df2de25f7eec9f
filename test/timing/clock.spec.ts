import { describe, it } from '@jest/globals';
import { SystemClock } from '../../lib/timing/clock.js';

describe('Clock', () => {
  it('carries timers beyond the longest timeout of Node', () => {
    const cancel = new SystemClock().timer(2 ** 31 + 5_000, () => {
      throw new Error('rang at once');
    });
    return new Promise<void>((resolve) => setImmediate(resolve)).finally(cancel);
  });
});
