/**
 * Migration 19 adds the table for the data keys of the module option `encryption`. Its trigger rejects nodes that cannot
 * decrypt. The feature `encryption` does that too, but an operator may delete the features in order to roll back.
 * The migration also includes 0019-archive.ts.
 */
import { ARCHIVE } from './0019-archive.js';
import { ENCRYPTION_FEATURE } from './frozen.js';
import { carryGrants, type Migration } from './migration.js';

export const dataKeys: Migration = {
  version: 19,
  name: 'data keys and archive',
  oldestNode: 3,
  sql: `
-- The keys that encrypt the values of jobs. Without a row, the values that were encrypted with its key are lost.
create table $schema$.data_key (
  id text primary key,
  -- Not unique, so that rows from a backup can be inserted beside a key that the app has created in the meantime.
  generation integer not null,
  -- The name of the app's key that wraps this key. Null if the app's KMS wraps it.
  wrapped_by text,
  wrapped text not null,
  created_at timestamptz not null default now()
);

${carryGrants(['data_key'])}

create or replace function $schema$.check_node_decrypts() returns trigger language plpgsql set search_path = $schema$, pg_temp as $ratchet$
begin
  if ('${ENCRYPTION_FEATURE}' = any (new.features)) is not true and exists (select from data_key) then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the jobs in this database are encrypted, and this node '
      'cannot decrypt them. Deploy a build that sets the module option encryption. To stop using encryption, read '
      '"Turning encryption off" in docs/security.md', new.id, new.version;
  end if;
  return new;
end
$ratchet$;
-- Triggers fire in the order of their names, so this message comes before the general one of features_checked.
create trigger decryption_checked before insert on $schema$.node for each row execute function $schema$.check_node_decrypts();
${ARCHIVE}`,
};
