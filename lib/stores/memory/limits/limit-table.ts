/**
 * Holds the state of each limit in one schema of the memory store. That state is the limit's settings, its temporary
 * pauses (holds), its recent job starts, and the jobs that have its permits. `admission.ts`, `MemoryLimits` and the
 * statistics read this table.
 */
import type { Permit, QueueRule } from '../../../jobs/rules/permits.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import type { WaitingForLimit } from '../../../store/jobs/job-control.js';
import type { DeclaredLimit, LimitNumbers } from '../../../store/limits/limit-store.js';
import type { Start } from '../../../store/rules/admission.js';
import { isStillWaiting, ownStopsOf, UNCONFIRMED_MS } from '../../../store/rules/budgets.js';
import { LimitView, type StoredKey, type StoredLimit } from '../../../store/rules/limit-view.js';
import { needsOf, startableJobs } from '../../../store/limits/startable-jobs.js';
import { MAX_BEHIND } from '../../../store/jobs/waiting-for.js';
import { ageMs, type ClusterTable } from '../cluster-table.js';
import type { JobTable } from '../job-table.js';
import type { MemoryJob } from '../memory-job.js';
import { BreakerTable } from './breaker-table.js';
import { BudgetTable } from './budget-table.js';
import { blockerOf, isResumed, KeyQueues, limitKeyId } from './key-queues.js';

export interface MemoryLimit extends StoredLimit {
  /** The values that were set for single keys, by key. */
  readonly changedKeys: Map<string, LimitNumbers>;
}

/**
 * The permits of a handler that keeps running after its job timed out or was canceled. The permits are released at
 * `until`, or earlier if the job's bucket is no longer in use.
 */
export interface KeptPermits extends ClaimRef {
  readonly permits: readonly Permit[];
  readonly bucketId: string;
  readonly until: Date;
}

export class LimitTable extends LimitView {
  readonly byName = new Map<string, MemoryLimit>();
  readonly queues: KeyQueues;
  /** The declared queues, by job name. */
  readonly queueRules = new Map<string, QueueRule>();
  /**
   * `holdsMs` has the end time of each hold, and `starts` has the recent starts for each rate. Both are keyed by
   * `limitKeyId`. A hold on the empty key applies to all keys of the limit.
   */
  readonly holdsMs = new Map<string, number>();
  readonly starts = new Map<string, { readonly list: Start[]; readonly keepMs: number }>();
  /** For each limit, how many suspended jobs in a row have resumed since a new job last started. */
  readonly wokenInARow = new Map<string, number>();
  readonly breakers = new BreakerTable();
  readonly budgets = new BudgetTable();
  kept: KeptPermits[] = [];
  readonly #holders = new Map<string, Set<string>>();

  constructor(
    private readonly jobs: JobTable,
    private readonly cluster: ClusterTable,
    private readonly clock: () => Date,
  ) {
    super();
    this.queues = new KeyQueues(jobs, (permit) => this.isStrict(permit));
    jobs.watch(({ id }, before, change) => {
      for (const { limit, key } of (before?.status === 'running' && before.limits?.turns) || []) {
        const holders = this.#holders.get(limitKeyId(limit, key));
        if (holders?.delete(id) && holders.size === 0) this.#holders.delete(limitKeyId(limit, key));
      }
      for (const { limit, key } of (change?.state.status === 'running' && change.state.limits?.turns) || [])
        this.#holders.set(
          limitKeyId(limit, key),
          (this.#holders.get(limitKeyId(limit, key)) ?? new Set<string>()).add(id),
        );
    });
  }

  get now(): Date {
    return this.clock();
  }

  key(limit: string, key: string): StoredKey {
    const id = limitKeyId(limit, key);
    const changed = this.byName.get(limit)?.changedKeys.get(key);
    return { changed, heldUntilMs: this.holdsMs.get(id), breaker: this.breakers.byId.get(id) };
  }

  protected startsOf({ limit, rateKey }: Permit): readonly Start[] {
    return this.starts.get(limitKeyId(limit, rateKey))?.list ?? [];
  }

  protected costsOf({ limit, rateKey }: Permit) {
    const { entries, waiter, queues } = this.budgets.get(limit, rateKey);
    const job = waiter && this.jobs.get(waiter.jobId)?.state;
    const isStopped = ownStopsOf(job?.limits?.turns, { limit, rateKey }).some((stop) =>
      this.isKeyStopped(stop.limit, stop.key, this.holdsMs.get(limitKeyId(stop.limit, stop.key))),
    );
    const isWaiting = waiter && !isStopped && isStillWaiting(waiter, job, this.now);
    return { entries, queues, waiter: isWaiting ? waiter : undefined };
  }

  protected seatsOf(permit: Permit): { jobId: string; keptUntil?: Date }[] {
    const kept = this.#keptOf(permit).map(({ id, until }) => ({ jobId: id, keptUntil: until }));
    return [...this.holdersOf(permit.limit, permit.key).map((jobId) => ({ jobId })), ...kept];
  }

  protected countSeats(permit: Permit): number {
    return (this.#holders.get(limitKeyId(permit.limit, permit.key))?.size ?? 0) + this.#keptOf(permit).length;
  }

  /**
   * Counts a job's start against the limit's rate, and returns `false` if the limit has no rate that counts starts. If the rate is
   * overridden at run time, starts are still kept long enough for the rate in the code. That rate applies again when
   * the override is cleared.
   */
  countStart(permit: Permit, declared: DeclaredLimit | undefined, start: Start): boolean {
    const { limit, rateKey } = permit;
    const rate = this.numbersAt(permit, declared)?.rateLimit;
    if (!declared || !rate || declared.hasCost) return false;
    const keepMs = this.longestWindowMs(rate, declared) + UNCONFIRMED_MS;
    const list = this.starts.get(limitKeyId(limit, rateKey))?.list ?? [];
    list.push(start);
    list.splice(
      0,
      list.findIndex(({ atMs }) => atMs + keepMs > start.atMs),
    );
    this.starts.set(limitKeyId(limit, rateKey), { list, keepMs });
    return true;
  }

  /** Puts a key on hold, unless it already has a longer hold. */
  hold(limit: string, key: string, untilMs: number): void {
    const id = limitKeyId(limit, key);
    this.holdsMs.set(id, Math.max(untilMs, this.holdsMs.get(id) ?? 0));
  }

  /** Lets a running job keep its permits for `forMs`, even though the claim is about to end. */
  keepPermits(
    { id, state: { claimSeq, limits, bucketId } }: MemoryJob,
    forMs: number | undefined,
    now: Date,
  ): void {
    if (!limits || !forMs || bucketId === undefined) return;
    const until = new Date(now.getTime() + forMs);
    this.kept = [
      ...this.stillKept(now),
      { id, claimSeq: String(claimSeq), permits: limits.turns, bucketId, until },
    ];
  }

  /** Returns the ids of the running jobs that hold a permit for this key. */
  holdersOf(limit: string, key: string): string[] {
    return [...(this.#holders.get(limitKeyId(limit, key)) ?? [])];
  }

  stillKept(now: Date): KeptPermits[] {
    const statusOf = (bucketId: string): string => this.cluster.buckets.get(bucketId)?.status ?? '';
    return this.kept.filter(
      ({ until, bucketId }) => until > now && ['active', 'completing'].includes(statusOf(bucketId)),
    );
  }

  waitingFor(job: MemoryJob): WaitingForLimit | undefined {
    const { limits } = job.state;
    const queue = this.queues.of(job);
    if (!limits || !queue) return undefined;
    const ahead: MemoryJob[] = [];
    for (const entry of queue.jobs) {
      if (entry.job === job || ahead.length === MAX_BEHIND) break;
      ahead.push(entry.job);
    }
    const { id, priority, scheduledAt } = job;
    return this.reasonOf(
      { id, priority, scheduledAt, isResumed: isResumed(job) },
      limits,
      ahead,
      limits.order === 'held' ? blockerOf(queue)?.id : undefined,
    );
  }

  /**
   * Returns the due jobs with limits that could all start now if there were enough slots, in start order.
   *
   * @param own - The limits declared by the handlers of this process, as a fallback for limits that no worker has
   * declared yet.
   */
  startable(now: Date, own: readonly DeclaredLimit[] = []): MemoryJob[] {
    const declaredOf = (name: string) => this.declared(name) ?? own.find((limit) => limit.name === name);
    const free = new Map<string, number>();
    const ready = [...this.queues.byId.values()].flatMap(({ listed, jobs }) => {
      const { turns: [first] = [], order } = listed?.head.state.limits ?? {};
      if (!listed || !first) return [];
      const queued =
        order !== 'none' && this.isStrict(first) ? [listed.head] : [...jobs].map(({ job }) => job);
      return queued
        .filter(({ state }) => state.status === 'pending' && state.scheduledAt <= now)
        .map((job) => {
          const { limits, lane, scheduledAt } = job.state;
          const quotas = (limits?.turns ?? []).flatMap((permit) =>
            this.quotas(permit, declaredOf(permit.limit)),
          );
          const costOf = (name: string) =>
            isResumed(job) ? 0 : limits?.turns.find(({ limit }) => limit === name)?.cost;
          const isLanePaused = this.cluster.pausedLanes.has(lane);
          const needs = { count: 1, ...needsOf(quotas, costOf, free) };
          return { job, ...needs, priority: job.priority, dueMs: ageMs(scheduledAt, now), isLanePaused };
        });
    });
    return startableJobs(ready, free).map(({ job }) => job);
  }

  #keptOf({ limit, key }: Permit): KeptPermits[] {
    return this.stillKept(this.now).filter(({ permits }) =>
      permits.some((permit) => permit.limit === limit && permit.key === key),
    );
  }
}
