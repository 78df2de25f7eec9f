import { LaneWatch, type LaneWatchParts } from '../../lib/cluster/lane-watch.js';
import { resolveOptions } from '../../lib/nest/resolve-options.js';
import type { LineLogger } from '../../lib/support/logging/line-logger.js';
import { testLogger } from './test-logger.js';
import { FakeClock } from './fake-clock.js';

/** Unless the parts say otherwise, that of a process with the default settings, no handlers and an empty store. */
export function laneWatch(
  parts: Partial<Omit<LaneWatchParts, 'logger'>> & { logger: Partial<LineLogger> },
): LaneWatch {
  return new LaneWatch({
    store: { nodes: async () => [], unservedLanes: async () => [] },
    settings: resolveOptions({ dataSource: 'none' }).engine,
    handlers: { watch: () => undefined, all: () => [], lanes: () => [] },
    clock: new FakeClock(),
    ...parts,
    logger: testLogger(parts.logger, parts.clock),
  });
}
