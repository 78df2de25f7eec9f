-- Returns the order of the keys in the JSON text "written", or null if its parsed form "given" has the same order. The
-- order is an outline, which has only the braces and the keys of the text. key-order/value-order.ts reads the outline.
create or replace function "ratchet"._enqueue_key_order(written text, given jsonb) returns text
language plpgsql immutable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  -- Matches a brace, a key with its colon, or another string. Strings are matched so that their braces do not count.
  token constant text := E'[{}]|"(?:[^"\\\\]|\\\\.)*"(?:\\s*:)?';
  json_text text collate "C";
  outlines text[];
begin
  -- A text needs two colons to have two keys.
  if written = given::text or written not like '%:%:%' then return null; end if;
  foreach json_text in array array[written, given::text] loop
    outlines := outlines || (
      select string_agg(case when t.parts[1] in ('{', '}') then t.parts[1] else rtrim(t.parts[1], E': \t\n\r') || ':' end, '' order by t.no)
        from regexp_matches(json_text, token, 'g') with ordinality as t (parts, no) where right(t.parts[1], 1) <> '"');
  end loop;
  return nullif(outlines[1], outlines[2]);
end
$ratchet$;
