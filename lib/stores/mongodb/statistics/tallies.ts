/**
 * Keeps the counters behind the charts, for `MongoStatistics`. The collection `tally` has one document for each interval
 * and lane, and one for the total of all lanes. Each count is added at every resolution.
 */
import type { Collection } from 'mongodb';
import { type Counters, seriesPointOf, SUMMED_FIELDS, sumOfCounters } from '../../../store/rules/tallies.js';
import {
  BACKLOG_SAMPLE_MS,
  type BacklogView,
  type LaneTally,
  type SeriesPoint,
  type SeriesRequest,
  TALLY_SLOTS,
  TALLY_STEPS_MS,
} from '../../../store/operations/statistics-store.js';
import type { Database } from '../database.js';

/** The lane name under which the total of all lanes is stored. No real lane can have an empty name. */
const TOTAL = '';

interface TallyDocument extends Partial<Counters> {
  /** Sorts the documents of one lane and resolution by time. */
  readonly _id: string;
  readonly lane: string;
  readonly atMs: number;
  /** The highest number of due jobs that was counted in the interval. */
  readonly backlog?: number;
  readonly expiresAt: Date;
}

export async function addTallies(database: Database, tallies: readonly LaneTally[]): Promise<void> {
  if (tallies.length === 0) return;
  await write(database, tallies, (ofLane) => {
    const sum = sumOfCounters(ofLane);
    const $inc = Object.fromEntries(SUMMED_FIELDS.map((field) => [field, sum[field]]));
    return { $inc, $max: { maxWaitMs: sum.maxWaitMs } };
  });
}

export function saveBacklog(database: Database, backlog: readonly BacklogView[]): Promise<void> {
  const withDueJobs = backlog.filter(({ due }) => due > 0);
  return write(database, withDueJobs, (ofLane) => ({
    $max: { backlog: ofLane.reduce((sum, { due }) => sum + due, 0) },
  }));
}

export async function isRecentlySampled(database: Database): Promise<boolean> {
  const [stepMs] = TALLY_STEPS_MS;
  const nowMs = database.now.getTime();
  const _id = { $gt: idOf(TOTAL, stepMs, nowMs - BACKLOG_SAMPLE_MS), $lte: idOf(TOTAL, stepMs, nowMs) };
  return (await talliesOf(database).findOne({ _id, backlog: { $exists: true } })) !== null;
}

export async function readSeries(database: Database, request: SeriesRequest): Promise<SeriesPoint[]> {
  const { tallyStepMs, stepMs, points, lane = TOTAL } = request;
  const firstMs = (Math.floor(database.now.getTime() / stepMs) - points + 1) * stepMs;
  const ranges = [lane, TOTAL].map((name) => ({
    _id: { $gte: idOf(name, tallyStepMs, firstMs), $lt: idOf(name, tallyStepMs, firstMs + points * stepMs) },
  }));
  const all = await talliesOf(database)
    .find({ $or: ranges }, { batchSize: 4 * TALLY_SLOTS })
    .toArray();
  return Array.from({ length: points }, (_, index) => {
    const fromMs = firstMs + index * stepMs;
    const inPoint = all.filter(({ atMs }) => atMs >= fromMs && atMs < fromMs + stepMs);
    // If a sample has no document for the lane, the lane had no due jobs.
    const backlogs = inPoint.flatMap((one) =>
      one.backlog === undefined ? [] : one.lane === lane ? one.backlog : 0,
    );
    return seriesPointOf(
      fromMs,
      inPoint.filter((one) => one.lane === lane),
      backlogs,
    );
  });
}

/** A TTL index deletes old counters too, because a process without a worker saves samples but never calls this. */
export async function forgetTallies(database: Database): Promise<void> {
  await talliesOf(database).deleteMany({ expiresAt: { $lt: database.now } });
}

/** Updates the current intervals of each lane of the rows, and those of the total. */
async function write<Row extends { readonly lane: string }>(
  database: Database,
  rows: readonly Row[],
  updateOf: (ofLane: readonly Row[]) => object,
): Promise<void> {
  const nowMs = database.now.getTime();
  const operations = [...new Set([TOTAL, ...rows.map(({ lane }) => lane)])].flatMap((lane) => {
    const counts = updateOf(rows.filter((row) => lane === TOTAL || row.lane === lane));
    return TALLY_STEPS_MS.map((stepMs) => {
      const atMs = Math.floor(nowMs / stepMs) * stepMs;
      const update = {
        ...counts,
        $setOnInsert: { lane, atMs, expiresAt: new Date(atMs + stepMs * TALLY_SLOTS) },
      };
      return { updateOne: { filter: { _id: idOf(lane, stepMs, atMs) }, update, upsert: true } };
    });
  });
  await talliesOf(database).bulkWrite(operations, { ordered: false });
}

function idOf(lane: string, stepMs: number, atMs: number): string {
  return `${JSON.stringify(lane)} ${stepMs} ${String(atMs).padStart(15, '0')}`;
}

function talliesOf(database: Database): Collection<TallyDocument> {
  return database.collection<TallyDocument>('tally');
}
