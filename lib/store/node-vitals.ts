/** What only a node knows of itself. It travels with each heartbeat, so that any process can explain and diagnose. */
import type { LaneBlockedEvent } from '../events/ratchet-event-map.js';
import type { HungHandlers } from '../events/ratchet-monitor.js';

/** Nodes of other releases read and write it: add optional fields only. */
export interface NodeVitals {
  /** Its wall clock, in milliseconds since 1970. */
  readonly clockMs: number;
  /** For how long jobs that were claimed ahead have run, by `id/claimSeq`: their rows do not say. */
  readonly runningMs: Readonly<Record<string, number>>;
  /** Jobs that have a slot, and whose handlers wait for a transaction, by the same key. */
  readonly awaitingTransaction?: readonly string[] | undefined;
  /** Handlers that go on after their signal was aborted, however briefly. No row shows the slots that they hold. */
  readonly aborted: readonly HungHandlers[];
  readonly hung: readonly HungHandlers[];
  readonly blocked: readonly LaneBlockedEvent[];
  /** The longest that the event loop stood still within the last minute. */
  readonly lagMs: number;
  /** What fails and is tried again. */
  readonly faults: readonly string[];
  /** Why the transactions of its handlers and steps cannot begin or commit. */
  readonly transactionFault?: string | undefined;
  /** For how long it has waited for its app to boot, if that is long. */
  readonly bootingMs?: number | undefined;
  /** Why its coordinator is down. */
  readonly coordinatorFault?: string | undefined;
  /** What carries its wakeups, where that is not the database. */
  readonly broker?: string | undefined;
  readonly pooled?: boolean | undefined;
  /** Its pool, while callers have had to wait for it without a break. */
  readonly exhaustedPool?: PoolLoad | undefined;
  /** How many transactional handlers its pool lets run at once. */
  readonly transactional?: { readonly atOnce: number; readonly poolSize: number } | undefined;
  /** SIGTERM would end it without a drain. */
  readonly diesOnSignal: boolean;
}

export interface PoolLoad {
  readonly size: number;
  /** Callers that wait for a connection. */
  readonly waiting: number;
}
