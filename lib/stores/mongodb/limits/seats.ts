/**
 * Reads, chooses and frees the seats with which running jobs count against a concurrency. A seat is stored in its job, so
 * the write that ends a claim also frees its seats. Only the seats of a handler that is still running are kept longer.
 */
import type { ClaimRef } from '../../../store/queue/exchange.js';
import { ONE_BATCH } from '../commands.js';
import type { Database } from '../database.js';
import { changeJobs, readHeads } from '../jobs/change-jobs.js';
import type { Seat } from './job-fields.js';

export interface HeldSeat extends Seat {
  readonly jobId: string;
}

/** Reads all seats of the jobs that have a matching seat. A kept seat expires at its time, or when its bucket is no longer in use. */
export async function readSeats(
  database: Database,
  permit: { $in: readonly string[] } | { $gte: string },
  now: Date,
): Promise<{ held: HeldSeat[]; expired: HeldSeat[] }> {
  const options = { ...ONE_BATCH, projection: { seats: 1 }, hint: 'seats.permit' };
  const jobs = await database.jobs.find({ 'seats.permit': permit }, options).toArray();
  const seats = jobs.flatMap(({ _id: jobId, seats = [] }) => seats.map((seat) => ({ ...seat, jobId })));
  const keptIn = seats.flatMap(({ keptUntil, bucketId }) => (keptUntil ? bucketId : []));
  const inUse = { _id: { $in: keptIn }, status: { $in: ['active', 'completing'] } } as const;
  const buckets = keptIn.length > 0 ? await database.buckets.distinct('_id', inUse) : [];
  const counts = ({ keptUntil, bucketId }: Seat): boolean =>
    !keptUntil || (keptUntil > now && buckets.includes(bucketId));
  return { held: seats.filter(counts), expired: seats.filter((seat) => !counts(seat)) };
}

/**
 * Yields the free seat numbers, lowest first. The shared rules allow only as many jobs as the concurrency minus all held
 * seats, so two admissions that would together exceed the concurrency choose the same seat.
 */
export function* freeSeatNumbers(held: readonly Seat[]): Generator<number, never> {
  const taken = new Set(held.map(({ no }) => no));
  for (let no = 0; ; no += 1) if (!taken.has(no)) yield no;
}

/**
 * Frees the seats that these claims have kept after their end. Returns true if there were any. This also writes a job whose
 * retry is running, although a transactional retry then runs again. Otherwise a long retry would block a second seat.
 */
export async function freeKeptSeats(database: Database, claims: readonly ClaimRef[]): Promise<boolean> {
  const keys = new Set(claims.map(({ id, claimSeq }) => `${id} ${claimSeq}`));
  const jobs = await readHeads(database, [...new Set(claims.map(({ id }) => id))]);
  const { changed } = await changeJobs(database, jobs, (job) => {
    const left = job.seats?.filter(
      ({ keptUntil, claimSeq }) => !keptUntil || !keys.has(`${job._id} ${claimSeq}`),
    );
    if (left?.length === job.seats?.length) return undefined;
    return { state: job, fields: { seats: left?.length ? left : undefined } };
  });
  return changed.length > 0;
}

/** Frees the seats that ended claims of these buckets have kept. An operator drains a node to get rid of its hung handlers. */
export async function freeKeptSeatsOf(database: Database, bucketIds: readonly string[]): Promise<void> {
  if (bucketIds.length === 0) return;
  const { held } = await readSeats(database, { $gte: '' }, database.now);
  await freeKeptSeats(
    database,
    held.filter(({ bucketId, keptUntil }) => keptUntil && bucketIds.includes(bucketId)).map(claimOf),
  );
}

export function claimOf({ jobId, claimSeq }: HeldSeat): ClaimRef {
  return { id: jobId, claimSeq: String(claimSeq) };
}
