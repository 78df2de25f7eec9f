-- Removes repeated tags, and returns null for an empty array.
create or replace function "ratchet"._enqueue_tags(job text, given jsonb) returns text[] language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  tags text[];
  tag text;
begin
  if jsonb_typeof(given) <> 'array' or given -> 20 is not null then
    perform _enqueue_reject(job, 'tags', given, 'an array of at most 20 strings');
  end if;
  for i in 0 .. jsonb_array_length(given) - 1 loop
    tag := _enqueue_text(job, format('tags[%s]', i), given -> i, 100);
    if array_position(tags, tag) is null then tags := tags || tag; end if;
  end loop;
  return tags;
end
$ratchet$;
