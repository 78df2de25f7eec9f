import { EngineLogger } from '../../lib/support/logging/engine-logger.js';
import type { LineLogger } from '../../lib/support/logging/line-logger.js';
import type { Clock } from '../../lib/support/timing/clock.js';

/** Returns a logger for a class that is tested alone. Without `lines`, it writes to Nest's logger. */
export function testLogger(lines?: Partial<LineLogger>, clock?: Pick<Clock, 'monotonicMs'>): EngineLogger {
  return new EngineLogger(undefined, lines, clock);
}
