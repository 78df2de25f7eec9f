/** Declares how the MongoDB store keeps the entries of streams. The ids sort by job, and then by the entry's number. */
import type { Collection } from 'mongodb';
import type { StreamEntry } from '../../../store/streams/stream-entry.js';
import type { Database } from '../database.js';
import { stepRange } from './step-documents.js';

const NUMBER_DIGITS = 10;

export interface EntryDocument extends Omit<StreamEntry, 'no'> {
  readonly _id: string;
  /** The job's id, if the entry has `changes`. Only these entries are in the index. */
  readonly changedJob?: string;
}

export const entriesOf = (database: Database): Collection<EntryDocument> =>
  database.collection<EntryDocument>('stream');

export const entryId = (jobId: string, no: number): string =>
  `${jobId} ${String(no).padStart(NUMBER_DIGITS, '0')}`;

export function positionOf(id: string): { readonly jobId: string; readonly no: number } {
  return { jobId: id.slice(0, -NUMBER_DIGITS - 1), no: Number(id.slice(-NUMBER_DIGITS)) };
}

export function entryDocument(jobId: string, { no, writer, changes, values }: StreamEntry): EntryDocument {
  return {
    _id: entryId(jobId, no),
    writer,
    values,
    ...(changes !== undefined && { changes, changedJob: jobId }),
  };
}

export async function deleteStreams(database: Database, jobIds: readonly string[]): Promise<void> {
  if (jobIds.length > 0)
    await entriesOf(database).deleteMany({ $or: jobIds.map((id) => ({ _id: stepRange(id) })) });
}
