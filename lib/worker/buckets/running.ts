/**
 * Tracks the running jobs of a bucket, and emits the execution events. `WorkerBucket` starts jobs here. Their outcomes
 * wait in the bucket's `Outbox` until `Recorder` writes them to the database.
 *
 * Each claim must get at most one outcome, and a slot stays taken until the handler has ended.
 */
import type { JobContextOptions } from '../../jobs/definition/job-hooks.js';
import { tenantOf, withTenant } from '../../jobs/values/job-extras.js';
import { defined } from '../../support/collections/defined.js';
import { RenewedMap } from '../../support/collections/renewed-map.js';
import { cancelReasonOf } from '../../jobs/values/cancel-reason.js';
import { recurrenceOf } from '../../jobs/definition/recurrence.js';
import type { EngineEvents } from '../../events/engine-events.js';
import type { ExecutionEvent } from '../../events/ratchet-event-map.js';
import type { BucketRef } from '../../store/nodes/membership.js';
import type { ClaimedJob, ClaimRef, ProgressReport, Settlement } from '../../store/queue/exchange.js';
import type { LateOutcome } from '../../store/queue/job-queue.js';
import { UNCONFIRMED_MS } from '../../store/rules/budgets.js';
import { Waiters } from '../../support/timing/clock.js';
import { ChunkCall } from '../chunks/chunk-call.js';
import type { Chunk } from '../chunks/gathering.js';
import type { Execution, ExecutionListener } from '../execution/execution.js';
import type { Executor } from '../execution/executor.js';
import { logFailure, outcomeOf } from '../execution/outcome.js';
import { type LateCause, toLateOutcome, type LateOutcomes } from './late-outcomes.js';
import type { NodeLimits } from '../limits/node-limits.js';
import type { NodeCounters } from '../basics/node-counters.js';
import type { JobFacts, Outbox, Outcome } from './outbox.js';
import { type BucketSlots, Suspects } from './slots.js';
import type { NodeBasics } from '../basics/node-basics.js';

/** An execution whose handler has not ended. */
export interface SlotHolder {
  readonly job: ClaimedJob;
  readonly ageMs: number;
  /** True if the handler is still running after a cancellation, a timeout, a release or the loss of the claim. */
  readonly aborted: boolean;
  readonly awaitsTransaction: boolean;
  readonly resultWaits: Execution['resultWaits'];
  /** How long the handler has shown no progress. 0 if the job has a timeout. */
  readonly quietMs: number;
}

/** Wakes a job that waits for its children. */
export interface ParentWaker {
  childEnded(jobId: string): void;
  /** Called for each outcome that the recorder has committed. */
  recorded(job: JobFacts, settlement: Settlement): void;
}

export interface RunningParts extends Pick<NodeBasics, 'clock' | 'events'> {
  readonly executor: Executor;
  readonly suspects: Suspects;
  readonly limits: NodeLimits;
  readonly lateOutcomes: LateOutcomes;
  readonly tally: Pick<NodeCounters, 'started' | 'settled'>;
  readonly waker: ParentWaker;
}

export interface RunningListener {
  /** Called when an outcome or a progress report was queued for writing to the database. */
  readonly onReport: () => void;
  /**
   * Called when a job with limits no longer waits for its handler to be called. A handler is called late if it first
   * needs a transaction, its recorded steps or a validated payload.
   */
  readonly onLateStart: () => void;
  readonly onSlotFree: (tookMs: number, nowMs: number) => void;
  /** Called when a handler's own transaction has committed an outcome that makes the job due again after `delayMs`. */
  readonly onDueIn: (delayMs: number) => void;
}

/**
 * The state of a running job's claim:
 *
 * - `held`: The claim is still held and has no outcome yet.
 * - An `Outcome`: This outcome was added to the outbox.
 * - `committed`: The handler's own transaction has committed the outcome.
 * - `canceled` or `lost`: This node no longer holds the claim.
 */
type ClaimState = 'held' | Outcome | 'committed' | LateCause;

/** The executions of one bucket whose handlers have not ended. */
export class RunningJobs implements ExecutionListener {
  readonly #claims = new RenewedMap<Execution, ClaimState>();
  /** For each execution that is part of a chunk, the executions of that chunk that have not ended. */
  readonly #chunks = new Map<Execution, Set<Execution>>();
  /** The executions of each chunk whose handler still waits for `context.run`. */
  readonly #uncalledChunks = new Set<readonly Execution[]>();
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

  /** True if the transaction of some handler may be committing its job's outcome right now. */
  get committing(): boolean {
    for (const { commit } of this.#claims.keys()) if (commit === 'pending') return true;
    return false;
  }

  /** True if some job with limits still waits for a transaction, so the handler has not been called yet. */
  get awaitsStart(): boolean {
    for (const { job, awaitsTransaction } of this.#claims.keys())
      if (job.permits && awaitsTransaction) return true;
    return false;
  }

  /**
   * Returns the jobs whose handlers have not been called yet, for whatever reason. The store allows only a few seconds
   * for a late start, so the jobs that have waited longer are left out.
   */
  uncalledJobs(): ClaimedJob[] {
    const sinceMs = this.parts.clock.monotonicMs() - UNCONFIRMED_MS;
    const executions = [...this.#claims.keys()].filter((execution) => execution.awaitsCall);
    return [...executions, ...[...this.#uncalledChunks].flat()]
      .filter(({ beganMs }) => beganMs > sinceMs)
      .map(({ job }) => job);
  }

  /** Returns one holder for each taken slot. A chunk is represented by its first job. */
  holders(): SlotHolder[] {
    const nowMs = this.parts.clock.monotonicMs();
    return [...this.#claims.keys()].flatMap((execution) => {
      const chunk = this.#chunks.get(execution);
      if (chunk && chunk.values().next().value !== execution) return [];
      return {
        job: execution.job,
        ageMs: nowMs - execution.beganMs,
        aborted: ![...(chunk ?? [execution])].some((one) => this.#isHeld(one)),
        awaitsTransaction: execution.awaitsTransaction,
        resultWaits: execution.resultWaits,
        quietMs: nowMs - Math.max(...[...(chunk ?? [execution])].map((one) => one.quietSinceMs ?? nowMs)),
      };
    });
  }

  jobs(): ClaimedJob[] {
    return [...this.#claims.keys()].map(({ job }) => job);
  }

  /** Returns the claims that this node still holds and that have no outcome yet. */
  heldClaims(): ClaimRef[] {
    return [...this.#claims.keys()].filter((execution) => this.#isHeld(execution)).map(({ job }) => job);
  }

  whenEmpty(): Promise<void> {
    return this.#emptyWaiters.wait(this.size === 0);
  }

  /** Takes a slot and starts the job. The execution begins synchronously, before this method returns. */
  start(job: ClaimedJob, bufferedMs: number): void {
    const { executor, events, suspects } = this.parts;
    const execution = executor.prepare(job, this, bufferedMs);
    this.#claims.set(execution, 'held');
    this.slots.take();
    this.parts.tally.started(job.lane, job.waitedMs + bufferedMs);
    if (Suspects.is(job)) suspects.started();
    emitStarted(events, job, job.waitedMs + bufferedMs, this.bucket);
    execution.run();
  }

  /** Takes one slot, starts an execution for each job of the chunk, and calls the handler once for all of them. */
  startChunk({ handler, jobs, size, isAlone }: Chunk, hooks: JobContextOptions | undefined): void {
    const { executor, events, clock, tally } = this.parts;
    const nowMs = clock.monotonicMs();
    if (isAlone) {
      for (const { job, sinceMs } of jobs) this.start(job, nowMs - sinceMs);
      return;
    }
    const call = new ChunkCall(handler, size);
    const executions = new Set<Execution>();
    this.slots.take();
    const members = jobs.map(({ job, payload, sinceMs }) => {
      const execution = executor.prepare(job, this, nowMs - sinceMs, call.standInFor(job, payload));
      const waitedMs = job.waitedMs + nowMs - sinceMs;
      this.#claims.set(execution, 'held');
      this.#chunks.set(execution, executions.add(execution));
      tally.started(job.lane, waitedMs);
      emitStarted(events, job, waitedMs, this.bucket);
      return execution;
    });
    for (const execution of members) execution.run();
    let isLate = false;
    this.#uncalledChunks.add(members);
    call.start(hooks, () => {
      const hasLimits = members.some(({ job }) => job.permits);
      if (this.#uncalledChunks.delete(members) && isLate && hasLimits) this.listener.onLateStart();
    });
    isLate = true;
  }

  /** Aborts the running jobs that `which` selects. Returns true if at least one job was aborted. */
  abort(kind: LateCause | 'shutdown', which: (job: ClaimedJob) => boolean = () => true): boolean {
    const affected = this.#interruptible().filter(({ job }) => which(job));
    for (const execution of affected) {
      if (kind !== 'shutdown' && this.#isHeld(execution)) this.#lose(execution, kind);
      execution.abort(kind);
    }
    return affected.length > 0;
  }

  /**
   * Releases all claims that have no outcome yet, and returns how many. This does not count as an attempt. The handlers
   * keep running until they are aborted, but can no longer change the jobs.
   */
  release(): number {
    const heldClaims = this.#interruptible().filter((execution) => this.#isHeld(execution));
    for (const execution of heldClaims) {
      const { job, beganMs } = execution;
      execution.markReleased();
      this.#claims.set(execution, this.outbox.add(job, releaseOf(job, this.bucket), beganMs));
    }
    return heldClaims.length;
  }

  began({ job }: Execution): void {
    if (job.permits) this.listener.onLateStart();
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
      this.parts.tally.settled(job.lane, settlement.outcome, tookMs);
      emitSettled(this.parts.events, { job, beganMs, tookMs }, settlement, this.bucket);
      if (job.parentId) this.parts.waker.childEnded(job.id);
      if (job.permits) this.parts.limits.freed(job.permits);
      if (settlement.delayMs !== undefined) this.listener.onDueIn(settlement.delayMs);
    } else if (this.#isHeld(execution)) {
      const outcome = this.outbox.add(job, settlement, beganMs, tookMs);
      outcome.isHandlerRunning = true;
      if (settlement.error !== undefined) outcome.inHandlersContext = execution.hooks?.inHandlersContext;
      this.#claims.set(execution, outcome);
      this.listener.onReport();
    } else this.#late(execution, toLateOutcome(settlement));
  }

  ended(execution: Execution, late: LateOutcome | undefined): void {
    // If a transactional execution ends without an outcome, its claim must have been lost, either before or after the
    // handler ran.
    if (execution.commit === 'none' && this.#isHeld(execution)) this.#lose(execution, 'lost');
    if (late) this.#late(execution, late);
    else if (
      typeof this.#claims.get(execution) === 'string' &&
      !this.#isHeld(execution) &&
      execution.commit !== 'done'
    )
      this.parts.lateOutcomes.noteStopped(execution.job, 'canceled');
    this.#handlerEnded(execution);
    this.#claims.delete(execution);
    if (this.#chunks.size === 0 || !this.#leavesChunkRunning(execution)) this.slots.release();
    if (Suspects.is(execution.job)) this.parts.suspects.ended();
    const nowMs = this.parts.clock.monotonicMs();
    this.listener.onSlotFree(nowMs - execution.beganMs, nowMs);
    if (this.size === 0) this.#emptyWaiters.notify();
  }

  /** Removes an ended execution from its chunk. Returns true if other executions of that chunk still need the slot. */
  #leavesChunkRunning(execution: Execution): boolean {
    const chunk = this.#chunks.get(execution);
    this.#chunks.delete(execution);
    return chunk !== undefined && chunk.delete(execution) && chunk.size > 0;
  }

  /**
   * Releases the permits of a canceled or timed-out job whose handler has now ended. If the job's outcome is not
   * written yet, `Recorder` releases them later.
   */
  #handlerEnded(execution: Execution): void {
    const state = this.#claims.get(execution);
    if (typeof state === 'object') state.isHandlerRunning = false;
    const mayHaveKept = typeof state === 'object' ? state.commit === 'answered' : state !== 'committed';
    if (mayHaveKept && execution.job.permits) this.parts.limits.releaseKept(execution.job);
  }

  #isHeld(execution: Execution): boolean {
    return this.#claims.get(execution) === 'held';
  }

  /**
   * Returns the executions that may be aborted or released. An execution that may be committing is left out, because
   * only the database knows its result: either the outcome is recorded, or a failure follows soon.
   */
  #interruptible(): Execution[] {
    return [...this.#claims.keys()].filter(({ commit }) => commit !== 'pending');
  }

  #lose(execution: Execution, cause: LateCause): void {
    this.#claims.set(execution, cause);
    emitLost(this.parts.events, execution.job, cause === 'canceled' ? cause : 'claim', this.bucket);
  }

  #late(execution: Execution, late: LateOutcome): void {
    const state = this.#claims.get(execution);
    if (typeof state === 'object' && state.commit !== 'answered') state.late ??= late;
    else this.parts.lateOutcomes.record(late, state === 'canceled' || state === 'lost' ? state : undefined);
  }
}

/**
 * Returns the outcome that releases a claimed job, so that the job can run again. The error message in the outcome
 * always says that the node shut down. That message is stored only for jobs that have started, and those are usually
 * released because of a shutdown.
 */
export function releaseOf({ id, claimSeq }: ClaimRef, { node }: BucketRef): Settlement {
  return { id, claimSeq, outcome: 'released', error: `Node ${node.id} shut down, so the job was released.` };
}

/** The bucket and the node that hold a claim. */
type Holder = Pick<BucketRef, 'id' | 'node'>;

/** Reports the start of an execution. To save work, the event object is built only if the event has listeners. */
export function emitStarted(events: EngineEvents, job: ClaimedJob, waitedMs: number, bucket: Holder): void {
  events.meter?.started(job, waitedMs);
  if (events.hasListeners('job_started'))
    events.emit('job_started', Object.assign(eventOf(job, bucket), { waitedMs, priority: job.priority }));
}

export function emitLost(
  events: EngineEvents,
  job: JobFacts,
  reason: 'canceled' | 'claim',
  bucket: Holder,
): void {
  if (events.hasListeners('lost')) events.emit('lost', Object.assign(eventOf(job, bucket), { reason }));
}

/**
 * Logs and emits the outcome of an execution. Call it only after the outcome is committed, because a crash before the
 * commit would make the events untrue.
 *
 * @param beginsUndo - True if the job has failed or was canceled, but stays live to run the compensations of its steps.
 */
export function emitSettled(
  events: EngineEvents,
  {
    job,
    beganMs,
    tookMs,
    inHandlersContext,
  }: Pick<Outcome, 'job' | 'beganMs' | 'tookMs' | 'inHandlersContext'>,
  settlement: Settlement,
  bucket: Holder,
  beginsUndo = false,
): void {
  const { error, delayMs, advanced } = settlement;
  const outcome = beginsUndo ? 'undoing' : outcomeOf(settlement);
  const failed = outcome === 'failed' || outcome === 'retried' || (beginsUndo && !settlement.byHandler);
  const failures = (advanced ? 0 : job.failures) + (failed ? 1 : 0);
  const started = job.started || beganMs !== undefined;
  if (failed && inHandlersContext)
    inHandlersContext(() => logFailure(job, settlement, outcome, failures, events.logger));
  else if (failed) logFailure(job, settlement, outcome, failures, events.logger);
  if (started) events.meter?.settled(job, outcome, tookMs, settlement.outage && !settlement.isHeld);
  if (events.hasListeners('settled')) {
    events.emit(
      'settled',
      Object.assign(eventOf(job, bucket), {
        outcome,
        error,
        failures,
        crashes: advanced ? 0 : job.crashes,
        delayMs,
        durationMs: tookMs,
        started,
      }),
    );
  }
  const { id: jobId, name, lane } = job;
  const tenant = job.metadata ? tenantOf(job.metadata) : undefined;
  const isCancel = settlement.steps === 'canceled';
  if (isCancel) {
    const canceled = defined({ jobId, name, lane, tenant, reason: cancelReasonOf(error) });
    if (beginsUndo) events.emit('undoing', { ...canceled, cause: 'canceled' });
    else events.emit('job_canceled', { ...canceled, running: false });
  } else if (beginsUndo)
    events.emit('undoing', withTenant({ jobId, name, lane, cause: 'failed', error: error ?? '' }, tenant));
  const scheduleId = job.metadata ? recurrenceOf(job.metadata)?.scheduleId : undefined;
  if (scheduleId === undefined) return;
  const hasEnded = !beginsUndo && (outcome === 'succeeded' || outcome === 'failed' || isCancel);
  events.emit(hasEnded ? 'schedule_job_ended' : 'schedule_job_requeued', { scheduleId, jobId });
}

function eventOf(
  { id, name, lane, claimSeq, executions: execution, metadata }: JobFacts,
  bucket: Holder,
): ExecutionEvent & { bucket: string } {
  const event = { jobId: id, name, lane, node: bucket.node.id, claimSeq, execution, bucket: bucket.id };
  return metadata ? withTenant(event, tenantOf(metadata)) : event;
}
