/**
 * The recorder is the loop that writes the outcomes and progress of a node's jobs to the database. Each bucket collects
 * its unwritten outcomes in an outbox. The recorder takes them out in batches, and sends each batch as a single
 * request.
 *
 * No outcome may be dropped before the database has replied, and a rejected outcome must not hold up the others.
 */
import type { WorkerSettings } from '../../settings/worker-settings.js';
import type { JobQueue } from '../../store/queue/job-queue.js';
import type { StoreConnection } from '../../store/store.js';
import { defined } from '../../support/collections/defined.js';
import { describeError } from '../../errors/describe-error.js';
import { tenantOf } from '../../jobs/values/job-extras.js';
import type { ExchangeAnswer, Settlement } from '../../store/queue/exchange.js';
import { faultKindOf, isServerFault, mayBeOneRow } from '../../store/faults/store-fault.js';
import type { Repair } from '../../store/upkeep/store-upkeep.js';
import { Alarm, type Clock, realTime } from '../../support/timing/clock.js';
import { Loop } from '../../support/timing/loop.js';
import type { WorkerBucket } from '../buckets/bucket.js';
import { outcomeOf } from '../execution/outcome.js';
import { toLateOutcome, type LateOutcomes } from '../buckets/late-outcomes.js';
import type { NodeLimits } from '../limits/node-limits.js';
import type { NodeCounters } from '../basics/node-counters.js';
import { type Batch, type Outcome, PARKED_MS } from '../buckets/outbox.js';
import { type ParentWaker, emitLost, emitSettled } from '../buckets/running.js';
import type { OrphanedClaims } from '../claiming/orphaned-claims.js';
import { Suspects } from '../buckets/slots.js';
import type { NodeBasics } from '../basics/node-basics.js';

/**
 * After this many failed writes in a row, the recorder tests whether one of the job outcomes is causing the failures.
 * It does so whatever the error was.
 */
const FAILURES_BEFORE_SUSPICION = 4;
/**
 * If a request that inserts jobs takes this long, workers may already have claimed later jobs by the time it commits.
 * Their claims would then skip the new jobs, so the wakeup must tell them to look further back.
 */
const SLOW_EXCHANGE_MS = 100;
/**
 * The name of an error in the node's health report. It is shown while the database rejects both a job's outcome and the
 * failure that is recorded instead.
 */
const STUCK = 'recording of an outcome';

/** A success waits for further outcomes for at most this long. */
const MAX_DELAY_MS = 40;
/** A success waits for at most this many times as long as its handler ran, so that very short jobs are not held up. */
const DELAY_BY_DURATION = 2;
/** A shorter delay would rarely collect another outcome, and is not worth a timer. */
const MIN_DELAY_MS = 10;
/** Outcomes are delayed only if the previous request was sent within this time. Rarer outcomes would wait in vain. */
const FREQUENT_WITHIN_MS = 50;
/** With this many outcomes, a request costs little for each of them, and is sent at once. */
const ENOUGH_OUTCOMES = 20;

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
  readonly tally: Pick<NodeCounters, 'settled'>;
  readonly waker: ParentWaker;
}

/**
 * Each time this loop runs, every bucket sends the outcomes that it has collected since the last time, and these
 * requests run concurrently. So batches grow with the load. An outcome is sent at once, unless `OutcomeDelay` holds it.
 */
export class Recorder extends Loop {
  /**
   * The buckets that have a slow write of outcomes in flight. The loop does not wait for such a write, and the bucket
   * sends nothing more until it is done.
   */
  readonly #busyOutsideRounds = new Set<WorkerBucket>();
  readonly #delays = new WeakMap<WorkerBucket, OutcomeDelay>();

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
      const { outbox, state } = bucket;
      const delay = this.#delayOf(bucket);
      if (state === 'serving' && delay.holds(outbox.onlyFresh)) continue;
      const waitMs = bucket.recordFailures.waitMs(nowMs);
      const batch = waitMs > 0 ? undefined : outbox.take(nowMs);
      if (batch) delay.sent();
      if (!batch) restMs = Math.min(restMs, waitMs || outbox.dueAtMs() - nowMs);
      else if (mayTakeLong(bucket, batch)) void this.#recordOutsideRounds(bucket, batch);
      else writes.push(this.#record(bucket, batch));
    }
    return writes.length > 0 ? Promise.all(writes) : restMs;
  }

  #delayOf(bucket: WorkerBucket): OutcomeDelay {
    // The delay follows real time, because an app that replaces the `Clock` does not expect outcomes to need a timer.
    const delay = this.#delays.get(bucket) ?? new OutcomeDelay(realTime, this.trigger);
    this.#delays.set(bucket, delay);
    return delay;
  }

  /**
   * Sends a batch of outcomes without making the loop wait, because the request may take seconds and must not delay
   * other buckets.
   */
  async #recordOutsideRounds(bucket: WorkerBucket, batch: Batch): Promise<void> {
    const comesFirst = batch.kind !== 'locked';
    if (comesFirst) this.#busyOutsideRounds.add(bucket);
    else this.trigger();
    await this.#record(bucket, batch);
    if (comesFirst) this.#busyOutsideRounds.delete(bucket);
    this.trigger();
  }

  /**
   * Writes a batch of outcomes. If the reply to an earlier try was lost, it first checks whether they were already
   * written. Never rejects.
   */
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
   * If a handler is still running, as after a timeout, asks the store to keep counting the job against its limits. This
   * is decided just before the outcome is sent, because a handler that obeys its abort signal has usually ended by
   * then. Writing the outcome then frees the job's permits without an extra request.
   */
  #withKeptPermits(outcome: Outcome, settlement: Settlement): Settlement {
    const keepPermitsMs = this.parts.settings.permitGraceMs;
    if (!outcome.isHandlerRunning || !outcome.job.permits || keepPermitsMs === 0) return settlement;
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
        // An earlier try, whose reply was lost, may have committed this outcome since we last checked. The database
        // would report that as a lost claim too, so check again.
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
   * After a reply was lost, finds out which of the outcomes were committed. The other outcomes are sent again the next
   * time the loop runs.
   */
  async #lookUp(bucket: WorkerBucket, batch: Batch, unknown: readonly Outcome[]): Promise<void> {
    const { events, clock } = this.parts;
    const { outbox, recordFailures, ref } = bucket;
    try {
      const unsettled = unknown.map(({ settlement: { id, claimSeq, drop } }) =>
        defined({ id, claimSeq, drop }),
      );
      const answer = await this.parts.orphanedClaims.reconcile([bucket], ref.id, { unsettled });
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
      // The request whose reply was lost may have created jobs for `@OnJobFailure` handlers, so check for work.
      if (recorded.size > 0) bucket.wake();
      events.emit('reconciled', {
        cause: 'unknown_commit',
        buckets: 1,
        orphanedClaims: 0,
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
    if (outcome.job.permits && settlement.isHeld) this.parts.limits.held.add(outcome.job.name);
    if (outcome.job.permits) this.parts.limits.freed(outcome.job.permits);
    // The job was only released to wait for its limits and has not run, so there is nothing to count or emit.
    if (settlement.limits) return;
    this.parts.waker.recorded(outcome.job, settlement);
    const beginsUndo = undoing?.includes(outcome.job.id);
    this.parts.tally.settled(
      outcome.job.lane,
      beginsUndo ? 'undoing' : outcomeOf(settlement),
      outcome.tookMs,
    );
    emitSettled(events, outcome, settlement, bucket.ref, beginsUndo);
    if (late) lateOutcomes.record(late);
    // Pass the job's new due time to the bucket, because a claim that is already in flight cannot have seen it.
    if (settlement.delayMs !== undefined) bucket.dueAgain(settlement.delayMs);
    // The job's steps are undone in another execution, and the job keeps its old due time for that.
    else if (beginsUndo) bucket.dueAgain(undefined);
  }

  #lost(bucket: WorkerBucket, outcome: Outcome): void {
    const { events, lateOutcomes } = this.parts;
    const { job, settlement, beganMs, late } = outcome;
    bucket.outbox.remove(outcome);
    // The job may have been canceled. A canceled job keeps counting against its limits until this node releases its
    // permits.
    this.#releaseKept(outcome);
    // The job never started, so there is no lost execution to report.
    if (!job.started && beganMs === undefined) return lateOutcomes.noteStopped(job, 'released');
    emitLost(events, job, 'claim', bucket.ref);
    // `removeTenant` must also learn of a workflow that has noticed its cancel through a rejected step.
    if (late ?? (settlement.outcome !== 'released' || (!outcome.isHandlerRunning && tenantOf(job.metadata))))
      lateOutcomes.record(late ?? toLateOutcome(settlement), 'lost');
    else if (!outcome.isHandlerRunning) lateOutcomes.noteStopped(job, 'released');
  }

  #releaseKept({ job, isHandlerRunning }: Outcome): void {
    if (job.permits && !isHandlerRunning) this.parts.limits.releaseKept(job);
  }

  /**
   * If any job in the batch of outcomes was released, sends one wakeup to this bucket and to other nodes. This also
   * happens if the database replied that the claim was lost, because an earlier try may already have released the job.
   * That cannot be checked, because releasing a job that never started leaves no trace.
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
    // Retry without a backoff. Each try gets closer to finding the one outcome that the database rejects, and the other
    // outcomes are waiting. The progress reports of the failed request are dropped, because they are not worth a second
    // try.
    recordFailures.endWait();
    const [only] = outcomes;
    if (!only) recordFailures.worked('exchange');
    else if (outcomes.length + progress.length > 1) outbox.halve(outcomes);
    else this.#refusedAlone(bucket, only, error);
  }

  /**
   * Returns true if the request failed because of the outcomes in it, and false if any request would have failed. The
   * error does not tell, because a trigger may raise any error. So this method first lets the store try to repair the
   * cause, and then tests whether an empty request succeeds.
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
    // Never blame the outcome for a problem of the database server, even if other outcomes are written successfully. On
    // a full disk, for example, smaller outcomes may still fit.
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
 * Lets a bucket collect successes for a moment, so that one request records several of them. In a steady stream of
 * jobs, each outcome would otherwise need a round trip and a commit of its own. A crash repeats the jobs whose outcomes
 * are not recorded yet, so the delay must stay short.
 */
export class OutcomeDelay {
  readonly #alarm: Alarm;
  #sentAtMs = -Infinity;
  #isOver = false;

  /** @param onOver - Called when the collected outcomes must be sent. */
  constructor(
    private readonly clock: Clock,
    private readonly onOver: () => void,
  ) {
    this.#alarm = new Alarm(clock);
  }

  /** Returns true if these outcomes should wait for further outcomes. `onOver` is then called in time. */
  holds(outcomes: readonly Outcome[]): boolean {
    if (this.#isOver || outcomes.length === 0 || outcomes.length >= ENOUGH_OUTCOMES) return false;
    if (!this.#alarm.isSet && this.clock.monotonicMs() - this.#sentAtMs > FREQUENT_WITHIN_MS) return false;
    const delayMs = Math.min(...outcomes.map(allowedDelayMs));
    if (delayMs < MIN_DELAY_MS) return false;
    this.#alarm.setIfSooner(delayMs, this.#ring);
    return true;
  }

  /** Notes that a request is being sent. */
  sent(): void {
    this.#alarm.clear();
    this.#isOver = false;
    this.#sentAtMs = this.clock.monotonicMs();
  }

  readonly #ring = (): void => {
    this.#isOver = true;
    this.onOver();
  };
}

/**
 * Returns how long an outcome may wait. An outcome does not wait if it has a result value, which a caller probably
 * awaits, or if a parent job or the next job of a limit depends on it. A job with a business key does not wait either,
 * because an enqueue with that key would be rejected or merged into the finished job.
 */
function allowedDelayMs({ job, settlement, tookMs = 0, commit, skips }: Outcome): number {
  const isPlainSuccess = settlement.outcome === 'succeeded' && settlement.result === undefined;
  const isAwaited = (job.parentId ?? job.permits ?? job.businessKey) !== undefined || Suspects.is(job);
  if (!isPlainSuccess || isAwaited || commit !== 'none' || skips > 0) return 0;
  // Whole milliseconds keep the number of Node's timer lists small.
  return Math.min(MAX_DELAY_MS, Math.floor(DELAY_BY_DURATION * tookMs));
}

/**
 * Returns the outcome in the form that is sent to the store. A job that waited in the node's buffer started later than
 * it was claimed. The database does not know when, so the time since the start is added.
 */
function settlementOf({ settlement, job, beganMs }: Outcome, nowMs: number): Settlement {
  return job.started || beganMs === undefined ? settlement : { ranMs: nowMs - beganMs, ...settlement };
}

/**
 * Returns true if writing this batch of outcomes may take long. That is so if the request waits for locked job rows, or
 * must first check what an earlier try has committed.
 */
function mayTakeLong({ outbox }: WorkerBucket, { kind, outcomes }: Batch): boolean {
  return kind === 'locked' || outbox.isLastFlush || outcomes.some(({ commit }) => commit === 'unknown');
}

function unanswered(batch: Batch): Batch {
  return { ...batch, outcomes: batch.outcomes.filter(({ commit }) => commit !== 'answered') };
}
