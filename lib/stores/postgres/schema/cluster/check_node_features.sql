-- Rejects a node that lacks an active feature.
--
-- This is a trigger, because the rule must also apply to the statements of older releases. The statement that the error
-- suggests must deactivate only the features that the node lacks, because the others still keep older nodes out.
create or replace function "ratchet".check_node_features() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  lacking text;
  literals text;
begin
  if tg_op = 'UPDATE' then
    if new.features_epoch is distinct from new.epoch then new.features := '{}'; end if;
    return new;
  end if;
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet features'), 'feature'::regclass::oid::integer);
  select string_agg(f.name, ', ' order by f.name), string_agg(quote_literal(f.name), ', ' order by f.name) into lacking, literals
    from feature f where f.activated_at is not null and (f.name = any (new.features)) is not true;
  if lacking is not null then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the app uses features that this node lacks: %. '
      'The node would handle some jobs wrongly. Deploy a build that has these features. To roll back on purpose, stop the newer '
      'processes, run "delete from %.feature where name in (%)", and start this node again. First read "Rolling back" in docs/upgrading.md',
      new.id, new.version, lacking, quote_ident(tg_table_schema), literals;
  end if;
  new.features_epoch := new.epoch;
  return new;
end
$ratchet$;
