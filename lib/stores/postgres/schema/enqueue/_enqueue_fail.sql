-- Raises an error of "enqueue".
create or replace function "ratchet"._enqueue_fail(job text, problem text, code text default 'INVALID_ENQUEUE_OPTION',
  state text default 'invalid_parameter_value') returns void language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
begin
  raise exception '%: %: %', code, coalesce('Job ' || to_json(left(nullif(job, ''), 200)), 'enqueue()'), problem
    using errcode = state;
end
$ratchet$;
