/**
 * Defines `RatchetHealthIndicator`, which apps call from their health controller, and loads the optional peer
 * dependency `@nestjs/terminus` for `RatchetHealthModule`. A check must never query the database.
 */

import { HealthPackageMissingError, type RatchetMonitor, type RatchetSnapshot } from '../index.js';
import { degradations, whyNotLive, whyNotReady } from './health-rules.js';

/**
 * The details that a health check reports next to `status`. The details are plain values, and contain no payloads or
 * addresses.
 */
export interface HealthDetails extends Record<string, unknown> {
  /** The id of this node. */
  readonly nodeId: string;
  /** The lifecycle state of Ratchet in this process. */
  readonly state: RatchetSnapshot['state'];
  /** The number of jobs that are running on this node. */
  readonly running: number;
  /** The reason why the status is `down`. Absent if the status is `up`. */
  readonly reason?: string;
  /**
   * Problems that need attention but do not make the check fail, with one message for each. Absent if there are none.
   */
  readonly degraded?: readonly string[];
}

/**
 * The result of a health check in the form that terminus expects: an object with the key of the check as its only
 * property.
 */
export type HealthResult<K extends string> = Record<K, { readonly status: 'up' | 'down' } & HealthDetails>;

/**
 * Health checks for `@nestjs/terminus`. The checks only read the in-memory state of this process. A check never queries
 * the database, waits or throws.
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
   * The liveness check. The status is down only if a restart would help: the event loop has stalled for longer than
   * `heartbeat.stallLimit`, the node cannot start, or Ratchet is closed. The status stays up during startup, during a
   * drain, and while the database is unreachable.
   *
   * @param key - The key of the result in the health response. The default is `'ratchet'`.
   */
  isLive<const K extends string = 'ratchet'>(key?: K): HealthResult<K> {
    return this.#check(key, whyNotLive);
  }

  /**
   * The readiness check. The status is down during startup, from the beginning of a shutdown, and while no heartbeat
   * has succeeded within `heartbeat.grace`.
   *
   * Smaller problems leave the status up and are listed in `degraded`. Examples are a coordinator that is down,
   * database statements that keep failing, and history partitions that run out soon.
   *
   * @param key - The key of the result in the health response. The default is `'ratchet'`.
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
    encryption,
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
    ...(encryption ? { encryption: encryption.writes } : {}),
    ...(faults.last ? { lastFault: faults.last } : {}),
    ...(partitions ? { partitionDaysAhead: partitions.daysAhead } : {}),
  };
}

/** The part of the `HealthIndicatorService` of terminus 11 and 12 that Ratchet uses. */
abstract class HealthSessions {
  abstract check<const K extends string>(
    key: K,
  ): {
    up(details: HealthDetails): HealthResult<K>;
    down(details: HealthDetails): HealthResult<K>;
  };
}

/**
 * Loads `@nestjs/terminus`. The import is dynamic and happens at boot, so that a missing package produces a clear
 * error.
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
      absent ? 'is not installed' : 'could not be loaded (version 11 or 12 is required)',
      error,
    );
  }
}
