/**
 * Lets buckets that share a limit, but run different jobs, take its permits in the order of their jobs. Such buckets are
 * called rivals. Each bucket publishes what it can run, and a bucket leaves a free permit to a rival whose job should
 * start first, which is called an offer. Nothing here is needed to keep a limit, so none of its writes is conditional.
 */
import type { Collection, Document } from 'mongodb';
import type { AdmissionRequest } from '../../../store/limits/limit-store.js';
import { chooseAdmissions, type DueJob, groupRivals } from '../../../store/rules/admission.js';
import { OFFER_MS } from '../../../store/rules/limit-search.js';
import type { Database } from '../database.js';
import { headPipelines, type HeadsRequest, type QueueEntry } from '../queue/heads.js';
import { readWithBucket } from '../queue/ownership.js';
import { CandidateSearch, type QueuedCandidate } from './candidate-search.js';
import type { QueueHint } from './limit-documents.js';
import type { LimitStates } from './limit-states.js';

/** The state that each bucket with limits publishes, so that its rivals can find the bucket. `_id` is the bucket's id. */
export interface Contender {
  readonly _id: string;
  /** Buckets of the same kind can run the same jobs, so they are not rivals. */
  readonly kind: string;
  readonly request: Pick<AdmissionRequest, 'bucket' | 'handlers' | 'limits' | 'priorityBoostMs'>;
  readonly limitNames: readonly string[];
  readonly features: readonly string[];
  /** The slots that the bucket's last admission has left free. */
  readonly slots: number;
  readonly offeredAtMs?: number | undefined;
}

export type RivalCandidate = QueuedCandidate & { readonly rivalIds?: readonly string[] };

export const contendersOf = (database: Database): Collection<Contender> => database.collection('contender');

/** Returns the pipeline for a bucket's own document and those of its rivals. */
export function contendersFor({ _id, kind, limitNames }: Omit<Contender, 'slots'>): Document[] {
  return [{ $match: { $or: [{ _id }, { kind: { $ne: kind }, limitNames: { $in: limitNames } }] } }];
}

/** Returns the jobs of the `foreign` groups that the rivals would claim now. */
export async function findRivalJobs(
  database: Database,
  states: LimitStates,
  rivals: readonly Contender[],
  foreign: readonly QueueHint[],
): Promise<RivalCandidate[]> {
  const nowMs = states.now.getTime();
  const found = new Map<string, RivalCandidate>();
  const waiting = rivals.filter(
    ({ slots, offeredAtMs = nowMs }) => slots > 0 && nowMs - offeredAtMs < OFFER_MS,
  );
  for (const { members, slots } of groupRivals(waiting)) {
    const rivalIds = members.map(({ _id }) => _id);
    // The first member that may claim stands for the group.
    for (const { features, ...member } of members) {
      const request = { ...member.request, want: slots, wantAhead: 0, suspect: true, cursors: {} };
      const queues = await new CandidateSearch(database, states, { request, features }).find(foreign);
      if (queues.length === 0) break;
      const unlimited = await readUnlimited(database, request, slots, states.now);
      if (!unlimited) continue;
      const { chosen, trialPriority } = chooseAdmissions(request, { nowMs, queues, unlimited, rivals: [] });
      for (const { job } of chosen) found.set(job.id, { ...job, trialPriority, rivalIds });
      break;
    }
  }
  return [...found.values()];
}

/** Returns the first due jobs without limits that a bucket could claim, or undefined if the bucket may not claim. */
export async function readUnlimited(
  database: Database,
  request: HeadsRequest,
  count: number,
  now: Date,
): Promise<DueJob[] | undefined> {
  const pipelines = headPipelines({ ...request, suspect: false }, count, now);
  const { mayClaim, rows } = await readWithBucket<QueueEntry>(database, request.bucket, pipelines);
  return mayClaim ? rows.map((job) => ({ ...job, id: job._id, atMs: job.scheduledAt.getTime() })) : undefined;
}

export async function noteOffers(database: Database, ids: readonly string[], now: Date): Promise<void> {
  const filter = { _id: { $in: ids }, offeredAtMs: { $exists: false } };
  if (ids.length > 0)
    await contendersOf(database).updateMany(filter, { $set: { offeredAtMs: now.getTime() } });
}
