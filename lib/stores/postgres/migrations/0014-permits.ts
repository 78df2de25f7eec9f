/**
 * Migration 14 changes how jobs with limits are claimed:
 *
 * - When several buckets compete for one limit, the priority and age of their jobs decide which job starts first.
 * - A handler that keeps running after a timeout or cancel can still count against its limits.
 * - A key of a limit can have its own numbers, and a limit can have a circuit breaker.
 * - A job can be reserved for the nodes that know a feature.
 *
 * The migration adds tables and columns, adds and replaces functions, and rewrites no rows. Its SQL must not change once
 * it is released.
 */
import { ADMISSION } from './0014-admission.js';
import { BREAKER_TABLE } from './0014-breakers.js';
import { carryGrants, type Migration } from './migration.js';

const TABLES = `
-- The permits of a job whose claim has ended, but whose handler may still be running. The node deletes the row when the
-- handler ends.
create table $schema$.kept_permit (
  job_id uuid not null,
  claim_seq bigint not null,
  bucket uuid not null,
  turns text[] not null,
  rate_turns text[],
  until timestamptz not null,
  primary key (job_id, claim_seq)
);

-- One row for each bucket whose jobs wait for limits. The row holds the arguments that the bucket passes to "admit", so
-- that other buckets can compute which jobs this bucket would take. Only "admit" writes this table.
create table $schema$.contender (
  bucket uuid primary key,
  -- A hash of the arguments. Buckets with the same hash would take the same jobs.
  kind bigint not null,
  lane text not null,
  ranks smallint[] not null,
  job_names text[] not null,
  job_versions integer[] not null,
  declared jsonb not null,
  declared_names text[] not null,
  aging_ms float8 not null,
  -- The number of free slots that the bucket had after its last admission.
  slots integer not null,
  -- When another bucket left a permit for this bucket. Null if no such offer is open.
  offered_at timestamptz,
  -- Until this time, the bucket claims no jobs without limits, so that its slots stay free for an offered permit.
  reserved_until timestamptz
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0);

${carryGrants(['kept_permit', 'contender'])}
`;

/**
 * The tables and functions that `admit` needs. This SQL can run twice, and migration 18 repeats it, because a build
 * between two releases may have applied migration 14 without it.
 */
export const ADMISSION_PARTS = `
-- The numbers that were set for one key of a limit. Each takes precedence over the same number of the whole limit.
create table if not exists $schema$.limit_key (
  turn text collate "C" primary key,
  concurrency integer check (concurrency > 0),
  rate_max integer check (rate_max > 0),
  rate_ms float8 check (rate_ms > 0),
  constraint limit_key_whole_rate check ((rate_max is null) = (rate_ms is null))
);
create index if not exists limit_key_rate on $schema$.limit_key (turn) where rate_max is not null;
${BREAKER_TABLE}
${carryGrants(['limit_key', 'limit_breaker'])}

-- True once a key of the limit has had its own numbers. Admissions read "limit_key" only for such limits.
alter table $schema$.limit_rule add column if not exists has_key_numbers boolean not null default false;

-- The features that the node knows. Null for a node of an older release.
alter table $schema$.node add column if not exists features text[];
alter table $schema$.contender add column if not exists features text[];
${ADMISSION}`;

export const permits: Migration = {
  version: 14,
  name: 'permits',
  oldestNode: 3,
  sql: `${TABLES}${ADMISSION_PARTS}`,
};
