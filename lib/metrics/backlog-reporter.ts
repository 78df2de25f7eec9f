/**
 * Reads the backlog and the limits for the metrics. `Telemetry` calls it whenever metrics are collected. These figures
 * describe the whole cluster, so only the process that holds a lease reports them.
 * The lease must be requested during a collection, never by a timer. Otherwise a process that is never scraped could keep
 * the lease. Processes without a worker may hold the lease too, because the backlog matters most when no worker is
 * left.
 */
import { processRef } from '../cluster/startup-coordinator.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import type { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { QueryCache } from '../admin/statistics/query-cache.js';
import type { NodeRef } from '../store/nodes/membership.js';
import type { LimitInfo, LimitStore } from '../store/limits/limit-store.js';
import type { LockStore } from '../store/locks/lock-store.js';
import { inOwnContext, realTime, within } from '../support/timing/clock.js';

const LEASE = 'metrics.backlog';
/**
 * The maximum time that a collection waits for the database. The other metrics must still be delivered, because they
 * are needed most when the database does not respond.
 */
const MAX_WAIT_MS = 1_000;
/** The minimum time between two polls of the database, however often the metrics are scraped. */
const MIN_POLL_INTERVAL_MS = 500;

export type Backlog = Awaited<ReturnType<RatchetStatistics['backlog']>>;

/** The metrics of the whole cluster. A field is `undefined` if it could not be read. */
export interface ClusterFigures {
  backlog?: Backlog | undefined;
  limits?: readonly LimitInfo[] | undefined;
}

export interface BacklogReporterParts {
  readonly statistics: Pick<RatchetStatistics, 'backlog'>;
  readonly limits: Pick<LimitStore, 'names' | 'list'>;
  readonly locks: LockStore;
  readonly nodeId: string;
  readonly leaseMs: number;
  readonly logger: EngineLogger;
}

export class BacklogReporter {
  readonly #owner: NodeRef;
  readonly #pollThrottle = new Throttle({ clock: realTime, gapMs: MIN_POLL_INTERVAL_MS });
  #polling: Promise<void> | undefined;
  readonly #shared = new QueryCache(realTime);
  #figures: ClusterFigures = {};
  /**
   * The time at which this process's lease expires, on the monotonic clock. It is never later than the expiry in the
   * store.
   */
  #heldUntilMs = 0;
  #stopped = false;

  constructor(private readonly parts: BacklogReporterParts) {
    this.#owner = processRef(parts.nodeId);
  }

  /**
   * Returns the cluster's figures, or an empty object if this process does not hold the lease. If the database is slow,
   * returns the previous figures until the lease expires. Never rejects.
   */
  async read(): Promise<Readonly<ClusterFigures>> {
    if (this.#stopped) return {};
    if (!this.#polling && this.#pollThrottle.allows())
      this.#polling = inOwnContext(() => this.#poll()).finally(() => (this.#polling = undefined));
    if (this.#polling) await within(realTime, MAX_WAIT_MS, this.#polling);
    return this.#holdsLease() ? this.#figures : {};
  }

  /**
   * Releases the lease, so that another process can take over at its next collection. Never rejects, because a lease
   * that could not be released expires by itself.
   */
  async stop(): Promise<void> {
    this.#stopped = true;
    await within(realTime, MAX_WAIT_MS, this.#release());
  }

  #holdsLease(): boolean {
    return realTime.monotonicMs() < this.#heldUntilMs;
  }

  async #release(): Promise<void> {
    await this.#polling;
    if (this.#holdsLease()) await this.parts.locks.release(LEASE, this.#owner);
  }

  async #poll(): Promise<void> {
    const { locks, leaseMs, statistics } = this.parts;
    const requestedAtMs = realTime.monotonicMs();
    if (!this.#holdsLease()) this.#figures = {};
    this.#figures.backlog = await this.#attempt('the backlog', async () => {
      const held = await locks.tryLock(LEASE, leaseMs, this.#owner);
      this.#heldUntilMs = held ? requestedAtMs + leaseMs : 0;
      return held ? statistics.backlog() : undefined;
    });
    // Do not read the limits if the backlog was not read. Either another process holds the lease, or the database
    // failed and a warning has already been logged.
    this.#figures.limits = this.#figures.backlog && (await this.#attempt('the limits', () => this.#list()));
  }

  /**
   * Lists the limits. The names are read first, so that an app without limits runs only one query, which finds nothing.
   */
  #list(): Promise<readonly LimitInfo[]> {
    const { limits } = this.parts;
    return this.#shared.get('limits', async () => ((await limits.names()).length > 0 ? limits.list() : []));
  }

  async #attempt<T>(subject: string, query: () => Promise<T>): Promise<T | undefined> {
    try {
      const result = await query();
      this.parts.logger.resolved('METRICS_INCOMPLETE', subject);
      return result;
    } catch (error) {
      if (!this.#stopped) this.parts.logger.warn('METRICS_INCOMPLETE', { subject, error });
      return undefined;
    }
  }
}
