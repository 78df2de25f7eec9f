/**
 * Names the collections and indexes that the MongoDB store has after its last migration. `migrations.ts` checks at boot
 * that these indexes exist. To change them, add a migration with a file of its own, and combine the files here.
 */
import { FIRST_COLLECTIONS } from './0001-collections.js';

export const COLLECTIONS = FIRST_COLLECTIONS;

export type CollectionName = keyof typeof COLLECTIONS;
