-- Notifies the nodes of a job that "enqueue" has inserted.
--
-- The message has the format of cluster/coordinators/coordinator-message.ts, and the channel is that of channelOf. The
-- message has no part that is specific to the job, so PostgreSQL merges the messages of a transaction. For that reason,
-- the ticket of a job that is due comes from the transaction's id. The message has no due time, because the time of the
-- commit is unknown here: the woken nodes get the next due time from their claims. For the same reason, the message
-- always says that the job may be behind the position that claims have reached.
create or replace function "ratchet"._enqueue_wake(lane text, priority smallint, is_due boolean) returns void language plpgsql set search_path = "ratchet", pg_temp as $ratchet$
declare
  channel text := 'ratchet:' || current_schema();
  bytes constant bytea := convert_to(channel, 'UTF8');
  kept integer := 54;
begin
  if length(bytes) > 63 then
    -- The name is cut at the start of a character.
    while get_byte(bytes, kept) between 128 and 191 loop kept := kept - 1; end loop;
    channel := convert_from(substr(bytes, 1, kept), 'UTF8') || '#'
            || left(encode(sha256(convert_to(current_schema(), 'UTF8')), 'hex'), 8);
  end if;
  perform pg_notify(channel, format(
    '{"v":1,"from":"sql","messages":[{"kind":"wakeup","lane":%s,"priority":%s,"source":"sql enqueue","behind":true%s}]}',
    to_json(lane), priority, case when is_due then ',"ticket":' || (pg_current_xact_id()::text::bigint & 2147483647)::text end));
end
$ratchet$;
