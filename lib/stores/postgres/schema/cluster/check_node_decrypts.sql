-- Rejects a node that cannot decrypt, once the database has a data key.
--
-- The feature "encryption" does that too, but an operator may delete the features in order to roll back.
create or replace function "ratchet".check_node_decrypts() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
begin
  if ('encryption' = any (new.features)) is not true and exists (select from data_key) then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the jobs in this database are encrypted, and this node '
      'cannot decrypt them. Deploy a build that sets the module option encryption. To stop using encryption, read '
      '"Turning encryption off" in docs/security.md', new.id, new.version;
  end if;
  return new;
end
$ratchet$;
