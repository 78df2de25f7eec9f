/**
 * Lists the collections that migration 3 adds for `signalOrStart` and `ctx.continue`. Nothing here may change once the
 * migration is released.
 */
import type { IndexDescription } from 'mongodb';
import type { CollectionPlan } from './0001-collections.js';

function where(name: string, key: IndexDescription['key']): IndexDescription {
  return { name, key, partialFilterExpression: { [name]: { $exists: true } } };
}

export const INBOX_COLLECTIONS: Record<'inbox' | 'signal_taken', CollectionPlan> = {
  inbox: {
    indexes: [
      where('unread', { unread: 1, at: 1, no: 1 }),
      where('active', { active: 1, at: 1, no: 1 }),
      where('isNew', { inbox: 1, isNew: 1 }),
      where('step', { jobId: 1, step: 1 }),
      where('tenant', { tenant: 1 }),
      { name: 'at', key: { at: 1 } },
    ],
  },
  signal_taken: { indexes: [{ name: 'at', key: { at: 1 } }] },
};
