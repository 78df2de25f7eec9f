/**
 * Decides which daily partitions have expired, by age or by size. Retention drops these partitions, and the archive
 * reads them first, so both must use this file.
 */
import type { RetentionRequest } from '../../../store/upkeep/upkeep.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';
import { selectPartitions } from '../sql/partitions.js';

const DAY_MS = 86_400_000;

export interface Partition {
  readonly name: string;
  readonly parent: string;
  readonly attached: boolean;
  /** True if a concurrent detach of the partition was started, but did not finish. */
  readonly pending: boolean;
  /** True if the database role owns the partition, and so may drop it. */
  readonly ours: boolean;
  /** The partition's day as YYYYMMDD. All days in this file use that format, so days can be compared as strings. */
  readonly day: string;
  readonly bytes: number;
  readonly empty: boolean;
}

interface Days {
  readonly today: string;
  readonly yesterday: string;
  /** The oldest day of history that is kept. */
  readonly history: string;
  /** The oldest day of executions that is kept. */
  readonly execution: string;
}

export interface ExpiredDays {
  /** The expired partitions of the history, oldest first. */
  readonly history: readonly Partition[];
  /** The partitions of `history` that expire early, because the history is too large. */
  readonly forSize: readonly Partition[];
  readonly execution: readonly Partition[];
}

export async function findExpiredDays(
  session: PostgresSession,
  request: RetentionRequest,
): Promise<ExpiredDays> {
  const partitions = (await session.service(selectPartitions, [
    session.schemaName,
  ])) as unknown as Partition[];
  const [row] = await session.service(selectDays, [session.offsetMs, request.historyMs, request.executionMs]);
  const days = row as unknown as Days;
  const history = partitions.filter(({ parent }) => parent === 'job_history');
  const execution = partitions.filter(({ parent }) => parent === 'execution');
  const forSize = partitionsOverSize(
    history.filter((partition) => partition.day >= days.history),
    request.historyBytes,
    days,
  );
  return {
    history: [...expiredPartitions(history, days.history, days), ...forSize],
    forSize,
    execution: expiredPartitions(execution, days.execution, days),
  };
}

/** Returns the start and the end of a partition's day, in milliseconds since 1970. */
export function spanOf({ day }: Partition): { fromMs: number; untilMs: number } {
  const fromMs = Date.UTC(Number(day.slice(0, 4)), Number(day.slice(4, 6)) - 1, Number(day.slice(6)));
  return { fromMs, untilMs: fromMs + DAY_MS };
}

/** Returns the partitions to drop because their day is before `oldest`, the oldest day that is kept. */
function expiredPartitions(partitions: readonly Partition[], oldest: string, days: Days): Partition[] {
  return partitions.filter((partition) => partition.day < oldest && isWorthDropping(partition, days));
}

/**
 * Returns the oldest partitions that must be dropped so that the rest fits into `bound` bytes. Today's partition is
 * still being written to, and is kept regardless of its size.
 */
function partitionsOverSize(partitions: readonly Partition[], bound = Infinity, days: Days): Partition[] {
  const written = partitions
    .filter(({ day }) => day <= days.today)
    .sort((one, other) => (one.day < other.day ? -1 : 1));
  let bytes = written.reduce((sum, partition) => sum + partition.bytes, 0);
  const chosen: Partition[] = [];
  for (const partition of written) {
    if (bytes <= bound || partition.day === days.today) break;
    if (!isWorthDropping(partition, days)) continue;
    chosen.push(partition);
    bytes -= partition.bytes;
  }
  return chosen;
}

/**
 * Returns false for an empty partition of yesterday or later. Such a partition would be created again within the hour,
 * only to be dropped again.
 */
function isWorthDropping({ empty, day }: Partition, { yesterday }: Days): boolean {
  return !empty || day < yesterday;
}

const day = (time: string): string => `to_char((${time}) at time zone 'UTC', 'YYYYMMDD')`;

/**
 * Returns today, yesterday, and the oldest days for which history and executions are kept. `$1` is the clock offset.
 * `$2` and `$3` are the retention periods of history and executions, in milliseconds.
 */
const selectDays: MakeStatement = () => ({
  text: `
select ${day('c.now')} as today, ${day(`c.now - interval '1 day'`)} as yesterday,
       ${day(`c.now - $2::float8 * interval '1 millisecond'`)} as history,
       ${day(`c.now - $3::float8 * interval '1 millisecond'`)} as execution
  from (select ${storeClock('$1')} as now) c`,
});
