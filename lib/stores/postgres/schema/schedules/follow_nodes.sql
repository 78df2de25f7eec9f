-- Updates the dormancy of schedules when a node registers, starts to drain, leaves or is declared dead. A trigger does
-- this, so that it also happens for nodes of 0.4.0, and before the jobs of a dead node are rescued.
create or replace function "ratchet".follow_nodes() returns trigger language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
begin
  -- The heartbeats have the store's time, which a test may have moved.
  perform update_dormancy(greatest(clock_timestamp(), (select max(n.heartbeat_at) from node n)), false);
  return null;
exception when insufficient_privilege or lock_not_available or deadlock_detected then
  -- The nodes repeat the update. Were it to fail the statement, no node could start or be declared dead.
  raise warning 'the dormancy of schedules is not updated: %', sqlerrm;
  return null;
end
$ratchet$;
