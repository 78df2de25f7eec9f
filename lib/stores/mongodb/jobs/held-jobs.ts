/**
 * Lists the jobs that transactions of the app have recently canceled. A claim finds a locked job only by waiting for it,
 * so many such jobs at the front of a queue would block the queue. After one wait, a claim passes over all listed jobs.
 * The list is only a hint: it is written outside the transaction, and does not say whether the transaction has ended.
 */
import type { Collection } from 'mongodb';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';

const LIST = { _id: '#held' };
const MAX_LISTED = 1_000;
/** By default, the server ends a transaction after this long. */
const MAX_HELD_MS = 60_000;

interface HeldList {
  readonly _id: string;
  readonly jobs: { readonly id: string; readonly untilMs: number }[];
}

const listsOf = (database: Database): Collection<HeldList> => database.collection('claim_lease');

/** Lists those of the jobs that a claim could meet before the transaction ends. */
export async function noteHeld(database: Database, jobs: readonly JobHead[]): Promise<void> {
  const untilMs = database.now.getTime() + MAX_HELD_MS;
  const $each = jobs
    .filter(({ status, scheduledAt }) => status !== 'running' && scheduledAt.getTime() < untilMs)
    .map(({ _id }) => ({ id: _id, untilMs }));
  if ($each.length === 0) return;
  await listsOf(database).updateOne(
    LIST,
    { $push: { jobs: { $each, $slice: -MAX_LISTED } } },
    { upsert: true },
  );
}

export async function readHeld(database: Database): Promise<string[]> {
  const { jobs = [] } = (await listsOf(database).findOne(LIST)) ?? {};
  return jobs.filter(({ untilMs }) => untilMs > database.now.getTime()).map(({ id }) => id);
}
