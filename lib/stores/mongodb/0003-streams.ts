/** Lists the collection that migration 3 adds for `ctx.emit`. Nothing here may change once the migration is released. */
import type { CollectionPlan } from './0001-collections.js';

export const STREAM_COLLECTIONS: Record<'stream', CollectionPlan> = {
  stream: {
    indexes: [
      { name: 'changes', key: { changedJob: 1 }, partialFilterExpression: { changedJob: { $exists: true } } },
    ],
  },
};
