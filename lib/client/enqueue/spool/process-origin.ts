/**
 * Relates a process's `performance.now()` to the database's clock, so that a spooled job is dated like any other job,
 * whatever the process's wall clock says. `OutageWatch` measures while the database is there, and `Restorer` at the move.
 */
import { randomUUID } from 'node:crypto';
import type { JobRecords } from '../../../store/jobs/job-records.js';
import { realTime, wallClockMs } from '../../../support/timing/clock.js';

/**
 * The database's time at the moment when `performance.now()` of a process was 0, in milliseconds since 1970. A round
 * trip leaves a range. Signals count from its start, so that none is missed, and delays from its end, so that no job is early.
 */
export interface ProcessOrigin {
  readonly earliestMs: number;
  readonly latestMs: number;
  /** Set if the process had never reached the database, so the times come from its wall clock. Identifies the process. */
  readonly guessedBy?: string;
}

export const THIS_PROCESS = randomUUID();

export async function measureOrigin(store: Pick<JobRecords, 'now'>): Promise<ProcessOrigin> {
  const sentAtMs = realTime.monotonicMs();
  const nowMs = (await store.now()).getTime();
  // A `Date` is up to 1 ms early.
  return { earliestMs: nowMs - realTime.monotonicMs(), latestMs: nowMs + 1 - sentAtMs };
}

export function guessOrigin(): ProcessOrigin {
  const originMs = wallClockMs() - realTime.monotonicMs();
  return { earliestMs: originMs, latestMs: originMs + 1, guessedBy: THIS_PROCESS };
}

/** Combines two measurements, so that a slow reply costs no precision. If they disagree, a clock was set, and `next` wins. */
export function refineOrigin(known: ProcessOrigin | undefined, next: ProcessOrigin): ProcessOrigin {
  if (!known) return next;
  const earliestMs = Math.max(known.earliestMs, next.earliestMs);
  const latestMs = Math.min(known.latestMs, next.latestMs);
  return earliestMs <= latestMs ? { earliestMs, latestMs } : next;
}

/** Returns how far a guess is ahead of a measurement. The result is negative if it is behind, and 0 if the ranges overlap. */
export function skewMsOf(guess: ProcessOrigin, measured: ProcessOrigin): number {
  return (
    Math.max(0, guess.earliestMs - measured.latestMs) + Math.min(0, guess.latestMs - measured.earliestMs)
  );
}
