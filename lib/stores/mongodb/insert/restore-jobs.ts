/**
 * Inserts jobs from the spool, each with a receipt that makes the restore safe to repeat. `mongoJobRecords` calls this
 * file. The receipts, the keys and the jobs are written in one transaction, and a rejected entry writes nothing.
 */
import type { ClientSession } from 'mongodb';
import type { Inserted } from '../../../store/jobs/new-job.js';
import { ended } from '../../../store/rules/job-state.js';
import type { KeyRow } from '../../../store/rules/keys.js';
import { notesToRead, planKeys } from '../../../store/rules/spooled-keys.js';
import { RECEIPT_MS, RECEIPT_PREFIX, type SpooledJob } from '../../../store/jobs/spooled-job.js';
import type { Database } from '../database.js';
import { changeWithin } from '../jobs/change-jobs.js';
import { insertWithin } from './insert-jobs.js';
import { requireFittingJobs } from './job-size.js';
import { keyRowOf, readKeyRows, readLifetimes, readTenants, type StoredKeys } from './stored-keys.js';
import { documentOf, writeKeyRows } from './write-jobs.js';

/** A discard leaves a key that consists of this prefix and the job's id. */
export const DISCARDED_PREFIX = 'ratchet:discarded:';

/** `planKeys` has already removed the duplicates, and a spooled job has no other keys. */
const NO_KEYS: StoredKeys = {
  heads: new Map(),
  debounceNumbers: new Map(),
  holderOf: () => undefined,
  ownerOf: () => undefined,
};

export function restoreJobs(database: Database, jobs: readonly SpooledJob[]): Promise<readonly Inserted[]> {
  requireFittingJobs(jobs);
  return database.transaction((session) => restoreWithin(database, session, jobs));
}

export async function restoredIds(database: Database, ids: readonly string[]): Promise<Map<string, string>> {
  const receipts = await readKeyRows(
    database,
    ids.map((id) => RECEIPT_PREFIX + id),
  );
  return new Map([...receipts].map(([key, { jobId }]) => [key.slice(RECEIPT_PREFIX.length), jobId]));
}

async function restoreWithin(
  database: Database,
  session: ClientSession,
  jobs: readonly SpooledJob[],
): Promise<readonly Inserted[]> {
  const ids = jobs.map(({ id }) => id);
  const keys = [
    ...ids.flatMap((id) => [RECEIPT_PREFIX + id, DISCARDED_PREFIX + id]),
    ...jobs.flatMap(({ idempotencyKey }) => idempotencyKey?.key ?? []),
    ...notesToRead(jobs),
  ];
  const rows = await readKeyRows(database, keys, session, jobs);
  if (ids.some((id) => rows.has(RECEIPT_PREFIX + id))) return ids.map((id) => ({ outcome: 'existing', id }));
  const stored = new Set(await database.jobs.distinct('_id', { _id: { $in: ids } }, { session }));
  const isSaved = ({ id }: SpooledJob): boolean => stored.has(id) || rows.has(DISCARDED_PREFIX + id);
  const savedCalls = new Set(jobs.filter(isSaved).map(({ call }) => call));
  const unsaved = jobs.filter(({ call }) => !savedCalls.has(call));
  const rowOf = (key: string): KeyRow | undefined => {
    const row = rows.get(key);
    return row && keyRowOf(row);
  };
  const nowMs = database.now.getTime();
  const known = await readTenants(database, session, unsaved, [...rows.values()]);
  const liveUntilMs = await readLifetimes(database, rows.values(), session, new Date(nowMs));
  const { decided, failed, written } = planKeys(unsaved, rowOf, nowMs, { ...known, liveUntilMs });
  const sent = unsaved.filter(({ id }) => !decided.has(id));
  const inserted = await insertWithin(database, session, sent, NO_KEYS);
  const byId = new Map(sent.map(({ id }, index) => [id, inserted[index]]));
  const results = jobs.map((job): Inserted => {
    const keyOwner = job.idempotencyKey && !isSaved(job) ? rows.get(job.idempotencyKey.key) : undefined;
    return byId.get(job.id) ?? decided.get(job.id) ?? { outcome: 'existing', id: keyOwner?.jobId ?? job.id };
  });
  if (!results.every((result) => 'id' in result)) return results;
  for (const { job, error } of failed) {
    const before = documentOf(database, job);
    await database.jobs.insertOne(before, { session });
    const state = { ...ended(before, 'failed', database.now), error };
    await changeWithin(database, session, { before, change: { state } });
  }
  const receipts = results.map(({ id }, index): [string, KeyRow] => [
    `${RECEIPT_PREFIX}${ids[index]}`,
    { id, expiresAtMs: nowMs + RECEIPT_MS },
  ]);
  const documents = [...written, ...receipts].map(([_id, { id, expiresAtMs, ...owner }]) => ({
    _id,
    jobId: id,
    ...owner,
    expiresAt: new Date(expiresAtMs),
  }));
  await writeKeyRows(database, session, documents);
  return results;
}
