/**
 * Remembers the jobs that open transactions hold. A plain write finds such a job only by waiting for it, which delays the
 * other jobs of the write. So after one wait, claims, outcomes and steps leave the job out until a check finds it free.
 *
 * A cancel in the app's transaction also lists its jobs in the database, so that one wait reveals them all. That list
 * is only a hint: it is written outside the transaction, and does not say whether the transaction has ended.
 */
import type { Collection } from 'mongodb';
import { realTime } from '../../../support/timing/clock.js';
import type { AbandonedTransactions } from '../abandoned-transactions.js';
import { fewAtATime } from '../commands.js';
import type { JobDocument, JobHead } from '../documents.js';
import { isConflict } from '../faults.js';

/** How long a node waits before it checks held jobs again. */
export const HELD_CHECK_MS = 250;
/** A claim checks at most this many jobs, so that it stays short. */
const MAX_CHECKED = 10;
const LIST = { _id: '#held' };
const MAX_LISTED = 1_000;
/** By default, the server ends a transaction after this long. */
const MAX_HELD_MS = 60_000;
const CHECK = { readConcern: { level: 'local' }, writeConcern: { w: 1 }, readPreference: 'primary' } as const;

interface HeldList {
  readonly _id: string;
  readonly jobs: { readonly id: string; readonly untilMs: number }[];
}

/** The members of `Database` that this file uses. `Database` imports this file, so its type cannot be imported here. */
interface DatabaseParts {
  readonly now: Date;
  readonly jobs: Collection<JobDocument>;
  readonly abandoned: AbandonedTransactions;
  collection(name: 'claim_lease'): Collection<HeldList>;
}

export class HeldJobs {
  /** The job whose check is longest ago comes first. */
  readonly ids = new Set<string>();
  #checkAtMs = 0;

  constructor(private readonly database: DatabaseParts) {}

  get #lists(): Collection<HeldList> {
    return this.database.collection('claim_lease');
  }

  /** Lists those of the canceled jobs that a worker could meet before the transaction ends. */
  async list(jobs: readonly JobHead[]): Promise<void> {
    const untilMs = this.database.now.getTime() + MAX_HELD_MS;
    const $each = jobs
      .filter(({ scheduledAt }) => scheduledAt.getTime() < untilMs)
      .map(({ _id }) => ({ id: _id, untilMs }));
    if ($each.length === 0) return;
    await this.#lists.updateOne(LIST, { $push: { jobs: { $each, $slice: -MAX_LISTED } } }, { upsert: true });
  }

  /** Notes that a write has waited in vain, for these jobs if they are known. All listed jobs then count as held too. */
  async noteWait(ids: readonly string[] = []): Promise<void> {
    const { jobs = [] } = (await this.#lists.findOne(LIST)) ?? {};
    for (const id of ids) this.ids.add(id);
    for (const { id, untilMs } of jobs) if (untilMs > this.database.now.getTime()) this.ids.add(id);
  }

  /** Returns those of the jobs that are known to be held, and still are. Never waits for a transaction. */
  async among(ids: readonly string[]): Promise<Set<string>> {
    const known = ids.filter((id) => this.ids.has(id));
    const areHeld = await fewAtATime(known, (id) => this.#check(id));
    return new Set(known.filter((_, index) => areHeld[index]));
  }

  /** Checks a few jobs before a claim, if a check is due. While jobs turn out to be free, the next check is due at once. */
  async checkSome(): Promise<void> {
    if (this.ids.size === 0 || realTime.monotonicMs() < this.#checkAtMs) return;
    this.#checkAtMs = realTime.monotonicMs() + HELD_CHECK_MS;
    const ids = [...this.ids].slice(0, MAX_CHECKED);
    if ((await this.among(ids)).size < ids.length) this.#checkAtMs = 0;
  }

  /** Brings the next claim forward to the next check, because a rollback sends no wakeup. */
  nextClaimInMs(dueInMs: number | undefined): number | undefined {
    if (this.ids.size === 0) return dueInMs;
    return Math.min(dueInMs ?? Infinity, Math.max(1, this.#checkAtMs - realTime.monotonicMs()));
  }

  /** A write in a transaction fails at once if a job is held. The end of the session rolls the write back. */
  async isAnyHeld(ids: readonly string[]): Promise<boolean> {
    const { abandoned, jobs } = this.database;
    const session = abandoned.startSession('short');
    session.startTransaction(CHECK);
    try {
      await jobs
        .updateMany({ _id: { $in: ids } }, { $inc: { claimSeq: 1 } }, { session })
        .finally(() => session.endSession());
      return false;
    } catch (error) {
      if (!isConflict(error)) throw error;
      return true;
    }
  }

  async #check(id: string): Promise<boolean> {
    const isHeld = await this.isAnyHeld([id]);
    this.ids.delete(id);
    if (!isHeld) return false;
    this.ids.add(id);
    // The holder may be the check of a process that has died.
    await this.database.abandoned.abort();
    return true;
  }
}
