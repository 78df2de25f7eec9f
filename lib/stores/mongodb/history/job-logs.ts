/**
 * Writes and reads the log lines of jobs, for `mongoJobRecords`. Each line is a document in the collection `log`, so that
 * logging never writes the job, and never conflicts with a handler's transaction.
 */
import type { ClientSession, Collection } from 'mongodb';
import type { LogLimits, StoredLogLine } from '../../../store/jobs/job-logs.js';
import { duplicatesOf } from '../commands.js';
import type { Database } from '../database.js';
import { missingAmong } from '../jobs/delete-jobs.js';

interface LineDocument extends Omit<StoredLogLine, 'claimSeq'> {
  readonly _id: string;
  readonly claimSeq: number;
  /** The size of the message. The index has it, so the size of a log is known without reading the lines. */
  readonly bytes: number;
}

/** Lines that are already stored are skipped, because a worker sends lines again after a lost reply. */
export async function appendLogs(
  database: Database,
  lines: readonly StoredLogLine[],
  limits: LogLimits,
): Promise<void> {
  if (lines.length === 0) return;
  const documents = lines.map(
    ({ jobId, claimSeq, number, execution, gap, at, node, level, message, traceId }): LineDocument => ({
      _id: `${jobId} ${claimSeq} ${number}`,
      ...{ jobId, claimSeq: Number(claimSeq), number, execution, gap, at, node, level, message, traceId },
      bytes: Buffer.byteLength(message),
    }),
  );
  await duplicatesOf(linesOf(database).insertMany(documents, { ordered: false }));
  const jobIds = [...new Set(lines.map(({ jobId }) => jobId))];
  // The last lines of a job are saved after its end, and a discard may have come first.
  await deleteLogs(database, await missingAmong(database, jobIds));
  const tooLong = await linesOf(database)
    .aggregate<{ _id: string }>([
      { $match: { jobId: { $in: jobIds } } },
      { $group: { _id: '$jobId', lines: { $sum: 1 }, bytes: { $sum: '$bytes' } } },
      { $match: { $or: [{ lines: { $gt: limits.logLines } }, { bytes: { $gt: limits.logBytes } }] } },
    ])
    .toArray();
  for (const { _id } of tooLong)
    await database.transaction((session) => trim(database, session, _id, limits));
}

/** Returns no lines for a job that is deleted, even if the lines are still there. */
export async function readLogs(database: Database, jobId: string): Promise<StoredLogLine[]> {
  const options = { projection: { _id: 0, bytes: 0 }, sort: { claimSeq: 1, number: 1 } } as const;
  const [lines, missing] = await Promise.all([
    linesOf(database).find({ jobId }, options).toArray(),
    missingAmong(database, [jobId]),
  ]);
  return missing.length > 0 ? [] : lines.map((line) => ({ ...line, claimSeq: String(line.claimSeq) }));
}

export async function deleteLogs(database: Database, jobIds: readonly string[]): Promise<void> {
  if (jobIds.length > 0) await linesOf(database).deleteMany({ jobId: { $in: jobIds } });
}

/** Deletes the oldest lines, and counts them in the `gap` of the first line that stays. The newest line always stays. */
async function trim(
  database: Database,
  session: ClientSession,
  jobId: string,
  { logLines, logBytes }: LogLimits,
): Promise<void> {
  const lines = await linesOf(database)
    .find({ jobId }, { projection: { bytes: 1, gap: 1 }, sort: { claimSeq: -1, number: -1 }, session })
    .toArray();
  let bytes = 0;
  const keptCount = lines.findIndex((line, index) => {
    bytes += line.bytes;
    return index > 0 && (index >= logLines || bytes > logBytes);
  });
  const firstKept = lines[keptCount - 1];
  if (!firstKept) return;
  const dropped = lines.slice(keptCount);
  const gap = dropped.reduce((sum, line) => sum + line.gap + 1, 0);
  await linesOf(database).updateOne({ _id: firstKept._id }, { $inc: { gap } }, { session });
  await linesOf(database).deleteMany({ _id: { $in: dropped.map(({ _id }) => _id) } }, { session });
}

function linesOf(database: Database): Collection<LineDocument> {
  return database.collection<LineDocument>('log');
}
