/** The services that many pieces of a node use. Each piece picks by name those that it needs. */
import type { ClusterMessages } from '../cluster/cluster-messages.js';
import type { DebugPoints, EngineEvents } from '../events/engine-events.js';
import type { FaultLog } from '../store/fault-log.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import type { Clock } from '../support/timing/clock.js';

export interface NodeBasics {
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly logger: LineLogger;
  readonly faults: FaultLog;
  readonly messages: ClusterMessages;
}
