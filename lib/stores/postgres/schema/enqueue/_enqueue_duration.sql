-- Checks a duration of "enqueue", and returns it in milliseconds.
--
-- Only a string that PostgreSQL prints for an interval is cast to interval, because PostgreSQL would guess otherwise:
-- it reads '5' as seconds, and '1M' as a minute. A form that is easy to misread, such as '5-10' for 5 years and 10
-- months, matches only under the IntervalStyle that prints it. White space is listed as JavaScript knows it, because \s
-- depends on the locale here.
create or replace function "ratchet"._enqueue_duration(job text, path text, given jsonb, min_ms integer default 0)
returns bigint language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
declare
  string text collate "C";
  part text[] collate "C";
  ms numeric;
  unit_ms integer;
  previous_unit_ms integer;
begin
  if jsonb_typeof(given) = 'number' then
    ms := given::numeric;
  elsif jsonb_typeof(given) = 'string' then
    string := btrim(regexp_replace((given #>> '{}') collate "C", E'[\\s\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000\\ufeff]+', ' ', 'g'));
    if string = '0' then
      ms := 0;
    elsif string ~* ('[0-9]:[0-9]{2}:[0-9]{2}|^P.*[YMWDHS]$|[0-9] ?(mon|year)' || case current_setting('IntervalStyle')
      when 'sql_standard' then '|^[0-9]+-[0-9]+$' when 'postgres_verbose' then '|^@ (0$|[0-9.]+ [a-z])' else '' end) then
      begin
        -- Months and years follow the calendar from today. The sum is taken in UTC, so that a day always has 24 hours.
        ms := 1000 * extract(epoch from (now() at time zone 'UTC') + string::interval - (now() at time zone 'UTC'));
      exception when data_exception then
        ms := null;
      end;
    elsif string ~* '^([0-9]*[.]?[0-9]+) ?([a-z]+)((,? and |, ?| )?([0-9]*[.]?[0-9]+) ?([a-z]+))*$' then
      ms := 0;
      for part in select regexp_matches(string, '([0-9]*[.]?[0-9]+) ?([a-z]+)', 'gi') loop
        unit_ms := case when part[2] = 'm' or part[2] ~* '^min(ute)?s?$' then 60000
                        when part[2] ~* '^(s|secs?|seconds?)$' then 1000
                        when part[2] ~* '^(h|hrs?|hours?)$' then 3600000
                        when part[2] ~* '^(d|days?)$' then 86400000
                        when part[2] ~* '^(w|wks?|weeks?)$' then 604800000
                        when part[2] ~* '^(ms|msecs?|milliseconds?)$' then 1 end;
        -- An unknown unit makes the sum null, and so does a unit that is not smaller than the previous unit.
        ms := case when unit_ms >= previous_unit_ms then null else ms + part[1]::numeric * unit_ms end;
        previous_unit_ms := unit_ms;
      end loop;
    end if;
  end if;
  if ms between 0 and 3153600000000 and round(ms) >= min_ms then return round(ms); end if;
  perform _enqueue_reject(job, path, given,
    format('a duration from %s ms to 100 years (a number of milliseconds, an interval, or a string such as "30s" or "1h30m")', min_ms),
    case when ms is null and string ~ '^[0-9.]+$' then 'Add a unit to the string.'
         when path = 'delay' and (ms < 0 or string ~ '^-') then 'For a time that may be in the past, use runAt.' end);
end
$ratchet$;
