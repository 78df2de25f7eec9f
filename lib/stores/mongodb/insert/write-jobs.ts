/**
 * Writes the jobs of an insert that nothing has rejected: their keys, the end of replaced jobs, merges into debounced
 * jobs, and the new jobs. `insert-jobs.ts` calls this file inside the transaction in which it has read the keys.
 */
import type { AnyBulkWriteOperation, ClientSession } from 'mongodb';
import { counted } from '../../../errors/wording.js';
import { dueAfterMerge } from '../../../jobs/definition/debounce.js';
import { PLAIN_ATTRIBUTES } from '../../../jobs/definition/job-attributes.js';
import {
  bareDebounceKeyOf,
  type Inserted,
  mergeGroup,
  mergeGroupOf,
  type NewJob,
} from '../../../store/jobs/new-job.js';
import type { TakenKeys } from '../../../store/rules/keys.js';
import type { SpooledJob } from '../../../store/jobs/spooled-job.js';
import { StoreError } from '../../../store/faults/store-fault.js';
import { realTime } from '../../../support/timing/clock.js';
import type { Database } from '../database.js';
import type { JobDocument, KeyDocument } from '../documents.js';
import { CODE, codeOf } from '../faults.js';
import { newJobDocument, newRevision, updateOf } from '../jobs/job-document.js';
import { planTakeovers } from './interrupts.js';
import { lockExpiry, scopeLocksOf, type TakenKey } from './scope-locks.js';
import { keysOf, type StoredKeys } from './stored-keys.js';
import { scopedKey } from '../../../jobs/rules/tenants.js';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import { bareKey } from '../../../jobs/rules/job-rules.js';

/** Two transactions that create a job for one `debounce` key both write this key, so that only one of them commits. */
const DEBOUNCE_LOCK_PREFIX = 'ratchet:debounce:';
/** This key does the same for two transactions that take a tenant's idempotency key and its twin. */
const TWIN_LOCK_PREFIX = 'ratchet:twin:';

/** A large insert must fail before the server ends its transaction, and before the engine stops waiting for its reply. */
const MAX_WRITE_MS = 40_000;
const COMMAND_JOBS = 2_000;

/** The fields that a debounced job takes from the call that is merged into it. */
const MERGED_FIELDS = [
  'version',
  'priority',
  'payload',
  'metadata',
  'tenant',
  'bytes',
  ...PLAIN_ATTRIBUTES,
  'backoff',
  'timeoutMs',
  'idempotencyKey',
  'tags',
  'trace',
  'limitKey',
] as const satisfies readonly (keyof JobDocument)[];

/** A new job with the fields of the claim with which it starts. */
export type ClaimedNewJob = NewJob & { readonly claim: Partial<JobDocument> };

/** Returns the document of a new job, which counts as created when its enqueue was called. */
export function documentOf(database: Database, job: NewJob, now = database.now): JobDocument {
  const { acceptedAt, calledAtMs, claim } = job as NewJob & Partial<SpooledJob & ClaimedNewJob>;
  const calledAt = acceptedAt ?? (calledAtMs === undefined ? now : database.clock.at(calledAtMs));
  const document = newJobDocument(job, now, calledAt < now ? calledAt : now);
  return claim ? { ...document, ...claim, begunAt: now } : document;
}

/** Writes the jobs, and returns `results` with the due time added to each merged job. */
export async function writeJobs(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
  results: readonly Inserted[],
  keys: StoredKeys & { readonly taken: TakenKeys },
): Promise<readonly Inserted[]> {
  const { now } = database;
  const created = new Map<string, JobDocument>();
  const { changes, successors } = await planTakeovers(database, session, jobs, results, keys.heads);
  const rows = new Map<string, KeyDocument>();
  for (const [_id, { id: jobId, expiresInMs, ...owner }] of keys.taken)
    rows.set(_id, { _id, jobId, ...owner, expiresAt: new Date(now.getTime() + expiresInMs) });
  const lock = (_id: string, jobId: string, tenant: string | undefined): void =>
    void rows.set(_id, { _id, jobId, tenant, expiresAt: lockExpiry(now) });

  const create = (job: NewJob): void => {
    const debounceKey = mergeGroupOf(job);
    const document = documentOf(database, job, now);
    if (debounceKey === undefined) return void created.set(job.id, document);
    // The time puts this job after the jobs that open transactions have created for the key.
    const debounceNo = Math.max((keys.debounceNumbers.get(debounceKey) ?? 0) + 1, now.getTime());
    created.set(job.id, { ...document, debounceKey, debounceNo });
    if (!keys.isBusy?.(debounceKey)) lock(DEBOUNCE_LOCK_PREFIX + debounceKey, job.id, document.tenant);
  };

  const merge = (job: NewJob, id: string): Inserted => {
    const stored = keys.heads.get(id);
    const target = stored ?? created.get(id);
    if (!target || !job.debounce) throw new TypeError(`The job ${job.id} cannot be merged into ${id}.`);
    const runAt = dueAfterMerge(job.debounce, target.createdAt, now);
    const fresh = newJobDocument({ ...job, id, runAt }, now, target.createdAt);
    // The target may come from the twin queue, and must then become the last job of this key.
    const debounceKey = mergeGroupOf(job) ?? '';
    const debounceNo = Math.max(target.debounceNo ?? 0, keys.debounceNumbers.get(debounceKey) ?? 0);
    const { parentId } = target;
    const fields = Object.fromEntries(MERGED_FIELDS.map((field) => [field, fresh[field]]));
    const call = { mergedAt: now, debounceKey, debounceNo: debounceNo + 1, checkedNo: debounceNo + 1 };
    if (stored)
      changes.set(stored, {
        state: { ...stored, lane: job.lane, limits: job.limits, scheduledAt: runAt },
        fields: { ...fields, ...call, isSuperseded: undefined, supersededBy: undefined },
      });
    else created.set(id, { ...fresh, debounceKey, debounceNo, parentId });
    return { outcome: 'existing', id, mergedDueInMs: Math.max(0, runAt.getTime() - now.getTime()) };
  };

  const written = results.map((result, index) => {
    const job = jobs[index];
    if (!job || !('id' in result)) return result;
    const tenant = job.idempotencyKey && keys.taken.get(job.idempotencyKey.key)?.tenant;
    if (tenant) lock(TWIN_LOCK_PREFIX + scopedKey(tenant, bareKey(job.idempotencyKey.key)), job.id, tenant);
    if (result.outcome === 'created') create(successors.get(job.id) ?? job);
    return 'mergedDueInMs' in result ? merge(job, result.id) : result;
  });

  const scopeLocks = await scopeLocksOf(database, takenKeysOf(jobs, results, keys));
  await writeKeyRows(database, session, [...rows.values(), ...scopeLocks]);
  // A job that has changed since the transaction read it causes a write conflict, so these updates need no condition.
  const updates = [...changes].map(([job, change]): AnyBulkWriteOperation<JobDocument> => ({
    updateOne: { filter: { _id: job._id }, update: updateOf(job, change, newRevision(), now) },
  }));
  const documents = [...created.values()];
  const keyed = documents.find(({ heldKey }) => heldKey !== undefined);
  const inserts = documents.map((document) =>
    document === keyed ? insertByIndex(document) : { insertOne: { document } },
  );
  await writeInTime(database, session, [...updates, ...inserts]);
  return written;
}

function takenKeysOf(
  jobs: readonly NewJob[],
  results: readonly Inserted[],
  { taken, isBusy }: StoredKeys & { readonly taken: TakenKeys },
): TakenKey[] {
  const keys: TakenKey[] = [];
  for (const [index, job] of jobs.entries()) {
    const { name, tenantField, idempotencyKey, businessKey } = job;
    if (!idempotencyKey && businessKey === undefined && !job.followsTenant) continue;
    const caller = { name, tenant: tenantInText(job.metadata), tenantField };
    if (idempotencyKey && taken.has(idempotencyKey.key))
      keys.push({ ...caller, kind: 'idempotency', key: idempotencyKey.key });
    if (businessKey !== undefined && results[index]?.outcome === 'created')
      keys.push({ ...caller, kind: 'business', key: businessKey });
    const [tenant, result] = [job.followsTenant && tenantInText(job.metadata), results[index]];
    const debounceKey = mergeGroup(bareDebounceKeyOf(job), tenant);
    // A tenant that merges a call already holds the key.
    if (debounceKey && result && (result.outcome === 'created' || (!tenant && 'mergedDueInMs' in result)))
      keys.push({
        ...caller,
        kind: 'debounce',
        key: debounceKey,
        callId: isBusy?.(mergeGroupOf(job) ?? '') ? job.id : undefined,
      });
  }
  return keys;
}

/** Unlike an insert, an upsert can name the unique index. It then fails even if the whole collection is missing. */
function insertByIndex({ _id, heldKey = '', ...rest }: JobDocument): AnyBulkWriteOperation<JobDocument> {
  return {
    updateOne: { filter: { _id, heldKey }, update: { $setOnInsert: rest }, upsert: true, hint: 'heldKey' },
  };
}

/** Writes in several commands, and explains the failure if one transaction cannot take so many jobs. */
async function writeInTime(
  database: Database,
  session: ClientSession,
  operations: readonly AnyBulkWriteOperation<JobDocument>[],
): Promise<void> {
  const giveUpAtMs = realTime.monotonicMs() + MAX_WRITE_MS;
  const refusal = (problem: string, options: { cause: unknown } | { reason: 'timed_out' }): StoreError => {
    const message =
      `MongoDB cannot save ${counted(operations.length, 'job')} in one transaction, because the transaction ${problem}. ` +
      'Nothing was saved. Enqueue fewer jobs at a time, or use enqueueBatch without a transaction.';
    return new StoreError('fatal', message, undefined, options);
  };
  for (let from = 0; from < operations.length; from += COMMAND_JOBS) {
    if (realTime.monotonicMs() > giveUpAtMs)
      throw refusal(`takes longer than ${MAX_WRITE_MS / 1_000} s`, { reason: 'timed_out' });
    try {
      await database.jobs.bulkWrite(operations.slice(from, from + COMMAND_JOBS), { session });
    } catch (cause) {
      if (codeOf(cause) !== CODE.transactionTooLarge) throw cause;
      throw refusal("does not fit into the server's cache", { cause });
    }
  }
}

export async function writeKeyRows(
  database: Database,
  session: ClientSession,
  rows: readonly KeyDocument[],
): Promise<void> {
  if (rows.length === 0) return;
  const operations = rows.map(({ _id, ...row }) => {
    const replacement = bareKey(_id) === _id ? row : { ...row, bareKey: bareKey(_id) };
    return { replaceOne: { filter: { _id }, replacement, upsert: true } };
  });
  await keysOf(database).bulkWrite(operations, { session });
}
