/**
 * Represents a job in the memory store, whether or not it has ended. `JobTable` creates and owns every `MemoryJob`. The
 * payload, result and progress are stored as JSON strings, and parsed again each time the job is read.
 */
import type { JobStatus } from '../../jobs/job-status.js';
import { LogTail } from '../../jobs/values/log-tail.js';
import type { PriorityRank } from '../../jobs/definition/priority.js';
import type { ExecutionView, JobView } from '../../store/jobs/job-control.js';
import type { LogLimits, StoredLogLine } from '../../store/jobs/job-logs.js';
import type { NewJob } from '../../store/jobs/new-job.js';
import { plainAttributesOf } from '../../store/rules/claims.js';
import type { ScheduleHold } from '../../store/rules/dormancy.js';
import {
  type EnqueuedJob,
  type Execution,
  executionOf,
  isLive,
  type JobState,
  newJobState,
  statusAt,
} from '../../store/rules/job-state.js';
import { executionViewOf, jobViewOf } from '../../store/rules/views.js';
import { realTime } from '../../support/timing/clock.js';
import type { JobSteps } from './steps/job-steps.js';
import { tenantInText } from '../../jobs/values/job-extras.js';

export interface StoredExecution extends Execution {
  late?: { readonly outcome: string; readonly error: string | undefined; readonly at: Date };
  /** True if the job began to undo its completed steps when this execution ended. */
  readonly beganUndo?: boolean;
}

export class MemoryJob {
  readonly id: string;
  readonly name: string;
  readonly tenant: string | undefined;
  readonly job: EnqueuedJob;
  /** Only `JobTable` may replace the state, because the table's indexes depend on it. */
  state: JobState;
  /** The executions that have ended, oldest first. */
  executions: StoredExecution[] = [];
  log: LogTail<StoredLogLine> | undefined;
  steps: JobSteps | undefined;
  scheduleHold: ScheduleHold | undefined;
  /** The id of a later job of the same `debounce` key that succeeded after this job had run or had been paused. */
  supersededBy: string | undefined;
  /** The time and the id of the last debounced call that was merged into this job. */
  lastCall: Pick<MemoryJob, 'createdAt' | 'id'> | undefined;
  /**
   * The value of `performance.now()` when the job was enqueued. The job can receive signals that were sent after this
   * time.
   */
  readonly calledAtMs: number;

  constructor(job: NewJob, now: Date) {
    this.id = job.id;
    this.name = job.name;
    this.tenant = tenantInText(job.metadata);
    this.calledAtMs = job.calledAtMs ?? realTime.monotonicMs();
    const copies = {
      ...plainAttributesOf(job),
      tags: [...job.tags],
      backoff: job.backoff && { ...job.backoff },
    };
    const { fork: _, ...enqueued } = job;
    this.job = { ...enqueued, ...copies, createdAt: now };
    this.state = newJobState(job, now);
  }

  get createdAt(): Date {
    return this.job.createdAt;
  }

  get priority(): PriorityRank {
    return this.state.priority;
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
    return jobViewOf(this.job, this.state, now);
  }

  /** Adds a line to the job's log in the correct order. A line that is already in the log is ignored. */
  addLogLine(given: StoredLogLine, { logLines, logBytes }: LogLimits): void {
    const line = { ...given, at: new Date(given.at) };
    const known = (this.log ??= new LogTail()).lines;
    const index = known.findLastIndex((existing) => compareLines(existing, line) <= 0);
    if (known[index] && compareLines(known[index], line) === 0) return;
    if (index === known.length - 1) return this.log.add(line, logLines, logBytes);
    // Log lines from an earlier execution can arrive after those of the next execution. Rebuild the log to keep the
    // lines in order.
    this.log = new LogTail();
    for (const existing of known.toSpliced(index + 1, 0, line)) this.log.add(existing, logLines, logBytes);
  }

  /** Lists the job's executions, oldest first, including the execution that is currently running. */
  executionViews(): ExecutionView[] {
    const { state } = this;
    const running =
      state.status === 'running' && state.begunAt ? [executionOf(state, 'running', undefined)] : [];
    return [...this.executions, ...running].map((execution) => executionViewOf(this.id, execution));
  }
}

function compareLines(one: StoredLogLine, other: StoredLogLine): number {
  return Number(one.claimSeq) - Number(other.claimSeq) || one.number - other.number;
}
