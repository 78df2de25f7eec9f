/**
 * Lists the migrations of the PostgreSQL schema, for `Migrator` and `migrationSql`. The SQL of a released migration
 * must never change, so add a new migration instead. `docs/schema.sql` shows their result, and CONTRIBUTING.md has the steps.
 */
import { oneNode } from './0001-one-node.js';
import { jobControl } from './0002-job-control.js';
import { manyNodes } from './0003-many-nodes.js';
import { keysOfEndedJobs } from './0004-keys-of-ended-jobs.js';
import { recurringSchedules } from './0005-recurring-schedules.js';
import { buckets } from './0006-buckets.js';
import { identities } from './0007-identities.js';
import { heldOccurrences } from './0008-held-occurrences.js';
import { operations } from './0009-operations.js';
import { limits } from './0010-limits.js';
import { steps } from './0011-steps.js';
import { replay } from './0012-replay.js';
import { wokenJobs } from './0013-woken-jobs.js';
import { permits } from './0014-permits.js';
import { generations } from './0015-generations.js';
import { insertJob } from './0016-insert-job.js';
import { sqlEnqueue } from './0017-sql-enqueue.js';
import { jobOptions } from './0018-job-options.js';
import { dataKeys } from './0019-data-keys.js';
import { refinements } from './0020-refinements.js';
import type { Migration } from './migration.js';

/** All migrations, in order. A new migration also needs an entry in `LANDMARKS` in migration-sql.ts. */
export const MIGRATIONS: readonly Migration[] = [
  oneNode,
  jobControl,
  manyNodes,
  keysOfEndedJobs,
  recurringSchedules,
  buckets,
  identities,
  heldOccurrences,
  operations,
  limits,
  steps,
  replay,
  wokenJobs,
  permits,
  generations,
  insertJob,
  sqlEnqueue,
  jobOptions,
  dataKeys,
  refinements,
];

/** The schema version that this release needs, which is the number of its last migration. */
export const SCHEMA_VERSION = MIGRATIONS.length;
