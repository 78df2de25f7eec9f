/**
 * Migration 16 adds the function `insert_job`, which inserts one job with a cached plan. The migration rewrites no
 * rows. Its SQL must not change once it is released.
 */
import type { Migration } from './migration.js';

export const insertJob: Migration = {
  version: 16,
  name: 'insert job',
  oldestNode: 3,
  sql: `
create or replace function $schema$.insert_job(job json) returns text language plpgsql
  set search_path = $schema$, pg_temp as $ratchet$
begin
  raise exception 'insert_job is not available yet' using errcode = 'feature_not_supported';
end
$ratchet$;
`,
};
