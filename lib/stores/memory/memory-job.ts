/** One job of the memory store, from its enqueue until retention deletes it. Values are kept as JSON text, and views are copies. */
import { performance } from 'node:perf_hooks';
import type { JobStatus } from '../../jobs/job-status.js';
import { LogTail } from '../../jobs/log-tail.js';
import type { PriorityRank } from '../../jobs/priority.js';
import type { ExecutionView, JobView } from '../../store/job-control.js';
import type { LogLimits, StoredLogLine } from '../../store/job-logs.js';
import type { NewJob } from '../../store/new-job.js';
import { parsed, plainAttributesOf, shownAttributesOf } from '../../store/rules/claims.js';
import {
  type EnqueuedJob,
  type Execution,
  executionOf,
  isLive,
  type JobState,
  newJobState,
  statusAt,
} from '../../store/rules/job-state.js';
import type { JobSteps } from './steps/job-steps.js';

export interface StoredExecution extends Execution {
  late?: { readonly outcome: string; readonly error: string | undefined; readonly at: Date };
  /** The job's undo began when this execution ended. */
  readonly beganUndo?: boolean;
}

export class MemoryJob {
  readonly id: string;
  readonly priority: PriorityRank;
  readonly job: EnqueuedJob;
  /** Only `JobTable` replaces the state, because its indexes depend on it. */
  state: JobState;
  /** The executions that have ended, oldest first. */
  executions: StoredExecution[] = [];
  log: LogTail<StoredLogLine> | undefined;
  steps: JobSteps | undefined;
  /** The monotonic time of its enqueue. Signals count from then. */
  readonly calledAtMs: number;

  constructor(job: NewJob, now: Date) {
    this.id = job.id;
    this.calledAtMs = job.calledAtMs ?? performance.now();
    this.priority = job.priority;
    const copies = {
      ...plainAttributesOf(job),
      tags: [...job.tags],
      backoff: job.backoff && { ...job.backoff },
    };
    this.job = { ...job, ...copies, createdAt: now };
    this.state = newJobState(job, now);
  }

  get createdAt(): Date {
    return this.job.createdAt;
  }

  get scheduledAt(): Date {
    return this.state.scheduledAt;
  }

  get isLive(): boolean {
    return isLive(this.state);
  }

  statusAt(now: Date): JobStatus {
    return statusAt(this.state, now);
  }

  view(now: Date): JobView {
    const { job, state } = this;
    return {
      id: job.id,
      name: job.name,
      version: job.version,
      status: statusAt(state, now),
      lane: state.lane,
      priority: job.priority,
      payload: parsed(job.payload),
      result: parsed(state.result) ?? undefined,
      error: state.error,
      progress: parsed(state.progress) ?? undefined,
      scheduledAt: state.scheduledAt,
      createdAt: job.createdAt,
      begunAt: state.begunAt,
      endedAt: state.endedAt,
      node: state.node,
      executions: state.executions,
      failures: state.failures,
      crashes: state.crashes,
      claimSeq: String(state.claimSeq),
      ...shownAttributesOf(job),
      pauseRequested: state.pauseRequested,
      ...(state.undo === 'begun' && { undoing: true }),
    };
  }

  /** Skips a line that the log already has. */
  addLogLine(given: StoredLogLine, { logLines, logBytes }: LogLimits): void {
    const line = { ...given, at: new Date(given.at) };
    const known = (this.log ??= new LogTail()).lines;
    const index = known.findLastIndex((one) => compareLines(one, line) <= 0);
    if (known[index] && compareLines(known[index], line) === 0) return;
    if (index === known.length - 1) return this.log.add(line, logLines, logBytes);
    // A superseded worker can send its lines after those of the next claim. The log is then rebuilt in order.
    this.log = new LogTail();
    for (const one of known.toSpliced(index + 1, 0, line)) this.log.add(one, logLines, logBytes);
  }

  /** Includes the execution that is running. */
  executionViews(): ExecutionView[] {
    const { state } = this;
    const running =
      state.status === 'running' && state.begunAt ? [executionOf(state, 'running', undefined)] : [];
    return [...this.executions, ...running].map((execution: StoredExecution) => {
      const { claimSeq, number, node, outcome, error, beganAt, endedAt, late } = execution;
      const times = { beganAt, endedAt, lateAt: late?.at };
      const lateOutcome = { lateOutcome: late?.outcome, lateError: late?.error };
      return { jobId: this.id, claimSeq, number, node, outcome, error, ...times, ...lateOutcome };
    });
  }
}

function compareLines(one: StoredLogLine, other: StoredLogLine): number {
  return Number(one.claimSeq) - Number(other.claimSeq) || one.number - other.number;
}
