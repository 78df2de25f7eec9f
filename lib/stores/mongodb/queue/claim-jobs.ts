/**
 * Claims jobs without limits for `MongoQueue`, in three round trips: read the first jobs of each priority, claim the
 * chosen ones with a write that repeats the conditions, and read which of them were won. Nodes can race for the
 * same jobs, and only that write decides who gets each job.
 *
 * A claim that expects a single job takes the oldest job before the first read. If that read shows no other due job, and
 * the bucket may claim, two round trips are enough. Otherwise the claim goes on, and keeps the job only if it is chosen.
 */
import type { AnyBulkWriteOperation, BulkWriteOptions, BulkWriteResult } from 'mongodb';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { ClaimedJob, ExchangeAnswer, ExchangeRequest } from '../../../store/queue/exchange.js';
import type { BucketRef } from '../../../store/nodes/membership.js';
import { byClaimOrder, claimable, compareDue } from '../../../store/rules/claims.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { CODE } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { toClaimedJob } from '../jobs/job-document.js';
import type { ClaimAttempt, Veto } from './claims.js';
import { dueFilter, headPipelines, nextDuePipeline, prioritiesOf, type QueueEntry } from './heads.js';
import { LaneLease } from './lane-lease.js';
import { type BucketRead, type Ownership, readWithBucket } from './ownership.js';
import { SmallClaims } from './small-claims.js';

/** A claim stops after the job whose payload brings the total to this size. */
const MAX_CLAIM_BYTES = 8_000_000;
/**
 * The store's clock is behind the server's by up to a round trip, so the read also takes the jobs that are due this soon.
 * The claim drops those that are not due yet. A claim that does not ask for the next due job needs the larger margin.
 */
const CLOCK_MARGIN_MS = 20;
const SMALL_CLAIM_MARGIN_MS = 1_000;
/** A claim that has won nothing is repeated at once, up to this many times in all. */
const MAX_ROUNDS = 4;
/** After a race for this many jobs, claims take the lane's lease. A smaller race costs less than the lease. */
const MIN_RACE_JOBS = 8;
/** A claim that an open transaction has blocked is repeated in this many parts. */
const BLOCKED_PARTS = 16;

type Claim = Ownership & Pick<ExchangeAnswer, 'claimed' | 'nextDueInMs'>;
type Entry = QueueEntry & { readonly id: string; readonly state: QueueEntry };
type Send = (jobs: readonly Entry[], options?: BulkWriteOptions) => Promise<BulkWriteResult>;

/** The state of the claims for one lane, or for one priority of a lane. */
interface Stream {
  readonly lease: LaneLease;
  readonly smallClaims: SmallClaims;
  /** The priorities that had due jobs, if the last read found more jobs than it wanted. */
  backlogs: ReadonlySet<PriorityRank>;
}

export class JobClaimer {
  readonly #streams = new Map<string, Stream>();

  constructor(private readonly database: Database) {}

  async claim(request: ExchangeRequest, attempt: ClaimAttempt): Promise<Claim> {
    const { held } = this.database;
    await held.checkSome();
    const stream = this.#streamOf(request.bucket);
    for (let round = 1; ; round += 1) {
      const release = await stream.lease.acquire();
      const { hasLost, ...claim } = await this.#claimOnce(request, attempt, stream, release).finally(release);
      stream.smallClaims.noteResult(request, claim);
      if (!hasLost || claim.claimed.length > 0 || round === MAX_ROUNDS)
        return { ...claim, nextDueInMs: held.nextClaimInMs(claim.nextDueInMs) };
    }
  }

  #streamOf({ lane, priority }: BucketRef): Stream {
    const id = `${priority ?? ''} ${lane}`;
    const stream = this.#streams.get(id) ?? {
      lease: new LaneLease(this.database, id),
      smallClaims: new SmallClaims(),
      backlogs: new Set(),
    };
    this.#streams.set(id, stream);
    return stream;
  }

  async #claimOnce(
    request: ExchangeRequest,
    attempt: ClaimAttempt,
    stream: Stream,
    releaseLease: () => void,
  ): Promise<Claim & { hasLost?: boolean }> {
    const { bucket, want, wantAhead = 0, priorityBoostMs } = request;
    const wanted = want + wantAhead;
    const expectsOne = stream.smallClaims.expectsOne(request) && this.database.held.ids.size === 0;
    const taken = expectsOne ? await attempt.takeOldest(dueFilter(request, this.database.now)) : null;
    const marginMs = request.expectsFew ? SMALL_CLAIM_MARGIN_MS : CLOCK_MARGIN_MS;
    const dueBy = new Date(this.database.now.getTime() + marginMs);
    const { ownership, mayClaim, now, rows } = await this.#readHeads(request, stream, dueBy);
    const isDue = ({ scheduledAt }: QueueEntry): boolean => scheduledAt <= now && scheduledAt <= dueBy;
    const nextDueAtMs = rows.reduce(
      (min, row) => (isDue(row) ? min : Math.min(min, row.scheduledAt.getTime())),
      Infinity,
    );
    const candidates = mayClaim
      ? rows.filter((row) => isDue(row) && !this.database.held.ids.has(row._id))
      : [];
    if (taken && mayClaim) candidates.push({ ...taken, queue: 'plain', bytes: taken.bytes ?? null });
    const due = inClaimOrder(candidates, now, priorityBoostMs).slice(0, wanted);
    const chosen = withinBytes(claimable(due, want));
    const untilNextMs =
      due.length < wanted && nextDueAtMs < Infinity ? Math.max(0, nextDueAtMs - now.getTime()) : undefined;
    const nextDueInMs = chosen.length < due.length ? 0 : untilNextMs;
    if (!taken && chosen.length === 0) return { ...ownership, claimed: [], nextDueInMs };
    if (taken && chosen.length === 1 && chosen[0]?.id === taken._id)
      return { ...ownership, claimed: [toClaimedJob(taken, now)], nextDueInMs };

    const starting = new Set(chosen.slice(0, want));
    const send: Send = (jobs, options) =>
      this.database.jobs.bulkWrite(claimOperations(jobs, starting, bucket, attempt, now), {
        maxTimeMS: LOCK_WAIT_MS + 2 * jobs.length,
        ...options,
      });
    const ids = chosen.map(({ id }) => id);
    const veto: Veto = { pipelines: [], applies: ({ _id }) => _id === taken?._id && !ids.includes(_id) };
    const write = (): Promise<void> => this.#write(chosen, send).finally(releaseLease);
    const won = await attempt.write(taken ? [...ids, taken._id] : ids, write, veto);
    const hasLost = won.mayClaim && won.rows.length < chosen.length;
    if (chosen.length - won.rows.length >= MIN_RACE_JOBS) stream.lease.noteContention();
    const claimed: ClaimedJob[] = won.rows
      .map((job) => toClaimedJob(job, now))
      .sort(byClaimOrder(now, priorityBoostMs));
    return { ...won.ownership, claimed, nextDueInMs: hasLost ? 0 : nextDueInMs, hasLost };
  }

  /**
   * Reads the jobs that the claim can choose from. A query costs the server more than claiming a job does, so the
   * priorities without a backlog share one query. During a backlog, the query for the next due job is left out.
   *
   * The read is repeated if the shared query has reached its limit, because that query may then have missed the oldest
   * jobs. The read is also repeated when a backlog has ended, to find the next due job.
   */
  async #readHeads(request: ExchangeRequest, stream: Stream, dueBy: Date): Promise<BucketRead<QueueEntry>> {
    const { bucket, want, wantAhead = 0, cursors, suspect, expectsFew } = request;
    const count = want + wantAhead + this.database.held.ids.size + 1;
    const heads = { ...request, suspect: suspect && !expectsFew };
    let merged = prioritiesOf(bucket).filter(
      (one) => !stream.backlogs.has(one) && cursors[one] === undefined,
    );
    let readsNextDue = !expectsFew && stream.backlogs.size === 0;
    for (;;) {
      const pipelines = headPipelines(heads, count, dueBy, merged);
      if (readsNextDue) pipelines.push(nextDuePipeline(request, dueBy));
      const read = await readWithBucket<QueueEntry>(this.database, bucket, pipelines);
      const due = read.rows.filter(({ queue, scheduledAt }) => queue === 'plain' && scheduledAt <= dueBy);
      const hasBacklog = due.length >= count;
      stream.backlogs = new Set(hasBacklog ? due.map(({ priority }) => priority) : []);
      if (due.filter(({ priority }) => merged.includes(priority)).length >= count) merged = [];
      else if (hasBacklog || readsNextDue || expectsFew) return read;
      else readsNextDue = true;
    }
  }

  async #write(jobs: readonly Entry[], send: Send): Promise<void> {
    if (jobs.length === 0 || (await tolerate(CODE.timeLimit, send(jobs)))) return;
    await this.database.held.noteWait();
    const others = jobs.filter(({ id }) => !this.database.held.ids.has(id));
    if (others.length > 0) await this.#writeInParts(others, send);
    await this.database.awaitMajority();
  }

  /**
   * Repeats a write that has run into its time limit, and passes over the jobs that open transactions hold. The limit may
   * also have ended a wait for slow secondaries, so the parts wait only for the primary.
   */
  async #writeInParts(jobs: readonly Entry[], send: Send): Promise<void> {
    const size = Math.ceil(jobs.length / BLOCKED_PARTS);
    const parts = Array.from({ length: Math.ceil(jobs.length / size) }, async (_, index) => {
      const part = jobs.slice(index * size, (index + 1) * size);
      if (await tolerate(CODE.timeLimit, send(part, { writeConcern: { w: 1 } }))) return;
      if (part.length > 1) return await this.#writeInParts(part, send);
      for (const { id } of part) this.database.held.ids.add(id);
    });
    await Promise.all(parts);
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
  { lane, priority }: BucketRef,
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
      ...(priority !== undefined && { priority }),
      scheduledAt: { $lte: now },
      ...(!starts && { executions: 0 }),
    };
    return ids.length === 0
      ? []
      : { updateMany: { filter, update: attempt.update(starts ? now : undefined), hint: '_id_' } };
  });
}
