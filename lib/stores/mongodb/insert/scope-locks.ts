/**
 * Makes a transaction that takes a key without a tenant conflict with each transaction that takes the same key for a tenant.
 * Two tenants must not conflict, so they cannot all write one document. The inserts, redrives and schedules call this file.
 *
 * Each call first announces its key outside its transaction, and then reads the announcements of the other side. So of two
 * concurrent calls, at least one sees the other. A call writes its own lock inside its transaction, and also the lock of each
 * call that it has seen. An app without tenants writes nothing here.
 */
import { createHash } from 'node:crypto';
import { unscoped } from '../../../jobs/rules/tenants.js';
import type { KeyTaker } from '../../../store/rules/keys.js';
import type { Database } from '../database.js';
import type { KeyDocument } from '../documents.js';
import { hasTenants } from './job-scopes.js';
import { keysOf, LATEST, readInParts } from './stored-keys.js';

const INTENT_PREFIX = 'ratchet:intent:';
const LOCK_SUFFIX = ':lock';
/** An announcement must outlast its transaction, which the server ends after one minute by default. */
const INTENT_MS = 300_000;

/**
 * Returns when retention may delete a document that only serves as a lock. The delete would cause a write conflict in a
 * transaction that takes the lock again, so the lock outlasts every announcement that names it.
 */
export function lockExpiry(now: Date): Date {
  return new Date(now.getTime() + 2 * INTENT_MS);
}

export interface TakenKey extends Pick<KeyTaker, 'name' | 'tenant'> {
  /** The option `context.tenant` of the caller, if the caller is known to have that option. */
  readonly tenantField?: string | undefined;
  readonly kind: 'idempotency' | 'business' | 'debounce';
  /** The key as it is stored. */
  readonly key: string;
  /** Gives the call a lock of its own, so that it passes an open transaction of the same tenant, or of none. */
  readonly callId?: string | undefined;
}

/** Returns the documents that the transaction must write with `writeKeyRows`. */
export async function scopeLocksOf(database: Database, keys: readonly TakenKey[]): Promise<KeyDocument[]> {
  const locksBareKeys = await hasTenants(
    database,
    keys.filter(({ tenant }) => !tenant),
  );
  const intents = keys.flatMap(({ name, tenant: caller, kind, key, callId = '' }) => {
    const { tenant, key: bare } = unscoped(key);
    if (tenant === undefined && (!locksBareKeys || caller)) return [];
    const topic = INTENT_PREFIX + hashOf(`${kind}\0${name}\0${bare}`);
    // An announcement has its side as its `bareKey`, so that one read finds all calls of that side.
    const [side, otherSide] = tenant === undefined ? [`${topic}:all`, topic] : [topic, `${topic}:all`];
    return { _id: `${side}:${hashOf(`${tenant ?? ''}\0${callId}`)}`, side, otherSide };
  });
  if (intents.length === 0) return [];
  const { now } = database;
  const fields = { jobId: '', expiresAt: new Date(now.getTime() + INTENT_MS) };
  const writes = intents.map(({ _id, side }) => ({
    replaceOne: { filter: { _id }, replacement: { ...fields, bareKey: side }, upsert: true },
  }));
  // A failover that loses an announcement also aborts its transaction.
  await keysOf(database).bulkWrite(writes, { ordered: false, writeConcern: { w: 1 } });
  const seen = await readInParts(
    intents.map(({ otherSide }) => otherSide),
    ($in) => keysOf(database).find({ bareKey: { $in } }, LATEST),
  );
  const calls = [...intents, ...seen.filter(({ expiresAt }) => expiresAt > now)];
  return calls.map(({ _id }) => ({ _id: _id + LOCK_SUFFIX, jobId: '', expiresAt: lockExpiry(now) }));
}

export function businessKeysOf(takers: readonly KeyTaker[]): TakenKey[] {
  return takers.flatMap(({ name, tenant, businessKey: key }) =>
    key === undefined ? [] : { name, tenant, kind: 'business', key },
  );
}

/** A hash leaves nothing of a tenant for `removeTenant` to delete. */
function hashOf(text: string): string {
  return createHash('sha256').update(text).digest('base64url').slice(0, 22);
}
