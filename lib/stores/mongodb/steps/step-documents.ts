/**
 * Declares how the MongoDB store keeps steps, signals and batches. The other files of this folder share these types.
 *
 * A step must be recorded atomically with the fence of its job, and only the job's own document can do that without a
 * transaction. So each write appends entries to a short log in the job. When that log is full, the next write moves its
 * entries to the collection `step`. A record is therefore its document in `step`, plus the later entries of the log.
 */
import { createHash } from 'node:crypto';
import type { Collection, Document } from 'mongodb';
import type { StoredBatch } from '../../../store/rules/waits.js';
import type { InboxSignal } from '../../../store/steps/inbox.js';
import type { SignalScope } from '../../../store/steps/step-store.js';
import type { Database } from '../database.js';
import type { StoredRecord } from './step-fields.js';

export type { LogEntry, StepFields, StoredBranch, StoredRecord } from './step-fields.js';

/** A document of the collection `step`. `stepId` builds its id, which says what kind of document it is. */
export interface StepDocument {
  readonly _id: string;
  /** Absent if the record was deleted. The document stays, so that a late move cannot bring the record back. */
  readonly record?: StoredRecord | undefined;
  /** The number of the job's log entries that `record` reflects. */
  readonly upTo?: number | undefined;
  readonly value?: string | undefined;
  /** False for a commit mark whose transaction was rolled back. */
  readonly isCommitted?: boolean | undefined;
}

/** Says that the jobs which wait for `topic` have yet to be woken. */
export interface PendingWake {
  /** A UUIDv7, so that the oldest wake comes first. */
  readonly id: string;
  readonly topic: string;
  /** Set for a `perTenant` signal, which wakes no job of another tenant. */
  readonly tenant?: string | undefined;
  /** The id of the last job that was woken, if one call could not wake all jobs. */
  readonly after?: string | undefined;
}

export interface SignalDocument extends SignalScope {
  readonly _id: string;
  readonly name: string;
  readonly key: string;
  readonly id: string;
  readonly topic: string;
  readonly identity: string;
  readonly payload: string;
  readonly at: Date;
  readonly wake?: PendingWake | undefined;
}

/** A signal in the inbox of a business key. Its id is its identity. The optional fields decide which indexes list it. */
export interface InboxDocument extends Omit<InboxSignal, 'to' | 'identity'> {
  readonly _id: string;
  readonly inbox: string;
  readonly at: Date;
  /** Orders the signals that one process sends in the same millisecond. */
  readonly no: string;
  /** The inbox, until the signal is read. */
  readonly unread?: string;
  /** The inbox, until the signal is read or set aside. */
  readonly active?: string;
  /** Set until the key's job has been woken. */
  readonly isNew?: true;
  /** The job that is to read the signal, or that has read it in the wait `step`. */
  readonly jobId?: string | undefined;
  readonly step?: string;
  readonly offered?: string;
}

export const OLDEST_FIRST = { at: 1, no: 1 } as const;
export const NEWEST_FIRST = { at: -1, no: -1 } as const;

export interface BatchDocument extends StoredBatch {
  readonly _id: string;
  /** Every write sets a new value, so that a check cannot end a batch whose jobs it has not seen. */
  readonly revision: string;
  /** Set until the batch has ended. */
  readonly isOpen?: true | undefined;
  /** The number of failed and canceled jobs that were deleted. They count as canceled. */
  readonly deletedJobs?: number | undefined;
  /** True if the batch's parent job was redriven and will send a new batch. */
  readonly isSuperseded?: true | undefined;
  readonly wake?: PendingWake | undefined;
}

export const stepsOf = (database: Database): Collection<StepDocument> => database.collection('step');
export const signalsOf = (database: Database): Collection<SignalDocument> => database.collection('signal');
export const inboxesOf = (database: Database): Collection<InboxDocument> => database.collection('inbox');
export const batchesOf = (database: Database): Collection<BatchDocument> => database.collection('batch');

type StepPart = 'commit' | 'record' | 'took' | 'value';

/** All ids begin with the id of the job, so the collection needs no further index. */
export function stepId(jobId: string, part: StepPart, rest: string): string {
  return `${jobId} ${part} ${rest}`;
}

/** Returns the range of the ids of a job's documents, or of those of one part. `!` is the character after the space. */
export function stepRange(jobId: string, part?: StepPart): { $gte: string; $lt: string } {
  const prefix = part ? `${jobId} ${part}` : jobId;
  return { $gte: `${prefix} `, $lt: `${prefix}!` };
}

/** Identifies what a job can wait for: a signal with its key, or the end of a batch. */
export function topicOf(name: string, key = ''): string {
  return digest([name, key]);
}

/** Returns the filter for the signals that reach a wait. See `SignalScope`. */
export function reaching({ tenant, perTenant }: SignalScope): Document {
  if (tenant === undefined) return {};
  return perTenant
    ? { tenant: { $in: [null, tenant] } }
    : { $or: [{ perTenant: { $ne: true } }, { tenant }] };
}

export function identityOf({ name, key, id }: Pick<SignalDocument, 'name' | 'key' | 'id'>): string {
  return digest([name, key, id]);
}

/** A digest keeps the indexes small, however long the names and keys are. */
function digest(parts: readonly string[]): string {
  return createHash('sha256').update(JSON.stringify(parts)).digest('base64url').slice(0, 22);
}
