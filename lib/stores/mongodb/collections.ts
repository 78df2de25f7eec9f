/**
 * Names the collections and indexes that the MongoDB store has after its last migration. `migrations.ts` checks at boot
 * that these indexes exist. To change them, add a migration with a file of its own, and combine the files here.
 */
import { FIRST_COLLECTIONS } from './0001-collections.js';
import { TENANT_INDEXES } from './0002-tenants.js';

export const COLLECTIONS = { ...FIRST_COLLECTIONS };
for (const name of Object.keys(TENANT_INDEXES) as (keyof typeof TENANT_INDEXES)[]) {
  const { indexes = [], ...plan } = COLLECTIONS[name];
  COLLECTIONS[name] = { ...plan, indexes: [...indexes, ...TENANT_INDEXES[name].indexes] };
}

export type CollectionName = keyof typeof COLLECTIONS;
