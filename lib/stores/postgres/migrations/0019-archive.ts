/**
 * The part of migration 19 for the module option `retention.archive`. Nodes of older releases do not read the table
 * `archive`, and would delete jobs that are not archived yet. So a trigger denies those nodes the lease for retention.
 */
import { ARCHIVE_FEATURE } from './frozen.js';
import { carryGrants } from './migration.js';

export const ARCHIVE = `
-- Has one row while archiving is on. Retention then deletes only the jobs that are archived.
create table $schema$.archive (
  id boolean primary key default true check (id),
  -- The run that may save its progress.
  run_id text,
  -- JSON in ASCII, which every encoding of the database can store.
  progress text not null,
  saved_at timestamptz not null
);

${carryGrants(['archive'])}

create or replace function $schema$.check_retention_lease() returns trigger language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  if exists (select from archive)
     and not exists (select from node n where n.id = new.node_id and '${ARCHIVE_FEATURE}' = any (n.features)) then
    -- Without a row, the node concludes that another node holds the lease.
    return null;
  end if;
  return new;
end
$ratchet$;
create trigger retention_checked before insert or update on $schema$.lease
  for each row when (new.name = 'ratchet:retention') execute function $schema$.check_retention_lease();
`;
