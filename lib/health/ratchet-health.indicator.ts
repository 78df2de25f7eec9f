/**
 * Defines `RatchetHealthIndicator`, which apps call from their health controller, and loads the optional peer
 * dependency `@nestjs/terminus` for `RatchetHealthModule`. A check must never query the database.
 */

import type { ModulesContainer } from '@nestjs/core';
import { ratchetError } from '../errors/catalogue.js';
import { type RatchetInstances, RatchetMonitor, type RatchetSnapshot } from '../index.js';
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
   *
   * - The process still waits for its database, or new jobs go to the spool.
   * - A statement or the transactions of handlers keep failing.
   * - The coordinator or a named instance is down.
   * - A lane is blocked, runs as a fallback, or has no bucket on this node.
   * - Handlers ignore a timeout or cancel.
   * - The node has held a workflow whose steps have changed.
   * - An encryption key is unavailable, or encryption waits for other nodes.
   * - The last heartbeat is older than half of `heartbeat.grace`.
   * - In the last minute, the event loop was blocked for longer than `heartbeat.grace`.
   * - The job history has partitions for fewer than 3 future days. Only the node that last checked them reports this.
   *
   * Paused lanes and jobs that wait for a limit are not reported, even if the limit is paused.
   */
  readonly degraded?: readonly string[];
  /** The instance that the other details describe. Absent in an app with one unnamed instance. */
  readonly instance?: string;
  /** The result of each instance, by name. Present only if the check covers several instances. */
  readonly instances?: Readonly<Record<string, { readonly status: 'up' | 'down' } & HealthDetails>>;
}

/**
 * Chooses the instances that decide a check. By default, the unnamed instance decides, and problems of the named
 * instances are listed in `degraded`. An app with only named instances is down if all of them are down.
 */
export interface HealthCheckOptions {
  /** Checks only the instance with this name. The check throws if there is no such instance. */
  readonly instance?: string | undefined;
  /** If true, the status is down as soon as one instance is down. */
  readonly requireAll?: boolean | undefined;
}

/**
 * The result of a health check in the form that terminus expects: an object with the key of the check as its only
 * property.
 */
export type HealthResult<K extends string> = Record<K, { readonly status: 'up' | 'down' } & HealthDetails>;

/**
 * Health checks for `@nestjs/terminus`. The checks only read the in-memory state of this process. A check never queries
 * a database or waits, and throws only for invalid options.
 *
 * @example
 * ```ts
 * return this.health.check([() => this.ratchet.isReady()]);
 * ```
 */
export class RatchetHealthIndicator {
  readonly #source: RatchetMonitor | RatchetInstances;
  readonly #sessions: HealthSessions;

  constructor(monitor: RatchetMonitor, sessions: HealthSessions);
  constructor(instances: RatchetInstances, sessions: HealthSessions);
  constructor(source: RatchetMonitor | RatchetInstances, sessions: HealthSessions) {
    this.#source = source;
    this.#sessions = sessions;
  }

  /**
   * The liveness check. The status is down only if a restart would help: the event loop has stalled for longer than
   * `heartbeat.stallLimit`, the node cannot start, or Ratchet is closed. The status is also down
   * when hung handlers have held every slot for that long. The status stays up during startup, during a shutdown, and
   * while the database is unreachable.
   *
   * @param key - The key of the result in the health response. The default is `'ratchet'`.
   */
  isLive<const K extends string = 'ratchet'>(key?: K): HealthResult<K>;
  /** The liveness check of one named instance, or of all instances. */
  isLive<const K extends string = 'ratchet'>(
    key: K | undefined,
    options: HealthCheckOptions,
  ): HealthResult<K>;
  isLive<const K extends string>(key?: K, options?: HealthCheckOptions): HealthResult<K> {
    return this.#check(key, whyNotLive, options);
  }

  /**
   * The readiness check. The status is down during startup, and from the beginning of a shutdown. With the module option
   * `readiness.requireDatabase`, a worker without a spool is also down while no heartbeat has succeeded within
   * `heartbeat.grace`.
   *
   * The status is also down while `encryption.keys` cannot unwrap the current data key, unless the process has
   * `write: false`. An outage of the KMS or an unreadable older data key fails no check.
   *
   * Smaller problems leave the status up and are listed in `degraded`. Examples are a coordinator that is down,
   * database statements that keep failing, and history partitions that run out soon.
   *
   * @param key - The key of the result in the health response. The default is `'ratchet'`.
   */
  isReady<const K extends string = 'ratchet'>(key?: K): HealthResult<K>;
  /** The readiness check of one named instance, or of all instances. */
  isReady<const K extends string = 'ratchet'>(
    key: K | undefined,
    options: HealthCheckOptions,
  ): HealthResult<K>;
  isReady<const K extends string>(key?: K, options?: HealthCheckOptions): HealthResult<K> {
    return this.#check(key, whyNotReady, options);
  }

  #check<K extends string>(
    key: K | undefined,
    rule: (snapshot: RatchetSnapshot) => string | undefined,
    options: HealthCheckOptions = {},
  ): HealthResult<K> {
    const { instance, requireAll = false } = requireValidOptions(options);
    const session = this.#sessions.check(key ?? ('ratchet' as K));
    const results = this.#monitors(instance).map(([name, monitor]): InstanceResult => {
      const snapshot = monitor.snapshot();
      const reason = rule(snapshot);
      return { name, details: { ...(reason !== undefined && { reason }), ...detailsOf(snapshot) } };
    });
    const details = combine(results, requireAll);
    return details.reason === undefined ? session.up(details) : session.down(details);
  }

  #monitors(only: string | undefined): (readonly [name: string, monitor: RatchetMonitor])[] {
    const source = this.#source;
    if ('snapshot' in source) return [[UNNAMED, source]];
    const instances = only === undefined ? source.list() : [source.get(only)];
    return instances.map((instance) => [instance.name, instance.get(RatchetMonitor)]);
  }
}

const UNNAMED = 'default';

/** A misspelled option must throw, because the check would otherwise report on the wrong instance. */
function requireValidOptions(options: HealthCheckOptions): HealthCheckOptions {
  const given: unknown = options;
  const types: Partial<Record<string, string>> = { instance: 'string', requireAll: 'boolean' };
  const isValid =
    typeof given === 'object' &&
    given !== null &&
    Object.entries(given).every(([key, value]) => value === undefined || typeof value === types[key]);
  if (isValid) return options;
  const problem = `must be an object such as { instance: 'billing' } or { requireAll: true }, but it is ${JSON.stringify(given)}.`;
  throw ratchetError('INVALID_OPTION', [{ option: 'options', problem }], undefined, 'RatchetHealthIndicator');
}

interface InstanceResult {
  readonly name: string;
  readonly details: HealthDetails;
}

/** Returns the details of the instance that decides the check, with the problems of the other instances added. */
function combine(results: readonly InstanceResult[], requireAll: boolean): HealthDetails {
  const isUp = ({ details }: InstanceResult): boolean => details.reason === undefined;
  const deciding =
    (requireAll ? results.find((result) => !isUp(result)) : undefined) ??
    results.find(({ name }) => name === UNNAMED) ??
    results.find(isUp) ??
    results[0];
  const { name: instance, details: own } = deciding as InstanceResult;
  if (results.length === 1) return instance === UNNAMED ? own : { ...own, instance };
  const degraded = results.flatMap(({ name, details }) => {
    const problems = [
      ...(name === instance || !details.reason ? [] : [details.reason]),
      ...(details.degraded ?? []),
    ];
    return problems.map((problem) => `Instance "${name}": ${problem}`);
  });
  const instances = Object.fromEntries(
    results.map((result) => [
      result.name,
      { status: isUp(result) ? 'up' : 'down', ...result.details } as const,
    ]),
  );
  return { ...own, ...(degraded.length > 0 && { degraded }), instance, instances };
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
    ...(snapshot.stuck ? { stuckJobs: snapshot.stuck.length } : {}),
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

/** Takes the class that the app's `TerminusModule` provides. Only an app without that module needs Ratchet's own import. */
export function findTerminus(modules: ModulesContainer): Promise<HealthSessions> {
  const provided = modules
    .values()
    .flatMap(({ providers }) => providers.keys())
    .find(
      (token) =>
        typeof token === 'function' && token.name === 'HealthIndicatorService' && 'check' in token.prototype,
    );
  return provided ? Promise.resolve(new (provided as new () => HealthSessions)()) : loadTerminus();
}

/**
 * Loads `@nestjs/terminus`. The import is dynamic and happens at boot, so that a missing package produces a clear
 * error.
 *
 * @throws `HEALTH_PACKAGE_MISSING`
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
    throw ratchetError(
      'HEALTH_PACKAGE_MISSING',
      absent ? 'is not installed' : 'could not be loaded (version 11 or 12 is required)',
      error,
    );
  }
}
