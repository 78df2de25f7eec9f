import { isDeepStrictEqual } from 'node:util';
import { type HandlerRegistry } from '../../jobs/handler-registry.js';
import { type Turn } from '../../jobs/turns.js';
import { type ClaimedJob, type ClaimRef } from '../../store/job-store.js';
import {
  type DeclaredLimit,
  declaredLimits,
  type LimitChange,
  type LimitInfo,
  type LimitKeyInfo,
  type LimitNumbers,
  LimitStore,
  type LimitUse,
} from '../../store/limit-store.js';
import { TestingNeedsDatabaseError } from '../testing-errors.js';
import { type KeptPermits, LimitStanding, ListedLimit } from './limit-standing.js';
import { type ListedJob } from './listed-job.js';

/** The limits of an application under test without a database: those of its handlers, and what the test has done to them. */
export class LimitList extends LimitStore {
  #limits: ReadonlyMap<string, ListedLimit> | undefined;
  #kept: KeptPermits[] = [];

  constructor(
    private readonly jobs: { readonly now: Date; all(): ListedJob[] },
    private readonly handlers: HandlerRegistry,
  ) {
    super();
  }

  /** Good until a job or a limit changes, or the clock moves. */
  standing(): LimitStanding {
    return new LimitStanding(this.jobs.all(), this.#all, this.jobs.now, this.#stillKept());
  }

  countStart({ limits }: ListedJob): void {
    for (const { limit, rateKey } of limits?.turns ?? [])
      this.#all.get(limit)?.countStart(rateKey, this.jobs.now);
  }

  keepPermits({ id, claimSeq, turns = [] }: ClaimedJob, forMs: number): void {
    this.#kept.push({ id, claimSeq, turns, until: new Date(this.jobs.now.getTime() + forMs) });
  }

  override releasePermits(claims: readonly ClaimRef[]): Promise<boolean> {
    const before = this.#kept.length;
    this.#kept = this.#kept.filter(
      (kept) => !claims.some(({ id, claimSeq }) => id === kept.id && claimSeq === kept.claimSeq),
    );
    return Promise.resolve(this.#kept.length < before);
  }

  /** Starts, holds and kept permits. */
  forget(): void {
    this.#kept = [];
    for (const limit of this.#all.values()) limit.forget();
  }

  /** The list has no buckets: its source asks {@link LimitStanding.admits}. */
  override admit(): Promise<never> {
    return Promise.reject(new TestingNeedsDatabaseError('LimitStore.admit'));
  }

  /** It has those of the handlers by itself. */
  override declare(): Promise<void> {
    return Promise.resolve();
  }

  override waitingNames(names: readonly string[]): Promise<readonly string[]> {
    const waiting = this.jobs.all().filter(({ status, limits }) => status === 'pending' && limits);
    return Promise.resolve(names.filter((name) => waiting.some(({ job }) => job.name === name)));
  }

  override hold(name: string, key: string, forMs: number): Promise<void> {
    this.#all.get(name)?.hold(key, new Date(this.jobs.now.getTime() + forMs));
    return Promise.resolve();
  }

  override names(): Promise<readonly string[]> {
    return Promise.resolve([...this.#all.keys()].sort());
  }

  override async list(name?: string): Promise<readonly LimitInfo[]> {
    const names = (await this.names()).filter((one) => name === undefined || one === name);
    return names
      .flatMap((one) => this.#all.get(one) ?? [])
      .map((limit) => ({
        name: limit.declared.name,
        jobs: limit.declared.jobs.map((job) => job.name).sort(),
        keyed: limit.declared.keyed,
        ...limit.numbers,
        declared: numbersOf(limit.declared),
        changed: limit.changed,
        pausedAt: limit.pausedAt,
        ...this.#use(limit, this.#under(limit), ''),
      }));
  }

  override keys(
    name: string,
    { most, key: asked }: { readonly most: number; readonly key?: string },
  ): Promise<readonly LimitKeyInfo[]> {
    const limit = this.#all.get(name);
    if (!limit) return Promise.resolve([]);
    const standing = this.standing();
    const jobs = this.#under(limit);
    // Of its concurrency, and of its rate unless all share that.
    const keysOf = ({ turns }: LimitUser): string[] =>
      turns.flatMap((turn) => (turn.limit === name ? [turn.key, turn.rateKey || turn.key] : []));
    // Those that are stopped are there without a job too.
    const known = [...jobs.flatMap(keysOf), ...limit.heldKeys(this.jobs.now), ...standing.failedKeys(name)];
    const infos = [...new Set(asked === undefined ? known : [asked])].map((key) => ({
      key,
      heldBy: standing.blockerOf(name, key),
      ...this.#use(
        limit,
        jobs.filter((job) => keysOf(job).includes(key)),
        key,
      ),
    }));
    const busy = ({ running, waiting }: LimitUse): number => running + waiting;
    return Promise.resolve(
      infos.sort((a, b) => busy(b) - busy(a) || (a.key < b.key ? -1 : 1)).slice(0, most),
    );
  }

  override change(name: string, change: LimitChange): Promise<boolean> {
    const limit = this.#all.get(name);
    return Promise.resolve(limit !== undefined && this.#change(limit, change));
  }

  /** Not in the constructor: by then the handlers have not been found. */
  get #all(): ReadonlyMap<string, ListedLimit> {
    return (this.#limits ??= new Map(
      declaredLimits(this.handlers.all()).map((limit) => [limit.name, new ListedLimit(limit)]),
    ));
  }

  #change(limit: ListedLimit, change: LimitChange): boolean {
    const { pausedAt, changed } = limit;
    switch (change.kind) {
      case 'pause':
        limit.pausedAt ??= this.jobs.now;
        return !pausedAt;
      case 'resume':
        if (change.key) return limit.endHold(change.key, this.jobs.now);
        limit.pausedAt = undefined;
        return limit.endHolds(this.jobs.now) || pausedAt !== undefined;
      case 'set': {
        const { concurrency = changed?.concurrency, rateLimit = changed?.rateLimit } = change.numbers;
        limit.changed = { concurrency, rateLimit };
        return !isDeepStrictEqual(limit.changed, changed);
      }
      case 'clear':
        limit.changed = undefined;
        return changed !== undefined;
      case 'unblock': {
        const failed = this.standing().failedIn(limit.declared.name, change.key);
        for (const job of failed) job.unblocked = true;
        return failed.length > 0;
      }
    }
  }

  #stillKept(): KeptPermits[] {
    return this.#kept.filter(({ until }) => until > this.jobs.now);
  }

  /** The jobs and handlers that hold a permit of the limit or wait for one. */
  #under({ declared }: ListedLimit): LimitUser[] {
    const live = this.jobs
      .all()
      .filter((job) => job.status === 'running' || job.needsTurnsAt(this.jobs.now))
      .map(({ limits, status }) => ({ turns: limits?.turns ?? [], holdsPermit: status === 'running' }));
    const kept = this.#stillKept().map(({ turns }) => ({ turns, holdsPermit: true }));
    return [...live, ...kept].filter(({ turns }) => turns.some(({ limit }) => limit === declared.name));
  }

  #use(limit: ListedLimit, jobs: readonly LimitUser[], key: string): LimitUse {
    const running = jobs.filter(({ holdsPermit }) => holdsPermit).length;
    const { keyed } = limit.declared;
    const isRateShared = keyed.concurrency && !keyed.rateLimit;
    const times = limit.timesOf({ key, rateKey: isRateShared ? '' : key }, this.jobs.now);
    return { running, waiting: jobs.length - running, approximate: false, ...times };
  }
}

interface LimitUser {
  readonly turns: readonly Turn[];
  readonly holdsPermit: boolean;
}

function numbersOf({ concurrency, rateLimit }: DeclaredLimit): LimitNumbers {
  return { concurrency, rateLimit };
}
