/** Declares the part of a store that logs manual actions. `admin/operator/` writes and reads this log. */
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';

/** A manual action, with the time at which the store recorded it. */
export interface LoggedAction extends OperatorActedEvent {
  readonly at: Date;
}

/** Keeps a log of the manual actions that operators take from the command line or the dashboard. */
export interface ActionLog {
  /**
   * Records an action.
   *
   * @param id - A UUID. A second call with the same id within one day replaces the first record.
   * @param tenant - The tenant whose id or keys the sentence may contain.
   */
  record(id: string, act: OperatorActedEvent, tenant?: string): Promise<void>;
  /** Deletes the actions that were recorded with this tenant, and returns their number. */
  removeTenant(tenant: string): Promise<number>;
  /** Returns up to `limit` actions, newest first. */
  latest(limit: number): Promise<readonly LoggedAction[]>;
}
