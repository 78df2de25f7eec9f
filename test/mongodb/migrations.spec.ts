import { createHash } from 'node:crypto';
import { expect, it } from '@jest/globals';
import { COLLECTIONS } from '../../lib/stores/mongodb/collections.js';
import { MongoMigrations } from '../../lib/stores/mongodb/migrations.js';

/**
 * The hash of the collections and indexes after each migration. An existing database only gets a new index from a new
 * migration. So if this test fails, add a migration to migrations.ts and its hash here. Only change the hash of a
 * migration that has not been released.
 */
const HASHES: Record<number, string> = {
  1: '46c9a3ac6883cb7b',
  2: '231666d8b9320d8c',
  3: '2d822ecb5cc0b0ba',
};

it('has a new migration for every change of the collections or their indexes', () => {
  const latest = new MongoMigrations(undefined as never).all.length;
  const plans = Object.entries(COLLECTIONS).sort(([one], [other]) => (one < other ? -1 : 1));
  expect(createHash('sha256').update(JSON.stringify(plans)).digest('hex').slice(0, 16)).toBe(HASHES[latest]);
});
