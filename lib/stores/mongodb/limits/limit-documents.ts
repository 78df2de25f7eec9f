/** Declares the collections of the MongoDB store's limits, and changes the documents of keys by compare-and-set. */
import type { Collection, UpdateFilter } from 'mongodb';
import type { PriorityRank } from '../../../jobs/definition/priority.js';
import type { Permit } from '../../../jobs/rules/permits.js';
import type { Start } from '../../../store/rules/admission.js';
import type { BudgetWait, CostEntry } from '../../../store/rules/budgets.js';
import type { StoredKey, StoredLimit } from '../../../store/rules/limit-view.js';
import { duplicatesOf } from '../commands.js';
import type { Database } from '../database.js';
import { newRevision } from '../jobs/job-document.js';

/** `declared` is stored without its jobs. */
export interface LimitDocument extends Readonly<StoredLimit> {
  readonly _id: string;
  /** Gets a new value after each change that may let a job start earlier. Sleeping key queues are then checked again. */
  readonly version: string;
}

/** The state of one key of a limit. The empty key has the state that all keys share. The id is `limitKeyId`. */
export interface LimitKeyDocument extends StoredKey {
  readonly _id: string;
  readonly limit: string;
  readonly key: string;
  /** Every write of `starts`, `costs` or `breaker` sets a new value, and only applies if the value is still the one that it has read. */
  readonly revision?: string | undefined;
  readonly starts?: readonly StoredStarts[] | undefined;
  /** Replaces `starts` if the rate has a cost. A node of 0.4.0 neither reads nor changes this field. */
  readonly costs?: readonly CostEntry[] | undefined;
  /** Only decides the order of jobs, so its writes are not conditional. */
  readonly wait?: BudgetWait | undefined;
  /** After this time, the document may be deleted unless it has `changed` or a running trial. */
  readonly keepUntilMs: number;
}

/** The jobs that one admission has started. `token` identifies that admission until the starts are confirmed. */
export interface StoredStarts extends Start {
  readonly count: number;
  readonly token?: string | undefined;
}

/**
 * Says where an admission finds a key queue, and describes the queue's first job. A hint is never later than the job, but
 * it may be too early, so admissions always read the jobs too.
 */
export interface QueueHint {
  readonly _id: string;
  /** Identifies the last write that has set `isStale`. */
  readonly revision: string;
  readonly isStale?: true | undefined;
  /** Set on a note that a job of this other queue was deleted. */
  readonly changedQueue?: string | undefined;
  /** When the queue last started a job. Keys take turns, so this time moves the queue behind those of other keys. */
  readonly served?: { readonly atMs: number; readonly id: string } | undefined;

  /** Queues have the same stream if their first jobs differ only in their keys and due times. */
  readonly stream: string;
  /** Joins `stream` and `gate`. The index sorts the hints of a group by `atMs` and `tie`. */
  readonly group: string;
  readonly gate?: Gate | undefined;
  readonly atMs: number;
  readonly tie: string;
  readonly lane: string;
  readonly priority: PriorityRank;
  readonly name: string;
  readonly version: number;
  readonly turns: readonly Permit[];
  /** True if the hint describes a later job of an ordered queue, which may overtake the first job. */
  readonly isOvertaking?: boolean | undefined;
}

/**
 * What a key queue is set aside (parked) for. With `permit`, each admission checks whether that permit is free. With
 * `limit`, the queue sleeps until the hint's time, or until the limit has another version.
 */
export type Gate =
  | { readonly permit: string; readonly isCrowded: boolean }
  | { readonly limit: string; readonly version: string; readonly lacksPermit: boolean };

export const limitsOf = (database: Database): Collection<LimitDocument> => database.collection('limit');
export const limitKeysOf = (database: Database): Collection<LimitKeyDocument> =>
  database.collection('limit_key');
export const hintsOf = (database: Database): Collection<QueueHint> => database.collection('key_queue');

export type KeyChange = Pick<LimitKeyDocument, 'starts' | 'costs' | 'breaker' | 'heldUntilMs'> & {
  readonly keepUntilMs?: number | undefined;
};

/** Writes each change if its document still has the revision that was read. Returns the documents that were written, by id. */
export async function changeKeys(
  database: Database,
  changes: readonly (readonly [before: LimitKeyDocument, change: KeyChange])[],
): Promise<Map<string, LimitKeyDocument>> {
  if (changes.length === 0) return new Map();
  const revision = newRevision();
  // If the revision differs, the upsert fails with a duplicate id, and the server reports the position of that error.
  const operations = changes.map(([before, { keepUntilMs = 0, heldUntilMs, ...fields }]) => {
    const filter = { _id: before._id, revision: before.revision ?? { $exists: false } };
    const $set = { limit: before.limit, key: before.key, revision, ...fields };
    const update: UpdateFilter<LimitKeyDocument> = { $set, $max: { keepUntilMs, heldUntilMs } };
    return { updateOne: { filter, update, upsert: true } };
  });
  const refused = await duplicatesOf(limitKeysOf(database).bulkWrite(operations, { ordered: false }));
  const written = changes.filter((_, index) => !refused.has(index));
  return new Map(written.map(([before, change]) => [before._id, { ...before, ...change, revision }]));
}
