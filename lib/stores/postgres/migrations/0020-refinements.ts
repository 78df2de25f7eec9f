/** Assembles migration 20 from its parts. Each part is one topic, and no two parts write the same function. */
import { ADMIT } from './0020-admit.js';
import { KEY_NUMBERS } from './0020-key-numbers.js';
import { MERGE } from './0020-merge.js';
import { ORDER_KEY } from './0020-order-key.js';
import { PARTITIONS } from './0020-partitions.js';
import { SUPERSEDED } from './0020-superseded.js';
import type { Migration } from './migration.js';

const LANDMARK = `
-- Nothing calls this function. It shows that the schema has this migration, even if the table "migration" was emptied.
create or replace function $schema$.has_migration_20() returns boolean language sql immutable return true;
`;

export const refinements: Migration = {
  version: 20,
  name: 'refinements',
  oldestNode: 3,
  sql: [SUPERSEDED, ADMIT, KEY_NUMBERS, MERGE, ORDER_KEY, PARTITIONS, LANDMARK].join(''),
};
