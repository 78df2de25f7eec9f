/**
 * Lists the indexes that migration 2 adds. They are partial, so an app without tenants writes no entry to them. Nothing
 * here may change once the migration is released.
 */
import type { CollectionPlan } from './0001-collections.js';

export const TENANT_INDEXES = {
  job: {
    indexes: [
      { name: 'tenant', key: { tenant: 1, _id: 1 }, partialFilterExpression: { tenant: { $exists: true } } },
      { name: 'bareKey', key: { bareKey: 1 }, partialFilterExpression: { bareKey: { $exists: true } } },
      // Two builds that disagree about `perTenant` store one business key in two forms, and must not both take it.
      {
        name: 'heldBareKey',
        key: { bareKey: 1, tenant: 1, name: 1 },
        partialFilterExpression: { bareKey: { $exists: true }, heldKey: { $exists: true } },
        unique: true,
      },
    ],
  },
  key: {
    indexes: [
      { name: 'bareKey', key: { bareKey: 1 }, partialFilterExpression: { bareKey: { $exists: true } } },
      { name: 'tenant', key: { tenant: 1 }, partialFilterExpression: { tenant: { $exists: true } } },
    ],
  },
  signal: {
    indexes: [{ name: 'tenant', key: { tenant: 1 }, partialFilterExpression: { tenant: { $gt: '' } } }],
  },
  batch: {
    indexes: [{ name: 'tenant', key: { tenant: 1 }, partialFilterExpression: { tenant: { $exists: true } } }],
  },
} as const satisfies Record<string, CollectionPlan>;
