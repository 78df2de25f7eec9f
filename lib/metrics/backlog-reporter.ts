/**
 * The backlog is the cluster's, so one process reports it. The lease is asked for when metrics are collected, not by a timer: a
 * process that nobody collects sends nothing, and never keeps the lease from one that is heard. Any process may hold it, since
 * the backlog matters most when no worker is left.
 */
import { processRef } from '../cluster/startup-coordinator.js';
import { describeError } from '../errors/describe-error.js';
import { type LineLogger } from '../logging/line-logger.js';
import { Throttle } from '../logging/throttle.js';
import { type RatchetStatistics } from '../statistics/ratchet-statistics.js';
import { type NodeRef } from '../store/job-store.js';
import { type LockStore } from '../store/lock-store.js';
import { inOwnContext, realTime, within } from '../timing/clock.js';

const LEASE = 'metrics.backlog';
/** A collection waits no longer: its other metrics are needed most when the database does not answer. */
const PATIENCE_MS = 1_000;
/** However often the page is asked for. */
const LEAST_GAP_MS = 500;

export type Backlog = Awaited<ReturnType<RatchetStatistics['backlog']>>;

export interface BacklogReporterParts {
  readonly statistics: Pick<RatchetStatistics, 'backlog'>;
  readonly locks: LockStore;
  readonly nodeId: string;
  readonly leaseMs: number;
  readonly logger: LineLogger;
}

export class BacklogReporter {
  readonly #owner: NodeRef;
  readonly #looks = new Throttle({ clock: realTime, gapMs: LEAST_GAP_MS });
  readonly #once = new Throttle();
  #looking: Promise<void> | undefined;
  #backlog: Backlog | undefined;
  /** On the monotonic clock; no later than in the store. */
  #heldUntilMs = 0;
  #stopped = false;

  constructor(private readonly parts: BacklogReporterParts) {
    this.#owner = processRef(parts.nodeId);
  }

  /** Undefined without the lease. While the database is slow it is the answer before, until the lease is over. Never rejects. */
  async read(): Promise<Backlog | undefined> {
    if (this.#stopped) return undefined;
    if (!this.#looking && this.#looks.allows())
      this.#looking = inOwnContext(() => this.#look()).finally(() => (this.#looking = undefined));
    if (this.#looking) await within(realTime, PATIENCE_MS, this.#looking);
    return this.#holds() ? this.#backlog : undefined;
  }

  /** Lets another process take over at its next collection. Never rejects: a lease that is not given up expires. */
  async stop(): Promise<void> {
    this.#stopped = true;
    await within(realTime, PATIENCE_MS, this.#release());
  }

  #holds(): boolean {
    return realTime.monotonicMs() < this.#heldUntilMs;
  }

  async #release(): Promise<void> {
    await this.#looking;
    if (this.#holds()) await this.parts.locks.release(LEASE, this.#owner);
  }

  async #look(): Promise<void> {
    const { locks, leaseMs, statistics, logger } = this.parts;
    const askedMs = realTime.monotonicMs();
    if (!this.#holds()) this.#backlog = undefined;
    try {
      const held = await locks.tryLock(LEASE, leaseMs, this.#owner);
      this.#heldUntilMs = held ? askedMs + leaseMs : 0;
      if (held) this.#backlog = await statistics.backlog();
      this.#once.forget();
    } catch (error) {
      this.#backlog = undefined;
      if (this.#stopped || !this.#once.allows()) return;
      logger.warn(
        `the backlog is left out of the metrics: ${describeError(error).message}; each collection tries again, unless backlogLease is false`,
      );
    }
  }
}
