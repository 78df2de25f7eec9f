-- While archiving is on, denies the lease for retention to nodes of older releases, which would delete jobs that are
-- not archived.
create or replace function "ratchet".check_retention_lease() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
begin
  if exists (select from archive)
     and not exists (select from node n where n.id = new.node_id and 'archive' = any (n.features)) then
    -- Without a row, the node concludes that another node holds the lease.
    return null;
  end if;
  return new;
end
$ratchet$;
