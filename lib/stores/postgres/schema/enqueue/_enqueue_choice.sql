-- Checks that an option of "enqueue" is one of the words.
create or replace function "ratchet"._enqueue_choice(job text, path text, given jsonb, words text[]) returns text language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
begin
  if given #>> '{}' = any (words) then return given #>> '{}'; end if;
  perform _enqueue_reject(job, path, given, format('one of "%s"', array_to_string(words, '", "')),
                          _enqueue_suggest(given #>> '{}', words));
end
$ratchet$;
