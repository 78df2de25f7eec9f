/**
 * The part of migration 17 that validates the arguments of the SQL function `enqueue`. Each function here is the SQL
 * form of a rule in jobs/ or support/input/. The bounds are copies, because this SQL must not change once it is
 * released.
 *
 * A function that reads a value takes the job's name and the value's path, which are only used in error messages. Such
 * a function is strict, so it returns null for an absent value. A backslash appears only in an `E'…'` string, because
 * PostgreSQL parses a function's body with the caller's `standard_conforming_strings`.
 */

const MAX_DURATION_MS = 3_153_600_000_000;
const MAX_SAFE_INTEGER = 9_007_199_254_740_991;
const MAX_DEPTH = 1_000;

export const IN_SCHEMA = 'set search_path = $schema$, pg_temp';
const READER = `language plpgsql stable strict ${IN_SCHEMA}`;

/** Returns the SQL for one key of a JSON object. A JSON null counts as an absent key. */
export const field = (object: string, key: string): string => `nullif(${object} -> '${key}', 'null')`;

const ERRORS = `
-- Shows a value and its type in an error message.
create or replace function $schema$._enqueue_show(given jsonb) returns text language plpgsql stable ${IN_SCHEMA} as $ratchet$
begin
  return case when jsonb_typeof(given) in ('string', 'number') then 'the ' || jsonb_typeof(given) || ' ' else '' end
      || left(coalesce(given::text, 'null'), 100) || case when length(given::text) > 100 then '...' else '' end;
end
$ratchet$;

create or replace function $schema$._enqueue_fail(job text, problem text, code text default 'INVALID_ENQUEUE_OPTION',
  state text default 'invalid_parameter_value') returns void language plpgsql stable ${IN_SCHEMA} as $ratchet$
begin
  raise exception '%: %: %', code, coalesce('Job ' || to_json(left(nullif(job, ''), 200)), 'enqueue()'), problem
    using errcode = state;
end
$ratchet$;

create or replace function $schema$._enqueue_reject(job text, path text, given jsonb, allowed text, fix text default null)
returns void language plpgsql stable ${IN_SCHEMA} as $ratchet$
begin
  perform _enqueue_fail(job, concat_ws(' ', format('%s must be %s, but it is %s.', path, allowed, _enqueue_show(given)), fix));
end
$ratchet$;

-- Suggests the word that starts like the given word, or that has nearly the same letters. Returns null if there is none.
create or replace function $schema$._enqueue_suggest(given text, words text[]) returns text ${READER} as $ratchet$
declare
  typed constant text := translate(lower(left(given, 100) collate "C"), '_- ', '');
begin
  return (select format('Did you mean "%s"?', word)
            from unnest(words) word, lower(word collate "C") known,
                 length(translate(typed, known, '') || translate(known, typed, '')) letters,
                 abs(length(typed) - length(known)) lengths
           where length(typed) > 2 and (letters + lengths <= 2 or starts_with(known, typed) or starts_with(typed, known))
           order by letters + lengths, word limit 1);
end
$ratchet$;
`;

const SIMPLE_VALUES = `
create or replace function $schema$._enqueue_object(job text, path text, given jsonb, keys text[], allowed text default 'a JSON object')
returns jsonb ${READER} as $ratchet$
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

-- Measures the length as JavaScript does, where a character with four bytes in UTF-8 counts twice.
create or replace function $schema$._enqueue_text(job text, path text, given jsonb, max_length integer) returns text ${READER} as $ratchet$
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

create or replace function $schema$._enqueue_choice(job text, path text, given jsonb, words text[]) returns text ${READER} as $ratchet$
begin
  if given #>> '{}' = any (words) then return given #>> '{}'; end if;
  perform _enqueue_reject(job, path, given, format('one of "%s"', array_to_string(words, '", "')),
                          _enqueue_suggest(given #>> '{}', words));
end
$ratchet$;

create or replace function $schema$._enqueue_number(job text, path text, given jsonb, low integer, high integer,
  is_integer boolean default true) returns numeric ${READER} as $ratchet$
declare
  number constant numeric := case when jsonb_typeof(given) = 'number' then trim_scale(given::numeric) end;
begin
  if number between low and high and (scale(number) = 0 or not is_integer) then return number; end if;
  perform _enqueue_reject(job, path, given,
                          format('%s from %s to %s', case when is_integer then 'an integer' else 'a number' end, low, high));
end
$ratchet$;

-- Removes repeated tags, and returns null for an empty array.
create or replace function $schema$._enqueue_tags(job text, given jsonb) returns text[] ${READER} as $ratchet$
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
`;

/** The characters that `\s` matches in JavaScript. In PostgreSQL, `\s` depends on the locale. */
const WHITE_SPACE = String.raw`E'[\\s\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000\\ufeff]+'`;
const DURATION_PART = '([0-9]*[.]?[0-9]+) ?([a-z]+)';

/**
 * The SQL for a pattern that matches what PostgreSQL prints for an interval. Other strings must not be cast to
 * `interval`, because PostgreSQL would guess: it reads `'5'` as seconds, and `'1M'` as a minute. A form that is easy to
 * misread, such as `'5-10'` for 5 years and 10 months, matches only under the `IntervalStyle` that prints it.
 */
const INTERVAL = `('[0-9]:[0-9]{2}:[0-9]{2}|^P.*[YMWDHS]$|[0-9] ?(mon|year)' || case current_setting('IntervalStyle')
      when 'sql_standard' then '|^[0-9]+-[0-9]+$' when 'postgres_verbose' then '|^@ (0$|[0-9.]+ [a-z])' else '' end)`;

const TIME_WITH_ZONE =
  '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)? ?(Z|[+-][0-9]{2}(:?[0-9]{2}){0,2})$';

const TIMES = `
-- Returns milliseconds.
create or replace function $schema$._enqueue_duration(job text, path text, given jsonb, min_ms integer default 0)
returns bigint ${READER} as $ratchet$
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
    string := btrim(regexp_replace((given #>> '{}') collate "C", ${WHITE_SPACE}, ' ', 'g'));
    if string = '0' then
      ms := 0;
    elsif string ~* ${INTERVAL} then
      begin
        -- Months and years follow the calendar from today. The sum is taken in UTC, so that a day always has 24 hours.
        ms := 1000 * extract(epoch from (now() at time zone 'UTC') + string::interval - (now() at time zone 'UTC'));
      exception when data_exception then
        ms := null;
      end;
    elsif string ~* '^${DURATION_PART}((,? and |, ?| )?${DURATION_PART})*$' then
      ms := 0;
      for part in select regexp_matches(string, '${DURATION_PART}', 'gi') loop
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
  if ms between 0 and ${MAX_DURATION_MS} and round(ms) >= min_ms then return round(ms); end if;
  perform _enqueue_reject(job, path, given,
    format('a duration from %s ms to 100 years (a number of milliseconds, an interval, or a string such as "30s" or "1h30m")', min_ms),
    case when ms is null and string ~ '^[0-9.]+$' then 'Add a unit to the string.'
         when path = 'delay' and (ms < 0 or string ~ '^-') then 'For a time that may be in the past, use runAt.' end);
end
$ratchet$;

-- Requires a time zone, because the job would otherwise be due at a time that depends on the session's settings.
create or replace function $schema$._enqueue_time(job text, path text, given jsonb) returns timestamptz ${READER} as $ratchet$
declare
  moment timestamptz;
begin
  if (given #>> '{}') collate "C" ~* '${TIME_WITH_ZONE}' then
    begin
      moment := (given #>> '{}')::timestamptz;
    exception when data_exception then
      moment := null;
    end;
  end if;
  if moment between 'epoch' and now() + ${MAX_DURATION_MS} * interval '1 millisecond' then return moment; end if;
  perform _enqueue_reject(job, path, given, 'a time with a time zone, between 1970 and 100 years from now',
                          'Pass a timestamptz, or a string such as "2030-01-31T09:00:00Z".');
end
$ratchet$;

-- Returns the backoff as it is stored, with the defaults filled in.
create or replace function $schema$._enqueue_backoff(job text, path text, given jsonb) returns jsonb ${READER} as $ratchet$
declare
  backoff constant jsonb := _enqueue_object(job, path, given, '{type,delay,factor,maxDelay,jitter}');
  kind constant text := _enqueue_choice(job, path || '.type', ${field('backoff', 'type')}, '{none,fixed,exponential}');
  delay_ms constant bigint := coalesce(_enqueue_duration(job, path || '.delay', ${field('backoff', 'delay')}), 1000);
  factor constant numeric := _enqueue_number(job, path || '.factor', ${field('backoff', 'factor')}, 1, 100, false);
  max_delay_ms constant bigint := _enqueue_duration(job, path || '.maxDelay', ${field('backoff', 'maxDelay')});
  jitter constant numeric := _enqueue_number(job, path || '.jitter', ${field('backoff', 'jitter')}, 0, 1, false);
begin
  if max_delay_ms < delay_ms then
    perform _enqueue_reject(job, path || '.maxDelay', backoff -> 'maxDelay', format('at least as long as %s.delay', path));
  end if;
  if factor is not null and kind <> 'exponential' then
    perform _enqueue_fail(job, format('%s.factor cannot be combined with type "%s". Only type "exponential" uses a factor.', path, kind));
  end if;
  return jsonb_strip_nulls(jsonb_build_object('type', coalesce(kind, 'exponential'), 'delayMs', delay_ms,
    'factor', nullif(factor, 2), 'maxDelayMs', coalesce(max_delay_ms, greatest(3600000, delay_ms)), 'jitter', coalesce(jitter, 0.2)));
end
$ratchet$;
`;

const JSON_STRING = String.raw`E'"(?:[^"\\\\]|\\\\.)*"'`;
const UNSAFE_NUMBERS = `strict $.** ? (@ > ${MAX_SAFE_INTEGER} || @ < -${MAX_SAFE_INTEGER})`;

const JSON_VALUES = `
-- This function is not strict, because it runs before the job's name is checked.
create or replace function $schema$._enqueue_parse(job text, path text, given text, code text) returns jsonb
language plpgsql stable ${IN_SCHEMA} as $ratchet$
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
  perform _enqueue_fail(job, path || ' is nested deeper than ${MAX_DEPTH} levels. Flatten it.', code, 'program_limit_exceeded');
end
$ratchet$;

-- Checks that a handler can read the payload or the metadata, and returns its size in bytes. Above max_bytes, the size
-- leaves out the spaces that PostgreSQL prints between values, so that the limit is the same as in JavaScript.
-- The setting extra_float_digits makes PostgreSQL print a float8 as JavaScript does.
create or replace function $schema$._enqueue_measure(job text, path text, given jsonb, max_bytes integer, code text)
returns integer ${READER} set extra_float_digits = 1 as $ratchet$
declare
  printed text collate "C" := given::text;
  bytes integer := octet_length(printed);
  number numeric;
begin
  if bytes > max_bytes and bytes <= 2 * max_bytes then
    printed := regexp_replace(printed, ${JSON_STRING}, '', 'g');
    bytes := bytes - (length(printed) - length(replace(printed, ' ', '')));
  end if;
  if bytes > max_bytes then return bytes; end if;
  if bytes > ${2 * MAX_DEPTH} and given @? 'strict $.**{${MAX_DEPTH}} ? (@.type() == "array" || @.type() == "object")' then
    perform _enqueue_fail(job, path || ' is nested deeper than ${MAX_DEPTH} levels. Flatten it.', code, 'program_limit_exceeded');
  end if;
  if given @? '${UNSAFE_NUMBERS}' then
    for number in select jsonb_path_query(given, '${UNSAFE_NUMBERS}')::numeric loop
      continue when case when abs(number) <= 1.7976931348623157e308
                         then number in (number::float8::numeric, number::float8::text::numeric) end;
      perform _enqueue_fail(job, format('%s contains %s, which JavaScript would round. Pass it as a string, for example with id::text.',
                                        path, _enqueue_show(to_jsonb(number))), code, 'numeric_value_out_of_range');
    end loop;
  end if;
  return bytes;
end
$ratchet$;
`;

export const ARGUMENT_FUNCTIONS = ERRORS + SIMPLE_VALUES + TIMES + JSON_VALUES;
