/**
 * Deletes expired data from the memory store: jobs, executions, signals, batches, idempotency keys and locks.
 * `MemoryJobRecords.retain` calls this.
 */
import { type ArchiveSource, deletableBeforeMs } from '../../store/upkeep/archive-store.js';
import type { RetentionRequest, RetentionResult } from '../../store/upkeep/upkeep.js';
import { DISCARD_NOTE_MS } from '../../store/jobs/watched-jobs.js';
import { mayOutlastPeriod } from '../../store/rules/keys.js';
import { canStillRun, type Need, needOf } from '../../store/rules/needed.js';
import { owesUndo } from '../../store/rules/workflows.js';
import { idTime } from '../../support/input/values.js';
import { ageMs } from './cluster-table.js';
import type { MemoryJob } from './memory-job.js';
import type { MemoryData } from './memory-session.js';

/** The approximate memory that one job uses, not counting its payload and result. */
const JOB_BYTES = 1_000;
const DAY_MS = 86_400_000;

export function retain(data: MemoryData, request: RetentionRequest, now: Date): RetentionResult {
  const { jobs } = data;
  const isOlder = (time: Date | undefined, ms: number): boolean =>
    time !== undefined && ageMs(time, now) > ms;
  const expiry = expiredBeforeMs(data, request, now);
  const mayDelete = (job: MemoryJob): boolean => {
    const source = sourceOf(job);
    const beforeMs = Math.min(expiry[source], deletableBeforeMs(data.archive?.state, source, now));
    return (job.state.endedAt?.getTime() ?? Infinity) < beforeMs;
  };
  let deadLettersDeleted = 0;
  for (const job of [...jobs.all]) {
    const { status, endedAt, claimSeq } = job.state;
    // Keep the failed jobs of an open batch, because the batch still needs to count them at the end.
    const isNeededByBatch = status === 'failed' && data.batches.openIds.has(job.job.batch?.id ?? '');
    if (!isNeededByBatch && mayDelete(job) && !findNeed(data, job)) {
      jobs.delete(job);
      if (status === 'failed') deadLettersDeleted += 1;
      continue;
    }
    // Old executions are deleted, but the execution that ended a job is kept as long as the job itself.
    job.executions = job.executions.filter(
      (execution) =>
        !isOlder(execution.endedAt, request.executionMs) ||
        (endedAt && execution.claimSeq === String(claimSeq)),
    );
  }
  // The node of a job with `history: 'drop'` may have died before it deleted the stream.
  for (const id of jobs.emitted.keys())
    if (!jobs.get(id) && (idTime(id) ?? 0) < now.getTime() - request.historyMs) jobs.emitted.delete(id);
  const expired = [...jobs.idempotencyKeys].filter(
    ([, row]) => row.expiresAtMs <= now.getTime() && !(mayOutlastPeriod(row) && jobs.get(row.id)?.isLive),
  );
  for (const [key] of expired) jobs.idempotencyKeys.delete(key);
  for (const [id, at] of data.discardedAt) if (isOlder(at, DISCARD_NOTE_MS)) data.discardedAt.delete(id);
  data.appLocks.deleteExpired(now);
  data.steps.retain(findOldestJob(data)?.createdAt ?? now, now);
  data.batches.retain(request.historyMs, now);
  return {
    deadLettersDeleted,
    payloadsDeleted: 0,
    idempotencyKeysDeleted: expired.length,
  };
}

export function findNeed({ jobs, batches, limits }: MemoryData, stored: MemoryJob): Need | undefined {
  const { job, state, steps } = stored;
  return needOf({
    name: job.name,
    owesUndo: state.status === 'failed' && owesUndo(steps?.records ?? []),
    blocksKey: limits.queues.of(stored)?.failed.has(stored) === true,
    isInOpenBatch: batches.openIds.has(job.batch?.id ?? ''),
    parent: jobs.get(job.parent?.id ?? '')?.state,
  });
}

/** Returns the oldest job that can still receive signals. */
export function findOldestJob({ jobs }: MemoryData): MemoryJob | undefined {
  let oldest: MemoryJob | undefined;
  for (const job of jobs.all)
    if (canStillRun(job.state) && (!oldest || job.createdAt < oldest.createdAt)) oldest = job;
  return oldest;
}

/** Says where a job is kept once it has ended. */
export function sourceOf({ state }: MemoryJob): ArchiveSource {
  return state.status === 'failed' ? 'deadLetter' : 'history';
}

/** Returns, for the history and the dead letter, the time before which ended jobs have expired by age or by size. */
export function expiredBeforeMs(
  { jobs }: MemoryData,
  { historyMs, deadLetterMs, historyBytes = Infinity }: RetentionRequest,
  now: Date,
): Record<ArchiveSource, number> {
  const byAgeMs = now.getTime() - historyMs;
  const history = [...jobs.all].filter(
    (job) => sourceOf(job) === 'history' && (job.state.endedAt?.getTime() ?? -Infinity) >= byAgeMs,
  );
  const [newestDay] = daysToDelete(historyBytes, history, now);
  return {
    history: newestDay === undefined ? byAgeMs : Date.parse(newestDay) + DAY_MS,
    deadLetter: now.getTime() - deadLetterMs,
  };
}

/**
 * Returns the days whose jobs must be deleted so that the history fits in `maxBytes`. The result has the newest of
 * those days first, and never has the current day.
 */
function daysToDelete(maxBytes: number, history: readonly MemoryJob[], now: Date): string[] {
  const bytesByDay = new Map<string, number>();
  for (const { job, state } of history) {
    const day = dayOf(state.endedAt);
    bytesByDay.set(
      day,
      (bytesByDay.get(day) ?? 0) + JOB_BYTES + job.payload.length + (state.result?.length ?? 0),
    );
  }
  let total = 0;
  const newestFirst = [...bytesByDay.keys()].sort().reverse();
  return newestFirst.filter((day) => (total += bytesByDay.get(day) ?? 0) > maxBytes && day < dayOf(now));
}

function dayOf(time: Date | undefined): string {
  return time?.toISOString().slice(0, 10) ?? '';
}
