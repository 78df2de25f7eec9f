import { type ResolvedBackoff } from '../../jobs/backoff.js';
import { type JobStatus, type TerminalJobStatus } from '../../jobs/job-status.js';
import { LogTail } from '../../jobs/log-tail.js';
import { type PriorityRank } from '../../jobs/priority.js';
import { STEPS_MARK } from '../../jobs/steps.js';
import { type JobTurns } from '../../jobs/turns.js';
import {
  type ClaimedJob,
  type ExecutionView,
  type JobView,
  type NewJob,
  type StoredLogLine,
  type WaitingFor,
} from '../../store/job-store.js';
import { type UndoCause } from '../../worker/steps/records.js';
import { ListedSteps } from './listed-steps.js';

/** What executions of the list call their node. */
export const LIST_NODE = 'testing';

/** When a job is due that waits without a timer, as in the database. */
const NEVER_DUE = new Date('9999-01-01T00:00:00Z');

/** A job of the list: one object from enqueue to the end, and on in the dead letter. Values are kept as JSON text, as in a database. */
export class ListedJob {
  readonly id: string;
  readonly createdAt: Date;
  readonly executions: ExecutionView[] = [];
  readonly log = new LogTail<StoredLogLine>();
  readonly steps = new ListedSteps();
  /** Never `waiting`, which a job becomes by time alone: see {@link ListedJob.statusAt}. */
  status: JobStatus = 'pending';
  scheduledAt: Date;
  claimSeq = 0;
  pauseRequested = false;
  begunAt: Date | undefined;
  endedAt: Date | undefined;
  begun = 0;
  failures = 0;
  result: string | undefined;
  error: string | undefined;
  progress: string | undefined;
  limits: JobTurns | undefined;
  /** The first of the outcomes in a row that said that a service is down. */
  outageSince: Date | undefined;
  /** It has failed, and holds its line no more. */
  unblocked = false;
  #hasWaited = false;

  /** @param signalsBefore - so many signals were sent before its enqueue. */
  constructor(
    readonly job: NewJob,
    now: Date,
    readonly signalsBefore: number,
  ) {
    this.id = job.id;
    this.createdAt = now;
    this.limits = job.limits;
    this.scheduledAt = job.runAt ?? new Date(now.getTime() + job.delayMs);
  }

  get isLive(): boolean {
    return this.status === 'pending' || this.status === 'running' || this.status === 'paused';
  }

  get priority(): PriorityRank {
    return this.job.priority;
  }

  /** The jobs of a batch without a parent have the batch in its place, as in the database. */
  get parentId(): string | undefined {
    return (this.job.parent ?? this.job.batch)?.id;
  }

  /** It has been at a wait or is being undone, so its next start goes on with work that has begun. */
  get isResumed(): boolean {
    return this.#hasWaited || this.steps.undo === 'begun';
  }

  /** It has left at a wait, and nothing has come. */
  sleepsAt(now: Date): boolean {
    return this.steps.waits && this.status !== 'running' && this.scheduledAt > now;
  }

  /** It is due, and its limits say when it starts. */
  needsTurnsAt(now: Date): boolean {
    return this.status === 'pending' && this.limits !== undefined && this.scheduledAt <= now;
  }

  statusAt(now: Date): JobStatus {
    return this.needsTurnsAt(now) || (this.status === 'pending' && this.sleepsAt(now))
      ? 'waiting'
      : this.status;
  }

  isHeldBy(claimSeq: string): boolean {
    return this.status === 'running' && String(this.claimSeq) === claimSeq;
  }

  begin(now: Date): ClaimedJob {
    this.status = 'running';
    this.claimSeq += 1;
    this.begun += 1;
    this.begunAt = now;
    const { job } = this;
    return {
      id: job.id,
      name: job.name,
      version: job.version + (this.steps.isMarked ? STEPS_MARK : 0),
      lane: job.lane,
      priority: job.priority,
      begun: true,
      claimSeq: String(this.claimSeq),
      payload: JSON.parse(job.payload) as unknown,
      scheduledAt: this.scheduledAt,
      place: this.scheduledAt.toISOString(),
      createdAt: this.createdAt,
      waitedMs: Math.max(0, now.getTime() - this.scheduledAt.getTime()),
      executions: this.begun,
      failures: this.failures,
      crashes: 0,
      maxRetries: job.maxRetries,
      backoff: copyOf(job.backoff),
      timeoutMs: job.timeoutMs,
      businessKey: job.businessKey,
      idempotencyKey: job.idempotencyKey?.key,
      tags: job.tags,
      metadata: parsed(job.metadata),
      trace: job.trace,
      parentId: this.parentId,
      lastError: this.error,
      outageMs: this.outageSince && now.getTime() - this.outageSince.getTime(),
      turns: this.limits?.turns,
      limitKey: job.limitKey,
    };
  }

  /** Back from its execution, to be claimed again; paused, if that was asked for meanwhile. */
  giveBack(): void {
    this.status = this.pauseRequested ? 'paused' : 'pending';
    this.begunAt = undefined;
    this.pauseRequested = false;
    this.steps.waits = false;
  }

  /** Back from its execution, until its first timer or a wake. */
  leaveAtWait(now: Date): void {
    this.giveBack();
    this.scheduledAt = this.steps.woken ? now : (this.steps.firstTimer ?? NEVER_DUE);
    this.#hasWaited = true;
    this.steps.waits = true;
    this.steps.woken = false;
  }

  /** It stays live, and its next execution undoes it. */
  beginUndo(cause: UndoCause, now: Date): void {
    this.giveBack();
    this.failures = 0;
    if (this.scheduledAt > now) this.scheduledAt = now;
    this.steps.beginUndo(cause, now);
  }

  /** It has ended for good. */
  end(status: TerminalJobStatus, now: Date): void {
    this.status = status;
    this.endedAt = now;
    this.outageSince = undefined;
    this.unblocked = false;
    this.#hasWaited = false;
    this.steps.jobEnded();
    // Only the dead letter keeps turns, for a redrive.
    if (status !== 'failed') this.limits = undefined;
    this.pauseRequested = false;
  }

  /** Writes down how the running execution ended. */
  close(outcome: ExecutionView['outcome'], error: string | undefined, now: Date): void {
    this.executions.push({ ...this.#execution(outcome), error, endedAt: now });
  }

  /** The last execution included that still runs. */
  allExecutions(): ExecutionView[] {
    return this.status === 'running'
      ? [...this.executions, this.#execution('running')]
      : [...this.executions];
  }

  view(now: Date, waitingFor?: WaitingFor): JobView {
    const { job } = this;
    return {
      id: job.id,
      name: job.name,
      version: job.version,
      status: this.statusAt(now),
      lane: job.lane,
      priority: job.priority,
      payload: JSON.parse(job.payload) as unknown,
      result: parsed(this.result),
      error: this.error,
      progress: parsed(this.progress),
      scheduledAt: this.scheduledAt,
      createdAt: this.createdAt,
      begunAt: this.begunAt,
      endedAt: this.endedAt,
      node: this.begunAt && LIST_NODE,
      executions: this.begun,
      failures: this.failures,
      crashes: 0,
      claimSeq: String(this.claimSeq),
      maxRetries: job.maxRetries,
      businessKey: job.businessKey,
      tags: job.tags,
      metadata: parsed(job.metadata),
      parentId: this.parentId,
      pauseRequested: this.pauseRequested,
      ...(waitingFor && { waitingFor }),
      ...(this.steps.undo === 'begun' && { undoing: true }),
    };
  }

  #execution(outcome: ExecutionView['outcome']): ExecutionView {
    return {
      jobId: this.id,
      claimSeq: String(this.claimSeq),
      number: this.begun,
      node: LIST_NODE,
      outcome,
      error: undefined,
      beganAt: this.begunAt,
      endedAt: undefined,
      lateOutcome: undefined,
      lateError: undefined,
      lateAt: undefined,
    };
  }
}

function copyOf(backoff: ResolvedBackoff | undefined): ResolvedBackoff | undefined {
  return backoff && { ...backoff };
}

function parsed(text: string | undefined): unknown {
  return text === undefined ? undefined : (JSON.parse(text) as unknown);
}
