/**
 * The work of migration 3, after which every node is of 0.4.0 or later. `MongoMigrations` calls this file. Any number of
 * processes may run it at the same time, and again after a failure.
 */
import type { AnyBulkWriteOperation, Filter } from 'mongodb';
import { showValue } from '../../errors/wording.js';
import { tenantInText } from '../../jobs/values/job-extras.js';
import { bareKey } from '../../jobs/rules/job-rules.js';
import { StoreError } from '../../store/faults/store-fault.js';
import { isStale } from '../../store/rules/nodes.js';
import { abandonBuckets } from './cluster/bucket-documents.js';
import { forceFeature, wasFeatureWanted } from './cluster/cluster-state.js';
import { deleteNode } from './cluster/node-documents.js';
import { duplicatesOf } from './commands.js';
import type { Database } from './database.js';
import type { JobDocument, NodeDocument } from './documents.js';
import { CODE, codeOf } from './faults.js';

/**
 * 0.3.0 and 0.4.0 have the same format and the same features, and a bundled app registers with the version `unknown`. Only the
 * profile differs, which has `priorityBoostMs` from 0.4.0 on. A node of the test kit has no profile.
 */
const IS_OLD: Filter<NodeDocument> = { profile: { $type: 'string', $not: { $regex: '"priorityBoostMs":' } } };
export const NODE_VALIDATION = {
  validator: { $nor: [IS_OLD] },
  validationLevel: 'strict',
  validationAction: 'error',
} as const;
/** Atlas has its own code for a missing privilege. */
const LACKS_PRIVILEGE: readonly unknown[] = [CODE.unauthorized, 8_000];
const REPAIRS_PER_WRITE = 500;

/** Throws while a node from before 0.4.0 is alive, and changes nothing. */
export async function refuseOldNodes(database: Database): Promise<void> {
  const old = await database.nodes.find(IS_OLD, { sort: { _id: 1 } }).toArray();
  const alive = old
    .filter((node) => !isStale(node, 0, database.now))
    .map(({ _id, host, pid, version }) => `${showValue(_id)} (host ${host}, pid ${pid}, version ${version})`);
  if (alive.length === 0) return;
  throw new StoreError(
    'fatal',
    'STORE_FAULT: The database cannot be migrated while nodes of a release before nestjs-ratchet 0.4.0 are running: ' +
      `${alive.join(', ')}. Deploy 0.4.0 first, or stop these nodes, and try again. A node that was killed counts as running ` +
      'until its heartbeat.grace has passed. See "From an older release" in node_modules/nestjs-ratchet/docs/upgrading.md.',
    undefined,
  );
}

/**
 * Keeps old nodes from registering, and declares the remaining ones dead, so that their jobs are rescued.
 *
 * @param isInUse - False for a new database.
 */
export async function shutOutOldNodes(database: Database, isInUse: boolean): Promise<void> {
  // The role `readWrite` may not add a validator. That must not fail the migration, so docs/upgrading.md names this limit.
  await database.db
    .command({ collMod: database.nameOf('node'), ...NODE_VALIDATION })
    .catch((error: unknown) => {
      if (!LACKS_PRIVILEGE.includes(codeOf(error))) throw error;
    });
  if (!isInUse) return;
  // A node of 0.2.0 would not keep tenants apart, so it must be rejected even without the validator.
  await forceFeature(database, 'tenant');
  for (let node; (node = await deleteNode(database, IS_OLD));)
    await abandonBuckets(database, { id: node._id, epoch: node.epoch });
  if (await wasFeatureWanted(database, 'tenant')) await repairTenants(database);
}

/**
 * Release 0.2.0 wrote a job's metadata without the fields `tenant` and `bareKey`, for example when it fired a schedule. This reads
 * all jobs once, blocks nothing, and makes those fields agree with the metadata.
 */
async function repairTenants(database: Database): Promise<void> {
  const ownTenant = { $concat: ['"tenant":"', '$tenant', '"'] };
  const mayBeStale = {
    $or: [
      { tenant: { $exists: false }, metadata: /"tenant"/ },
      {
        tenant: { $exists: true },
        $expr: {
          $lt: [{ $indexOfBytes: [{ $ifNull: ['$metadata', ''] }, { $ifNull: [ownTenant, ''] }] }, 0],
        },
      },
    ],
  };
  const repairs: AnyBulkWriteOperation<JobDocument>[] = [];
  const write = () => duplicatesOf(database.jobs.bulkWrite(repairs.splice(0), { ordered: false }));
  const projection = { metadata: 1, businessKey: 1, tenant: 1 };
  for await (const { _id, metadata, businessKey, tenant: stored } of database.jobs.find(mayBeStale, {
    projection,
  })) {
    const tenant = tenantInText(metadata);
    if (tenant === stored) continue;
    // Each field has its own write, because a unique index can refuse `bareKey`.
    for (const [field, value] of Object.entries({ tenant, bareKey: tenant && bareKey(businessKey) })) {
      const update = { [value ? '$set' : '$unset']: { [field]: value ?? true } };
      repairs.push({ updateOne: { filter: { _id, metadata: metadata ?? { $exists: false } }, update } });
    }
    if (repairs.length >= REPAIRS_PER_WRITE) await write();
  }
  if (repairs.length > 0) await write();
}
