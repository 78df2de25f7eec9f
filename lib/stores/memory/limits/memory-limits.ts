/**
 * Implements `LimitStore` for the memory store. Workers call this class to claim jobs with limits, and `RatchetLimits`
 * lists and changes limits here. All counts are exact.
 */
import { isDeepStrictEqual } from 'node:util';
import { isInternalLimit } from '../../../jobs/definition/limits.js';
import type { Permit, QueueRule } from '../../../jobs/rules/permits.js';
import type { ClaimRef } from '../../../store/queue/exchange.js';
import {
  type AdmissionAnswer,
  type AdmissionRequest,
  type BreakerChange,
  type BreakerReport,
  type CorrectedCosts,
  type CostCorrection,
  type DeclaredLimit,
  type HeldPermit,
  type LimitChange,
  type LimitInfo,
  type LimitKeyInfo,
  type LimitNumbers,
  type LimitShape,
  LimitStore,
  type QueuedEntry,
} from '../../../store/limits/limit-store.js';
import { isFull, MAX_WAITING_READ, needsOneOf, quotaId } from '../../../store/rules/admission.js';
import { hasSleepingJobs } from '../../../store/rules/budgets.js';
import { afterDeclaration } from '../../../store/rules/keys.js';
import {
  countedKeysOf,
  jobCounter,
  queuedEntry,
  rankLimitKeys,
  type WhichKeys,
} from '../../../store/rules/limit-keys.js';
import { FORGET_AFTER_MS } from '../../../store/rules/limit-view.js';
import { ageMs } from '../cluster-table.js';
import { deepCopy } from '../copy.js';
import type { MemorySession } from '../memory-session.js';
import { admit } from './admission.js';
import { blockerOf, limitKeyId } from './key-queues.js';
import type { LimitTable, MemoryLimit } from './limit-table.js';
import type { MemoryJob } from '../memory-job.js';
import { scopedKey } from '../../../jobs/rules/tenants.js';

export class MemoryLimits extends LimitStore {
  readonly #table: LimitTable;

  constructor(private readonly session: MemorySession) {
    super();
    this.#table = session.data.limits;
  }

  override admit(request: AdmissionRequest): Promise<AdmissionAnswer> {
    return this.session.run((now) => admit(this.session.data, request, now));
  }

  override releasePermits(claims: readonly ClaimRef[]): Promise<boolean> {
    return this.session.run(() => {
      const { kept } = this.#table;
      this.#table.kept = kept.filter(
        (entry) => !claims.some(({ id, claimSeq }) => id === entry.id && claimSeq === entry.claimSeq),
      );
      return this.#table.kept.length < kept.length;
    });
  }

  /**
   * Stores the limits that a node declares. It also deletes what has expired: unused limits, holds, and the job starts
   * that were counted for rate limits. Different nodes can have different jobs under the same limit, so the job names
   * from all nodes are merged.
   */
  override declare(limits: readonly DeclaredLimit[]): Promise<void> {
    return this.session.run((now) => {
      const { byName, holdsMs, starts, queues } = this.#table;
      const served = [...this.session.data.cluster.nodes.values()].flatMap(
        ({ registration }) => registration.handlers,
      );
      let hasChanged = false;
      for (const { queues: rules = [], ...declared } of deepCopy(limits)) {
        for (const { job, ...rule } of rules) this.#declareQueue(job, rule);
        if (isInternalLimit(declared.name)) continue;
        const known = byName.get(declared.name);
        const others = known?.jobNames.filter((name) => served.includes(name)) ?? [];
        const jobNames = [...new Set([...others, ...declared.jobs.map(({ name }) => name)])].sort();
        hasChanged ||= !isDeepStrictEqual({ ...known?.declared, jobs: [] }, { ...declared, jobs: [] });
        byName.set(declared.name, { changedKeys: new Map(), ...known, declared, jobNames, seenAt: now });
      }
      for (const [name, { seenAt, changed, changedKeys, pausedAt }] of byName)
        if (!changed && changedKeys.size === 0 && !pausedAt && ageMs(seenAt, now) > FORGET_AFTER_MS)
          byName.delete(name);
      for (const [permit, untilMs] of holdsMs) if (untilMs < now.getTime()) holdsMs.delete(permit);
      for (const [permit, { list, keepMs }] of starts)
        if ((list.at(-1)?.atMs ?? 0) + keepMs < now.getTime()) starts.delete(permit);
      this.#table.breakers.deleteExpired(now);
      this.#table.budgets.deleteExpired(now.getTime());
      if (hasChanged) queues.relistAll();
    });
  }

  override forgetQueues(names: readonly string[], unscopedNames: readonly string[] = []): Promise<void> {
    return this.session.run(() => {
      for (const name of names) this.#table.queueRules.delete(name);
      for (const name of unscopedNames) this.session.data.jobs.scopes.delete(name);
    });
  }

  override waitingNames(names: readonly string[]): Promise<readonly string[]> {
    return this.session.run(() => {
      const streams = [...this.#table.queues.streams.values()];
      const waiting = names.filter((name) => streams.some(({ work: of }) => of.name === name));
      // These jobs may be in queues that are blocked by a limit that no longer exists. Make all queues ready, so that
      // the next claim checks them again.
      if (waiting.length > 0) this.#table.queues.relistAll();
      return waiting;
    });
  }

  override startableNames(lane: string): Promise<readonly string[]> {
    return this.session.run((now) => {
      const jobs = this.#table.startable(now).filter(({ state }) => state.lane === lane);
      return [...new Set(jobs.map(({ job }) => job.name))];
    });
  }

  override fullPermits(permits: readonly HeldPermit[]): Promise<readonly HeldPermit[]> {
    return this.session.run(() =>
      permits.filter((permit) => isFull(permit, (declared) => this.#table.quotas(permit, declared))),
    );
  }

  override hasWaitingJobs(permits: readonly Pick<Permit, 'limit' | 'key'>[]): Promise<boolean> {
    return this.session.run((now) => {
      const { queues } = this.#table;
      if (queues.byId.size >= MAX_WAITING_READ) return true;
      if (permits.some(({ limit, key }) => queues.ordered(limit, key)?.listed)) return true;
      return [...queues.byId.values()].some(
        ({ listed }) =>
          listed && listed.atMs <= now.getTime() && needsOneOf(listed.head.state.limits, permits),
      );
    });
  }

  override hold(name: string, key: string, forMs: number): Promise<void> {
    return this.session.run((now) => this.#table.hold(name, key, now.getTime() + forMs));
  }

  override correctCosts(corrections: readonly CostCorrection[]): Promise<CorrectedCosts> {
    const { budgets, queues } = this.#table;
    return this.session.run((now) => {
      const awaited = corrections.filter(
        ({ limit, rateKey, amount }) =>
          amount < 0 && hasSleepingJobs(budgets.get(limit, rateKey), now.getTime()),
      );
      for (const { limit, rateKey } of awaited)
        for (const stream of queues.streams.values()) stream.openGate(quotaId('cost', limit, rateKey));
      const slotsMs = corrections.map((correction) => budgets.add(correction, now.getTime()));
      return { slotsMs, mayStartJobs: awaited.length > 0 };
    });
  }

  override reportToBreakers(reports: readonly BreakerReport[]): Promise<readonly BreakerChange[]> {
    return this.session.run((now) =>
      reports.flatMap((report) => {
        const change = this.#table.breakers.report(report, now);
        if (change === 'opened' || change === 'reopened')
          this.#table.hold(report.limit, report.key, now.getTime() + report.breaker.holdMs);
        return change ? [{ report, change }] : [];
      }),
    );
  }

  override isBreakerOpen(limit: string, key: string): Promise<boolean> {
    return this.session.run(() => this.#table.key(limit, key).breaker?.isOpen === true);
  }

  override declarationOf(name: string): Promise<LimitShape | undefined> {
    return this.session.run(() => {
      const limit = this.#table.byName.get(name);
      return limit && deepCopy({ ...limit.declared, jobs: limit.jobNames });
    });
  }

  override queueFronts(
    queues: readonly Pick<Permit, 'limit' | 'key'>[],
    tenant?: string,
  ): Promise<readonly QueuedEntry[]> {
    const isOwn = (job: MemoryJob): boolean => tenant === undefined || job.tenant === tenant;
    const isUnowned = (job: MemoryJob): boolean => tenant !== undefined && job.tenant === undefined;
    return this.session.run((now) =>
      queues.flatMap(({ limit, key }) => {
        const queue = this.#table.queues.ordered(limit, key);
        function* inOrder(): Generator<MemoryJob> {
          yield* queue?.failed.values() ?? [];
          for (const { job } of queue?.jobs ?? []) yield job;
        }
        const unowned = tenant === undefined ? [] : inOrder().filter(isUnowned);
        const running = this.#table.holdersOf(limit, key).map((id) => this.session.data.jobs.get(id));
        return [inOrder().find(isOwn), ...unowned, ...running].flatMap((one) => {
          if (!one || !(isOwn(one) || isUnowned(one))) return [];
          const metadata = isUnowned(one) ? one.job.metadata : undefined;
          return queuedEntry({ ...one.job, metadata, createdAt: one.createdAt }, one.state, now);
        });
      }),
    );
  }

  override successorsOf(ids: readonly string[]): Promise<ReadonlyMap<string, string>> {
    const { jobs } = this.session.data;
    return this.session.run(() => {
      const successors = new Map<string, string>();
      for (const job of ids.flatMap((id) => jobs.get(id) ?? [])) {
        const successorId = jobs.successorOf(job);
        if (successorId) successors.set(job.id, successorId);
      }
      return successors;
    });
  }

  override removeTenant(tenant: string): Promise<number> {
    return this.session.run(() => {
      const { byName, holdsMs, starts, budgets, breakers, queues, kept } = this.#table;
      let count = 0;
      for (const [name, { declared, changedKeys }] of byName)
        for (const map of [changedKeys, holdsMs, starts, budgets.byId, breakers.byId]) {
          const prefix = map === changedKeys ? '' : limitKeyId(name, '');
          for (const id of map.keys())
            if (id.startsWith(prefix + scopedKey(tenant)) || (declared.perTenant && id === prefix + tenant))
              count += Number(map.delete(id));
        }
      this.#table.kept = kept.filter(({ id }) => this.session.data.jobs.get(id));
      queues.relistAll();
      return count;
    });
  }

  override names(): Promise<readonly string[]> {
    return this.session.run(() => [...this.#table.byName.keys()].sort());
  }

  override list(name?: string): Promise<readonly LimitInfo[]> {
    return this.session.run((now) => {
      const { countsOf } = this.#count(now, ({ limit }) => [limit]);
      return [...this.#table.byName.values()]
        .filter(({ declared }) => name === undefined || declared.name === name)
        .map((limit) => {
          const { name } = limit.declared;
          const keys = { changed: limit.changedKeys.size, open: this.#table.breakers.openKeys(name).length };
          return this.#table.limitInfo(limit, countsOf(name), keys);
        })
        .sort((one, other) => (one.name < other.name ? -1 : 1));
    });
  }

  override keys(limit: string, which: WhichKeys): Promise<readonly LimitKeyInfo[]> {
    return this.session.run((now) => {
      const { byName, queues, holdsMs } = this.#table;
      const { groups, countsOf } = this.#count(now, (permit) => countedKeysOf(limit, permit));
      const prefix = limitKeyId(limit, '');
      const stopped = [
        ...[...holdsMs].flatMap(([permit, untilMs]) =>
          untilMs > now.getTime() && permit !== prefix ? permit : [],
        ),
        ...[...queues.byId.values()].flatMap(({ id, failed }) => (failed.size > 0 ? id : [])),
      ].flatMap((permit) => (permit.startsWith(prefix) ? [permit.slice(prefix.length)] : []));
      const { declared, changedKeys } = byName.get(limit) ?? {};
      const open = declared?.breaker ? this.#table.breakers.openKeys(limit) : [];
      const needAttention = new Set([...stopped, ...open]);
      const others = [...groups(), ...(changedKeys?.keys() ?? [])];
      return rankLimitKeys({ needAttention, others }, which, countsOf).map((use) => {
        const queue = queues.ordered(limit, use.key);
        return this.#table.keyInfo(limit, use, queue && blockerOf(queue)?.id);
      });
    });
  }

  override change(name: string, change: LimitChange): Promise<boolean> {
    return this.session.run((now) => {
      const { byName, queues } = this.#table;
      if (change.kind === 'unblock') {
        const queue = queues.ordered(name, change.key);
        if (!queue?.failed.size) return false;
        queue.failed.clear();
        queues.relist(queue);
        return true;
      }
      const limit = byName.get(name);
      const hasChanged = !!limit && this.#change(limit, deepCopy(change), now);
      if (hasChanged) queues.relistAll();
      return hasChanged;
    });
  }

  override changeKey(name: string, key: string, numbers: LimitNumbers | undefined): Promise<boolean> {
    return this.session.run(() => {
      const changedKeys = this.#table.byName.get(name)?.changedKeys;
      const before = changedKeys?.get(key);
      const { concurrency = before?.concurrency, rateLimit = before?.rateLimit } = deepCopy<LimitNumbers>(
        numbers ?? {},
      );
      const after = numbers && { concurrency, rateLimit };
      if (!changedKeys || isDeepStrictEqual(before, after)) return false;
      if (after) changedKeys.set(key, after);
      else changedKeys.delete(key);
      this.#table.queues.relistAll();
      return true;
    });
  }

  #change(limit: MemoryLimit, change: Exclude<LimitChange, { kind: 'unblock' }>, now: Date): boolean {
    const { pausedAt, changed } = limit;
    switch (change.kind) {
      case 'pause':
        limit.pausedAt ??= now;
        return !pausedAt;
      case 'resume': {
        const { holdsMs } = this.#table;
        const id = limitKeyId(limit.declared.name, change.key ?? '');
        const isAffected = (permit: string): boolean => (change.key ? permit === id : permit.startsWith(id));
        const hasClosed = this.#table.breakers.close(isAffected);
        const ended = [...holdsMs].filter(([permit]) => isAffected(permit));
        for (const [permit] of ended) holdsMs.delete(permit);
        if (!change.key) limit.pausedAt = undefined;
        return (
          hasClosed || limit.pausedAt !== pausedAt || ended.some(([, untilMs]) => untilMs > now.getTime())
        );
      }
      case 'set': {
        const { concurrency = changed?.concurrency, rateLimit = changed?.rateLimit } = change.numbers;
        limit.changed = concurrency || rateLimit ? { concurrency, rateLimit } : undefined;
        return !isDeepStrictEqual(limit.changed, changed);
      }
      case 'clear':
        limit.changed = undefined;
        return changed !== undefined;
    }
  }

  /** Counts the jobs and hung handlers that hold a permit, and the due jobs that wait for a permit. */
  #count(now: Date, groupsOf: (permit: Permit) => string[]) {
    const counter = jobCounter(groupsOf, false);
    for (const { permits } of this.#table.stillKept(now)) counter.add(permits, 'running');
    for (const { state } of this.session.data.jobs.live) {
      const permits = state.limits?.turns ?? [];
      if (state.status === 'running') counter.add(permits, 'running');
      if (state.status === 'pending' && state.scheduledAt <= now) counter.add(permits, 'waiting');
    }
    return counter;
  }

  /** Stores a new rule, and applies it to the jobs that were enqueued with a stated key before. */
  #declareQueue(name: string, rule: QueueRule): void {
    const { jobs } = this.session.data;
    if (isDeepStrictEqual(this.#table.queueRules.get(name), rule)) return;
    this.#table.queueRules.set(name, rule);
    for (const job of [...jobs.live].filter(({ job }) => job.name === name)) {
      const state = afterDeclaration(job.job, job.state, rule);
      if (state) jobs.apply(job, { state });
    }
  }
}
