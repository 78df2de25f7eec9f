/**
 * Decides what `onConflict: 'interrupt'` does to the holder of a business key and to its successor. The memory store and
 * MongoDB call these rules in their inserts. PostgreSQL has the same rules in `control/interrupts.ts` and in the SQL functions
 * `reserve_job` and `wait_for_job`.
 */
import { AWAITS_PREDECESSOR, reservedFor, reserveFor, SUPERSEDED } from '../../jobs/rules/features.js';
import { batchIdOf, childId } from '../../jobs/definition/batches.js';
import { replacedText } from '../../jobs/values/cancel-reason.js';
import { extrasOf, withMoreExtras } from '../../jobs/values/job-extras.js';
import { jsonText } from '../../jobs/values/json-writer.js';
import type { NewJob } from '../jobs/new-job.js';
import type { ClaimedJob } from '../queue/exchange.js';
import { parsed } from './claims.js';
import { isLive, type JobChange, type JobState } from './job-state.js';

/**
 * Returns the change of an interrupted job. A job that stays live for its undo must also give up its key.
 *
 * @param cancel - The change of a cancel, which must count a job in a node's buffer as started. The execution then shows when
 * the handler has ended. Undefined if the job's undo has already begun.
 */
export function afterInterrupt<Change extends JobChange>(
  job: JobState,
  cancel: Change | undefined,
  successorId: string,
): Change | JobChange {
  if (!cancel) return { state: asSuperseded(job) };
  const state = { ...cancel.state, error: replacedText(successorId) };
  if (!isLive(state)) return { ...cancel, state };
  const undoCause = jsonText({ canceled: true, supersededBy: successorId });
  return { ...cancel, state: asSuperseded(state), undoCause };
}

function asSuperseded(job: JobState): JobState {
  return isReservedFor(SUPERSEDED, job) ? job : { ...job, limits: reserveFor([SUPERSEDED], job.limits) };
}

/** True if a redrive only continues the undo of a superseded job, and so leaves the key to the successor. */
export function isUndoneWithoutKey(job: Pick<JobState, 'limits'>, undo: JobState['undo']): boolean {
  return undo === 'begun' && isReservedFor(SUPERSEDED, job);
}

/**
 * Makes a new job wait for another job. The job gives up its permits until that wait is over, so that the claims which check
 * the wait use up no rate. An ordered job holds its position with a provisional permit, as a job with an `orderKey` does.
 */
export function asSuccessor(job: NewJob, waitsFor: string | undefined): NewJob {
  if (waitsFor === undefined) return job;
  const { turns = [], order = 'none' } = job.limits ?? {};
  const position =
    order === 'none' ? [] : turns.slice(0, 1).map(({ limit, key }) => ({ limit, key, rateKey: job.id }));
  const limits = reserveFor([...reservedFor(turns), AWAITS_PREDECESSOR], { turns: position, order });
  return { ...job, limits, metadata: withMoreExtras(job.metadata, { waitsFor }) };
}

/**
 * True if the job is a successor that still waits. Even if a node has claimed the job to check that wait, its handler is not
 * running. So it can be replaced, and the new job takes over its wait.
 */
export function isAwaiting(job: JobState): boolean {
  return isReservedFor(AWAITS_PREDECESSOR, job);
}

/** True if a successor may wait for this job's code to end, because the job has a business key or is the child of a workflow. */
export function mayBeAwaited(job: Pick<ClaimedJob, 'id' | 'businessKey' | 'parentId'>): boolean {
  return job.businessKey !== undefined || (job.parentId !== undefined && batchIdOf(job.id) !== undefined);
}

/**
 * True if the job may be the child of a `ctx.call`. A cancel counts such a job in a node's buffer as started, so that its
 * execution shows when the handler has ended. `canceling` has the same rule in SQL.
 */
export function isFirstChild(id: string, parentId: string | undefined): boolean {
  return parentId !== undefined && id === childId(id, 0);
}

/** @param metadata - The job's metadata as JSON text. */
export function awaitedIn(metadata: string | undefined): string | undefined {
  return extrasOf(parsed(metadata))?.waitsFor;
}

function isReservedFor(feature: string, { limits }: Pick<JobState, 'limits'>): boolean {
  return reservedFor(limits?.turns).includes(feature);
}
