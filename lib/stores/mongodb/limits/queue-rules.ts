/**
 * Stores in which ordered queues the jobs of each name wait, so that a job with an `orderKey` can join its queue without
 * its definition. `MongoLimits` declares the rules, and `mongoJobRecords` reads them before an insert.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Collection } from 'mongodb';
import type { QueueRule } from '../../../jobs/rules/permits.js';
import { hasStatedKey, inDeclaredQueues, type NewJob } from '../../../store/jobs/new-job.js';
import type { DeclaredLimit } from '../../../store/limits/limit-store.js';
import { afterDeclaration } from '../../../store/rules/keys.js';
import type { Database } from '../database.js';
import type { JobHead } from '../documents.js';
import { SCOPE_ID_PREFIX } from '../insert/job-scopes.js';
import { changeJobs, type JobRule } from '../jobs/change-jobs.js';
import { HEAD } from '../jobs/job-document.js';

const ID_PREFIX = 'queue:';
const CHUNK_JOBS = 500;

/** Stores the rules that are new, and applies them to the jobs that were enqueued with a stated key before. */
export async function declareQueues(database: Database, limits: readonly DeclaredLimit[]): Promise<void> {
  const declared = limits.flatMap(({ queues = [] }) => queues);
  const stored = await readRules(
    database,
    declared.map(({ job }) => job),
  );
  for (const { job: name, ...rule } of declared) {
    if (isDeepStrictEqual(stored.get(name), rule)) continue;
    // A node that finds the rule starts to claim, so the jobs must be in their queues before the rule is stored.
    await placeJobs(database, name, rule);
    await rulesOf(database).updateOne({ _id: ID_PREFIX + name }, { $set: { rule } }, { upsert: true });
    await placeJobs(database, name, rule);
  }
}

export async function forgetQueues(
  database: Database,
  names: readonly string[],
  unscopedNames: readonly string[],
): Promise<void> {
  const $in = names
    .map((name) => ID_PREFIX + name)
    .concat(unscopedNames.map((name) => SCOPE_ID_PREFIX + name));
  // Usually no rule exists. The read comes first, because even an empty delete waits for a majority of the replica set.
  for (const { _id } of await rulesOf(database).find({ _id: { $in } }).toArray())
    await rulesOf(database).deleteOne({ _id });
}

/** Returns the jobs of an insert, with each stated key in the queue that its handler has declared. */
export async function withQueues<Job extends NewJob>(
  database: Database,
  jobs: readonly Job[],
): Promise<Job[]> {
  return inDeclaredQueues(
    jobs.map((job) => (hasStatedKey(job) && isDelayed(job) ? { ...job, mayRunLate: true } : job)),
    await readRules(
      database,
      jobs.filter(hasStatedKey).map(({ name }) => name),
    ),
  );
}

/** The spool gives a job without a delay the time of its call as `runAt`. */
function isDelayed({ delayMs, runAt, acceptedAt }: NewJob & { readonly acceptedAt?: Date }): boolean {
  return delayMs > 0 || (runAt !== undefined && (!acceptedAt || runAt > acceptedAt));
}

async function placeJobs(database: Database, name: string, rule: QueueRule): Promise<void> {
  const place: JobRule = (job) => {
    const state = afterDeclaration({ id: job._id, limitKey: job.limitKey, tenant: job.tenant }, job, rule);
    return state && !isDeepStrictEqual(state.limits, job.limits) ? { state } : undefined;
  };
  const isStated = { $eq: [{ $first: '$limits.turns.rateKey' }, '$_id'] };
  const filter = { queue: { $in: ['limited', 'paused'] as const }, name, $expr: isStated };
  const chunk: JobHead[] = [];
  for await (const job of database.jobs.find(filter, { projection: HEAD, hint: 'queue' }))
    if (chunk.push(job) === CHUNK_JOBS) await changeJobs(database, chunk.splice(0), place);
  await changeJobs(database, chunk, place);
}

async function readRules(database: Database, names: readonly string[]): Promise<Map<string, QueueRule>> {
  const $in = [...new Set(names)].map((name) => ID_PREFIX + name);
  const found = $in.length > 0 ? await rulesOf(database).find({ _id: { $in } }).toArray() : [];
  return new Map(found.map(({ _id, rule }) => [_id.slice(ID_PREFIX.length), rule]));
}

function rulesOf(database: Database): Collection<{ _id: string; rule: QueueRule }> {
  return database.collection('cluster');
}
