/**
 * Lists the index that migration 3 adds. It is partial, so an app without tenants writes no entry to it. Nothing here may
 * change once the migration is released.
 */
import type { CollectionPlan } from './0001-collections.js';

export const DEBOUNCE_INDEXES = {
  job: {
    indexes: [
      {
        name: 'heldDebounceKeys',
        key: { heldDebounceKeys: 1 },
        partialFilterExpression: { heldDebounceKeys: { $exists: true } },
      },
    ],
  },
} as const satisfies Record<string, CollectionPlan>;
