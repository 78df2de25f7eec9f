-- Checks that an option of "enqueue" is an object with no unknown key.
create or replace function "ratchet"._enqueue_object(job text, path text, given jsonb, keys text[], allowed text default 'a JSON object')
returns jsonb language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  unknown_key text;
begin
  if jsonb_typeof(given) <> 'object' then perform _enqueue_reject(job, path, given, allowed); end if;
  if given - keys <> '{}' then
    unknown_key := (select min(k) from jsonb_object_keys(given - keys) k);
    perform _enqueue_fail(job, format('%s has the unknown key %s. %s', path, to_json(left(unknown_key, 100)),
      coalesce(_enqueue_suggest(unknown_key, keys), format('The known keys are %s.', array_to_string(keys, ', ')))));
  end if;
  return given;
end
$ratchet$;
