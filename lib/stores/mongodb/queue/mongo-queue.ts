/**
 * Implements `JobQueue` for the MongoDB store. An exchange consists of several commands and is not atomic. So a failed
 * exchange may have done a part of its work, which `reconcile` then finds.
 */
import type {
  ClaimedJob,
  ClaimRef,
  ExchangeAnswer,
  ExchangeRequest,
  ForeignRequest,
  ForeignStream,
  PeekAnswer,
  ProbeAnswer,
  ProbeRequest,
  ReconcileAnswer,
  ReconcileRequest,
} from '../../../store/queue/exchange.js';
import type { JobQueue, LateOutcome } from '../../../store/queue/job-queue.js';
import type { BucketRef } from '../../../store/nodes/membership.js';
import type { NewJob } from '../../../store/jobs/new-job.js';
import { isHeld } from '../../../store/rules/job-state.js';
import { acceptsLateOutcome, wasSettled } from '../../../store/rules/outcomes.js';
import { tolerate } from '../commands.js';
import type { Database } from '../database.js';
import type { ClosedExecution, ExecutionDocument, JobDocument } from '../documents.js';
import { CODE } from '../faults.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { newRevision, toClaimedJob } from '../jobs/job-document.js';
import { JobClaimer } from './claim-jobs.js';
import type { ClaimWriter } from './claims.js';
import { foreign, probe } from './cursors.js';
import { insertClaimed } from './insert-claimed.js';
import { readWithBucket } from './ownership.js';
import { peek } from './peek.js';
import { settle, type Settled } from './settle.js';

const NOTHING_CLAIMED = { claimed: [], nextDueInMs: undefined };

/** The state of a claim whose outcome may have been recorded. */
export type Fate = 'held' | 'recorded' | 'undoing' | 'lost' | 'absent';

export class MongoQueue implements JobQueue {
  readonly #claimer: JobClaimer;
  /** The outcomes that were in a failed exchange. The write may still arrive after `reconcile` has read the job. */
  readonly #inDoubt = new Set<string>();

  constructor(
    private readonly database: Database,
    private readonly claims: ClaimWriter,
  ) {
    this.#claimer = new JobClaimer(database);
  }

  async exchange(request: ExchangeRequest): Promise<ExchangeAnswer> {
    const { bucket, want, wantAhead = 0 } = request;
    try {
      if (want + wantAhead === 0)
        return await this.database.request('record', async () => {
          const [checked, settled] = await Promise.all([this.#check(request), this.#settle(request)]);
          return { ...checked, ...NOTHING_CLAIMED, ...settled };
        });
      return await this.claims.request(bucket, async (attempt) => {
        // The claim comes first. Otherwise a job that has just failed could be claimed for its retry by the same request.
        const claim = await this.#claimer.claim(request, attempt);
        const { gone = [] } = request.check?.length ? await this.#check(request) : {};
        return { ...claim, gone, ...(await this.#settle(request)) };
      });
    } catch (error) {
      for (const claim of request.settle) this.#inDoubt.add(keyOf(claim));
      throw error;
    }
  }

  reconcile({ buckets, known, unsettled, isReadOnly = false }: ReconcileRequest): Promise<ReconcileAnswer> {
    const { database } = this;
    return database.request('service', async () => {
      // This also proves that the server is still the primary, and that the reads below see all writes that have arrived.
      await database.awaitMajority();
      const stored = await database.buckets.find({ _id: { $in: buckets.map(({ id }) => id) } }).toArray();
      const isOwned = ({ id, epoch }: (typeof buckets)[number]): boolean =>
        stored.some((one) => one._id === id && one.epoch === epoch && one.status !== 'lost');
      const superseded = buckets.filter((bucket) => !isOwned(bucket)).map(({ id }) => id);
      const inBuckets = { bucketId: { $in: buckets.filter(isOwned).map(({ id }) => id) } };
      const knownClaims = new Set(known.map(keyOf));
      const orphans = await this.claims.reconcile(isReadOnly, async () => {
        const running = await database.jobs
          .find(inBuckets, { projection: { claimSeq: 1 }, hint: 'bucketId' })
          .toArray();
        const ids = running
          .filter(({ _id: id, claimSeq }) => !knownClaims.has(keyOf({ id, claimSeq })))
          .map(({ _id }) => _id);
        return ids.length === 0 ? [] : database.jobs.find({ _id: { $in: ids }, ...inBuckets }).toArray();
      });
      const orphanedClaims = orphans.map((job) => ({
        bucketId: job.bucketId ?? '',
        job: toClaimedJob(job, database.now),
      }));
      return {
        orphanedClaims,
        superseded,
        ...(await this.#classifyOutcomes(unsettled, superseded.length === 0)),
      };
    });
  }

  recordLate({ jobId, claimSeq, outcome, error }: LateOutcome): Promise<boolean> {
    const { database } = this;
    return database.request('service', async () => {
      const job = await database.jobs.findOne({ _id: jobId }, { projection: { closed: 1 } });
      const execution = job && (await closedExecution(database, job, claimSeq));
      if (!execution || execution.late || !acceptsLateOutcome(execution)) return false;
      const _id = `${jobId} ${claimSeq}`;
      const executions = database.collection<ExecutionDocument>('execution');
      if (await executions.findOne({ _id, late: { $exists: true } })) return false;
      const late = { outcome, error, at: database.now };
      // A running job is left alone, because a write would make its transactional handler fail.
      const writing = database.jobs.updateOne(
        { _id: jobId, status: { $ne: 'running' }, 'closed.claimSeq': claimSeq },
        { $set: { 'closed.$.late': late, revision: newRevision() } },
        { maxTimeMS: LOCK_WAIT_MS },
      );
      // A transaction or a slow replication can use up the time limit. A second copy of the outcome does no harm.
      if (!(await tolerate(CODE.timeLimit, writing))?.matchedCount)
        await executions.updateOne({ _id }, { $set: { ...execution, jobId, late } }, { upsert: true });
      return true;
    });
  }

  insertClaimed(bucket: BucketRef, jobs: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    return this.claims.request(bucket, (attempt) => insertClaimed(this.database, bucket, jobs, attempt));
  }

  peek(buckets: readonly BucketRef[]): Promise<readonly PeekAnswer[]> {
    return this.database.request('service', () => peek(this.database, buckets));
  }

  probe(request: ProbeRequest): Promise<ProbeAnswer> {
    return this.database.request('service', () => probe(this.database, request));
  }

  foreign(request: ForeignRequest): Promise<readonly ForeignStream[]> {
    return this.database.request('service', () => foreign(this.database, request));
  }

  /** Reads the state of the bucket, and which of the jobs in the node's buffer must not start. */
  async #check({
    bucket,
    check = [],
  }: ExchangeRequest): Promise<Pick<ExchangeAnswer, 'owned' | 'completing' | 'paused' | 'gone'>> {
    const mayStart = [
      { $match: { _id: { $in: check.map(({ id }) => id) }, bucketId: bucket.id, pauseRequested: false } },
      { $project: { claimSeq: 1 } },
    ];
    const pipelines = check.length > 0 ? [mayStart] : [];
    const { ownership, rows } = await readWithBucket<JobDocument>(this.database, bucket, pipelines);
    const startable = new Set(
      ownership.owned && !ownership.paused
        ? rows.map(({ _id: id, claimSeq }) => keyOf({ id, claimSeq }))
        : [],
    );
    return { ...ownership, gone: check.filter((claim) => !startable.has(keyOf(claim))).map(({ id }) => id) };
  }

  async #settle(request: ExchangeRequest): Promise<Settled> {
    const settled = await settle(this.database, request);
    if (this.#inDoubt.size === 0) return settled;
    const unconfirmed = request.settle.filter(
      (claim) => settled.lost.includes(claim.id) && this.#inDoubt.has(keyOf(claim)),
    );
    const earlier = await this.#classifyOutcomes(unconfirmed, true);
    for (const claim of request.settle)
      if (!settled.skipped.includes(claim.id)) this.#inDoubt.delete(keyOf(claim));
    const undoing = [...(settled.undoing ?? []), ...(earlier.undoing ?? [])];
    const lost = settled.lost.filter((id) => !earlier.recorded.includes(id));
    return {
      ...settled,
      recorded: [...settled.recorded, ...earlier.recorded],
      lost,
      ...(undoing.length > 0 && { undoing }),
    };
  }

  /** Divides sent outcomes into recorded and lost ones. An outcome whose claim is still held is in neither list. */
  async #classifyOutcomes(claims: ReconcileRequest['unsettled'], ownsBuckets: boolean) {
    const fates = await fatesOf(this.database, claims);
    const [recorded, undoing, lost]: [string[], string[], string[]] = [[], [], []];
    for (const [index, claim] of claims.entries()) {
      const fate = fates[index];
      if (fate === 'held') continue;
      this.#inDoubt.delete(keyOf(claim));
      const wasDropped = fate === 'absent' && claim.drop && ownsBuckets;
      (fate === 'recorded' || fate === 'undoing' || wasDropped ? recorded : lost).push(claim.id);
      if (fate === 'undoing') undoing.push(claim.id);
    }
    return { recorded, lost, ...(undoing.length > 0 && { undoing }) };
  }
}

/** Returns the fate of each claim, in the order of the list. */
export async function fatesOf(database: Database, claims: readonly ClaimRef[]): Promise<Fate[]> {
  if (claims.length === 0) return [];
  const projection = { status: 1, claimSeq: 1, closed: 1 };
  const found = await database.jobs
    .find({ _id: { $in: claims.map(({ id }) => id) } }, { projection })
    .toArray();
  const jobs = new Map(found.map((job) => [job._id, job]));
  return Promise.all(
    claims.map(async ({ id, claimSeq }) => {
      const job = jobs.get(id);
      if (!job) return 'absent';
      if (isHeld(job, claimSeq)) return 'held';
      if (job.status === 'succeeded' && String(job.claimSeq) === claimSeq) return 'recorded';
      const execution = await closedExecution(database, job, claimSeq);
      if (!execution || !wasSettled(execution)) return 'lost';
      return execution.beganUndo ? 'undoing' : 'recorded';
    }),
  );
}

async function closedExecution(
  database: Database,
  job: JobDocument,
  claimSeq: string,
): Promise<ClosedExecution | null> {
  const inJob = job.closed?.findLast((execution) => execution.claimSeq === claimSeq);
  return (
    inJob ?? database.collection<ExecutionDocument>('execution').findOne({ _id: `${job._id} ${claimSeq}` })
  );
}

function keyOf({ id, claimSeq }: { readonly id: string; readonly claimSeq: string | number }): string {
  return `${id} ${claimSeq}`;
}
