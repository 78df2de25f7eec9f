/**
 * Reads what the keys of new jobs refer to: idempotency keys, receipts of the spool, the holders of business keys, and
 * the last job of each `debounce` key. The inserts call this file inside their transaction, before they write.
 */
import type { AbstractCursor, ClientSession, Collection } from 'mongodb';
import { debounceKeyOf, type NewJob } from '../../../store/new-job.js';
import { isLive } from '../../../store/rules/job-state.js';
import type { KnownKeys } from '../../../store/rules/keys.js';
import { RECEIPT_PREFIX } from '../../../store/spooled-job.js';
import type { Database } from '../database.js';
import type { JobHead, KeyDocument } from '../documents.js';
import { HEAD } from '../jobs/job-document.js';

const COMMAND_KEYS = 2_000;

export interface StoredKeys extends KnownKeys {
  /** The jobs that the keys refer to, by id. */
  readonly heads: ReadonlyMap<string, JobHead>;
  /** The `debounceNo` of the last job with each `debounce` key, whether or not that job is live. */
  readonly debounceNumbers: ReadonlyMap<string, number>;
}

export function keysOf(database: Database): Collection<KeyDocument> {
  return database.collection<KeyDocument>('key');
}

/** Returns the documents of these keys, including expired ones. */
export async function readKeyRows(
  database: Database,
  keys: readonly string[],
  session?: ClientSession,
): Promise<Map<string, KeyDocument>> {
  const rows = await readInParts(keys, ($in) => keysOf(database).find({ _id: { $in } }, { session }));
  return new Map(rows.map((row) => [row._id, row]));
}

export async function readKeys(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
): Promise<StoredKeys> {
  const names = jobs.flatMap(({ id, idempotencyKey, mayBeSpooled }) => [
    ...(idempotencyKey ? [idempotencyKey.key] : []),
    ...(mayBeSpooled ? [RECEIPT_PREFIX + id] : []),
  ]);
  const rows = await readKeyRows(database, names, session);
  const holders = await readHolders(database, session, jobs);
  const lastJobs = await readLastDebounced(database, session, jobs);
  const known = (job: JobHead | undefined): ReturnType<KnownKeys['holderOf']> =>
    job && isLive(job) ? { id: job._id, state: job } : undefined;
  const { now } = database;
  return {
    heads: new Map([...holders.values(), ...lastJobs.values()].map((job) => [job._id, job])),
    debounceNumbers: new Map([...lastJobs].map(([key, job]) => [key, job.debounceNo ?? 0])),
    holderOf: (key) => known(holders.get(key)),
    lastDebounced: (key) => known(lastJobs.get(key)),
    ownerOf(key) {
      const row = rows.get(key);
      return row && row.expiresAt > now ? row.jobId : undefined;
    },
  };
}

async function readHolders(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
): Promise<Map<string, JobHead>> {
  const keys = jobs.flatMap(({ businessKey }) => businessKey ?? []);
  const options = { session, projection: HEAD, hint: 'heldKey' };
  const found = await readInParts(keys, ($in) =>
    database.jobs.find({ heldKey: { $exists: true, $in } }, options),
  );
  return new Map(found.map((job) => [job.heldKey ?? '', job]));
}

async function readLastDebounced(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
): Promise<Map<string, JobHead>> {
  const keys = [...new Set(jobs.flatMap((job) => debounceKeyOf(job) ?? []))];
  // In exactly this form, the server reads only one index entry for each key. With `$exists`, it reads all entries.
  const lastOfEach = [
    { $sort: { debounceKey: -1, debounceNo: -1 } },
    { $group: { _id: '$debounceKey', job: { $first: '$$ROOT' } } },
    { $replaceWith: '$job' },
    { $project: HEAD },
  ];
  const options = { session, hint: 'debounceKey' };
  const found = await readInParts(keys, ($in) =>
    database.jobs.aggregate<JobHead>([{ $match: { debounceKey: { $in } } }, ...lastOfEach], options),
  );
  return new Map(found.map((job) => [job.debounceKey ?? '', job]));
}

/** Reads the documents of many keys with several commands, because a command may have only 16 MB. */
async function readInParts<Row>(
  keys: readonly string[],
  read: (keys: readonly string[]) => AbstractCursor<Row>,
): Promise<Row[]> {
  const rows: Row[] = [];
  for (let from = 0; from < keys.length; from += COMMAND_KEYS)
    rows.push(
      ...(await read(keys.slice(from, from + COMMAND_KEYS))
        .batchSize(COMMAND_KEYS + 1)
        .toArray()),
    );
  return rows;
}
