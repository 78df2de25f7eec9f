-- Raises the error of "enqueue" for an option with a wrong value.
create or replace function "ratchet"._enqueue_reject(job text, path text, given jsonb, allowed text, fix text default null)
returns void language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
begin
  perform _enqueue_fail(job, concat_ws(' ', format('%s must be %s, but it is %s.', path, allowed, _enqueue_show(given)), fix));
end
$ratchet$;
