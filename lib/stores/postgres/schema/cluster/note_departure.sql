-- Records a node in the table departure when the node leaves, is declared dead, or loses its id to a new process.
create or replace function "ratchet".note_departure() returns trigger language plpgsql
  set search_path = "ratchet", pg_temp set lock_timeout = '100ms' as $ratchet$
declare
  unclean constant boolean := exists (select from bucket b where b.node_id = old.id and b.node_epoch = old.epoch);
begin
  delete from departure where node_epoch in (
    select d.node_epoch from departure d
     where d.seen_at < old.heartbeat_at - case when d.handlers <@ old.handlers then interval '1 hour' else interval '30 days' end
       for update skip locked);
  insert into departure (node_epoch, node_id, handlers, state, crashed, seen_at)
  values (old.epoch, old.id, old.handlers, old.state, unclean,
          case when old.state = 'draining' and not unclean then clock_timestamp() else old.heartbeat_at end)
  on conflict do nothing;
  return null;
exception when insufficient_privilege or undefined_table or lock_not_available then
  -- The note only serves explanations. Were it to fail the statement, no node could leave, and no dead node's jobs be rescued.
  raise warning 'the departure of node % is not noted: %', old.id, sqlerrm;
  return null;
end
$ratchet$;
