-- Rejects a node that lacks an active feature.
--
-- This is a trigger, so that the check commits with the registration. The statement that the error suggests deactivates only
-- the features that the node lacks.
create or replace function "ratchet".check_node_features() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  lacking text;
  literals text;
begin
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet features'), 'feature'::regclass::oid::integer);
  select string_agg(f.name, ', ' order by f.name), string_agg(quote_literal(f.name), ', ' order by f.name) into lacking, literals
    from feature f where f.activated_at is not null and (f.name = any (new.features)) is not true;
  if lacking is not null then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the app uses features that this node lacks: %. '
      'The node would handle some jobs wrongly. Deploy a build that has these features. To roll back on purpose, stop the newer '
      'processes, run "delete from %.feature where name in (%)", and start this node again. First read "Turning encryption off" in docs/security.md',
      new.id, new.version, lacking, quote_ident(tg_table_schema), literals;
  end if;
  return new;
end
$ratchet$;
