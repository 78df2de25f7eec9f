/**
 * Builds the answers that describe a job: its view, its executions, and the results of actions. The memory store and the
 * MongoDB store call these functions with the job that they have read.
 */
import { resultGapsOf } from '../../jobs/values/gaps.js';
import type { Canceled, ControlledJob, EndedJob, ExecutionView, JobView } from '../jobs/job-control.js';
import { defined } from '../../support/collections/defined.js';
import { parsed, shownAttributesOf } from './claims.js';
import {
  type EnqueuedJob,
  type Execution,
  isHeldWorkflow,
  type JobChange,
  type JobState,
  statusAt,
} from './job-state.js';

/** An execution, with the outcome that its worker reported after the execution was closed. */
export interface ExecutionWithLate extends Execution {
  readonly late?:
    | { readonly outcome: string; readonly error?: string | undefined; readonly at: Date }
    | undefined;
}

/** Returns the view of a job, without `waitingFor`. */
export function jobViewOf(job: EnqueuedJob, state: JobState, now: Date): JobView {
  return {
    id: job.id,
    name: job.name,
    version: job.version,
    status: statusAt(state, now),
    lane: state.lane,
    priority: state.priority,
    payload: parsed(job.payload),
    result: parsed(state.result) ?? undefined,
    ...resultGapsOf(state.result),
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
    ...(isHeldWorkflow(state) && { held: true }),
  };
}

export function executionViewOf(jobId: string, execution: ExecutionWithLate): ExecutionView {
  const { claimSeq, number, node, outcome, error, beganAt, endedAt, late } = execution;
  const lateFields = { lateOutcome: late?.outcome, lateError: late?.error, lateAt: late?.at };
  return { jobId, claimSeq, number, node, outcome, error, beganAt, endedAt, ...lateFields };
}

/** Describes a job that is no longer live. */
export function endedJobOf(id: string, name: string, state: JobState): EndedJob {
  const { result, error, executions, failures, crashes } = state;
  const status = state.status as EndedJob['status'];
  return {
    id,
    name,
    status,
    result: parsed(result),
    ...resultGapsOf(result),
    error,
    executions,
    failures,
    crashes,
  };
}

/** Describes a job that an action has changed. */
export function controlledJobOf(
  { id, name, tenant }: Pick<ControlledJob, 'id' | 'name' | 'tenant'>,
  before: JobState,
  change: JobChange,
): ControlledJob {
  return {
    id,
    name,
    lane: change.state.lane,
    priority: change.state.priority,
    ...(tenant && { tenant }),
    ...(before.status === 'running' && { claimSeq: String(before.claimSeq) }),
    ...(before.limits && { limited: true }),
    ...(change.undoCause !== undefined && { undoing: true }),
  };
}

/** Returns the result of a cancel that has changed the job. `node` was running the job, if any node was. */
export function canceledOf(changed: ControlledJob, node: string | undefined): Canceled {
  const { lane, name, claimSeq, limited, undoing, tenant } = changed;
  const canceled = defined({ lane, name, tenant, limited, undoing });
  if (claimSeq === undefined) return { outcome: 'canceled', ...canceled };
  return { outcome: 'canceled_running', ...canceled, claimSeq, node };
}
