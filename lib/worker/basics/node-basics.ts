/**
 * The services that many classes of the worker share, supplied by `assemble-worker.ts`. Each class picks the services
 * that it needs by name.
 */
import type { ClusterMessages } from '../../cluster/cluster-messages.js';
import type { DebugPoints, EngineEvents } from '../../events/engine-events.js';
import type { FaultLog } from '../../store/faults/fault-log.js';
import type { EngineLogger } from '../../support/logging/engine-logger.js';
import type { Clock } from '../../support/timing/clock.js';

export interface NodeBasics {
  readonly clock: Clock;
  readonly events: EngineEvents;
  readonly debug: DebugPoints;
  readonly logger: EngineLogger;
  readonly faults: FaultLog;
  readonly messages: ClusterMessages;
}
