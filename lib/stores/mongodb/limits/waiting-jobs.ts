/**
 * Finds out whether a job waits for a permit that has just become free. A worker asks this after nearly every job with a limit.
 * The search reads the jobs instead of the hints of their queues, because a hint can be stale.
 */
import type { Document } from 'mongodb';
import { needsOneOf } from '../../../store/rules/admission.js';
import { POLL_MS } from '../../../store/rules/limit-search.js';
import { readAll } from '../commands.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { type LimitKey, limitKeyId } from './job-fields.js';
import { headsOf } from './key-queues.js';

/** Each of the two searches reads at most this many jobs. */
const MAX_READ = 100;
const FEW_WITH_PERMITS = [{ $limit: MAX_READ }, { $project: { 'limits.turns': 1 } }];

export async function hasWaitingJobs(database: Database, permits: readonly LimitKey[]): Promise<boolean> {
  const read = (...pipelines: Document[][]): Promise<JobHead[]> =>
    readAll(
      database.jobs,
      pipelines.map((stages) => [...stages, ...FEW_WITH_PERMITS]),
    );
  const isWaiting = ({ limits }: JobHead): boolean => needsOneOf(limits, permits);
  // `database.now` is only a lower bound of the server's time, so the jobs that are due soon count too.
  const isDue = { queue: 'limited', scheduledAt: { $lte: new Date(database.now.getTime() + POLL_MS) } };
  const due = await read([{ $match: isDue }], headsOf(permits.map(limitKeyId)));
  if (due.length < MAX_READ) return due.some(isWaiting);
  // The backlog of one key must not make every other key's permits wake the nodes, so each queue is read once.
  const heads = await read(headsOf());
  return heads.length === MAX_READ || heads.some(isWaiting);
}
