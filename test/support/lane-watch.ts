import { LaneWatch, type LaneWatchParts } from '../../lib/cluster/lane-watch.js';
import { resolveOptions } from '../../lib/nest/resolve-options.js';
import { FakeClock } from './fake-clock.js';

/** Unless the parts say otherwise, that of a process with the default settings, no handlers and an empty store. */
export function laneWatch(parts: Partial<LaneWatchParts> & Pick<LaneWatchParts, 'logger'>): LaneWatch {
  return new LaneWatch({
    store: { nodes: async () => [], unservedLanes: async () => [] },
    settings: resolveOptions({ dataSource: 'none' }).engine,
    handlers: { watch: () => undefined, all: () => [], lanes: () => [] },
    clock: new FakeClock(),
    ...parts,
  });
}
