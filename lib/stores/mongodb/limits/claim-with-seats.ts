/**
 * Sends the write with which an admission claims jobs together with their seats. Ordered jobs of different queues share
 * an update, which costs the server far less than one update for each. A job is only claimed at the revision that was read.
 */
import type { AnyBulkWriteOperation, Document } from 'mongodb';
import { defined } from '../../../support/collections/defined.js';
import { duplicatesOf, ownValue } from '../commands.js';
import type { Database } from '../database.js';
import type { JobDocument } from '../documents.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import type { ClaimAttempt } from '../queue/claims.js';
import { isOrdered, type Seat } from './job-fields.js';
import type { QueuedJob } from './key-queues.js';

/** Each job searches the lists of its update, so the lists must stay short. */
const JOBS_PER_UPDATE = 100;
const DEQUEUED = { keyQueue: true, keyQueueMs: true, changedQueue: true, changeId: true } as const;

/** A job with the seats and the start time that its claim gives it. */
export type SeatedJob = QueuedJob & { readonly seats: readonly Seat[]; readonly begunAt: Date | undefined };

/**
 * Returns the jobs of each update, in the order in which the server writes them. A shared update goes by id and can end
 * early, so several jobs of one queue keep their own updates, and with them their order.
 */
export function groupClaims(jobs: readonly SeatedJob[]): SeatedJob[][] {
  const queues = Map.groupBy(jobs, ({ keyQueue }) => keyQueue);
  const groups = Map.groupBy(jobs.entries(), ([index, job]) =>
    isOrdered(job) && queues.get(job.keyQueue)?.length === 1
      ? `${Math.floor(index / JOBS_PER_UPDATE)} ${!job.begunAt}`
      : job._id,
  );
  return [...groups.values()].map((group) =>
    group.map(([, job]) => job).sort((a, b) => (a._id < b._id ? -1 : 1)),
  );
}

/** Claims those of the jobs whose seats are still free. The server refuses a write that arrives after `until`. */
export async function claimWithSeats(
  database: Database,
  attempt: ClaimAttempt,
  groups: readonly SeatedJob[][],
  until: Date,
): Promise<void> {
  const isInTime = { $lt: [database.clock.expression, until] };
  const operations = groups.map((jobs) => operationOf(jobs, attempt, isInTime));
  const options = { ordered: false, maxTimeMS: LOCK_WAIT_MS + groups.flat().length };
  const refused = await duplicatesOf(database.jobs.bulkWrite(operations, options));
  // A taken seat ends its whole update, but must not keep the other jobs of that update from starting.
  const alone = groups.flatMap((jobs, index) =>
    refused.has(index) && jobs.length > 1 ? jobs.map((job) => [job]) : [],
  );
  if (alone.length > 0) await claimWithSeats(database, attempt, alone, until);
}

function operationOf(
  jobs: readonly SeatedJob[],
  attempt: ClaimAttempt,
  isInTime: Document,
): AnyBulkWriteOperation<JobDocument> {
  const { _id, revision, seats, begunAt } = jobs[0] as SeatedJob;
  const claim = attempt.update(begunAt, { seats });
  const $unset = { ...claim.$unset, ...DEQUEUED };
  if (jobs.length === 1)
    return {
      updateOne: { filter: { _id, revision, $expr: isInTime }, update: { ...claim, $unset }, hint: '_id_' },
    };
  const ids = jobs.map((job) => job._id);
  const own = (field: keyof SeatedJob): Document =>
    ownValue(
      ids,
      jobs.map((job) => job[field]),
    );
  const $set: Document = {};
  for (const [field, $literal] of Object.entries<unknown>(defined({ ...claim.$set })))
    $set[field] = { $literal };
  for (const [field, step] of Object.entries<unknown>({ ...claim.$inc }))
    $set[field] = { $add: [`$${field}`, step] };
  for (const field of Object.keys($unset)) $set[field] = '$$REMOVE';
  const filter = { _id: { $in: ids }, $expr: { $and: [isInTime, { $eq: ['$revision', own('revision')] }] } };
  return { updateMany: { filter, update: [{ $set: { ...$set, seats: own('seats') } }], hint: '_id_' } };
}
