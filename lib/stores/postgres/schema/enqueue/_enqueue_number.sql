-- Checks that an option of "enqueue" is a number in a range.
create or replace function "ratchet"._enqueue_number(job text, path text, given jsonb, low integer, high integer,
  is_integer boolean default true) returns numeric language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  number constant numeric := case when jsonb_typeof(given) = 'number' then trim_scale(given::numeric) end;
begin
  if number between low and high and (scale(number) = 0 or not is_integer) then return number; end if;
  perform _enqueue_reject(job, path, given,
                          format('%s from %s to %s', case when is_integer then 'an integer' else 'a number' end, low, high));
end
$ratchet$;
