/**
 * Claims jobs without limits for `MongoQueue`, in three round trips: read the first jobs of each priority, claim the
 * chosen ones with a write that repeats the conditions, and read which of them were won. MongoDB has no `SKIP LOCKED`, so
 * nodes race for the same jobs. After a lost race they take turns, by a lease that only saves work.
 */
import type { AnyBulkWriteOperation } from 'mongodb';
import type { ClaimedJob, ExchangeAnswer, ExchangeRequest } from '../../../store/exchange.js';
import type { BucketRef } from '../../../store/membership.js';
import { byClaimOrder, claimable, compareDue } from '../../../store/rules/claims.js';
import { realTime, sleep } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { CODE, codeOf } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { newRevision, toClaimedJob } from '../jobs/job-document.js';
import type { ClaimAttempt } from './claims.js';
import { headPipelines, nextDuePipeline, type QueueEntry } from './heads.js';
import { type Ownership, readWithBucket } from './ownership.js';

/** A claim stops after the job whose payload brings the total to this size. */
export const MAX_CLAIM_BYTES = 8_000_000;
/** The clock is a little behind the server's, so the read also takes the jobs that are due this soon, and sorts them out later. */
const CLOCK_MARGIN_MS = 20;
/** A claim that has won nothing is repeated at once, up to this many times in all. */
const MAX_ROUNDS = 4;
/** For this long, claims leave out a job that an open transaction has held. */
const PASS_OVER_MS = 5_000;
/** After a race for at least `MIN_RACE_JOBS` jobs, claims take the lane's lease for `TURNS_MS`. A smaller race costs less than the lease. */
const MIN_RACE_JOBS = 8;
const TURNS_MS = 10_000;
const LEASE_MS = 500;

type Claim = Ownership & Pick<ExchangeAnswer, 'claimed' | 'nextDueInMs'>;
type Entry = QueueEntry & { readonly id: string; readonly state: QueueEntry };

export class JobClaimer {
  /** The monotonic times until which a job is left out, and until which the claims of a lane take its lease. */
  readonly #passedOver = new Map<string, number>();
  readonly #takesTurns = new Map<string, number>();

  constructor(private readonly database: Database) {}

  async claim(request: ExchangeRequest, attempt: ClaimAttempt): Promise<Claim> {
    for (const times of [this.#passedOver, this.#takesTurns])
      for (const [key, untilMs] of times) if (untilMs < realTime.monotonicMs()) times.delete(key);
    for (let round = 1; ; round += 1) {
      const endTurn = this.#takesTurns.has(request.bucket.lane)
        ? await this.#awaitTurn(request.bucket)
        : undefined;
      const { hasLost, ...claim } = await this.#claimOnce(request, attempt, endTurn).finally(endTurn);
      if (!hasLost || claim.claimed.length > 0 || round === MAX_ROUNDS) return claim;
    }
  }

  async #claimOnce(
    request: ExchangeRequest,
    attempt: ClaimAttempt,
    endTurn?: () => void,
  ): Promise<Claim & { hasLost?: boolean }> {
    const { bucket, want, wantAhead = 0, priorityBoostMs } = request;
    const wanted = want + wantAhead;
    const dueBy = new Date(this.database.now.getTime() + CLOCK_MARGIN_MS);
    const pipelines = [
      ...headPipelines(request, wanted + this.#passedOver.size, dueBy),
      nextDuePipeline(request, dueBy),
    ];
    const { ownership, mayClaim, now, rows } = await readWithBucket<QueueEntry>(
      this.database,
      bucket,
      pipelines,
    );
    const isDue = ({ scheduledAt }: QueueEntry): boolean => scheduledAt <= now && scheduledAt <= dueBy;
    const nextDueAtMs = rows.reduce(
      (min, row) => (isDue(row) ? min : Math.min(min, row.scheduledAt.getTime())),
      Infinity,
    );
    const candidates = mayClaim ? rows.filter((row) => isDue(row) && !this.#passedOver.has(row._id)) : [];
    const due = inClaimOrder(candidates, now, priorityBoostMs).slice(0, wanted);
    const chosen = withinBytes(claimable(due, want));
    const untilNextMs =
      due.length < wanted && nextDueAtMs < Infinity ? Math.max(0, nextDueAtMs - now.getTime()) : undefined;
    const nextDueInMs = chosen.length < due.length ? 0 : untilNextMs;
    if (chosen.length === 0) return { ...ownership, claimed: [], nextDueInMs };

    const send = (jobs: readonly Entry[]): Promise<unknown> => {
      const starting = new Set(chosen.slice(0, want));
      const operations = claimOperations(jobs, starting, bucket, attempt, now);
      return this.database.jobs.bulkWrite(operations, { maxTimeMS: LOCK_WAIT_MS + 2 * jobs.length });
    };
    const ids = chosen.map(({ id }) => id);
    const won = await attempt.write(ids, () => this.#send(chosen, send).finally(endTurn));
    const hasLost = won.mayClaim && won.rows.length < chosen.length;
    if (chosen.length - won.rows.length >= MIN_RACE_JOBS)
      this.#takesTurns.set(bucket.lane, realTime.monotonicMs() + TURNS_MS);
    const claimed: ClaimedJob[] = won.rows
      .map((job) => toClaimedJob(job, now))
      .sort(byClaimOrder(now, priorityBoostMs));
    return { ...won.ownership, claimed, nextDueInMs: hasLost ? 0 : nextDueInMs, hasLost };
  }

  /** Sends the write. If an open transaction holds one of the jobs, the jobs are claimed one by one, and the held ones are passed over. */
  async #send(jobs: readonly Entry[], send: (jobs: readonly Entry[]) => Promise<unknown>): Promise<void> {
    try {
      await send(jobs);
    } catch (error) {
      if (codeOf(error) !== CODE.timeLimit) throw error;
      const [only] = jobs;
      if (only && jobs.length === 1) this.#passedOver.set(only.id, realTime.monotonicMs() + PASS_OVER_MS);
      else await Promise.all(jobs.map((job) => this.#send([job], send)));
      await this.database.awaitMajority();
    }
  }

  /** Waits for the lane's lease, but not much longer than one lease lasts. Returns the function that releases the lease. */
  async #awaitTurn({ lane, priority }: BucketRef): Promise<() => void> {
    const leases = this.database.collection<{ _id: string; owner: string; until: Date }>('claim_lease');
    const options = { writeConcern: { w: 1 } };
    const [_id, owner] = [`${priority ?? ''} ${lane}`, newRevision()];
    const giveUpAtMs = realTime.monotonicMs() + 2 * LEASE_MS;
    for (let delayMs = 2; realTime.monotonicMs() < giveUpAtMs; delayMs = Math.min(2 * delayMs, 32)) {
      const { now } = this.database;
      const update = { $set: { owner, until: new Date(now.getTime() + LEASE_MS) } };
      try {
        await leases.updateOne({ _id, until: { $lte: now } }, update, { ...options, upsert: true });
        break;
      } catch (error) {
        if (codeOf(error) !== CODE.duplicateKey) throw error;
        await sleep(realTime, delayMs);
      }
    }
    let release: Promise<unknown> | undefined;
    return () => void (release ??= leases.deleteOne({ _id, owner }, options).catch(() => undefined));
  }
}

/** Puts a suspect first, and the other jobs in the order of their priorities and waiting times. */
function inClaimOrder(rows: readonly QueueEntry[], now: Date, boostMs: number): Entry[] {
  const entries = rows.map((row) => ({ ...row, id: row._id, state: row }));
  const suspects = entries.filter(({ queue }) => queue === 'suspect').sort(compareDue);
  return [...suspects, ...entries.filter(({ queue }) => queue === 'plain').sort(byClaimOrder(now, boostMs))];
}

/** Returns the start of the list, up to the job that makes the payloads too large for one reply. */
export function withinBytes<Job extends { readonly bytes?: number | null | undefined }>(
  jobs: readonly Job[],
): readonly Job[] {
  let bytes = 0;
  const last = jobs.findIndex((job) => (bytes += job.bytes ?? 0) >= MAX_CLAIM_BYTES);
  return last < 0 ? jobs : jobs.slice(0, last + 1);
}

/** Each filter repeats the reasons for which its jobs were chosen, because a job may have changed since the read. */
function claimOperations(
  jobs: readonly Entry[],
  starting: ReadonlySet<Entry>,
  { lane }: BucketRef,
  attempt: ClaimAttempt,
  now: Date,
): AnyBulkWriteOperation<JobDocument>[] {
  const groups = [
    { queue: 'suspect', starts: true },
    { queue: 'plain', starts: true },
    { queue: 'plain', starts: false },
  ] as const;
  return groups.flatMap(({ queue, starts }) => {
    const ids = jobs.filter((job) => job.queue === queue && starting.has(job) === starts).map(({ id }) => id);
    const filter = {
      _id: { $in: ids },
      queue,
      lane,
      scheduledAt: { $lte: now },
      ...(!starts && { executions: 0 }),
    };
    return ids.length === 0
      ? []
      : { updateMany: { filter, update: attempt.update(starts ? now : undefined), hint: '_id_' } };
  });
}
