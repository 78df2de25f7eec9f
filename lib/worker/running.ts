/** The executions that hold slots, and the events that tell of them. */
import { RenewedMap } from '../support/collections/renewed-map.js';
import { recurrenceOf } from '../jobs/recurrence.js';
import type { EngineEvents } from '../events/engine-events.js';
import type { ExecutionEvent } from '../events/ratchet-event-map.js';
import type { BucketRef } from '../store/membership.js';
import type { ClaimedJob, ClaimRef, ProgressReport, Settlement } from '../store/exchange.js';
import type { LateOutcome } from '../store/job-queue.js';
import { Waiters } from '../support/timing/clock.js';
import type { Execution, ExecutionListener, Executor } from './execution/execution.js';
import { logFailure, outcomeOf } from './execution/outcome.js';
import { type LateCause, lateOf, type LateOutcomes } from './late-outcomes.js';
import type { NodeLimits } from './node-limits.js';
import type { NodeTally } from './node/node-tally.js';
import type { JobFacts, Outbox, Outcome } from './outbox.js';
import { type BucketSlots, Suspects } from './slots.js';
import type { NodeBasics } from './node-basics.js';

/** An execution whose handler has not ended. */
export interface SlotHolder {
  readonly job: ClaimedJob;
  readonly ageMs: number;
  /** It was canceled, timed out or lost, and goes on. */
  readonly aborted: boolean;
  readonly awaitsTransaction: boolean;
}

/** Wakes a job that waits for its children. */
export interface ParentWaker {
  childEnded(jobId: string): void;
}

export interface RunningParts extends Pick<NodeBasics, 'clock' | 'events'> {
  readonly executor: Executor;
  readonly suspects: Suspects;
  readonly limits: NodeLimits;
  readonly lateOutcomes: LateOutcomes;
  readonly tally: NodeTally | undefined;
  readonly waker: ParentWaker | undefined;
}

export interface RunningListener {
  /** There is something new in the outbox. */
  readonly onReport: () => void;
  /** A job with limits no longer waits for its transaction. */
  readonly onLateStart: () => void;
  readonly onSlotFree: (tookMs: number, nowMs: number) => void;
  /** A job was given back by a transaction of its own, and is due again after that. */
  readonly onDueIn: (delayMs: number) => void;
}

/** A claim `stands` until an outcome speaks for it, its own transaction has `committed` one, or it is no longer ours. */
type ClaimState = 'stands' | Outcome | 'committed' | LateCause;

/** The executions of one bucket, each with a slot until its handler ends. What they report goes into the outbox: one outcome a claim. */
export class RunningJobs implements ExecutionListener {
  readonly #claims = new RenewedMap<Execution, ClaimState>();
  readonly #emptyWaiters = new Waiters();

  constructor(
    private readonly parts: RunningParts,
    private readonly bucket: BucketRef,
    private readonly slots: BucketSlots,
    private readonly outbox: Outbox,
    private readonly listener: RunningListener,
  ) {}

  get size(): number {
    return this.#claims.size;
  }

  /** A handler's own transaction may be committing its outcome now. */
  get committing(): boolean {
    for (const { commit } of this.#claims.keys()) if (commit === 'pending') return true;
    return false;
  }

  /** A job with limits still waits for its transaction, so its handler has not been called. */
  get awaitsStart(): boolean {
    for (const { job, awaitsTransaction } of this.#claims.keys())
      if (job.turns && awaitsTransaction) return true;
    return false;
  }

  holders(): SlotHolder[] {
    const nowMs = this.parts.clock.monotonicMs();
    return [...this.#claims.keys()].map((execution) => ({
      job: execution.job,
      ageMs: nowMs - execution.beganMs,
      aborted: !this.#stands(execution),
      awaitsTransaction: execution.awaitsTransaction,
    }));
  }

  /** Claims that are ours and have no outcome yet. */
  standing(): ClaimRef[] {
    return this.holders().flatMap(({ job, aborted }) => (aborted ? [] : [job]));
  }

  whenEmpty(): Promise<void> {
    return this.#emptyWaiters.wait(this.size === 0);
  }

  /** Calls the handler before it returns. */
  start(job: ClaimedJob, bufferedMs: number): void {
    const { executor, events, suspects } = this.parts;
    const execution = executor.prepare(job, this);
    this.#claims.set(execution, 'stands');
    this.slots.take();
    this.parts.tally?.started(job.lane, job.waitedMs + bufferedMs);
    if (Suspects.is(job)) suspects.began();
    tellStarted(events, job, job.waitedMs + bufferedMs, this.bucket);
    execution.run();
  }

  /** True when something was told to stop. */
  abort(kind: LateCause | 'shutdown', which: (job: ClaimedJob) => boolean = () => true): boolean {
    const told = this.#interruptible().filter(({ job }) => which(job));
    for (const execution of told) {
      if (kind !== 'shutdown' && this.#stands(execution)) this.#lose(execution, kind);
      execution.abort(kind);
    }
    return told.length > 0;
  }

  /** Gives the claims back, uncharged, and returns how many. Their handlers go on until they are aborted, but speak for nothing. */
  release(): number {
    const standing = this.#interruptible().filter((execution) => this.#stands(execution));
    for (const execution of standing) {
      const { job, beganMs } = execution;
      execution.handedBack();
      this.#claims.set(execution, this.outbox.add(job, releaseOf(job, this.bucket), beganMs));
    }
    return standing.length;
  }

  began({ job }: Execution): void {
    if (job.turns) this.listener.onLateStart();
  }

  progressed(report: ProgressReport): void {
    this.outbox.report(report);
    this.listener.onReport();
  }

  decided(execution: Execution, settlement: Settlement): void {
    const { job, beganMs } = execution;
    const tookMs = this.parts.clock.monotonicMs() - beganMs;
    if (execution.commit === 'done') {
      this.#claims.set(execution, 'committed');
      this.parts.tally?.settled(job.lane, settlement.outcome, tookMs);
      tellSettled(this.parts.events, { job, beganMs, tookMs }, settlement, this.bucket);
      if (job.parentId) this.parts.waker?.childEnded(job.id);
      if (job.turns) this.parts.limits.freed(job.turns);
      if (settlement.delayMs !== undefined) this.listener.onDueIn(settlement.delayMs);
    } else if (this.#stands(execution)) {
      const outcome = this.outbox.add(job, settlement, beganMs, tookMs);
      outcome.isHandlerRunning = true;
      this.#claims.set(execution, outcome);
      this.listener.onReport();
    } else this.#late(execution, lateOf(settlement));
  }

  ended(execution: Execution, late: LateOutcome | undefined): void {
    // A transaction that found its claim gone, before or after its handler.
    if (execution.commit === 'none' && this.#stands(execution)) this.#lose(execution, 'lost');
    if (late) this.#late(execution, late);
    this.#handlerEnded(execution);
    this.#claims.delete(execution);
    this.slots.giveBack();
    if (Suspects.is(execution.job)) this.parts.suspects.ended();
    const nowMs = this.parts.clock.monotonicMs();
    this.listener.onSlotFree(nowMs - execution.beganMs, nowMs);
    if (this.size === 0) this.#emptyWaiters.tell();
  }

  /** Releases the permits that the handler has kept. While its outcome has no answer, the recorder does that later. */
  #handlerEnded(execution: Execution): void {
    const state = this.#claims.get(execution);
    if (typeof state === 'object') state.isHandlerRunning = false;
    const mayHaveKept = typeof state === 'object' ? state.commit === 'answered' : state !== 'committed';
    if (mayHaveKept && execution.job.turns) this.parts.limits.releaseKept(execution.job);
  }

  #stands(execution: Execution): boolean {
    return this.#claims.get(execution) === 'stands';
  }

  /** One that may be committing is the database's to decide: it is recorded, or a failure follows soon. */
  #interruptible(): Execution[] {
    return [...this.#claims.keys()].filter(({ commit }) => commit !== 'pending');
  }

  #lose(execution: Execution, cause: LateCause): void {
    this.#claims.set(execution, cause);
    tellLost(this.parts.events, execution.job, cause === 'canceled' ? cause : 'claim', this.bucket);
  }

  #late(execution: Execution, late: LateOutcome): void {
    const state = this.#claims.get(execution);
    if (typeof state === 'object' && state.commit !== 'answered') state.late ??= late;
    else this.parts.lateOutcomes.record(late, state === 'canceled' || state === 'lost' ? state : undefined);
  }
}

/** The text is kept only of a claim that had begun, and as a rule those are given back by a node that stops. */
export function releaseOf({ id, claimSeq }: ClaimRef, { node }: BucketRef): Settlement {
  return { id, claimSeq, outcome: 'released', error: `node ${node.id} shut down; job released` };
}

/** Whose claim it is. */
type Holder = Pick<BucketRef, 'id' | 'node'>;

/** The events of an execution are made only when somebody listens. */
export function tellStarted(events: EngineEvents, job: ClaimedJob, waitedMs: number, bucket: Holder): void {
  events.meter?.started(job, waitedMs);
  if (events.heard('claimed')) events.emit('claimed', Object.assign(eventOf(job, bucket), { waitedMs }));
}

export function tellLost(
  events: EngineEvents,
  job: JobFacts,
  reason: 'canceled' | 'claim',
  bucket: Holder,
): void {
  if (events.heard('lost')) events.emit('lost', Object.assign(eventOf(job, bucket), { reason }));
}

/**
 * Only once the outcome is durable: until then a node that dies makes it untrue.
 *
 * @param beginsUndo - the store has answered that this failure leaves the job live, to be undone.
 */
export function tellSettled(
  events: EngineEvents,
  { job, beganMs, tookMs }: Pick<Outcome, 'job' | 'beganMs' | 'tookMs'>,
  settlement: Settlement,
  bucket: Holder,
  beginsUndo = false,
): void {
  const { error, delayMs, advanced } = settlement;
  const outcome = beginsUndo ? 'undoing' : outcomeOf(settlement);
  const failed = outcome === 'failed' || outcome === 'retried' || beginsUndo;
  const failures = (advanced ? 0 : job.failures) + (failed ? 1 : 0);
  const begun = job.begun || beganMs !== undefined;
  if (failed) logFailure(job, settlement, outcome, failures);
  if (begun) events.meter?.settled(job, outcome, tookMs, settlement.outage);
  if (events.heard('settled')) {
    events.emit(
      'settled',
      Object.assign(eventOf(job, bucket), {
        outcome,
        error,
        failures,
        crashes: advanced ? 0 : job.crashes,
        delayMs,
        durationMs: tookMs,
        begun,
      }),
    );
  }
  const { id: jobId, name, lane } = job;
  if (beginsUndo) events.emit('undoing', { jobId, name, lane, cause: 'failed', error: error ?? '' });
  if (outcome === 'undone') events.emit('withdrawn', { jobId, name, lane, running: false });
  if (!job.metadata || (outcome !== 'succeeded' && outcome !== 'failed' && outcome !== 'undone')) return;
  const scheduleId = recurrenceOf(job.metadata)?.scheduleId;
  if (scheduleId !== undefined) events.emit('schedule_job_ended', { scheduleId, jobId });
}

function eventOf(
  { id, name, lane, claimSeq, executions }: JobFacts,
  bucket: Holder,
): ExecutionEvent & { bucket: string } {
  return { jobId: id, name, lane, node: bucket.node.id, claimSeq, execution: executions, bucket: bucket.id };
}
