/**
 * The part of migration 18 for `discard` and `watch()`. Jobs that are neither discarded nor parents of a batch write
 * nothing here.
 */
import { carryGrants } from './migration.js';

/** Returns SQL for the key of a job in `discarded_job`. The key is a hash, so that nothing of the job is kept. */
export const discardedKey = (id: string): string => `uuid_hash_extended(${id}, 0)`;

export const DISCARD = `
-- Jobs that were discarded soon after their end. Without this note, a watcher would take a missing job for a success
-- without history, and the check after a failover would take it for a lost commit.
create table $schema$.discarded_job (key bigint primary key, at timestamptz not null);
${carryGrants(['discarded_job'])}

-- Finds the running batches of a watched job.
create index batch_of_parent on $schema$.batch (parent_id) where ended_at is null and parent_id is not null;
`;
