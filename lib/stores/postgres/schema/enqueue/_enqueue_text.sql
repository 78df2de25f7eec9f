-- Checks a string of "enqueue". The length is measured as in JavaScript, where a character with four bytes in UTF-8
-- counts twice.
create or replace function "ratchet"._enqueue_text(job text, path text, given jsonb, max_length integer) returns text language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  string constant text := case when jsonb_typeof(given) = 'string' then given #>> '{}' else '' end;
  units integer := octet_length(string);
begin
  if units > max_length and units <= 4 * max_length then
    units := (select sum(case when byte >= 240 then 2 when byte between 128 and 191 then 0 else 1 end)
                from convert_to(string, 'UTF8') bytes, generate_series(0, length(bytes) - 1) i, get_byte(bytes, i) byte);
  end if;
  if units not between 1 and max_length then
    perform _enqueue_reject(job, path, given, format('a string of 1 to %s characters', max_length),
                            case when jsonb_typeof(given) = 'number' then 'Cast the number to text.' end);
  end if;
  return string;
end
$ratchet$;
