-- Checks that a handler can read the payload or the metadata, and returns its size in bytes. Above max_bytes, the size
-- leaves out the spaces that PostgreSQL prints between values, so that the limit is the same as in JavaScript.
-- The setting extra_float_digits makes PostgreSQL print a float8 as JavaScript does.
create or replace function "ratchet"._enqueue_measure(job text, path text, given jsonb, max_bytes integer, code text)
returns integer language plpgsql stable strict set search_path = "ratchet", pg_temp set extra_float_digits = 1 as $ratchet$
declare
  printed text collate "C" := given::text;
  bytes integer := octet_length(printed);
  number numeric;
  scale integer;
begin
  if bytes > max_bytes and bytes <= 2 * max_bytes then
    printed := regexp_replace(printed, E'"(?:[^"\\\\]|\\\\.)*"', '', 'g');
    bytes := bytes - (length(printed) - length(replace(printed, ' ', '')));
  end if;
  if bytes > max_bytes then return bytes; end if;
  if bytes > 2000 and given @? 'strict $.**{1000} ? (@.type() == "array" || @.type() == "object")' then
    perform _enqueue_fail(job, path || ' is nested deeper than 1000 levels. Flatten it.', code, 'program_limit_exceeded');
  end if;
  if given @? 'strict $.** ? (@ > 9007199254740991 || @ < -9007199254740991)' then
    for number in select jsonb_path_query(given, 'strict $.** ? (@ > 9007199254740991 || @ < -9007199254740991)')::numeric loop
      -- JavaScript prints a number below 1e21 in full, so it may be an id. Its digits and its value must both survive.
      -- From 2^62 on, a float8 is a multiple of 1024. Dividing by that brings it into the range of bigint.
      scale := case when abs(number) < 4611686018427387904 then 1 else 1024 end;
      continue when case when abs(number) < 1e21
                         then number = number::float8::text::numeric and number = (number::float8 / scale)::bigint::numeric * scale
                         when abs(number) <= 1.7976931348623157e308
                         then number in (number::float8::numeric, number::float8::text::numeric) end;
      perform _enqueue_fail(job, format('%s contains %s, which JavaScript would round. Pass it as a string, for example with id::text.',
                                        path, _enqueue_show(to_jsonb(number))), code, 'numeric_value_out_of_range');
    end loop;
  end if;
  return bytes;
end
$ratchet$;
