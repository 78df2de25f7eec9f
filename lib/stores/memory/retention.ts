/**
 * Deletes expired data from the memory store: jobs, executions, signals, batches, idempotency keys and locks.
 * `MemoryJobRecords.retain` calls this.
 */
import type { RetentionRequest, RetentionResult } from '../../store/upkeep.js';
import { DISCARD_NOTE_MS } from '../../store/watched-jobs.js';
import { ageMs } from './cluster-table.js';
import type { MemoryJob } from './memory-job.js';
import type { MemoryData } from './memory-session.js';

/** The approximate memory that one job uses, not counting its payload and result. */
const JOB_BYTES = 1_000;

export function retain(data: MemoryData, request: RetentionRequest, now: Date): RetentionResult {
  const { jobs } = data;
  const isOlder = (time: Date | undefined, ms: number): boolean =>
    time !== undefined && ageMs(time, now) > ms;
  const history: MemoryJob[] = [];
  let deadLettersDeleted = 0;
  for (const job of [...jobs.all]) {
    const { status, endedAt, claimSeq } = job.state;
    // Keep the failed jobs of an open batch, because the batch still needs to count them at the end.
    const isNeededByBatch = status === 'failed' && data.batches.openIds.has(job.job.batch?.id ?? '');
    if (
      !isNeededByBatch &&
      isOlder(endedAt, status === 'failed' ? request.deadLetterMs : request.historyMs)
    ) {
      jobs.delete(job);
      if (status === 'failed') deadLettersDeleted += 1;
      continue;
    }
    if (endedAt && status !== 'failed') history.push(job);
    // Old executions are deleted, but the execution that ended a job is kept as long as the job itself.
    job.executions = job.executions.filter(
      (execution) =>
        !isOlder(execution.endedAt, request.executionMs) ||
        (endedAt && execution.claimSeq === String(claimSeq)),
    );
  }
  const oldestDays = daysToDelete(request.historyBytes ?? Infinity, history, now);
  for (const job of history) if (oldestDays.includes(dayOf(job.state.endedAt))) jobs.delete(job);
  const expired = [...jobs.idempotencyKeys].filter(([, { expiresAtMs }]) => expiresAtMs <= now.getTime());
  for (const [key] of expired) jobs.idempotencyKeys.delete(key);
  for (const [id, at] of data.discardedAt) if (isOlder(at, DISCARD_NOTE_MS)) data.discardedAt.delete(id);
  data.appLocks.deleteExpired(now);
  data.steps.retain(now);
  data.batches.retain(request.historyMs, now);
  return {
    deadLettersDeleted,
    payloadsDeleted: 0,
    idempotencyKeysDeleted: expired.length,
  };
}

/**
 * Returns the days whose jobs must be deleted so that the history fits in `maxBytes`. The oldest days go first, and the
 * current day is never returned.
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
