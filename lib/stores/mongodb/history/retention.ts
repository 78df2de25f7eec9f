/**
 * Deletes expired data in small chunks, for `mongoJobRecords.retain`. Each chunk is a request of its own, so a long run
 * neither times out nor delays a shutdown. Jobs have no TTL index, because such an index would ignore the archive and
 * leave the other documents of a job behind.
 */
import type { Document, Filter } from 'mongodb';
import { counted } from '../../../errors/wording.js';
import { SIGNAL_RETENTION_MS } from '../../../jobs/definition/steps.js';
import { type ArchiveSource, deletableBeforeMs } from '../../../store/upkeep/archive-store.js';
import type { StoreUpkeep } from '../../../store/upkeep/store-upkeep.js';
import type { RetentionRequest, RetentionResult } from '../../../store/upkeep/upkeep.js';
import type { EngineLogger } from '../../../support/logging/engine-logger.js';
import type { CollectionName } from '../collections.js';
import type { Database } from '../database.js';
import { mayOutlastPeriod } from '../../../store/rules/keys.js';
import type { KeyDocument } from '../documents.js';
import { deleteOldPosts } from '../steps/inboxes.js';
import { keysOf, readLifetimes } from '../insert/stored-keys.js';
import { DISCARDED_PREFIX } from '../insert/restore-jobs.js';
import { LOCK_WAIT_MS } from '../jobs/change-jobs.js';
import { deleteJobs, finishAbandonedDeletion } from '../jobs/delete-jobs.js';
import { newRevision } from '../jobs/job-document.js';
import type { JobFilter } from '../jobs/job-filter.js';
import { deleteUnusedBatches } from '../steps/batches.js';
import { deleteOrphanedStreams } from '../steps/streams.js';
import {
  type EndedKey,
  endedWithin,
  expiredBeforeMs,
  expiredByAgeBeforeMs,
  EXPIRY_TIMEOUT_MS,
  nextEnded,
} from './expired-jobs.js';
import { heldKeysTask } from './held-keys.js';
import { readArchiveState } from './mongo-archive.js';
import { findOldestJob, neededAmong } from './needed.js';

const CHUNK_DOCUMENTS = 1_000;
/** A chunk fails after this long, for example if an open transaction holds one of its documents. */
const CHUNK_TIMEOUT = { maxTimeMS: 20 * LOCK_WAIT_MS };

interface MongoRetentionResult extends RetentionResult {
  readonly historyDeleted: number;
  /** The number of jobs that had not reached their age, but were deleted because of `historyBytes`. */
  readonly deletedForSize: number;
}

/** One run of retention. A part that fails does not stop the others. */
export class Retention {
  readonly #failed: { what: string; error: unknown }[] = [];
  readonly #deleted = { history: 0, deadLetter: 0, forSize: 0, keys: 0 };

  constructor(
    private readonly database: Database,
    private readonly request: RetentionRequest,
    private readonly signal: AbortSignal | undefined,
  ) {}

  async run(): Promise<MongoRetentionResult> {
    const { database, request } = this;
    const now = await database.request('service', () => Promise.resolve(database.now));
    const executionsBefore = new Date(now.getTime() - request.executionMs);
    // Dead letters come first, because the history keeps the children of a failed parent for as long as that parent.
    await this.#part('dead letters', () => this.#deleteEnded('deadLetter'));
    await this.#part('history', () => this.#deleteEnded('history'));
    await this.#part('deleted jobs', () => this.#repeat(() => finishAbandonedDeletion(database)));
    await this.#part('streams without a job', async () => {
      const beforeMs = now.getTime() - request.historyMs;
      let from: string | undefined;
      await this.#repeat(
        async () => (from = await deleteOrphanedStreams(database, beforeMs, from)) !== undefined,
      );
    });
    await this.#part('executions', async () => {
      await this.#deleteAll('execution', { endedAt: { $lt: executionsBefore } });
      await this.#repeat(() => trimClosed(database, executionsBefore));
    });
    await this.#part('idempotency keys', () => this.#deleteKeys(now));

    await this.#part('signals', async () => {
      const oldest = await database.request('service', () => findOldestJob(database));
      const countedFrom = oldest && oldest.createdAt < now ? oldest.createdAt : now;
      const isOld = { at: { $lt: new Date(countedFrom.getTime() - SIGNAL_RETENTION_MS) } };
      // The note of a chain is younger than its signal, so the signal is deleted first.
      for (const name of ['signal', 'signal_taken'] as const) await this.#deleteAll(name, isOld);
    });
    await this.#part('signals in inboxes', async () => {
      const before = new Date(now.getTime() - SIGNAL_RETENTION_MS);
      let after: string | undefined;
      await this.#repeat(async () => (after = await deleteOldPosts(database, before, after)) !== undefined);
    });
    await this.#part('batches', async () => {
      const endedBefore = new Date(now.getTime() - request.historyMs);
      let after: string | undefined;
      await this.#repeat(async () => {
        after = await deleteUnusedBatches(database, endedBefore, after);
        return after !== undefined;
      });
    });

    const { history, deadLetter, forSize, keys } = this.#deleted;
    return {
      historyDeleted: history,
      deletedForSize: forSize,
      deadLettersDeleted: deadLetter,
      payloadsDeleted: 0,
      idempotencyKeysDeleted: keys,
      ...(this.#failed.length > 0 && { failed: this.#failed }),
    };
  }

  async #deleteEnded(source: ArchiveSource): Promise<void> {
    const { database, request } = this;
    const expiry = (): Promise<number> => expiredBeforeMs(database, source, request);
    const expiredMs = await database.request('service', expiry, EXPIRY_TIMEOUT_MS);
    const byAgeMs = expiredByAgeBeforeMs(source, request, database.now);
    let after: EndedKey | undefined;
    await this.#repeat(async () => {
      // The state is read for each chunk, because archiving may be turned on during a long run.
      const archivedMs = deletableBeforeMs(await readArchiveState(database), source, database.now);
      const range = endedWithin(source, { fromMs: 0, untilMs: Math.min(expiredMs, archivedMs) });
      const jobs = await nextEnded(database, range, CHUNK_DOCUMENTS, after);
      if (jobs.length === 0) return false;
      after = jobs.at(-1);
      const kept = new Set((await neededAmong(database, jobs)).map(({ id }) => id));
      const unneeded = jobs.filter(({ _id }) => !kept.has(_id));
      const ids = unneeded.map(({ _id }) => _id);
      if (ids.length > 0) this.#deleted[source] += await deleteJobs(database, ids, range);
      this.#deleted.forSize += unneeded.filter(({ endedAt }) => endedAt.getTime() >= byAgeMs).length;
      return true;
    });
  }

  /** Deletes the expired keys, except those that their live jobs still hold. */
  async #deleteKeys(now: Date): Promise<void> {
    const { database } = this;
    const isExpired = { expiresAt: { $lte: now } };
    // One cursor reads all chunks, because a new search would return the held keys again.
    const expired = keysOf(database).find(isExpired, { batchSize: CHUNK_DOCUMENTS });
    await this.#repeat(async () => {
      const rows = (await expired.hasNext()) ? expired.readBufferedDocuments() : [];
      const liveUntilMs = await readLifetimes(database, rows, undefined, now);
      const isHeld = (row: KeyDocument) => mayOutlastPeriod(row) && liveUntilMs(row.jobId) === Infinity;
      const ids = rows.flatMap((row) => (isHeld(row) ? [] : row._id));
      if (ids.length > 0)
        await keysOf(database).deleteMany({ ...isExpired, _id: { $in: ids } }, CHUNK_TIMEOUT);
      this.#deleted.keys += ids.filter((id) => !id.startsWith(DISCARDED_PREFIX)).length;
      return rows.length > 0;
    }).finally(() => expired.close());
  }

  /** Deletes the matching documents of a collection. The filter must have an index. */
  #deleteAll(name: CollectionName, filter: Filter<Document>): Promise<void> {
    const collection = this.database.collection<{ _id: string }>(name);
    return this.#repeat(async () => {
      const options = { projection: { _id: 1 }, limit: CHUNK_DOCUMENTS, batchSize: CHUNK_DOCUMENTS };
      const ids = (await collection.find(filter as Document, options).toArray()).map(({ _id }) => _id);
      if (ids.length === 0) return false;
      await collection.deleteMany({ $and: [filter as Document, { _id: { $in: ids } }] }, CHUNK_TIMEOUT);
      return ids.length === CHUNK_DOCUMENTS;
    });
  }

  /** Calls `chunk` until it returns false, or until the run is aborted. */
  async #repeat(chunk: () => Promise<boolean>): Promise<void> {
    while (!this.signal?.aborted && (await this.database.request('service', chunk)));
  }

  async #part(what: string, work: () => Promise<void>): Promise<void> {
    if (!this.signal?.aborted) await work().catch((error: unknown) => this.#failed.push({ what, error }));
  }
}

/** Returns the store's upkeep. A deletion because of size deserves a warning. */
export function upkeepOf(database: Database, logger: EngineLogger): StoreUpkeep {
  return {
    tasks: [heldKeysTask(database)],
    logRetention(result, { historyBytes = Infinity }) {
      const { historyDeleted, deadLettersDeleted, deletedForSize } = result as MongoRetentionResult;
      if (historyDeleted + deadLettersDeleted > 0)
        logger.log(
          `Retention deleted ${counted(historyDeleted, 'finished job')} and ${counted(deadLettersDeleted, 'dead letter')}.`,
        );
      if (deletedForSize > 0)
        logger.warn('HISTORY_TOO_LARGE', {
          historyBytes,
          removed: `deleted ${counted(deletedForSize, 'job')}`,
        });
    },
  };
}

/**
 * Removes old executions from the documents of some jobs, and returns true if more jobs may have some. The execution
 * that has ended a job stays. A running job is left alone, because a write would make its transactional handler fail.
 */
async function trimClosed(database: Database, before: Date): Promise<boolean> {
  const filter: JobFilter = { closedSince: { $lt: before }, status: { $ne: 'running' } };
  const options = { projection: { _id: 1 }, limit: CHUNK_DOCUMENTS, hint: 'closedSince' };
  const ids = (await database.jobs.find(filter, options).toArray()).map(({ _id }) => _id);
  if (ids.length === 0) return false;
  const isFinal = { $and: ['$endedAt', { $eq: ['$$this.claimSeq', { $toString: '$claimSeq' }] }] };
  const closedWhere = (cond: Document): Document => ({
    $filter: { input: { $ifNull: ['$closed', []] }, cond },
  });
  const endTimes = { $map: { input: closedWhere({ $not: [isFinal] }), in: '$$this.endedAt' } };
  await database.jobs.updateMany(
    { ...filter, _id: { $in: ids } },
    [
      { $set: { closed: closedWhere({ $or: [isFinal, { $gte: ['$$this.endedAt', before] }] }) } },
      {
        $set: {
          closedCount: { $size: '$closed' },
          closedSince: { $ifNull: [{ $min: endTimes }, '$$REMOVE'] },
          revision: { $literal: newRevision() },
        },
      },
    ],
    { ...CHUNK_TIMEOUT, hint: '_id_' },
  );
  return ids.length === CHUNK_DOCUMENTS;
}
