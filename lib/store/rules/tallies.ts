/** Turns stored job counters into the points of a time series. The memory store and the MongoDB store call these functions. */
import type { LaneTally, SeriesPoint } from '../operations/statistics-store.js';

export type Counters = Omit<LaneTally, 'lane'>;

/** The counters that are added up. Of `maxWaitMs`, the highest value is kept. */
export const SUMMED_FIELDS = [
  'succeeded',
  'failed',
  'retried',
  'started',
  'waitMs',
  'timed',
  'durationMs',
] as const;

export function sumOfCounters(all: readonly Partial<Counters>[]): Counters {
  const sumOf = (field: keyof Counters): number => all.reduce((sum, one) => sum + (one[field] ?? 0), 0);
  const sums = Object.fromEntries(SUMMED_FIELDS.map((field) => [field, sumOf(field)]));
  return { ...sums, maxWaitMs: all.reduce((max, one) => Math.max(max, one.maxWaitMs ?? 0), 0) } as Counters;
}

/** @param backlogs - The numbers of due jobs that were counted within the point's interval. */
export function seriesPointOf(
  atMs: number,
  counters: readonly Partial<Counters>[],
  backlogs: readonly number[],
): SeriesPoint {
  const { succeeded, failed, retried, started, timed, waitMs, maxWaitMs, durationMs } =
    sumOfCounters(counters);
  return {
    at: new Date(atMs),
    succeeded,
    failed,
    retried,
    ...(started > 0 && { waitMs: waitMs / started, maxWaitMs }),
    ...(timed > 0 && { durationMs: durationMs / timed }),
    ...(backlogs.length > 0 && { backlog: Math.max(...backlogs) }),
  };
}
