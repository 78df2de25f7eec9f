/**
 * Lets priority and age decide between the buckets that share a limit, and lets a handler keep its permits after a timeout or cancel.
 * It adds two tables, replaces functions, and rewrites no row.
 */
import { ADMISSION } from './0014-admission.js';
import { carryGrants, type Migration } from './migration.js';

const TABLES = `
-- The permits of a claim that has ended while its handler may still run. The node deletes the row when the handler ends.
create table $schema$.kept_permit (
  job_id uuid not null,
  claim_seq bigint not null,
  bucket uuid not null,
  turns text[] not null,
  rate_turns text[],
  until timestamptz not null,
  primary key (job_id, claim_seq)
);

-- A bucket that has jobs waiting for limits, with the arguments of its admissions. Only admissions write this table.
create table $schema$.contender (
  bucket uuid primary key,
  -- A hash of the arguments: buckets of one kind would take the same jobs.
  kind bigint not null,
  lane text not null,
  ranks smallint[] not null,
  job_names text[] not null,
  job_versions integer[] not null,
  declared jsonb not null,
  declared_names text[] not null,
  aging_ms float8 not null,
  -- Its free slots after its last admission.
  slots integer not null,
  -- When another bucket left it a permit that it has not come for yet.
  offered_at timestamptz,
  -- Until then it claims no job without limits.
  reserved_until timestamptz
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);

${carryGrants(['kept_permit', 'contender'])}
`;

export const permits: Migration = {
  version: 14,
  name: 'permits',
  oldestNode: 3,
  sql: `${TABLES}${ADMISSION}`,
};
