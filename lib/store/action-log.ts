/** The port that keeps what people did by hand, from the command line or the dashboard. */
import type { OperatorActedEvent } from '../events/ratchet-event-map.js';

/** One act, with the time of the store. */
export interface LoggedAction extends OperatorActedEvent {
  readonly at: Date;
}

export interface ActionLog {
  /** @param id - a UUID. A second record under it, within a day, replaces the first. */
  record(id: string, act: OperatorActedEvent): Promise<void>;
  /** Newest first. */
  latest(limit: number): Promise<readonly LoggedAction[]>;
}
