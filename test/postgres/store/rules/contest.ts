/**
 * Sets up two buckets on different nodes that share a limit, but run different jobs, so that each is the other's rival.
 * The property and the examples about rivals both use this class.
 *
 * An offer to a rival, and some other states, expire within seconds of real time. So the clock moves by a minute before each
 * admission. Those states have then always expired, however fast the machine is.
 */
import { FEATURE_LIMIT } from '../../../../lib/jobs/rules/job-rules.js';
import { type Permit } from '../../../../lib/jobs/rules/permits.js';
import { type PriorityRank } from '../../../../lib/jobs/definition/priority.js';
import {
  type AdmissionRequest,
  type DeclaredLimit,
  type LimitNumbers,
} from '../../../../lib/store/limits/limit-store.js';
import { type ClaimedJob, type Settlement } from '../../../../lib/store/queue/exchange.js';
import { claimedAtMs } from '../../../../lib/store/rules/breaker.js';
import { MINUTE_MS, openBucket, type Play } from './both-stores.js';

/** A bucket that has left a permit to a rival, and has claimed nothing else, is told to ask again after this time. */
const RECHECK_MS = 100;
const FEATURE = 'context';
const BREAKER = { failures: 1, windowMs: MINUTE_MS, holdMs: MINUTE_MS };

/** The first or the second bucket. */
export type Side = 0 | 1;

export interface Policy extends LimitNumbers {
  /** Whether the concurrency, and whether the rate, is counted for each key. */
  readonly hasKey?: boolean;
  readonly hasRateKey?: boolean;
  readonly isOrdered?: boolean;
  readonly breaker?: 'all' | 'key' | 'rateKey';
}

export interface Setup {
  /** Why the buckets cannot run the same jobs. */
  readonly difference: 'lane' | 'names' | 'version' | 'feature' | 'priority';
  /** The limit of all jobs, apart from those named `plain`. */
  readonly shared: Policy;
  /** A second limit, for the jobs named `other`. */
  readonly extra: Policy;
  readonly priorityBoostMs: number;
  /** Registers the nodes as the test kit does, without a grace period. Such nodes leave no permit to each other. */
  readonly ignoresRivals?: boolean;
}

export interface Job {
  /**
   * If the buckets differ in their names, the first runs `job`, the second runs `other`, and both run the rest. If they differ
   * in their version, `other` is too new for the first bucket.
   */
  readonly name: 'job' | 'other' | 'common' | 'plain';
  /** If the buckets differ in their lane or features, this field says whose lane or features the job has. */
  readonly side: Side;
  readonly key: string;
  readonly priority: PriorityRank;
}

export interface Admission {
  readonly side: Side;
  /** The numbers of the claimed jobs. */
  readonly taken: string[];
  readonly cutOff: boolean;
  readonly waitsForRival: boolean;
}

export type Ending = 'succeeds' | 'retries' | 'hangs' | 'sleeps';

export type Change = `${'pause' | 'resume' | 'hold' | 'raise'} extra` | `${'hold' | 'raise'} key`;

type Request = Omit<AdmissionRequest, 'want' | 'wantAhead'>;

export class Contest {
  /** The claims that have not ended, oldest first. */
  readonly running: { readonly side: Side; readonly job: ClaimedJob }[] = [];
  readonly #requests: Request[] = [];
  readonly #permits = new Map<string, readonly Permit[]>();

  private constructor(
    private readonly play: Play,
    private readonly setup: Setup,
  ) {}

  static async open(play: Play, setup: Setup): Promise<Contest> {
    const contest = new Contest(play, setup);
    await play.store.limits.declare(contest.#limitsOf(['job', 'other', 'common', 'blocked']));
    for (const side of [0, 1] as const) contest.#requests.push(await contest.#openBucket(side));
    return contest;
  }

  /**
   * Gives both buckets a due job that never starts. PostgreSQL only notes the free slots of a bucket that has a due job with
   * limits, but the memory store always does. The manual allows both, and with this job they do the same.
   */
  async keepBothClaiming(): Promise<void> {
    const { play } = this;
    const limit = play.name('blocked');
    await play.store.limits.change(limit, { kind: 'pause' });
    const limits = { turns: [{ limit, key: '', rateKey: '' }], order: 'none' } as const;
    await play.store.jobs.insert(
      this.#requests.map(({ bucket: { lane, priority = 2 } }) =>
        play.newJob({ name: 'blocked', lane, priority, limits }),
      ),
    );
    // The memory store keeps a bucket's first request, which therefore must not be one of `showSlots`.
    for (const side of [0, 1] as const) await this.admit(side, 1);
  }

  /** Opens a third bucket, which is like the second, and lets that bucket show its free slots. */
  async addTwin(want: number): Promise<void> {
    const request = await this.#openBucket(1);
    await this.play.store.limits.admit({ ...request, want, wantAhead: 0 });
  }

  /** Returns the numbers of the jobs, as `admit` lists them. */
  async enqueue(jobs: readonly Job[]): Promise<string[]> {
    const { play } = this;
    const { difference, shared } = this.setup;
    play.advance(1);
    const made = jobs.map(({ name, side, key, priority }) => {
      const version = difference === 'version' && name === 'other' ? 2 : 1;
      const fields = { name, version, priority, lane: this.#requests[side]!.bucket.lane };
      if (name === 'plain') return play.newJob(fields);
      const turns = [this.#permitOf('shared', key)];
      if (name === 'other') turns.push(this.#permitOf('extra', key));
      if (difference === 'feature' && side === 1)
        turns.push({ limit: FEATURE_LIMIT, key: FEATURE, rateKey: FEATURE });
      const job = play.newJob({ ...fields, limits: { turns, order: shared.isOrdered ? 'kept' : 'none' } });
      this.#permits.set(job.id, turns);
      return job;
    });
    await play.store.jobs.insert(made);
    return made.map(({ id }) => String(play.numberOf(id)));
  }

  /** Lets a bucket show its free slots without claiming, as if the bucket had asked just before its jobs could start. */
  async showSlots(side: Side, want: number): Promise<void> {
    this.play.advance(MINUTE_MS);
    await this.play.store.limits.admit({ ...this.#requests[side]!, want, wantAhead: 0, only: [] });
  }

  /** Claims as a worker does: first the jobs with limits, and then jobs without limits for the remaining slots. */
  async admit(side: Side, want: number, wantAhead = 0): Promise<Admission> {
    const { play } = this;
    const request = this.#requests[side]!;
    play.advance(MINUTE_MS);
    const answer = await play.store.limits.admit({ ...request, want, wantAhead });
    const { cutOff, counted, nextDueInMs = 0, pendingInMs } = answer;
    if (counted) await play.store.limits.admit({ ...request, want: 0, wantAhead: 0 });
    const claimed = answer.claimed.toSorted((a, b) => play.numberOf(a.id) - play.numberOf(b.id));
    this.running.push(...claimed.map((job) => ({ side, job })));
    const free = want - claimed.filter(({ started }) => started).length;
    if (free > 0 && pendingInMs !== undefined)
      await play.store.queue.exchange(play.request({ ...request, want: free }));
    const taken = claimed.map(
      ({ id, started, isTrial }) =>
        `${play.numberOf(id)}${started ? '' : ' ahead'}${isTrial ? ' trial' : ''}`,
    );
    return { side, taken, cutOff, waitsForRival: Math.round(nextDueInMs) === RECHECK_MS };
  }

  /** Changes a limit at run time, as an operator does. */
  async change(change: Change): Promise<void> {
    const limits = this.play.store.limits;
    const [shared, extra] = [this.play.name('shared'), this.play.name('extra')];
    const changes: Record<Change, () => Promise<unknown>> = {
      'pause extra': () => limits.change(extra, { kind: 'pause' }),
      'resume extra': () => limits.change(extra, { kind: 'resume' }),
      'hold extra': () => limits.hold(extra, '', 5 * MINUTE_MS),
      'raise extra': () => limits.change(extra, { kind: 'set', numbers: { concurrency: 2 } }),
      'hold key': () => limits.hold(shared, 'a', 5 * MINUTE_MS),
      'raise key': () => limits.changeKey(shared, 'a', { concurrency: 3 }),
    };
    await changes[change]();
  }

  hasKey({ id }: ClaimedJob): boolean {
    return this.#permits.get(id)!.some(({ key, rateKey }) => key || rateKey);
  }

  /** Records how an execution has ended, and reports to the job's breakers. Only a retry counts as a failure. */
  async end({ side, job }: Contest['running'][number], ending: Ending): Promise<void> {
    const { play } = this;
    const claim = { id: job.id, claimSeq: job.claimSeq };
    if (ending === 'sleeps') {
      const step = `sleep ${job.claimSeq}`;
      const record = { name: step, no: 0, kind: 'wait', state: 'open', tries: 0, failures: 0 } as const;
      const waits = [{ step, branch: 'timer', delayMs: MINUTE_MS }];
      await play.store.steps.write([{ ...claim, records: [{ ...record, compensates: false }], waits }]);
    }
    const outcomes: Record<Ending, Omit<Settlement, 'id' | 'claimSeq'>> = {
      succeeds: { outcome: 'succeeded' },
      retries: { outcome: 'retried', error: 'again', delayMs: 2 * MINUTE_MS },
      hangs: { outcome: 'failed', error: 'timeout', keepPermitsMs: 4 * MINUTE_MS },
      sleeps: { outcome: 'snoozed', steps: 'waits' },
    };
    await play.settle({ ...claim, ...outcomes[ending], ranMs: 0 }, this.#requests[side]!.bucket);
    const reports = this.#permits.get(job.id)!.flatMap((permit) => {
      const { breaker } = this.#requests[side]!.limits.find(({ name }) => name === permit.limit) ?? {};
      if (!breaker) return [];
      const key = breaker.scope === 'all' ? '' : permit[breaker.scope];
      const verdict = ending === 'retries' ? ('failed' as const) : ('succeeded' as const);
      return { limit: permit.limit, key, breaker, claim, claimedAt: new Date(claimedAtMs(job)), verdict };
    });
    if (reports.length > 0) await play.store.limits.reportToBreakers(reports);
  }

  async #openBucket(side: Side): Promise<Request> {
    const { play } = this;
    const { difference, priorityBoostMs, ignoresRivals } = this.setup;
    const differs = (what: Setup['difference']): boolean => difference === what && side === 1;
    const bucket = await openBucket(play.store, play.name(differs('lane') ? 'second' : 'first'), {
      graceMs: ignoresRivals ? 0 : 30_000,
      ...(differs('feature') && { features: [FEATURE] }),
      ...(difference === 'priority' && { priority: side === 0 ? 2 : 3 }),
    });
    const own = difference === 'names' ? [side === 0 ? 'job' : 'other'] : ['job', 'other'];
    const names = [...own, 'common', 'plain', 'blocked'];
    const handlers = names.map((name) => ({ name, version: differs('version') ? 2 : 1 }));
    return { bucket, handlers, limits: this.#limitsOf(names), cursors: {}, suspect: true, priorityBoostMs };
  }

  /** Returns the limits that a node with these handlers declares. */
  #limitsOf(names: readonly string[]): DeclaredLimit[] {
    const declare = (limit: string, policy: Policy, users: string[]): DeclaredLimit => {
      const { concurrency, rateLimit, hasKey = false, hasRateKey = hasKey, breaker } = policy;
      const shared = { key: !hasKey, rateKey: !hasRateKey };
      return {
        name: this.play.name(limit),
        concurrency,
        rateLimit,
        keyed: { concurrency: hasKey, rateLimit: hasRateKey },
        jobs: users.filter((name) => names.includes(name)).map((name) => ({ name, shared })),
        ...(breaker && { breaker: { ...BREAKER, scope: breaker } }),
      };
    };
    return [
      declare('shared', this.setup.shared, ['job', 'other', 'common']),
      declare('extra', this.setup.extra, ['other']),
      declare('blocked', { concurrency: 1 }, ['blocked']),
    ].filter(({ jobs }) => jobs.length > 0);
  }

  #permitOf(limit: 'shared' | 'extra', key: string): Permit {
    const { hasKey = false, hasRateKey = hasKey } = this.setup[limit];
    return { limit: this.play.name(limit), key: hasKey ? key : '', rateKey: hasRateKey ? key : '' };
  }
}
