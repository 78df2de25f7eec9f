-- Checks a time of "enqueue". The time needs a time zone, because it would otherwise depend on the settings of the
-- session.
create or replace function "ratchet"._enqueue_time(job text, path text, given jsonb) returns timestamptz language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  moment timestamptz;
begin
  if (given #>> '{}') collate "C" ~* '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)? ?(Z|[+-][0-9]{2}(:?[0-9]{2}){0,2})$' then
    begin
      moment := (given #>> '{}')::timestamptz;
    exception when data_exception then
      moment := null;
    end;
  end if;
  if moment between 'epoch' and now() + 3153600000000 * interval '1 millisecond' then return moment; end if;
  perform _enqueue_reject(job, path, given, 'a time with a time zone, between 1970 and 100 years from now',
                          'Pass a timestamptz, or a string such as "2030-01-31T09:00:00Z".');
end
$ratchet$;
