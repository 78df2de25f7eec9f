/**
 * Reads what the keys of new jobs refer to: idempotency keys, receipts, the holders of business keys, and
 * the last job of each `debounce` key. The inserts call this file inside their transaction, before they write.
 */
import type { AbstractCursor, ClientSession, Collection } from 'mongodb';
import { bareDebounceKeyOf, mergeGroupOf, type NewJob, repeatKeyOf } from '../../../store/jobs/new-job.js';
import { isLive, statusAt } from '../../../store/rules/job-state.js';
import {
  findHolder,
  type FoundStatus,
  isKeyHeld,
  type KeyRow,
  type KeyTaker,
  type KnownKeys,
  type KnownTenants,
  mayOutlastPeriod,
  twinDebounceKeys,
  twinKeyOf,
} from '../../../store/rules/keys.js';
import { RECEIPT_PREFIX } from '../../../store/jobs/spooled-job.js';
import type { Database } from '../database.js';
import type { JobHead, KeyDocument } from '../documents.js';
import { HEAD, newRevision } from '../jobs/job-document.js';
import { hasTenants } from './job-scopes.js';
import { tenantInText } from '../../../jobs/values/job-extras.js';
import { SCOPE_PREFIX } from '../../../jobs/rules/tenants.js';

/** Reads outside the transaction. A read with the concern `majority` could be older than the transaction's snapshot. */
export const LATEST = { readConcern: { level: 'local' } } as const;

type ReadScope = { readonly session: ClientSession } | typeof LATEST;

const COMMAND_KEYS = 2_000;

export interface StoredKeys extends KnownKeys {
  /** The jobs that the keys refer to, by id. */
  readonly heads: ReadonlyMap<string, JobHead>;
  /** The `debounceNo` of the last job with each `debounce` key, whether or not that job is live. */
  readonly debounceNumbers: ReadonlyMap<string, number>;
  /** True if another transaction holds or has changed a `debounce` key. A call for such a key gets its own job. */
  readonly isBusy?: (debounceKey: string) => boolean;
}

export function keysOf(database: Database): Collection<KeyDocument> {
  return database.collection<KeyDocument>('key');
}

/** Returns the documents of these keys, including expired ones. The key of a job without a tenant is read in all scopes. */
export async function readKeyRows(
  database: Database,
  keys: readonly string[],
  session?: ClientSession,
  jobs: readonly NewJob[] = [],
): Promise<Map<string, KeyDocument>> {
  const bare = new Set(jobs.map((job) => !tenantInText(job.metadata) && job.idempotencyKey?.key));
  const rows = await readInParts(keys, ($in) => {
    const [exact, scoped] = [{ _id: { $in } }, { bareKey: { $in: $in.filter((key) => bare.has(key)) } }];
    return keysOf(database).find(scoped.bareKey.$in.length > 0 ? { $or: [exact, scoped] } : exact, {
      session,
    });
  });
  return new Map(rows.map((row) => [row._id, row]));
}

/** Sends a command only if the app has tenants, and one of the keys' owners has none. */
export async function readTenants(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
  owners: readonly (Pick<KeyDocument, '_id' | 'tenant'> & { readonly jobId?: string })[],
): Promise<KnownTenants> {
  const unknown = jobs.some((job) => job.tenantField) ? owners.filter(({ tenant }) => !tenant) : [];
  const ids = unknown.map(({ _id, jobId = _id }) => jobId);
  const options = { session, projection: { metadata: 1 } };
  const found = await readInParts(ids, ($in) => database.jobs.find({ _id: { $in } }, options));
  const byId = new Map(found.map((job) => [job._id, job.metadata]));
  return { tenants: new Set(owners.map(({ tenant }) => tenant)), metadataOf: (id) => byId.get(id) };
}

export function keyRowOf(document: KeyDocument): KeyRow {
  const { jobId, name, tenant, expiresAt, periodEndsAt = expiresAt, lastsWhileLive } = document;
  return { id: jobId, name, tenant, expiresAtMs: periodEndsAt.getTime(), lastsWhileLive };
}

/** Reads the `liveUntilMs` of `KnownTenants`. Sends a command only if a key whose period is over `at` that time may be held by its job. */
export async function readLifetimes(
  database: Database,
  rows: Iterable<KeyDocument>,
  session?: ClientSession,
  at = database.now,
): Promise<(id: string) => number | undefined> {
  const ids = [...rows].flatMap((row) =>
    (row.periodEndsAt ?? row.expiresAt) <= at && mayOutlastPeriod(row) ? row.jobId : [],
  );
  const options = { session, projection: { status: 1, endedAt: 1 } };
  const found = await readInParts(ids, ($in) => database.jobs.find({ _id: { $in } }, options));
  const byId = new Map(found.map((job) => [job._id, isLive(job) ? Infinity : job.endedAt?.getTime()]));
  return (id) => byId.get(id);
}

export async function readStatuses(
  database: Database,
  session: ClientSession,
  ids: readonly string[],
): Promise<Map<string, FoundStatus>> {
  const options = { session, projection: HEAD };
  const found = await readInParts(ids, ($in) => database.jobs.find({ _id: { $in } }, options));
  return new Map(found.map((job) => [job._id, { name: job.name, status: statusAt(job, database.now) }]));
}

/** @param isOld - True if the transaction began before the enqueue, so that its snapshot may be out of date. */
export async function readKeys(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
  isOld = false,
): Promise<StoredKeys> {
  const twinOf = (job: NewJob, key?: string) => (key && twinKeyOf(key, tenantInText(job.metadata))) ?? [];
  const names = [
    ...jobs.flatMap((job) => twinOf(job, job.idempotencyKey?.key)),
    ...jobs.flatMap((job) => repeatKeyOf(job)?.key ?? []),
    ...jobs.flatMap(({ id, mayBeSpooled }) => (mayBeSpooled ? RECEIPT_PREFIX + id : [])),
  ];
  const rows = await readKeyRows(database, names, session, jobs);
  const businessKeys = jobs.flatMap((job) => [job.businessKey ?? [], twinOf(job, job.businessKey)].flat());
  const holders = await readHolders(
    database,
    { session },
    businessKeys,
    new Set(jobs.map((job) => !tenantInText(job.metadata) && job.businessKey)),
  );
  if (isOld) await requireCurrentHolders(database, session, holders);
  const lastJobs = await readLastDebounced(database, { session }, jobs);
  const debouncedInScope = await readDebouncedInScope(database, session, jobs);
  const busyKeys = new Set<string>();
  for (const [key, latest] of isOld ? await readLastDebounced(database, LATEST, jobs) : []) {
    const seen = lastJobs.get(key);
    // The number in the snapshot is higher if the transaction itself has created the last job, or merged a call into it.
    if (latest.revision === seen?.revision || (seen?.debounceNo ?? 0) > (latest.debounceNo ?? 0)) continue;
    busyKeys.add(key);
    lastJobs.set(key, latest);
  }
  const known = (job: JobHead | undefined): ReturnType<KnownKeys['holderOf']> =>
    job && isLive(job)
      ? { id: job._id, name: job.name, tenant: job.tenant, createdAt: job.createdAt, state: job }
      : undefined;
  const { now } = database;
  const liveUntilMs = await readLifetimes(database, rows.values(), session, now);
  const heads = [...holders.values(), ...lastJobs.values()];
  return {
    ...(await readTenants(database, session, jobs, [...rows.values(), ...heads])),
    heads: new Map(heads.map((job) => [job._id, job])),
    debounceNumbers: new Map([...lastJobs].map(([key, job]) => [key, job.debounceNo ?? 0])),
    isBusy: (key) => busyKeys.has(key),
    holderOf: (key) => known(holders.get(key)),
    lastDebounced: (key) => known(lastJobs.get(key)),
    isDebouncedInScope: (key) => debouncedInScope.has(key),
    ownerOf(key, job) {
      const document = rows.get(key);
      const row = document && keyRowOf(document);
      return row && isKeyHeld(row, now.getTime(), { liveUntilMs }, job) ? row : undefined;
    },
  };
}

/**
 * Causes a write conflict if a holder has ended or stopped running since the snapshot, so that the transaction is
 * repeated. The other holders are not written, because the write would lock them until the commit.
 */
async function requireCurrentHolders(
  database: Database,
  session: ClientSession,
  holders: ReadonlyMap<string, JobHead>,
): Promise<void> {
  const latest = await readHolders(database, LATEST, [...holders.keys()]);
  const outdated = [...holders].flatMap(([key, { _id, status }]) => {
    const holder = latest.get(key);
    return holder?._id !== _id || (status === 'running' && holder.status !== 'running') ? [_id] : [];
  });
  if (outdated.length === 0) return;
  // The list also has the jobs that the transaction itself has created. Their write succeeds, and does no harm.
  await database.jobs.updateMany(
    { _id: { $in: outdated } },
    { $set: { revision: newRevision() } },
    { session },
  );
}

/** Reads what `findHolder` needs for these schedules or failed jobs, and returns that rule. */
export async function readHoldersFor(
  database: Database,
  takers: readonly KeyTaker[],
  session?: ClientSession,
): Promise<(taker: KeyTaker) => JobHead | undefined> {
  const keys = takers.flatMap(({ businessKey: key, tenant }) =>
    [key ?? [], twinKeyOf(key, tenant) ?? []].flat(),
  );
  const bare = new Set(takers.map(({ businessKey, tenant }) => !tenant && businessKey));
  const holders = await readHolders(database, session ? { session } : LATEST, keys, bare);
  const tenants = new Set([...holders.values()].map(({ tenant }) => tenant));
  return (taker) => findHolder(taker, taker.businessKey, (key) => holders.get(key), tenants);
}

/** @param bare - The keys that are also read in the scopes of all tenants. */
async function readHolders(
  database: Database,
  scope: ReadScope,
  keys: readonly string[],
  bare: ReadonlySet<unknown> = new Set(),
): Promise<Map<string, JobHead>> {
  const options = { ...scope, projection: HEAD };
  const anyScope = keys.some((key) => bare.has(key)) ? [new RegExp(`^${SCOPE_PREFIX}`)] : [];
  // This read also shows whether any tenant's key is held, so an app without such keys needs no second read.
  let found = await readInParts(keys, (part) =>
    database.jobs.find(
      { heldKey: { $exists: true, $in: [...part, ...anyScope] } },
      { ...options, hint: 'heldKey', limit: part.length + 1 },
    ),
  );
  if (found.some(({ heldKey = '' }) => anyScope[0]?.test(heldKey)))
    found = await readInParts(keys, ($in) => {
      const scoped = { bareKey: { $in: $in.filter((key) => bare.has(key)) }, heldKey: { $exists: true } };
      return database.jobs.find({ $or: [{ heldKey: { $exists: true, $in } }, scoped] }, options);
    });
  return new Map(found.map((job) => [job.heldKey ?? '', job]));
}

/** Returns those `debounce` keys of the jobs without a tenant that a tenant holds. An app without tenants reads no jobs. */
async function readDebouncedInScope(
  database: Database,
  session: ClientSession,
  jobs: readonly NewJob[],
): Promise<Set<string>> {
  const callers = jobs.filter((job) => job.followsTenant && !tenantInText(job.metadata));
  if (!(await hasTenants(database, callers))) return new Set();
  const keys = callers.flatMap((job) => bareDebounceKeyOf(job) ?? []);
  const options = { session, projection: { status: 1, heldDebounceKeys: 1 } };
  const found = await readInParts([...new Set(keys)], ($in) =>
    database.jobs.find({ heldDebounceKeys: { $exists: true, $in } }, options),
  );
  return new Set(found.filter(isLive).flatMap((job) => job.heldDebounceKeys ?? []));
}

async function readLastDebounced(
  database: Database,
  scope: ReadScope,
  jobs: readonly NewJob[],
): Promise<Map<string, JobHead>> {
  const twins = jobs.flatMap(twinDebounceKeys).map(({ group }) => group);
  const keys = [...new Set(jobs.flatMap((job) => mergeGroupOf(job) ?? []).concat(twins))];
  // In exactly this form, the server reads only one index entry for each key. With `$exists`, it reads all entries.
  const lastOfEach = [
    { $sort: { debounceKey: -1, debounceNo: -1 } },
    { $group: { _id: '$debounceKey', job: { $first: '$$ROOT' } } },
    { $replaceWith: '$job' },
    { $project: HEAD },
  ];
  const options = { ...scope, hint: 'debounceKey' };
  const found = await readInParts(keys, ($in) =>
    database.jobs.aggregate<JobHead>([{ $match: { debounceKey: { $in } } }, ...lastOfEach], options),
  );
  return new Map(found.map((job) => [job.debounceKey ?? '', job]));
}

/** Reads the documents of many keys with several commands, because a command may have only 16 MB. */
export async function readInParts<Row>(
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
