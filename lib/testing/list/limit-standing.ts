/** The rules of an admission, for the list. `test/testing/limits.property.spec.ts` compares them with those of the database. */
import { isDeepStrictEqual } from 'node:util';
import { holdKeyOf, type Turn } from '../../jobs/turns.js';
import { type ClaimRef, type WaitingFor } from '../../store/job-store.js';
import { type DeclaredLimit, type LimitNumbers, type LimitUse } from '../../store/limit-store.js';
import { startableJobs } from '../../store/startable-jobs.js';
import { MOST_BEHIND, waitingForOf } from '../../store/waiting-for.js';
import { type ListedJob } from './listed-job.js';

/** What is kept of a limit. Who runs and who waits is not: that is read from the jobs. */
export class ListedLimit {
  changed: LimitNumbers | undefined;
  pausedAt: Date | undefined;
  /** By rate key, the earliest first. */
  readonly #startsMs = new Map<string, number[]>();
  /** One on the empty key is one on all. */
  readonly #holdsMs = new Map<string, number>();

  constructor(readonly declared: DeclaredLimit) {}

  /** In force. */
  get numbers(): LimitNumbers {
    const { concurrency = this.declared.concurrency, rateLimit = this.declared.rateLimit } =
      this.changed ?? {};
    return { concurrency, rateLimit };
  }

  /** Only while there is a rate, as in the database. */
  countStart(rateKey: string, now: Date): void {
    if (this.numbers.rateLimit) append(this.#startsMs, rateKey, now.getTime());
  }

  /** How many starts the rate allows now. */
  startsLeft(rateKey: string, now: Date): number {
    const { rateLimit } = this.numbers;
    if (!rateLimit) return Infinity;
    const startsMs = this.#startsMs.get(rateKey) ?? [];
    return rateLimit.max - startsMs.filter((ms) => ms + rateLimit.durationMs > now.getTime()).length;
  }

  hold(key: string, until: Date): void {
    this.#holdsMs.set(key, Math.max(until.getTime(), this.#holdsMs.get(key) ?? -Infinity));
  }

  heldKeys(now: Date): string[] {
    return [...this.#holdsMs].flatMap(([key, untilMs]) => (key && untilMs > now.getTime() ? [key] : []));
  }

  /** Returns whether the key was on hold. */
  endHold(key: string, now: Date): boolean {
    const wasHeld = this.heldKeys(now).includes(key);
    this.#holdsMs.delete(key);
    return wasHeld;
  }

  /** False: none stood. */
  endHolds(now: Date): boolean {
    const stood = [...this.#holdsMs.values()].some((untilMs) => untilMs > now.getTime());
    this.#holdsMs.clear();
    return stood;
  }

  forget(): void {
    this.#startsMs.clear();
    this.#holdsMs.clear();
  }

  timesOf(turn: Pick<Turn, 'key' | 'rateKey'>, now: Date): Pick<LimitUse, 'heldUntil' | 'nextFreeAt'> {
    const { rateLimit } = this.numbers;
    const heldMs = Math.max(...[holdKeyOf(turn), ''].map((one) => this.#holdsMs.get(one) ?? -Infinity));
    const rateMs = rateLimit
      ? (this.#startsMs.get(turn.rateKey)?.at(-rateLimit.max) ?? -Infinity) + rateLimit.durationMs
      : -Infinity;
    const toCome = (ms: number): Date | undefined => (ms > now.getTime() ? new Date(ms) : undefined);
    return { heldUntil: toCome(heldMs), nextFreeAt: toCome(Math.max(heldMs, rateMs)) };
  }
}

/** The permits of a handler that goes on after its timeout or cancel. */
export interface KeptPermits extends ClaimRef {
  readonly turns: readonly Turn[];
  readonly until: Date;
}

/** Who holds which turn and who stands in which line, at one moment. */
export class LimitStanding {
  /** These four by turn. Jobs without an order stand in no line here: claim order is all they have. */
  readonly #holders = new Map<string, ListedJob[]>();
  readonly #kept = new Map<string, KeptPermits[]>();
  readonly #lines = new Map<string, ListedJob[]>();
  readonly #failed = new Map<string, ListedJob[]>();

  /** @param jobs - in the order of their ids. */
  constructor(
    jobs: readonly ListedJob[],
    private readonly limits: ReadonlyMap<string, ListedLimit>,
    private readonly now: Date,
    kept: readonly KeptPermits[],
  ) {
    for (const permits of kept)
      for (const { limit, key } of permits.turns) append(this.#kept, turnOf(limit, key), permits);
    for (const job of jobs) {
      const { turns = [], order } = job.limits ?? {};
      if (job.status === 'running')
        for (const { limit, key } of turns) append(this.#holders, turnOf(limit, key), job);
      const line = lineOf(job);
      if (line === undefined) continue;
      if (job.status === 'pending' || (job.status === 'paused' && order === 'held'))
        append(this.#lines, line, job);
      if (job.status === 'failed' && order === 'held' && !job.unblocked) append(this.#failed, line, job);
    }
    for (const line of this.#lines.values()) line.sort((one, other) => placeOf(one) - placeOf(other));
  }

  /** Whether a job that is due may start now. */
  admits(job: ListedJob): boolean {
    if (!job.limits) return true;
    // Where a line is under a number above 1 by now, jobs may pass a head that is not due: those with its lane and turns.
    const line = this.#lineWith(job);
    const [head] = line;
    const first = head ? line.find((one) => one.needsTurnsAt(this.now) && isLike(one, head)) : job;
    return first === job && this.waitingFor(job)?.cause === 'claim';
  }

  /** Those of these due jobs with limits that could all start now, if there were slots. */
  startable(jobs: readonly ListedJob[]): ListedJob[] {
    const free = new Map<string, number>();
    const ready = jobs
      .filter((job) => this.waitingFor(job)?.cause === 'claim' && !this.headBefore(job))
      .map((job) => {
        const permits = (job.limits?.turns ?? []).flatMap(({ limit: name, key, rateKey }) => {
          const limit = this.limits.get(name);
          const [running, starts] = [`c${turnOf(name, key)}`, `r${turnOf(name, rateKey)}`];
          const holders = [this.#holders, this.#kept].flatMap(
            (lists) => lists.get(turnOf(name, key))?.map(({ id }) => id) ?? [],
          );
          free.set(running, (limit?.numbers.concurrency ?? Infinity) - holders.length);
          if (!free.has(starts)) free.set(starts, limit?.startsLeft(rateKey, this.now) ?? Infinity);
          return [running, starts];
        });
        const dueMs = this.now.getTime() - job.scheduledAt.getTime();
        return { job, count: 1, priority: job.job.priority, dueMs, isLanePaused: false, permits };
      });
    return startableJobs(ready, free).map(({ job }) => job);
  }

  /** When what holds a job back is over, if time ends it. */
  freeAt(job: ListedJob): Date | undefined {
    return this.waitingFor(job)?.until;
  }

  waitingFor(job: ListedJob): WaitingFor | undefined {
    const { turns: [first] = [], order = 'none' } = job.limits ?? {};
    if (!first || !job.limits) return undefined;
    const front = this.#lineWith(job).slice(0, MOST_BEHIND);
    const ahead = front.includes(job) ? front.slice(0, front.indexOf(job)) : front;
    const [head] = ahead;
    return waitingForOf({
      order,
      ahead: ahead.map(({ id }) => id),
      headDueAt: head && head.scheduledAt > this.now ? head.scheduledAt : undefined,
      blockedBy: order === 'held' ? this.blockerOf(first.limit, first.key) : undefined,
      turns: job.limits.turns.map((turn) => {
        const limit = this.limits.get(turn.limit);
        const kept = this.#kept.get(turnOf(turn.limit, turn.key)) ?? [];
        const holders = [...(this.#holders.get(turnOf(turn.limit, turn.key)) ?? []), ...kept];
        return {
          ...turn,
          concurrency: limit?.numbers.concurrency,
          paused: limit?.pausedAt !== undefined,
          ...limit?.timesOf(turn, this.now),
          running: holders.length,
          holders: holders.map(({ id }) => id).sort(),
          keptBy: kept.map(({ id }) => id).sort(),
          keptUntil: kept[0]?.until,
        };
      }),
    });
  }

  /** The first job of the ordered line in which this one waits, unless that is the job itself or the limit is no longer 1. */
  headBefore(job: ListedJob): ListedJob | undefined {
    const [head] = this.#lineWith(job);
    const isStrict = this.limits.get(job.limits?.turns[0]?.limit ?? '')?.numbers.concurrency === 1;
    return isStrict && job.status === 'pending' && head !== job ? head : undefined;
  }

  /** The failed or paused job that stops a line, by `onFailure: 'hold'`. */
  blockerOf(limit: string, key: string): string | undefined {
    const [head] = this.#lines.get(turnOf(limit, key)) ?? [];
    return (this.failedIn(limit, key)[0] ?? (head?.status === 'paused' ? head : undefined))?.id;
  }

  /** The jobs in the dead letter that hold a line. */
  failedIn(limit: string, key: string): readonly ListedJob[] {
    return this.#failed.get(turnOf(limit, key)) ?? [];
  }

  /** Those whose lines they hold. */
  failedKeys(limit: string): string[] {
    const start = turnOf(limit, '');
    return [...this.#failed.keys()]
      .filter((turn) => turn.startsWith(start))
      .map((turn) => turn.slice(start.length));
  }

  #lineWith(job: ListedJob): readonly ListedJob[] {
    return this.#lines.get(lineOf(job) ?? '') ?? [];
  }
}

/** No name of a limit has a tab. */
function turnOf(limit: string, key: string): string {
  return `${limit}\t${key}`;
}

/** Of an ordered job. */
export function lineOf({ limits }: ListedJob): string | undefined {
  const first = limits?.order === 'none' ? undefined : limits?.turns[0];
  return first && turnOf(first.limit, first.key);
}

function isLike(one: ListedJob, other: ListedJob): boolean {
  return one.job.lane === other.job.lane && isDeepStrictEqual(one.limits?.turns, other.limits?.turns);
}

/** One that has run keeps the place of its enqueue; a delayed one joins when it is due. */
function placeOf({ begun, createdAt, scheduledAt }: ListedJob): number {
  return begun > 0 ? createdAt.getTime() : Math.max(createdAt.getTime(), scheduledAt.getTime());
}

function append<T>(lists: Map<string, T[]>, key: string, item: T): void {
  const list = lists.get(key);
  if (list) list.push(item);
  else lists.set(key, [item]);
}
