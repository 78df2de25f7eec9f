/**
 * The recorder is the loop that writes the outcomes and progress of a node's jobs, whenever a bucket triggers it. It
 * takes batches from each bucket's outbox of unwritten outcomes, and sends each batch as a single request (an
 * exchange).
 *
 * No outcome may be dropped before the database has replied, and a rejected outcome must not hold up the others.
 */
import type { WorkerSettings } from '../settings/worker-settings.js';
import type { JobQueue } from '../store/job-queue.js';
import type { StoreConnection } from '../store/store.js';
import { defined } from '../support/collections/defined.js';
import { describeError } from '../errors/describe-error.js';
import type { ExchangeAnswer, Settlement } from '../store/exchange.js';
import { faultKindOf, isServerFault, mayBeOneRow } from '../store/store-fault.js';
import type { Repair } from '../store/store-upkeep.js';
import { Loop } from '../support/timing/loop.js';
import type { WorkerBucket } from './bucket.js';
import { outcomeOf } from './execution/outcome.js';
import { toLateOutcome, type LateOutcomes } from './late-outcomes.js';
import type { NodeLimits } from './node-limits.js';
import type { NodeCounters } from './node/node-counters.js';
import { type Batch, type Outcome, PARKED_MS } from './outbox.js';
import { type ParentWaker, emitLost, emitSettled } from './running.js';
import type { OrphanedClaims } from './orphaned-claims.js';
import type { NodeBasics } from './node-basics.js';

/**
 * After this many failed requests in a row, the recorder tests whether the outcomes are the cause, whatever kind of
 * error it got.
 */
const FAILURES_BEFORE_SUSPICION = 4;
/**
 * If a request that inserts jobs takes this long, claims may already start their scans beyond the new jobs when these
 * are committed. The wakeup must then tell the buckets to check the earlier positions again.
 */
const SLOW_EXCHANGE_MS = 100;
/**
 * The name of the error that the node's health shows while the database rejects an outcome, and also the failures that
 * replace it.
 */
const STUCK = 'recording of an outcome';

export interface RecorderParts extends Pick<
  NodeBasics,
  'clock' | 'events' | 'debug' | 'faults' | 'messages'
> {
  readonly store: Pick<StoreConnection, 'repairFor'>;
  readonly exchanger: Pick<JobQueue, 'exchange'>;
  readonly settings: WorkerSettings;
  readonly limits: NodeLimits;
  readonly lateOutcomes: LateOutcomes;
  readonly orphanedClaims: OrphanedClaims;
  readonly tally: NodeCounters | undefined;
  readonly waker: ParentWaker | undefined;
}

/**
 * Each time this loop runs, every bucket sends the outcomes that it has collected since the last time, and these
 * requests run concurrently. There is no batching timer: batches grow with the load, and a single outcome is sent at
 * once.
 */
export class Recorder extends Loop {
  /**
   * The buckets that have a slow batch in flight, which the loop does not wait for. Such a bucket sends nothing more
   * until that batch is done.
   */
  readonly #busyOutsideRounds = new Set<WorkerBucket>();

  constructor(
    private readonly parts: RecorderParts,
    private readonly buckets: ReadonlySet<WorkerBucket>,
  ) {
    super(parts.clock, (error) => void parts.faults.failed('worker loop', error));
  }

  protected override round(): Promise<unknown> | number {
    const nowMs = this.parts.clock.monotonicMs();
    const writes: Promise<void>[] = [];
    let restMs = Infinity;
    for (const bucket of this.buckets) {
      if (this.#busyOutsideRounds.has(bucket)) continue;
      const waitMs = bucket.recordFailures.waitMs(nowMs);
      const batch = waitMs > 0 ? undefined : bucket.outbox.take(nowMs);
      if (!batch) restMs = Math.min(restMs, waitMs || bucket.outbox.dueAtMs() - nowMs);
      else if (mayTakeLong(bucket, batch)) void this.#recordOutsideRounds(bucket, batch);
      else writes.push(this.#record(bucket, batch));
    }
    return writes.length > 0 ? Promise.all(writes) : restMs;
  }

  /**
   * Sends a batch without making the loop wait, because its request may take seconds and must not delay other buckets.
   */
  async #recordOutsideRounds(bucket: WorkerBucket, batch: Batch): Promise<void> {
    const comesFirst = batch.kind !== 'locked';
    if (comesFirst) this.#busyOutsideRounds.add(bucket);
    else this.poke();
    await this.#record(bucket, batch);
    if (comesFirst) this.#busyOutsideRounds.delete(bucket);
    this.poke();
  }

  /** Writes a batch, or first looks up its outcomes if an earlier reply was lost. Never rejects. */
  async #record(bucket: WorkerBucket, batch: Batch): Promise<void> {
    const { outbox, ref } = bucket;
    const had = { stuck: outbox.hasStuck, suspect: outbox.hasSuspect };
    const unknown = batch.outcomes.filter(({ commit }) => commit === 'unknown');
    await (unknown.length > 0 ? this.#lookUp(bucket, batch, unknown) : this.#write(bucket, batch));
    if (had.stuck && !outbox.hasStuck) this.parts.faults.worked(STUCK, ref.id);
    if (had.suspect && !outbox.hasSuspect) for (const each of this.buckets) each.wake();
    outbox.endBatch(batch);
    bucket.changed();
  }

  async #write(bucket: WorkerBucket, batch: Batch): Promise<void> {
    const { exchanger, clock, debug } = this.parts;
    try {
      await debug.reach('record.sending', bucket.ref.id);
      const sentMs = clock.monotonicMs();
      const request = bucket.request({
        settle: batch.outcomes.map((outcome) =>
          this.#withKeptPermits(outcome, settlementOf(outcome, sentMs)),
        ),
        progress: batch.progress,
        wait: batch.kind === 'locked' || bucket.outbox.isLastFlush,
      });
      const answer = await exchanger.exchange(request);
      await debug.reach('record.answered', bucket.ref.id);
      const nowMs = clock.monotonicMs();
      this.#wakeFailureHandlers(answer.spawned, nowMs - sentMs);
      bucket.applyReply(request, answer, nowMs - sentMs);
      bucket.recordFailures.worked('exchange');
      this.#written(bucket, batch, answer, nowMs);
    } catch (error) {
      await this.#failed(bucket, unanswered(batch), error);
    }
  }

  /**
   * Asks the store to keep the job's permits if its handler is still running, as after a timeout. This is decided just
   * before sending, because a handler that obeys its abort signal has usually ended by then. In that case the outcome
   * frees the permits without an extra request.
   */
  #withKeptPermits(outcome: Outcome, settlement: Settlement): Settlement {
    const keepPermitsMs = this.parts.settings.permitGraceMs;
    if (!outcome.isHandlerRunning || !outcome.job.turns || keepPermitsMs === 0) return settlement;
    outcome.mayKeepPermits = true;
    return { ...settlement, keepPermitsMs };
  }

  #written(bucket: WorkerBucket, { outcomes, progress }: Batch, answer: ExchangeAnswer, nowMs: number): void {
    const { outbox, running } = bucket;
    const lost = new Set(answer.lost);
    const skipped = new Set(answer.skipped);
    const again: Outcome[] = [];
    outbox.passed(outcomes);
    for (const outcome of outcomes) {
      const { id } = outcome.job;
      if (skipped.has(id)) again.push(outcome);
      else if (!lost.has(id)) this.#recorded(bucket, outcome, answer);
      else if (outcome.commit !== 'looked_up') this.#lost(bucket, outcome);
      else {
        // The earlier request, whose reply was lost, may have committed this outcome after the lookup. That would also
        // be reported as a lost claim, so look the outcome up again.
        outcome.commit = 'unknown';
        again.push(outcome);
      }
    }
    this.#wakeAfterReleases(bucket, outcomes);
    for (const { id, claimSeq } of progress) {
      if (lost.has(id)) running.abort('lost', (job) => job.id === id && job.claimSeq === claimSeq);
    }
    outbox.skipped(again, nowMs);
  }

  /**
   * Finds out which outcomes were committed by a request whose reply was lost. The rest of the batch is sent the next
   * time the loop runs.
   */
  async #lookUp(bucket: WorkerBucket, batch: Batch, unknown: readonly Outcome[]): Promise<void> {
    const { events, clock } = this.parts;
    const { outbox, recordFailures, ref } = bucket;
    try {
      const unsettled = unknown.map(({ settlement: { id, claimSeq, drop } }) =>
        defined({ id, claimSeq, drop }),
      );
      const answer = await this.parts.orphanedClaims.reconcile([bucket], ref.id, unsettled);
      const recorded = new Set(answer.recorded);
      const lost = new Set(answer.lost);
      for (const outcome of unknown) {
        if (recorded.has(outcome.job.id)) this.#recorded(bucket, outcome, answer);
        else if (lost.has(outcome.job.id)) this.#lost(bucket, outcome);
        else outcome.commit = 'looked_up';
      }
      this.#wakeAfterReleases(bucket, unknown);
      recordFailures.worked('reconcile');
      if (recorded.size + lost.size === unknown.length) recordFailures.worked('exchange');
      // The lost reply may have reported new jobs for failure handlers, so check for work.
      if (recorded.size > 0) bucket.wake();
      events.emit('reconciled', {
        cause: 'unknown_commit',
        buckets: 1,
        strays: 0,
        recorded: recorded.size,
        lost: lost.size,
      });
    } catch (error) {
      recordFailures.failed('reconcile', error, clock.monotonicMs());
    }
    outbox.putBack(unanswered(batch));
  }

  #recorded(bucket: WorkerBucket, outcome: Outcome, { undoing }: Pick<ExchangeAnswer, 'undoing'>): void {
    const { events, lateOutcomes } = this.parts;
    const { settlement, late } = outcome;
    bucket.outbox.remove(outcome);
    if (outcome.mayKeepPermits) this.#releaseKept(outcome);
    if (outcome.job.turns) this.parts.limits.freed(outcome.job.turns);
    // The job was only released to wait for its limits and has not run, so there is nothing to count or emit.
    if (settlement.limits) return;
    if (outcome.job.parentId) this.parts.waker?.childEnded(outcome.job.id);
    const beginsUndo = undoing?.includes(outcome.job.id);
    this.parts.tally?.settled(
      outcome.job.lane,
      beginsUndo ? 'undoing' : outcomeOf(settlement),
      outcome.tookMs,
    );
    emitSettled(events, outcome, settlement, bucket.ref, beginsUndo);
    if (late) lateOutcomes.record(late);
    // Pass the job's new due time to the bucket, because a claim that is already in flight cannot have seen it.
    if (settlement.delayMs !== undefined) bucket.dueAgain(settlement.delayMs);
    // The undo runs as another execution of the job, which keeps its old due time.
    else if (beginsUndo) bucket.dueAgain(undefined);
  }

  #lost(bucket: WorkerBucket, outcome: Outcome): void {
    const { events, lateOutcomes } = this.parts;
    const { job, settlement, beganMs, late } = outcome;
    bucket.outbox.remove(outcome);
    // The claim may have been lost to a cancellation, which keeps the job's permits until this node releases them.
    this.#releaseKept(outcome);
    // The job never started, so there is no lost execution to report.
    if (!job.begun && beganMs === undefined) return;
    emitLost(events, job, 'claim', bucket.ref);
    if (late ?? settlement.outcome !== 'released')
      lateOutcomes.record(late ?? toLateOutcome(settlement), 'lost');
  }

  #releaseKept({ job, isHandlerRunning }: Outcome): void {
    if (job.turns && !isHandlerRunning) this.parts.limits.releaseKept(job);
  }

  /**
   * Wakes this bucket and other nodes, once for the whole batch, if jobs were released. A release counts even if the
   * database reported its claim as lost. An earlier try may have released the job, which leaves no record if the job
   * never started.
   */
  #wakeAfterReleases(bucket: WorkerBucket, outcomes: readonly Outcome[]): void {
    if (outcomes.some(({ settlement, commit }) => settlement.outcome === 'released' && commit === 'answered'))
      bucket.dueAgain(undefined);
  }

  /**
   * Sends wakeups for the jobs of failure handlers. These jobs are inserted by the request that dead-letters the failed
   * job, so the normal enqueue path sends no wakeup.
   */
  #wakeFailureHandlers(jobs: ExchangeAnswer['spawned'], tookMs: number): void {
    const streams = new Map(jobs.map((job) => [`${job.priority}${job.lane}`, job]));
    const hint = tookMs > SLOW_EXCHANGE_MS ? { behind: true } : {};
    for (const { lane, priority } of streams.values()) this.parts.messages.newWork(lane, priority, hint);
  }

  async #failed(bucket: WorkerBucket, batch: Batch, error: unknown): Promise<void> {
    const { outbox, recordFailures } = bucket;
    const { outcomes, progress } = batch;
    const kind = faultKindOf(error);
    recordFailures.failed('exchange', error, this.parts.clock.monotonicMs(), kind === 'bad_row');
    if (kind === 'unknown') for (const outcome of outcomes) outcome.commit = 'unknown';
    if (!(await this.#isFaultOfOutcomes(bucket, batch, error))) return outbox.putBack(batch);
    // Retry without a backoff, because each try narrows down the rejected outcome and the other outcomes are waiting.
    // The batch's progress reports are dropped, because they are not worth a second try.
    recordFailures.endWait();
    const [only] = outcomes;
    if (!only) recordFailures.worked('exchange');
    else if (outcomes.length + progress.length > 1) outbox.halve(outcomes);
    else this.#refusedAlone(bucket, only, error);
  }

  /**
   * Returns true if the outcomes caused the batch to fail, and false if every request would fail. The error cannot show
   * that, because a trigger may raise any error, so the test is whether an empty request succeeds. Before that test,
   * the store gets a chance to repair the cause.
   */
  async #isFaultOfOutcomes(bucket: WorkerBucket, batch: Batch, error: unknown): Promise<boolean> {
    const { exchanger, clock } = this.parts;
    const kind = faultKindOf(error);
    if (kind === 'bad_row') return true;
    if (kind === 'unavailable' && batch.kind === 'locked') {
      bucket.outbox.noteLockTimeout(clock.monotonicMs());
      return false;
    }
    const repair = this.parts.store.repairFor?.(error);
    if (repair && !(await this.#succeeds(repair))) return false;
    if (kind !== 'fatal' && batch.kind !== 'split' && bucket.recordFailures.count < FAILURES_BEFORE_SUSPICION)
      return false;
    try {
      await exchanger.exchange(bucket.request({}));
      return true;
    } catch {
      return false;
    }
  }

  async #succeeds(repair: Repair): Promise<boolean> {
    try {
      await repair.run();
      return true;
    } catch (error) {
      this.parts.faults.failed(repair.name, error);
      return false;
    }
  }

  #refusedAlone({ outbox, ref }: WorkerBucket, outcome: Outcome, error: unknown): void {
    const { clock, faults } = this.parts;
    const nowMs = clock.monotonicMs();
    // A server error never counts against the outcome, even if other outcomes succeed: on a full disk, smaller outcomes
    // may still fit.
    if (isServerFault(error)) return outbox.waitForServer(outcome, nowMs);
    const kind = faultKindOf(error);
    const mayBeGeneral =
      kind === 'fatal' ? !mayBeOneRow(error) : kind === 'unavailable' || kind === 'unknown';
    if (kind !== 'bad_row' && outbox.backOff(outcome, mayBeGeneral, nowMs)) return;
    const { message } = describeError(error);
    if (!outbox.giveUp(outcome, message, nowMs)) return;
    const line =
      `Job ${outcome.job.id} has ended, but its status stays "running", because the database rejects even ` +
      `the attempt to mark it as failed. Fix the trigger or constraint that raises this error: ${message}`;
    faults.failed(STUCK, new Error(line), PARKED_MS, ref.id);
  }
}

/**
 * Returns the settlement to send. For a job that was claimed ahead, it adds how long ago the handler started, because
 * the database does not know that.
 */
function settlementOf({ settlement, job, beganMs }: Outcome, nowMs: number): Settlement {
  return job.begun || beganMs === undefined ? settlement : { ranMs: nowMs - beganMs, ...settlement };
}

/**
 * Returns true if the batch's request may take long, because it waits for locked jobs or looks up outcomes after a lost
 * reply.
 */
function mayTakeLong({ outbox }: WorkerBucket, { kind, outcomes }: Batch): boolean {
  return kind === 'locked' || outbox.isLastFlush || outcomes.some(({ commit }) => commit === 'unknown');
}

function unanswered(batch: Batch): Batch {
  return { ...batch, outcomes: batch.outcomes.filter(({ commit }) => commit !== 'answered') };
}
