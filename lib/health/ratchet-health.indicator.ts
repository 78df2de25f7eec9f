/** The health indicator, its results, and the loading of terminus, which is an optional peer. */

import { HealthPackageMissingError, type RatchetMonitor, type RatchetSnapshot } from '../index.js';
import { degradations, whyNotLive, whyNotReady } from './health-rules.js';

/** What a check says beside `status`: plain values, without payloads and addresses. */
export interface HealthDetails extends Record<string, unknown> {
  readonly nodeId: string;
  readonly state: RatchetSnapshot['state'];
  readonly running: number;
  /** Why it is down. */
  readonly reason?: string;
  /** It works, and somebody should look: one sentence each. */
  readonly degraded?: readonly string[];
}

/** The result of a check under its key, as terminus takes it. */
export type HealthResult<K extends string> = Record<K, { readonly status: 'up' | 'down' } & HealthDetails>;

/**
 * Health checks for terminus, by what the process knows of its own engine: no check asks the database, waits, or throws.
 *
 * @example
 * ```ts
 * return this.health.check([() => this.ratchet.isReady()]);
 * ```
 */
export class RatchetHealthIndicator {
  readonly #monitor: RatchetMonitor;
  readonly #sessions: HealthSessions;

  constructor(monitor: RatchetMonitor, sessions: HealthSessions) {
    this.#monitor = monitor;
    this.#sessions = sessions;
  }

  /**
   * Whether the process should go on. Down only when a restart is the mend: the engine's timer is overdue by more than
   * `heartbeat.stallLimit`, the node will never begin, or the engine is closed. Up while it starts, drains, and while the
   * database is away.
   *
   * @param key - under which the result stands. @defaultValue `ratchet`
   */
  isLive<const K extends string = 'ratchet'>(key?: K): HealthResult<K> {
    return this.#check(key, whyNotLive);
  }

  /**
   * Whether the process works now. Down while it starts, from the first word of a shutdown on, and while no heartbeat is
   * acknowledged within the grace. Up, with the reasons in `degraded`, when somebody should look: the coordinator is down,
   * statements fail, history partitions end soon.
   *
   * @param key - as for {@link RatchetHealthIndicator.isLive}.
   */
  isReady<const K extends string = 'ratchet'>(key?: K): HealthResult<K> {
    return this.#check(key, whyNotReady);
  }

  #check<K extends string>(
    key: K | undefined,
    rule: (snapshot: RatchetSnapshot) => string | undefined,
  ): HealthResult<K> {
    const session = this.#sessions.check(key ?? ('ratchet' as K));
    const snapshot = this.#monitor.snapshot();
    const reason = rule(snapshot);
    const details = detailsOf(snapshot);
    return reason === undefined ? session.up(details) : session.down({ reason, ...details });
  }
}

function detailsOf(snapshot: RatchetSnapshot): HealthDetails {
  const {
    node,
    state,
    running,
    worker,
    heartbeat,
    eventLoop,
    coordinator,
    slots = 0,
    faults,
    partitions,
  } = snapshot;
  const degraded = degradations(snapshot);
  return {
    ...(degraded.length > 0 ? { degraded } : {}),
    nodeId: node.id,
    state,
    worker,
    running,
    concurrency: slots,
    ...(heartbeat ? { heartbeatAgeMs: heartbeat.acknowledgedAgeMs, nodes: heartbeat.nodes } : {}),
    ...(eventLoop ? { eventLoopWorstMs: eventLoop.worstMs } : {}),
    coordinator: coordinator.state,
    ...(coordinator.broker ? { broker: coordinator.broker } : {}),
    ...(faults.last ? { lastFault: faults.last } : {}),
    ...(partitions ? { partitionDaysAhead: partitions.daysAhead } : {}),
  };
}

/** What is used of the `HealthIndicatorService` of terminus 11 and 12. */
abstract class HealthSessions {
  abstract check<const K extends string>(
    key: K,
  ): {
    up(details: HealthDetails): HealthResult<K>;
    down(details: HealthDetails): HealthResult<K>;
  };
}

/**
 * The optional package, loaded when the module boots, so that a missing one can be named.
 *
 * @throws HealthPackageMissingError
 */
export async function loadTerminus(
  load: () => Promise<{ HealthIndicatorService: new () => HealthSessions }> = () =>
    import('@nestjs/terminus'),
): Promise<HealthSessions> {
  try {
    const { HealthIndicatorService } = await load();
    return new HealthIndicatorService();
  } catch (error) {
    const { code } = error as { readonly code?: unknown };
    const absent = code === 'ERR_MODULE_NOT_FOUND' || code === 'MODULE_NOT_FOUND';
    throw new HealthPackageMissingError(
      absent ? 'is not installed' : 'could not be loaded (11 or 12 is needed)',
      error,
    );
  }
}
