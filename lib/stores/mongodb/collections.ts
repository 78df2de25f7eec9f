/**
 * Names the collections and indexes that the MongoDB store has after its last migration. `migrations.ts` checks at boot
 * that these indexes exist. To change them, add a migration with a file of its own, and combine the files here.
 */
import { FIRST_COLLECTIONS } from './0001-collections.js';
import { TENANT_INDEXES } from './0002-tenants.js';
import { DEBOUNCE_INDEXES } from './0003-debounce-keys.js';
import { INBOX_COLLECTIONS } from './0003-inboxes.js';
import { STREAM_COLLECTIONS } from './0003-streams.js';

export const COLLECTIONS = { ...FIRST_COLLECTIONS, ...INBOX_COLLECTIONS, ...STREAM_COLLECTIONS };
for (const [name, added] of [...Object.entries(TENANT_INDEXES), ...Object.entries(DEBOUNCE_INDEXES)]) {
  const { indexes = [], ...plan } = COLLECTIONS[name as CollectionName];
  COLLECTIONS[name as CollectionName] = { ...plan, indexes: [...indexes, ...added.indexes] };
}

export type CollectionName = keyof typeof COLLECTIONS;
