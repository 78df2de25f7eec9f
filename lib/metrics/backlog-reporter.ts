/**
 * Backlog and limits are the cluster's, so one process reports them. The lease is asked for when metrics are collected, not by a timer: a
 * process that nobody collects sends nothing, and never keeps the lease from one that is heard. Any process may hold it, since
 * the backlog matters most when no worker is left.
 */
import { processRef } from '../cluster/startup-coordinator.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { redactedMessage } from '../support/logging/redact-error.js';
import { Throttle } from '../support/logging/throttle.js';
import type { RatchetStatistics } from '../admin/statistics/ratchet-statistics.js';
import { SharedAnswers } from '../admin/statistics/shared-answers.js';
import type { NodeRef } from '../store/membership.js';
import type { LimitInfo, LimitStore } from '../store/limit-store.js';
import type { LockStore } from '../store/lock-store.js';
import { inOwnContext, realTime, within } from '../support/timing/clock.js';

const LEASE = 'metrics.backlog';
/** A collection waits no longer: its other metrics are needed most when the database does not answer. */
const PATIENCE_MS = 1_000;
/** However often the page is asked for. */
const LEAST_GAP_MS = 500;

export type Backlog = Awaited<ReturnType<RatchetStatistics['backlog']>>;

/** Each is missing when it could not be read. */
export interface ClusterFigures {
  backlog?: Backlog | undefined;
  limits?: readonly LimitInfo[] | undefined;
}

export interface BacklogReporterParts {
  readonly statistics: Pick<RatchetStatistics, 'backlog'>;
  /** Undefined: the job store knows no limits. */
  readonly limits: Pick<LimitStore, 'names' | 'list'> | undefined;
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
  readonly #shared = new SharedAnswers(realTime);
  #figures: ClusterFigures = {};
  /** On the monotonic clock; no later than in the store. */
  #heldUntilMs = 0;
  #stopped = false;

  constructor(private readonly parts: BacklogReporterParts) {
    this.#owner = processRef(parts.nodeId);
  }

  /** Empty without the lease. While the database is slow it is the answer before, until the lease is over. Never rejects. */
  async read(): Promise<Readonly<ClusterFigures>> {
    if (this.#stopped) return {};
    if (!this.#looking && this.#looks.allows())
      this.#looking = inOwnContext(() => this.#look()).finally(() => (this.#looking = undefined));
    if (this.#looking) await within(realTime, PATIENCE_MS, this.#looking);
    return this.#holds() ? this.#figures : {};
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
    const { locks, leaseMs, statistics, limits } = this.parts;
    const askedMs = realTime.monotonicMs();
    if (!this.#holds()) this.#figures = {};
    this.#figures.backlog = await this.#attempt('the backlog is', async () => {
      const held = await locks.tryLock(LEASE, leaseMs, this.#owner);
      this.#heldUntilMs = held ? askedMs + leaseMs : 0;
      return held ? statistics.backlog() : undefined;
    });
    // Without a backlog the lease is another's, or the database is away and that has been said.
    this.#figures.limits =
      limits && this.#figures.backlog && (await this.#attempt('the limits are', () => this.#list(limits)));
  }

  /** An app without limits pays one read that finds nothing. */
  #list(limits: Pick<LimitStore, 'names' | 'list'>): Promise<readonly LimitInfo[]> {
    return this.#shared.get('limits', async () => ((await limits.names()).length > 0 ? limits.list() : []));
  }

  async #attempt<T>(subject: string, ask: () => Promise<T>): Promise<T | undefined> {
    try {
      const answer = await ask();
      this.#once.forget(subject);
      return answer;
    } catch (error) {
      if (!this.#stopped && this.#once.allows(subject)) {
        this.parts.logger.warn(
          `${subject} left out of the metrics: ${redactedMessage(error)}; each collection tries again, unless backlogLease is false`,
        );
      }
      return undefined;
    }
  }
}
