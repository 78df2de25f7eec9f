-- Shows a value and its type in an error message.
create or replace function "ratchet"._enqueue_show(given jsonb) returns text language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
begin
  return case when jsonb_typeof(given) in ('string', 'number') then 'the ' || jsonb_typeof(given) || ' ' else '' end
      || left(coalesce(given::text, 'null'), 100) || case when length(given::text) > 100 then '...' else '' end;
end
$ratchet$;
