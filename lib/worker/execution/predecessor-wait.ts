/**
 * Checks whether a claimed successor of `onConflict: 'interrupt'` must go on waiting. `ClaimGate` calls this file. A successor
 * that waits goes back to the store and is claimed again soon, so it holds no slot or permit that an undo may need.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { hasRealLimit, reservedFor, reserveFor } from '../../jobs/rules/features.js';
import { extrasOf } from '../../jobs/values/job-extras.js';
import { roundedDuration } from '../../store/findings/words.js';
import {
  MAX_UNDO_WAIT_MS,
  type PredecessorStore,
  stateOfPredecessor,
} from '../../store/jobs/predecessors.js';
import type { ClaimedJob, Settlement } from '../../store/queue/exchange.js';
import { realTime, within } from '../../support/timing/clock.js';

const MIN_CHECK_MS = 20;
const USUAL_CHECK_MS = 500;
const MAX_CHECK_MS = 10_000;
/** A check needs a connection of the app's pool. If the check fails or takes longer than this, the job waits for the next one. */
const CHECK_TIMEOUT_MS = 2_000;

/**
 * Returns the settlement that lets the job wait, or undefined if its wait is over.
 *
 * @throws `PREDECESSOR_NOT_UNDONE`
 */
export async function waitForPredecessor(
  job: ClaimedJob,
  store: PredecessorStore,
  permitGraceMs: number,
): Promise<Settlement | undefined> {
  const { id, claimSeq, name, version, lane, priority } = job;
  const waitsFor = extrasOf(job.metadata)?.waitsFor;
  if (waitsFor === undefined) return undefined;
  const nowMs = job.scheduledAt.getTime() + job.waitedMs;
  const checking = stateOfPredecessor(store, waitsFor, nowMs, permitGraceMs).catch(() => 'unknown' as const);
  const state = (await within(realTime, CHECK_TIMEOUT_MS, checking)) ? await checking : 'unknown';
  if (!state) return undefined;
  const { stage, until, jobId } = state === 'unknown' ? {} : state;
  // A release counts no execution. But it cannot delay a redriven job, and would cost an ordered job its position.
  const isReleased = job.executions <= Number(job.started) && !hasRealLimit(job.permits);
  const waitedMs = isReleased ? nowMs - job.createdAt.getTime() : (job.outageMs ?? 0);
  const childId = jobId === waitsFor ? undefined : jobId;
  if (stage === 'undo_failed') throw ratchetError('PREDECESSOR_NOT_UNDONE', name, waitsFor, childId);
  if (stage === 'undo' && waitedMs >= MAX_UNDO_WAIT_MS)
    throw ratchetError('PREDECESSOR_NOT_UNDONE', name, waitsFor, childId, roundedDuration(MAX_UNDO_WAIT_MS));
  const delayMs = Math.ceil(Math.min(checkInMs(waitedMs), (until?.getTime() ?? Infinity) - nowMs));
  if (!isReleased) {
    const error = `The job waits for job ${waitsFor}, which it has interrupted.`;
    return { id, claimSeq, outcome: 'snoozed', delayMs, error, outage: true };
  }
  const permits = reserveFor(reservedFor(job.permits), undefined);
  // The store adds this delay to the due time, which has passed.
  const limits = { ...permits, delayMs: Math.ceil(job.waitedMs) + delayMs, name, version, lane, priority };
  return { id, claimSeq, outcome: 'released', limits };
}

/** Most handlers end within milliseconds of their abort. The checks then slow down, so that a long undo costs few claims. */
function checkInMs(waitedMs: number): number {
  const longestMs = Math.min(MAX_CHECK_MS, Math.max(USUAL_CHECK_MS, waitedMs / 60));
  return Math.min(longestMs, Math.max(MIN_CHECK_MS, waitedMs / 4));
}
