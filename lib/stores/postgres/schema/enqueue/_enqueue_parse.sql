-- Parses an argument of "enqueue" as JSON. This function is not strict, because it runs before the job's name is
-- checked.
create or replace function "ratchet"._enqueue_parse(job text, path text, given text, code text) returns jsonb
language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
declare
  reason text;
begin
  return given::jsonb;
exception when data_exception then
  get stacked diagnostics reason = pg_exception_detail;
  perform _enqueue_fail(job, concat_ws(' ', path || ' is not valid JSON.', left(nullif(reason, ''), 200),
    case when sqlstate = '22P05' then 'Remove that character, because the database cannot store it.'
         else 'Build the value with jsonb_build_object() or to_jsonb().' end), code, sqlstate);
when statement_too_complex then
  perform _enqueue_fail(job, path || ' is nested deeper than 1000 levels. Flatten it.', code, 'program_limit_exceeded');
end
$ratchet$;
