/**
 * Implements `JobQueue` for the memory store. A worker calls `exchange`, which records the outcomes of finished jobs
 * and claims new jobs in one request. Pending jobs are grouped by name and version, and a claim reads only the groups
 * that the node has handlers for. So this store does not need the request's scan cursors, and ignores them.
 */
import { PRIORITY_RANKS } from '../../jobs/definition/priority.js';
import type {
  ClaimedJob,
  ClaimRef,
  ExchangeAnswer,
  ExchangeRequest,
  ForeignRequest,
  ForeignStream,
  PeekAnswer,
  ReconcileAnswer,
  ReconcileRequest,
} from '../../store/queue/exchange.js';
import type { JobQueue, LateOutcome } from '../../store/queue/job-queue.js';
import type { BucketRef } from '../../store/nodes/membership.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import {
  byClaimOrder,
  canRun,
  claimable,
  claimedJobOf,
  inClaimOrder,
  parentIdOf,
} from '../../store/rules/claims.js';
import { acceptsLateOutcome, afterOutcome, wasSettled } from '../../store/rules/outcomes.js';
import { RECEIPT_PREFIX } from '../../store/jobs/spooled-job.js';
import { backlogOf, type JobTable, type Stream } from './job-table.js';
import type { MemoryJob } from './memory-job.js';
import type { MemorySession } from './memory-session.js';

type ClaimRequest = Pick<ExchangeRequest, 'bucket' | 'handlers' | 'only' | 'suspect' | 'priorityBoostMs'>;

export class MemoryQueue implements JobQueue {
  constructor(private readonly session: MemorySession) {}

  exchange(request: ExchangeRequest): Promise<ExchangeAnswer> {
    return this.session.run((now) => {
      const { bucket, check = [] } = request;
      const { cluster } = this.session.data;
      const { mayClaim, ...ownership } = cluster.ownershipOf(bucket);
      const mayStart = ownership.owned && !cluster.pausedLanes.has(bucket.lane);
      const gone = check.filter(
        (claim) => !mayStart || this.#held(claim, bucket)?.state.pauseRequested !== false,
      );
      // Claim jobs before recording the outcomes. Otherwise a job that has just failed could be claimed for its retry
      // by this same request.
      const claimed = this.#claim(request, mayClaim, now);
      return { ...ownership, gone: gone.map(({ id }) => id), ...claimed, ...this.#settle(request, now) };
    });
  }

  insertClaimed(bucket: BucketRef, given: readonly NewJob[]): Promise<readonly ClaimedJob[]> {
    return this.session.run((now) => {
      const { cluster, jobs } = this.session.data;
      if (!cluster.ownershipOf(bucket).mayClaim || given.some(({ parent }) => parent && !jobs.held(parent)))
        return [];
      if (given.some(({ id, mayBeSpooled }) => mayBeSpooled && jobs.idempotencyKeys.has(RECEIPT_PREFIX + id)))
        return [];
      return given.map((job) => jobs.claim(jobs.add(job, now), bucket, now));
    });
  }

  peek(buckets: readonly BucketRef[]): Promise<readonly PeekAnswer[]> {
    return this.session.run((now) =>
      buckets.map((bucket) => {
        const { cluster, jobs } = this.session.data;
        const { owned, completing, paused } = cluster.ownershipOf(bucket);
        let firstMs = Infinity;
        for (const stream of jobs.streams(bucket.lane, bucket.priority)) {
          const [first] = stream.jobs;
          if (first && stream.kind !== 'paused') firstMs = Math.min(firstMs, first.scheduledAt.getTime());
        }
        const firstDueInMs = firstMs === Infinity ? undefined : firstMs - now.getTime();
        return { owned, completing, paused, firstDueInMs };
      }),
    );
  }

  /**
   * Finds the due jobs that the node has no handler for. Such jobs do not slow down claims in this store, but the
   * worker needs the result to warn about them.
   */
  foreign({ lane, priority: only, handlers }: ForeignRequest): Promise<readonly ForeignStream[]> {
    return this.session.run((now) =>
      (only === undefined ? PRIORITY_RANKS : [only]).flatMap((priority) => {
        const streams = this.session.data.jobs.streams(lane, priority).filter(({ kind }) => kind === 'plain');
        const others = streams.filter((stream) => !canRun(handlers, stream));
        const { due: foreign, names } = backlogOf(others, 0, now);
        if (foreign === 0) return [];
        const runnable = streams.filter((stream) => canRun(handlers, stream));
        const own = backlogOf(runnable, 0, now);
        const resumeAt = new Date(now.getTime() - own.oldestMs).toISOString();
        return { priority, foreign, names, own: own.due > 0, resumeAt, hidden: 0 };
      }),
    );
  }

  reconcile({ buckets, known, unsettled }: ReconcileRequest): Promise<ReconcileAnswer> {
    return this.session.run((now) => {
      const { cluster, jobs } = this.session.data;
      const superseded = buckets.filter((ref) => !cluster.bucket(ref)).map(({ id }) => id);
      const knownJobs = new Set(known.map((claim) => jobs.held(claim)));
      const orphanedClaims = buckets
        .filter((ref) => cluster.bucket(ref))
        .flatMap(({ id: bucketId }) =>
          jobs
            .runningIn(bucketId)
            .filter((job) => !knownJobs.has(job))
            .map(({ job, state }) => ({ bucketId, job: claimedJobOf(job, state, now) })),
        );
      const recorded: string[] = [];
      const undoing: string[] = [];
      const lost: string[] = [];
      for (const { id, claimSeq, drop } of unsettled.filter((claim) => !jobs.held(claim))) {
        const job = jobs.get(id);
        const execution = job?.executions.findLast(
          (candidate) => candidate.claimSeq === claimSeq && wasSettled(candidate),
        );
        const wasDropped = !job && drop && superseded.length === 0;
        (execution || wasDropped ? recorded : lost).push(id);
        if (execution?.beganUndo) undoing.push(id);
      }
      return { orphanedClaims, recorded, lost, superseded, ...(undoing.length > 0 && { undoing }) };
    });
  }

  recordLate({ jobId, claimSeq, outcome, error }: LateOutcome): Promise<boolean> {
    return this.session.run((at) => {
      const execution = this.session.data.jobs
        .get(jobId)
        ?.executions.findLast((candidate) => candidate.claimSeq === claimSeq);
      if (!execution || execution.late || !acceptsLateOutcome(execution)) return false;
      execution.late = { outcome, error, at };
      return true;
    });
  }

  #held(claim: ClaimRef, bucket: BucketRef): MemoryJob | undefined {
    const job = this.session.data.jobs.held(claim);
    return job?.state.bucketId === bucket.id ? job : undefined;
  }

  #claim(
    request: ExchangeRequest,
    mayClaim: boolean,
    now: Date,
  ): Pick<ExchangeAnswer, 'claimed' | 'nextDueInMs'> {
    const { bucket, want, wantAhead = 0 } = request;
    const { jobs } = this.session.data;
    if (want + wantAhead === 0) return { claimed: [], nextDueInMs: undefined };
    const due = mayClaim ? dueJobs(jobs, request, want + wantAhead, now) : [];
    const claimed = claimable(due, want)
      .map((job, index) => jobs.claim(job, bucket, now, { isAhead: index >= want }))
      .sort(byClaimOrder(now, request.priorityBoostMs));
    if (claimed.length < due.length) return { claimed, nextDueInMs: 0 };
    return {
      claimed,
      nextDueInMs: due.length < want + wantAhead ? nextDueInMs(jobs, request, now) : undefined,
    };
  }

  #settle({ bucket, settle, progress }: ExchangeRequest, now: Date) {
    const { jobs } = this.session.data;
    const recorded: string[] = [];
    const undoing: string[] = [];
    const lost: string[] = [];
    const spawned: ExchangeAnswer['spawned'][number][] = [];
    const settled = new Set(settle.map(({ id }) => id));
    for (const report of progress.filter(({ id }) => !settled.has(id))) {
      const job = this.#held(report, bucket);
      if (job) jobs.update(job, { progress: report.value });
      else lost.push(report.id);
    }
    for (const settlement of settle) {
      const job = this.#held(settlement, bucket);
      (job ? recorded : lost).push(settlement.id);
      if (!job) continue;
      const firstTimer = settlement.steps === 'waits' ? job.steps?.firstTimer : undefined;
      const { pauseRequested } = job.state;
      const change = afterOutcome(job.state, settlement, now, firstTimer);
      this.session.data.limits.keepPermits(job, settlement.keepPermitsMs, now);
      const failureJob = jobs.apply(job, change);
      if (failureJob) spawned.push({ lane: failureJob.state.lane, priority: failureJob.priority });
      if (settlement.successor) {
        this.session.data.steps.noteTaken(job, settlement.successor.chainId);
        const next = jobs.add(settlement.successor.job, now);
        if (pauseRequested) jobs.update(next, { status: 'paused', pausedAt: now });
      }
      if (change.undoCause) undoing.push(job.id);
      if (settlement.drop && change.state.status === 'succeeded') jobs.delete(job, { keepsStream: true });
    }
    return { recorded, skipped: [], lost, spawned, ...(undoing.length > 0 && { undoing }) };
  }
}

/**
 * Returns up to `count` due jobs without limits, in the order in which the bucket would claim them. This function
 * claims nothing.
 */
export function dueJobs(jobs: JobTable, request: ClaimRequest, count: number, now: Date): MemoryJob[] {
  const due: MemoryJob[] = [];
  for (const stream of claimableStreams(jobs, request.bucket).filter((candidate) =>
    canRun(request.handlers, candidate),
  )) {
    const maxLength = due.length + count;
    for (const job of stream.jobs) {
      if (due.length === maxLength || job.scheduledAt > now) break;
      if (passesOnlyFilter(job, request)) due.push(job);
    }
  }
  return inClaimOrder(due, request, now).slice(0, count);
}

export function claimableStreams(jobs: JobTable, { lane, priority }: BucketRef): Stream[] {
  return jobs.streams(lane, priority).filter(({ kind }) => kind === 'plain' || kind === 'suspect');
}

function nextDueInMs(jobs: JobTable, request: ClaimRequest, now: Date): number | undefined {
  let nextMs = Infinity;
  for (const stream of claimableStreams(jobs, request.bucket)) {
    for (const job of stream.jobs.from(({ scheduledAt }) => scheduledAt > now)) {
      if (!passesOnlyFilter(job, request)) continue;
      nextMs = Math.min(nextMs, job.scheduledAt.getTime());
      break;
    }
  }
  return nextMs === Infinity ? undefined : nextMs - now.getTime();
}

/** True if the request has no `only` list, or if that list contains the id of the job or of its parent. */
export function passesOnlyFilter({ job }: MemoryJob, { only }: Pick<ClaimRequest, 'only'>): boolean {
  return !only || only.includes(job.id) || only.includes(parentIdOf(job) ?? '');
}
