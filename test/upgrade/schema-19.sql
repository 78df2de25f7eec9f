SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA outside;
CREATE SCHEMA ratchet;
CREATE SCHEMA tenants;
CREATE FUNCTION ratchet._enqueue_backoff(job text, path text, given jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  backoff constant jsonb := _enqueue_object(job, path, given, '{type,delay,factor,maxDelay,jitter}');
  kind constant text := _enqueue_choice(job, path || '.type', nullif(backoff -> 'type', 'null'), '{none,fixed,exponential}');
  delay_ms constant bigint := coalesce(_enqueue_duration(job, path || '.delay', nullif(backoff -> 'delay', 'null')), 1000);
  factor constant numeric := _enqueue_number(job, path || '.factor', nullif(backoff -> 'factor', 'null'), 1, 100, false);
  max_delay_ms constant bigint := _enqueue_duration(job, path || '.maxDelay', nullif(backoff -> 'maxDelay', 'null'));
  jitter constant numeric := _enqueue_number(job, path || '.jitter', nullif(backoff -> 'jitter', 'null'), 0, 1, false);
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
$$;
CREATE FUNCTION ratchet._enqueue_choice(job text, path text, given jsonb, words text[]) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if given #>> '{}' = any (words) then return given #>> '{}'; end if;
  perform _enqueue_reject(job, path, given, format('one of "%s"', array_to_string(words, '", "')),
                          _enqueue_suggest(given #>> '{}', words));
end
$$;
CREATE FUNCTION ratchet._enqueue_duration(job text, path text, given jsonb, min_ms integer DEFAULT 0) RETURNS bigint
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $_$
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
$_$;
CREATE FUNCTION ratchet._enqueue_fail(job text, problem text, code text DEFAULT 'INVALID_ENQUEUE_OPTION'::text, state text DEFAULT 'invalid_parameter_value'::text) RETURNS void
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  raise exception '%: %: %', code, coalesce('Job ' || to_json(left(nullif(job, ''), 200)), 'enqueue()'), problem
    using errcode = state;
end
$$;
CREATE FUNCTION ratchet._enqueue_job(job_name text, job_payload jsonb, options jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $_$
declare
  new_job job%rowtype;
  given jsonb;
  setting text collate "C";
  delay_ms bigint;
  expiry_ms bigint;
  on_conflict text;
  max_bytes integer := 1000000;
  payload_bytes integer;
  notifies boolean := true;
  micros bigint;
  existing_id uuid;
  is_disabled boolean;
  is_running boolean;
  expires_in_ms bigint;
begin
  new_job.name := _enqueue_text('', 'name', coalesce(to_jsonb(job_name), 'null'), 200);
  if job_name like '%#failed' or job_name like '%#recurring' then
    perform _enqueue_fail(job_name, format('name cannot end in "#%s", because Ratchet reserves that suffix.', split_part(job_name, '#', -1)));
  end if;
  if options not in ('null', '{}') then
    if nullif(options -> 'transaction', 'null') is not null or nullif(options -> 'durability', 'null') <> '"saved"' then
      perform _enqueue_fail(job_name, format('%s cannot be used in SQL, where a job is always saved in the current transaction. Leave it out.',
                                             case when nullif(options -> 'transaction', 'null') is null then 'durability' else 'transaction' end));
    end if;
    if jsonb_typeof(options) = 'object' then options := options - '{transaction,durability}'::text[]; end if;
    options := _enqueue_object(job_name, 'options', options, '{delay,runAt,lane,priority,version,idempotencyKey,businessKey,onConflict,tags,metadata,limitKey,maxRetries,backoff,retry,timeout,expiresIn}');
    new_job.version := _enqueue_number(job_name, 'version', nullif(options -> 'version', 'null'), 1, 2147483647);
    new_job.lane := _enqueue_text(job_name, 'lane', nullif(options -> 'lane', 'null'), 100);
    new_job.priority := array_position('{lowest,low,normal,high,critical}'::text[], _enqueue_choice(job_name, 'priority', nullif(options -> 'priority', 'null'), '{lowest,low,normal,high,critical}'::text[])) - 1;
    new_job.tags := _enqueue_tags(job_name, nullif(options -> 'tags', 'null'));
    new_job.timeout_ms := _enqueue_duration(job_name, 'timeout', nullif(options -> 'timeout', 'null'), 1);
    new_job.limit_key := _enqueue_text(job_name, 'limitKey', case when (options -> 'limitKey') @? 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))'
      then to_jsonb(trim_scale((options -> 'limitKey')::numeric)::text) else nullif(options -> 'limitKey', 'null') end, 200);
    delay_ms := _enqueue_duration(job_name, 'delay', nullif(options -> 'delay', 'null'));
    new_job.scheduled_at := _enqueue_time(job_name, 'runAt', nullif(options -> 'runAt', 'null'));
    if delay_ms is not null and new_job.scheduled_at is not null then
      perform _enqueue_fail(job_name, 'runAt cannot be combined with delay. Pass only one of them.');
    end if;
    new_job.max_retries := _enqueue_number(job_name, 'maxRetries', nullif(options -> 'maxRetries', 'null'), 0, 1000000);
    new_job.backoff := _enqueue_backoff(job_name, 'backoff', nullif(options -> 'backoff', 'null'));
    given := nullif(options -> 'retry', 'null');
    if given is not null then
      if given = 'false' then
        given := '{"attempts": 1}';
      elsif jsonb_typeof(given) = 'number' then
        given := jsonb_build_object('attempts', _enqueue_number(job_name, 'retry', given, 1, 1000001));
      end if;
      given := _enqueue_object(job_name, 'retry', given, '{attempts,backoff}',
                               'a number of attempts, false, or an object with the keys attempts and backoff');
      if nullif(given -> 'attempts', 'null') is not null and new_job.max_retries is not null then
        perform _enqueue_fail(job_name, 'retry cannot be combined with maxRetries. Pass only one of them.');
      elsif nullif(given -> 'backoff', 'null') is not null and new_job.backoff is not null then
        perform _enqueue_fail(job_name, 'retry cannot be combined with backoff. Pass only one of them.');
      end if;
      new_job.max_retries := coalesce(new_job.max_retries,
        _enqueue_number(job_name, 'retry.attempts', nullif(given -> 'attempts', 'null'), 1, 1000001) - 1);
      new_job.backoff := coalesce(new_job.backoff, _enqueue_backoff(job_name, 'retry.backoff', nullif(given -> 'backoff', 'null')));
    end if;
    new_job.business_key := _enqueue_text(job_name, 'businessKey', nullif(options -> 'businessKey', 'null'), 200);
    on_conflict := _enqueue_choice(job_name, 'onConflict', nullif(options -> 'onConflict', 'null'), '{reject,return,replace}');
    if on_conflict is not null and new_job.business_key is null then
      perform _enqueue_fail(job_name, 'onConflict needs a businessKey.');
    end if;
    given := nullif(options -> 'idempotencyKey', 'null');
    if jsonb_typeof(given) = 'object' then
      given := _enqueue_object(job_name, 'idempotencyKey', given, '{key,expiresIn}');
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey.key', coalesce(given -> 'key', 'null'), 200);
      expiry_ms := _enqueue_duration(job_name, 'idempotencyKey.expiresIn', nullif(given -> 'expiresIn', 'null'), 1);
    else
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey', given, 200);
    end if;
    new_job.metadata := nullif(options -> 'metadata', 'null');
    if _enqueue_measure(job_name, 'metadata', new_job.metadata, 16000, 'INVALID_ENQUEUE_OPTION') > 16000 then
      perform _enqueue_reject(job_name, 'metadata', new_job.metadata, 'JSON of at most 16000 bytes');
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ?| '{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[] then
      perform _enqueue_fail(job_name, format(
        'metadata cannot have the key "%s", which is reserved for the jobs of recurring schedules. Remove the key.',
        (select min(k) from unnest('{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[]) k where new_job.metadata ? k)));
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ? 'ratchet:extras' then
      perform _enqueue_fail(job_name, 'metadata cannot have the key "ratchet:extras", which Ratchet reserves. Choose another key.');
    end if;
    expires_in_ms := _enqueue_duration(job_name, 'expiresIn', nullif(options -> 'expiresIn', 'null'), 1);
    if expires_in_ms is not null then
      given := jsonb_build_object('expiresInMs', expires_in_ms);
      if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata <> '{}' then
        new_job.metadata := new_job.metadata || jsonb_build_object('ratchet:extras', given);
      else
        if new_job.metadata is not null then given := given || jsonb_build_object('metadata', new_job.metadata); end if;
        new_job.metadata := jsonb_build_object('ratchet:extras', given);
      end if;
    end if;
  end if;
  setting := nullif(current_setting('ratchet.payload_bytes', true), '');
  if setting is not null then
    max_bytes := _enqueue_number(job_name, 'The setting ratchet.payload_bytes',
      case when setting ~ '^[0-9]+$' then to_jsonb(setting::numeric) else to_jsonb(setting) end, 100, 100000000);
  end if;
  setting := lower(nullif(current_setting('ratchet.notify', true), ''));
  if setting is not null then
    notifies := _enqueue_choice(job_name, 'The setting ratchet.notify', to_jsonb(setting), '{on,off,true,false,1,0}') in ('on', 'true', '1');
  end if;
  payload_bytes := _enqueue_measure(job_name, 'payload', job_payload, max_bytes, 'PAYLOAD_NOT_JSON');
  if payload_bytes > max_bytes then
    perform _enqueue_fail(job_name, format(
      'The payload has %s bytes, but at most %s are allowed. Store the data elsewhere and pass its id, or raise the setting ratchet.payload_bytes.',
      payload_bytes, max_bytes), 'PAYLOAD_TOO_LARGE', 'program_limit_exceeded');
  end if;
  if payload_bytes <= 1000 then new_job.payload := nullif(job_payload, 'null'); end if;
  new_job.version := coalesce(new_job.version, 1);
  new_job.lane := coalesce(new_job.lane, 'default');
  new_job.priority := coalesce(new_job.priority, 2);
  new_job.created_at := clock_timestamp();
  new_job.scheduled_at := coalesce(new_job.scheduled_at, new_job.created_at + coalesce(delay_ms, 0) * interval '1 millisecond');
  -- The id is a UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so that ids ascend.
  micros := extract(epoch from new_job.created_at) * 1000000;
  new_job.id := (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
                 || right(gen_random_uuid()::text, 17))::uuid;
  if new_job.idempotency_key is not null then
    insert into idempotency_key as k (key, job_id, expires_at)
    values (new_job.idempotency_key, new_job.id, new_job.created_at + coalesce(expiry_ms, 86400000) * interval '1 millisecond')
        on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
     where k.expires_at <= clock_timestamp();
    if not found then
      -- The insert has locked the key's row, so the row still exists.
      select k.job_id into strict existing_id from idempotency_key k where k.key = new_job.idempotency_key;
      return existing_id;
    end if;
  end if;
  is_disabled := exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled));
  -- A duplicate adds nothing to the lane, so only its business key decides what happens.
  if is_disabled and new_job.business_key is not null and on_conflict is distinct from 'replace' then
    is_disabled := not exists (select from job j where j.business_key = new_job.business_key);
  end if;
  if is_disabled then
    perform _enqueue_fail(job_name, format(
      'Priority "%s" of lane %s is turned off on every node that serves the lane, so the job would never run. '
      || 'Use another priority or lane, or give this priority at least 1 bucket in the "buckets" option of the lane.',
      ('{lowest,low,normal,high,critical}'::text[])[new_job.priority + 1], to_json(new_job.lane)), 'PRIORITY_DISABLED', 'object_not_in_prerequisite_state');
  end if;
  new_job.status := 0;
  if expires_in_ms is not null then
    if not exists (select from feature f where f.name = 'expiry' and f.activated_at is not null) then
      new_job.status := 3;
      new_job.turns := array[E'#feature\t' || 'expiry'];
      new_job.line_order := 0;
      new_job.line := left(encode(sha256(convert_to(new_job.name, 'UTF8') || decode('00', 'hex') || convert_to(new_job.version::text, 'UTF8') || decode('00', 'hex') || convert_to(new_job.lane, 'UTF8') || decode('00', 'hex') || convert_to(new_job.priority::text, 'UTF8') || decode('00', 'hex') || convert_to(to_json(new_job.turns)::text, 'UTF8') || decode('00', 'hex') || convert_to('null', 'UTF8')), 'hex'), 32)::uuid;
    end if;
  end if;
  if new_job.business_key is null then
    insert into job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms,
             business_key, idempotency_key, tags, metadata, limit_key, status, line, line_order, turns)
      values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff, new_job.timeout_ms,
             new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.limit_key, new_job.status, new_job.line, new_job.line_order, new_job.turns);
  else
    for attempt in 1 .. 100 loop
      if on_conflict = 'replace' then
        with replaced as (
          delete from job j where j.business_key = new_job.business_key and j.status <> 1 and j.undo is null returning j.*
        )
        insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
             parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
        select id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
             parent_id, claim_seq, executions, failures, crashes, progress, 'canceled', new_job.created_at, 'superseded by ' || new_job.id from replaced;
      end if;
      insert into job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms,
             business_key, idempotency_key, tags, metadata, limit_key, status, line, line_order, turns)
      values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff, new_job.timeout_ms,
             new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.limit_key, new_job.status, new_job.line, new_job.line_order, new_job.turns)
          on conflict (business_key) where business_key is not null do nothing;
      exit when found;
      select j.id, j.status = 1 or j.undo is not null into existing_id, is_running
        from job j where j.business_key = new_job.business_key;
      if found and on_conflict = 'return' then
        if new_job.idempotency_key is not null then
          update idempotency_key k set job_id = existing_id where k.key = new_job.idempotency_key;
        end if;
        return existing_id;
      elsif found and (is_running or on_conflict is distinct from 'replace') then
        perform _enqueue_fail(job_name, format('businessKey %s is held by job %s. %s', to_json(new_job.business_key), existing_id,
          case when on_conflict = 'replace' then 'That job is running or has steps to undo, so it cannot be replaced.'
               else 'To get the id of that job instead, set onConflict to "return". To cancel that job, set it to "replace".' end),
          'BUSINESS_KEY_HELD', 'unique_violation');
      elsif attempt = 100 then
        perform _enqueue_fail(job_name, format('Other jobs kept taking and freeing the businessKey %s. Run the transaction again.',
          to_json(new_job.business_key)), 'ENQUEUE_CONFLICT', 'serialization_failure');
      end if;
    end loop;
  end if;
  if payload_bytes > 1000 then
    insert into job_payload (job_id, payload) values (new_job.id, job_payload);
  end if;
  if new_job.line is not null then
    insert into line_change (line, name) values (new_job.line, new_job.name);
    if notifies then perform _enqueue_wake('#feature', 2::smallint, false); end if;
  end if;
  if notifies then perform _enqueue_wake(new_job.lane, new_job.priority, new_job.scheduled_at <= clock_timestamp()); end if;
  return new_job.id;
end
$_$;
CREATE FUNCTION ratchet._enqueue_measure(job text, path text, given jsonb, max_bytes integer, code text) RETURNS integer
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    SET extra_float_digits TO '1'
    AS $_$
declare
  printed text collate "C" := given::text;
  bytes integer := octet_length(printed);
  number numeric;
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
      continue when case when abs(number) <= 1.7976931348623157e308
                         then number in (number::float8::numeric, number::float8::text::numeric) end;
      perform _enqueue_fail(job, format('%s contains %s, which JavaScript would round. Pass it as a string, for example with id::text.',
                                        path, _enqueue_show(to_jsonb(number))), code, 'numeric_value_out_of_range');
    end loop;
  end if;
  return bytes;
end
$_$;
CREATE FUNCTION ratchet._enqueue_number(job text, path text, given jsonb, low integer, high integer, is_integer boolean DEFAULT true) RETURNS numeric
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  number constant numeric := case when jsonb_typeof(given) = 'number' then trim_scale(given::numeric) end;
begin
  if number between low and high and (scale(number) = 0 or not is_integer) then return number; end if;
  perform _enqueue_reject(job, path, given,
                          format('%s from %s to %s', case when is_integer then 'an integer' else 'a number' end, low, high));
end
$$;
CREATE FUNCTION ratchet._enqueue_object(job text, path text, given jsonb, keys text[], allowed text DEFAULT 'a JSON object'::text) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION ratchet._enqueue_parse(job text, path text, given text, code text) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION ratchet._enqueue_reject(job text, path text, given jsonb, allowed text, fix text DEFAULT NULL::text) RETURNS void
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  perform _enqueue_fail(job, concat_ws(' ', format('%s must be %s, but it is %s.', path, allowed, _enqueue_show(given)), fix));
end
$$;
CREATE FUNCTION ratchet._enqueue_show(given jsonb) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  return case when jsonb_typeof(given) in ('string', 'number') then 'the ' || jsonb_typeof(given) || ' ' else '' end
      || left(coalesce(given::text, 'null'), 100) || case when length(given::text) > 100 then '...' else '' end;
end
$$;
CREATE FUNCTION ratchet._enqueue_suggest(given text, words text[]) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION ratchet._enqueue_tags(job text, given jsonb) RETURNS text[]
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION ratchet._enqueue_text(job text, path text, given jsonb, max_length integer) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION ratchet._enqueue_time(job text, path text, given jsonb) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'ratchet', 'pg_temp'
    AS $_$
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
$_$;
CREATE FUNCTION ratchet._enqueue_wake(lane text, priority smallint, is_due boolean) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  channel text := 'ratchet:' || current_schema();
  bytes constant bytea := convert_to(channel, 'UTF8');
  kept integer := 54;
begin
  if length(bytes) > 63 then
    -- The name is cut at the start of a character.
    while get_byte(bytes, kept) between 128 and 191 loop kept := kept - 1; end loop;
    channel := convert_from(substr(bytes, 1, kept), 'UTF8') || '#'
            || left(encode(sha256(convert_to(current_schema(), 'UTF8')), 'hex'), 8);
  end if;
  perform pg_notify(channel, format(
    '{"v":1,"from":"sql","messages":[{"kind":"wakeup","lane":%s,"priority":%s,"source":"sql enqueue","behind":true%s}]}',
    to_json(lane), priority, case when is_due then ',"ticket":' || (pg_current_xact_id()::text::bigint & 2147483647)::text end));
end
$$;
CREATE TABLE ratchet.job (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    status smallint DEFAULT 0 NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint DEFAULT 0 NOT NULL,
    bucket uuid,
    begun_at timestamp with time zone,
    executions integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    crashes integer DEFAULT 0 NOT NULL,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    last_error text,
    pause_requested boolean DEFAULT false NOT NULL,
    idempotency_key text,
    trace text,
    line uuid,
    line_order smallint,
    turns text[],
    rate_turns text[],
    limit_key text,
    outage_since timestamp with time zone,
    waits boolean,
    woken boolean,
    undo smallint,
    first_due_at timestamp with time zone,
    CONSTRAINT job_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT job_running_has_bucket CHECK (((status = 1) = (bucket IS NOT NULL)))
)
WITH (fillfactor='100', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_analyze_scale_factor='0.05', autovacuum_vacuum_cost_delay='0', vacuum_truncate=off);
CREATE FUNCTION ratchet.admit(offset_ms double precision, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamp with time zone[], want integer, free integer, handlers text[], versions integer[], limits jsonb, boost_ms double precision, suspect boolean, alone boolean, among uuid[], OUT bucket_status text, OUT jobs ratchet.job[], OUT large_payloads jsonb, OUT counted boolean, OUT cut_off boolean, OUT busy boolean, OUT clock timestamp with time zone, OUT next_at timestamp with time zone, OUT pending_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  knows_hashed_keys constant boolean := limits ? 'hashed_keys';
  streams constant integer[] := array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken);
  -- These arrays have one entry for each limit that the node declares. Overrides made at run time are already applied.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- How long starts are kept. This also covers the window declared in code, which applies again when an override ends.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- True if a key of one of these limits has its own numbers.
  has_key_numbers boolean := false;
  features text[];
  breakers constant jsonb := limits -> 'breakers';
  has_open_breakers boolean := false;
  trial record;
  -- Both are keyed by permit. "running" counts the holders where permits are still free, and "full_turns" lists the
  -- permits that are used up.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  open_names text[];
  open_versions integer[];
  open_most integer[];
  -- Fair rounds are chosen at random, because a counter could fall into step with the admissions of another limit.
  is_fair_round constant boolean := random() * 4 < 1;
  -- Migration 15 adds enter_generation. The call is made here, so that nodes of older releases also get claim numbers
  -- from the current generation of the database.
  claim_base constant bigint := enter_generation(0);
  lane_name text;
  also_spent jsonb;
  lines uuid[];
  line_rows tid[];
  rests timestamptz[];
  limit_changed boolean;
  more_changes boolean := false;
  more boolean := false;
  -- The limits that the shortcut for one job per key can handle, each followed by a tab.
  simple_prefixes text[];
  is_done boolean := false;
  own contender;
  has_due_lines boolean;
  has_rivals boolean;
  missed_offer boolean;
  -- left_turns and left_rates: the permits that the last round left to other buckets.
  -- has_left: true if any round left a permit to another bucket.
  left_turns jsonb;
  left_rates jsonb;
  has_left boolean := false;
begin
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- Share-lock the bucket like every other claim, so that a node that takes the bucket away waits for this admission.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end, (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch)
    into lane_name, bucket_status, features
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;
  -- The node has called the handlers for the previous admission of this bucket by now. Those starts count against their
  -- rates from this moment, which is never earlier than the real start.
  update limit_start s
     set bucket = null, at = least(clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(clock - s.at, interval '5 seconds')
   where s.ctid = any (array(select u.ctid from limit_start u where u.bucket = bucket_id for update skip locked));
  if bucket_status is distinct from 'active' then return; end if;
  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  if want = 0 then
    next_at := clock;
    return;
  end if;
  -- Read both tables in one snapshot, so that every change is visible either in "line_change" or in "line".
  select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
    from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and true
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  if next_at is null or next_at > clock then return; end if;
  if not lock_admissions() then
    busy := true;
    next_at := clock + interval '1 second';
    return;
  end if;
  with noted as (
    delete from line_change c where c.ctid = any (array(select o.ctid from line_change o order by o.at limit 50000))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = 50000
    into lines, limit_changed, more_changes from noted n;
  -- Read the clock again, so that jobs that were enqueued just before the changes were read count as due.
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock), bool_or(n.has_key_numbers) is true
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates, has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if has_key_numbers then
    select coalesce(bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and true order by k.turn limit 1)), false), has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and k.rate_max is not null order by k.turn limit 1)) is true
      into has_key_numbers, has_rates from unnest(limit_names) as n (name);
  end if;
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, strict_limits, clock); end if;
  -- Count the permits before reading the first jobs of the key queues. A job that is released in between is then seen
  -- as running, as first in its queue, or as both, but is never missed.
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, coalesce(case when has_key_numbers then (key_numbers(turn)).concurrency end, numbers[array_position(limit_names, split_part(turn, E'\t', 1))], case when (split_part(turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) as most
            from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) j group by 1 offset 0) t;
  if breakers is not null then
    update limit_breaker b set trial_ended_at = clock where b.trial_job is not null and b.trial_ended_at is null
       and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true;
  end if;
  if breakers is not null then
    has_open_breakers := exists (
      select from jsonb_object_keys(breakers) as n (name)
       where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  end if;
  if has_open_breakers then
    has_rates := true;
    for trial in
      select b.turn, breakers ->> split_part(b.turn, E'\t', 1) as scope from limit_breaker b where b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) order by b.turn
    loop
      if trial.scope = 'key' then full_turns := full_turns || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'rateKey' then spent_rates := spent_rates || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'all' and right(trial.turn, 1) = E'\t' then paused[array_position(limit_names, split_part(trial.turn, E'\t', 1))] := true;
      end if;
    end loop;
  end if;
    with due as materialized (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at <= clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared or (breakers ? limit_names[u.no]) is true as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;
  has_due_lines := next_at is not null;
  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > clock offset 0) h;
  end if;
  select c.* into own from contender c where c.bucket = bucket_id;
  if not found and has_due_lines and limit_names is not null
     and (select n.grace_ms > 0 from bucket b join node n on n.id = b.node_id where b.id = bucket_id) then
    delete from contender c where c.bucket = any (array(
      select o.bucket from contender o where (select true from bucket b where b.id = o.bucket) is null order by o.bucket));
    insert into contender as c (bucket, kind, lane, ranks, job_names, job_versions, declared, declared_names, features, aging_ms, slots)
    values (bucket_id, hashtextextended(row(lane_name, priorities, handlers, versions, limits, features, boost_ms)::text, 0),
            lane_name, priorities, handlers, versions, limits, limit_names, features, boost_ms, 0)
    returning c.* into own;
  end if;
  has_rivals := own.bucket is not null and (select true from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1) is true;
  if open_names is not null and strict_limits <> '{}' and among is null and not has_rivals and (pending_at <= clock) is not true then
    -- Every job name that may start must have only limits of one job at a time, without a rate, a hold or a breaker.
    select case when count(*) = count(distinct u.job) and bool_and(numbers[u.no] is not distinct from 1 and rates[u.no] is null
                                                                    and (breakers ? limit_names[u.no]) is not true)
                then array_agg(limit_names[u.no] || E'\t') end
      into simple_prefixes
      from jsonb_to_recordset(limits -> 'uses') as u (job text, no int)
     where u.job = any (open_names) and not (has_rates and exists (select from limit_hold h where h.until > clock));
    if simple_prefixes is not null then
      with heads as materialized (
        -- head_row is null if the first job of the queue is locked or has changed, or needs the general search.
        select f.id as line, f.line_row, f.head, f.has_key, j.head_row, j.place, j.ran or not f.has_key as needs_slot,
               row_number() over fair as slot, sum(j.bytes) over fair - j.bytes as bytes_before
          from (
            select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
             cross join lateral (
               select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.since,
                      l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - l.since) * 1000 / boost_ms), 20)::int end as level, right(l.turns[1], 1) <> E'\t' as has_key,
                      -- Unordered jobs of one key can wait in several queues, which would all need the same permit.
                      l.ordered and cardinality(l.turns) = 1 and l.turns[1] ^@ any (simple_prefixes) and l.resumed_after is null
                        and (not has_key_numbers or (coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) = 1 and coalesce(case when has_key_numbers then (key_numbers(coalesce(l.rate_turns[1], l.turns[1]))).rate_max end, rates[array_position(limit_names, split_part(coalesce(l.rate_turns[1], l.turns[1]), E'\t', 1))]) is null)) as is_strict
                 from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at, l.head limit n.most
             ) l
             order by l.level desc, l.since, l.head limit want
          ) f
          left join lateral (
            select case when j.crashes < 2 then j.ctid end as head_row, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) as place, j.scheduled_at, j.executions > 0 as ran,
                   case when j.payload is null then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = j.id), 0) else 0 end as bytes
              
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked
          ) j on true
        window fair as (order by f.level desc, f.since, j.scheduled_at, f.head rows unbounded preceding)
      ),
      cut as materialized (
        select count(head_row) = count(*) as is_simple,
               min(slot) filter (where (needs_slot and slot > free) or bytes_before >= 8000000) as slot
          from heads
      ),
      taken as not materialized (
        select * from heads where slot < (select case when is_simple then coalesce(slot, want + 1) else 0 end from cut)
      ),
      beginning as materialized (select array(select head_row from heads where slot <= free) as places),
      claimed as (
        update job j
           set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
               begun_at = case when j.ctid = any ((select places from beginning)::tid[]) then clock end,
               executions = j.executions + (j.ctid = any ((select places from beginning)::tid[]))::int
         where j.ctid = any (array(select head_row from taken))
        returning j as job, case when j.payload is null then j.id end as large_id
      ),
      advanced as (
        -- The next job of a key is usually like the claimed job, so the queue only moves to the back. The search for
        -- the next job starts behind the claimed job, and so skips the index entries of all jobs that have ended.
        update line l
           set head = n.id, head_row = n.ctid, served_at = clock, since = greatest(n.scheduled_at, clock), due_at = greatest(n.scheduled_at, clock)
          from taken t cross join lateral (
            select n.id, n.ctid, n.scheduled_at, n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns,
                   n.status = 3 and not (n.waits is not null or n.undo is not distinct from 2) and not (n.line_order = 2 and exists (select from dead_letter d where d.line = n.line and d.line_order = 2 and d.unblocked is null)) as is_ordinary
              from job n where n.line = t.line and n.line is not null and (n.status = 3 or (n.status = 2 and n.line_order = 2)) and ((case when n.line_order = 0 then n.scheduled_at when n.executions = 0 then greatest(n.scheduled_at, n.created_at) else n.created_at end), n.id) > (t.place, t.head)
             order by n.line, (case when n.line_order = 0 then n.scheduled_at when n.executions = 0 then greatest(n.scheduled_at, n.created_at) else n.created_at end), n.id limit 1
          ) n
         where l.ctid = t.line_row and t.has_key and n.is_ordinary and (n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns) is not distinct from (l.name, l.version, l.lane, l.priority, l.turns, l.rate_turns)
        returning t.slot
      )
      select (select array_agg(c.job) from claimed c),
             (select jsonb_object_agg(c.large_id, (select p.payload from job_payload p where p.job_id = c.large_id)) from claimed c where c.large_id is not null),
             (select is_simple from cut), (select slot from cut) is not null,
             array_agg(t.line), array_agg(t.line_row), array_agg(case when t.has_key then clock end)
        into jobs, large_payloads, is_done, cut_off, lines, line_rows, rests
        from taken t where t.slot not in (select slot from advanced);
      if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
      more := is_done and (jobs is not null or cut_off);
    end if;
  end if;
  for round in 1 .. case when open_names is null or is_done then 0 else 5 end loop
    if has_rivals then
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    rivals as materialized (
      select r.kind, would_admit(c, least(r.slots, 1000)::int, clock, is_fair_round, more_changes) as jobs
        from (select c.kind, (array_agg(c.bucket))[1] as bucket, sum(c.slots) as slots from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c
               where c.slots > 0 and coalesce(c.offered_at > clock - interval '1250 milliseconds', true)
                 and c.declared_names && array(select distinct split_part(unnest(c.turns), E'\t', 1) from candidates c)
               group by c.kind) r
        join contender c on c.bucket = r.bucket
    ),
    contest as materialized (
      -- A woken job goes before all other jobs of its priority, including the jobs of other buckets.
      select c.kind, c.id, c.turns, c.rate_turns, c.since, c.scheduled_at,
             case when c.goes_first then max(c.fair_level) over same else c.fair_level end as fair_level,
             case when c.goes_first then min(c.fair_at) over same - interval '1 microsecond' else c.fair_at end as fair_at
        from (
          select null::bigint as kind, c.id, c.priority, c.scheduled_at, c.since, c.fair_at, c.fair_level, c.goes_first, c.turns, c.rate_turns from candidates c where c.id not in (select id from crowded)
          union all
          (select distinct on (j.id) r.kind, j.id, j.priority, j.scheduled_at, j.since, j.fair_at, j.fair_level, j.goes_first, j.turns, j.rate_turns
             from rivals r cross join lateral jsonb_to_recordset(r.jobs) as j (
               id uuid, priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
               goes_first boolean, turns text[], rate_turns text[], name text, version int, lane text)
            -- Ignore jobs that this bucket can run itself. There is no reason to leave a permit for such a job.
            where (j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (not starts_with(j.turns[cardinality(j.turns)], E'#feature\t') or has_features(features, j.turns))) is not true order by j.id, r.kind)
        ) c window same as (partition by c.priority)
    ),
    ranks as materialized (
      select c.kind, c.id, t.sort, t.turn, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) <= t.room as wins
        from contest c cross join lateral (select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers) t where t.room is not null
    ),
    outranked as materialized (select id, sort, turn from ranks where kind is null and not wins),
    refused as materialized (select id from crowded union all select id from outranked),
    offered as (
      update contender c set offered_at = clock
       where c.bucket = any (array(
         select c.bucket from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c where c.slots > 0 and c.offered_at is null
            and c.kind in (select r.kind from ranks r where r.wins and (r.sort, r.turn) in (select sort, turn from outranked))))
    ),
    retired as (
      -- A bucket with no key queue does not compete for permits. The bucket registers again when it finds a due queue.
      delete from contender c where c.bucket = any (array(
        select c.bucket from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c where c.kind in (select kind from rivals r where r.jobs is null)))
    ),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + greatest(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]) is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs)), (select jsonb_object_agg(turn, true) from outranked where sort = 0), (select jsonb_object_agg(turn, true) from outranked where sort = 1)
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    else
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    refused as not materialized (select id from crowded),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + greatest(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]) is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs)), null, null
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    end if;
    if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
    exit when jobs is not null;
    if left_turns is not null or left_rates is not null then
      -- Try another round, because queues of other keys may be behind the queues that must wait for another bucket.
      has_left := true;
      full_turns := full_turns || coalesce(left_turns, '{}');
      spent_rates := spent_rates || coalesce(left_rates, '{}');
      continue;
    end if;
    exit when lines is null or not has_rates;
    select jsonb_object_agg(t.turn, true), least(next_at, min(r.free_at)) into also_spent, next_at from (
      select turn from unnest(open_names, open_versions) as n (name, version) cross join unnest(streams) as p
       cross join lateral (
         select l.turns, l.rate_turns from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at limit 2000
       ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
       group by turn having count(*) > 1
    ) t cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
     where r.room = 0;
    exit when also_spent is null;
    spent_rates := spent_rates || also_spent;
  end loop;
  if counted then
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until < least(clock, clock_timestamp()) order by o.keep_until limit 2 * want + 100 for update skip locked));
  end if;
  if has_rivals or own.slots = 0 or own.offered_at is not null then
    missed_offer := coalesce(own.offered_at <= clock - interval '1250 milliseconds', false);
    -- A bucket that claims ahead has fast handlers and will soon have a free slot, so it reports at least one slot.
    own.slots := greatest(free - (select count(j.begun_at) from unnest(jobs) j), (want > greatest(free, cardinality(jobs)))::int);
    -- An offer that the bucket does not take expires, even if the bucket keeps running admissions.
    if jobs is not null or missed_offer or not (more or has_left) then own.offered_at := null; end if;
    -- Reserve the slots after a missed offer. Otherwise a bucket that fills every slot with less urgent jobs would
    -- never have a free slot and a permit at the same time.
    if jobs is not null or more or not has_due_lines then own.reserved_until := null;
    elsif missed_offer then own.reserved_until := clock + interval '1 second';
    end if;
    if pending_at <= clock and own.reserved_until > clock then pending_at := own.reserved_until; end if;
    update contender c set slots = own.slots, offered_at = own.offered_at, reserved_until = own.reserved_until
     where c.bucket = bucket_id and (c.slots, c.offered_at, c.reserved_until) is distinct from (own.slots, own.offered_at, own.reserved_until);
  end if;
  if has_left then next_at := least(next_at, clock + interval '100 milliseconds'); end if;
  if more or more_changes then
    next_at := clock;
  else
    select least(next_at, min(l.due_at)) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at > clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  end if;
end
$$;
CREATE FUNCTION ratchet.agree_on_disabled() RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if not exists (select from node where disabled <> '{}') and not exists (select from lane where disabled <> '{}') then
    return;
  end if;
  lock table lane in share row exclusive mode;
  with serving as (
    select distinct n.id, l.name, coalesce(n.disabled -> l.name, '[]') as off
      from node n cross join lateral unnest(n.lanes) as l (name) where n.state = 'running'
  ),
  agreed as (
    select s.name, array(select p::smallint from unnest(array[0, 1, 3, 4]) p
                          where not exists (select from serving o where o.name = s.name and not o.off @> to_jsonb(p))) as disabled
      from (select distinct name from serving) s
  ),
  wanted as (
    select name, disabled from agreed where disabled <> '{}' or name in (select name from lane)
    union all
    select l.name, '{}' from lane l where l.disabled <> '{}' and l.name not in (select name from agreed)
  )
  insert into lane as l (name, disabled) select name, disabled from wanted order by name
  on conflict (name) do update set disabled = excluded.disabled where l.disabled <> excluded.disabled;
end
$$;
CREATE FUNCTION ratchet.begin_trials(breakers jsonb, jobs ratchet.job[]) RETURNS jsonb
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  ids jsonb;
begin
  if (select true from limit_breaker b where b.is_open order by b.turn limit 1) is null then return null; end if;
  with begun as (
    update limit_breaker b set trial_job = t.id, trial_seq = t.claim_seq, trial_ended_at = null
      from (select j.id, j.claim_seq, open_breakers(breakers, j.turns, j.rate_turns) as turn from unnest(jobs) j) t
     where b.turn = t.turn collate "C" and b.is_open
    returning b.trial_job
  )
  select jsonb_agg(trial_job) into ids from begun;
  return ids;
end
$$;
CREATE FUNCTION ratchet.check_node_decrypts() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if ('encryption' = any (new.features)) is not true and exists (select from data_key) then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the jobs in this database are encrypted, and this node '
      'cannot decrypt them. Deploy a build that sets the module option encryption. To stop using encryption, read '
      '"Turning encryption off" in docs/security.md', new.id, new.version;
  end if;
  return new;
end
$$;
CREATE FUNCTION ratchet.check_node_features() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  lacking text;
begin
  if tg_op = 'UPDATE' then
    if new.features_epoch is distinct from new.epoch then new.features := '{}'; end if;
    return new;
  end if;
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet features'), 'feature'::regclass::oid::integer);
  select string_agg(f.name, ', ' order by f.name) into lacking
    from feature f where f.activated_at is not null and (f.name = any (new.features)) is not true;
  if lacking is not null then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the app uses features that this node lacks: %. '
      'The node would handle some jobs wrongly. Deploy a build that has these features. To roll back on purpose, stop the newer '
      'processes, run "delete from %.feature", and start this node again. First read "Rolling back" in docs/upgrading.md',
      new.id, new.version, lacking, quote_ident(tg_table_schema);
  end if;
  new.features_epoch := new.epoch;
  return new;
end
$$;
CREATE FUNCTION ratchet.check_retention_lease() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if exists (select from archive)
     and not exists (select from node n where n.id = new.node_id and 'archive' = any (n.features)) then
    -- Without a row, the node concludes that another node holds the lease.
    return null;
  end if;
  return new;
end
$$;
CREATE FUNCTION ratchet.complete_occurrence_job() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  job_extras jsonb;
  permits text[];
begin
  select nullif(coalesce(new.extras, s.extras), '{}'),
         array(select E'#feature\t' || f.name from unnest(s.features) as f (name)
                -- A feature has no row if only tests have used it. Then only a registered older node is a reason to reserve.
                where coalesce((select a.activated_at is null from feature a where a.name = f.name),
                               exists (select from node n where (f.name = any (n.features)) is not true)))
    into job_extras, permits from schedule s where s.id = new.schedule_id;
  if job_extras is not null then
    update job j set metadata = j.metadata || jsonb_build_object('ratchet:extras', job_extras)
     where j.id = new.job_id and not j.metadata ? 'ratchet:extras';
  end if;
  if new.tags is not null then
    update job j set tags = nullif(new.tags, '{}') where j.id = new.job_id and coalesce(j.tags, '{}') <> new.tags;
  end if;
  if permits <> '{}' then
    update job j
       set status = 3, line_order = 0, turns = permits,
           line = left(encode(sha256(convert_to(j.name, 'UTF8') || decode('00', 'hex') || convert_to(j.version::text, 'UTF8') || decode('00', 'hex') || convert_to(j.lane, 'UTF8') || decode('00', 'hex') || convert_to(j.priority::text, 'UTF8') || decode('00', 'hex') || convert_to(to_json(permits)::text, 'UTF8') || decode('00', 'hex') || convert_to('null', 'UTF8')), 'hex'), 32)::uuid
     where j.id = new.job_id and j.status = 0;
  end if;
  return null;
end
$$;
CREATE FUNCTION ratchet.drop_occurrence_after_end() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  s record;
begin
  select until_at, next_at, misfire into s from schedule where id = new.schedule_id and until_at < new.through_at;
  if not found then
    return new;
  end if;
  -- After a misfire, the older node has chosen the newest occurrences to run. Dropping those would lose the runs that the
  -- misfire policy owes. The error leaves the schedule due, and does not affect the node's other schedules.
  if s.misfire <> 'skip' and s.next_at < new.decided_at - interval '10 seconds' then
    raise exception 'The schedule "%" has missed occurrences before its end. A node of a newer release of Ratchet will run them.',
      new.schedule_id;
  end if;
  new.through_at := s.until_at;
  return case when new.due_at <= s.until_at then new end;
end
$$;
CREATE FUNCTION ratchet.enqueue(name text, payload json, options anycompatible DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$$;
CREATE FUNCTION ratchet.enqueue(name text, payload jsonb DEFAULT NULL::jsonb, options anycompatible DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, payload,
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$$;
CREATE FUNCTION ratchet.enqueue(name text, payload text, options anycompatible DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$$;
CREATE FUNCTION ratchet.ensure_partitions(days integer, first date DEFAULT NULL::date) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  today constant date := coalesce(first, (clock_timestamp() at time zone 'UTC')::date);
  parent text;
  day date;
  part text;
  ahead integer := 0;
begin
  if days not between 0 and 400 then
    raise exception 'ensure_partitions: days must be between 0 and 400, not %', days using errcode = '22023';
  end if;
  foreach parent in array array['job_history', 'execution'] loop
    for day in select generate_series(today - 1, today + days, interval '1 day')::date loop
      part := parent || '_' || to_char(day, 'YYYYMMDD');
      continue when exists (select from pg_inherits where inhrelid = to_regclass(part));
      -- Another maker may be faster at either step; what it made is as good.
      begin
        execute format('create table %I (like %I including all)', part, parent);
        execute format('alter table %I replica identity full', part);
      exception when duplicate_table or unique_violation then
      end;
      begin
        execute format('alter table %I attach partition %I for values from (%L) to (%L)', parent, part,
                       day || ' 00:00:00+00', (day + 1) || ' 00:00:00+00');
      exception when duplicate_table or invalid_object_definition or wrong_object_type then
      end;
    end loop;
  end loop;
  while exists (select from pg_inherits where inhrelid = to_regclass('job_history_' || to_char(today + ahead + 1, 'YYYYMMDD')))
    and exists (select from pg_inherits where inhrelid = to_regclass('execution_' || to_char(today + ahead + 1, 'YYYYMMDD'))) loop
    ahead := ahead + 1;
  end loop;
  return ahead;
end
$$;
CREATE FUNCTION ratchet.enter_generation(known bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  entered bigint;
  is_first boolean;
  current_timeline text;
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  insert into generation (number) values (known) on conflict do nothing;
  is_first := found;
  perform from generation g where g.is_only for update;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  begin
    current_timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
  exception when others then
    -- Ignore the error. A host that uses its own storage instead of a write-ahead log may reject these functions.
  end;
  entered := known;
  if not is_first then
    update generation g
       set number = greatest(g.number, known) + 1000000 + greatest(0, date_part('epoch', clock_timestamp() - g.began_at))::bigint,
           began_at = clock_timestamp(),
           heartbeats = (select jsonb_object_agg(n.id, extract(epoch from n.heartbeat_at)) from node n)
     where g.is_only
    returning g.number into entered;
    -- Advance the sequence of node epochs and lock tokens, so that lost numbers are never issued again. A role without
    -- the UPDATE privilege cannot call setval, and must fetch the numbers one by one.
    if has_sequence_privilege('node_epoch', 'update') then
      perform setval('node_epoch', nextval('node_epoch') + 1000000);
    else
      perform count(nextval('node_epoch')) from generate_series(1, 1000000);
    end if;
  end if;
  update generation g
     set timeline = current_timeline, promoted_at = case when g.timeline <> current_timeline then g.began_at else g.promoted_at end
   where g.is_only;
  delete from live_generation l where l.number >= 0;
  insert into live_generation values (entered, 'live_generation'::regclass);
  return entered;
end
$$;
CREATE FUNCTION ratchet.fence_step_commit() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
declare
  is_lost boolean := new.name = '@stopped';
begin
  if not is_lost and current_setting('transaction_isolation') = 'read committed' then
    is_lost := exists (select from job j where j.id = new.job_id and j.claim_seq > new.claim_seq)
      or exists (select from step s where s.job_id = new.job_id and s.name = new.name and s.state <> 'open'
                    and s.needs_commit is distinct from new.claim_seq);
  end if;
  if is_lost then
    raise exception 'CLAIM_LOST: This transaction was rolled back, because the execution of job % that opened it has ended.', new.job_id;
  end if;
  return null;
end
$$;
CREATE FUNCTION ratchet.forget_step_commit() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  delete from step_commit c where c.job_id = old.job_id and c.name = old.name;
  return null;
end
$$;
CREATE FUNCTION ratchet.forget_waits() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  delete from step_wait w where w.job_id = old.id;
  return null;
end
$$;
CREATE FUNCTION ratchet.has_features(features text[], turns text[]) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
declare
  turn text;
begin
  foreach turn in array turns loop
    if starts_with(turn, E'#feature\t') and (split_part(turn, E'\t', 2) = any (features)) is not true then return false; end if;
  end loop;
  return true;
end
$$;
CREATE FUNCTION ratchet.insert_job(given jsonb, offset_ms double precision, sent_at_ms double precision, is_alone boolean) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
declare
  new_job job := jsonb_populate_record(null::job, given || '{"status":0}');
  inserted_at timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  replaced job;
  holder_id uuid;
  is_running boolean;
  writer xid;
begin
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  new_job.scheduled_at := coalesce((given ->> 'run_at')::timestamptz,
                                   inserted_at + coalesce((given ->> 'delay_ms')::float8, 0) * interval '1 millisecond');
  new_job.created_at := least(inserted_at, case when is_alone then now() else statement_timestamp() end
                                + (offset_ms - sent_at_ms + (given ->> 'called_us')::float8 / 1000) * interval '1 millisecond');
  -- Most jobs need nothing but the insert. Each expression that is skipped saves time, because PL/pgSQL sets up its
  -- expressions again in each transaction.
  if not given ?| '{parent_seq,key,business_key,line,large}' then
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
    return 'created ' || writer::text;
  end if;
  if given ? 'parent_seq' then
    perform require_generation((given ->> 'generation')::bigint);
    perform from job j
      where j.id = new_job.parent_id and j.claim_seq = (given ->> 'parent_seq')::bigint and j.status is not distinct from 1;
    if not found then return null; end if;
  end if;
  if is_alone and given ?| '{key,business_key}' then perform set_config('lock_timeout', '2s', true); end if;
  if given ? 'key' then
    new_job.idempotency_key := given ->> 'key';
    insert into idempotency_key as k (key, job_id, expires_at)
    values (new_job.idempotency_key, new_job.id, inserted_at + (given ->> 'key_ms')::float8 * interval '1 millisecond')
    on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
          where k.expires_at <= clock_timestamp() + offset_ms * interval '1 millisecond';
    if not found then
      return (select 'existing ' || k.job_id::text from idempotency_key k where k.key = new_job.idempotency_key);
    end if;
  end if;
  if given ?| '{line,large}' then
    if given ? 'line' then new_job.status := 3; end if;
    if given ? 'large' then new_job.payload := null; end if;
  end if;
  if new_job.business_key is null then
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
  else
    if given ->> 'on_conflict' = 'replace' then
      delete from job j where j.business_key = new_job.business_key and j.status <> 1 and j.undo is null
      returning j.* into replaced;
      if found then
        insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
          parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
        values (replaced.id, replaced.name, replaced.version, replaced.lane, replaced.priority, replaced.scheduled_at, replaced.created_at, replaced.payload, replaced.max_retries, replaced.business_key, replaced.tags, replaced.metadata,
          replaced.parent_id, replaced.claim_seq, replaced.executions, replaced.failures, replaced.crashes, replaced.progress, 'canceled', inserted_at, 'superseded by ' || new_job.id::text);
      end if;
    end if;
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) on conflict (business_key) where business_key is not null do nothing
    returning xmin into writer;
    if not found then
      select j.id, j.status = 1 or j.undo is not null into holder_id, is_running
        from job j where j.business_key = new_job.business_key;
      if found and given ->> 'on_conflict' = 'return' then
        -- A repeated call with the same idempotency key must return the existing job too.
        if given ? 'key' then update idempotency_key k set job_id = holder_id where k.key = new_job.idempotency_key; end if;
        return 'existing ' || holder_id::text;
      end if;
      if given ? 'key' then delete from idempotency_key k where k.key = new_job.idempotency_key; end if;
      -- The caller must try again if the holder has ended since the insert, or is a new job that can be replaced.
      if holder_id is null or (given ->> 'on_conflict' = 'replace' and not is_running) then return null; end if;
      return 'held ' || holder_id::text || ' ' || is_running::text;
    end if;
  end if;
  if given ?| '{line,large}' then
    if given ? 'line' then insert into line_change (line, name) values (new_job.line, new_job.name); end if;
    if given ? 'large' then insert into job_payload (job_id, payload) values (new_job.id, given -> 'payload'); end if;
  end if;
  return concat_ws(' ', 'created', writer, replaced.id, case when replaced.line is not null then 'limited' end);
end
$$;
CREATE FUNCTION ratchet.keep_due_time_in_range() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
  new.next_at := case when new.next_at < new.from_at then new.from_at end;
  return new;
end
$$;
CREATE FUNCTION ratchet.key_numbers(of_turn text, OUT concurrency integer, OUT rate_max integer, OUT rate_ms double precision) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
begin
  select k.concurrency, k.rate_max, k.rate_ms into concurrency, rate_max, rate_ms from limit_key k where k.turn = of_turn collate "C";
end
$$;
CREATE FUNCTION ratchet.lock_admissions() RETURNS boolean
    LANGUAGE plpgsql
    SET lock_timeout TO '500ms'
    AS $$
begin
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
  return true;
exception when lock_not_available then
  return false;
end
$$;
CREATE FUNCTION ratchet.look_at_lines(ids uuid[], line_rows tid[], not_before timestamp with time zone[], strict_limits text[], clock timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           hashtextextended(h.name || E'\t' || h.lane collate "C", h.priority + case when h.resumed_after is null then 0 else 5 end) as stream,
           h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered, h.scheduled_at,
           case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case when h.line_order = 0 or h.scheduled_at <= h.place or (split_part(h.turns[1], E'\t', 1) collate "C" like '%#debounce')
                                         or coalesce((key_numbers(h.turns[1])).concurrency = 1, split_part(h.turns[1], E'\t', 1) = any (strict_limits))
                                       then h.scheduled_at else h.place end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % 2100000000 as version, j.lane, j.priority, j.turns, j.rate_turns, j.line, j.line_order, j.scheduled_at, j.status,
                 (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) as place, case when (j.waits is not null or j.undo is not distinct from 2) then j.executions end as resumed_after
            from job j where j.line = l.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit 1
        ) j where j.status = 3 and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, coalesce(h.served_at, least(l.served_at, clock)),
            greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)), greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.version, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.version, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
  )
  insert into line (id, stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered, h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$$;
CREATE FUNCTION ratchet.mark_and_insert_job(given jsonb, sent_at_ms double precision, mark text, spent_from text, spent_before text, busy_marks text, expected_id text, is_open boolean) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  may_insert boolean := coalesce(is_open, pg_current_xact_id_if_assigned() is not null);
  marks text := current_setting('ratchet.joined', true);
begin
  if marks <> '' then
    may_insert := may_insert and not string_to_array(marks, ' ') && string_to_array(busy_marks, ' ');
    select concat_ws(' ', string_agg(m, ' '), mark) into mark from string_to_table(marks, ' ') as m
     where m collate "C" < spent_from or m collate "C" >= spent_before;
  end if;
  marks := set_config('ratchet.joined', mark, true);
  return concat_ws(' ', pg_current_xact_id(),
    case when may_insert and (expected_id is null or expected_id = pg_current_xact_id()::text)
         then insert_job(given, 0, sent_at_ms, false) end);
end
$$;
CREATE FUNCTION ratchet.merge_job(given jsonb, offset_ms double precision) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
declare
  new_job job := jsonb_populate_record(null::job, given);
  key_locks integer := coalesce(nullif(current_setting('ratchet.debounce_locks', true), ''), '0');
  has_key_lock boolean := false;
  pause_s float8 := 0.001;
  last_id uuid;
  target job;
  merged_at timestamptz;
begin
  -- The insert that follows reports a disabled priority.
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  loop
    select j.id into last_id from (
      (select j.* from job j where j.line = new_job.line and j.status = 3
        order by j.line desc, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) desc, j.id desc limit 1)
      union all
      (select j.* from job j where j.line = new_job.line and j.status = 2)
      order by created_at desc, id desc limit 1
    ) j where j.executions = 0 and j.metadata ->> 'ratchet:schedule' is null;
    if last_id is null then
      -- The advisory lock keeps two calls from both creating the first job. The call that gets the lock looks once more,
      -- because the previous holder may just have committed a job.
      if has_key_lock or key_locks >= 50 then return null; end if;
      has_key_lock := pg_try_advisory_xact_lock(hashtextextended(new_job.line::text, 'job'::regclass::oid::bigint));
      if has_key_lock then
        perform set_config('ratchet.debounce_locks', (key_locks + 1)::text, true);
        continue;
      end if;
    else
      if current_setting('transaction_isolation') = 'read committed' then
        select j.* into target from job j where j.id = last_id for update skip locked;
      else
        -- A stricter transaction cannot lock a row that has changed since its snapshot.
        begin
          select j.* into target from job j where j.id = last_id for update skip locked;
        exception when serialization_failure then
          return null;
        end;
      end if;
      exit when target.status in (3, 2) and target.executions = 0;
    end if;
    if clock_timestamp() > statement_timestamp() + interval '2 seconds' then return null; end if;
    perform pg_sleep(pause_s);
    pause_s := least(pause_s * 2, 0.025);
  end loop;
  merged_at := clock_timestamp() + offset_ms * interval '1 millisecond';
  new_job.idempotency_key := given ->> 'key';
  new_job.scheduled_at := least(merged_at + (given ->> 'delay_ms')::float8 * interval '1 millisecond',
                                target.created_at + (given ->> 'max_wait_ms')::float8 * interval '1 millisecond');
  -- The trigger line_changed records this update for the next admission.
  update job j
     set (version, lane, priority, max_retries, backoff, timeout_ms, tags, metadata, trace,
            idempotency_key, turns, rate_turns, limit_key)
       = (new_job.version, new_job.lane, new_job.priority, new_job.max_retries, new_job.backoff, new_job.timeout_ms, new_job.tags, new_job.metadata, new_job.trace,
            new_job.idempotency_key, new_job.turns, new_job.rate_turns, new_job.limit_key),
         scheduled_at = new_job.scheduled_at, payload = case when not given ? 'large' then new_job.payload end
   where j.id = target.id;
  if target.payload is null then delete from job_payload p where p.job_id = target.id; end if;
  if given ? 'large' then insert into job_payload (job_id, payload) values (target.id, given -> 'payload'); end if;
  return concat_ws(' ', 'existing', target.id, greatest(0, ceil(extract(epoch from new_job.scheduled_at - merged_at) * 1000)));
end
$$;
CREATE FUNCTION ratchet.next_admission_in(offset_ms double precision, bucket_id uuid, lane_name text, priorities smallint[], handlers text[], versions integer[], free integer) RETURNS double precision
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  clock constant timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  knows_hashed_keys constant boolean := true;
  last_stream bigint := -9223372036854775808;
  queue record;
  own contender;
  limit_names text[];
  features text[];
  use jsonb;
  rule jsonb;
  override record;
  limit_name text;
  shared_turn text;
  first_turn text;
  most integer;
  counted_limits text[] := '{}';
  full_turns jsonb := '{}';
  spent_rates jsonb := '{}';
  scope text;
  trials jsonb;
  free_at timestamptz;
  next_at timestamptz;
begin
  perform from line_change c order by c.at limit 1;
  if found then return 0; end if;
  -- The loop visits the first queue of each stream that exists, so its cost does not grow with the number of handlers.
  <<streams>>
  loop
    select l.stream, l.name, l.lane, l.priority, l.due_at into queue from line l where l.stream > last_stream order by l.stream, l.due_at limit 1;
    exit when not found;
    last_stream := queue.stream;
    continue when queue.lane <> lane_name or queue.priority <> all (priorities) or queue.name <> all (handlers);
    -- A blocked queue is checked again after a second, because the wakeup for a free permit can be lost.
    next_at := least(next_at, case when queue.due_at > clock then queue.due_at else clock + interval '1 second' end);
    continue when queue.due_at > clock;
    -- A bucket without this row has no known limits, so any due queue leads to the admission that inserts the row.
    if own.bucket is null then
      select c.* into own from contender c where c.bucket = bucket_id;
      limit_names := own.declared_names;
      features := own.features;
      if own.bucket is null then select (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch) into features from bucket b where b.id = bucket_id; end if;
      -- Only an admission answers an offer, keeps slots reserved, and tells rivals the number of free slots.
      if own.slots = 0 or own.offered_at is not null or own.reserved_until > clock then return 0; end if;
      if own.slots <> greatest(free, 1) then
        perform from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1;
        if found then return 0; end if;
      end if;
    end if;
    for nth in 0 .. coalesce(jsonb_array_length(own.declared -> 'uses'), 0) - 1 loop
      use := own.declared -> 'uses' -> nth;
      continue when use ->> 'job' <> queue.name;
      rule := own.declared -> 'rules' -> ((use -> 'no')::int - 1);
      limit_name := rule ->> 'name';
      shared_turn := limit_name || E'\t';
      select r.concurrency, r.rate_max, r.rate_ms, r.paused_at, r.has_key_numbers into override from limit_rule r where r.name = limit_name;
      continue streams when override.paused_at is not null;
      most := coalesce(override.concurrency, (rule ->> 'concurrency')::int);
      if (most is not null or override.has_key_numbers) and limit_name <> all (counted_limits) then
        counted_limits := counted_limits || limit_name;
        select full_turns || coalesce(jsonb_object_agg(t.turn, true), '{}') into full_turns
          from (select turn from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) p where starts_with(turn, shared_turn) group by turn
                having count(*) >= coalesce(case when override.has_key_numbers then (key_numbers(turn)).concurrency end, most)) t;
      end if;
      continue streams when (use -> 'shared')::boolean and full_turns ? shared_turn;
      most := case when (use -> 'shared_rate')::boolean then coalesce(override.rate_max, (rule ->> 'max')::int) end;
      free_at := (rate_room(shared_turn, most, coalesce(override.rate_ms, (rule ->> 'ms')::float8), clock)).free_at;
      next_at := least(next_at, free_at);
      continue streams when free_at is not null;
      scope := own.declared -> 'breakers' ->> limit_name;
      if scope is not null then
        select coalesce(jsonb_object_agg(b.turn, true), '{}') into trials from limit_breaker b
         where b.turn >= limit_name || E'\t' and b.turn < limit_name || E'\n' and b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) and not (b.trial_job is not null and b.trial_ended_at is null
       and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true);
        continue streams when scope = 'all' and trials ? shared_turn;
        if scope = 'key' then full_turns := full_turns || trials; end if;
        if scope = 'rateKey' then spent_rates := spent_rates || trials; end if;
      end if;
      -- As in "admit", a key on hold counts as full if the limit has a concurrency per key but one shared rate.
      if (use -> 'shared_rate')::boolean and not (use -> 'shared')::boolean then
        select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
          from limit_hold h where h.turn > shared_turn and h.turn < limit_name || E'\n' and h.until > clock;
      end if;
    end loop;
    loop
      select l.due_at, l.turns[1] into free_at, first_turn from line l
       where l.stream = last_stream and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and versions[array_position(handlers, l.name)] <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= versions[array_position(handlers, l.name)] and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
         and (l.due_at > clock or not (full_turns ?| l.turns or spent_rates ?| coalesce(l.rate_turns, l.turns)))
       order by l.stream, l.due_at limit 1;
      -- The limit of a debounced job applies even if the node does not declare it.
      limit_name := split_part(first_turn, E'\t', 1);
      exit when (free_at <= clock and (split_part(first_turn, E'\t', 1) collate "C" like '%#debounce') and limit_name <> all (counted_limits)) is not true;
      counted_limits := counted_limits || limit_name;
      select full_turns || coalesce(jsonb_object_agg(turn, true), '{}') into full_turns
        from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) p where starts_with(turn, limit_name || E'\t');
    end loop;
    if free_at <= clock then return 0; end if;
    next_at := least(next_at, free_at);
  end loop;
  return date_part('epoch', next_at - clock) * 1000;
end
$$;
CREATE FUNCTION ratchet.note_departure() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET lock_timeout TO '100ms'
    AS $$
declare
  unclean constant boolean := exists (select from bucket b where b.node_id = old.id and b.node_epoch = old.epoch);
begin
  delete from departure where node_epoch in (
    select d.node_epoch from departure d
     where d.seen_at < old.heartbeat_at - case when d.handlers <@ old.handlers then interval '1 hour' else interval '30 days' end
       for update skip locked);
  insert into departure (node_epoch, node_id, handlers, state, crashed, seen_at)
  values (old.epoch, old.id, old.handlers, old.state, unclean,
          case when old.state = 'draining' and not unclean then clock_timestamp() else old.heartbeat_at end)
  on conflict do nothing;
  return null;
exception when insufficient_privilege or undefined_table or lock_not_available then
  -- The note only serves explanations. Were it to fail the statement, no node could leave, and no dead node's jobs be rescued.
  raise warning 'the departure of node % is not noted: %', old.id, sqlerrm;
  return null;
end
$$;
CREATE FUNCTION ratchet.note_line_change() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  right_line uuid;
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
    return null;
  end if;
  right_line := new.line;
  if new.line_order = 0 and new.version > 2050000000 then
    right_line := left(encode(sha256(convert_to(
      row(new.name, new.version, new.lane, new.priority, new.turns, new.rate_turns, (new.waits is not null or new.undo is not distinct from 2))::text, 'UTF8')), 'hex'), 32)::uuid;
  end if;
  if new.status <> 0 or right_line <> new.line then
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  if new.status = 0 or right_line <> new.line then
    -- A job with limits must never be pending, because any claim could then take the job without a permit.
    -- This update fires the trigger a second time.
    update job set status = case when status = 0 then 3 else status end, line = right_line where id = new.id;
  end if;
  return null;
end
$$;
CREATE FUNCTION ratchet.note_redrive() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- Reopen the batch that the job belongs to. A batch that had already ended stops failing fast, because its canceled
  -- jobs would otherwise stop the batch again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = (left(old.id::text, 28) || '00000000')::uuid and (b.whole or b.ended_at is null);
  if (old.version > 2100000000 or (old.version between 2050000001 and 2097483647 and (select true from step mark where mark.job_id = old.id limit 1) is true)) then
    insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
    on conflict do nothing;
    update job j set undo = (
      select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                  when bool_or(s.compensates or s.kind = 'batch') then 1 end
        from step s where s.job_id = old.id)
     where j.id = old.id;
  end if;
  -- This update changes nothing, but fires the trigger line_changed, which chooses the key queue of the job again.
  update job j set status = j.status where j.id = old.id and j.line_order = 0 and j.version > 2050000000;
  return null;
end
$$;
CREATE FUNCTION ratchet.open_breakers(breakers jsonb, turns text[], rate_turns text[]) RETURNS SETOF text
    LANGUAGE plpgsql STABLE ROWS 1
    AS $$
begin
  return query
    select b.turn collate "default" from limit_breaker b
     where b.is_open and b.turn = any (array(
       select case breakers ->> split_part(t.turn, E'\t', 1) when 'all' then split_part(t.turn, E'\t', 1) || E'\t' when 'key' then t.turn when 'rateKey' then coalesce(t.rate_turn, t.turn) end collate "C"
         from unnest(turns, rate_turns) as t (turn, rate_turn)));
end
$$;
CREATE FUNCTION ratchet.rate_room(of_turn text, most integer, span_ms double precision, clock timestamp with time zone, OUT room integer, OUT free_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  span constant interval := span_ms * interval '1 millisecond';
  newest bigint;
  oldest limit_start;
begin
  if most is not null then
    select s.last_no into newest from limit_start s where s.turn = of_turn order by s.turn desc, s.last_no desc limit 1;
    select s.* into oldest from limit_start s
     where s.turn = of_turn and s.last_no > newest - most
       and s.at > clock - span - case when s.bucket is null then interval '0' else interval '5 seconds' end
     order by s.turn, s.last_no limit 1;
    room := greatest(0, most - coalesce(newest - oldest.last_no + oldest.starts, 0));
    if room = 0 then
      free_at := greatest(oldest.at + span, case when oldest.bucket is not null then clock + interval '20 milliseconds' end);
    end if;
  end if;
  select greatest(free_at, max(h.until)) into free_at from limit_hold h
   where h.turn = any (array[of_turn, split_part(of_turn, E'\t', 1) || E'\t']) and h.until > clock;
  if free_at is not null then room := 0; end if;
end
$$;
CREATE FUNCTION ratchet.report_to_breakers(offset_ms double precision, reports jsonb, OUT no integer, OUT change text) RETURNS SETOF record
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
declare
  ms constant interval := interval '1 millisecond';
  clock timestamptz;
  report record;
  breaker limit_breaker;
  kept_until timestamptz;
begin
  -- If a frozen node holds the lock, no other admission can run, so the reports are applied anyway.
  perform lock_admissions();
  clock := clock_timestamp() + offset_ms * ms;
  for report in
    select * from rows from (jsonb_to_recordset(reports) as (
      turn text, job uuid, seq bigint, claimed_at timestamptz, verdict text, failures integer, window_ms float8, hold_ms float8
    )) with ordinality as r order by r.ordinality
  loop
    no := report.ordinality;
    change := null;
    kept_until := clock + (greatest(report.window_ms, report.hold_ms) + 604800000) * ms;
    if report.verdict = 'failed' then
      insert into limit_breaker (turn, keep_until) values (report.turn, clock) on conflict do nothing;
    end if;
    select b.* into breaker from limit_breaker b where b.turn = report.turn collate "C" for update;
    continue when not found;
    if breaker.is_open then
      continue when (breaker.trial_job, breaker.trial_seq) is distinct from (report.job, report.seq);
      change := case report.verdict when 'succeeded' then 'closed' when 'failed' then 'reopened' else 'freed' end;
    else
      continue when report.verdict <> 'failed' or report.claimed_at < breaker.opened_at;
      breaker.failures := array(select f from unnest(breaker.failures) f where f > clock - report.window_ms * ms) || clock;
      if cardinality(breaker.failures) < report.failures then
        update limit_breaker b set failures = breaker.failures, keep_until = greatest(b.keep_until, clock + report.window_ms * ms)
         where b.turn = breaker.turn;
        continue;
      end if;
      change := 'opened';
      breaker.opened_at := clock;
    end if;
    update limit_breaker b
       set failures = '{}', is_open = change <> 'closed', opened_at = breaker.opened_at, keep_until = kept_until,
           trial_job = null, trial_seq = null, trial_ended_at = null
     where b.turn = breaker.turn;
    if change in ('opened', 'reopened') then
      insert into limit_hold as h (turn, until) values (breaker.turn, clock + report.hold_ms * ms)
      on conflict (turn) do update set until = excluded.until where h.until < excluded.until;
    end if;
    return next;
  end loop;
end
$$;
CREATE FUNCTION ratchet.require_generation(checked bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  if exists (select from live_generation l where l.number = checked and l.table_oid = l.tableoid) then return true; end if;
  -- Accept a missing row in the first generation, because test helpers often empty all tables.
  if checked = 0 and not exists (select from generation g where g.is_only) then return true; end if;
  if exists (select from live_generation l where l.number < checked and l.table_oid = l.tableoid) then
    raise exception 'this server is no longer the primary' using errcode = 'read_only_sql_transaction';
  end if;
  raise exception 'the database has restarted or failed over, and this node must check for lost commits before it continues'
    using errcode = 'RTG01';
end
$$;
CREATE FUNCTION ratchet.reserve_failure_job() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  update job j
     set status = 3, turns = array[E'#feature\tcontext'], line_order = 0,
         line = left(encode(sha256(convert_to(concat_ws(E'\t', j.name, j.lane, j.priority, E'#feature\tcontext'), 'UTF8')), 'hex'), 32)::uuid
   where j.status = 0 and j.crashes < 2 and j.lane = (select h.lane from failure_handler h where h.job_name = new.name)
     and j.priority = new.priority and j.scheduled_at >= new.ended_at
     and j.parent_id = new.id and j.name = new.name || '#failed';
  return null;
end
$$;
CREATE FUNCTION ratchet.skip_waiting_out_of_range() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'ratchet', 'pg_temp'
    AS $$
begin
  update occurrence set outcome = 'skipped', job_id = null, decided_at = new.updated_at
   where schedule_id = new.id and outcome = 'waiting' and not triggered and (due_at < new.from_at or due_at > new.until_at);
  return null;
end
$$;
CREATE FUNCTION ratchet.unstorable_points(points integer[]) RETURNS SETOF integer
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  code integer;
begin
  foreach code in array points loop
    begin
      perform unistr(chr(92) || '+' || lpad(to_hex(code), 6, '0'));
    exception when data_exception or syntax_error then
      return next code;
    end;
  end loop;
end
$$;
CREATE FUNCTION ratchet.uuid_at(at timestamp with time zone) RETURNS uuid
    LANGUAGE sql PARALLEL SAFE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  select encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                 placing substring(int8send((extract(epoch from at) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid
$$;
CREATE TABLE ratchet.contender (
    bucket uuid NOT NULL,
    kind bigint NOT NULL,
    lane text NOT NULL,
    ranks smallint[] NOT NULL,
    job_names text[] NOT NULL,
    job_versions integer[] NOT NULL,
    declared jsonb NOT NULL,
    declared_names text[] NOT NULL,
    aging_ms double precision NOT NULL,
    slots integer NOT NULL,
    offered_at timestamp with time zone,
    reserved_until timestamp with time zone,
    features text[]
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE FUNCTION ratchet.would_admit(rival ratchet.contender, want integer, clock timestamp with time zone, is_fair_round boolean, more_changes boolean) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
declare
  lane_name constant text := rival.lane;
  priorities constant smallint[] := rival.ranks;
  handlers constant text[] := rival.job_names;
  versions constant integer[] := rival.job_versions;
  limits constant jsonb := rival.declared;
  boost_ms constant float8 := rival.aging_ms;
  free constant integer := want;
  floors constant timestamptz[] := '{}';
  suspect constant boolean := true;
  alone constant boolean := false;
  among constant uuid[] := null;
  knows_hashed_keys constant boolean := limits ? 'hashed_keys';
  streams constant integer[] := array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken);
  -- These arrays have one entry for each limit that the node declares. Overrides made at run time are already applied.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- How long starts are kept. This also covers the window declared in code, which applies again when an override ends.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- True if a key of one of these limits has its own numbers.
  has_key_numbers boolean := false;
  features text[];
  breakers constant jsonb := limits -> 'breakers';
  has_open_breakers boolean := false;
  trial record;
  -- Both are keyed by permit. "running" counts the holders where permits are still free, and "full_turns" lists the
  -- permits that are used up.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  open_names text[];
  open_versions integer[];
  open_most integer[];
  next_at timestamptz;
  pending_at timestamptz;
begin
  features := rival.features;
  select min(l.due_at) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and true
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  if next_at is null then return null; end if;
  if next_at > clock then return '[]'; end if;
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock), bool_or(n.has_key_numbers) is true
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates, has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if has_key_numbers then
    select coalesce(bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and true order by k.turn limit 1)), false), has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and k.rate_max is not null order by k.turn limit 1)) is true
      into has_key_numbers, has_rates from unnest(limit_names) as n (name);
  end if;
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, coalesce(case when has_key_numbers then (key_numbers(turn)).concurrency end, numbers[array_position(limit_names, split_part(turn, E'\t', 1))], case when (split_part(turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) as most
            from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) j group by 1 offset 0) t;
  if breakers is not null then
    has_open_breakers := exists (
      select from jsonb_object_keys(breakers) as n (name)
       where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  end if;
  if has_open_breakers then
    has_rates := true;
    for trial in
      select b.turn, breakers ->> split_part(b.turn, E'\t', 1) as scope from limit_breaker b where b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) order by b.turn
    loop
      if trial.scope = 'key' then full_turns := full_turns || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'rateKey' then spent_rates := spent_rates || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'all' and right(trial.turn, 1) = E'\t' then paused[array_position(limit_names, split_part(trial.turn, E'\t', 1))] := true;
      end if;
    end loop;
  end if;
    with due as materialized (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at <= clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared or (breakers ? limit_names[u.no]) is true as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;
  if open_names is null then return '[]'; end if;
  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > clock offset 0) h;
  end if;
  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  return (
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 ) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 ) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    refused as not materialized (select id from crowded),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    )
    select coalesce(jsonb_agg(c), '[]') from (
      select c.id, c.priority, c.scheduled_at, c.since, c.fair_at, c.fair_level, c.goes_first, c.turns, c.rate_turns, c.name, c.version, lane_name as lane from candidates c
       where c.place = any ((select places from taken)::tid[])) c);
end
$$;
CREATE FUNCTION tenants._enqueue_backoff(job text, path text, given jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  backoff constant jsonb := _enqueue_object(job, path, given, '{type,delay,factor,maxDelay,jitter}');
  kind constant text := _enqueue_choice(job, path || '.type', nullif(backoff -> 'type', 'null'), '{none,fixed,exponential}');
  delay_ms constant bigint := coalesce(_enqueue_duration(job, path || '.delay', nullif(backoff -> 'delay', 'null')), 1000);
  factor constant numeric := _enqueue_number(job, path || '.factor', nullif(backoff -> 'factor', 'null'), 1, 100, false);
  max_delay_ms constant bigint := _enqueue_duration(job, path || '.maxDelay', nullif(backoff -> 'maxDelay', 'null'));
  jitter constant numeric := _enqueue_number(job, path || '.jitter', nullif(backoff -> 'jitter', 'null'), 0, 1, false);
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
$$;
CREATE FUNCTION tenants._enqueue_choice(job text, path text, given jsonb, words text[]) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  if given #>> '{}' = any (words) then return given #>> '{}'; end if;
  perform _enqueue_reject(job, path, given, format('one of "%s"', array_to_string(words, '", "')),
                          _enqueue_suggest(given #>> '{}', words));
end
$$;
CREATE FUNCTION tenants._enqueue_duration(job text, path text, given jsonb, min_ms integer DEFAULT 0) RETURNS bigint
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $_$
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
$_$;
CREATE FUNCTION tenants._enqueue_fail(job text, problem text, code text DEFAULT 'INVALID_ENQUEUE_OPTION'::text, state text DEFAULT 'invalid_parameter_value'::text) RETURNS void
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  raise exception '%: %: %', code, coalesce('Job ' || to_json(left(nullif(job, ''), 200)), 'enqueue()'), problem
    using errcode = state;
end
$$;
CREATE FUNCTION tenants._enqueue_job(job_name text, job_payload jsonb, options jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $_$
declare
  new_job job%rowtype;
  given jsonb;
  setting text collate "C";
  delay_ms bigint;
  expiry_ms bigint;
  on_conflict text;
  max_bytes integer := 1000000;
  payload_bytes integer;
  notifies boolean := true;
  micros bigint;
  existing_id uuid;
  is_disabled boolean;
  is_running boolean;
  expires_in_ms bigint;
begin
  new_job.name := _enqueue_text('', 'name', coalesce(to_jsonb(job_name), 'null'), 200);
  if job_name like '%#failed' or job_name like '%#recurring' then
    perform _enqueue_fail(job_name, format('name cannot end in "#%s", because Ratchet reserves that suffix.', split_part(job_name, '#', -1)));
  end if;
  if options not in ('null', '{}') then
    if nullif(options -> 'transaction', 'null') is not null or nullif(options -> 'durability', 'null') <> '"saved"' then
      perform _enqueue_fail(job_name, format('%s cannot be used in SQL, where a job is always saved in the current transaction. Leave it out.',
                                             case when nullif(options -> 'transaction', 'null') is null then 'durability' else 'transaction' end));
    end if;
    if jsonb_typeof(options) = 'object' then options := options - '{transaction,durability}'::text[]; end if;
    options := _enqueue_object(job_name, 'options', options, '{delay,runAt,lane,priority,version,idempotencyKey,businessKey,onConflict,tags,metadata,limitKey,maxRetries,backoff,retry,timeout,expiresIn}');
    new_job.version := _enqueue_number(job_name, 'version', nullif(options -> 'version', 'null'), 1, 2147483647);
    new_job.lane := _enqueue_text(job_name, 'lane', nullif(options -> 'lane', 'null'), 100);
    new_job.priority := array_position('{lowest,low,normal,high,critical}'::text[], _enqueue_choice(job_name, 'priority', nullif(options -> 'priority', 'null'), '{lowest,low,normal,high,critical}'::text[])) - 1;
    new_job.tags := _enqueue_tags(job_name, nullif(options -> 'tags', 'null'));
    new_job.timeout_ms := _enqueue_duration(job_name, 'timeout', nullif(options -> 'timeout', 'null'), 1);
    new_job.limit_key := _enqueue_text(job_name, 'limitKey', case when (options -> 'limitKey') @? 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))'
      then to_jsonb(trim_scale((options -> 'limitKey')::numeric)::text) else nullif(options -> 'limitKey', 'null') end, 200);
    delay_ms := _enqueue_duration(job_name, 'delay', nullif(options -> 'delay', 'null'));
    new_job.scheduled_at := _enqueue_time(job_name, 'runAt', nullif(options -> 'runAt', 'null'));
    if delay_ms is not null and new_job.scheduled_at is not null then
      perform _enqueue_fail(job_name, 'runAt cannot be combined with delay. Pass only one of them.');
    end if;
    new_job.max_retries := _enqueue_number(job_name, 'maxRetries', nullif(options -> 'maxRetries', 'null'), 0, 1000000);
    new_job.backoff := _enqueue_backoff(job_name, 'backoff', nullif(options -> 'backoff', 'null'));
    given := nullif(options -> 'retry', 'null');
    if given is not null then
      if given = 'false' then
        given := '{"attempts": 1}';
      elsif jsonb_typeof(given) = 'number' then
        given := jsonb_build_object('attempts', _enqueue_number(job_name, 'retry', given, 1, 1000001));
      end if;
      given := _enqueue_object(job_name, 'retry', given, '{attempts,backoff}',
                               'a number of attempts, false, or an object with the keys attempts and backoff');
      if nullif(given -> 'attempts', 'null') is not null and new_job.max_retries is not null then
        perform _enqueue_fail(job_name, 'retry cannot be combined with maxRetries. Pass only one of them.');
      elsif nullif(given -> 'backoff', 'null') is not null and new_job.backoff is not null then
        perform _enqueue_fail(job_name, 'retry cannot be combined with backoff. Pass only one of them.');
      end if;
      new_job.max_retries := coalesce(new_job.max_retries,
        _enqueue_number(job_name, 'retry.attempts', nullif(given -> 'attempts', 'null'), 1, 1000001) - 1);
      new_job.backoff := coalesce(new_job.backoff, _enqueue_backoff(job_name, 'retry.backoff', nullif(given -> 'backoff', 'null')));
    end if;
    new_job.business_key := _enqueue_text(job_name, 'businessKey', nullif(options -> 'businessKey', 'null'), 200);
    on_conflict := _enqueue_choice(job_name, 'onConflict', nullif(options -> 'onConflict', 'null'), '{reject,return,replace}');
    if on_conflict is not null and new_job.business_key is null then
      perform _enqueue_fail(job_name, 'onConflict needs a businessKey.');
    end if;
    given := nullif(options -> 'idempotencyKey', 'null');
    if jsonb_typeof(given) = 'object' then
      given := _enqueue_object(job_name, 'idempotencyKey', given, '{key,expiresIn}');
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey.key', coalesce(given -> 'key', 'null'), 200);
      expiry_ms := _enqueue_duration(job_name, 'idempotencyKey.expiresIn', nullif(given -> 'expiresIn', 'null'), 1);
    else
      new_job.idempotency_key := _enqueue_text(job_name, 'idempotencyKey', given, 200);
    end if;
    new_job.metadata := nullif(options -> 'metadata', 'null');
    if _enqueue_measure(job_name, 'metadata', new_job.metadata, 16000, 'INVALID_ENQUEUE_OPTION') > 16000 then
      perform _enqueue_reject(job_name, 'metadata', new_job.metadata, 'JSON of at most 16000 bytes');
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ?| '{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[] then
      perform _enqueue_fail(job_name, format(
        'metadata cannot have the key "%s", which is reserved for the jobs of recurring schedules. Remove the key.',
        (select min(k) from unnest('{ratchet:schedule,ratchet:scheduledFor,ratchet:previous,ratchet:missed}'::text[]) k where new_job.metadata ? k)));
    end if;
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata ? 'ratchet:extras' then
      perform _enqueue_fail(job_name, 'metadata cannot have the key "ratchet:extras", which Ratchet reserves. Choose another key.');
    end if;
    expires_in_ms := _enqueue_duration(job_name, 'expiresIn', nullif(options -> 'expiresIn', 'null'), 1);
    if expires_in_ms is not null then
      given := jsonb_build_object('expiresInMs', expires_in_ms);
      if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata <> '{}' then
        new_job.metadata := new_job.metadata || jsonb_build_object('ratchet:extras', given);
      else
        if new_job.metadata is not null then given := given || jsonb_build_object('metadata', new_job.metadata); end if;
        new_job.metadata := jsonb_build_object('ratchet:extras', given);
      end if;
    end if;
  end if;
  setting := nullif(current_setting('ratchet.payload_bytes', true), '');
  if setting is not null then
    max_bytes := _enqueue_number(job_name, 'The setting ratchet.payload_bytes',
      case when setting ~ '^[0-9]+$' then to_jsonb(setting::numeric) else to_jsonb(setting) end, 100, 100000000);
  end if;
  setting := lower(nullif(current_setting('ratchet.notify', true), ''));
  if setting is not null then
    notifies := _enqueue_choice(job_name, 'The setting ratchet.notify', to_jsonb(setting), '{on,off,true,false,1,0}') in ('on', 'true', '1');
  end if;
  payload_bytes := _enqueue_measure(job_name, 'payload', job_payload, max_bytes, 'PAYLOAD_NOT_JSON');
  if payload_bytes > max_bytes then
    perform _enqueue_fail(job_name, format(
      'The payload has %s bytes, but at most %s are allowed. Store the data elsewhere and pass its id, or raise the setting ratchet.payload_bytes.',
      payload_bytes, max_bytes), 'PAYLOAD_TOO_LARGE', 'program_limit_exceeded');
  end if;
  if payload_bytes <= 1000 then new_job.payload := nullif(job_payload, 'null'); end if;
  new_job.version := coalesce(new_job.version, 1);
  new_job.lane := coalesce(new_job.lane, 'default');
  new_job.priority := coalesce(new_job.priority, 2);
  new_job.created_at := clock_timestamp();
  new_job.scheduled_at := coalesce(new_job.scheduled_at, new_job.created_at + coalesce(delay_ms, 0) * interval '1 millisecond');
  -- The id is a UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so that ids ascend.
  micros := extract(epoch from new_job.created_at) * 1000000;
  new_job.id := (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
                 || right(gen_random_uuid()::text, 17))::uuid;
  if new_job.idempotency_key is not null then
    insert into idempotency_key as k (key, job_id, expires_at)
    values (new_job.idempotency_key, new_job.id, new_job.created_at + coalesce(expiry_ms, 86400000) * interval '1 millisecond')
        on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
     where k.expires_at <= clock_timestamp();
    if not found then
      -- The insert has locked the key's row, so the row still exists.
      select k.job_id into strict existing_id from idempotency_key k where k.key = new_job.idempotency_key;
      return existing_id;
    end if;
  end if;
  is_disabled := exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled));
  -- A duplicate adds nothing to the lane, so only its business key decides what happens.
  if is_disabled and new_job.business_key is not null and on_conflict is distinct from 'replace' then
    is_disabled := not exists (select from job j where j.business_key = new_job.business_key);
  end if;
  if is_disabled then
    perform _enqueue_fail(job_name, format(
      'Priority "%s" of lane %s is turned off on every node that serves the lane, so the job would never run. '
      || 'Use another priority or lane, or give this priority at least 1 bucket in the "buckets" option of the lane.',
      ('{lowest,low,normal,high,critical}'::text[])[new_job.priority + 1], to_json(new_job.lane)), 'PRIORITY_DISABLED', 'object_not_in_prerequisite_state');
  end if;
  new_job.status := 0;
  if expires_in_ms is not null then
    if not exists (select from feature f where f.name = 'expiry' and f.activated_at is not null) then
      new_job.status := 3;
      new_job.turns := array[E'#feature\t' || 'expiry'];
      new_job.line_order := 0;
      new_job.line := left(encode(sha256(convert_to(new_job.name, 'UTF8') || decode('00', 'hex') || convert_to(new_job.version::text, 'UTF8') || decode('00', 'hex') || convert_to(new_job.lane, 'UTF8') || decode('00', 'hex') || convert_to(new_job.priority::text, 'UTF8') || decode('00', 'hex') || convert_to(to_json(new_job.turns)::text, 'UTF8') || decode('00', 'hex') || convert_to('null', 'UTF8')), 'hex'), 32)::uuid;
    end if;
  end if;
  if new_job.business_key is null then
    insert into job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms,
             business_key, idempotency_key, tags, metadata, limit_key, status, line, line_order, turns)
      values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff, new_job.timeout_ms,
             new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.limit_key, new_job.status, new_job.line, new_job.line_order, new_job.turns);
  else
    for attempt in 1 .. 100 loop
      if on_conflict = 'replace' then
        with replaced as (
          delete from job j where j.business_key = new_job.business_key and j.status <> 1 and j.undo is null returning j.*
        )
        insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
             parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
        select id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
             parent_id, claim_seq, executions, failures, crashes, progress, 'canceled', new_job.created_at, 'superseded by ' || new_job.id from replaced;
      end if;
      insert into job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms,
             business_key, idempotency_key, tags, metadata, limit_key, status, line, line_order, turns)
      values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff, new_job.timeout_ms,
             new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.limit_key, new_job.status, new_job.line, new_job.line_order, new_job.turns)
          on conflict (business_key) where business_key is not null do nothing;
      exit when found;
      select j.id, j.status = 1 or j.undo is not null into existing_id, is_running
        from job j where j.business_key = new_job.business_key;
      if found and on_conflict = 'return' then
        if new_job.idempotency_key is not null then
          update idempotency_key k set job_id = existing_id where k.key = new_job.idempotency_key;
        end if;
        return existing_id;
      elsif found and (is_running or on_conflict is distinct from 'replace') then
        perform _enqueue_fail(job_name, format('businessKey %s is held by job %s. %s', to_json(new_job.business_key), existing_id,
          case when on_conflict = 'replace' then 'That job is running or has steps to undo, so it cannot be replaced.'
               else 'To get the id of that job instead, set onConflict to "return". To cancel that job, set it to "replace".' end),
          'BUSINESS_KEY_HELD', 'unique_violation');
      elsif attempt = 100 then
        perform _enqueue_fail(job_name, format('Other jobs kept taking and freeing the businessKey %s. Run the transaction again.',
          to_json(new_job.business_key)), 'ENQUEUE_CONFLICT', 'serialization_failure');
      end if;
    end loop;
  end if;
  if payload_bytes > 1000 then
    insert into job_payload (job_id, payload) values (new_job.id, job_payload);
  end if;
  if new_job.line is not null then
    insert into line_change (line, name) values (new_job.line, new_job.name);
    if notifies then perform _enqueue_wake('#feature', 2::smallint, false); end if;
  end if;
  if notifies then perform _enqueue_wake(new_job.lane, new_job.priority, new_job.scheduled_at <= clock_timestamp()); end if;
  return new_job.id;
end
$_$;
CREATE FUNCTION tenants._enqueue_measure(job text, path text, given jsonb, max_bytes integer, code text) RETURNS integer
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    SET extra_float_digits TO '1'
    AS $_$
declare
  printed text collate "C" := given::text;
  bytes integer := octet_length(printed);
  number numeric;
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
      continue when case when abs(number) <= 1.7976931348623157e308
                         then number in (number::float8::numeric, number::float8::text::numeric) end;
      perform _enqueue_fail(job, format('%s contains %s, which JavaScript would round. Pass it as a string, for example with id::text.',
                                        path, _enqueue_show(to_jsonb(number))), code, 'numeric_value_out_of_range');
    end loop;
  end if;
  return bytes;
end
$_$;
CREATE FUNCTION tenants._enqueue_number(job text, path text, given jsonb, low integer, high integer, is_integer boolean DEFAULT true) RETURNS numeric
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  number constant numeric := case when jsonb_typeof(given) = 'number' then trim_scale(given::numeric) end;
begin
  if number between low and high and (scale(number) = 0 or not is_integer) then return number; end if;
  perform _enqueue_reject(job, path, given,
                          format('%s from %s to %s', case when is_integer then 'an integer' else 'a number' end, low, high));
end
$$;
CREATE FUNCTION tenants._enqueue_object(job text, path text, given jsonb, keys text[], allowed text DEFAULT 'a JSON object'::text) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION tenants._enqueue_parse(job text, path text, given text, code text) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION tenants._enqueue_reject(job text, path text, given jsonb, allowed text, fix text DEFAULT NULL::text) RETURNS void
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  perform _enqueue_fail(job, concat_ws(' ', format('%s must be %s, but it is %s.', path, allowed, _enqueue_show(given)), fix));
end
$$;
CREATE FUNCTION tenants._enqueue_show(given jsonb) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  return case when jsonb_typeof(given) in ('string', 'number') then 'the ' || jsonb_typeof(given) || ' ' else '' end
      || left(coalesce(given::text, 'null'), 100) || case when length(given::text) > 100 then '...' else '' end;
end
$$;
CREATE FUNCTION tenants._enqueue_suggest(given text, words text[]) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION tenants._enqueue_tags(job text, given jsonb) RETURNS text[]
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION tenants._enqueue_text(job text, path text, given jsonb, max_length integer) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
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
$$;
CREATE FUNCTION tenants._enqueue_time(job text, path text, given jsonb) RETURNS timestamp with time zone
    LANGUAGE plpgsql STABLE STRICT
    SET search_path TO 'tenants', 'pg_temp'
    AS $_$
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
$_$;
CREATE FUNCTION tenants._enqueue_wake(lane text, priority smallint, is_due boolean) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  channel text := 'ratchet:' || current_schema();
  bytes constant bytea := convert_to(channel, 'UTF8');
  kept integer := 54;
begin
  if length(bytes) > 63 then
    -- The name is cut at the start of a character.
    while get_byte(bytes, kept) between 128 and 191 loop kept := kept - 1; end loop;
    channel := convert_from(substr(bytes, 1, kept), 'UTF8') || '#'
            || left(encode(sha256(convert_to(current_schema(), 'UTF8')), 'hex'), 8);
  end if;
  perform pg_notify(channel, format(
    '{"v":1,"from":"sql","messages":[{"kind":"wakeup","lane":%s,"priority":%s,"source":"sql enqueue","behind":true%s}]}',
    to_json(lane), priority, case when is_due then ',"ticket":' || (pg_current_xact_id()::text::bigint & 2147483647)::text end));
end
$$;
CREATE TABLE tenants.job (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    status smallint DEFAULT 0 NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint DEFAULT 0 NOT NULL,
    bucket uuid,
    begun_at timestamp with time zone,
    executions integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    crashes integer DEFAULT 0 NOT NULL,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    last_error text,
    pause_requested boolean DEFAULT false NOT NULL,
    idempotency_key text,
    trace text,
    line uuid,
    line_order smallint,
    turns text[],
    rate_turns text[],
    limit_key text,
    outage_since timestamp with time zone,
    waits boolean,
    woken boolean,
    undo smallint,
    first_due_at timestamp with time zone,
    CONSTRAINT job_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT job_running_has_bucket CHECK (((status = 1) = (bucket IS NOT NULL)))
)
WITH (fillfactor='100', autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_analyze_scale_factor='0.05', autovacuum_vacuum_cost_delay='0', vacuum_truncate=off);
CREATE FUNCTION tenants.admit(offset_ms double precision, bucket_id uuid, bucket_epoch integer, priorities smallint[], floors timestamp with time zone[], want integer, free integer, handlers text[], versions integer[], limits jsonb, boost_ms double precision, suspect boolean, alone boolean, among uuid[], OUT bucket_status text, OUT jobs tenants.job[], OUT large_payloads jsonb, OUT counted boolean, OUT cut_off boolean, OUT busy boolean, OUT clock timestamp with time zone, OUT next_at timestamp with time zone, OUT pending_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  knows_hashed_keys constant boolean := limits ? 'hashed_keys';
  streams constant integer[] := array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken);
  -- These arrays have one entry for each limit that the node declares. Overrides made at run time are already applied.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- How long starts are kept. This also covers the window declared in code, which applies again when an override ends.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- True if a key of one of these limits has its own numbers.
  has_key_numbers boolean := false;
  features text[];
  breakers constant jsonb := limits -> 'breakers';
  has_open_breakers boolean := false;
  trial record;
  -- Both are keyed by permit. "running" counts the holders where permits are still free, and "full_turns" lists the
  -- permits that are used up.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  open_names text[];
  open_versions integer[];
  open_most integer[];
  -- Fair rounds are chosen at random, because a counter could fall into step with the admissions of another limit.
  is_fair_round constant boolean := random() * 4 < 1;
  -- Migration 15 adds enter_generation. The call is made here, so that nodes of older releases also get claim numbers
  -- from the current generation of the database.
  claim_base constant bigint := enter_generation(0);
  lane_name text;
  also_spent jsonb;
  lines uuid[];
  line_rows tid[];
  rests timestamptz[];
  limit_changed boolean;
  more_changes boolean := false;
  more boolean := false;
  -- The limits that the shortcut for one job per key can handle, each followed by a tab.
  simple_prefixes text[];
  is_done boolean := false;
  own contender;
  has_due_lines boolean;
  has_rivals boolean;
  missed_offer boolean;
  -- left_turns and left_rates: the permits that the last round left to other buckets.
  -- has_left: true if any round left a permit to another bucket.
  left_turns jsonb;
  left_rates jsonb;
  has_left boolean := false;
begin
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  -- Share-lock the bucket like every other claim, so that a node that takes the bucket away waits for this admission.
  select b.lane, case when b.status = 'active' and exists (select from lane l where l.name = b.lane and l.paused_at is not null)
                      then 'paused' else b.status end, (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch)
    into lane_name, bucket_status, features
    from bucket b where b.id = bucket_id and b.epoch = bucket_epoch and b.status in ('active', 'completing') for share of b;
  -- The node has called the handlers for the previous admission of this bucket by now. Those starts count against their
  -- rates from this moment, which is never earlier than the real start.
  update limit_start s
     set bucket = null, at = least(clock, s.at + interval '5 seconds'),
         keep_until = s.keep_until - interval '5 seconds' + least(clock - s.at, interval '5 seconds')
   where s.ctid = any (array(select u.ctid from limit_start u where u.bucket = bucket_id for update skip locked));
  if bucket_status is distinct from 'active' then return; end if;
  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  if want = 0 then
    next_at := clock;
    return;
  end if;
  -- Read both tables in one snapshot, so that every change is visible either in "line_change" or in "line".
  select case when (select true from line_change c order by c.at limit 1) then clock else min(l.due_at) end into next_at
    from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and true
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  if next_at is null or next_at > clock then return; end if;
  if not lock_admissions() then
    busy := true;
    next_at := clock + interval '1 second';
    return;
  end if;
  with noted as (
    delete from line_change c where c.ctid = any (array(select o.ctid from line_change o order by o.at limit 50000))
    returning c.line
  )
  select array_agg(distinct n.line) filter (where n.line is not null), bool_or(n.line is null), count(*) = 50000
    into lines, limit_changed, more_changes from noted n;
  -- Read the clock again, so that jobs that were enqueued just before the changes were read count as due.
  clock := clock_timestamp() + offset_ms * interval '1 millisecond';
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock), bool_or(n.has_key_numbers) is true
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates, has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if has_key_numbers then
    select coalesce(bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and true order by k.turn limit 1)), false), has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and k.rate_max is not null order by k.turn limit 1)) is true
      into has_key_numbers, has_rates from unnest(limit_names) as n (name);
  end if;
  if limit_changed then
    lines := array(select unnest(lines) union select l.id from line l where l.due_at > l.since or (l.ordered and l.since > clock));
  end if;
  if cardinality(lines) > 0 then perform look_at_lines(lines, null, null, strict_limits, clock); end if;
  -- Count the permits before reading the first jobs of the key queues. A job that is released in between is then seen
  -- as running, as first in its queue, or as both, but is never missed.
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, coalesce(case when has_key_numbers then (key_numbers(turn)).concurrency end, numbers[array_position(limit_names, split_part(turn, E'\t', 1))], case when (split_part(turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) as most
            from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) j group by 1 offset 0) t;
  if breakers is not null then
    update limit_breaker b set trial_ended_at = clock where b.trial_job is not null and b.trial_ended_at is null
       and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true;
  end if;
  if breakers is not null then
    has_open_breakers := exists (
      select from jsonb_object_keys(breakers) as n (name)
       where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  end if;
  if has_open_breakers then
    has_rates := true;
    for trial in
      select b.turn, breakers ->> split_part(b.turn, E'\t', 1) as scope from limit_breaker b where b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) order by b.turn
    loop
      if trial.scope = 'key' then full_turns := full_turns || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'rateKey' then spent_rates := spent_rates || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'all' and right(trial.turn, 1) = E'\t' then paused[array_position(limit_names, split_part(trial.turn, E'\t', 1))] := true;
      end if;
    end loop;
  end if;
    with due as materialized (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at <= clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared or (breakers ? limit_names[u.no]) is true as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;
  has_due_lines := next_at is not null;
  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > clock offset 0) h;
  end if;
  select c.* into own from contender c where c.bucket = bucket_id;
  if not found and has_due_lines and limit_names is not null
     and (select n.grace_ms > 0 from bucket b join node n on n.id = b.node_id where b.id = bucket_id) then
    delete from contender c where c.bucket = any (array(
      select o.bucket from contender o where (select true from bucket b where b.id = o.bucket) is null order by o.bucket));
    insert into contender as c (bucket, kind, lane, ranks, job_names, job_versions, declared, declared_names, features, aging_ms, slots)
    values (bucket_id, hashtextextended(row(lane_name, priorities, handlers, versions, limits, features, boost_ms)::text, 0),
            lane_name, priorities, handlers, versions, limits, limit_names, features, boost_ms, 0)
    returning c.* into own;
  end if;
  has_rivals := own.bucket is not null and (select true from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1) is true;
  if open_names is not null and strict_limits <> '{}' and among is null and not has_rivals and (pending_at <= clock) is not true then
    -- Every job name that may start must have only limits of one job at a time, without a rate, a hold or a breaker.
    select case when count(*) = count(distinct u.job) and bool_and(numbers[u.no] is not distinct from 1 and rates[u.no] is null
                                                                    and (breakers ? limit_names[u.no]) is not true)
                then array_agg(limit_names[u.no] || E'\t') end
      into simple_prefixes
      from jsonb_to_recordset(limits -> 'uses') as u (job text, no int)
     where u.job = any (open_names) and not (has_rates and exists (select from limit_hold h where h.until > clock));
    if simple_prefixes is not null then
      with heads as materialized (
        -- head_row is null if the first job of the queue is locked or has changed, or needs the general search.
        select f.id as line, f.line_row, f.head, f.has_key, j.head_row, j.place, j.ran or not f.has_key as needs_slot,
               row_number() over fair as slot, sum(j.bytes) over fair - j.bytes as bytes_before
          from (
            select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
             cross join lateral (
               select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.since,
                      l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - l.since) * 1000 / boost_ms), 20)::int end as level, right(l.turns[1], 1) <> E'\t' as has_key,
                      -- Unordered jobs of one key can wait in several queues, which would all need the same permit.
                      l.ordered and cardinality(l.turns) = 1 and l.turns[1] ^@ any (simple_prefixes) and l.resumed_after is null
                        and (not has_key_numbers or (coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) = 1 and coalesce(case when has_key_numbers then (key_numbers(coalesce(l.rate_turns[1], l.turns[1]))).rate_max end, rates[array_position(limit_names, split_part(coalesce(l.rate_turns[1], l.turns[1]), E'\t', 1))]) is null)) as is_strict
                 from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at, l.head limit n.most
             ) l
             order by l.level desc, l.since, l.head limit want
          ) f
          left join lateral (
            select case when j.crashes < 2 then j.ctid end as head_row, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) as place, j.scheduled_at, j.executions > 0 as ran,
                   case when j.payload is null then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = j.id), 0) else 0 end as bytes
              
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked
          ) j on true
        window fair as (order by f.level desc, f.since, j.scheduled_at, f.head rows unbounded preceding)
      ),
      cut as materialized (
        select count(head_row) = count(*) as is_simple,
               min(slot) filter (where (needs_slot and slot > free) or bytes_before >= 8000000) as slot
          from heads
      ),
      taken as not materialized (
        select * from heads where slot < (select case when is_simple then coalesce(slot, want + 1) else 0 end from cut)
      ),
      beginning as materialized (select array(select head_row from heads where slot <= free) as places),
      claimed as (
        update job j
           set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
               begun_at = case when j.ctid = any ((select places from beginning)::tid[]) then clock end,
               executions = j.executions + (j.ctid = any ((select places from beginning)::tid[]))::int
         where j.ctid = any (array(select head_row from taken))
        returning j as job, case when j.payload is null then j.id end as large_id
      ),
      advanced as (
        -- The next job of a key is usually like the claimed job, so the queue only moves to the back. The search for
        -- the next job starts behind the claimed job, and so skips the index entries of all jobs that have ended.
        update line l
           set head = n.id, head_row = n.ctid, served_at = clock, since = greatest(n.scheduled_at, clock), due_at = greatest(n.scheduled_at, clock)
          from taken t cross join lateral (
            select n.id, n.ctid, n.scheduled_at, n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns,
                   n.status = 3 and not (n.waits is not null or n.undo is not distinct from 2) and not (n.line_order = 2 and exists (select from dead_letter d where d.line = n.line and d.line_order = 2 and d.unblocked is null)) as is_ordinary
              from job n where n.line = t.line and n.line is not null and (n.status = 3 or (n.status = 2 and n.line_order = 2)) and ((case when n.line_order = 0 then n.scheduled_at when n.executions = 0 then greatest(n.scheduled_at, n.created_at) else n.created_at end), n.id) > (t.place, t.head)
             order by n.line, (case when n.line_order = 0 then n.scheduled_at when n.executions = 0 then greatest(n.scheduled_at, n.created_at) else n.created_at end), n.id limit 1
          ) n
         where l.ctid = t.line_row and t.has_key and n.is_ordinary and (n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns) is not distinct from (l.name, l.version, l.lane, l.priority, l.turns, l.rate_turns)
        returning t.slot
      )
      select (select array_agg(c.job) from claimed c),
             (select jsonb_object_agg(c.large_id, (select p.payload from job_payload p where p.job_id = c.large_id)) from claimed c where c.large_id is not null),
             (select is_simple from cut), (select slot from cut) is not null,
             array_agg(t.line), array_agg(t.line_row), array_agg(case when t.has_key then clock end)
        into jobs, large_payloads, is_done, cut_off, lines, line_rows, rests
        from taken t where t.slot not in (select slot from advanced);
      if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
      more := is_done and (jobs is not null or cut_off);
    end if;
  end if;
  for round in 1 .. case when open_names is null or is_done then 0 else 5 end loop
    if has_rivals then
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    rivals as materialized (
      select r.kind, would_admit(c, least(r.slots, 1000)::int, clock, is_fair_round, more_changes) as jobs
        from (select c.kind, (array_agg(c.bucket))[1] as bucket, sum(c.slots) as slots from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c
               where c.slots > 0 and coalesce(c.offered_at > clock - interval '1250 milliseconds', true)
                 and c.declared_names && array(select distinct split_part(unnest(c.turns), E'\t', 1) from candidates c)
               group by c.kind) r
        join contender c on c.bucket = r.bucket
    ),
    contest as materialized (
      -- A woken job goes before all other jobs of its priority, including the jobs of other buckets.
      select c.kind, c.id, c.turns, c.rate_turns, c.since, c.scheduled_at,
             case when c.goes_first then max(c.fair_level) over same else c.fair_level end as fair_level,
             case when c.goes_first then min(c.fair_at) over same - interval '1 microsecond' else c.fair_at end as fair_at
        from (
          select null::bigint as kind, c.id, c.priority, c.scheduled_at, c.since, c.fair_at, c.fair_level, c.goes_first, c.turns, c.rate_turns from candidates c where c.id not in (select id from crowded)
          union all
          (select distinct on (j.id) r.kind, j.id, j.priority, j.scheduled_at, j.since, j.fair_at, j.fair_level, j.goes_first, j.turns, j.rate_turns
             from rivals r cross join lateral jsonb_to_recordset(r.jobs) as j (
               id uuid, priority smallint, scheduled_at timestamptz, since timestamptz, fair_at timestamptz, fair_level int,
               goes_first boolean, turns text[], rate_turns text[], name text, version int, lane text)
            -- Ignore jobs that this bucket can run itself. There is no reason to leave a permit for such a job.
            where (j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (not starts_with(j.turns[cardinality(j.turns)], E'#feature\t') or has_features(features, j.turns))) is not true order by j.id, r.kind)
        ) c window same as (partition by c.priority)
    ),
    ranks as materialized (
      select c.kind, c.id, t.sort, t.turn, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) <= t.room as wins
        from contest c cross join lateral (select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers) t where t.room is not null
    ),
    outranked as materialized (select id, sort, turn from ranks where kind is null and not wins),
    refused as materialized (select id from crowded union all select id from outranked),
    offered as (
      update contender c set offered_at = clock
       where c.bucket = any (array(
         select c.bucket from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c where c.slots > 0 and c.offered_at is null
            and c.kind in (select r.kind from ranks r where r.wins and (r.sort, r.turn) in (select sort, turn from outranked))))
    ),
    retired as (
      -- A bucket with no key queue does not compete for permits. The bucket registers again when it finds a due queue.
      delete from contender c where c.bucket = any (array(
        select c.bucket from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c where c.kind in (select kind from rivals r where r.jobs is null)))
    ),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + greatest(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]) is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs)), (select jsonb_object_agg(turn, true) from outranked where sort = 0), (select jsonb_object_agg(turn, true) from outranked where sort = 1)
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    else
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 for update of j skip locked) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 for update of j skip locked) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    refused as not materialized (select id from crowded),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    ),
    claimed as (
      update job j
         set status = 1, claim_seq = greatest(j.claim_seq + 1, case when j.claim_seq < claim_base::bigint + 999999 then claim_base::bigint + 1
                                  else (date_part('epoch', now()) * 1000)::bigint end), bucket = bucket_id,
             begun_at = case when j.ctid = any ((select beginning from taken)::tid[]) then clock end,
             executions = j.executions + (j.ctid = any ((select beginning from taken)::tid[]) is true)::int
       where j.ctid = any ((select places from taken)::tid[])
      returning j as job, j.line, j.id, j.payload is null as is_large, coalesce(j.rate_turns, j.turns) as rate_turns
    ),
    started as (
      insert into limit_start (turn, last_no, starts, at, keep_until, bucket)
      select t.turn, t.starts + coalesce((select s.last_no from limit_start s where s.turn = t.turn order by s.turn desc, s.last_no desc limit 1), 0),
             t.starts, clock, clock + greatest(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, kept_spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]) * interval '1 millisecond' + interval '5 seconds', bucket_id
        from (select turn, count(*) as starts from (select unnest(c.rate_turns) as turn from claimed c where has_rates) c group by turn) t
       where coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]) is not null
      returning 1
    ),
    looks as materialized (
      -- The key queues whose rows must be updated. A queue that started a job has a new first job. A queue that had no
      -- startable job is skipped until its rate allows a start, or else for one second.
      select f.id as line, f.line_row,
             case when not f.has_yielded then case when r.free_at[f.rank] > clock then r.free_at[f.rank] else clock + interval '1 second' end
                  when right(f.turns[1], 1) <> E'\t' or exists (select from unnest(f.turns || f.rate_turns) t where right(t, 1) <> E'\t')
                  then clock end as not_before
        from rooms r cross join (select f.id, f.line_row, f.rank, f.turns, f.rate_turns, f.id in (select c.line from claimed c) as has_yielded from fronts f offset 0) f
       where f.has_yielded or (among is null and f.rank not in (select c.rank from candidates c where suspect or not c.is_suspect))
    )
    select (select array_agg(c.job) from claimed c),
           (select jsonb_object_agg(c.id, (select p.payload from job_payload p where p.job_id = c.id)) from claimed c where c.is_large),
           exists (select from started), (select slot from cut) is not null,
           l.ids, l.places, l.not_before, exists (select from slots) or l.ids is not null,
           least(next_at, (select min(free_at) from needs)), null, null
      into jobs, large_payloads, counted, cut_off, lines, line_rows, rests, more, next_at, left_turns, left_rates
      from (select array_agg(k.line) as ids, array_agg(k.line_row) as places, array_agg(k.not_before) as not_before from looks k) l;
    end if;
    if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
    exit when jobs is not null;
    if left_turns is not null or left_rates is not null then
      -- Try another round, because queues of other keys may be behind the queues that must wait for another bucket.
      has_left := true;
      full_turns := full_turns || coalesce(left_turns, '{}');
      spent_rates := spent_rates || coalesce(left_rates, '{}');
      continue;
    end if;
    exit when lines is null or not has_rates;
    select jsonb_object_agg(t.turn, true), least(next_at, min(r.free_at)) into also_spent, next_at from (
      select turn from unnest(open_names, open_versions) as n (name, version) cross join unnest(streams) as p
       cross join lateral (
         select l.turns, l.rate_turns from line l where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns)) order by l.stream, l.due_at limit 2000
       ) l cross join unnest(coalesce(l.rate_turns, l.turns)) as turn
       group by turn having count(*) > 1
    ) t cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
     where r.room = 0;
    exit when also_spent is null;
    spent_rates := spent_rates || also_spent;
  end loop;
  if counted then
    delete from limit_start s where s.ctid = any (array(
      select o.ctid from limit_start o where o.keep_until < least(clock, clock_timestamp()) order by o.keep_until limit 2 * want + 100 for update skip locked));
  end if;
  if has_rivals or own.slots = 0 or own.offered_at is not null then
    missed_offer := coalesce(own.offered_at <= clock - interval '1250 milliseconds', false);
    -- A bucket that claims ahead has fast handlers and will soon have a free slot, so it reports at least one slot.
    own.slots := greatest(free - (select count(j.begun_at) from unnest(jobs) j), (want > greatest(free, cardinality(jobs)))::int);
    -- An offer that the bucket does not take expires, even if the bucket keeps running admissions.
    if jobs is not null or missed_offer or not (more or has_left) then own.offered_at := null; end if;
    -- Reserve the slots after a missed offer. Otherwise a bucket that fills every slot with less urgent jobs would
    -- never have a free slot and a permit at the same time.
    if jobs is not null or more or not has_due_lines then own.reserved_until := null;
    elsif missed_offer then own.reserved_until := clock + interval '1 second';
    end if;
    if pending_at <= clock and own.reserved_until > clock then pending_at := own.reserved_until; end if;
    update contender c set slots = own.slots, offered_at = own.offered_at, reserved_until = own.reserved_until
     where c.bucket = bucket_id and (c.slots, c.offered_at, c.reserved_until) is distinct from (own.slots, own.offered_at, own.reserved_until);
  end if;
  if has_left then next_at := least(next_at, clock + interval '100 milliseconds'); end if;
  if more or more_changes then
    next_at := clock;
  else
    select least(next_at, min(l.due_at)) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at > clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  end if;
end
$$;
CREATE FUNCTION tenants.agree_on_disabled() RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  if not exists (select from node where disabled <> '{}') and not exists (select from lane where disabled <> '{}') then
    return;
  end if;
  lock table lane in share row exclusive mode;
  with serving as (
    select distinct n.id, l.name, coalesce(n.disabled -> l.name, '[]') as off
      from node n cross join lateral unnest(n.lanes) as l (name) where n.state = 'running'
  ),
  agreed as (
    select s.name, array(select p::smallint from unnest(array[0, 1, 3, 4]) p
                          where not exists (select from serving o where o.name = s.name and not o.off @> to_jsonb(p))) as disabled
      from (select distinct name from serving) s
  ),
  wanted as (
    select name, disabled from agreed where disabled <> '{}' or name in (select name from lane)
    union all
    select l.name, '{}' from lane l where l.disabled <> '{}' and l.name not in (select name from agreed)
  )
  insert into lane as l (name, disabled) select name, disabled from wanted order by name
  on conflict (name) do update set disabled = excluded.disabled where l.disabled <> excluded.disabled;
end
$$;
CREATE FUNCTION tenants.begin_trials(breakers jsonb, jobs tenants.job[]) RETURNS jsonb
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  ids jsonb;
begin
  if (select true from limit_breaker b where b.is_open order by b.turn limit 1) is null then return null; end if;
  with begun as (
    update limit_breaker b set trial_job = t.id, trial_seq = t.claim_seq, trial_ended_at = null
      from (select j.id, j.claim_seq, open_breakers(breakers, j.turns, j.rate_turns) as turn from unnest(jobs) j) t
     where b.turn = t.turn collate "C" and b.is_open
    returning b.trial_job
  )
  select jsonb_agg(trial_job) into ids from begun;
  return ids;
end
$$;
CREATE FUNCTION tenants.check_node_decrypts() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  if ('encryption' = any (new.features)) is not true and exists (select from data_key) then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the jobs in this database are encrypted, and this node '
      'cannot decrypt them. Deploy a build that sets the module option encryption. To stop using encryption, read '
      '"Turning encryption off" in docs/security.md', new.id, new.version;
  end if;
  return new;
end
$$;
CREATE FUNCTION tenants.check_node_features() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  lacking text;
begin
  if tg_op = 'UPDATE' then
    if new.features_epoch is distinct from new.epoch then new.features := '{}'; end if;
    return new;
  end if;
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet features'), 'feature'::regclass::oid::integer);
  select string_agg(f.name, ', ' order by f.name) into lacking
    from feature f where f.activated_at is not null and (f.name = any (new.features)) is not true;
  if lacking is not null then
    raise exception 'Node "%" (nestjs-ratchet %) may not start, because the app uses features that this node lacks: %. '
      'The node would handle some jobs wrongly. Deploy a build that has these features. To roll back on purpose, stop the newer '
      'processes, run "delete from %.feature", and start this node again. First read "Rolling back" in docs/upgrading.md',
      new.id, new.version, lacking, quote_ident(tg_table_schema);
  end if;
  new.features_epoch := new.epoch;
  return new;
end
$$;
CREATE FUNCTION tenants.check_retention_lease() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  if exists (select from archive)
     and not exists (select from node n where n.id = new.node_id and 'archive' = any (n.features)) then
    -- Without a row, the node concludes that another node holds the lease.
    return null;
  end if;
  return new;
end
$$;
CREATE FUNCTION tenants.complete_occurrence_job() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  job_extras jsonb;
  permits text[];
begin
  select nullif(coalesce(new.extras, s.extras), '{}'),
         array(select E'#feature\t' || f.name from unnest(s.features) as f (name)
                -- A feature has no row if only tests have used it. Then only a registered older node is a reason to reserve.
                where coalesce((select a.activated_at is null from feature a where a.name = f.name),
                               exists (select from node n where (f.name = any (n.features)) is not true)))
    into job_extras, permits from schedule s where s.id = new.schedule_id;
  if job_extras is not null then
    update job j set metadata = j.metadata || jsonb_build_object('ratchet:extras', job_extras)
     where j.id = new.job_id and not j.metadata ? 'ratchet:extras';
  end if;
  if new.tags is not null then
    update job j set tags = nullif(new.tags, '{}') where j.id = new.job_id and coalesce(j.tags, '{}') <> new.tags;
  end if;
  if permits <> '{}' then
    update job j
       set status = 3, line_order = 0, turns = permits,
           line = left(encode(sha256(convert_to(j.name, 'UTF8') || decode('00', 'hex') || convert_to(j.version::text, 'UTF8') || decode('00', 'hex') || convert_to(j.lane, 'UTF8') || decode('00', 'hex') || convert_to(j.priority::text, 'UTF8') || decode('00', 'hex') || convert_to(to_json(permits)::text, 'UTF8') || decode('00', 'hex') || convert_to('null', 'UTF8')), 'hex'), 32)::uuid
     where j.id = new.job_id and j.status = 0;
  end if;
  return null;
end
$$;
CREATE FUNCTION tenants.drop_occurrence_after_end() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  s record;
begin
  select until_at, next_at, misfire into s from schedule where id = new.schedule_id and until_at < new.through_at;
  if not found then
    return new;
  end if;
  -- After a misfire, the older node has chosen the newest occurrences to run. Dropping those would lose the runs that the
  -- misfire policy owes. The error leaves the schedule due, and does not affect the node's other schedules.
  if s.misfire <> 'skip' and s.next_at < new.decided_at - interval '10 seconds' then
    raise exception 'The schedule "%" has missed occurrences before its end. A node of a newer release of Ratchet will run them.',
      new.schedule_id;
  end if;
  new.through_at := s.until_at;
  return case when new.due_at <= s.until_at then new end;
end
$$;
CREATE FUNCTION tenants.enqueue(name text, payload json, options anycompatible DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$$;
CREATE FUNCTION tenants.enqueue(name text, payload jsonb DEFAULT NULL::jsonb, options anycompatible DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, payload,
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$$;
CREATE FUNCTION tenants.enqueue(name text, payload text, options anycompatible DEFAULT NULL::jsonb) RETURNS uuid
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  job_name constant text collate "default" := name;
begin
  return _enqueue_job(job_name, _enqueue_parse(job_name, 'payload', payload::text collate "default", 'PAYLOAD_NOT_JSON'),
    case when options is not null then _enqueue_parse(job_name, 'options', options::text collate "default", 'INVALID_ENQUEUE_OPTION') end);
end
$$;
CREATE FUNCTION tenants.ensure_partitions(days integer, first date DEFAULT NULL::date) RETURNS integer
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  today constant date := coalesce(first, (clock_timestamp() at time zone 'UTC')::date);
  parent text;
  day date;
  part text;
  ahead integer := 0;
begin
  if days not between 0 and 400 then
    raise exception 'ensure_partitions: days must be between 0 and 400, not %', days using errcode = '22023';
  end if;
  foreach parent in array array['job_history', 'execution'] loop
    for day in select generate_series(today - 1, today + days, interval '1 day')::date loop
      part := parent || '_' || to_char(day, 'YYYYMMDD');
      continue when exists (select from pg_inherits where inhrelid = to_regclass(part));
      -- Another maker may be faster at either step; what it made is as good.
      begin
        execute format('create table %I (like %I including all)', part, parent);
        execute format('alter table %I replica identity full', part);
      exception when duplicate_table or unique_violation then
      end;
      begin
        execute format('alter table %I attach partition %I for values from (%L) to (%L)', parent, part,
                       day || ' 00:00:00+00', (day + 1) || ' 00:00:00+00');
      exception when duplicate_table or invalid_object_definition or wrong_object_type then
      end;
    end loop;
  end loop;
  while exists (select from pg_inherits where inhrelid = to_regclass('job_history_' || to_char(today + ahead + 1, 'YYYYMMDD')))
    and exists (select from pg_inherits where inhrelid = to_regclass('execution_' || to_char(today + ahead + 1, 'YYYYMMDD'))) loop
    ahead := ahead + 1;
  end loop;
  return ahead;
end
$$;
CREATE FUNCTION tenants.enter_generation(known bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  entered bigint;
  is_first boolean;
  current_timeline text;
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  insert into generation (number) values (known) on conflict do nothing;
  is_first := found;
  perform from generation g where g.is_only for update;
  select l.number into entered from live_generation l where l.number >= known and l.table_oid = l.tableoid;
  if found then return entered; end if;
  begin
    current_timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
  exception when others then
    -- Ignore the error. A host that uses its own storage instead of a write-ahead log may reject these functions.
  end;
  entered := known;
  if not is_first then
    update generation g
       set number = greatest(g.number, known) + 1000000 + greatest(0, date_part('epoch', clock_timestamp() - g.began_at))::bigint,
           began_at = clock_timestamp(),
           heartbeats = (select jsonb_object_agg(n.id, extract(epoch from n.heartbeat_at)) from node n)
     where g.is_only
    returning g.number into entered;
    -- Advance the sequence of node epochs and lock tokens, so that lost numbers are never issued again. A role without
    -- the UPDATE privilege cannot call setval, and must fetch the numbers one by one.
    if has_sequence_privilege('node_epoch', 'update') then
      perform setval('node_epoch', nextval('node_epoch') + 1000000);
    else
      perform count(nextval('node_epoch')) from generate_series(1, 1000000);
    end if;
  end if;
  update generation g
     set timeline = current_timeline, promoted_at = case when g.timeline <> current_timeline then g.began_at else g.promoted_at end
   where g.is_only;
  delete from live_generation l where l.number >= 0;
  insert into live_generation values (entered, 'live_generation'::regclass);
  return entered;
end
$$;
CREATE FUNCTION tenants.fence_step_commit() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
declare
  is_lost boolean := new.name = '@stopped';
begin
  if not is_lost and current_setting('transaction_isolation') = 'read committed' then
    is_lost := exists (select from job j where j.id = new.job_id and j.claim_seq > new.claim_seq)
      or exists (select from step s where s.job_id = new.job_id and s.name = new.name and s.state <> 'open'
                    and s.needs_commit is distinct from new.claim_seq);
  end if;
  if is_lost then
    raise exception 'CLAIM_LOST: This transaction was rolled back, because the execution of job % that opened it has ended.', new.job_id;
  end if;
  return null;
end
$$;
CREATE FUNCTION tenants.forget_step_commit() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  delete from step_commit c where c.job_id = old.job_id and c.name = old.name;
  return null;
end
$$;
CREATE FUNCTION tenants.forget_waits() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  delete from step_wait w where w.job_id = old.id;
  return null;
end
$$;
CREATE FUNCTION tenants.has_features(features text[], turns text[]) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
declare
  turn text;
begin
  foreach turn in array turns loop
    if starts_with(turn, E'#feature\t') and (split_part(turn, E'\t', 2) = any (features)) is not true then return false; end if;
  end loop;
  return true;
end
$$;
CREATE FUNCTION tenants.insert_job(given jsonb, offset_ms double precision, sent_at_ms double precision, is_alone boolean) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
declare
  new_job job := jsonb_populate_record(null::job, given || '{"status":0}');
  inserted_at timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  replaced job;
  holder_id uuid;
  is_running boolean;
  writer xid;
begin
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  new_job.scheduled_at := coalesce((given ->> 'run_at')::timestamptz,
                                   inserted_at + coalesce((given ->> 'delay_ms')::float8, 0) * interval '1 millisecond');
  new_job.created_at := least(inserted_at, case when is_alone then now() else statement_timestamp() end
                                + (offset_ms - sent_at_ms + (given ->> 'called_us')::float8 / 1000) * interval '1 millisecond');
  -- Most jobs need nothing but the insert. Each expression that is skipped saves time, because PL/pgSQL sets up its
  -- expressions again in each transaction.
  if not given ?| '{parent_seq,key,business_key,line,large}' then
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
    return 'created ' || writer::text;
  end if;
  if given ? 'parent_seq' then
    perform require_generation((given ->> 'generation')::bigint);
    perform from job j
      where j.id = new_job.parent_id and j.claim_seq = (given ->> 'parent_seq')::bigint and j.status is not distinct from 1;
    if not found then return null; end if;
  end if;
  if is_alone and given ?| '{key,business_key}' then perform set_config('lock_timeout', '2s', true); end if;
  if given ? 'key' then
    new_job.idempotency_key := given ->> 'key';
    insert into idempotency_key as k (key, job_id, expires_at)
    values (new_job.idempotency_key, new_job.id, inserted_at + (given ->> 'key_ms')::float8 * interval '1 millisecond')
    on conflict (key) do update set job_id = excluded.job_id, expires_at = excluded.expires_at
          where k.expires_at <= clock_timestamp() + offset_ms * interval '1 millisecond';
    if not found then
      return (select 'existing ' || k.job_id::text from idempotency_key k where k.key = new_job.idempotency_key);
    end if;
  end if;
  if given ?| '{line,large}' then
    if given ? 'line' then new_job.status := 3; end if;
    if given ? 'large' then new_job.payload := null; end if;
  end if;
  if new_job.business_key is null then
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) returning xmin into writer;
  else
    if given ->> 'on_conflict' = 'replace' then
      delete from job j where j.business_key = new_job.business_key and j.status <> 1 and j.undo is null
      returning j.* into replaced;
      if found then
        insert into job_history (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, business_key, tags, metadata,
          parent_id, claim_seq, executions, failures, crashes, progress, outcome, ended_at, error)
        values (replaced.id, replaced.name, replaced.version, replaced.lane, replaced.priority, replaced.scheduled_at, replaced.created_at, replaced.payload, replaced.max_retries, replaced.business_key, replaced.tags, replaced.metadata,
          replaced.parent_id, replaced.claim_seq, replaced.executions, replaced.failures, replaced.crashes, replaced.progress, 'canceled', inserted_at, 'superseded by ' || new_job.id::text);
      end if;
    end if;
    insert into job (id, name, version, lane, priority, status, scheduled_at, created_at, payload, max_retries, backoff,
      timeout_ms, business_key, idempotency_key, tags, metadata, parent_id, trace, line, line_order, turns, rate_turns, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.status, new_job.scheduled_at, new_job.created_at, new_job.payload, new_job.max_retries, new_job.backoff,
      new_job.timeout_ms, new_job.business_key, new_job.idempotency_key, new_job.tags, new_job.metadata, new_job.parent_id, new_job.trace, new_job.line, new_job.line_order, new_job.turns, new_job.rate_turns, new_job.limit_key) on conflict (business_key) where business_key is not null do nothing
    returning xmin into writer;
    if not found then
      select j.id, j.status = 1 or j.undo is not null into holder_id, is_running
        from job j where j.business_key = new_job.business_key;
      if found and given ->> 'on_conflict' = 'return' then
        -- A repeated call with the same idempotency key must return the existing job too.
        if given ? 'key' then update idempotency_key k set job_id = holder_id where k.key = new_job.idempotency_key; end if;
        return 'existing ' || holder_id::text;
      end if;
      if given ? 'key' then delete from idempotency_key k where k.key = new_job.idempotency_key; end if;
      -- The caller must try again if the holder has ended since the insert, or is a new job that can be replaced.
      if holder_id is null or (given ->> 'on_conflict' = 'replace' and not is_running) then return null; end if;
      return 'held ' || holder_id::text || ' ' || is_running::text;
    end if;
  end if;
  if given ?| '{line,large}' then
    if given ? 'line' then insert into line_change (line, name) values (new_job.line, new_job.name); end if;
    if given ? 'large' then insert into job_payload (job_id, payload) values (new_job.id, given -> 'payload'); end if;
  end if;
  return concat_ws(' ', 'created', writer, replaced.id, case when replaced.line is not null then 'limited' end);
end
$$;
CREATE FUNCTION tenants.keep_due_time_in_range() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
begin
  new.next_at := case when new.next_at < new.from_at then new.from_at end;
  return new;
end
$$;
CREATE FUNCTION tenants.key_numbers(of_turn text, OUT concurrency integer, OUT rate_max integer, OUT rate_ms double precision) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
begin
  select k.concurrency, k.rate_max, k.rate_ms into concurrency, rate_max, rate_ms from limit_key k where k.turn = of_turn collate "C";
end
$$;
CREATE FUNCTION tenants.lock_admissions() RETURNS boolean
    LANGUAGE plpgsql
    SET lock_timeout TO '500ms'
    AS $$
begin
  perform pg_advisory_xact_lock(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
  return true;
exception when lock_not_available then
  return false;
end
$$;
CREATE FUNCTION tenants.look_at_lines(ids uuid[], line_rows tid[], not_before timestamp with time zone[], strict_limits text[], clock timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
begin
  with heads as materialized (
    select l.id as line, coalesce(l.line_row, (select o.ctid from line o where o.id = l.id)) as line_row,
           hashtextextended(h.name || E'\t' || h.lane collate "C", h.priority + case when h.resumed_after is null then 0 else 5 end) as stream,
           h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.line_order > 0 as ordered, h.scheduled_at,
           case when l.not_before = clock then clock end as served_at,
           greatest(l.not_before, case when h.line_order = 0 or h.scheduled_at <= h.place or (split_part(h.turns[1], E'\t', 1) collate "C" like '%#debounce')
                                         or coalesce((key_numbers(h.turns[1])).concurrency = 1, split_part(h.turns[1], E'\t', 1) = any (strict_limits))
                                       then h.scheduled_at else h.place end) as due_at
      from unnest(ids, line_rows, not_before) as l (id, line_row, not_before)
      left join lateral (
        select * from (
          select j.id, j.ctid as head_row, j.name, j.version % 2100000000 as version, j.lane, j.priority, j.turns, j.rate_turns, j.line, j.line_order, j.scheduled_at, j.status,
                 (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) as place, case when (j.waits is not null or j.undo is not distinct from 2) then j.executions end as resumed_after
            from job j where j.line = l.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit 1
        ) j where j.status = 3 and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
      ) h on true
  ),
  gone as (delete from line l where l.ctid = any (array(select h.line_row from heads h where h.id is null and h.line_row is not null))),
  moved as (
    update line l
       set (stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, served_at, since, due_at)
         = (h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, coalesce(h.served_at, least(l.served_at, clock)),
            greatest(h.scheduled_at, h.served_at, least(l.served_at, clock)), greatest(h.due_at, least(l.served_at, clock)))
      from heads h
     where l.ctid = h.line_row and h.id is not null
       and (l.head, l.head_row, l.version, l.stream, l.due_at, l.turns, l.rate_turns)
           is distinct from (h.id, h.head_row, h.version, h.stream, greatest(h.due_at, least(l.served_at, clock)), h.turns, h.rate_turns)
  )
  insert into line (id, stream, resumed_after, head, head_row, name, version, lane, priority, turns, rate_turns, ordered, since, due_at)
  select h.line, h.stream, h.resumed_after, h.id, h.head_row, h.name, h.version, h.lane, h.priority, h.turns, h.rate_turns, h.ordered, h.scheduled_at, h.due_at
    from heads h where h.id is not null and h.line_row is null;
end
$$;
CREATE FUNCTION tenants.mark_and_insert_job(given jsonb, sent_at_ms double precision, mark text, spent_from text, spent_before text, busy_marks text, expected_id text, is_open boolean) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  may_insert boolean := coalesce(is_open, pg_current_xact_id_if_assigned() is not null);
  marks text := current_setting('ratchet.joined', true);
begin
  if marks <> '' then
    may_insert := may_insert and not string_to_array(marks, ' ') && string_to_array(busy_marks, ' ');
    select concat_ws(' ', string_agg(m, ' '), mark) into mark from string_to_table(marks, ' ') as m
     where m collate "C" < spent_from or m collate "C" >= spent_before;
  end if;
  marks := set_config('ratchet.joined', mark, true);
  return concat_ws(' ', pg_current_xact_id(),
    case when may_insert and (expected_id is null or expected_id = pg_current_xact_id()::text)
         then insert_job(given, 0, sent_at_ms, false) end);
end
$$;
CREATE FUNCTION tenants.merge_job(given jsonb, offset_ms double precision) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
declare
  new_job job := jsonb_populate_record(null::job, given);
  key_locks integer := coalesce(nullif(current_setting('ratchet.debounce_locks', true), ''), '0');
  has_key_lock boolean := false;
  pause_s float8 := 0.001;
  last_id uuid;
  target job;
  merged_at timestamptz;
begin
  -- The insert that follows reports a disabled priority.
  if exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)) then return null; end if;
  loop
    select j.id into last_id from (
      (select j.* from job j where j.line = new_job.line and j.status = 3
        order by j.line desc, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) desc, j.id desc limit 1)
      union all
      (select j.* from job j where j.line = new_job.line and j.status = 2)
      order by created_at desc, id desc limit 1
    ) j where j.executions = 0 and j.metadata ->> 'ratchet:schedule' is null;
    if last_id is null then
      -- The advisory lock keeps two calls from both creating the first job. The call that gets the lock looks once more,
      -- because the previous holder may just have committed a job.
      if has_key_lock or key_locks >= 50 then return null; end if;
      has_key_lock := pg_try_advisory_xact_lock(hashtextextended(new_job.line::text, 'job'::regclass::oid::bigint));
      if has_key_lock then
        perform set_config('ratchet.debounce_locks', (key_locks + 1)::text, true);
        continue;
      end if;
    else
      if current_setting('transaction_isolation') = 'read committed' then
        select j.* into target from job j where j.id = last_id for update skip locked;
      else
        -- A stricter transaction cannot lock a row that has changed since its snapshot.
        begin
          select j.* into target from job j where j.id = last_id for update skip locked;
        exception when serialization_failure then
          return null;
        end;
      end if;
      exit when target.status in (3, 2) and target.executions = 0;
    end if;
    if clock_timestamp() > statement_timestamp() + interval '2 seconds' then return null; end if;
    perform pg_sleep(pause_s);
    pause_s := least(pause_s * 2, 0.025);
  end loop;
  merged_at := clock_timestamp() + offset_ms * interval '1 millisecond';
  new_job.idempotency_key := given ->> 'key';
  new_job.scheduled_at := least(merged_at + (given ->> 'delay_ms')::float8 * interval '1 millisecond',
                                target.created_at + (given ->> 'max_wait_ms')::float8 * interval '1 millisecond');
  -- The trigger line_changed records this update for the next admission.
  update job j
     set (version, lane, priority, max_retries, backoff, timeout_ms, tags, metadata, trace,
            idempotency_key, turns, rate_turns, limit_key)
       = (new_job.version, new_job.lane, new_job.priority, new_job.max_retries, new_job.backoff, new_job.timeout_ms, new_job.tags, new_job.metadata, new_job.trace,
            new_job.idempotency_key, new_job.turns, new_job.rate_turns, new_job.limit_key),
         scheduled_at = new_job.scheduled_at, payload = case when not given ? 'large' then new_job.payload end
   where j.id = target.id;
  if target.payload is null then delete from job_payload p where p.job_id = target.id; end if;
  if given ? 'large' then insert into job_payload (job_id, payload) values (target.id, given -> 'payload'); end if;
  return concat_ws(' ', 'existing', target.id, greatest(0, ceil(extract(epoch from new_job.scheduled_at - merged_at) * 1000)));
end
$$;
CREATE FUNCTION tenants.next_admission_in(offset_ms double precision, bucket_id uuid, lane_name text, priorities smallint[], handlers text[], versions integer[], free integer) RETURNS double precision
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  clock constant timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  knows_hashed_keys constant boolean := true;
  last_stream bigint := -9223372036854775808;
  queue record;
  own contender;
  limit_names text[];
  features text[];
  use jsonb;
  rule jsonb;
  override record;
  limit_name text;
  shared_turn text;
  first_turn text;
  most integer;
  counted_limits text[] := '{}';
  full_turns jsonb := '{}';
  spent_rates jsonb := '{}';
  scope text;
  trials jsonb;
  free_at timestamptz;
  next_at timestamptz;
begin
  perform from line_change c order by c.at limit 1;
  if found then return 0; end if;
  -- The loop visits the first queue of each stream that exists, so its cost does not grow with the number of handlers.
  <<streams>>
  loop
    select l.stream, l.name, l.lane, l.priority, l.due_at into queue from line l where l.stream > last_stream order by l.stream, l.due_at limit 1;
    exit when not found;
    last_stream := queue.stream;
    continue when queue.lane <> lane_name or queue.priority <> all (priorities) or queue.name <> all (handlers);
    -- A blocked queue is checked again after a second, because the wakeup for a free permit can be lost.
    next_at := least(next_at, case when queue.due_at > clock then queue.due_at else clock + interval '1 second' end);
    continue when queue.due_at > clock;
    -- A bucket without this row has no known limits, so any due queue leads to the admission that inserts the row.
    if own.bucket is null then
      select c.* into own from contender c where c.bucket = bucket_id;
      limit_names := own.declared_names;
      features := own.features;
      if own.bucket is null then select (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch) into features from bucket b where b.id = bucket_id; end if;
      -- Only an admission answers an offer, keeps slots reserved, and tells rivals the number of free slots.
      if own.slots = 0 or own.offered_at is not null or own.reserved_until > clock then return 0; end if;
      if own.slots <> greatest(free, 1) then
        perform from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1;
        if found then return 0; end if;
      end if;
    end if;
    for nth in 0 .. coalesce(jsonb_array_length(own.declared -> 'uses'), 0) - 1 loop
      use := own.declared -> 'uses' -> nth;
      continue when use ->> 'job' <> queue.name;
      rule := own.declared -> 'rules' -> ((use -> 'no')::int - 1);
      limit_name := rule ->> 'name';
      shared_turn := limit_name || E'\t';
      select r.concurrency, r.rate_max, r.rate_ms, r.paused_at, r.has_key_numbers into override from limit_rule r where r.name = limit_name;
      continue streams when override.paused_at is not null;
      most := coalesce(override.concurrency, (rule ->> 'concurrency')::int);
      if (most is not null or override.has_key_numbers) and limit_name <> all (counted_limits) then
        counted_limits := counted_limits || limit_name;
        select full_turns || coalesce(jsonb_object_agg(t.turn, true), '{}') into full_turns
          from (select turn from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) p where starts_with(turn, shared_turn) group by turn
                having count(*) >= coalesce(case when override.has_key_numbers then (key_numbers(turn)).concurrency end, most)) t;
      end if;
      continue streams when (use -> 'shared')::boolean and full_turns ? shared_turn;
      most := case when (use -> 'shared_rate')::boolean then coalesce(override.rate_max, (rule ->> 'max')::int) end;
      free_at := (rate_room(shared_turn, most, coalesce(override.rate_ms, (rule ->> 'ms')::float8), clock)).free_at;
      next_at := least(next_at, free_at);
      continue streams when free_at is not null;
      scope := own.declared -> 'breakers' ->> limit_name;
      if scope is not null then
        select coalesce(jsonb_object_agg(b.turn, true), '{}') into trials from limit_breaker b
         where b.turn >= limit_name || E'\t' and b.turn < limit_name || E'\n' and b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) and not (b.trial_job is not null and b.trial_ended_at is null
       and (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job) is not true);
        continue streams when scope = 'all' and trials ? shared_turn;
        if scope = 'key' then full_turns := full_turns || trials; end if;
        if scope = 'rateKey' then spent_rates := spent_rates || trials; end if;
      end if;
      -- As in "admit", a key on hold counts as full if the limit has a concurrency per key but one shared rate.
      if (use -> 'shared_rate')::boolean and not (use -> 'shared')::boolean then
        select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
          from limit_hold h where h.turn > shared_turn and h.turn < limit_name || E'\n' and h.until > clock;
      end if;
    end loop;
    loop
      select l.due_at, l.turns[1] into free_at, first_turn from line l
       where l.stream = last_stream and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and versions[array_position(handlers, l.name)] <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= versions[array_position(handlers, l.name)] and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
         and (l.due_at > clock or not (full_turns ?| l.turns or spent_rates ?| coalesce(l.rate_turns, l.turns)))
       order by l.stream, l.due_at limit 1;
      -- The limit of a debounced job applies even if the node does not declare it.
      limit_name := split_part(first_turn, E'\t', 1);
      exit when (free_at <= clock and (split_part(first_turn, E'\t', 1) collate "C" like '%#debounce') and limit_name <> all (counted_limits)) is not true;
      counted_limits := counted_limits || limit_name;
      select full_turns || coalesce(jsonb_object_agg(turn, true), '{}') into full_turns
        from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) p where starts_with(turn, limit_name || E'\t');
    end loop;
    if free_at <= clock then return 0; end if;
    next_at := least(next_at, free_at);
  end loop;
  return date_part('epoch', next_at - clock) * 1000;
end
$$;
CREATE FUNCTION tenants.note_departure() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET lock_timeout TO '100ms'
    AS $$
declare
  unclean constant boolean := exists (select from bucket b where b.node_id = old.id and b.node_epoch = old.epoch);
begin
  delete from departure where node_epoch in (
    select d.node_epoch from departure d
     where d.seen_at < old.heartbeat_at - case when d.handlers <@ old.handlers then interval '1 hour' else interval '30 days' end
       for update skip locked);
  insert into departure (node_epoch, node_id, handlers, state, crashed, seen_at)
  values (old.epoch, old.id, old.handlers, old.state, unclean,
          case when old.state = 'draining' and not unclean then clock_timestamp() else old.heartbeat_at end)
  on conflict do nothing;
  return null;
exception when insufficient_privilege or undefined_table or lock_not_available then
  -- The note only serves explanations. Were it to fail the statement, no node could leave, and no dead node's jobs be rescued.
  raise warning 'the departure of node % is not noted: %', old.id, sqlerrm;
  return null;
end
$$;
CREATE FUNCTION tenants.note_line_change() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  right_line uuid;
begin
  if tg_op = 'DELETE' then
    insert into line_change (line, name) values (old.line, old.name);
    return null;
  end if;
  right_line := new.line;
  if new.line_order = 0 and new.version > 2050000000 then
    right_line := left(encode(sha256(convert_to(
      row(new.name, new.version, new.lane, new.priority, new.turns, new.rate_turns, (new.waits is not null or new.undo is not distinct from 2))::text, 'UTF8')), 'hex'), 32)::uuid;
  end if;
  if new.status <> 0 or right_line <> new.line then
    insert into line_change (line, name) values (new.line, new.name);
  end if;
  if new.status = 0 or right_line <> new.line then
    -- A job with limits must never be pending, because any claim could then take the job without a permit.
    -- This update fires the trigger a second time.
    update job set status = case when status = 0 then 3 else status end, line = right_line where id = new.id;
  end if;
  return null;
end
$$;
CREATE FUNCTION tenants.note_redrive() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
begin
  if not exists (select from job j where j.id = old.id) then return null; end if;
  -- Reopen the batch that the job belongs to. A batch that had already ended stops failing fast, because its canceled
  -- jobs would otherwise stop the batch again.
  update batch b
     set ended_at = null, failed = null, canceled = null, redrives = b.redrives + 1,
         stopped = b.stopped and b.ended_at is null, fails_fast = b.fails_fast and b.ended_at is null
   where old.parent_id is not null and b.id = (left(old.id::text, 28) || '00000000')::uuid and (b.whole or b.ended_at is null);
  if (old.version > 2100000000 or (old.version between 2050000001 and 2097483647 and (select true from step mark where mark.job_id = old.id limit 1) is true)) then
    insert into step (job_id, name, no, kind, state, began_at) values (old.id, '@redriven', 0, 'note', 'succeeded', clock_timestamp())
    on conflict do nothing;
    update job j set undo = (
      select case when bool_or(s.name = '@undone') then null when bool_or(s.name = '@undo') then 2
                  when bool_or(s.compensates or s.kind = 'batch') then 1 end
        from step s where s.job_id = old.id)
     where j.id = old.id;
  end if;
  -- This update changes nothing, but fires the trigger line_changed, which chooses the key queue of the job again.
  update job j set status = j.status where j.id = old.id and j.line_order = 0 and j.version > 2050000000;
  return null;
end
$$;
CREATE FUNCTION tenants.open_breakers(breakers jsonb, turns text[], rate_turns text[]) RETURNS SETOF text
    LANGUAGE plpgsql STABLE ROWS 1
    AS $$
begin
  return query
    select b.turn collate "default" from limit_breaker b
     where b.is_open and b.turn = any (array(
       select case breakers ->> split_part(t.turn, E'\t', 1) when 'all' then split_part(t.turn, E'\t', 1) || E'\t' when 'key' then t.turn when 'rateKey' then coalesce(t.rate_turn, t.turn) end collate "C"
         from unnest(turns, rate_turns) as t (turn, rate_turn)));
end
$$;
CREATE FUNCTION tenants.rate_room(of_turn text, most integer, span_ms double precision, clock timestamp with time zone, OUT room integer, OUT free_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  span constant interval := span_ms * interval '1 millisecond';
  newest bigint;
  oldest limit_start;
begin
  if most is not null then
    select s.last_no into newest from limit_start s where s.turn = of_turn order by s.turn desc, s.last_no desc limit 1;
    select s.* into oldest from limit_start s
     where s.turn = of_turn and s.last_no > newest - most
       and s.at > clock - span - case when s.bucket is null then interval '0' else interval '5 seconds' end
     order by s.turn, s.last_no limit 1;
    room := greatest(0, most - coalesce(newest - oldest.last_no + oldest.starts, 0));
    if room = 0 then
      free_at := greatest(oldest.at + span, case when oldest.bucket is not null then clock + interval '20 milliseconds' end);
    end if;
  end if;
  select greatest(free_at, max(h.until)) into free_at from limit_hold h
   where h.turn = any (array[of_turn, split_part(of_turn, E'\t', 1) || E'\t']) and h.until > clock;
  if free_at is not null then room := 0; end if;
end
$$;
CREATE FUNCTION tenants.report_to_breakers(offset_ms double precision, reports jsonb, OUT no integer, OUT change text) RETURNS SETOF record
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
declare
  ms constant interval := interval '1 millisecond';
  clock timestamptz;
  report record;
  breaker limit_breaker;
  kept_until timestamptz;
begin
  -- If a frozen node holds the lock, no other admission can run, so the reports are applied anyway.
  perform lock_admissions();
  clock := clock_timestamp() + offset_ms * ms;
  for report in
    select * from rows from (jsonb_to_recordset(reports) as (
      turn text, job uuid, seq bigint, claimed_at timestamptz, verdict text, failures integer, window_ms float8, hold_ms float8
    )) with ordinality as r order by r.ordinality
  loop
    no := report.ordinality;
    change := null;
    kept_until := clock + (greatest(report.window_ms, report.hold_ms) + 604800000) * ms;
    if report.verdict = 'failed' then
      insert into limit_breaker (turn, keep_until) values (report.turn, clock) on conflict do nothing;
    end if;
    select b.* into breaker from limit_breaker b where b.turn = report.turn collate "C" for update;
    continue when not found;
    if breaker.is_open then
      continue when (breaker.trial_job, breaker.trial_seq) is distinct from (report.job, report.seq);
      change := case report.verdict when 'succeeded' then 'closed' when 'failed' then 'reopened' else 'freed' end;
    else
      continue when report.verdict <> 'failed' or report.claimed_at < breaker.opened_at;
      breaker.failures := array(select f from unnest(breaker.failures) f where f > clock - report.window_ms * ms) || clock;
      if cardinality(breaker.failures) < report.failures then
        update limit_breaker b set failures = breaker.failures, keep_until = greatest(b.keep_until, clock + report.window_ms * ms)
         where b.turn = breaker.turn;
        continue;
      end if;
      change := 'opened';
      breaker.opened_at := clock;
    end if;
    update limit_breaker b
       set failures = '{}', is_open = change <> 'closed', opened_at = breaker.opened_at, keep_until = kept_until,
           trial_job = null, trial_seq = null, trial_ended_at = null
     where b.turn = breaker.turn;
    if change in ('opened', 'reopened') then
      insert into limit_hold as h (turn, until) values (breaker.turn, clock + report.hold_ms * ms)
      on conflict (turn) do update set until = excluded.until where h.until < excluded.until;
    end if;
    return next;
  end loop;
end
$$;
CREATE FUNCTION tenants.require_generation(checked bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  if pg_is_in_recovery() then
    raise exception 'this server is a standby' using errcode = 'read_only_sql_transaction';
  end if;
  if exists (select from live_generation l where l.number = checked and l.table_oid = l.tableoid) then return true; end if;
  -- Accept a missing row in the first generation, because test helpers often empty all tables.
  if checked = 0 and not exists (select from generation g where g.is_only) then return true; end if;
  if exists (select from live_generation l where l.number < checked and l.table_oid = l.tableoid) then
    raise exception 'this server is no longer the primary' using errcode = 'read_only_sql_transaction';
  end if;
  raise exception 'the database has restarted or failed over, and this node must check for lost commits before it continues'
    using errcode = 'RTG01';
end
$$;
CREATE FUNCTION tenants.reserve_failure_job() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  update job j
     set status = 3, turns = array[E'#feature\tcontext'], line_order = 0,
         line = left(encode(sha256(convert_to(concat_ws(E'\t', j.name, j.lane, j.priority, E'#feature\tcontext'), 'UTF8')), 'hex'), 32)::uuid
   where j.status = 0 and j.crashes < 2 and j.lane = (select h.lane from failure_handler h where h.job_name = new.name)
     and j.priority = new.priority and j.scheduled_at >= new.ended_at
     and j.parent_id = new.id and j.name = new.name || '#failed';
  return null;
end
$$;
CREATE FUNCTION tenants.skip_waiting_out_of_range() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'tenants', 'pg_temp'
    AS $$
begin
  update occurrence set outcome = 'skipped', job_id = null, decided_at = new.updated_at
   where schedule_id = new.id and outcome = 'waiting' and not triggered and (due_at < new.from_at or due_at > new.until_at);
  return null;
end
$$;
CREATE FUNCTION tenants.unstorable_points(points integer[]) RETURNS SETOF integer
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
declare
  code integer;
begin
  foreach code in array points loop
    begin
      perform unistr(chr(92) || '+' || lpad(to_hex(code), 6, '0'));
    exception when data_exception or syntax_error then
      return next code;
    end;
  end loop;
end
$$;
CREATE FUNCTION tenants.uuid_at(at timestamp with time zone) RETURNS uuid
    LANGUAGE sql PARALLEL SAFE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
  select encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                 placing substring(int8send((extract(epoch from at) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid
$$;
CREATE TABLE tenants.contender (
    bucket uuid NOT NULL,
    kind bigint NOT NULL,
    lane text NOT NULL,
    ranks smallint[] NOT NULL,
    job_names text[] NOT NULL,
    job_versions integer[] NOT NULL,
    declared jsonb NOT NULL,
    declared_names text[] NOT NULL,
    aging_ms double precision NOT NULL,
    slots integer NOT NULL,
    offered_at timestamp with time zone,
    reserved_until timestamp with time zone,
    features text[]
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE FUNCTION tenants.would_admit(rival tenants.contender, want integer, clock timestamp with time zone, is_fair_round boolean, more_changes boolean) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
declare
  lane_name constant text := rival.lane;
  priorities constant smallint[] := rival.ranks;
  handlers constant text[] := rival.job_names;
  versions constant integer[] := rival.job_versions;
  limits constant jsonb := rival.declared;
  boost_ms constant float8 := rival.aging_ms;
  free constant integer := want;
  floors constant timestamptz[] := '{}';
  suspect constant boolean := true;
  alone constant boolean := false;
  among constant uuid[] := null;
  knows_hashed_keys constant boolean := limits ? 'hashed_keys';
  streams constant integer[] := array(select p + woken from unnest(priorities) as p, unnest(array[0, 5]) as woken);
  -- These arrays have one entry for each limit that the node declares. Overrides made at run time are already applied.
  limit_names text[];
  numbers integer[];
  rates integer[];
  spans float8[];
  -- How long starts are kept. This also covers the window declared in code, which applies again when an override ends.
  kept_spans float8[];
  paused boolean[];
  strict_limits text[];
  has_rates boolean;
  -- True if a key of one of these limits has its own numbers.
  has_key_numbers boolean := false;
  features text[];
  breakers constant jsonb := limits -> 'breakers';
  has_open_breakers boolean := false;
  trial record;
  -- Both are keyed by permit. "running" counts the holders where permits are still free, and "full_turns" lists the
  -- permits that are used up.
  running jsonb;
  full_turns jsonb;
  spent_rates jsonb := '{}';
  open_names text[];
  open_versions integer[];
  open_most integer[];
  next_at timestamptz;
  pending_at timestamptz;
begin
  features := rival.features;
  select min(l.due_at) into next_at from (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and true
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version) l;
  if next_at is null then return null; end if;
  if next_at > clock then return '[]'; end if;
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > clock), bool_or(n.has_key_numbers) is true
    into limit_names, numbers, rates, spans, kept_spans, paused, strict_limits, has_rates, has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  strict_limits := coalesce(strict_limits, '{}');
  if has_key_numbers then
    select coalesce(bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and true order by k.turn limit 1)), false), has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' and k.rate_max is not null order by k.turn limit 1)) is true
      into has_key_numbers, has_rates from unnest(limit_names) as n (name);
  end if;
  select coalesce(jsonb_object_agg(t.turn, t.jobs) filter (where t.jobs < t.most), '{}'),
         coalesce(jsonb_object(array_agg(t.turn) filter (where t.jobs >= t.most), array_agg(''::text) filter (where t.jobs >= t.most)), '{}')
    into running, full_turns
    from (select turn, count(*) as jobs, coalesce(case when has_key_numbers then (key_numbers(turn)).concurrency end, numbers[array_position(limit_names, split_part(turn, E'\t', 1))], case when (split_part(turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) as most
            from (
            (select unnest(j.turns) collate "C" as turn from job j where j.status = 1 and j.line is not null order by j.bucket)
            union all
            select unnest(k.turns) from (
  select k.* from kept_permit k
   where k.until > clock and (select b.status in ('active', 'completing') from bucket b where b.id = k.bucket)
   order by k.job_id) k) j group by 1 offset 0) t;
  if breakers is not null then
    has_open_breakers := exists (
      select from jsonb_object_keys(breakers) as n (name)
       where (select true from limit_breaker b where b.is_open and b.turn >= n.name || E'\t' and b.turn < n.name || E'\n' order by b.turn limit 1));
  end if;
  if has_open_breakers then
    has_rates := true;
    for trial in
      select b.turn, breakers ->> split_part(b.turn, E'\t', 1) as scope from limit_breaker b where b.trial_job is not null and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds', true) order by b.turn
    loop
      if trial.scope = 'key' then full_turns := full_turns || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'rateKey' then spent_rates := spent_rates || jsonb_build_object(trial.turn, true);
      elsif trial.scope = 'all' and right(trial.turn, 1) = E'\t' then paused[array_position(limit_names, split_part(trial.turn, E'\t', 1))] := true;
      end if;
    end loop;
  end if;
    with due as materialized (
    select h.name, h.version, min(l.due_at) as due_at
      from unnest(handlers, versions) as h (name, version) cross join unnest(streams) as p
     cross join lateral (
       select l.due_at from line l
        where l.stream = hashtextextended(h.name || E'\t' || lane_name collate "C", p) and l.name = h.name and l.lane = lane_name and l.priority = p % 5 and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and h.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= h.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns)) and l.due_at <= clock
        order by l.stream, l.due_at limit 1
     ) l
     group by h.name, h.version
    ),
    uses as materialized (
      select u.job, paused[u.no] as is_paused, rates[u.no] is not null or u.shared or (breakers ? limit_names[u.no]) is true as needs_slot, r.free_at,
             least(r.room, case when u.shared and full_turns ? (limit_names[u.no] || E'\t') then 0
                                when u.shared then numbers[u.no] - coalesce((running ->> (limit_names[u.no] || E'\t'))::int, 0) end) as room
        from jsonb_to_recordset(limits -> 'uses') as u (job text, no int, shared boolean, shared_rate boolean)
       cross join lateral rate_room(limit_names[u.no] || E'\t', case when u.shared_rate then rates[u.no] end, spans[u.no], clock) r
       where u.job in (select name from due)
    ),
    names as materialized (
      select d.name, d.version, max(u.free_at) as free_at,
             case when bool_or(u.is_paused) then 0
                  -- Take one job more than there are free slots, to find out whether another job is waiting for a slot.
                  else least(want, min(u.room), case when bool_or(u.needs_slot) then free + 1 end) end as most
        from due d left join uses u on u.job = d.name group by d.name, d.version
    )
    select array_agg(name) filter (where most > 0), array_agg(version) filter (where most > 0), array_agg(most) filter (where most > 0),
           min(coalesce(free_at, clock + interval '1 second'))
      into open_names, open_versions, open_most, next_at from names;
  if open_names is null then return '[]'; end if;
  if has_rates then
    select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
      from (select distinct limit_names[u.no] collate "C" as name from jsonb_to_recordset(limits -> 'uses') as u (no int, shared boolean, shared_rate boolean)
             where u.shared_rate and not u.shared) n
     cross join lateral (
       select h.turn, h.until from limit_hold h where h.turn > n.name || E'\t' and h.turn < n.name || E'\n' and h.until > clock offset 0) h;
  end if;
  select min(j.scheduled_at) into pending_at from (
    select j.scheduled_at from unnest(priorities, floors) as t (p, floor) cross join lateral (
      select j.scheduled_at from job j
       where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p and j.scheduled_at >= coalesce(t.floor, '-infinity')
       order by j.lane, j.priority, j.scheduled_at, j.id limit 1) j
    union all
    (select j.scheduled_at from job j where j.status = 0 and j.crashes >= 2 and j.lane = lane_name order by j.lane, j.scheduled_at limit 1)
  ) j;
  return (
    with 
    open_lines as materialized (
      -- The first key queues of each stream, without the queues that need a permit which is used up.
      select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
       cross join lateral (
         select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.served_at, l.since, l.priority,
                l.ordered and coalesce(case when has_key_numbers then (key_numbers(l.turns[1])).concurrency end, numbers[array_position(limit_names, split_part(l.turns[1], E'\t', 1))], case when (split_part(l.turns[1], E'\t', 1) collate "C" like '%#debounce') then 1 end) is not distinct from 1 as is_strict, n.most, l.resumed_after is not null
                  and not (is_fair_round and (l.resumed_after >= 10 or (not l.ordered and l.since = l.served_at))) as goes_first
           from line l
          where l.stream = hashtextextended(n.name || E'\t' || lane_name collate "C", p) and l.name = n.name and l.lane = lane_name and l.priority = p % 5 and l.due_at <= clock and case when knows_hashed_keys and l.version between 2050000001 and 2097483647 and n.version <= 47483647
        then l.version - 2050000000 else l.version % 2100000000 end <= n.version and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
              and not full_turns ?| l.turns and not (has_rates and spent_rates ?| coalesce(l.rate_turns, l.turns))
          order by l.stream, l.due_at, l.head limit case when among is null then n.most end
       ) l
    ),
    oldest as materialized (
      -- A woken job counts as slightly older than the oldest job of its priority, whether or not that job has limits.
      -- This CTE is only evaluated if there is a woken job.
      select o.priority, least(o.since, (
               select j.scheduled_at from job j
                where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = o.priority
                  and j.scheduled_at >= coalesce(floors[array_position(priorities, o.priority)], '-infinity')
                order by j.lane, j.priority, j.scheduled_at, j.id limit 1)) - interval '1 microsecond' as at
        from (select priority, min(since) as since from open_lines group by priority) o
    ),
    fronts as materialized (
      -- The key queues from open_lines that come first in claim order.
      select f.*, row_number() over () as rank from (
        select l.* from (
          select l.*, case when l.goes_first then (select o.at from oldest o where o.priority = l.priority) end as first_at
            from open_lines l offset 0
        ) l
         order by l.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(l.first_at, l.since)) * 1000 / boost_ms), 20)::int end desc, coalesce(l.first_at, l.since), l.since, l.head
         limit case when among is null then want end
      ) f
    ),
    kind as materialized (
      -- is_simple marks the usual case, in which no permits need to be counted: every queue runs one job per key at a
      -- time, and has no other limit.
      select not has_rates and breakers is null and true <> all (paused) and bool_and(f.is_strict and cardinality(f.turns) = 1) as is_simple from fronts f
    ),
    rated as materialized (
      select jsonb_object_agg(t.turn, r.room) as room, jsonb_object_agg(t.turn, r.free_at) as free_at
        from (select distinct unnest(coalesce(f.rate_turns, f.turns)) as turn from fronts f where has_rates) t
       cross join lateral rate_room(t.turn, coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_max end, rates[array_position(limit_names, split_part(t.turn, E'\t', 1))]), coalesce(case when has_key_numbers then (key_numbers(t.turn)).rate_ms end, spans[array_position(limit_names, split_part(t.turn, E'\t', 1))]), clock) r
    ),
    needs as materialized (
      -- The permits that each key queue needs, and how many are free ("room", null if unlimited). A job cannot be
      -- claimed ahead (needs_slot) if it has a rate limit, a breaker, or a concurrency limit without a key.
      select t.rank, t.turn, t.rate_turn, ((select room from rated) ->> t.rate_turn)::int as rate_room,
             ((select free_at from rated) ->> t.rate_turn)::timestamptz as free_at,
             case when paused[t.no] then 0 else coalesce(case when has_key_numbers then (key_numbers(t.turn)).concurrency end, numbers[t.no], case when (split_part(t.turn, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t.turn)::int, 0) end as room,
             coalesce(case when has_key_numbers then (key_numbers(t.rate_turn)).rate_max end, rates[t.no]) is not null or (numbers[t.no] is not null and right(t.turn, 1) = E'\t')
               or (breakers ? limit_names[t.no]) is true as needs_slot
        from (select t.*, array_position(limit_names, split_part(t.turn, E'\t', 1)) as no
                from (select f.rank, unnest(f.turns) as turn, unnest(coalesce(f.rate_turns, f.turns)) as rate_turn from fronts f
                       where not (select is_simple from kind)) t offset 0) t
    ),
    rooms as materialized (
      select array_agg(room order by rank) as room, array_agg(free_at order by rank) as free_at, array_agg(needs_slot order by rank) as needs_slot
        from (select rank, coalesce(min(least(room, rate_room)), want) as room, coalesce(max(free_at), '-infinity') as free_at,
                     bool_or(needs_slot) as needs_slot from needs group by rank) n
    ),
    candidates as materialized (
        select c.*, f.rank, c.ran or coalesce(r.needs_slot[f.rank], right(f.turns[1], 1) = E'\t') as needs_slot,
               greatest(c.scheduled_at, f.served_at) as since, coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at)) as fair_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - coalesce(case when c.is_resumed then f.first_at end, greatest(c.scheduled_at, f.served_at))) * 1000 / boost_ms), 20)::int end as fair_level,
               least(c.scheduled_at, case when c.is_resumed then f.first_at end) as claim_at, case when c.is_resumed then f.first_at end is not null as goes_first
          from rooms r cross join fronts f cross join lateral (
            select * from (select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed 
                from job j
               where f.is_strict and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null)) and (j.id = f.head or among is not null) and j.ctid = case
                       when among is null and not more_changes and f.id <> all (array(select c.line from line_change c where c.line is not null order by c.at))
                       then f.head_row
                       else (select h.ctid from job h where h.line = f.id and h.line is not null and (h.status = 3 or (h.status = 2 and h.line_order = 2)) and (among is null or h.id = any (among) or h.parent_id = any (among))
                              order by h.line, (case when h.line_order = 0 then h.scheduled_at when h.executions = 0 then greatest(h.scheduled_at, h.created_at) else h.created_at end), h.id limit 1) end
                 ) head
            union all
            -- From other queues, take at most as many jobs as there are free permits. Later queues contribute fewer
            -- jobs.
            select * from (
              select j.ctid as place, j.id, j.priority, j.scheduled_at, j.executions > 0 as ran, j.crashes >= 2 as is_suspect,
                j.payload is null as is_large, j.name, j.version, j.turns, j.rate_turns, (j.waits is not null or j.undo is not distinct from 2) as is_resumed
                from job j
               where not f.is_strict and j.line = f.id and j.line is not null and (j.status = 3 or (j.status = 2 and j.line_order = 2)) and (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end) <= clock and j.status = 3 and j.scheduled_at <= clock and j.lane = lane_name and j.priority = any (priorities) and case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)]
             and j.turns = f.turns and j.rate_turns is not distinct from f.rate_turns
                 and (among is null or j.id = any (among) or j.parent_id = any (among)) and not (j.line_order = 2 and exists (select from dead_letter d where d.line = j.line and d.line_order = 2 and d.unblocked is null))
               order by j.line, (case when j.line_order = 0 then j.scheduled_at when j.executions = 0 then greatest(j.scheduled_at, j.created_at) else j.created_at end), j.id limit least(greatest(r.room[f.rank], 0), f.most, 3 * want / f.rank + 1)
                 ) several
          ) c
         where coalesce(r.room[f.rank], 1) > 0
    ),
    crowded as materialized (
      -- The candidates that get no permit, because earlier candidates use up one of their limits. The first candidate
      -- always gets its permits, so every admission makes progress.
      select id from (
        select c.id, t.room, row_number() over (partition by t.sort, t.turn collate "C" order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
          from candidates c cross join lateral (
            select 0 as sort, t as turn, coalesce(case when has_key_numbers then (key_numbers(t)).concurrency end, numbers[array_position(limit_names, split_part(t, E'\t', 1))], case when (split_part(t, E'\t', 1) collate "C" like '%#debounce') then 1 end) - coalesce((running ->> t)::int, 0) as room from unnest(c.turns) t
            union all
            select 1, t, ((select room from rated) ->> t)::int from unnest(coalesce(c.rate_turns, c.turns)) t where has_rates
            union all
            select 3, open_breakers(breakers, c.turns, c.rate_turns), 1 where has_open_breakers
            union all
            select 2, '', suspect::int where c.is_suspect
          ) t
         where t.room is not null and (c.is_suspect or not (select is_simple from kind))
      ) t where nth > room
    ),
    refused as not materialized (select id from crowded),
    standing as materialized (
      -- The positions of the candidates in claim order, for the comparison with jobs without limits. The candidates
      -- then fill these positions in fair order. The arrays are null if no job without limits is due.
      select array_agg(c.level order by c.level desc, c.scheduled_at, c.id) as levels, array_agg(c.scheduled_at order by c.level desc, c.scheduled_at, c.id) as times,
             array_agg(c.id order by c.level desc, c.scheduled_at, c.id) as ids
        from (select c.id, c.claim_at as scheduled_at, c.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - c.claim_at) * 1000 / boost_ms), 20)::int end as level from candidates c
               where pending_at <= clock and c.id not in (select id from refused)) c
    ),
    slots as materialized (
      -- Jobs without limits take part in the numbering, so that their slots stay free for the normal claim that
      -- follows.
      select s.*, row_number() over first as slot, sum(s.bytes) over first - s.bytes as bytes_before from (
        select c.place, c.nth, o.ids[c.nth] as id, o.levels[c.nth] as level, o.times[c.nth] as scheduled_at, c.needs_slot,
               case when c.is_large then coalesce((
                 select pg_column_size(p.payload) * case when pg_column_compression(p.payload) is null then 1 else 20 end
                   from job_payload p where p.job_id = c.id), 0) else 0 end as bytes
          from standing o cross join (
            select c.id, c.place, c.needs_slot, c.is_large, row_number() over (order by c.fair_level desc, c.fair_at, c.since, c.scheduled_at, c.id) as nth
              from candidates c where c.id not in (select id from refused)) c
        union all
        select null, null, j.id, j.priority + case when boost_ms = 0 then 0 else least(floor(date_part('epoch', clock - j.scheduled_at) * 1000 / boost_ms), 20)::int end, j.scheduled_at, j.executions > 0, 0
          from unnest(priorities, floors) as t (p, floor) cross join lateral (
            select * from (
              select j.id, j.parent_id, j.name, j.version, j.priority, j.scheduled_at, j.executions from job j
               where j.status = 0 and j.crashes < 2 and j.lane = lane_name and j.priority = t.p
                 and j.scheduled_at between coalesce(t.floor, '-infinity') and clock
               order by j.lane, j.priority, j.scheduled_at, j.id limit want + 300
            ) j where case when knows_hashed_keys and j.version between 2050000001 and 2097483647 and versions[array_position(handlers, j.name)] <= 47483647
        then j.version - 2050000000 else j.version % 2100000000 end <= versions[array_position(handlers, j.name)] and (among is null or j.id = any (among) or j.parent_id = any (among)) limit want
          ) j
         where not alone and pending_at <= clock and exists (select from candidates c where c.id not in (select id from refused))
      ) s window first as (order by s.level desc, s.scheduled_at, s.id, s.nth rows unbounded preceding)
    ),
    cut as materialized (
      select min(slot) as slot from slots where slot <= want and ((needs_slot and slot > free) or bytes_before >= 8000000)
    ),
    taken as materialized (
      select array_agg(place) as places, array_agg(place) filter (where slot <= free) as beginning
        from slots where place is not null and slot <= want and slot < coalesce((select slot from cut), want + 1)
    )
    select coalesce(jsonb_agg(c), '[]') from (
      select c.id, c.priority, c.scheduled_at, c.since, c.fair_at, c.fair_level, c.goes_first, c.turns, c.rate_turns, c.name, c.version, lane_name as lane from candidates c
       where c.place = any ((select places from taken)::tid[])) c);
end
$$;
CREATE TABLE outside.call (
    no integer NOT NULL,
    job uuid,
    name text,
    key text,
    release text
);
CREATE SEQUENCE outside.call_no_seq
    AS integer
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE outside.call_no_seq OWNED BY outside.call.no;
CREATE TABLE ratchet.archive (
    id boolean DEFAULT true NOT NULL,
    run_id text,
    progress text NOT NULL,
    saved_at timestamp with time zone NOT NULL,
    CONSTRAINT archive_id_check CHECK (id)
);
CREATE TABLE ratchet.batch (
    id uuid NOT NULL,
    name text NOT NULL,
    parent_id uuid,
    max_failures integer,
    fails_fast boolean NOT NULL,
    sent integer DEFAULT 0 NOT NULL,
    sent_at timestamp with time zone NOT NULL,
    closed boolean DEFAULT false NOT NULL,
    whole boolean DEFAULT false NOT NULL,
    stopped boolean DEFAULT false NOT NULL,
    redrives integer DEFAULT 0 NOT NULL,
    ended_at timestamp with time zone,
    failed integer,
    canceled integer
);
CREATE TABLE ratchet.batch_canceled (
    job_id uuid NOT NULL
);
CREATE TABLE ratchet.bucket (
    id uuid NOT NULL,
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    lane text NOT NULL,
    priority smallint,
    kind text DEFAULT 'standard'::text NOT NULL,
    status text NOT NULL,
    epoch integer DEFAULT 1 NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    status_at timestamp with time zone DEFAULT now() NOT NULL,
    drainer_id text,
    drainer_epoch bigint,
    CONSTRAINT bucket_kind_check CHECK ((kind = ANY (ARRAY['standard'::text, 'fallback'::text]))),
    CONSTRAINT bucket_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT bucket_status_check CHECK ((status = ANY (ARRAY['active'::text, 'completing'::text, 'ready_to_drain'::text, 'lost'::text, 'draining'::text, 'ready_to_delete'::text])))
);
CREATE TABLE ratchet.data_key (
    id text NOT NULL,
    generation integer NOT NULL,
    wrapped_by text,
    wrapped text NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE ratchet.dead_letter (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    outcome text DEFAULT 'failed'::text NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    error text,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone,
    idempotency_key text,
    trace text,
    line uuid,
    line_order smallint,
    turns text[],
    rate_turns text[],
    limit_key text,
    unblocked boolean
);
CREATE TABLE ratchet.departure (
    node_epoch bigint NOT NULL,
    node_id text NOT NULL,
    handlers text[] NOT NULL,
    state text NOT NULL,
    crashed boolean NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.discarded_job (
    key bigint NOT NULL,
    at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.execution (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
)
PARTITION BY RANGE (ended_at);
ALTER TABLE ONLY ratchet.execution REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261228 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261228 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261229 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261229 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261230 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261230 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20261231 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20261231 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270101 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270101 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270102 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270102 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270103 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270103 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270104 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270104 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270105 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270105 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270106 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270106 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270107 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270107 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270108 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270108 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270109 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270109 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270110 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270110 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270111 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270111 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.execution_20270112 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY ratchet.execution_20270112 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
)
PARTITION BY RANGE (ended_at);
ALTER TABLE ONLY ratchet.job_history REPLICA IDENTITY FULL;
CREATE TABLE ratchet.start_mark (
    bucket uuid NOT NULL,
    no bigint NOT NULL,
    ids uuid[] NOT NULL,
    seqs bigint[] NOT NULL,
    begun_at timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='2000', autovacuum_vacuum_cost_delay='0');
CREATE VIEW ratchet.executions AS
 SELECT e.job_id,
    e.claim_seq,
    e.number,
    e.node,
    e.outcome,
    e.error,
    e.began_at,
    e.ended_at,
    e.late_outcome,
    e.late_error,
    e.late_at
   FROM ratchet.execution e
UNION ALL
 SELECT j.id AS job_id,
    j.claim_seq,
    (j.executions + ((j.begun_at IS NULL))::integer) AS number,
    b.node_id AS node,
    'running'::text AS outcome,
    NULL::text AS error,
    w.began AS began_at,
    NULL::timestamp with time zone AS ended_at,
    NULL::text AS late_outcome,
    NULL::text AS late_error,
    NULL::timestamp with time zone AS late_at
   FROM ((ratchet.job j
     LEFT JOIN ratchet.bucket b ON ((b.id = j.bucket)))
     CROSS JOIN LATERAL ( SELECT COALESCE(j.begun_at, ( SELECT m.begun_at
                   FROM ratchet.start_mark m
                  WHERE ((m.bucket = j.bucket) AND (EXISTS ( SELECT
                           FROM UNNEST(m.ids, m.seqs) s(id, seq)
                          WHERE ((s.id = j.id) AND (s.seq = j.claim_seq)))))
                  ORDER BY m.no DESC
                 LIMIT 1)) AS began) w)
  WHERE ((j.status = 1) AND (w.began IS NOT NULL))
UNION ALL
 SELECT h.id AS job_id,
    h.claim_seq,
    h.executions AS number,
    h.node,
    h.outcome,
    h.error,
    h.begun_at AS began_at,
    h.ended_at,
    NULL::text AS late_outcome,
    NULL::text AS late_error,
    NULL::timestamp with time zone AS late_at
   FROM ratchet.job_history h
  WHERE (h.outcome <> 'canceled'::text)
UNION ALL
 SELECT d.id AS job_id,
    d.claim_seq,
    d.executions AS number,
    d.node,
    d.outcome,
    d.error,
    d.begun_at AS began_at,
    d.ended_at,
    d.late_outcome,
    d.late_error,
    d.late_at
   FROM ratchet.dead_letter d
  WHERE (d.outcome <> 'crashed'::text);
CREATE TABLE ratchet.failure_handler (
    job_name text NOT NULL,
    lane text NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.feature (
    name text NOT NULL,
    wanted_at timestamp with time zone NOT NULL,
    activated_at timestamp with time zone
);
CREATE TABLE ratchet.generation (
    is_only boolean DEFAULT true NOT NULL,
    number bigint NOT NULL,
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    heartbeats jsonb,
    timeline text,
    promoted_at timestamp with time zone,
    lost_commits_at timestamp with time zone,
    CONSTRAINT generation_is_only_check CHECK (is_only)
);
CREATE TABLE ratchet.idempotency_key (
    key text NOT NULL,
    job_id uuid NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.job_history_20261228 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261228 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261229 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261229 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261230 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261230 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20261231 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20261231 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270101 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270101 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270102 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270102 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270103 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270103 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270104 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270104 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270105 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270105 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270106 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270106 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270107 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270107 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270108 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270108 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270109 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270109 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270110 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270110 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270111 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270111 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_history_20270112 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY ratchet.job_history_20270112 REPLICA IDENTITY FULL;
CREATE TABLE ratchet.job_log (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number bigint NOT NULL,
    gap bigint NOT NULL,
    at timestamp with time zone NOT NULL,
    execution integer NOT NULL,
    node text NOT NULL,
    level text NOT NULL,
    message text NOT NULL,
    trace_id text
);
CREATE TABLE ratchet.job_payload (
    job_id uuid NOT NULL,
    payload jsonb NOT NULL
);
CREATE TABLE ratchet.step (
    job_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    no integer NOT NULL,
    kind text NOT NULL,
    state text NOT NULL,
    value json,
    error text,
    tries integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    compensates boolean DEFAULT false NOT NULL,
    took text,
    began_at timestamp with time zone NOT NULL,
    ended_at timestamp with time zone,
    answer_no integer,
    needs_commit bigint,
    wrote_rows boolean
);
CREATE VIEW ratchet.jobs AS
 SELECT j.id,
    j.name,
        CASE
            WHEN (j.version > 2100000000) THEN (j.version - 2100000000)
            WHEN (((j.version >= 2050000001) AND (j.version <= 2097483647)) AND (( SELECT true
               FROM ratchet.step mark
              WHERE (mark.job_id = j.id)
             LIMIT 1) IS TRUE)) THEN (j.version - 2050000000)
            ELSE j.version
        END AS version,
        CASE
            WHEN ((j.status = 0) AND j.waits AND (j.scheduled_at > statement_timestamp())) THEN 'waiting'::text
            ELSE (ARRAY['pending'::text, 'running'::text, 'paused'::text, 'waiting'::text])[(j.status + 1)]
        END AS status,
    j.lane,
    j.priority,
    COALESCE(j.payload, p.payload) AS payload,
    NULL::jsonb AS result,
    j.last_error AS error,
    j.progress,
    j.scheduled_at,
    j.created_at,
        CASE
            WHEN (j.status = 1) THEN COALESCE(j.begun_at, ( SELECT m.begun_at
               FROM ratchet.start_mark m
              WHERE ((m.bucket = j.bucket) AND (EXISTS ( SELECT
                       FROM UNNEST(m.ids, m.seqs) s(id, seq)
                      WHERE ((s.id = j.id) AND (s.seq = j.claim_seq)))))
              ORDER BY m.no DESC
             LIMIT 1))
            ELSE NULL::timestamp with time zone
        END AS begun_at,
    NULL::timestamp with time zone AS ended_at,
    b.node_id AS node,
    j.executions,
    j.failures,
    j.crashes,
    j.claim_seq,
    j.max_retries,
    j.business_key,
    j.tags,
    j.metadata,
    j.parent_id,
    j.pause_requested,
    (NOT (j.undo IS DISTINCT FROM 2)) AS undoing
   FROM ((ratchet.job j
     LEFT JOIN ratchet.job_payload p ON (((j.payload IS NULL) AND (p.job_id = j.id))))
     LEFT JOIN ratchet.bucket b ON ((b.id = j.bucket)))
UNION ALL
 SELECT h.id,
    h.name,
        CASE
            WHEN (h.version > 2100000000) THEN (h.version - 2100000000)
            WHEN (((h.version >= 2050000001) AND (h.version <= 2097483647)) AND (( SELECT true
               FROM ratchet.step mark
              WHERE (mark.job_id = h.id)
             LIMIT 1) IS TRUE)) THEN (h.version - 2050000000)
            ELSE h.version
        END AS version,
    h.outcome AS status,
    h.lane,
    h.priority,
    COALESCE(h.payload, p.payload) AS payload,
    h.result,
    h.error,
    h.progress,
    h.scheduled_at,
    h.created_at,
    h.begun_at,
    h.ended_at,
    h.node,
    h.executions,
    h.failures,
    h.crashes,
    h.claim_seq,
    h.max_retries,
    h.business_key,
    h.tags,
    h.metadata,
    h.parent_id,
    false AS pause_requested,
    false AS undoing
   FROM (ratchet.job_history h
     LEFT JOIN ratchet.job_payload p ON (((h.payload IS NULL) AND (p.job_id = h.id))))
UNION ALL
 SELECT d.id,
    d.name,
        CASE
            WHEN (d.version > 2100000000) THEN (d.version - 2100000000)
            WHEN (((d.version >= 2050000001) AND (d.version <= 2097483647)) AND (( SELECT true
               FROM ratchet.step mark
              WHERE (mark.job_id = d.id)
             LIMIT 1) IS TRUE)) THEN (d.version - 2050000000)
            ELSE d.version
        END AS version,
    'failed'::text AS status,
    d.lane,
    d.priority,
    COALESCE(d.payload, p.payload) AS payload,
    NULL::jsonb AS result,
    d.error,
    d.progress,
    d.scheduled_at,
    d.created_at,
    d.begun_at,
    d.ended_at,
    d.node,
    d.executions,
    d.failures,
    d.crashes,
    d.claim_seq,
    d.max_retries,
    d.business_key,
    d.tags,
    d.metadata,
    d.parent_id,
    false AS pause_requested,
    false AS undoing
   FROM (ratchet.dead_letter d
     LEFT JOIN ratchet.job_payload p ON (((d.payload IS NULL) AND (p.job_id = d.id))));
CREATE TABLE ratchet.kept_permit (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    bucket uuid NOT NULL,
    turns text[] NOT NULL,
    rate_turns text[],
    until timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.lane (
    name text NOT NULL,
    paused_at timestamp with time zone,
    disabled smallint[] DEFAULT '{}'::smallint[] NOT NULL
);
CREATE TABLE ratchet.lease (
    name text NOT NULL,
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.limit_breaker (
    turn text NOT NULL COLLATE pg_catalog."C",
    failures timestamp with time zone[] DEFAULT '{}'::timestamp with time zone[] NOT NULL,
    is_open boolean DEFAULT false NOT NULL,
    opened_at timestamp with time zone,
    trial_job uuid,
    trial_seq bigint,
    trial_ended_at timestamp with time zone,
    keep_until timestamp with time zone NOT NULL
)
WITH (fillfactor='70');
CREATE TABLE ratchet.limit_hold (
    turn text NOT NULL COLLATE pg_catalog."C",
    until timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.limit_key (
    turn text NOT NULL COLLATE pg_catalog."C",
    concurrency integer,
    rate_max integer,
    rate_ms double precision,
    CONSTRAINT limit_key_concurrency_check CHECK ((concurrency > 0)),
    CONSTRAINT limit_key_rate_max_check CHECK ((rate_max > 0)),
    CONSTRAINT limit_key_rate_ms_check CHECK ((rate_ms > (0)::double precision)),
    CONSTRAINT limit_key_whole_rate CHECK (((rate_max IS NULL) = (rate_ms IS NULL)))
);
CREATE TABLE ratchet.limit_rule (
    name text NOT NULL,
    declared jsonb NOT NULL,
    seen_at timestamp with time zone NOT NULL,
    concurrency integer,
    rate_max integer,
    rate_ms double precision,
    paused_at timestamp with time zone,
    has_key_numbers boolean DEFAULT false NOT NULL,
    CONSTRAINT limit_rule_concurrency_check CHECK ((concurrency > 0)),
    CONSTRAINT limit_rule_rate_max_check CHECK ((rate_max > 0)),
    CONSTRAINT limit_rule_rate_ms_check CHECK ((rate_ms > (0)::double precision)),
    CONSTRAINT limit_rule_whole_rate CHECK (((rate_max IS NULL) = (rate_ms IS NULL)))
);
CREATE TABLE ratchet.limit_start (
    turn text NOT NULL COLLATE pg_catalog."C",
    last_no bigint NOT NULL,
    starts integer NOT NULL,
    at timestamp with time zone NOT NULL,
    keep_until timestamp with time zone NOT NULL,
    bucket uuid
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.line (
    id uuid NOT NULL,
    stream bigint NOT NULL,
    head uuid NOT NULL,
    head_row tid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    version integer NOT NULL,
    lane text NOT NULL COLLATE pg_catalog."C",
    priority smallint NOT NULL,
    turns text[] NOT NULL,
    rate_turns text[],
    ordered boolean NOT NULL,
    served_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    since timestamp with time zone NOT NULL,
    due_at timestamp with time zone NOT NULL,
    resumed_after integer
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.line_change (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    line uuid,
    name text
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY ratchet.line_change REPLICA IDENTITY FULL;
CREATE UNLOGGED TABLE ratchet.live_generation (
    number bigint NOT NULL,
    table_oid oid NOT NULL
);
CREATE TABLE ratchet.migration (
    version integer NOT NULL,
    name text NOT NULL,
    oldest_node integer NOT NULL,
    applied_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE ratchet.node (
    id text NOT NULL,
    epoch bigint NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    version text NOT NULL,
    lanes text[] NOT NULL,
    handlers text[] NOT NULL,
    state text NOT NULL,
    started_at timestamp with time zone DEFAULT now() NOT NULL,
    heartbeat_at timestamp with time zone DEFAULT now() NOT NULL,
    running integer DEFAULT 0 NOT NULL,
    lag_ms integer DEFAULT 0 NOT NULL,
    process text,
    schedules text[] DEFAULT '{}'::text[] NOT NULL,
    grace_ms double precision DEFAULT 0 NOT NULL,
    disabled jsonb DEFAULT '{}'::jsonb NOT NULL,
    buffers boolean DEFAULT false NOT NULL,
    cordoned_at timestamp with time zone,
    profile jsonb,
    vitals text,
    vitals_at timestamp with time zone,
    features text[],
    features_epoch bigint,
    CONSTRAINT node_state_check CHECK ((state = ANY (ARRAY['running'::text, 'draining'::text])))
);
CREATE SEQUENCE ratchet.node_epoch
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE ratchet.notice (
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    reason text NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE ratchet.occurrence (
    schedule_id text NOT NULL,
    due_at timestamp with time zone NOT NULL,
    through_at timestamp with time zone NOT NULL,
    count bigint DEFAULT 1 NOT NULL,
    outcome text NOT NULL,
    triggered boolean DEFAULT false NOT NULL,
    missed bigint DEFAULT 0 NOT NULL,
    delay_ms bigint DEFAULT 0 NOT NULL,
    job_id uuid,
    payload jsonb,
    decided_at timestamp with time zone NOT NULL,
    held_by uuid,
    tags text[],
    extras jsonb,
    is_checked boolean DEFAULT false NOT NULL,
    CONSTRAINT occurrence_outcome_check CHECK ((outcome = ANY (ARRAY['enqueued'::text, 'waiting'::text, 'skipped'::text, 'missed'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.operator_action (
    at timestamp with time zone NOT NULL,
    id uuid NOT NULL,
    actor text NOT NULL,
    via text NOT NULL,
    kind text NOT NULL,
    sentence text NOT NULL
);
CREATE TABLE ratchet.schedule (
    id text NOT NULL,
    revision bigint NOT NULL,
    name text NOT NULL,
    expression text NOT NULL,
    time_zone text NOT NULL,
    origin text NOT NULL,
    owner text,
    job_name text NOT NULL,
    job_version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    payload jsonb,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    tags text[] NOT NULL,
    misfire text NOT NULL,
    catch_up integer,
    overlap text NOT NULL,
    jitter_ms bigint NOT NULL,
    scope text NOT NULL,
    business_key text,
    enabled boolean NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    fault text,
    anchor_at timestamp with time zone NOT NULL,
    next_at timestamp with time zone,
    last_at timestamp with time zone,
    job_seq bigint DEFAULT 0 NOT NULL,
    untold bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone NOT NULL,
    updated_at timestamp with time zone NOT NULL,
    orphaned_at timestamp with time zone,
    removed_at timestamp with time zone,
    from_at timestamp with time zone,
    until_at timestamp with time zone,
    extras jsonb,
    features text[],
    CONSTRAINT schedule_finite CHECK ((isfinite(anchor_at) AND isfinite(next_at))),
    CONSTRAINT schedule_misfire_check CHECK ((misfire = ANY (ARRAY['skip'::text, 'once'::text, 'catchUp'::text]))),
    CONSTRAINT schedule_origin_check CHECK ((origin = ANY (ARRAY['annotation'::text, 'api'::text]))),
    CONSTRAINT schedule_overlap_check CHECK ((overlap = ANY (ARRAY['skip'::text, 'queue'::text, 'allow'::text]))),
    CONSTRAINT schedule_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT schedule_scope_check CHECK ((scope = ANY (ARRAY['cluster'::text, 'node'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_analyze_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE SEQUENCE ratchet.schedule_revision
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE ratchet.signal (
    no bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL,
    payload json NOT NULL,
    at timestamp with time zone NOT NULL
);
CREATE TABLE ratchet.signal_news (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    signal text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    after uuid
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY ratchet.signal_news REPLICA IDENTITY FULL;
ALTER TABLE ratchet.signal ALTER COLUMN no ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME ratchet.signal_no_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE ratchet.step_commit (
    job_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    claim_seq bigint NOT NULL
);
CREATE TABLE ratchet.step_wait (
    job_id uuid NOT NULL,
    step text NOT NULL COLLATE pg_catalog."C",
    branch text NOT NULL COLLATE pg_catalog."C",
    signal text COLLATE pg_catalog."C",
    key text COLLATE pg_catalog."C",
    since timestamp with time zone,
    until timestamp with time zone
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE ratchet.tally (
    lane text NOT NULL,
    step_ms integer NOT NULL,
    slot integer NOT NULL,
    at timestamp with time zone NOT NULL,
    succeeded bigint NOT NULL,
    failed bigint NOT NULL,
    retried bigint NOT NULL,
    started bigint NOT NULL,
    timed bigint NOT NULL,
    wait_ms double precision NOT NULL,
    max_wait_ms double precision NOT NULL,
    duration_ms double precision NOT NULL,
    backlog bigint
)
WITH (fillfactor='70');
CREATE TABLE tenants.archive (
    id boolean DEFAULT true NOT NULL,
    run_id text,
    progress text NOT NULL,
    saved_at timestamp with time zone NOT NULL,
    CONSTRAINT archive_id_check CHECK (id)
);
CREATE TABLE tenants.batch (
    id uuid NOT NULL,
    name text NOT NULL,
    parent_id uuid,
    max_failures integer,
    fails_fast boolean NOT NULL,
    sent integer DEFAULT 0 NOT NULL,
    sent_at timestamp with time zone NOT NULL,
    closed boolean DEFAULT false NOT NULL,
    whole boolean DEFAULT false NOT NULL,
    stopped boolean DEFAULT false NOT NULL,
    redrives integer DEFAULT 0 NOT NULL,
    ended_at timestamp with time zone,
    failed integer,
    canceled integer
);
CREATE TABLE tenants.batch_canceled (
    job_id uuid NOT NULL
);
CREATE TABLE tenants.bucket (
    id uuid NOT NULL,
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    lane text NOT NULL,
    priority smallint,
    kind text DEFAULT 'standard'::text NOT NULL,
    status text NOT NULL,
    epoch integer DEFAULT 1 NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    status_at timestamp with time zone DEFAULT now() NOT NULL,
    drainer_id text,
    drainer_epoch bigint,
    CONSTRAINT bucket_kind_check CHECK ((kind = ANY (ARRAY['standard'::text, 'fallback'::text]))),
    CONSTRAINT bucket_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT bucket_status_check CHECK ((status = ANY (ARRAY['active'::text, 'completing'::text, 'ready_to_drain'::text, 'lost'::text, 'draining'::text, 'ready_to_delete'::text])))
);
CREATE TABLE tenants.data_key (
    id text NOT NULL,
    generation integer NOT NULL,
    wrapped_by text,
    wrapped text NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE tenants.dead_letter (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    outcome text DEFAULT 'failed'::text NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    error text,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone,
    idempotency_key text,
    trace text,
    line uuid,
    line_order smallint,
    turns text[],
    rate_turns text[],
    limit_key text,
    unblocked boolean
);
CREATE TABLE tenants.departure (
    node_epoch bigint NOT NULL,
    node_id text NOT NULL,
    handlers text[] NOT NULL,
    state text NOT NULL,
    crashed boolean NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE tenants.discarded_job (
    key bigint NOT NULL,
    at timestamp with time zone NOT NULL
);
CREATE TABLE tenants.execution (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
)
PARTITION BY RANGE (ended_at);
ALTER TABLE ONLY tenants.execution REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20261228 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20261228 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20261229 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20261229 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20261230 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20261230 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20261231 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20261231 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270101 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270101 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270102 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270102 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270103 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270103 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270104 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270104 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270105 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270105 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270106 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270106 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270107 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270107 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270108 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270108 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270109 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270109 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270110 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270110 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270111 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270111 REPLICA IDENTITY FULL;
CREATE TABLE tenants.execution_20270112 (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number integer NOT NULL,
    node text,
    outcome text NOT NULL,
    error text,
    began_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    late_outcome text,
    late_error text,
    late_at timestamp with time zone
);
ALTER TABLE ONLY tenants.execution_20270112 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
)
PARTITION BY RANGE (ended_at);
ALTER TABLE ONLY tenants.job_history REPLICA IDENTITY FULL;
CREATE TABLE tenants.start_mark (
    bucket uuid NOT NULL,
    no bigint NOT NULL,
    ids uuid[] NOT NULL,
    seqs bigint[] NOT NULL,
    begun_at timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='2000', autovacuum_vacuum_cost_delay='0');
CREATE VIEW tenants.executions AS
 SELECT e.job_id,
    e.claim_seq,
    e.number,
    e.node,
    e.outcome,
    e.error,
    e.began_at,
    e.ended_at,
    e.late_outcome,
    e.late_error,
    e.late_at
   FROM tenants.execution e
UNION ALL
 SELECT j.id AS job_id,
    j.claim_seq,
    (j.executions + ((j.begun_at IS NULL))::integer) AS number,
    b.node_id AS node,
    'running'::text AS outcome,
    NULL::text AS error,
    w.began AS began_at,
    NULL::timestamp with time zone AS ended_at,
    NULL::text AS late_outcome,
    NULL::text AS late_error,
    NULL::timestamp with time zone AS late_at
   FROM ((tenants.job j
     LEFT JOIN tenants.bucket b ON ((b.id = j.bucket)))
     CROSS JOIN LATERAL ( SELECT COALESCE(j.begun_at, ( SELECT m.begun_at
                   FROM tenants.start_mark m
                  WHERE ((m.bucket = j.bucket) AND (EXISTS ( SELECT
                           FROM UNNEST(m.ids, m.seqs) s(id, seq)
                          WHERE ((s.id = j.id) AND (s.seq = j.claim_seq)))))
                  ORDER BY m.no DESC
                 LIMIT 1)) AS began) w)
  WHERE ((j.status = 1) AND (w.began IS NOT NULL))
UNION ALL
 SELECT h.id AS job_id,
    h.claim_seq,
    h.executions AS number,
    h.node,
    h.outcome,
    h.error,
    h.begun_at AS began_at,
    h.ended_at,
    NULL::text AS late_outcome,
    NULL::text AS late_error,
    NULL::timestamp with time zone AS late_at
   FROM tenants.job_history h
  WHERE (h.outcome <> 'canceled'::text)
UNION ALL
 SELECT d.id AS job_id,
    d.claim_seq,
    d.executions AS number,
    d.node,
    d.outcome,
    d.error,
    d.begun_at AS began_at,
    d.ended_at,
    d.late_outcome,
    d.late_error,
    d.late_at
   FROM tenants.dead_letter d
  WHERE (d.outcome <> 'crashed'::text);
CREATE TABLE tenants.failure_handler (
    job_name text NOT NULL,
    lane text NOT NULL,
    seen_at timestamp with time zone NOT NULL
);
CREATE TABLE tenants.feature (
    name text NOT NULL,
    wanted_at timestamp with time zone NOT NULL,
    activated_at timestamp with time zone
);
CREATE TABLE tenants.generation (
    is_only boolean DEFAULT true NOT NULL,
    number bigint NOT NULL,
    began_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    heartbeats jsonb,
    timeline text,
    promoted_at timestamp with time zone,
    lost_commits_at timestamp with time zone,
    CONSTRAINT generation_is_only_check CHECK (is_only)
);
CREATE TABLE tenants.idempotency_key (
    key text NOT NULL,
    job_id uuid NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE tenants.job_history_20261228 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20261228 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20261229 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20261229 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20261230 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20261230 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20261231 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20261231 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270101 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270101 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270102 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270102 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270103 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270103 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270104 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270104 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270105 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270105 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270106 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270106 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270107 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270107 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270108 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270108 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270109 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270109 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270110 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270110 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270111 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270111 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_history_20270112 (
    id uuid NOT NULL,
    name text NOT NULL,
    version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    outcome text NOT NULL,
    scheduled_at timestamp with time zone NOT NULL,
    created_at timestamp with time zone NOT NULL,
    payload jsonb,
    claim_seq bigint NOT NULL,
    node text,
    begun_at timestamp with time zone,
    ended_at timestamp with time zone NOT NULL,
    executions integer NOT NULL,
    failures integer NOT NULL,
    crashes integer NOT NULL,
    max_retries integer,
    business_key text,
    tags text[],
    metadata jsonb,
    parent_id uuid,
    progress jsonb,
    result jsonb,
    error text
);
ALTER TABLE ONLY tenants.job_history_20270112 REPLICA IDENTITY FULL;
CREATE TABLE tenants.job_log (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    number bigint NOT NULL,
    gap bigint NOT NULL,
    at timestamp with time zone NOT NULL,
    execution integer NOT NULL,
    node text NOT NULL,
    level text NOT NULL,
    message text NOT NULL,
    trace_id text
);
CREATE TABLE tenants.job_payload (
    job_id uuid NOT NULL,
    payload jsonb NOT NULL
);
CREATE TABLE tenants.step (
    job_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    no integer NOT NULL,
    kind text NOT NULL,
    state text NOT NULL,
    value json,
    error text,
    tries integer DEFAULT 0 NOT NULL,
    failures integer DEFAULT 0 NOT NULL,
    compensates boolean DEFAULT false NOT NULL,
    took text,
    began_at timestamp with time zone NOT NULL,
    ended_at timestamp with time zone,
    answer_no integer,
    needs_commit bigint,
    wrote_rows boolean
);
CREATE VIEW tenants.jobs AS
 SELECT j.id,
    j.name,
        CASE
            WHEN (j.version > 2100000000) THEN (j.version - 2100000000)
            WHEN (((j.version >= 2050000001) AND (j.version <= 2097483647)) AND (( SELECT true
               FROM tenants.step mark
              WHERE (mark.job_id = j.id)
             LIMIT 1) IS TRUE)) THEN (j.version - 2050000000)
            ELSE j.version
        END AS version,
        CASE
            WHEN ((j.status = 0) AND j.waits AND (j.scheduled_at > statement_timestamp())) THEN 'waiting'::text
            ELSE (ARRAY['pending'::text, 'running'::text, 'paused'::text, 'waiting'::text])[(j.status + 1)]
        END AS status,
    j.lane,
    j.priority,
    COALESCE(j.payload, p.payload) AS payload,
    NULL::jsonb AS result,
    j.last_error AS error,
    j.progress,
    j.scheduled_at,
    j.created_at,
        CASE
            WHEN (j.status = 1) THEN COALESCE(j.begun_at, ( SELECT m.begun_at
               FROM tenants.start_mark m
              WHERE ((m.bucket = j.bucket) AND (EXISTS ( SELECT
                       FROM UNNEST(m.ids, m.seqs) s(id, seq)
                      WHERE ((s.id = j.id) AND (s.seq = j.claim_seq)))))
              ORDER BY m.no DESC
             LIMIT 1))
            ELSE NULL::timestamp with time zone
        END AS begun_at,
    NULL::timestamp with time zone AS ended_at,
    b.node_id AS node,
    j.executions,
    j.failures,
    j.crashes,
    j.claim_seq,
    j.max_retries,
    j.business_key,
    j.tags,
    j.metadata,
    j.parent_id,
    j.pause_requested,
    (NOT (j.undo IS DISTINCT FROM 2)) AS undoing
   FROM ((tenants.job j
     LEFT JOIN tenants.job_payload p ON (((j.payload IS NULL) AND (p.job_id = j.id))))
     LEFT JOIN tenants.bucket b ON ((b.id = j.bucket)))
UNION ALL
 SELECT h.id,
    h.name,
        CASE
            WHEN (h.version > 2100000000) THEN (h.version - 2100000000)
            WHEN (((h.version >= 2050000001) AND (h.version <= 2097483647)) AND (( SELECT true
               FROM tenants.step mark
              WHERE (mark.job_id = h.id)
             LIMIT 1) IS TRUE)) THEN (h.version - 2050000000)
            ELSE h.version
        END AS version,
    h.outcome AS status,
    h.lane,
    h.priority,
    COALESCE(h.payload, p.payload) AS payload,
    h.result,
    h.error,
    h.progress,
    h.scheduled_at,
    h.created_at,
    h.begun_at,
    h.ended_at,
    h.node,
    h.executions,
    h.failures,
    h.crashes,
    h.claim_seq,
    h.max_retries,
    h.business_key,
    h.tags,
    h.metadata,
    h.parent_id,
    false AS pause_requested,
    false AS undoing
   FROM (tenants.job_history h
     LEFT JOIN tenants.job_payload p ON (((h.payload IS NULL) AND (p.job_id = h.id))))
UNION ALL
 SELECT d.id,
    d.name,
        CASE
            WHEN (d.version > 2100000000) THEN (d.version - 2100000000)
            WHEN (((d.version >= 2050000001) AND (d.version <= 2097483647)) AND (( SELECT true
               FROM tenants.step mark
              WHERE (mark.job_id = d.id)
             LIMIT 1) IS TRUE)) THEN (d.version - 2050000000)
            ELSE d.version
        END AS version,
    'failed'::text AS status,
    d.lane,
    d.priority,
    COALESCE(d.payload, p.payload) AS payload,
    NULL::jsonb AS result,
    d.error,
    d.progress,
    d.scheduled_at,
    d.created_at,
    d.begun_at,
    d.ended_at,
    d.node,
    d.executions,
    d.failures,
    d.crashes,
    d.claim_seq,
    d.max_retries,
    d.business_key,
    d.tags,
    d.metadata,
    d.parent_id,
    false AS pause_requested,
    false AS undoing
   FROM (tenants.dead_letter d
     LEFT JOIN tenants.job_payload p ON (((d.payload IS NULL) AND (p.job_id = d.id))));
CREATE TABLE tenants.kept_permit (
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    bucket uuid NOT NULL,
    turns text[] NOT NULL,
    rate_turns text[],
    until timestamp with time zone NOT NULL
);
CREATE TABLE tenants.lane (
    name text NOT NULL,
    paused_at timestamp with time zone,
    disabled smallint[] DEFAULT '{}'::smallint[] NOT NULL
);
CREATE TABLE tenants.lease (
    name text NOT NULL,
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE TABLE tenants.limit_breaker (
    turn text NOT NULL COLLATE pg_catalog."C",
    failures timestamp with time zone[] DEFAULT '{}'::timestamp with time zone[] NOT NULL,
    is_open boolean DEFAULT false NOT NULL,
    opened_at timestamp with time zone,
    trial_job uuid,
    trial_seq bigint,
    trial_ended_at timestamp with time zone,
    keep_until timestamp with time zone NOT NULL
)
WITH (fillfactor='70');
CREATE TABLE tenants.limit_hold (
    turn text NOT NULL COLLATE pg_catalog."C",
    until timestamp with time zone NOT NULL
);
CREATE TABLE tenants.limit_key (
    turn text NOT NULL COLLATE pg_catalog."C",
    concurrency integer,
    rate_max integer,
    rate_ms double precision,
    CONSTRAINT limit_key_concurrency_check CHECK ((concurrency > 0)),
    CONSTRAINT limit_key_rate_max_check CHECK ((rate_max > 0)),
    CONSTRAINT limit_key_rate_ms_check CHECK ((rate_ms > (0)::double precision)),
    CONSTRAINT limit_key_whole_rate CHECK (((rate_max IS NULL) = (rate_ms IS NULL)))
);
CREATE TABLE tenants.limit_rule (
    name text NOT NULL,
    declared jsonb NOT NULL,
    seen_at timestamp with time zone NOT NULL,
    concurrency integer,
    rate_max integer,
    rate_ms double precision,
    paused_at timestamp with time zone,
    has_key_numbers boolean DEFAULT false NOT NULL,
    CONSTRAINT limit_rule_concurrency_check CHECK ((concurrency > 0)),
    CONSTRAINT limit_rule_rate_max_check CHECK ((rate_max > 0)),
    CONSTRAINT limit_rule_rate_ms_check CHECK ((rate_ms > (0)::double precision)),
    CONSTRAINT limit_rule_whole_rate CHECK (((rate_max IS NULL) = (rate_ms IS NULL)))
);
CREATE TABLE tenants.limit_start (
    turn text NOT NULL COLLATE pg_catalog."C",
    last_no bigint NOT NULL,
    starts integer NOT NULL,
    at timestamp with time zone NOT NULL,
    keep_until timestamp with time zone NOT NULL,
    bucket uuid
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE tenants.line (
    id uuid NOT NULL,
    stream bigint NOT NULL,
    head uuid NOT NULL,
    head_row tid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    version integer NOT NULL,
    lane text NOT NULL COLLATE pg_catalog."C",
    priority smallint NOT NULL,
    turns text[] NOT NULL,
    rate_turns text[],
    ordered boolean NOT NULL,
    served_at timestamp with time zone DEFAULT '-infinity'::timestamp with time zone NOT NULL,
    since timestamp with time zone NOT NULL,
    due_at timestamp with time zone NOT NULL,
    resumed_after integer
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE tenants.line_change (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    line uuid,
    name text
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY tenants.line_change REPLICA IDENTITY FULL;
CREATE UNLOGGED TABLE tenants.live_generation (
    number bigint NOT NULL,
    table_oid oid NOT NULL
);
CREATE TABLE tenants.migration (
    version integer NOT NULL,
    name text NOT NULL,
    oldest_node integer NOT NULL,
    applied_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE tenants.node (
    id text NOT NULL,
    epoch bigint NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    version text NOT NULL,
    lanes text[] NOT NULL,
    handlers text[] NOT NULL,
    state text NOT NULL,
    started_at timestamp with time zone DEFAULT now() NOT NULL,
    heartbeat_at timestamp with time zone DEFAULT now() NOT NULL,
    running integer DEFAULT 0 NOT NULL,
    lag_ms integer DEFAULT 0 NOT NULL,
    process text,
    schedules text[] DEFAULT '{}'::text[] NOT NULL,
    grace_ms double precision DEFAULT 0 NOT NULL,
    disabled jsonb DEFAULT '{}'::jsonb NOT NULL,
    buffers boolean DEFAULT false NOT NULL,
    cordoned_at timestamp with time zone,
    profile jsonb,
    vitals text,
    vitals_at timestamp with time zone,
    features text[],
    features_epoch bigint,
    CONSTRAINT node_state_check CHECK ((state = ANY (ARRAY['running'::text, 'draining'::text])))
);
CREATE SEQUENCE tenants.node_epoch
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE tenants.notice (
    node_id text NOT NULL,
    node_epoch bigint NOT NULL,
    job_id uuid NOT NULL,
    claim_seq bigint NOT NULL,
    reason text NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL
);
CREATE TABLE tenants.occurrence (
    schedule_id text NOT NULL,
    due_at timestamp with time zone NOT NULL,
    through_at timestamp with time zone NOT NULL,
    count bigint DEFAULT 1 NOT NULL,
    outcome text NOT NULL,
    triggered boolean DEFAULT false NOT NULL,
    missed bigint DEFAULT 0 NOT NULL,
    delay_ms bigint DEFAULT 0 NOT NULL,
    job_id uuid,
    payload jsonb,
    decided_at timestamp with time zone NOT NULL,
    held_by uuid,
    tags text[],
    extras jsonb,
    is_checked boolean DEFAULT false NOT NULL,
    CONSTRAINT occurrence_outcome_check CHECK ((outcome = ANY (ARRAY['enqueued'::text, 'waiting'::text, 'skipped'::text, 'missed'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE tenants.operator_action (
    at timestamp with time zone NOT NULL,
    id uuid NOT NULL,
    actor text NOT NULL,
    via text NOT NULL,
    kind text NOT NULL,
    sentence text NOT NULL
);
CREATE TABLE tenants.schedule (
    id text NOT NULL,
    revision bigint NOT NULL,
    name text NOT NULL,
    expression text NOT NULL,
    time_zone text NOT NULL,
    origin text NOT NULL,
    owner text,
    job_name text NOT NULL,
    job_version integer NOT NULL,
    lane text NOT NULL,
    priority smallint NOT NULL,
    payload jsonb,
    max_retries integer,
    backoff jsonb,
    timeout_ms bigint,
    tags text[] NOT NULL,
    misfire text NOT NULL,
    catch_up integer,
    overlap text NOT NULL,
    jitter_ms bigint NOT NULL,
    scope text NOT NULL,
    business_key text,
    enabled boolean NOT NULL,
    paused boolean DEFAULT false NOT NULL,
    fault text,
    anchor_at timestamp with time zone NOT NULL,
    next_at timestamp with time zone,
    last_at timestamp with time zone,
    job_seq bigint DEFAULT 0 NOT NULL,
    untold bigint DEFAULT 0 NOT NULL,
    created_at timestamp with time zone NOT NULL,
    updated_at timestamp with time zone NOT NULL,
    orphaned_at timestamp with time zone,
    removed_at timestamp with time zone,
    from_at timestamp with time zone,
    until_at timestamp with time zone,
    extras jsonb,
    features text[],
    CONSTRAINT schedule_finite CHECK ((isfinite(anchor_at) AND isfinite(next_at))),
    CONSTRAINT schedule_misfire_check CHECK ((misfire = ANY (ARRAY['skip'::text, 'once'::text, 'catchUp'::text]))),
    CONSTRAINT schedule_origin_check CHECK ((origin = ANY (ARRAY['annotation'::text, 'api'::text]))),
    CONSTRAINT schedule_overlap_check CHECK ((overlap = ANY (ARRAY['skip'::text, 'queue'::text, 'allow'::text]))),
    CONSTRAINT schedule_priority_check CHECK (((priority >= 0) AND (priority <= 4))),
    CONSTRAINT schedule_scope_check CHECK ((scope = ANY (ARRAY['cluster'::text, 'node'::text])))
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_analyze_scale_factor='0.05', autovacuum_vacuum_cost_delay='0');
CREATE SEQUENCE tenants.schedule_revision
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE tenants.signal (
    no bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL,
    payload json NOT NULL,
    at timestamp with time zone NOT NULL
);
CREATE TABLE tenants.signal_news (
    at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    signal text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    after uuid
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
ALTER TABLE ONLY tenants.signal_news REPLICA IDENTITY FULL;
ALTER TABLE tenants.signal ALTER COLUMN no ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME tenants.signal_no_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE tenants.step_commit (
    job_id uuid NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    claim_seq bigint NOT NULL
);
CREATE TABLE tenants.step_wait (
    job_id uuid NOT NULL,
    step text NOT NULL COLLATE pg_catalog."C",
    branch text NOT NULL COLLATE pg_catalog."C",
    signal text COLLATE pg_catalog."C",
    key text COLLATE pg_catalog."C",
    since timestamp with time zone,
    until timestamp with time zone
)
WITH (autovacuum_vacuum_scale_factor='0.02', autovacuum_vacuum_threshold='1000', autovacuum_vacuum_cost_delay='0');
CREATE TABLE tenants.tally (
    lane text NOT NULL,
    step_ms integer NOT NULL,
    slot integer NOT NULL,
    at timestamp with time zone NOT NULL,
    succeeded bigint NOT NULL,
    failed bigint NOT NULL,
    retried bigint NOT NULL,
    started bigint NOT NULL,
    timed bigint NOT NULL,
    wait_ms double precision NOT NULL,
    max_wait_ms double precision NOT NULL,
    duration_ms double precision NOT NULL,
    backlog bigint
)
WITH (fillfactor='70');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261228 FOR VALUES FROM ('2026-12-28 00:00:00+00') TO ('2026-12-29 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261229 FOR VALUES FROM ('2026-12-29 00:00:00+00') TO ('2026-12-30 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261230 FOR VALUES FROM ('2026-12-30 00:00:00+00') TO ('2026-12-31 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20261231 FOR VALUES FROM ('2026-12-31 00:00:00+00') TO ('2027-01-01 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270101 FOR VALUES FROM ('2027-01-01 00:00:00+00') TO ('2027-01-02 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270102 FOR VALUES FROM ('2027-01-02 00:00:00+00') TO ('2027-01-03 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270103 FOR VALUES FROM ('2027-01-03 00:00:00+00') TO ('2027-01-04 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270104 FOR VALUES FROM ('2027-01-04 00:00:00+00') TO ('2027-01-05 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270105 FOR VALUES FROM ('2027-01-05 00:00:00+00') TO ('2027-01-06 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270106 FOR VALUES FROM ('2027-01-06 00:00:00+00') TO ('2027-01-07 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270107 FOR VALUES FROM ('2027-01-07 00:00:00+00') TO ('2027-01-08 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270108 FOR VALUES FROM ('2027-01-08 00:00:00+00') TO ('2027-01-09 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270109 FOR VALUES FROM ('2027-01-09 00:00:00+00') TO ('2027-01-10 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270110 FOR VALUES FROM ('2027-01-10 00:00:00+00') TO ('2027-01-11 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270111 FOR VALUES FROM ('2027-01-11 00:00:00+00') TO ('2027-01-12 00:00:00+00');
ALTER TABLE ONLY ratchet.execution ATTACH PARTITION ratchet.execution_20270112 FOR VALUES FROM ('2027-01-12 00:00:00+00') TO ('2027-01-13 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261228 FOR VALUES FROM ('2026-12-28 00:00:00+00') TO ('2026-12-29 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261229 FOR VALUES FROM ('2026-12-29 00:00:00+00') TO ('2026-12-30 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261230 FOR VALUES FROM ('2026-12-30 00:00:00+00') TO ('2026-12-31 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20261231 FOR VALUES FROM ('2026-12-31 00:00:00+00') TO ('2027-01-01 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270101 FOR VALUES FROM ('2027-01-01 00:00:00+00') TO ('2027-01-02 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270102 FOR VALUES FROM ('2027-01-02 00:00:00+00') TO ('2027-01-03 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270103 FOR VALUES FROM ('2027-01-03 00:00:00+00') TO ('2027-01-04 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270104 FOR VALUES FROM ('2027-01-04 00:00:00+00') TO ('2027-01-05 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270105 FOR VALUES FROM ('2027-01-05 00:00:00+00') TO ('2027-01-06 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270106 FOR VALUES FROM ('2027-01-06 00:00:00+00') TO ('2027-01-07 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270107 FOR VALUES FROM ('2027-01-07 00:00:00+00') TO ('2027-01-08 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270108 FOR VALUES FROM ('2027-01-08 00:00:00+00') TO ('2027-01-09 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270109 FOR VALUES FROM ('2027-01-09 00:00:00+00') TO ('2027-01-10 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270110 FOR VALUES FROM ('2027-01-10 00:00:00+00') TO ('2027-01-11 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270111 FOR VALUES FROM ('2027-01-11 00:00:00+00') TO ('2027-01-12 00:00:00+00');
ALTER TABLE ONLY ratchet.job_history ATTACH PARTITION ratchet.job_history_20270112 FOR VALUES FROM ('2027-01-12 00:00:00+00') TO ('2027-01-13 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20261228 FOR VALUES FROM ('2026-12-28 00:00:00+00') TO ('2026-12-29 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20261229 FOR VALUES FROM ('2026-12-29 00:00:00+00') TO ('2026-12-30 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20261230 FOR VALUES FROM ('2026-12-30 00:00:00+00') TO ('2026-12-31 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20261231 FOR VALUES FROM ('2026-12-31 00:00:00+00') TO ('2027-01-01 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270101 FOR VALUES FROM ('2027-01-01 00:00:00+00') TO ('2027-01-02 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270102 FOR VALUES FROM ('2027-01-02 00:00:00+00') TO ('2027-01-03 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270103 FOR VALUES FROM ('2027-01-03 00:00:00+00') TO ('2027-01-04 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270104 FOR VALUES FROM ('2027-01-04 00:00:00+00') TO ('2027-01-05 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270105 FOR VALUES FROM ('2027-01-05 00:00:00+00') TO ('2027-01-06 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270106 FOR VALUES FROM ('2027-01-06 00:00:00+00') TO ('2027-01-07 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270107 FOR VALUES FROM ('2027-01-07 00:00:00+00') TO ('2027-01-08 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270108 FOR VALUES FROM ('2027-01-08 00:00:00+00') TO ('2027-01-09 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270109 FOR VALUES FROM ('2027-01-09 00:00:00+00') TO ('2027-01-10 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270110 FOR VALUES FROM ('2027-01-10 00:00:00+00') TO ('2027-01-11 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270111 FOR VALUES FROM ('2027-01-11 00:00:00+00') TO ('2027-01-12 00:00:00+00');
ALTER TABLE ONLY tenants.execution ATTACH PARTITION tenants.execution_20270112 FOR VALUES FROM ('2027-01-12 00:00:00+00') TO ('2027-01-13 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20261228 FOR VALUES FROM ('2026-12-28 00:00:00+00') TO ('2026-12-29 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20261229 FOR VALUES FROM ('2026-12-29 00:00:00+00') TO ('2026-12-30 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20261230 FOR VALUES FROM ('2026-12-30 00:00:00+00') TO ('2026-12-31 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20261231 FOR VALUES FROM ('2026-12-31 00:00:00+00') TO ('2027-01-01 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270101 FOR VALUES FROM ('2027-01-01 00:00:00+00') TO ('2027-01-02 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270102 FOR VALUES FROM ('2027-01-02 00:00:00+00') TO ('2027-01-03 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270103 FOR VALUES FROM ('2027-01-03 00:00:00+00') TO ('2027-01-04 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270104 FOR VALUES FROM ('2027-01-04 00:00:00+00') TO ('2027-01-05 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270105 FOR VALUES FROM ('2027-01-05 00:00:00+00') TO ('2027-01-06 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270106 FOR VALUES FROM ('2027-01-06 00:00:00+00') TO ('2027-01-07 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270107 FOR VALUES FROM ('2027-01-07 00:00:00+00') TO ('2027-01-08 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270108 FOR VALUES FROM ('2027-01-08 00:00:00+00') TO ('2027-01-09 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270109 FOR VALUES FROM ('2027-01-09 00:00:00+00') TO ('2027-01-10 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270110 FOR VALUES FROM ('2027-01-10 00:00:00+00') TO ('2027-01-11 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270111 FOR VALUES FROM ('2027-01-11 00:00:00+00') TO ('2027-01-12 00:00:00+00');
ALTER TABLE ONLY tenants.job_history ATTACH PARTITION tenants.job_history_20270112 FOR VALUES FROM ('2027-01-12 00:00:00+00') TO ('2027-01-13 00:00:00+00');
ALTER TABLE ONLY outside.call ALTER COLUMN no SET DEFAULT nextval('outside.call_no_seq'::regclass);
INSERT INTO outside.call VALUES
	(1, '01a2c1bf-9326-75ff-b1bb-f972de775317', 'a', '01a2c1bf-9326-75ff-b1bb-f972de775317:a', 'old'),
	(2, '01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'a', '01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325:a', 'old'),
	(3, '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge', '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d:charge', 'old'),
	(4, '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge:1', '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d:charge:1', 'old'),
	(5, '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge card #2 (50%)', '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d:charge card #2 (50%)', 'old'),
	(6, '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge café', '01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d:charge café', 'old'),
	(7, '01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'b', '01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325:b', 'old'),
	(8, '01a2c1bf-9377-7ea7-9491-b408fdacbe48', 'a', '01a2c1bf-9377-7ea7-9491-b408fdacbe48:a', 'old'),
	(9, '01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'c', '01a2c1bf-93a9-7927-9f8d-fa080db52abe:c', 'old'),
	(10, '01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'b', '01a2c1bf-93a9-7927-9f8d-fa080db52abe:b', 'old'),
	(11, '01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'a', '01a2c1bf-93a9-7927-9f8d-fa080db52abe:a', 'old'),
	(12, '01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'c', '01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325:c', 'old'),
	(13, '01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', 'a', '01a2c1bf-93ba-799f-953d-ccb0bbbe20cf:a', 'old'),
	(14, '01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'a', '01a2c1bf-93b7-72f0-9242-942c3f9851f2:a', 'old'),
	(15, '01a2c1bf-93b3-755d-bf57-4447fee92f05', 'a', '01a2c1bf-93b3-755d-bf57-4447fee92f05:a', 'old'),
	(16, '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'a', '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611:a', 'old'),
	(17, '01a2c1bf-9377-7ea7-9491-b408fdacbe48', 'b', '01a2c1bf-9377-7ea7-9491-b408fdacbe48:b', 'old'),
	(18, '01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'a', '01a2c1bf-93c6-7cea-a5f3-392a7662b881:a', 'old'),
	(19, '01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'e', '01a2c1bf-93a9-7927-9f8d-fa080db52abe:e', 'old'),
	(20, '01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', 'undo old a', '01a2c1bf-93ba-799f-953d-ccb0bbbe20cf:@undo a', 'old'),
	(21, '01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'b', '01a2c1bf-93b7-72f0-9242-942c3f9851f2:b', 'old'),
	(22, '01a2c1bf-93b3-755d-bf57-4447fee92f05', 'b', '01a2c1bf-93b3-755d-bf57-4447fee92f05:b', 'old'),
	(23, '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'b', '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611:b', 'old'),
	(24, '01a2c1bf-9403-702a-a2a2-ea46e27d76db', 'a', '01a2c1bf-9403-702a-a2a2-ea46e27d76db:a', 'old'),
	(25, '01a2c1bf-940d-7d99-acaa-c0f9e1cde535', 'a', '01a2c1bf-940d-7d99-acaa-c0f9e1cde535:a', 'old'),
	(26, '01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'c', '01a2c1bf-93b7-72f0-9242-942c3f9851f2:c', 'old'),
	(27, '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'c', '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611:c', 'old'),
	(28, '01a2c1bf-93b3-755d-bf57-4447fee92f05', 'c', '01a2c1bf-93b3-755d-bf57-4447fee92f05:c', 'old'),
	(29, '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'undo old c', '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611:@undo c', 'old'),
	(30, '01a2c1bf-93b3-755d-bf57-4447fee92f05', 'undo old c', '01a2c1bf-93b3-755d-bf57-4447fee92f05:@undo c', 'old'),
	(31, '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'undo old b', '01a2c1bf-93af-7c1a-b6bc-1e28df2ea611:@undo b', 'old'),
	(32, '01a2c1bf-9410-75ce-beda-478900000001', 'a', '01a2c1bf-9410-75ce-beda-478900000001:a', 'old'),
	(33, '01a2c1bf-93b3-755d-bf57-4447fee92f05', 'undo old b', '01a2c1bf-93b3-755d-bf57-4447fee92f05:@undo b', 'old'),
	(34, '01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'undo old c', '01a2c1bf-93b7-72f0-9242-942c3f9851f2:@undo c', 'old'),
	(35, '01a2c1bf-9447-7159-ab20-56fcad9a635f', 'a', '01a2c1bf-9447-7159-ab20-56fcad9a635f:a', 'old'),
	(36, '01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'undo old a', '01a2c1bf-93c6-7cea-a5f3-392a7662b881:@undo a', 'old'),
	(37, '01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'undo old b', '01a2c1bf-93b7-72f0-9242-942c3f9851f2:@undo b', 'old'),
	(38, '01a2c1bf-9410-75ce-beda-478900000002', 'a', '01a2c1bf-9410-75ce-beda-478900000002:a', 'old'),
	(39, '01a2c1bf-9410-75ce-beda-478900000003', 'a', '01a2c1bf-9410-75ce-beda-478900000003:a', 'old'),
	(40, '01a2c1bf-9487-7b4b-a4b9-b3e700000001', 'a', '01a2c1bf-9487-7b4b-a4b9-b3e700000001:a', 'old'),
	(41, '01a2c1bf-945a-78b1-8d36-baa000000001', 'a', '01a2c1bf-945a-78b1-8d36-baa000000001:a', 'old'),
	(42, '01a2c1bf-9487-7b4b-a4b9-b3e700000002', 'a', '01a2c1bf-9487-7b4b-a4b9-b3e700000002:a', 'old'),
	(43, '01a2c1bf-9410-75ce-beda-478900000003', 'b', '01a2c1bf-9410-75ce-beda-478900000003:b', 'old'),
	(44, '01a2c1bf-945a-78b1-8d36-baa000000001', 'b', '01a2c1bf-945a-78b1-8d36-baa000000001:b', 'old'),
	(45, '01a2c1bf-945a-78b1-8d36-baa000000001', 'c', '01a2c1bf-945a-78b1-8d36-baa000000001:c', 'old'),
	(46, '01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'a', '01a2c1bf-93c6-7cea-a5f3-392a7662b881.1.ca978112ca1bbdcafac231b39a23dc4d', 'old'),
	(47, '01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'b', '01a2c1bf-93c6-7cea-a5f3-392a7662b881.1.3e23e8160039594a33894f6564e1b134', 'old'),
	(48, '01a2c1bf-a460-7dd9-acbe-e453c49c8602', 'entry: moved', '{"ratchetSpool":1,"key":{"id":"689d7f4966d3d6ac","wrappedBy":"first","wrapped":"key.mg2kg9xmxo8TPGLw9IvZ21FEiKvePlFRUYRzsVRff-4EfgzfnW-d1Ek0Iab5y8adQovxpZ0c0Q72v3Te.HtlBhS9JAqIIZndBgxhIy_RUdIMGBawph8MWHhLwjuYu37JWv5yhxJsQQPX_Uxe7FYcD4D0nKzEI7H6M"},"checksum":"-kBCOI7uzvfus4J8q6X6xEzfJ70903L3EtM6B-fvdbQ","body":"ratchet.enc1.689d7f4966d3d6ac.6CB5wjUAfrgkWTGb.J-GpkVBdq6WhO25wPkLv6NCTlVeeqMDm6Sx8OZ0ZucdEyPA7GAi-CN5XihVLDShgX9Hn4Zqvm5EE7rwkKE_1z2x77fu8v0nBcYO1Eak06VUieXJOaWJCxSYbAQmgX89D-uI1X5FeZYVAblq_VKyVi_Ei_DrfR7V1MsPTeWhzBJ9yk5MTHGuvAU2OAb5eFl0KasKF7JD9KhLaxjo4yfQMbk9e7RdSK0LIVXvZin3fELCFCIX08biXJBjZ8w9n5SibcYdm01sqR1wdB48ALCDdZJpJOZW3800uao4WqxoPENSCGs__8_Nh7OuSWkdbtOhOJHtEqa4YvdT1xvMyLExLRRUmlq27zRYF1icoU3J0Wc6y6fLdUqT9e5a8lTHX25HJ9_IgCDOShfUuTeg3Zz0o2Xy1B0yJP2BRzkwjVvd2Lomp7lYEbpqnDFSchkr_2JrbK8myfDJ-VFnLMSNU0e6Eo_t1zj3gfPMAdmMM-75dyND1U_l8KhaMn9QdJPsf9TnIN-HrGoN8O9RZP6071RAOvmGoPGebv7qhuX4oNKIbpDXObFL-QN2VlJUs_QvBA2H_lKvdp3D0B5d18LUzxT90vAcag7Qbg2x2GVmyOwhdwdsBlyZ5xq_rRpybIUyJGnD9STZ32v2WbPHivNPa5N8a8ZUacAMlXB1fauCNIYLdHbF7sTXWO9CE3B2KYKuHMN6h_eUmobis766zawhIX509n1IyJA0xdF76pDb9Uphnqk9h0poVfK7m6roUopke24DBpen_Mi9Zl3SL2wWjWj_RS79js9315mOvw9oGJW6lh7fv2pmloKsiatFc9dI"}', 'old'),
	(49, '01a2c1bf-a6dd-7b30-9704-21c3a802f082', 'entry: in a transport', '{"ratchetSpool":1,"key":{"id":"cc01a55672097701","wrappedBy":"first","wrapped":"key.iP2R0GUURYhNdRPbi5a0__7thIbUUTMrRXV6iYS8Rx6DKgIoxJWw0xaEA6lXWHrb7oFnWfXtkL_lYA5d.po5U0Y9cKBRR6z6-2Oesm3LX51oikNUWkq8x2UfMfjNTfk8hSFldsPWanz8EaW2v22LBdtZ0FPmT3qRv"},"checksum":"iLjVDWurDn8JQc7xTGWlZ9-3xV0EEKYh8WsBclXQqFc","body":"ratchet.enc1.cc01a55672097701.dXI485gPYVKVikx6.txYnizpQ-hEwhQRlYqbAflGlsp3E7W0IUuDEDRjA7a76GiNW8GLmndmeKGibpf28G_oX1hjUgQv67KfBHrLVKYTjJDW9asj45SvE1ko-lEO4X9IS9U1eQH_v3ntpG045eRJeEGvq5QRs0Dmj4mxq6WpRLwPxpm1nAKXfFsunRHuKa6xq3IuVQ7ivHmW1U_3tnca2d-w7eTdhspvf4O91JeDQaHYm-jZXWmeppSWTLFKKgynKRNbf4WjM2LM1zxF9V0L1imkQRFqZRnGzSwgTMcgRxkLw055SvrAbzLJAi_laKgDmyJHeQ2oGWaKTfiA9sTn7Ip0DCPRCMMW7ckhrGlBTg-WfnLu9K4w5hXdLblYlDojuJdMCr2qRQ7FIOZhiHwixJHKZZIGoqGYfjNsVnzpVkmFufS_MVVL9a9ZcK8Tx-MSuI-GNdKBObN2lr-R55nDHAH5ThSgI1qDRG4kVYEdVG0iN0xWlX6_Hz4p-F5Bbh2_g6tvxx8539vwTTiL8b-hWyRpCU3ElvZprM1KwgScO1MQxNBoWFd9eNy5zMq_ppsMB4yzid1dO9-zEu_ujOkuVlHZTRn5khs4dcSBkPdd_dSozpmTrFd935AE3uCVgbYw4vxqUJUdFNqi6PtLGzFprU3XwZ4qeYL_lV7p0qPKApBdYAJqtp378yIX24FfnTGHb6sdeBCqebg5OFVKqU1YepqklM0LnhaYPnu_-p2j7ABPN1AdDq45LmOA9moljyGDbu7D8O4jPwa42KXv2Nzmum4rguoAmonp3aRUnRdx527q9bYxPliDlhIhhxEAAcnTo9GD6-MCmHYluF02zT2Kg0dtIVkcGH0rqHu8y67rJSfuejG8"}', 'old'),
	(50, '01a2c1bf-b2c5-7581-9c84-18a4cbf64aca', 'failed', '', 'old'),
	(51, '01a2c1bf-b366-7eb3-b0b0-7a836b7973ce', 'archived', '', 'old'),
	(52, '01a2c1bf-b3ca-79bc-9205-677eecf68579', 'ended', '', 'old'),
	(53, '01a2c1bf-b3f7-70ce-947d-981767fc0e4b', 'canceled', '', 'old'),
	(54, '01a2c1bf-b433-7d5a-b3e5-1ab4f7a3422d', 'running', '', 'old'),
	(55, '01a2c1bf-b49f-7a2b-a684-931f929d5b4f', 'running chunk', '', 'old'),
	(56, '01a2c1bf-b49f-7a2b-a684-9320af4f3aba', 'running chunk', '', 'old'),
	(57, '01a2c1bf-b49f-7a2b-a684-9321266bb2aa', 'running chunk', '', 'old'),
	(58, '01a2c1bf-b4e9-7ce9-9516-5126bea071a9', 'due for a trial', '', 'old'),
	(59, '01a2c1bf-b4ea-7560-a3f4-952fb788529c', 'due for a trial', '', 'old'),
	(60, '01a2c1bf-b53d-73d0-b974-f5f0281640c6', 'open breaker', '', 'old'),
	(61, '01a2c1bf-b53d-73d0-b974-f5ef291fe258', 'open breaker', '', 'old'),
	(62, '01a2c1bf-b56d-7dea-8a36-c5e67f02e665', 'one failure', '', 'old'),
	(63, '01a2c1bf-b59d-76cb-a6e0-49b6587e5dac', 'kept permit', '', 'old'),
	(64, '01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', 'first', '', 'old'),
	(65, '01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', 'second', '01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8.0.ec7a712b5b9e7578899a40f02e267cf9', 'old'),
	(66, '01a2c1bf-a460-7dd9-acbe-e453c49c8602', 'moved', '', 'old');
INSERT INTO ratchet.batch VALUES
	('01a2c1bf-945a-78b1-8d36-baa000000000', 'upgrade.workflow', '01a2c1bf-9403-702a-a2a2-ea46e27d76db', 0, false, 1, '2026-12-29 12:21:27.796939+00', true, true, false, 0, NULL, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000000', 'upgrade.workflow', '01a2c1bf-93ce-746d-bf13-920a5531b1ec', 0, false, 3, '2026-12-29 12:21:27.783519+00', true, true, false, 0, NULL, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000000', 'upgrade.workflow', NULL, 0, false, 2, '2026-12-29 12:21:27.827881+00', true, true, false, 0, NULL, NULL, NULL);
INSERT INTO ratchet.bucket VALUES
	('01a2c1bf-8d21-74da-9f15-37fa78f15df7', 'second-life', 2, 'default', NULL, 'standard', 'active', 1, '2026-12-29 12:21:25.927453+00', '2026-12-29 12:21:25.927454+00', NULL, NULL),
	('01a2c1bf-8d2a-76ee-8ce8-92991c548cee', 'second-life', 2, 'workflows', NULL, 'standard', 'active', 1, '2026-12-29 12:21:25.931005+00', '2026-12-29 12:21:25.931006+00', NULL, NULL),
	('01a2c1bf-8d2b-755c-9843-2f3e9c8bf85f', 'second-life', 2, 'ahead', NULL, 'standard', 'active', 1, '2026-12-29 12:21:25.931929+00', '2026-12-29 12:21:25.93193+00', NULL, NULL),
	('01a2c1bf-8d2c-7161-b638-d44562a02f26', 'second-life', 2, 'mail', 4, 'standard', 'active', 1, '2026-12-29 12:21:25.932784+00', '2026-12-29 12:21:25.932784+00', NULL, NULL),
	('01a2c1bf-8d2d-7674-9b35-abb961e9fdcf', 'second-life', 2, 'mail', 3, 'standard', 'active', 1, '2026-12-29 12:21:25.933716+00', '2026-12-29 12:21:25.933716+00', NULL, NULL),
	('01a2c1bf-8d33-7cdc-accf-3abbb15bcce6', 'second-life', 2, 'mail', 2, 'standard', 'active', 1, '2026-12-29 12:21:25.939897+00', '2026-12-29 12:21:25.939897+00', NULL, NULL),
	('01a2c1bf-8d34-7ead-855c-af9e40e70997', 'second-life', 2, 'mail', 1, 'standard', 'active', 1, '2026-12-29 12:21:25.941029+00', '2026-12-29 12:21:25.941029+00', NULL, NULL);
INSERT INTO ratchet.contender VALUES
	('01a2c1bf-8d2a-76ee-8ce8-92991c548cee', 8227654161385161399, 'workflows', '{0,1,2,3,4}', '{upgrade.sum,upgrade.flaky,upgrade.broken,upgrade.broken#failed,upgrade.hold,upgrade.nap,upgrade.parent,upgrade.ahead,often#recurring,rarely#recurring,upgrade.workflow,upgrade.ordered}', '{1,1,1,1,1,1,1,1,1,1,1,1}', '{"uses": [{"no": 1, "job": "upgrade.ordered", "shared": false, "shared_rate": false}], "rules": [{"name": "upgrade.ordered", "concurrency": 1}], "hashed_keys": true}', '{upgrade.ordered}', 900000, 1, NULL, NULL, '{context,debounce,expiry,schedule-dates,archive}');
INSERT INTO ratchet.dead_letter VALUES
	('01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', 'upgrade.workflow', 2100000001, 'workflows', 2, '2026-12-29 12:21:27.617876+00', '2026-12-29 12:21:27.610507+00', '{"workflow": "undone"}', 2, 'second-life', '2026-12-29 12:21:27.696757+00', '2026-12-29 12:21:27.771109+00', 'failed', 2, 1, 0, NULL, NULL, NULL, NULL, '{undone}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'upgrade.workflow', 2100000001, 'workflows', 2, '2026-12-29 12:21:27.608706+00', '2026-12-29 12:21:27.607828+00', '{"workflow": "undo failed"}', 2, 'second-life', '2026-12-29 12:21:27.862707+00', '2026-12-29 12:21:27.933182+00', 'failed', 2, 1, 0, NULL, NULL, NULL, NULL, '{"undo failed"}', NULL, NULL, NULL, 'UndoFailedError: UNDO_FAILED: undo failed: the compensation of step "b" threw [UNRECOVERABLE] UnrecoverableError: the service refuses. Fix the problem, and redrive the job to continue the undo. The undo started for this reason: [UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-959d-75b7-b1a7-82b759f7edcf', 'upgrade.broken', 1, 'default', 2, '2026-12-29 12:21:28.102087+00', '2026-12-29 12:21:28.093399+00', '{"n": 1}', 2, 'second-life', '2026-12-29 12:21:28.107795+00', '2026-12-29 12:21:28.111769+00', 'failed', 2, 2, 0, NULL, NULL, NULL, 'dead', '{kept}', NULL, NULL, NULL, 'Error: broken for good
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95a0-7fc0-8227-70f8041451ef', 'upgrade.broken', 1, 'default', 2, '2026-12-29 12:21:28.109153+00', '2026-12-29 12:21:28.096962+00', NULL, 2, 'second-life', '2026-12-29 12:21:28.114133+00', '2026-12-29 12:21:28.121016+00', 'failed', 2, 2, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'Error: broken for good
    at Handlers (app.js:1:1)', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO ratchet.departure VALUES
	(1, 'first-life', '{upgrade.sum,upgrade.flaky,upgrade.broken,upgrade.broken#failed,upgrade.hold,upgrade.nap,upgrade.parent,upgrade.ahead,often#recurring,rarely#recurring,upgrade.workflow,upgrade.ordered}', 'running', true, '2026-12-29 12:21:24.110726+00');
INSERT INTO ratchet.execution_20261229 VALUES
	('01a2c1bf-863b-7c60-98fb-866286384593', 1, 1, 'first-life', 'crashed', 'node first-life stopped; outcome unknown', '2026-12-29 12:21:24.225637+00', '2026-12-29 12:21:27.428156+00', NULL, NULL, NULL),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.48051+00', '2026-12-29 12:21:27.524592+00', NULL, NULL, NULL),
	('01a2c1bf-933f-7b10-9587-dd4851f223fc', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.489349+00', '2026-12-29 12:21:27.55786+00', NULL, NULL, NULL),
	('01a2c1bf-9349-7eca-84ae-729fae16ab18', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.504213+00', '2026-12-29 12:21:27.569896+00', NULL, NULL, NULL),
	('01a2c1bf-9356-76ea-bb68-40ae224ed685', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.518077+00', '2026-12-29 12:21:27.589257+00', NULL, NULL, NULL),
	('01a2c1bf-9326-75ff-b1bb-f972de775317', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.470058+00', '2026-12-29 12:21:27.596259+00', NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.534032+00', '2026-12-29 12:21:27.605124+00', NULL, NULL, NULL),
	('01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-29 12:21:27.619534+00', '2026-12-29 12:21:27.678996+00', NULL, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.47513+00', '2026-12-29 12:21:27.741083+00', NULL, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-29 12:21:27.627399+00', '2026-12-29 12:21:27.75684+00', NULL, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.599439+00', '2026-12-29 12:21:27.771109+00', NULL, NULL, NULL),
	('01a2c1bf-940d-7d99-acaa-c0f9e1cde535', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.762015+00', '2026-12-29 12:21:27.788055+00', NULL, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-29 12:21:27.619534+00', '2026-12-29 12:21:27.788055+00', NULL, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-29 12:21:27.619534+00', '2026-12-29 12:21:27.792311+00', NULL, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', 1, 1, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-29 12:21:27.619534+00', '2026-12-29 12:21:27.792311+00', NULL, NULL, NULL),
	('01a2c1bf-9403-702a-a2a2-ea46e27d76db', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.730505+00', '2026-12-29 12:21:27.821585+00', NULL, NULL, NULL),
	('01a2c1bf-93ce-746d-bf13-920a5531b1ec', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.684582+00', '2026-12-29 12:21:27.822989+00', NULL, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', 2, 2, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.825174+00', '2026-12-29 12:21:27.918242+00', NULL, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000002', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.88055+00', '2026-12-29 12:21:27.951026+00', NULL, NULL, NULL),
	('01a2c1bf-9447-7159-ab20-56fcad9a635f', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.868349+00', '2026-12-29 12:21:27.951026+00', NULL, NULL, NULL),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 2, 2, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.88055+00', '2026-12-29 12:21:27.959118+00', NULL, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', 2, 2, 'second-life', 'failed', '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', '2026-12-29 12:21:27.862707+00', '2026-12-29 12:21:27.924447+00', NULL, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000002', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.929514+00', '2026-12-29 12:21:27.990498+00', NULL, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 1, 1, 'second-life', 'waited', NULL, '2026-12-29 12:21:27.928734+00', '2026-12-29 12:21:28.022061+00', NULL, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', 4, 3, 'second-life', 'waited', NULL, '2026-12-29 12:21:28.01477+00', '2026-12-29 12:21:28.027711+00', NULL, NULL, NULL),
	('01a2c1bf-958c-7b05-b60a-cf55296c2d64', 1, 1, 'second-life', 'retried', 'Error: not yet
    at Handlers (app.js:1:1)', '2026-12-29 12:21:28.085733+00', '2026-12-29 12:21:28.089917+00', NULL, NULL, NULL),
	('01a2c1bf-9594-7142-a0cc-3e9be3479dac', 1, 1, 'second-life', 'snoozed', NULL, '2026-12-29 12:21:28.089677+00', '2026-12-29 12:21:28.096842+00', NULL, NULL, NULL),
	('01a2c1bf-959d-75b7-b1a7-82b759f7edcf', 1, 1, 'second-life', 'retried', 'Error: broken for good
    at Handlers (app.js:1:1)', '2026-12-29 12:21:28.095812+00', '2026-12-29 12:21:28.101087+00', NULL, NULL, NULL),
	('01a2c1bf-95a0-7fc0-8227-70f8041451ef', 1, 1, 'second-life', 'retried', 'Error: broken for good
    at Handlers (app.js:1:1)', '2026-12-29 12:21:28.100838+00', '2026-12-29 12:21:28.108153+00', NULL, NULL, NULL);
INSERT INTO ratchet.failure_handler VALUES
	('upgrade.broken', 'default', '2026-12-29 12:21:25.887616+00');
INSERT INTO ratchet.generation VALUES
	(true, 0, '2026-12-29 12:21:24.025734+00', NULL, '00000001', NULL, NULL);
INSERT INTO ratchet.idempotency_key VALUES
	('ended', '01a2c1bf-9585-70f8-9523-f3ea5c8d895b', '2027-01-28 12:21:28.070538+00'),
	('live', '01a2c1bf-95ad-7255-830b-e1d2815ea0c5', '2027-01-28 12:21:28.109957+00');
INSERT INTO ratchet.job VALUES
	('01a2c1bf-863b-7c60-98fb-866286384593', 'upgrade.hold', 1, 'default', 2, 1, '2026-12-29 12:21:24.202907+00', '2026-12-29 12:21:24.157058+00', '{"life": "first"}', 3, '01a2c1bf-8d21-74da-9f15-37fa78f15df7', '2026-12-29 12:21:27.451022+00', 2, 0, 1, NULL, NULL, NULL, 'crashed-once', '{kept}', NULL, NULL, '{"done": 1}', 'node first-life stopped; outcome unknown', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-933f-7b10-9587-dd4851f223fc', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.51034+00', '2026-12-29 12:21:27.487578+00', '{"workflow": "early signal"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"early signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'upgrade.workflow', 2100000001, 'workflows', 2, 1, '2026-12-29 12:21:27.600671+00', '2026-12-29 12:21:27.599944+00', '{"workflow": "undo cut off"}', 2, '01a2c1bf-8d2a-76ee-8ce8-92991c548cee', '2026-12-29 12:21:27.825174+00', 2, 0, 0, NULL, NULL, NULL, NULL, '{"undo cut off"}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 2, NULL),
	('01a2c1bf-9349-7eca-84ae-729fae16ab18', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2027-01-18 12:21:27.532837+00', '2026-12-29 12:21:27.498929+00', '{"workflow": "signal or timer"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"signal or timer"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9356-76ea-bb68-40ae224ed685', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.54119+00', '2026-12-29 12:21:27.516387+00', '{"workflow": "timer or signal"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"timer or signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9326-75ff-b1bb-f972de775317', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.565538+00', '2026-12-29 12:21:27.4637+00', '{"workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{sleep}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.565538+00', '2026-12-29 12:21:27.531882+00', '{"workflow": "long retry"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"long retry"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9377-7ea7-9491-b408fdacbe48', 'upgrade.workflow', 2100000001, 'workflows', 2, 1, '2026-12-29 12:21:27.586025+00', '2026-12-29 12:21:27.543195+00', '{"workflow": "cut off"}', 1, '01a2c1bf-8d2a-76ee-8ce8-92991c548cee', '2026-12-29 12:21:27.599439+00', 1, 0, 0, NULL, NULL, NULL, NULL, '{"cut off"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 1, NULL),
	('01a2c1bf-9430-7e30-a290-0da5d70e5efa', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-29 12:21:27.733228+00', '2026-12-29 12:21:27.733228+00', '{"queue": "behind a signal", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '40b85726-dc34-8d9a-7439-98c8e254cd0c', 1, '{"upgrade.ordered	behind a signal"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2027-01-18 12:21:27.690872+00', '2026-12-29 12:21:27.472168+00', '{"workflow": "long sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"long sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1, NULL),
	('01a2c1bf-9436-73a2-a1a5-e74492e23173', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-29 12:21:27.745512+00', '2026-12-29 12:21:27.745512+00', '{"queue": "behind a signal", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '40b85726-dc34-8d9a-7439-98c8e254cd0c', 1, '{"upgrade.ordered	behind a signal"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.659258+00', '2026-12-29 12:21:27.594815+00', '{"workflow": "parallel"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{parallel}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-940d-7d99-acaa-c0f9e1cde535', 'upgrade.ordered', 2100000001, 'workflows', 2, 3, '9999-01-01 00:00:00+00', '2026-12-29 12:21:27.704469+00', '{"queue": "behind a signal", "workflow": "gate"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"behind a signal"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '40b85726-dc34-8d9a-7439-98c8e254cd0c', 1, '{"upgrade.ordered	behind a signal"}', NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9460-7595-a661-0c3cef58069c', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-29 12:21:27.795482+00', '2026-12-29 12:21:27.795482+00', '{"queue": "behind a sleep", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '278298ef-1db0-1361-007e-4306883a23df', 1, '{"upgrade.ordered	behind a sleep"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000002', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.935465+00', '2026-12-29 12:21:27.698396+00', '{"workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2c1bf-93ce-746d-bf13-920a5531b1ec', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9447-7159-ab20-56fcad9a635f', 'upgrade.ordered', 2100000001, 'workflows', 2, 3, '2026-12-29 12:51:27.935465+00', '2026-12-29 12:21:27.763511+00', '{"queue": "behind a sleep", "workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"behind a sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '278298ef-1db0-1361-007e-4306883a23df', 1, '{"upgrade.ordered	behind a sleep"}', NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '9999-01-01 00:00:00+00', '2026-12-29 12:21:27.477061+00', '{"workflow": "signals"}', 2, NULL, NULL, 2, 0, 0, NULL, NULL, NULL, NULL, '{signals}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.901447+00', '2026-12-29 12:21:27.604534+00', '{"workflow": "undo at a retry"}', 2, NULL, NULL, 2, 0, 0, NULL, NULL, NULL, NULL, '{"undo at a retry"}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 2, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'upgrade.workflow', 2050000001, 'workflows', 2, 0, '2026-12-29 12:51:28.026371+00', '2026-12-29 12:21:27.622149+00', '{"workflow": "redriven"}', 4, NULL, NULL, 3, 0, 0, NULL, NULL, NULL, NULL, '{redriven}', NULL, NULL, NULL, '[UNRECOVERABLE] UnrecoverableError: out of stock
    at Handlers (app.js:1:1)', false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1, NULL),
	('01a2c1bf-9410-75ce-beda-478900000003', 'upgrade.workflow', 2100000001, 'workflows', 2, 1, '2026-12-29 12:21:27.787967+00', '2026-12-29 12:21:27.698396+00', '{"workflow": "cut off"}', 1, '01a2c1bf-8d2a-76ee-8ce8-92991c548cee', NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2c1bf-93ce-746d-bf13-920a5531b1ec', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 1, NULL),
	('01a2c1bf-95a6-7593-a8e5-e41eddd99940', 'upgrade.sum', 1, 'default', 2, 0, '2027-01-18 12:21:28.104698+00', '2026-12-29 12:21:28.104284+00', '{"a": 2, "b": 2}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, 'live', '{later}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95a2-78e6-9e81-46b80e22f3b6', 'upgrade.hold', 1, 'default', 2, 1, '2026-12-29 12:21:28.098905+00', '2026-12-29 12:21:28.098337+00', NULL, 1, '01a2c1bf-8d21-74da-9f15-37fa78f15df7', '2026-12-29 12:21:28.100838+00', 1, 0, 0, NULL, NULL, NULL, 'running', NULL, '{"trace": "def"}', NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95ad-7255-830b-e1d2815ea0c5', 'upgrade.sum', 1, 'default', 2, 0, '2027-01-18 12:21:28.109957+00', '2026-12-29 12:21:28.109446+00', '{"a": 3, "b": 3}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{later}', NULL, NULL, NULL, NULL, false, 'live', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95b2-72d8-b008-166b8aa8e04b', 'upgrade.sum', 1, 'default', 2, 2, '2026-12-29 13:21:28.117099+00', '2026-12-29 12:21:28.115592+00', NULL, 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95da-7523-9d00-db530fc60a70', 'upgrade.ahead', 1, 'ahead', 2, 1, '2026-12-29 12:21:28.156387+00', '2026-12-29 12:21:28.154726+00', '{"hold": true}', 1, '01a2c1bf-8d2b-755c-9843-2f3e9c8bf85f', '2026-12-29 12:21:28.174659+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95da-7523-9d00-db54c652ef9a', 'upgrade.ahead', 1, 'ahead', 2, 1, '2026-12-29 12:21:28.156387+00', '2026-12-29 12:21:28.154726+00', '{"hold": true}', 1, '01a2c1bf-8d2b-755c-9843-2f3e9c8bf85f', '2026-12-29 12:21:28.174659+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-9616-7aa6-908d-a6840d64640d', 'upgrade.sum', 1, 'mail', 2, 0, '2026-12-29 12:21:28.216285+00', '2026-12-29 12:21:28.215153+00', '{"a": 5, "b": 5}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-9619-754b-9a9a-0d494760d02e', 'upgrade.next', 1, 'default', 2, 0, '2026-12-29 12:21:28.217621+00', '2026-12-29 12:21:28.217112+00', '{"since": "before"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, 'next', NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95da-7523-9d00-db5507218aec', 'upgrade.ahead', 1, 'ahead', 2, 0, '2026-12-29 12:21:28.156387+00', '2026-12-29 12:21:28.154726+00', '{"hold": false}', 2, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95da-7523-9d00-db56fd3d77bd', 'upgrade.ahead', 1, 'ahead', 2, 0, '2026-12-29 12:21:28.156387+00', '2026-12-29 12:21:28.154726+00', '{"hold": false}', 2, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2027-01-18 12:21:28.019128+00', '2026-12-29 12:21:27.770758+00', '{"workflow": "long sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2c1bf-9403-702a-a2a2-ea46e27d76db', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1, NULL),
	('01a2c1bf-9403-702a-a2a2-ea46e27d76db', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '9999-01-01 00:00:00+00', '2026-12-29 12:21:27.684468+00', '{"workflow": "canceled batch"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{"canceled batch"}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1, NULL),
	('01a2c1bf-93ce-746d-bf13-920a5531b1ec', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '9999-01-01 00:00:00+00', '2026-12-29 12:21:27.632393+00', '{"workflow": "batch"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{batch}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, 1, NULL),
	('01a2c1bf-947d-72a8-942f-27a56c7a42d0', 'upgrade.ordered', 1, 'workflows', 2, 3, '2026-12-29 12:21:27.806833+00', '2026-12-29 12:21:27.806833+00', '{"queue": "behind a sleep", "workflow": "quick"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a sleep"}', NULL, NULL, NULL, NULL, false, NULL, NULL, '278298ef-1db0-1361-007e-4306883a23df', 1, '{"upgrade.ordered	behind a sleep"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000002', 'upgrade.workflow', 2100000001, 'workflows', 2, 0, '2026-12-29 12:51:27.970718+00', '2026-12-29 12:21:27.816243+00', '{"workflow": "sleep"}', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '01a2c1bf-9487-7b4b-a4b9-b3e700000000', NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-9aec-7bea-8420-f20f01b1237a', 'upgrade.hold', 1, 'default', 2, 1, '2026-12-29 12:21:29.177+00', '2026-12-29 12:21:29.457458+00', '{}', 1, '01a2c1bf-8d21-74da-9f15-37fa78f15df7', '2026-12-29 12:21:29.466618+00', 1, 0, 0, 0, NULL, NULL, 'q', NULL, '{"ratchet:missed": 0, "ratchet:schedule": "queue", "ratchet:scheduledFor": "2026-12-29T12:21:29.177Z"}', NULL, '{"done": 1}', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-ab11-7d75-91ab-3fa9e322e3a9', 'ratchet.spool.tenants:tenants', 1, 'spool', 2, 0, '2026-12-29 12:21:33.59333+00', '2026-12-29 12:21:33.586685+00', NULL, 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{01a2c1bf-a917-7455-ae66-6bfed067375d}', NULL, NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO ratchet.job_history_20261229 VALUES
	('01a2c1bf-9410-75ce-beda-478900000001', 'upgrade.workflow', 2100000001, 'workflows', 2, 'succeeded', '2026-12-29 12:21:27.787967+00', '2026-12-29 12:21:27.698396+00', '{"workflow": "quick"}', 1, 'second-life', '2026-12-29 12:21:27.869842+00', '2026-12-29 12:21:27.901837+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2c1bf-93ce-746d-bf13-920a5531b1ec', NULL, '"old a"', NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000001', 'upgrade.workflow', 2100000001, 'workflows', 2, 'succeeded', '2026-12-29 12:21:27.848186+00', '2026-12-29 12:21:27.816243+00', '{"workflow": "quick"}', 1, 'second-life', '2026-12-29 12:21:27.93628+00', '2026-12-29 12:21:27.947829+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2c1bf-9487-7b4b-a4b9-b3e700000000', NULL, '"old a"', NULL),
	('01a2c1bf-9585-70f8-9523-f3ea5c8d895b', 'upgrade.sum', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.070538+00', '2026-12-29 12:21:28.069351+00', '{"a": 1, "b": 2}', 1, 'second-life', '2026-12-29 12:21:28.073131+00', '2026-12-29 12:21:28.076156+00', 1, 0, 0, NULL, NULL, '{kept}', NULL, NULL, NULL, '{"sum": 3}', NULL),
	('01a2c1bf-9588-7b8b-86d6-87b98b7e9433', 'upgrade.sum', 1, 'default', 3, 'succeeded', '2026-12-29 12:21:28.073657+00', '2026-12-29 12:21:28.072411+00', NULL, 1, 'second-life', '2026-12-29 12:21:28.078578+00', '2026-12-29 12:21:28.087541+00', 1, 0, 0, NULL, NULL, NULL, '{"trace": "abc"}', NULL, NULL, '{"sum": 103, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}', NULL),
	('01a2c1bf-958c-7b05-b60a-cf55296c2d64', 'upgrade.flaky', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.090917+00', '2026-12-29 12:21:28.076963+00', '{}', 2, 'second-life', '2026-12-29 12:21:28.095812+00', '2026-12-29 12:21:28.101087+00', 2, 1, 0, NULL, NULL, NULL, NULL, NULL, NULL, '"at last"', NULL),
	('01a2c1bf-9598-754d-9d89-0051b2715468', 'upgrade.parent', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.09269+00', '2026-12-29 12:21:28.088526+00', '{}', 1, 'second-life', '2026-12-29 12:21:28.095812+00', '2026-12-29 12:21:28.111769+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '{"child": "01a2c1bf-95a4-7618-b0bb-d9a3abd03d25"}', NULL),
	('01a2c1bf-95a4-7618-b0bb-d9a3abd03d25', 'upgrade.sum', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.10371+00', '2026-12-29 12:21:28.101271+00', '{"a": 1, "b": 1}', 1, 'second-life', '2026-12-29 12:21:28.107795+00', '2026-12-29 12:21:28.111769+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2c1bf-9598-754d-9d89-0051b2715468', NULL, '{"sum": 2}', NULL),
	('01a2c1bf-95b0-73cb-9e9d-8d420c1ea693', 'upgrade.broken#failed', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.111769+00', '2026-12-29 12:21:28.111769+00', '{"job": {"id": "01a2c1bf-959d-75b7-b1a7-82b759f7edcf", "lane": "default", "name": "upgrade.broken", "node": "second-life", "tags": ["kept"], "crashes": 0, "version": 1, "failedAt": "2026-12-29T12:21:28.111769+00:00", "failures": 2, "metadata": null, "priority": 2, "createdAt": "2026-12-29T12:21:28.093399+00:00", "executions": 2, "businessKey": "dead"}, "error": "Error: broken for good\n    at Handlers (app.js:1:1)", "payload": {"n": 1}}', 1, 'second-life', '2026-12-29 12:21:28.114133+00', '2026-12-29 12:21:28.121016+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2c1bf-959d-75b7-b1a7-82b759f7edcf', NULL, '"told of 01a2c1bf-959d-75b7-b1a7-82b759f7edcf"', NULL),
	('01a2c1bf-95b9-786c-b23c-1334b9c3f598', 'upgrade.broken#failed', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.121016+00', '2026-12-29 12:21:28.121016+00', NULL, 1, 'second-life', '2026-12-29 12:21:28.125966+00', '2026-12-29 12:21:28.131913+00', 1, 0, 0, NULL, NULL, NULL, NULL, '01a2c1bf-95a0-7fc0-8227-70f8041451ef', NULL, '"told of 01a2c1bf-95a0-7fc0-8227-70f8041451ef"', NULL),
	('01a2c1bf-95c5-7779-8a61-73fa52ddafbd', 'upgrade.sum', 1, 'default', 2, 'canceled', '2026-12-29 13:21:28.133834+00', '2026-12-29 12:21:28.133145+00', '{"a": 0, "b": 0}', 0, NULL, NULL, '2026-12-29 12:21:28.146068+00', 0, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95d2-710d-9943-ecbd4488c55c', 'upgrade.ahead', 1, 'ahead', 2, 'succeeded', '2026-12-29 12:21:28.147598+00', '2026-12-29 12:21:28.147111+00', '{"hold": false}', 1, 'second-life', '2026-12-29 12:21:28.147598+00', '2026-12-29 12:21:28.150274+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-95d3-7b35-a626-451d161ef15f', 'upgrade.ahead', 1, 'ahead', 2, 'succeeded', '2026-12-29 12:21:28.147598+00', '2026-12-29 12:21:28.147111+00', '{"hold": false}', 1, 'second-life', '2026-12-29 12:21:28.147598+00', '2026-12-29 12:21:28.150274+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-9594-7142-a0cc-3e9be3479dac', 'upgrade.nap', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.196842+00', '2026-12-29 12:21:28.084238+00', '{}', 2, 'second-life', '2026-12-29 12:21:28.204797+00', '2026-12-29 12:21:28.208959+00', 2, 0, 0, NULL, NULL, NULL, NULL, NULL, NULL, '"rested"', NULL),
	('01a2c1bf-9aec-7bea-8420-f20b09713d5e', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:26.131+00', '2026-12-29 12:21:29.457458+00', NULL, 1, 'second-life', '2026-12-29 12:21:29.466618+00', '2026-12-29 12:21:29.469403+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 1, "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-29T12:21:26.131Z"}', NULL, NULL, NULL, NULL),
	('01a2c1bf-9aec-7bea-8420-f20ca7c54472', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:27.131+00', '2026-12-29 12:21:29.47612+00', NULL, 1, 'second-life', '2026-12-29 12:21:29.48046+00', '2026-12-29 12:21:29.483272+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 0, "ratchet:previous": "2026-12-29T12:21:26.131Z", "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-29T12:21:27.131Z"}', NULL, NULL, NULL, NULL),
	('01a2c1bf-9aec-7bea-8420-f20dca943aa7', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:28.131+00', '2026-12-29 12:21:29.484592+00', NULL, 1, 'second-life', '2026-12-29 12:21:29.490975+00', '2026-12-29 12:21:29.492885+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 0, "ratchet:previous": "2026-12-29T12:21:27.131Z", "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-29T12:21:28.131Z"}', NULL, NULL, NULL, NULL),
	('01a2c1bf-9aec-7bea-8420-f20e62d87e21', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:29.131+00', '2026-12-29 12:21:29.49393+00', NULL, 1, 'second-life', '2026-12-29 12:21:29.495764+00', '2026-12-29 12:21:29.498122+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 0, "ratchet:previous": "2026-12-29T12:21:28.131Z", "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-29T12:21:29.131Z"}', NULL, NULL, NULL, NULL),
	('01a2c1bf-9d96-7ae3-bb1b-648c96485b6a', 'often#recurring', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:30.131+00', '2026-12-29 12:21:30.135365+00', NULL, 1, 'second-life', '2026-12-29 12:21:30.140916+00', '2026-12-29 12:21:30.142642+00', 1, 0, 0, NULL, NULL, '{kept}', '{"ratchet:missed": 0, "ratchet:previous": "2026-12-29T12:21:29.131Z", "ratchet:schedule": "often", "ratchet:scheduledFor": "2026-12-29T12:21:30.131Z"}', NULL, NULL, NULL, NULL);
INSERT INTO ratchet.job_payload VALUES
	('01a2c1bf-9588-7b8b-86d6-87b98b7e9433', '{"a": 101, "b": 2, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2c1bf-95a0-7fc0-8227-70f8041451ef', '{"n": 2, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2c1bf-95a2-78e6-9e81-46b80e22f3b6', '{"text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2c1bf-95b2-72d8-b008-166b8aa8e04b', '{"a": 4, "b": 4, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}'),
	('01a2c1bf-95b9-786c-b23c-1334b9c3f598', '{"job": {"id": "01a2c1bf-95a0-7fc0-8227-70f8041451ef", "lane": "default", "name": "upgrade.broken", "node": "second-life", "tags": null, "crashes": 0, "version": 1, "failedAt": "2026-12-29T12:21:28.121016+00:00", "failures": 2, "metadata": null, "priority": 2, "createdAt": "2026-12-29T12:21:28.096962+00:00", "executions": 2, "businessKey": null}, "error": "Error: broken for good\n    at Handlers (app.js:1:1)", "payload": {"n": 2, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}}'),
	('01a2c1bf-ab11-7d75-91ab-3fa9e322e3a9', '{"ids": ["01a2c1bf-a917-7455-ae66-6bfed067375d"], "entry": "{\"ratchetSpool\":1,\"key\":{\"id\":\"a83b6fc5c6c74f67\",\"wrappedBy\":\"first\",\"wrapped\":\"key.3z0djwJ1yDKKthufcAXmzuS7OL6aqfTHN50oZ8V1OJNA9rWxGOFHUudB9yuz_czckT_aZo6WwJr-0OCD.l1NaikpwBIU49TlOAP_rUTG5aL27SXxnbSoallSeyx1pGlg2TEeDa0rBK-E5U1bHYyXrtGIbiU0xvAiq\"},\"checksum\":\"bkljg4RBsFYrPZMZMNYAJrajom__sMxeQ_ymb8TrFmQ\",\"body\":\"ratchet.enc1.a83b6fc5c6c74f67.tj1lmWJ-cgWrnpbW.mbzZbq_yOxjDxLEtuHrjJyanSSlVhMTDC_xvbY2CT13D5qd-7AofL7FfBH3oZEij7d-fHU8UR_rF3FDR4vSr4l9sFkEH-Kb0sDKhOIWNAoPRCUUk2q_hDEaTPqVFj3T9vddPkfkpVf01nlEAnzJtUUlIaTq3G288lUK_ia8OBl16JGs8nJBv7f38BizjnK0nJS_Rc1_aE3Dp6gqxwZ-c9dSkCXdEj28CfIwRkkn-vD8FN0z08tpxtOSdaEVFJOUfxacQyOWXlTuMlR_MyM0wTOzxOmy7F2uhVbYRMBbNUxVFyO23Y6SGLyFext_MzlXWy4Zkg7AQr5lumSCv5uJgvTWdVrCQjLRBPE8Z_WAv5JPgAxv65GGv2F-X9r5Vse-Zso96GWY2r5lannX0elqIFIxqHP_6QgnOK_YlYWTd64PYe2ktku5pIHqRi99lywEpQ0r-E4VZpg-Uu2oBIlac5i5j5KR0CjNEohGyZ63W72X0TXWDzaVV2VtlaaDKgD8vlmDkcFCReyReRpjiL-G9b9PROYXC3xwcoFisCGa5HB326zj81AWvuItDRBb5ryhUIKUyp5NRKXGvltcTuDXEKDzoOvne6CklgJZfisi1nVA8CJMsDTxY1vueQES3sDNgOlq-5D86UO2bTFM87we9cGvVq4mNfWKKCNs5Fp06Xh2bPWvITnjp7NjOUhjh8laX0io1jlAtHfx1neEynq19ENHJCL85ELd9ImaLAEKJdHICeUjVyr4z_zHDRnF2FFKB8ClpBN7ZtgbW_2U7UAdCwHRNo-eTLuaJvSpLzch32UH5jqdNsqnb824JTAEH-PiZ9BqPvWgplvWdY-N7oR-nR4c\"}", "putAtMs": 3305.214504}');
INSERT INTO ratchet.lane VALUES
	('mail', '2026-12-29 12:21:28.210663+00', '{0}');
INSERT INTO ratchet.lease VALUES
	('ratchet:retention', 'first-life', 1, '2026-12-29 12:26:24.169308+00'),
	('ratchet:sweeps', 'first-life', 1, '2026-12-29 12:22:18.265261+00'),
	('ratchet:recurring', 'second-life', 2, '2026-12-29 12:21:33.180288+00');
INSERT INTO ratchet.limit_rule VALUES
	('upgrade.ordered', '{"jobs": ["upgrade.ordered"], "keyed": {"rateLimit": true, "concurrency": true}, "concurrency": 1}', '2026-12-29 12:21:25.955646+00', NULL, NULL, NULL, NULL, false);
INSERT INTO ratchet.line VALUES
	('40b85726-dc34-8d9a-7439-98c8e254cd0c', 1336894268378900119, '01a2c1bf-940d-7d99-acaa-c0f9e1cde535', '(0,62)', 'upgrade.ordered', 1, 'workflows', 2, '{"upgrade.ordered	behind a signal"}', NULL, true, '2026-12-29 12:21:27.730966+00', '9999-01-01 00:00:00+00', '9999-01-01 00:00:00+00', 1),
	('278298ef-1db0-1361-007e-4306883a23df', 1336894268378900119, '01a2c1bf-9447-7159-ab20-56fcad9a635f', '(0,69)', 'upgrade.ordered', 1, 'workflows', 2, '{"upgrade.ordered	behind a sleep"}', NULL, true, '2026-12-29 12:21:27.857766+00', '2026-12-29 12:51:27.935465+00', '2026-12-29 12:51:27.935465+00', 1);
INSERT INTO ratchet.live_generation VALUES
	(0, 33540);
INSERT INTO ratchet.migration VALUES
	(1, 'one-node', 1, '2026-12-29 12:21:23.847177+00'),
	(2, 'job-control', 1, '2026-12-29 12:21:23.847177+00'),
	(3, 'many-nodes', 3, '2026-12-29 12:21:23.847177+00'),
	(4, 'keys-of-ended-jobs', 3, '2026-12-29 12:21:23.847177+00'),
	(5, 'recurring-schedules', 3, '2026-12-29 12:21:23.847177+00'),
	(6, 'buckets', 3, '2026-12-29 12:21:23.847177+00'),
	(7, 'identities', 3, '2026-12-29 12:21:23.847177+00'),
	(8, 'held-occurrences', 3, '2026-12-29 12:21:23.847177+00'),
	(9, 'operations', 3, '2026-12-29 12:21:23.847177+00'),
	(10, 'limits', 3, '2026-12-29 12:21:23.847177+00'),
	(11, 'steps', 3, '2026-12-29 12:21:23.847177+00'),
	(12, 'replay', 3, '2026-12-29 12:21:23.847177+00'),
	(13, 'woken jobs', 3, '2026-12-29 12:21:23.847177+00'),
	(14, 'permits', 3, '2026-12-29 12:21:23.847177+00'),
	(15, 'generations', 3, '2026-12-29 12:21:23.847177+00'),
	(16, 'insert job', 3, '2026-12-29 12:21:23.847177+00'),
	(17, 'sql enqueue', 3, '2026-12-29 12:21:23.847177+00'),
	(18, 'job options', 3, '2026-12-29 12:21:23.847177+00'),
	(19, 'data keys and archive', 3, '2026-12-29 12:21:23.847177+00');
INSERT INTO ratchet.node VALUES
	('second-life', 2, 'host', 1, 'unknown', '{default,workflows,ahead,mail}', '{upgrade.sum,upgrade.flaky,upgrade.broken,upgrade.broken#failed,upgrade.hold,upgrade.nap,upgrade.parent,upgrade.ahead,often#recurring,rarely#recurring,upgrade.workflow,upgrade.ordered}', 'running', '2026-12-29 12:21:25.886469+00', '2026-12-29 12:21:29.794441+00', 8, 67, 'b80533ca-ab79-4801-86f3-7a1e457e7244', '{often,rarely}', 2000, '{"mail": [0]}', false, NULL, '{"lanes": [{"lane": "default", "reserved": 0, "concurrency": 10}, {"lane": "workflows", "reserved": 0, "concurrency": 10}, {"lane": "ahead", "reserved": 0, "concurrency": 2}, {"lane": "mail", "reserved": 0, "concurrency": 10}], "slots": 10, "steps": true, "process": "b80533ca-ab79-4801-86f3-7a1e457e7244", "versions": [1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1], "hashedKeys": true, "permitGraceMs": 60000}', '{"pooled":false,"clockMs":1798546889726,"runningMs":{"01a2c1bf-9410-75ce-beda-478900000003/1":1798},"awaitingTransaction":[],"aborted":[],"hung":[],"blocked":[],"lagMs":18,"faults":[],"diesOnSignal":false}', '2026-12-29 12:21:29.727752+00', '{context,debounce,expiry,schedule-dates,archive}', 2);
INSERT INTO ratchet.occurrence VALUES
	('often', '2026-12-29 12:21:26.131+00', '2026-12-29 12:21:26.131+00', 1, 'enqueued', false, 1, 0, '01a2c1bf-9aec-7bea-8420-f20b09713d5e', NULL, '2026-12-29 12:21:29.457458+00', NULL, NULL, NULL, true),
	('queue', '2026-12-29 12:21:29.177+00', '2026-12-29 12:21:29.177+00', 1, 'enqueued', false, 0, 0, '01a2c1bf-9aec-7bea-8420-f20f01b1237a', NULL, '2026-12-29 12:21:29.457458+00', NULL, NULL, NULL, true),
	('often', '2026-12-29 12:21:25.131+00', '2026-12-29 12:21:25.131+00', 1, 'missed', false, 0, 0, NULL, NULL, '2026-12-29 12:21:29.457458+00', NULL, NULL, NULL, true),
	('often', '2026-12-29 12:21:27.131+00', '2026-12-29 12:21:27.131+00', 1, 'enqueued', false, 0, 0, '01a2c1bf-9aec-7bea-8420-f20ca7c54472', NULL, '2026-12-29 12:21:29.47612+00', NULL, NULL, NULL, true),
	('often', '2026-12-29 12:21:28.131+00', '2026-12-29 12:21:28.131+00', 1, 'enqueued', false, 0, 0, '01a2c1bf-9aec-7bea-8420-f20dca943aa7', NULL, '2026-12-29 12:21:29.484592+00', NULL, NULL, NULL, true),
	('often', '2026-12-29 12:21:29.131+00', '2026-12-29 12:21:29.131+00', 1, 'enqueued', false, 0, 0, '01a2c1bf-9aec-7bea-8420-f20e62d87e21', NULL, '2026-12-29 12:21:29.49393+00', NULL, NULL, NULL, true),
	('often', '2026-12-29 12:21:30.131+00', '2026-12-29 12:21:30.131+00', 1, 'enqueued', false, 0, 0, '01a2c1bf-9d96-7ae3-bb1b-648c96485b6a', NULL, '2026-12-29 12:21:30.135365+00', NULL, NULL, NULL, true),
	('queue', '2026-12-29 12:21:30.177+00', '2026-12-29 12:21:30.177+00', 1, 'waiting', false, 0, 0, '01a2c1bf-9dc4-7068-9d48-2aca20273b37', NULL, '2026-12-29 12:21:30.181487+00', NULL, NULL, NULL, false);
INSERT INTO ratchet.schedule VALUES
	('rarely', 2, 'rarely', '0 3 * * *', 'Europe/Lisbon', 'annotation', 'Handlers.rarely', 'rarely#recurring', 1, 'default', 2, NULL, NULL, NULL, NULL, '{}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-29 12:21:24.131+00', '2026-12-30 03:00:00+00', NULL, 0, 0, '2026-12-29 12:21:24.137+00', '2026-12-29 12:21:24.137+00', NULL, NULL, NULL, NULL, NULL, NULL),
	('minutes', 3, 'minutes', '*/5 * * * *', 'UTC', 'api', NULL, 'upgrade.sum', 1, 'default', 2, '{"a": 6, "b": 6}', 0, NULL, NULL, '{}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-29 12:21:28.161+00', '2026-12-29 12:25:00+00', NULL, 0, 0, '2026-12-29 12:21:28.167+00', '2026-12-29 12:21:28.167+00', NULL, NULL, NULL, NULL, NULL, NULL),
	('paused', 6, 'paused', '@every 1s', 'UTC', 'api', NULL, 'upgrade.sum', 1, 'default', 2, '{"a": 7, "b": 7, "text": "large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large large "}', 0, NULL, NULL, '{}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, true, NULL, '2026-12-29 12:21:28.187+00', NULL, NULL, 0, 0, '2026-12-29 12:21:28.189+00', '2026-12-29 12:21:28.205+00', NULL, NULL, NULL, NULL, NULL, NULL),
	('often', 1, 'often', '@every 1s', 'UTC', 'annotation', 'Handlers.often', 'often#recurring', 1, 'default', 2, NULL, NULL, NULL, NULL, '{kept}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-29 12:21:24.131+00', '2026-12-29 12:21:31.131+00', '2026-12-29 12:21:30.131+00', 5, 0, '2026-12-29 12:21:24.137+00', '2026-12-29 12:21:24.137+00', NULL, NULL, NULL, NULL, NULL, NULL),
	('queue', 4, 'queue', '@every 1s', 'UTC', 'api', NULL, 'upgrade.hold', 1, 'default', 2, '{}', 0, NULL, NULL, '{}', 'once', NULL, 'queue', 0, 'cluster', 'q', true, false, NULL, '2026-12-29 12:21:28.177+00', '2026-12-29 12:21:31.177+00', '2026-12-29 12:21:29.177+00', 2, 0, '2026-12-29 12:21:28.179+00', '2026-12-29 12:21:28.179+00', NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO ratchet.signal OVERRIDING SYSTEM VALUE VALUES
	(1, 'upgrade.go', 'signals', '1', '"old 1"', '2026-12-29 12:21:27.864653+00'),
	(2, 'upgrade.go', 'signals', '2', '"old 2"', '2026-12-29 12:21:27.866184+00'),
	(3, 'upgrade.go', 'early signal', '01a2c1bf-94bd-772b-b54e-2b55afd645dd', '"old"', '2026-12-29 12:21:27.870055+00');
INSERT INTO ratchet.step VALUES
	('01a2c1bf-933f-7b10-9587-dd4851f223fc', 'nap', 1, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.51034+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9326-75ff-b1bb-f972de775317', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.483763+00', '2026-12-29 12:21:27.51491+00', 1, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.486389+00', '2026-12-29 12:21:27.532837+00', 1, NULL, NULL),
	('01a2c1bf-9349-7eca-84ae-729fae16ab18', 'either', 1, 'wait', 'open', '[{"branch":"go","signal":"upgrade.go","key":"signal or timer","sinceMs":0},{"branch":"late","delayMs":1728000000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.532837+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9326-75ff-b1bb-f972de775317', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.54119+00', '2026-12-29 12:21:27.54119+00', 2, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'a stays', 2, 'commit', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.54119+00', '2026-12-29 12:21:27.54119+00', 2, NULL, NULL),
	('01a2c1bf-9356-76ea-bb68-40ae224ed685', 'either', 1, 'wait', 'open', '[{"branch":"go","signal":"upgrade.go","key":"nobody","sinceMs":0},{"branch":"late","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.54119+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9326-75ff-b1bb-f972de775317', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.565538+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge', 1, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.550421+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge', 5, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.565538+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge:1', 2, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.549393+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge:1', 6, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.565538+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'b', 3, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.565538+00', '2026-12-29 12:21:27.592913+00', 3, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge café', 4, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.566083+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge café', 7, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.592913+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', 'charge card #2 (50%)', 3, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.550297+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge card #2 (50%)', 8, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.592913+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9377-7ea7-9491-b408fdacbe48', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.615184+00', '2026-12-29 12:21:27.622805+00', 1, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'c', 4, 'step', 'failed', '{"name":"UnrecoverableError","message":"the service refuses","code":"UNRECOVERABLE"}', '[UNRECOVERABLE] UnrecoverableError: the service refuses
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.613751+00', '2026-12-29 12:21:27.622805+00', 1, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'b', 3, 'step', 'succeeded', '"old b"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.613756+00', '2026-12-29 12:21:27.622805+00', 2, NULL, NULL),
	('01a2c1bf-9377-7ea7-9491-b408fdacbe48', 'b', 2, 'step', 'open', NULL, NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.636084+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.623189+00', '2026-12-29 12:21:27.646112+00', 3, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'c', 4, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.606884+00', '2026-12-29 12:21:27.649656+00', 4, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'nap', 5, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.659258+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.636084+00', '2026-12-29 12:21:27.659258+00', 1, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.636186+00', '2026-12-29 12:21:27.670787+00', 1, NULL, NULL),
	('01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.678996+00', '2026-12-29 12:21:27.678996+00', NULL, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.637344+00', '2026-12-29 12:21:27.689628+00', 1, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.636841+00', '2026-12-29 12:21:27.689747+00', 1, NULL, NULL),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'nap', 5, 'wait', 'open', '[{"branch":"time","delayMs":1728000000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.690872+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'e', 6, 'step', 'succeeded', '"old e"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.68719+00', '2026-12-29 12:21:27.725419+00', 4, NULL, NULL),
	('01a2c1bf-93ce-746d-bf13-920a5531b1ec', 'children', 1, 'batch', 'open', '{"batchId":"01a2c1bf-9410-75ce-beda-478900000000"}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.725419+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'go', 7, 'wait', 'open', '[{"branch":"signal","signal":"upgrade.go","key":"parallel","sinceMs":0}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.747664+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', '@undo a', 2, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.738129+00', '2026-12-29 12:21:27.747664+00', 2, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'b', 2, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.725419+00', '2026-12-29 12:21:27.759434+00', 2, NULL, NULL),
	('01a2c1bf-93ba-799f-953d-ccb0bbbe20cf', '@undone', 3, 'note', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.759434+00', '2026-12-29 12:21:27.759434+00', NULL, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'b', 2, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.747664+00', '2026-12-29 12:21:27.765371+00', 2, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', 'b', 2, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.747664+00', '2026-12-29 12:21:27.765371+00', 2, NULL, NULL),
	('01a2c1bf-9403-702a-a2a2-ea46e27d76db', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.747664+00', '2026-12-29 12:21:27.765371+00', 1, NULL, NULL),
	('01a2c1bf-940d-7d99-acaa-c0f9e1cde535', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.762451+00', '2026-12-29 12:21:27.765371+00', 1, NULL, NULL),
	('01a2c1bf-9403-702a-a2a2-ea46e27d76db', 'children', 2, 'batch', 'open', '{"batchId":"01a2c1bf-945a-78b1-8d36-baa000000000"}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.780208+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-940d-7d99-acaa-c0f9e1cde535', 'go', 2, 'wait', 'open', '[{"branch":"signal","signal":"upgrade.go","key":"gate","sinceMs":0}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.780208+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', 'c', 3, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.765371+00', '2026-12-29 12:21:27.783604+00', 3, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', 'c', 3, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.780208+00', '2026-12-29 12:21:27.787484+00', 3, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', 'c', 3, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.780208+00', '2026-12-29 12:21:27.787484+00', 3, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.788055+00', '2026-12-29 12:21:27.788055+00', NULL, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.792311+00', '2026-12-29 12:21:27.792311+00', NULL, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', '@undo', 0, 'note', 'succeeded', '{"error" : "[UNRECOVERABLE] UnrecoverableError: out of stock\n    at Handlers (app.js:1:1)"}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.792311+00', '2026-12-29 12:21:27.792311+00', NULL, NULL, NULL),
	('01a2c1bf-9403-702a-a2a2-ea46e27d76db', '@end children', 3, 'wait', 'open', '[{"branch":"batch","signal":"@batch","key":"01a2c1bf-945a-78b1-8d36-baa000000000"}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.804431+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93ce-746d-bf13-920a5531b1ec', '@end children', 2, 'wait', 'open', '[{"branch":"batch","signal":"@batch","key":"01a2c1bf-9410-75ce-beda-478900000000"}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.808262+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93af-7c1a-b6bc-1e28df2ea611', '@undo c', 4, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.855777+00', '2026-12-29 12:21:27.86236+00', 4, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', '@undo c', 4, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.858069+00', '2026-12-29 12:21:27.865767+00', 4, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000001', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.876103+00', '2026-12-29 12:21:27.88349+00', 1, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', '@undo b', 5, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.893217+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', '@retry 1 @undo b', 6, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.901447+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', '@undo c', 4, 'step', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.901909+00', '2026-12-29 12:21:27.90859+00', 4, NULL, NULL),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 'signal 1', 1, 'wait', 'succeeded', '{"key" : "signal", "value" : "old 1"}', NULL, 0, 0, false, 'upgrade.go	signals	1', '2026-12-29 12:21:27.497073+00', '2026-12-29 12:21:27.914431+00', 1, NULL, NULL),
	('01a2c1bf-93b7-72f0-9242-942c3f9851f2', '@undo b', 6, 'step', 'failed', '{"name":"UnrecoverableError","message":"the service refuses","code":"UNRECOVERABLE"}', '[UNRECOVERABLE] UnrecoverableError: the service refuses
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:27.915625+00', '2026-12-29 12:21:27.920787+00', 5, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000002', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.927732+00', '2026-12-29 12:21:27.927732+00', 2, NULL, NULL),
	('01a2c1bf-9447-7159-ab20-56fcad9a635f', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.927732+00', '2026-12-29 12:21:27.927732+00', 2, NULL, NULL),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 'signal 2', 2, 'wait', 'succeeded', '{"key" : "signal", "value" : "old 2"}', NULL, 0, 0, false, 'upgrade.go	signals	2', '2026-12-29 12:21:27.920787+00', '2026-12-29 12:21:27.935159+00', 2, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000002', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.935465+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000003', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.931086+00', '2026-12-29 12:21:27.935465+00', 1, NULL, NULL),
	('01a2c1bf-9447-7159-ab20-56fcad9a635f', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.935465+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000001', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.931212+00', '2026-12-29 12:21:27.935465+00', 1, NULL, NULL),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 'signal 3', 3, 'wait', 'open', '[{"branch":"signal","signal":"upgrade.go","key":"signals","sinceMs":0}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.941215+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000003', 'b', 2, 'step', 'open', NULL, NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.941215+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.935465+00', '2026-12-29 12:21:27.950304+00', 1, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'a stays', 2, 'commit', 'succeeded', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.952764+00', '2026-12-29 12:21:27.952764+00', 2, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000002', 'a change', 2, 'changed', 'succeeded', 'true', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.952764+00', '2026-12-29 12:21:27.952764+00', 2, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000002', 'nap', 3, 'wait', 'open', '[{"branch":"time","delayMs":1800000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.970718+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'b', 3, 'step', 'succeeded', '"old b"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.970718+00', '2026-12-29 12:21:27.987813+00', 3, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', '@round', 4, 'note', 'open', '{"restarts":1,"optional":[[1,3]],"hashesAllKeys":true,"keptKeys":[]}', NULL, 0, 0, false, NULL, '2026-12-29 12:21:28.019128+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'nap', 5, 'wait', 'open', '[{"branch":"time","delayMs":1728000000}]', NULL, 0, 0, false, NULL, '2026-12-29 12:21:28.019128+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'a', 5, 'step', 'succeeded', '"old a"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:28.020788+00', '2026-12-29 12:21:28.023079+00', 3, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', 'b', 6, 'step', 'open', NULL, 'Error: the service is down
    at Handlers (app.js:1:1)', 1, 1, false, NULL, '2026-12-29 12:21:28.025926+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', '@retry 1 b', 7, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:28.026371+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-9410-75ce-beda-478900000002', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.891058+00', '2026-12-29 12:21:27.917506+00', 1, NULL, NULL),
	('01a2c1bf-9447-7159-ab20-56fcad9a635f', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.877364+00', '2026-12-29 12:21:27.917836+00', 1, NULL, NULL),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'c', 4, 'step', 'succeeded', '"old c"', NULL, 0, 0, true, NULL, '2026-12-29 12:21:27.997742+00', '2026-12-29 12:21:28.015776+00', 4, NULL, NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000002', 'a', 1, 'step', 'succeeded', '"old a"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:27.931703+00', '2026-12-29 12:21:27.943243+00', 1, NULL, NULL);
INSERT INTO ratchet.step_wait VALUES
	('01a2c1bf-933f-7b10-9587-dd4851f223fc', 'nap', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.51034+00'),
	('01a2c1bf-9349-7eca-84ae-729fae16ab18', 'either', 'go', 'upgrade.go', 'signal or timer', '2026-12-29 12:21:27.498929+00', NULL),
	('01a2c1bf-9349-7eca-84ae-729fae16ab18', 'either', 'late', NULL, NULL, NULL, '2027-01-18 12:21:27.532837+00'),
	('01a2c1bf-9356-76ea-bb68-40ae224ed685', 'either', 'go', 'upgrade.go', 'nobody', '2026-12-29 12:21:27.516387+00', NULL),
	('01a2c1bf-9356-76ea-bb68-40ae224ed685', 'either', 'late', NULL, NULL, NULL, '2026-12-29 12:51:27.54119+00'),
	('01a2c1bf-9326-75ff-b1bb-f972de775317', 'nap', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.565538+00'),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.565538+00'),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge:1', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.565538+00'),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge café', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.592913+00'),
	('01a2c1bf-9368-7a3c-99c8-8d05b1f3ec7d', '@retry 1 charge card #2 (50%)', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.592913+00'),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'nap', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.659258+00'),
	('01a2c1bf-932f-7fbd-9aa6-37c8f6aa9325', 'nap', 'time', NULL, NULL, NULL, '2027-01-18 12:21:27.690872+00'),
	('01a2c1bf-93a9-7927-9f8d-fa080db52abe', 'go', 'signal', 'upgrade.go', 'parallel', '2026-12-29 12:21:27.594815+00', NULL),
	('01a2c1bf-940d-7d99-acaa-c0f9e1cde535', 'go', 'signal', 'upgrade.go', 'gate', '2026-12-29 12:21:27.704469+00', NULL),
	('01a2c1bf-9403-702a-a2a2-ea46e27d76db', '@end children', 'batch', '@batch', '01a2c1bf-945a-78b1-8d36-baa000000000', NULL, NULL),
	('01a2c1bf-93ce-746d-bf13-920a5531b1ec', '@end children', 'batch', '@batch', '01a2c1bf-9410-75ce-beda-478900000000', NULL, NULL),
	('01a2c1bf-93b3-755d-bf57-4447fee92f05', '@retry 1 @undo b', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.901447+00'),
	('01a2c1bf-9410-75ce-beda-478900000002', 'nap', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.935465+00'),
	('01a2c1bf-9447-7159-ab20-56fcad9a635f', 'nap', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.935465+00'),
	('01a2c1bf-9334-7f42-9f16-01cfa2025d60', 'signal 3', 'signal', 'upgrade.go', 'signals', '2026-12-29 12:21:27.477061+00', NULL),
	('01a2c1bf-9487-7b4b-a4b9-b3e700000002', 'nap', 'time', NULL, NULL, NULL, '2026-12-29 12:51:27.970718+00'),
	('01a2c1bf-945a-78b1-8d36-baa000000001', 'nap', 'time', NULL, NULL, NULL, '2027-01-18 12:21:28.019128+00'),
	('01a2c1bf-93c6-7cea-a5f3-392a7662b881', '@retry 1 b', 'time', NULL, NULL, NULL, '2026-12-29 12:51:28.026371+00');
INSERT INTO tenants.archive VALUES
	(true, 'edaf6f8e-bca5-4fe4-80c7-3c56d64ecc6e', '{"deadLetter":{"beforeMs":1795954895688},"history":{"beforeMs":0}}', '2026-12-29 12:21:35.806945+00');
INSERT INTO tenants.bucket VALUES
	('01a2c1bf-b2bb-76c8-9810-e949af7f8268', 'features-life', 1, 'default', NULL, 'standard', 'active', 1, '2026-12-29 12:21:35.549174+00', '2026-12-29 12:21:35.549174+00', NULL, NULL);
INSERT INTO tenants.contender VALUES
	('01a2c1bf-b2bb-76c8-9810-e949af7f8268', -2795393476649497317, 'default', '{0,1,2,3,4}', '{features.echo,features.plain,features.debounced,features.slowly-debounced,features.short-break,features.long-break,features.limited,features.chunked,features.steps,features.echo#failed}', '{1,1,1,1,1,1,1,1,1,1}', '{"uses": [{"no": 1, "job": "features.debounced", "shared": false, "shared_rate": false}, {"no": 2, "job": "features.slowly-debounced", "shared": false, "shared_rate": false}, {"no": 3, "job": "features.short-break", "shared": false, "shared_rate": false}, {"no": 4, "job": "features.long-break", "shared": false, "shared_rate": false}, {"no": 5, "job": "features.limited", "shared": false, "shared_rate": false}], "rules": [{"name": "features.debounced#debounce", "concurrency": 1}, {"name": "features.slowly-debounced#debounce", "concurrency": 1}, {"name": "features.short-break"}, {"name": "features.long-break"}, {"name": "features.limited", "concurrency": 1}], "breakers": {"features.long-break": "rateKey", "features.short-break": "rateKey"}, "hashed_keys": true}', '{features.debounced#debounce,features.slowly-debounced#debounce,features.short-break,features.long-break,features.limited}', 900000, 16, NULL, NULL, '{context,debounce,expiry,schedule-dates,archive,archive-option,context-option,encryption}');
INSERT INTO tenants.data_key VALUES
	('55388be24d6fd5d2', 1, 'first', 'key.TxnvfICUUSOQKr7Yxfc7OeCmJtJq4_9qAEinoDnYgxUMx7gE7UMshMOmYPuSUsUFhZ1QLEpMLMvfVZjn.QiMbX7yIwNCu1BeckZm2hV-wTSd3HXEFmI9AI49n88amkcm8S2yImrdniz6zSIIEInbrTUH4eRDHqNws', '2026-12-29 12:21:35.503626+00'),
	('91b1d61c20f68b14', 2, 'first', 'key.GC3a5D3z9H8bk-2D--n-zteyPgAKZHbMYIy3OZfTRXwdOzB-WMhr7lECnQFbzHA0ZOaTrVAwpzHiwBRu.FXA8k4CzX_ItNAVLgCBH_nfewbj3_AiXezbqlHy1m4VxluNNFexR-kAdf-cQBbih45E3mgUGo4cQVthB', '2026-12-29 12:21:35.919461+00');
INSERT INTO tenants.dead_letter VALUES
	('01a2c1bf-b2c5-7581-9c84-18a4cbf64aca', 'features.echo', 1, 'default', 2, '2026-12-29 12:21:35.589908+00', '2026-12-29 12:21:35.557246+00', '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.Hm6QpFKwPp8FE4dKQst7sEP2_Wxwi-a9bhg7YdO_4_pijTvBDF4kGB531yO_czQIZQ-1mMa5zkXbE57mKXDjmrEhHSjrJa9iO0TPL16Jh9_LlqD9tLSOt3IwKDo84pkYSYv0fM21"', 1, 'features-life', '2026-12-29 12:21:35.623306+00', '2026-12-29 12:21:35.669718+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, '{failed}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.kGphrjilW_DQtJIfWujTRxr2FVz-0ulXMQnsY0zcMqVCi08Vc-AiLpMTTUntpVcHfCBpgn-UXgIqI-nPlJC-r7Xcnf0XkKQq8vWkiyi8KT6lfvNa7CKTCy52etg", "inheritedTags": ["failed"]}}', NULL, '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.6lTRh8x9A_JoLuIazHVqFEztBg4qf__MJgcnU009Dq5_xU4SInc6dnaPN5cRc1k6PMosX9xaPkwvpzwcWz1bzVGn7KomuoOo0EPpUQlEkCQ8Ly_GIM9NakCuPCSgEL-FpSY"', '[encrypted pjvusqjpyjqq] ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.ve4fJXH_L79eOiVn8bdkd3JcwFeoIxwa7SYbJsZUmv6Ibxpq7ym2OVvP7TMyqPT3fIAPXOBUc8j9YY9EaAL5mBNttTazoiUWpSwC1K1W6fyuLiSZnYDVWw-rSAE6IPzMP2EzzULM8rPDjEJ38UN9mDN456VdAp4o6XLl9I8Y', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b366-7eb3-b0b0-7a836b7973ce', 'features.echo', 1, 'default', 2, '2026-12-29 12:21:35.722548+00', '2026-12-29 12:21:35.718841+00', '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.iJbqur2CMF4Dzt5y9D9A5-plNGjgcDt3tn1oqp2l06pggAk3w4hcSZO5h7Vyc4BtGQOQJSDRe7dY1vHw68uOqTPv5BXZJVWnXOOK0_8TbQFz-nrDQqlGuB-s0Ihef5p-ANfAav4hVX4"', 1, 'features-life', '2026-12-29 12:21:35.748428+00', '2026-12-29 12:21:35.76924+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, '{archived}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3Y7X_2EhF0ykjeVhFXHv06DpnePkYz8VoEhQsIHjoTczLVKSfzFBDz6p6REByG-_eNiDnHDLHGVAXTyod7DtjVSQsxlfkEb9NLdDSm0cVKc9mUyV7Dp8dhr6tR9buw", "inheritedTags": ["archived"]}}', NULL, '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.cl5ptnQkOlo9WUk9vn8YoKVP0NwrMIEkkmbTEQO9Qthu0xde5EmXLKq9dmOm6FQxOtAVlFnRBhsF6eQXEjPcClPx_6yyD9JYt7PFBI9yu_EPfE_krePUHCuAl3AccaOPhM9anA"', '[encrypted pjvusqjpyjqq] ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.QqmEkW5OkiPxhNK01F_953zhPe8_1oX-g3qPM2bg3tzwHJDbIHO9g-TNlZ6dw2CcLw3uuXXn77sSvvLLNK5Je0DKyQpVAG0C7DNBmzOQEw8B5q8rK1nR_Ai8d8m7kNfIpEr_69YXvW7HCtxDSw8bv69zeW-NlIbyLQwqtocJ', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b4e9-7ce9-9516-5126bea071a9', 'features.short-break', 1, 'default', 2, '2026-12-29 12:21:36.109132+00', '2026-12-29 12:21:36.106599+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.PYDaqlmkFKoFLtfU6xHg8g6OVL_EifRq8jjMMdRDxESuV3GGSQS2ozUcE7hN8-GeUlkOio40ZYNg4RCTSGCGmhG1vRfrK0z7OBfcTqsGPEBEf6JBCVB-lsn1rwAfWSDU2LzFHtKb6JoSmlGt"', 1, 'features-life', '2026-12-29 12:21:36.112929+00', '2026-12-29 12:21:36.143688+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.h28hTCFgwgdmJ0i6DqucRCQfpu8XChdZ-djpyRRU9YjWpI1qh0DSjqoeuj0F5SZYkGvDgz-20_Uo9R_pM6wb-CA"}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.BBeZbLNJjm6BaicYz7EpFiTq13xuYtVTW-ui-lgRUh0IEVXbTucc96SV_OPiJBA1y2mZ8sNn7jJ7nlhFj01HdhOpM76Jq1uQ_dvYMcTb7EdctvsUm9j029UiOgfc8hp8HiTFYrIViLw8xJU"', '[encrypted xuakbpmekkol] ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.c5BKV-W3tUTlNlw0rLnbSZCuNf5BBgPPqfSSzVRG4rbL3SWEBFiw0uC9-htu0HvYMiJd1vJ2O-n2lL_Xda9yDXqXb_m-klj3o0QicohkaIgi5mCF', NULL, NULL, NULL, NULL, NULL, '2ebaa78b-6979-88cf-5147-78a2fdbdb8f3', 0, '{"features.short-break	due for a trial"}', NULL, NULL, NULL),
	('01a2c1bf-b4ea-7560-a3f4-952fb788529c', 'features.short-break', 1, 'default', 2, '2026-12-29 12:21:36.109132+00', '2026-12-29 12:21:36.106991+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.9X3GhCPFywODMjmb6luKKTr7irQsUtU_RDlRDDHx2MfJDPQWdxkhD1uP2nZsLZ96VSvv5iE9BrAEGlpFlyLrECCqsR01rM6ipVjtpBWQE2e0g3LPjAui_WYQcsAjImvGXN--uewQQG308SRu"', 1, 'features-life', '2026-12-29 12:21:36.112929+00', '2026-12-29 12:21:36.149959+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.h28hTCFgwgdmJ0i6DqucRCQfpu8XChdZ-djpyRRU9YjWpI1qh0DSjqoeuj0F5SZYkGvDgz-20_Uo9R_pM6wb-CA"}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.JdRXdOzGGgnmh9y_Zw7gfhuFtp_qfL0sFsC6AmAM1Q0T4unhHjCdpRK-y-45aYvtYlnaJ0FrgIIA2NWzoV5FtsLG3WMuXtIY53lRfHEYBfnaSAUcmfDwOtj2rPOD4Tp4Ohxlm5bFj_8lsvs"', '[encrypted xuakbpmekkol] ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.rp6rEHuWX5oPAEL61YvDrry-UpBDJoXOwFOeSWd92uNM-4OuVczsHo8ep0q0p2wvxJw9FDVumv0XwKSE_2H92ILGPY-ikgwPg-fAAlHuTZQzkQR6', NULL, NULL, NULL, NULL, NULL, '2ebaa78b-6979-88cf-5147-78a2fdbdb8f3', 0, '{"features.short-break	due for a trial"}', NULL, NULL, NULL),
	('01a2c1bf-b53d-73d0-b974-f5ef291fe258', 'features.long-break', 1, 'default', 2, '2026-12-29 12:21:36.19142+00', '2026-12-29 12:21:36.189591+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.ID0JljlV36N2DxFlnIw0-by6iQjfjOJk6gNZGgHTD0xd1VH3KhIwPGYJTujO-U5nh750X23xJhYoPABknIJlLt-gfWTD8NSTP6UcYjbPCJHXmTOvbISJBf1A675FTea2imncmlPljfxc"', 1, 'features-life', '2026-12-29 12:21:36.197479+00', '2026-12-29 12:21:36.207078+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.3w0Ers4pLnO2HaJSZ1bcf4Lbe9D-om0MlQbP1ufh1N2YGAoFx8ysgC5BwA9uE-I2SwRpBBUt0acd7jSYGN2jnVw"}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.7hU-rFv3L-UwJQwbT_qlpraI63tg6ttDcEHZ0mNRhdZENAhlqkcz8LkjGX3SCB4Or5Ul1sbrxTr5oV_Gs7xgACecE7i-xCwBx0Bd811h_QsueXpv4o8b9joh_m-T0sADQNWUN3-uVWo"', '[encrypted xuakbpmekkol] ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.HqDWyzr2vR-xC-hdDeD-4Koe3_W8hJQ3JTbo-AWwC9_EI3O8wfQMZpNPzOdKHNQsFjinO36pgZFjsqz6ofh932n3opqLcp1Y9jriLNU6tnHlYku4', NULL, NULL, NULL, NULL, NULL, '2eae4e60-10df-8f28-a1ff-4eab8da3901b', 0, '{"features.long-break	open breaker"}', NULL, NULL, NULL),
	('01a2c1bf-b53d-73d0-b974-f5f0281640c6', 'features.long-break', 1, 'default', 2, '2026-12-29 12:21:36.19142+00', '2026-12-29 12:21:36.189776+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.wPLWPxRQV-dUJ9T4LHV3yGCn5aMD0ihfuRbKGHAqIE7w2EK0tvCSXUUKQt3cpATzv83Bn7IhhSIFhVgG26Df7dxRUgDPIZDaDRNF9LQ7enaDUHXB2TNdQWFFoMtrwY0glYg2w6UqXmFE"', 1, 'features-life', '2026-12-29 12:21:36.197479+00', '2026-12-29 12:21:36.207078+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.3w0Ers4pLnO2HaJSZ1bcf4Lbe9D-om0MlQbP1ufh1N2YGAoFx8ysgC5BwA9uE-I2SwRpBBUt0acd7jSYGN2jnVw"}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.lK8L9dxWNYIZYx7n9du64DfaDv4lrwWVx8Q5UrGHstVTx7A3jiBBdO2MlAKbeKiX0Hdq4pooqlRzw2gmf83egceob5r2ZhzWbgI27gYS6RUNmgyvjwG_IAt0wbcrWQQUkJr4iV-UECQ"', '[encrypted xuakbpmekkol] ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.Iv2DEiMh1otPdIJtiN9jSa69DrbhP3bGpu9SKjj5QrMqlg2XnH7Lwa5fj1tMMfr0CLb-tIhpCAbQ4CMG_epY2ptCK3FrUJ_FzWoe86OjbDnrwqSd', NULL, NULL, NULL, NULL, NULL, '2eae4e60-10df-8f28-a1ff-4eab8da3901b', 0, '{"features.long-break	open breaker"}', NULL, NULL, NULL),
	('01a2c1bf-b56d-7dea-8a36-c5e67f02e665', 'features.long-break', 1, 'default', 2, '2026-12-29 12:21:36.238383+00', '2026-12-29 12:21:36.237409+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.EMTVqKan92rNU_a9Ugqkx4A4VXId9y76fmNpbCZW3K57yON3AzdXhi6ofIhmoJiQMnSLHyig-DxAd-3YpsV798z3GhhArhR1E9bk_-JyfVNZSRTEMk97_oaQNq5SAaacxuIpz4JyjRI"', 1, 'features-life', '2026-12-29 12:21:36.239385+00', '2026-12-29 12:21:36.246143+00', 'failed', 1, 1, 0, NULL, NULL, NULL, NULL, '{"one failure"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.GVqbMRjg4FJX0KirHAW2oem5qfm7Gc1EQbOVEMj4hPOe00sSeFTk550qmO9yvBHXqSFPoLVAymWsoCc4ZMzSrXs"}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.6oKDsXxjLlu6vE-fmN6c3iLr7pt9ediVPfPR0cbOc647DXzstKvXoGnonz44nUhgUzwiJ5JOjuhtrToORleA2BE3q2EkNzb2z9Hq6RAKLNOPUm_sZTZVGY8M0ZUYzxm2tqXXEFNTuQ"', '[encrypted xuakbpmekkol] ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.ljTFDSiQWQkwmNqXeWkCnUBGZbduProw296ElC2b-k5vN0N4bpS-q7imA86qJ1-iqniq8xD3VLv1nQFNcTX9d8QQ6oeqYgOM-3O8kgC4BixskPkc', NULL, NULL, NULL, NULL, NULL, '05247305-095e-a826-e725-771274157165', 0, '{"features.long-break	one failure"}', NULL, NULL, NULL);
INSERT INTO tenants.discarded_job VALUES
	(-8903893084693078773, '2026-12-29 12:21:36.583666+00');
INSERT INTO tenants.execution_20261229 VALUES
	('01a2c1bf-b3f7-70ce-947d-981767fc0e4b', 1, 1, 'features-life', 'canceled', '[encrypted eybjrebanrjr] ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3gmnnSrsnIExuNHT3oXMOz74ePhghbFZlZOW-lhcx9LNjG4tIWi2K0G8xY1OxfR4MIkyNy74K6BMQejPh1uoMlXX5LT--a-UxxOYYoYUbEYasQ6SZ6YhCt46nA', '2026-12-29 12:21:35.864794+00', '2026-12-29 12:21:35.871373+00', NULL, NULL, NULL),
	('01a2c1bf-b59d-76cb-a6e0-49b6587e5dac', 1, 1, 'features-life', 'canceled', NULL, '2026-12-29 12:21:36.295807+00', '2026-12-29 12:21:36.353013+00', NULL, NULL, NULL),
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', 1, 1, 'features-life', 'waited', NULL, '2026-12-29 12:21:36.373893+00', '2026-12-29 12:21:36.419369+00', NULL, NULL, NULL);
INSERT INTO tenants.failure_handler VALUES
	('features.echo', 'default', '2026-12-29 12:21:35.532094+00');
INSERT INTO tenants.feature VALUES
	('encryption', '2026-12-29 12:21:35.501937+00', '2026-12-29 12:21:35.50195+00'),
	('context', '2026-12-29 12:21:35.512037+00', '2026-12-29 12:21:35.51205+00'),
	('debounce', '2026-12-29 12:21:35.512066+00', '2026-12-29 12:21:35.512072+00'),
	('expiry', '2026-12-29 12:21:36.000419+00', '2026-12-29 12:21:36.000453+00'),
	('schedule-dates', '2026-12-29 12:21:36.473547+00', '2026-12-29 12:21:36.473573+00');
INSERT INTO tenants.generation VALUES
	(true, 0, '2026-12-29 12:21:35.434045+00', NULL, '00000001', NULL, NULL);
INSERT INTO tenants.idempotency_key VALUES
	('ratchet:spool:01a2c1bf-a460-7dd9-acbe-e453c49c8602', '01a2c1bf-a460-7dd9-acbe-e453c49c8602', '2027-01-28 12:21:36.497225+00');
INSERT INTO tenants.job VALUES
	('01a2c1bf-b48b-7697-86fc-4de8865a53da', 'features.debounced', 1, 'default', 2, 3, '2026-12-29 12:31:36.027776+00', '2026-12-29 12:21:36.016094+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.9TQXJKyBPjy9BDMsKjhCAhVftnTIgTHTX1KyH5-1D_sz2p86JF8nk57n_YOj0-rRubdT8mQi41wiP-VR4N6IGqkdDleDn5Cckj0C0vTFhFO6IhxClP61zrJeJVlCUOcFJOg"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{debounced}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.mQtg7ZQrXhf8isO4hpfwvRCN8w55taEp8UU1kX7-m2znwyDk4y6c942Zns9TzkfRedIg4zs1U182qA7QMuQx_8U"}}', NULL, NULL, NULL, false, NULL, NULL, '5f56869c-5beb-8616-73ed-a3e0894bf518', 1, '{"features.debounced#debounce	debounced"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b493-7aa2-bcf1-141304da9698', 'features.slowly-debounced', 1, 'default', 2, 3, '2026-12-30 08:21:36.030589+00', '2026-12-29 12:21:36.020929+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.xhJiQ8MlzyPEZG-0Bi02Ikw8mNwjPDNnniPzmBymSesQ4ktWcvc59d-Zbmyrz_hbAzEIVle66s2pY4pWVGIlAHs6VbOfNQz0-365sTH0QcyqsDHvFS_LitUpJXN9gGtVij7d_EL_TxE"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"still debounced"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.Tuv3-0qxuw7LdBvl1EWHFvHWqMjzwBgrGP2HFrmxyRFfsFPMb0HQAo9bQgv8zr1FU1lLkBVtpL9R65lmmZb3TsI"}}', NULL, NULL, NULL, false, NULL, NULL, 'd1fa76ce-a95b-f703-0aa9-4ded070d377d', 1, '{"features.slowly-debounced#debounce	still debounced"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b42a-7cae-9ebb-b83d49e3a7c7', 'features.echo', 1, 'default', 2, 0, '2026-12-29 12:31:35.915419+00', '2026-12-29 12:21:35.914258+00', '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3vJvH4icNRNE38OVDHarjEv_oMXAJxoNTlHpXTwZt6f5FhXLa7TjnuUjVBKTqZEbVA8hFHwD6BYeF5SYO0jzLbdQylCjXjMnCXJc-dLgg9hvM5bMps1PtGAt"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"first data key"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.pC1vGWT8fJUmRgBUirrZ7fmRDxttso4INaFOU3kCeqqa5fl40A4tWjdk-Z_4yVrvNjaRbCmdhX5fcnAY0ZMi37Ywexpq12OPbv64pZP5-0oH0V4rej4vI3H1QSi7ER_Kvx8E0A", "inheritedTags": ["first data key"]}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b433-7d5a-b3e5-1ab4f7a3422d', 'features.echo', 1, 'default', 2, 1, '2026-12-29 12:21:35.924179+00', '2026-12-29 12:21:35.923627+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.FnUSp2rNvcZJJHOjE8ijWSzcDEYO7ppexdErBRGgxnXT92Gqehz98O8jgtvGXN4WLFGliLiSeEsO9sLA0Cr9kVp7AGn_BYe_5CqJ8z1XbmLzdULskqWJESru1jIN2YFXHJLtPfg"', 1, '01a2c1bf-b2bb-76c8-9810-e949af7f8268', '2026-12-29 12:21:35.924179+00', 1, 0, 0, NULL, NULL, NULL, NULL, '{running}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.OZU3FyjNzbzdwGHRX1djSl_woFCX3U8E-zteXRy4WYW3JQf_BfSEUDviSi0kZuT9zGI8Vw5mrzpoCixxl5sgThGMImkxLnjaPAzLh3xDekQU_5hFDCnfw8XSLk5Q", "inheritedTags": ["running"]}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.L5JtL9FH5XbyvaRRyCLUE7gJ4EqCr31-LPsSN0IHuO3kgkq6qyJQAxySN70eMywI1Vsmc72Bw05wGTMVgaFHvdECu08e1GXf1Wjm9SpCkCVJAV1m9-kEg8Bj4MaXk3bXIvNK"', NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b474-7626-a351-19e3b40457d1', 'features.plain', 1, 'default', 2, 0, '2026-12-29 12:31:35.989153+00', '2026-12-29 12:21:35.988348+00', '{"label": "plain"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{plain}', '{"ratchet:extras": {"context": "acme"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b476-7d26-9709-41e549bf409f', 'features.echo', 1, 'default', 2, 3, '2026-12-29 12:31:35.993806+00', '2026-12-29 12:21:35.990405+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.WF8N8t9Nw6bHIJxWVUmJEeVDCALEnMIaCZkB_Gbtw5aB189vZgJaowVxipi-q17Bv4R7bDCE-2oLqcLd4ZKzHxvkvOLZxnS7nNjsdgMRk_NiWo8"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{expired}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.2o66c213ERhEtd7Na1Z0nqLohM5uKSd_BZkGcPHNrzO5puc7AIRynLeQGf2I8_2CtNdAPVsx2t6CP8k9BDgjk3jX7fF8nuVohoixyaoIiDjTs4IwHWmsi4yq_SadPfnja8WXalPICsYhLeKvAkKqvzHT", "expiresInMs": 600000, "inheritedTags": ["expired"]}}', NULL, NULL, NULL, false, NULL, NULL, '4bcdc6fe-63cc-ff7d-b409-c08892d16ee1', 0, '{"#feature	expiry"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b47c-75ca-9fef-155cb26250c2', 'features.echo', 1, 'default', 2, 3, '2026-12-29 12:31:35.997232+00', '2026-12-29 12:21:35.996304+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.GtIIa0DZU3L8NXNwynVZDgAwzCjYsGnNjO70zbn2lG6jKYlB4kNvKW5CV1ntG7DwruNJsP-lU5m3JovFPtZa5Q9whmfF1J3qoGoOhhXXuA8qD1pseT5S"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"not expired"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.osVL6ckmopobB-VnmFCDJuNxhpReA5jtZNDRYIyUADUq7BeZmKRFOBFpC51t1ZxWM3Bg-Q2cS2WShQ4QBeDMSko8L-uWNDDxkTZl-TFpIvPjeHhYBP1a5u7m3lVskTu91tlXoZmlGvWOmghD1mUAom135Fx_VBWb", "expiresInMs": 72000000, "inheritedTags": ["not expired"]}}', NULL, NULL, NULL, false, NULL, NULL, '4bcdc6fe-63cc-ff7d-b409-c08892d16ee1', 0, '{"#feature	expiry"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b488-7872-b895-d0831c6c10c5', 'features.echo', 1, 'default', 2, 0, '2026-12-29 12:31:36.008528+00', '2026-12-29 12:21:36.008528+00', '{"label": "from SQL"}', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"from SQL"}', '{"ratchet:extras": {"expiresInMs": 72000000}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b4ad-777f-aaaa-7dadf6fa87e0', 'features.chunked', 1, 'default', 2, 0, '2026-12-29 12:31:36.046775+00', '2026-12-29 12:21:36.045589+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.Id1nhmMqAaki4DhHQfI1_ZBlSiBQ7HN0ROGKUlbmKrc-oIbQlpmotZLWUGuZBiMC5bdQv3WQKqqyLzLPSodSo6g9SFnHmtA3NGOKc3Ypfb3ZrF3yWCiW"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.mokqwVZUIPQVhA8NHDVTF-0V5XHEueEx1fVptncYYq8McxYAsDhVAmxjR5COfmI3D-Thj5pWq90zBmqg4rijEc4"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b49f-7a2b-a684-931f929d5b4f', 'features.chunked', 1, 'default', 2, 1, '2026-12-29 12:21:36.035511+00', '2026-12-29 12:21:36.031623+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.7Ph7jZgIw0epYSCmdqLNUOSU9P3-wpsjpm5SvtDOJNr-CyI_JtjzU8XgUXowIjFAWDDObSDKylJCjgJc2sbAXKmQhUh5NwMGEJ-JgUQTPl6huU0Xgh3P7gU"', 1, '01a2c1bf-b2bb-76c8-9810-e949af7f8268', '2026-12-29 12:21:36.054046+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.TqszFwnQaQ-sUPGHnrkCU1xVCIGAtBBRD-yI5DzBzrpOAz2xCDfDvFHK-bI-yLni_QUpS4XY-lfN1JxZDa_xYgU"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b49f-7a2b-a684-9320af4f3aba', 'features.chunked', 1, 'default', 2, 1, '2026-12-29 12:21:36.035511+00', '2026-12-29 12:21:36.031623+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.L4BjkaGCYPYFUn45qBwP82l2qrucg84W2MPihvDhAUXXjo9-g_QXk6JVr4sHSPSGvrxDqOhc1mN7BT-MU05L7VbM9UqoTGsPxzJLZkNQULRWDJrcNbHanPw"', 1, '01a2c1bf-b2bb-76c8-9810-e949af7f8268', '2026-12-29 12:21:36.054046+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.TqszFwnQaQ-sUPGHnrkCU1xVCIGAtBBRD-yI5DzBzrpOAz2xCDfDvFHK-bI-yLni_QUpS4XY-lfN1JxZDa_xYgU"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b4ad-777f-aaaa-7dae5710df74', 'features.chunked', 1, 'default', 2, 0, '2026-12-29 12:31:36.046775+00', '2026-12-29 12:21:36.045589+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.sTADLAZFR7q_DF7m3L9xqFopv3tfDthXr19fdH7uGB9MEw_qvu_FZzTiYRAszBPoHDaV1nc8VN2s104VuoxsgMh6shdTXZhivuE-QVy-OyvhRzbEOXJx"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.mokqwVZUIPQVhA8NHDVTF-0V5XHEueEx1fVptncYYq8McxYAsDhVAmxjR5COfmI3D-Thj5pWq90zBmqg4rijEc4"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b4ad-777f-aaaa-7daff3e3faeb', 'features.chunked', 1, 'default', 2, 0, '2026-12-29 12:31:36.046775+00', '2026-12-29 12:21:36.045589+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.T5hyiodYPY-NqA--iuDfW5GLbFZt2j0g4tEBsou5SLgLzgqHE4wTUdldMw9rb-R6aQQ3lkedI_hbEMPNeLeBSyeLWGERV46Ua-x0MEwcJgezWtE1jBcM"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.mokqwVZUIPQVhA8NHDVTF-0V5XHEueEx1fVptncYYq8McxYAsDhVAmxjR5COfmI3D-Thj5pWq90zBmqg4rijEc4"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b56a-7a04-94dd-719a2571d5cb', 'features.long-break', 1, 'default', 2, 3, '2026-12-29 12:21:36.235838+00', '2026-12-29 12:21:36.234852+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.SfHzwABQ92iS-hNYvpKNZcObYqXweo8Ta8mw9lLFGYs0igLLPBfaUrgInIsYe47eqMS9WRxsI-o7TiJz6Kiv16aS--P0T86mD5uB2QmgSkaPjMyvwXVJcQ"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"open breaker"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.BqmoKz1lm6hl1XUB1N4eHTefc-28lkyJpo5BoyzkNlhYwCU0JZl_G10R5NW88LPlE1h9LXaA5V9dLGyIKhY8DdI"}}', NULL, NULL, NULL, false, NULL, NULL, '2eae4e60-10df-8f28-a1ff-4eab8da3901b', 0, '{"features.long-break	open breaker"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b53b-7f36-a4d5-1a9e59f0197f', 'features.short-break', 1, 'default', 2, 3, '2026-12-29 12:21:36.188506+00', '2026-12-29 12:21:36.18761+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.KHakX1vmMSwUvLlLKki_k1SqY3ouhEvI6nficVZchFdj-cU6RYtln-jwum_aIZUuFp-upigcvW_p_TYsJ3H8nquCCVAHaUvPN66XHvyP6aV6-TimTh7vKfLFSg"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"due for a trial"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.6zR_S5bJvRHcvaxN3lSvVQBQK6JcehBZewzTcVLmRUZF1vsrH4zt6iCgaGsgvxdesX6jHi4WBOY9AIwy4K0o7rY"}}', NULL, NULL, NULL, false, NULL, NULL, '2ebaa78b-6979-88cf-5147-78a2fdbdb8f3', 0, '{"features.short-break	due for a trial"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b59a-75fb-885b-39f6be2f18a7', 'features.limited', 1, 'default', 2, 3, '2026-12-29 12:21:36.283385+00', '2026-12-29 12:21:36.283385+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.TejB4MxyhZ0uIybih1btwdWTIzTsrXh8l5-9QLDZ_hbbObv_aaHThWMi7Lf2X_yocKBHSG50QZQTh1J-ovnME0iNbKZ8M2LNimeEB5DgLmwIUuMe"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"held key"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.Yr7jtV-yeFN93XyC9LiRwNG_yer-0nbO_sxhHAvZ9EG0bSieCSepOZ437v2YJCthB2YdCJLffiIIxKi8v6SofP0"}}', NULL, NULL, NULL, false, NULL, NULL, '8a21946a-fab8-f6fe-06f9-a4cd6ceb8f36', 1, '{"features.limited	held key"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b49f-7a2b-a684-9321266bb2aa', 'features.chunked', 1, 'default', 2, 1, '2026-12-29 12:21:36.035511+00', '2026-12-29 12:21:36.031623+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.oI7cBK7SzS_M39dV9AguWheldPYPso4sRGyseRKb6_eNkzMuAyFN3X7efUHE4n6rznrQYci4jjieLN_xzev9ECVScDEc_geFSwlOaK4ogPlczyvPY2QJN2Q"', 1, '01a2c1bf-b2bb-76c8-9810-e949af7f8268', '2026-12-29 12:21:36.054046+00', 1, 0, 0, NULL, NULL, NULL, NULL, NULL, '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.TqszFwnQaQ-sUPGHnrkCU1xVCIGAtBBRD-yI5DzBzrpOAz2xCDfDvFHK-bI-yLni_QUpS4XY-lfN1JxZDa_xYgU"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', 'features.steps', 2050000001, 'default', 2, 0, '2026-12-29 12:31:36.405531+00', '2026-12-29 12:21:36.373432+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.GdVlNz5PLLnay1Bt8jtz8NJ3XA5g3VHNwY68_2UFqzgkpbwuDQDKIplNNc2RA2yCsgu8LNor8dHZRGqnLQDRP5Yrn-CUdtI6DC6JEm3deaxt"', 1, NULL, NULL, 1, 0, 0, NULL, NULL, NULL, NULL, '{steps}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.HKjxYYkObugGefl_AdSvucZ9yX7TG7XOaLKyJH2k6fxM8gYr9zBSi7uAcDbOTpK7NUGZlcMuXOd2QpDqZqEevKA"}}', NULL, NULL, NULL, false, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL),
	('01a2c1bf-b5e3-78ec-aaa6-6fa3cc3c4241', 'features.limited', 1, 'default', 2, 3, '2026-12-29 12:21:36.356244+00', '2026-12-29 12:21:36.356244+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.0YwF16niSclFHzsdOiG6LvAValc_advqHPN7pKdbh_uM4zBsgG3HKDZC5nd997kgyIJW7kgiomgu6B5PfHcNWoyJnlhV7wMPL2zeXBbLmivNQV-ukLEj"', 0, NULL, NULL, 0, 0, 0, NULL, NULL, NULL, NULL, '{"behind a kept permit"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.Zj11KwRQmfxdZc4ns3xEKXeWl6FrMWR8I-m_4PQ2ktN6toO3HDL8wz_9Hz0NLHGAOnK4gav5G6SrGocpPS3jgOM"}}', NULL, NULL, NULL, false, NULL, NULL, '769844a6-f004-1ed4-a849-e63056df2a72', 1, '{"features.limited	kept permit"}', NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO tenants.job_history_20261229 VALUES
	('01a2c1bf-b336-78ec-8fdb-88e851c12816', 'features.echo#failed', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:35.669718+00', '2026-12-29 12:21:35.669718+00', NULL, 1, 'features-life', '2026-12-29 12:21:35.717526+00', '2026-12-29 12:21:35.735503+00', 1, 0, 0, NULL, NULL, '{failed}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.kGphrjilW_DQtJIfWujTRxr2FVz-0ulXMQnsY0zcMqVCi08Vc-AiLpMTTUntpVcHfCBpgn-UXgIqI-nPlJC-r7Xcnf0XkKQq8vWkiyi8KT6lfvNa7CKTCy52etg", "inheritedTags": ["failed"]}}', '01a2c1bf-b2c5-7581-9c84-18a4cbf64aca', NULL, '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.B8xgKzDBJIlvvMc-HnR9Qf4h_n2z2Gr4gERl1cRq_tlBS2Ly4sVb616yO90dmXrqdEaWzFSvjlL1V096Sw"', NULL),
	('01a2c1bf-b399-7879-b7a1-9ea0684e2d45', 'features.echo#failed', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:35.76924+00', '2026-12-29 12:21:35.76924+00', NULL, 1, 'features-life', '2026-12-29 12:21:35.792424+00', '2026-12-29 12:21:35.800536+00', 1, 0, 0, NULL, NULL, '{archived}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3Y7X_2EhF0ykjeVhFXHv06DpnePkYz8VoEhQsIHjoTczLVKSfzFBDz6p6REByG-_eNiDnHDLHGVAXTyod7DtjVSQsxlfkEb9NLdDSm0cVKc9mUyV7Dp8dhr6tR9buw", "inheritedTags": ["archived"]}}', '01a2c1bf-b366-7eb3-b0b0-7a836b7973ce', NULL, '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.TwqG9sViHn8JK4eVVprlcsn9do9y_CAdqQXGXVSaE19hRMGwdeEBUeofaqfDx9ZG6VJn7jQ0XwvNLE5hCQ"', NULL),
	('01a2c1bf-b3ca-79bc-9205-677eecf68579', 'features.echo', 1, 'default', 2, 'succeeded', '2026-12-29 12:21:35.82191+00', '2026-12-29 12:21:35.818977+00', '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.9Og0TCYhfeMkqSdXcUpd_38iPwelq0fgZxkEhRiAKC4fYMWTlX4BO4nCwhKH1sPxORz9gA2X485e6uKU7aO8BnGM8TRAJIh8z5UNEMpR_tyA"', 1, 'features-life', '2026-12-29 12:21:35.82191+00', '2026-12-29 12:21:35.833055+00', 1, 0, 0, NULL, NULL, '{ended}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.X-Zkt6Z4PZm2W_B5or2nRyV4-lOTZ1BgVqcQaWmJzF6FgxksFqiEvHmG8vNicAoSVTU8Q7IBOpoeJeY3SMyKc-wcC7CbtYeHN1creMTNdm__SrbBbTUU5kEmOUnS4UM1ZGGJSVV5dFTNj4cuuduLaVR_9BQpxqpHoQYED3MG9Q", "inheritedTags": ["ended"]}}', NULL, '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3k_zYFt-SCBKEpDRF2MMLg43iZvPqHneIcip8LpkvysGBstoN2HQ_xAZWP448g6VTvdG-zYJZt9JCy107wjWWDFDwgTmyiZqDMPgyJv9IIdo5khzdh0EePuXlM2fIyKbTA"', '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.GH7JuY2GPTzxPLWOciiTCh5keHyuQMAlfI6bdWRQO2-HO-HlgcFfAX0N7wffIbwgYcW0omQGU6UEdLkVdF9WlmxYaJENdsXC47xZ3QA_WwcwECR3f9JvOrsijyhAQB958qmBDKnObQBTO_gHxgNoUbs"', NULL),
	('01a2c1bf-b3f7-70ce-947d-981767fc0e4b', 'features.echo', 1, 'default', 2, 'canceled', '2026-12-29 12:21:35.864794+00', '2026-12-29 12:21:35.864227+00', '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.sqtch26OrN-rW_fOtBImIPUuKgPaRbpz9Ub4cFigf2xGhnC2_z7HGdt6JRz_FQCJQWFE6rHf7Xnc6eH2GHl62yEv42eazjKiT9DrThcN0piP9anTJSk_4AjHlOfnyi-VXKOcxQ9y3PE"', 1, 'features-life', '2026-12-29 12:21:35.864794+00', '2026-12-29 12:21:35.871373+00', 1, 0, 0, NULL, NULL, '{canceled}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.XFgHks2r9H9zJYQ89hVGiEmgVbg_yybVAkkXRW42YNZiT4kELkjfiKx-5JPIVO1viV_NlUJ0xtuKgShA7wD0xm0EgwJdSLLyMuUpzhq-wjTRRKmbl6_QXdxjCT6U-w", "inheritedTags": ["canceled"]}}', NULL, '"ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.kJp4AiGy-2lWAGkM-xH4XpNgs875bRFX_Gr8UJFcySYEoSHUygybwaUByXY_E_aKGeuU2wzs5hFPOOfk6fSYa8-JFKfnNks2RXVVyDANAKcSajOURV_PSABQdkyENz9gqR8Gug"', NULL, '[encrypted eybjrebanrjr] ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3gmnnSrsnIExuNHT3oXMOz74ePhghbFZlZOW-lhcx9LNjG4tIWi2K0G8xY1OxfR4MIkyNy74K6BMQejPh1uoMlXX5LT--a-UxxOYYoYUbEYasQ6SZ6YhCt46nA'),
	('01a2c1bf-b59d-76cb-a6e0-49b6587e5dac', 'features.limited', 1, 'default', 2, 'canceled', '2026-12-29 12:21:36.286281+00', '2026-12-29 12:21:36.286281+00', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.Ggm8nM66pAG3-dYO5zRfJh8W2eKdon85IbntAST9IN00Qe16mZZRkmT0-RociIVVwgcucUo7urVGl9QjS2W-jCU5MLl8v32HSsrgHvg3SfTC2PrAG-xXP6KDshZIUpfWXLKfZ5tXbKo0"', 2, 'features-life', '2026-12-29 12:21:36.295807+00', '2026-12-29 12:21:36.353013+00', 1, 0, 0, NULL, NULL, '{"kept permit"}', '{"ratchet:extras": {"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.4MD_plVag6SavjGn5OVMHe6MQjFmcjji6cIcsmrIfLzruhsYsp5mCQaJNXs36GvRXyrJgCaPUT-8TkAI9reOTIw"}}', NULL, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.ffTRLZ5UkR7uSUfeu4eBWhajZdW9vdQFo6iEYUqRWqaobtAq9HbnGTNfmVNFclOVu_h9r1S-7hDblW-iVhYp3XAOSaF16Ert7-SmPtZ660Y89OMmHMrEwbf9Wzg3NUq6CD0h6C562g"', NULL, NULL);
INSERT INTO tenants.job_log VALUES
	('01a2c1bf-b2c5-7581-9c84-18a4cbf64aca', 1, 1, 0, '2026-12-29 12:21:35.638+00', 1, 'features-life', 'log', 'ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.N_y0LTUvUgYohDmYelX0dpZLW6RVVtJMkjlni2wYsMcd5r_h4ik00AYmvO94UqoDEhqBpnY34rAb', NULL),
	('01a2c1bf-b366-7eb3-b0b0-7a836b7973ce', 1, 1, 0, '2026-12-29 12:21:35.755+00', 1, 'features-life', 'log', 'ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.9WSq8v0E9yWnlcGfRISYO5wnBxPEtDyrmoJc04vz8lCEILhuC58AcCwNeTrcJe7MbQwsqDOTFTFw', NULL),
	('01a2c1bf-b3ca-79bc-9205-677eecf68579', 1, 1, 0, '2026-12-29 12:21:35.825+00', 1, 'features-life', 'log', 'ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.fnOkeSkcFTOi95yTZyCIgjyS2eIec0ESqTyGTKhtU-GlgR492CBxPzxXOhe73QkURv8q7f2a1rYA', NULL),
	('01a2c1bf-b3f7-70ce-947d-981767fc0e4b', 1, 1, 0, '2026-12-29 12:21:35.867+00', 1, 'features-life', 'log', 'ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.6qp4WYksUEPVK_Gs6hzSMaiG_mDUrKvouliByZp2-W4EKSgPpWkwtlDVs1I20O9hgMcZZPb87VOY', NULL),
	('01a2c1bf-b433-7d5a-b3e5-1ab4f7a3422d', 1, 1, 0, '2026-12-29 12:21:35.931+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.TfwK8tRwvjqYAhdjEkCV4W6Wv6JxLJKTlCX_V_lzVAk0SIFKPY8VOXK-R0gH5amVZuRlACwZuULT', NULL),
	('01a2c1bf-b4e9-7ce9-9516-5126bea071a9', 1, 1, 0, '2026-12-29 12:21:36.133+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.gJtmcZWPH4bUOa8S8vm1gM4C5yz2p8rzGUP4kiEy6_q-6p2SfxMj-BtRsVnA2Qu5Oc5CL1Qkt99b', NULL),
	('01a2c1bf-b4ea-7560-a3f4-952fb788529c', 1, 1, 0, '2026-12-29 12:21:36.133+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.H0yMKgKXCV0peQQ1hdea1Fiwo5vYD7ZGgMzFn96TkAvHH39N61lkZvIB61PsQAdaLJZPpvJTvtfI', NULL),
	('01a2c1bf-b53d-73d0-b974-f5ef291fe258', 1, 1, 0, '2026-12-29 12:21:36.2+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.BcsDOuVGKiEjvO2f-d32d7BrzDcqYE7o8P-n9jYlGDtkSvj2O936uDPva4dCc6xqnLuoLwSJILmG', NULL),
	('01a2c1bf-b53d-73d0-b974-f5f0281640c6', 1, 1, 0, '2026-12-29 12:21:36.201+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.N33kNdJaEMZNC2ets801YB9cYNRSd6F6sqIlQ-AxdQ7xjPrNtoyR-W14WKL1eI7vqOHQg7BL2ngb', NULL),
	('01a2c1bf-b56d-7dea-8a36-c5e67f02e665', 1, 1, 0, '2026-12-29 12:21:36.242+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.MjZ73B-MaHkvGKl4MhiEWiE-vyBElV8Le96AjGu3tm3hLsEDo65uoF0Z77mOFzwKIN2NX4TQtYX_', NULL),
	('01a2c1bf-b59d-76cb-a6e0-49b6587e5dac', 1, 1, 0, '2026-12-29 12:21:36.3+00', 1, 'features-life', 'log', 'ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.5w8hp_5NlAGorvO2xpoyQxun4qDNw8w0XN2gWeSvCXxwKxgrR18jl-MDti3B8hhnaboKuCxmLaS_', NULL);
INSERT INTO tenants.job_payload VALUES
	('01a2c1bf-b336-78ec-8fdb-88e851c12816', '{"job": {"id": "01a2c1bf-b2c5-7581-9c84-18a4cbf64aca", "lane": "default", "name": "features.echo", "node": "features-life", "tags": ["failed"], "crashes": 0, "version": 1, "failedAt": "2026-12-29T12:21:35.669718+00:00", "failures": 1, "metadata": {"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.kGphrjilW_DQtJIfWujTRxr2FVz-0ulXMQnsY0zcMqVCi08Vc-AiLpMTTUntpVcHfCBpgn-UXgIqI-nPlJC-r7Xcnf0XkKQq8vWkiyi8KT6lfvNa7CKTCy52etg", "inheritedTags": ["failed"]}}, "priority": 2, "createdAt": "2026-12-29T12:21:35.557246+00:00", "executions": 1, "businessKey": null}, "error": "[encrypted pjvusqjpyjqq] ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.ve4fJXH_L79eOiVn8bdkd3JcwFeoIxwa7SYbJsZUmv6Ibxpq7ym2OVvP7TMyqPT3fIAPXOBUc8j9YY9EaAL5mBNttTazoiUWpSwC1K1W6fyuLiSZnYDVWw-rSAE6IPzMP2EzzULM8rPDjEJ38UN9mDN456VdAp4o6XLl9I8Y", "payload": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.Hm6QpFKwPp8FE4dKQst7sEP2_Wxwi-a9bhg7YdO_4_pijTvBDF4kGB531yO_czQIZQ-1mMa5zkXbE57mKXDjmrEhHSjrJa9iO0TPL16Jh9_LlqD9tLSOt3IwKDo84pkYSYv0fM21"}'),
	('01a2c1bf-b399-7879-b7a1-9ea0684e2d45', '{"job": {"id": "01a2c1bf-b366-7eb3-b0b0-7a836b7973ce", "lane": "default", "name": "features.echo", "node": "features-life", "tags": ["archived"], "crashes": 0, "version": 1, "failedAt": "2026-12-29T12:21:35.76924+00:00", "failures": 1, "metadata": {"ratchet:extras": {"encrypted": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.3Y7X_2EhF0ykjeVhFXHv06DpnePkYz8VoEhQsIHjoTczLVKSfzFBDz6p6REByG-_eNiDnHDLHGVAXTyod7DtjVSQsxlfkEb9NLdDSm0cVKc9mUyV7Dp8dhr6tR9buw", "inheritedTags": ["archived"]}}, "priority": 2, "createdAt": "2026-12-29T12:21:35.718841+00:00", "executions": 1, "businessKey": null}, "error": "[encrypted pjvusqjpyjqq] ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.QqmEkW5OkiPxhNK01F_953zhPe8_1oX-g3qPM2bg3tzwHJDbIHO9g-TNlZ6dw2CcLw3uuXXn77sSvvLLNK5Je0DKyQpVAG0C7DNBmzOQEw8B5q8rK1nR_Ai8d8m7kNfIpEr_69YXvW7HCtxDSw8bv69zeW-NlIbyLQwqtocJ", "payload": "ratchet.enc1.55388be24d6fd5d2.LycrilfeuB90Zv3d.iJbqur2CMF4Dzt5y9D9A5-plNGjgcDt3tn1oqp2l06pggAk3w4hcSZO5h7Vyc4BtGQOQJSDRe7dY1vHw68uOqTPv5BXZJVWnXOOK0_8TbQFz-nrDQqlGuB-s0Ihef5p-ANfAav4hVX4"}');
INSERT INTO tenants.kept_permit VALUES
	('01a2c1bf-b59d-76cb-a6e0-49b6587e5dac', 1, '01a2c1bf-b2bb-76c8-9810-e949af7f8268', '{"features.limited	kept permit"}', NULL, '2026-12-29 12:22:36.353013+00');
INSERT INTO tenants.lease VALUES
	('ratchet:sweeps', 'features-life', 1, '2026-12-29 12:22:29.77038+00');
INSERT INTO tenants.limit_breaker VALUES
	('features.short-break	due for a trial', '{}', true, '2026-12-29 12:21:36.152652+00', NULL, NULL, NULL, '2027-01-06 08:21:36.152652+00'),
	('features.long-break	open breaker', '{}', true, '2026-12-29 12:21:36.208865+00', NULL, NULL, NULL, '2027-01-06 08:21:36.208865+00'),
	('features.long-break	one failure', '{"2026-12-29 12:21:36.245457+00"}', false, NULL, NULL, NULL, NULL, '2026-12-30 08:21:36.245457+00');
INSERT INTO tenants.limit_hold VALUES
	('features.short-break	due for a trial', '2026-12-29 12:31:36.152652+00'),
	('features.long-break	open breaker', '2026-12-30 08:21:36.208865+00'),
	('features.limited	held key', '2026-12-30 08:21:36.281722+00');
INSERT INTO tenants.limit_key VALUES
	('features.limited	own numbers', 3, NULL, NULL);
INSERT INTO tenants.limit_rule VALUES
	('features.long-break', '{"jobs": ["features.long-break"], "keyed": {"rateLimit": true, "concurrency": true}, "breaker": {"scope": "rateKey", "holdMs": 72000000, "failures": 2, "windowMs": 72000000}}', '2026-12-29 12:21:35.564178+00', NULL, NULL, NULL, NULL, false),
	('features.short-break', '{"jobs": ["features.short-break"], "keyed": {"rateLimit": true, "concurrency": true}, "breaker": {"scope": "rateKey", "holdMs": 600000, "failures": 2, "windowMs": 72000000}}', '2026-12-29 12:21:35.564178+00', NULL, NULL, NULL, NULL, false),
	('features.limited', '{"jobs": ["features.limited"], "keyed": {"rateLimit": true, "concurrency": true}, "concurrency": 1}', '2026-12-29 12:21:35.564178+00', NULL, NULL, NULL, NULL, true);
INSERT INTO tenants.line VALUES
	('4bcdc6fe-63cc-ff7d-b409-c08892d16ee1', -189531653855142958, '01a2c1bf-b476-7d26-9709-41e549bf409f', '(0,17)', 'features.echo', 1, 'default', 2, '{"#feature	expiry"}', NULL, false, '-infinity', '2026-12-29 12:31:35.993806+00', '2026-12-29 12:31:35.993806+00', NULL),
	('d1fa76ce-a95b-f703-0aa9-4ded070d377d', 6028623974802689760, '01a2c1bf-b493-7aa2-bcf1-141304da9698', '(0,12)', 'features.slowly-debounced', 1, 'default', 2, '{"features.slowly-debounced#debounce	still debounced"}', NULL, true, '-infinity', '2026-12-30 08:21:36.030589+00', '2026-12-30 08:21:36.030589+00', NULL),
	('5f56869c-5beb-8616-73ed-a3e0894bf518', 5392845561672114805, '01a2c1bf-b48b-7697-86fc-4de8865a53da', '(0,8)', 'features.debounced', 1, 'default', 2, '{"features.debounced#debounce	debounced"}', NULL, true, '-infinity', '2026-12-29 12:31:36.027776+00', '2026-12-29 12:31:36.027776+00', NULL),
	('2ebaa78b-6979-88cf-5147-78a2fdbdb8f3', -7798320593480943709, '01a2c1bf-b53b-7f36-a4d5-1a9e59f0197f', '(1,9)', 'features.short-break', 1, 'default', 2, '{"features.short-break	due for a trial"}', NULL, false, '-infinity', '2026-12-29 12:21:36.188506+00', '2026-12-29 12:31:36.152652+00', NULL),
	('2eae4e60-10df-8f28-a1ff-4eab8da3901b', -1280835983137575805, '01a2c1bf-b56a-7a04-94dd-719a2571d5cb', '(1,8)', 'features.long-break', 1, 'default', 2, '{"features.long-break	open breaker"}', NULL, false, '-infinity', '2026-12-29 12:21:36.235838+00', '2026-12-30 08:21:36.208865+00', NULL),
	('8a21946a-fab8-f6fe-06f9-a4cd6ceb8f36', -129876679672138091, '01a2c1bf-b59a-75fb-885b-39f6be2f18a7', '(1,16)', 'features.limited', 1, 'default', 2, '{"features.limited	held key"}', NULL, true, '-infinity', '2026-12-29 12:21:36.283385+00', '2026-12-30 08:21:36.281722+00', NULL),
	('769844a6-f004-1ed4-a849-e63056df2a72', -129876679672138091, '01a2c1bf-b5e3-78ec-aaa6-6fa3cc3c4241', '(3,4)', 'features.limited', 1, 'default', 2, '{"features.limited	kept permit"}', NULL, true, '-infinity', '2026-12-29 12:21:36.356244+00', '2026-12-29 12:21:36.356244+00', NULL);
INSERT INTO tenants.live_generation VALUES
	(0, 34253);
INSERT INTO tenants.migration VALUES
	(1, 'one-node', 1, '2026-12-29 12:21:35.257785+00'),
	(2, 'job-control', 1, '2026-12-29 12:21:35.257785+00'),
	(3, 'many-nodes', 3, '2026-12-29 12:21:35.257785+00'),
	(4, 'keys-of-ended-jobs', 3, '2026-12-29 12:21:35.257785+00'),
	(5, 'recurring-schedules', 3, '2026-12-29 12:21:35.257785+00'),
	(6, 'buckets', 3, '2026-12-29 12:21:35.257785+00'),
	(7, 'identities', 3, '2026-12-29 12:21:35.257785+00'),
	(8, 'held-occurrences', 3, '2026-12-29 12:21:35.257785+00'),
	(9, 'operations', 3, '2026-12-29 12:21:35.257785+00'),
	(10, 'limits', 3, '2026-12-29 12:21:35.257785+00'),
	(11, 'steps', 3, '2026-12-29 12:21:35.257785+00'),
	(12, 'replay', 3, '2026-12-29 12:21:35.257785+00'),
	(13, 'woken jobs', 3, '2026-12-29 12:21:35.257785+00'),
	(14, 'permits', 3, '2026-12-29 12:21:35.257785+00'),
	(15, 'generations', 3, '2026-12-29 12:21:35.257785+00'),
	(16, 'insert job', 3, '2026-12-29 12:21:35.257785+00'),
	(17, 'sql enqueue', 3, '2026-12-29 12:21:35.257785+00'),
	(18, 'job options', 3, '2026-12-29 12:21:35.257785+00'),
	(19, 'data keys and archive', 3, '2026-12-29 12:21:35.257785+00');
INSERT INTO tenants.node VALUES
	('features-life', 1, 'host', 1, 'unknown', '{default}', '{features.echo,features.plain,features.debounced,features.slowly-debounced,features.short-break,features.long-break,features.limited,features.chunked,features.steps,features.echo#failed}', 'running', '2026-12-29 12:21:35.530838+00', '2026-12-29 12:21:36.540569+00', 3, 0, '3c0f5124-2c88-4ee4-b844-4e7ed11d54e2', '{}', 2000, '{}', false, NULL, '{"lanes": [{"lane": "default", "reserved": 0, "concurrency": 20}], "slots": 20, "steps": true, "chunked": ["features.chunked"], "process": "3c0f5124-2c88-4ee4-b844-4e7ed11d54e2", "versions": [1, 1, 1, 1, 1, 1, 1, 1, 1, 1], "hashedKeys": true, "permitGraceMs": 60000}', '{"pooled":false,"clockMs":1798546896539,"runningMs":{},"awaitingTransaction":[],"chunks":[{"name":"features.chunked","size":3,"waitMs":200}],"chunkCalls":["default"],"aborted":[{"lane":"default","count":1,"handlers":["features.limited"],"exampleId":"01a2c1bf-b59d-76cb-a6e0-49b6587e5dac","sinceMs":34}],"hung":[],"blocked":[],"lagMs":1,"faults":[],"encryption":{"writes":"encrypted","waitingFor":[],"problems":[]},"diesOnSignal":false}', '2026-12-29 12:21:36.541208+00', '{context,debounce,expiry,schedule-dates,archive,archive-option,context-option,encryption}', 1);
INSERT INTO tenants.schedule VALUES
	('not begun', 1, 'not begun', '@every 5m', 'UTC', 'api', NULL, 'features.echo', 1, 'default', 2, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.EzL2klYxRj_mGMgiLSoV3_B_6_CWqeIijS-dmMEsODqcQi8hDwUNg49U9zk0YPlpTq7Q7SycSzDtrfOUmXCS4e57xgaaylWfU8p-QuVFpguNyUjWpQ"', 0, NULL, NULL, '{"not begun"}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-30 08:16:36.455+00', '2026-12-30 08:21:36.455+00', NULL, 0, 0, '2026-12-29 12:21:36.473+00', '2026-12-29 12:21:36.473+00', NULL, NULL, '2026-12-30 08:21:36.455+00', NULL, '{"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.0xHOvmYJGAcrIq_RIjXeZWJfMqlDREOxSXC89HGi9pHg-XgrqECTm-PJ8-NaElLN4vc7UcOiDojm8Vi-Fw9Ubrgd2ChwaaUQPapJS_nL2IH4CSVhBwnTt9JGONZBKBQ", "inheritedTags": ["not begun"]}', '{context}'),
	('has ended', 2, 'has ended', '@every 5m', 'UTC', 'api', NULL, 'features.echo', 1, 'default', 2, '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.GQK8vtBvBLhuITtvJVOXtoGCnckjktXkhak4HvFNY0yj5l6x6qsgrsvwPNGfqb3dOa6OHoV442S1AaNEBqgk3N-xT8IuUIUYumKKaW1PORw7ShrgXw"', 0, NULL, NULL, '{"has ended"}', 'once', NULL, 'skip', 0, 'cluster', NULL, true, false, NULL, '2026-12-29 12:26:36.455+00', '2026-12-29 12:31:36.455+00', NULL, 0, 0, '2026-12-29 12:21:36.484+00', '2026-12-29 12:21:36.484+00', NULL, NULL, '2026-12-29 12:31:36.455+00', '2026-12-29 12:51:36.455+00', '{"encrypted": "ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.1aTEJsaApDGpBhjM4TvezaG6C2kNvMIMy7PUGwwZxLGko4Ug6ZMzqozTpZ5FwOKXVTbLEL1mDAm2eA63zqI9GNoYbKQRha9Ejg3m21Hh2WGncWtsumnYsHF1VYnSdzo", "inheritedTags": ["has ended"]}', '{context}');
INSERT INTO tenants.signal OVERRIDING SYSTEM VALUE VALUES
	(1, 'features.go', 'steps', '01a2c1bf-b5f6-7261-a234-afa17aaa69c8', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.OhIGM3oWRu39XM_FmvpiVgPSAhGX-OP6sBhxErmGWM_JaysifMrMAe2K__eALeROZX1IGHgZ"', '2026-12-29 12:21:36.375908+00');
INSERT INTO tenants.step VALUES
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', 'first', 1, 'step', 'succeeded', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.B8KaT-zEljCEH7Z2oUW7JQSJINSuCcRG9d04xsHZSg0gBYhryrAoZPB46zsxGXYqk_h0Ul1jDFEkGHk"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:36.38518+00', '2026-12-29 12:21:36.392615+00', 1, NULL, NULL),
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', '@round', 3, 'note', 'open', '"ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.BqASfpPd5tC1EoP0LXPu5fTiwacjMJxH_Vl_NIYAhuKzYDVhG49CyDiqVdG2nNMP5SfHOZVkpu5bhGVgRjmVxv3s9aZWUA"', NULL, 0, 0, false, NULL, '2026-12-29 12:21:36.402053+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', 'second →', 2, 'step', 'open', NULL, '[encrypted hzifgqqawmtw] ratchet.enc1.91b1d61c20f68b14.EM6wqZuSRYZu0jJI.JbpvdShEjzGS_3KfnEC1oIOcXQ_SJb-h7cQUjub9xIuiYJ-URT0yAF1pVOHGMuWQBPmN3YG4BNxHVxbFfflDGBviKmuXrhPL2DGCdDeTyz7n1JMVBdz21QPTNf3SpR1QhDk', 1, 1, false, NULL, '2026-12-29 12:21:36.403951+00', NULL, NULL, NULL, NULL),
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', '@retry 1 second →', 4, 'wait', 'open', NULL, NULL, 0, 0, false, NULL, '2026-12-29 12:21:36.405531+00', NULL, NULL, NULL, NULL);
INSERT INTO tenants.step_wait VALUES
	('01a2c1bf-b5f5-7fc1-a3f5-c220564cdfb8', '@retry 1 second →', 'time', NULL, NULL, NULL, '2026-12-29 12:31:36.405531+00');
SELECT pg_catalog.setval('outside.call_no_seq', 66, true);
SELECT pg_catalog.setval('ratchet.node_epoch', 2, true);
SELECT pg_catalog.setval('ratchet.schedule_revision', 6, true);
SELECT pg_catalog.setval('ratchet.signal_no_seq', 3, true);
SELECT pg_catalog.setval('tenants.node_epoch', 1, true);
SELECT pg_catalog.setval('tenants.schedule_revision', 2, true);
SELECT pg_catalog.setval('tenants.signal_no_seq', 1, true);
ALTER TABLE ONLY ratchet.archive
    ADD CONSTRAINT archive_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.batch_canceled
    ADD CONSTRAINT batch_canceled_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY ratchet.batch
    ADD CONSTRAINT batch_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.bucket
    ADD CONSTRAINT bucket_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.contender
    ADD CONSTRAINT contender_pkey PRIMARY KEY (bucket);
ALTER TABLE ONLY ratchet.data_key
    ADD CONSTRAINT data_key_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.dead_letter
    ADD CONSTRAINT dead_letter_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.departure
    ADD CONSTRAINT departure_pkey PRIMARY KEY (node_epoch);
ALTER TABLE ONLY ratchet.discarded_job
    ADD CONSTRAINT discarded_job_pkey PRIMARY KEY (key);
ALTER TABLE ONLY ratchet.failure_handler
    ADD CONSTRAINT failure_handler_pkey PRIMARY KEY (job_name);
ALTER TABLE ONLY ratchet.feature
    ADD CONSTRAINT feature_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.generation
    ADD CONSTRAINT generation_pkey PRIMARY KEY (is_only);
ALTER TABLE ONLY ratchet.idempotency_key
    ADD CONSTRAINT idempotency_key_pkey PRIMARY KEY (key);
ALTER TABLE ONLY ratchet.job_log
    ADD CONSTRAINT job_log_pkey PRIMARY KEY (job_id, claim_seq, number);
ALTER TABLE ONLY ratchet.job_payload
    ADD CONSTRAINT job_payload_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY ratchet.job
    ADD CONSTRAINT job_pkey PRIMARY KEY (id);
ALTER TABLE ratchet.job
    ADD CONSTRAINT job_status_check CHECK ((status = ANY (ARRAY[0, 1, 2, 3]))) NOT VALID;
ALTER TABLE ONLY ratchet.kept_permit
    ADD CONSTRAINT kept_permit_pkey PRIMARY KEY (job_id, claim_seq);
ALTER TABLE ONLY ratchet.lane
    ADD CONSTRAINT lane_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.limit_breaker
    ADD CONSTRAINT limit_breaker_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY ratchet.limit_hold
    ADD CONSTRAINT limit_hold_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY ratchet.limit_key
    ADD CONSTRAINT limit_key_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY ratchet.limit_rule
    ADD CONSTRAINT limit_rule_pkey PRIMARY KEY (name);
ALTER TABLE ONLY ratchet.limit_start
    ADD CONSTRAINT limit_start_pkey PRIMARY KEY (turn, last_no);
ALTER TABLE ONLY ratchet.line
    ADD CONSTRAINT line_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.live_generation
    ADD CONSTRAINT live_generation_pkey PRIMARY KEY (number);
ALTER TABLE ONLY ratchet.migration
    ADD CONSTRAINT migration_pkey PRIMARY KEY (version);
ALTER TABLE ONLY ratchet.node
    ADD CONSTRAINT node_epoch_key UNIQUE (epoch);
ALTER TABLE ONLY ratchet.node
    ADD CONSTRAINT node_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.notice
    ADD CONSTRAINT notice_pkey PRIMARY KEY (node_id, node_epoch, job_id, claim_seq);
ALTER TABLE ONLY ratchet.occurrence
    ADD CONSTRAINT occurrence_pkey PRIMARY KEY (schedule_id, due_at);
ALTER TABLE ONLY ratchet.operator_action
    ADD CONSTRAINT operator_action_pkey PRIMARY KEY (at, id);
ALTER TABLE ONLY ratchet.schedule
    ADD CONSTRAINT schedule_pkey PRIMARY KEY (id);
ALTER TABLE ONLY ratchet.signal
    ADD CONSTRAINT signal_pkey PRIMARY KEY (no);
ALTER TABLE ONLY ratchet.start_mark
    ADD CONSTRAINT start_mark_pkey PRIMARY KEY (bucket, no);
ALTER TABLE ONLY ratchet.step_commit
    ADD CONSTRAINT step_commit_pkey PRIMARY KEY (job_id, name, claim_seq);
ALTER TABLE ONLY ratchet.step
    ADD CONSTRAINT step_pkey PRIMARY KEY (job_id, name);
ALTER TABLE ONLY ratchet.step_wait
    ADD CONSTRAINT step_wait_pkey PRIMARY KEY (job_id, step, branch);
ALTER TABLE ONLY ratchet.tally
    ADD CONSTRAINT tally_pkey PRIMARY KEY (lane, step_ms, slot);
ALTER TABLE ONLY tenants.archive
    ADD CONSTRAINT archive_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.batch_canceled
    ADD CONSTRAINT batch_canceled_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY tenants.batch
    ADD CONSTRAINT batch_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.bucket
    ADD CONSTRAINT bucket_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.contender
    ADD CONSTRAINT contender_pkey PRIMARY KEY (bucket);
ALTER TABLE ONLY tenants.data_key
    ADD CONSTRAINT data_key_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.dead_letter
    ADD CONSTRAINT dead_letter_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.departure
    ADD CONSTRAINT departure_pkey PRIMARY KEY (node_epoch);
ALTER TABLE ONLY tenants.discarded_job
    ADD CONSTRAINT discarded_job_pkey PRIMARY KEY (key);
ALTER TABLE ONLY tenants.failure_handler
    ADD CONSTRAINT failure_handler_pkey PRIMARY KEY (job_name);
ALTER TABLE ONLY tenants.feature
    ADD CONSTRAINT feature_pkey PRIMARY KEY (name);
ALTER TABLE ONLY tenants.generation
    ADD CONSTRAINT generation_pkey PRIMARY KEY (is_only);
ALTER TABLE ONLY tenants.idempotency_key
    ADD CONSTRAINT idempotency_key_pkey PRIMARY KEY (key);
ALTER TABLE ONLY tenants.job_log
    ADD CONSTRAINT job_log_pkey PRIMARY KEY (job_id, claim_seq, number);
ALTER TABLE ONLY tenants.job_payload
    ADD CONSTRAINT job_payload_pkey PRIMARY KEY (job_id);
ALTER TABLE ONLY tenants.job
    ADD CONSTRAINT job_pkey PRIMARY KEY (id);
ALTER TABLE tenants.job
    ADD CONSTRAINT job_status_check CHECK ((status = ANY (ARRAY[0, 1, 2, 3]))) NOT VALID;
ALTER TABLE ONLY tenants.kept_permit
    ADD CONSTRAINT kept_permit_pkey PRIMARY KEY (job_id, claim_seq);
ALTER TABLE ONLY tenants.lane
    ADD CONSTRAINT lane_pkey PRIMARY KEY (name);
ALTER TABLE ONLY tenants.lease
    ADD CONSTRAINT lease_pkey PRIMARY KEY (name);
ALTER TABLE ONLY tenants.limit_breaker
    ADD CONSTRAINT limit_breaker_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY tenants.limit_hold
    ADD CONSTRAINT limit_hold_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY tenants.limit_key
    ADD CONSTRAINT limit_key_pkey PRIMARY KEY (turn);
ALTER TABLE ONLY tenants.limit_rule
    ADD CONSTRAINT limit_rule_pkey PRIMARY KEY (name);
ALTER TABLE ONLY tenants.limit_start
    ADD CONSTRAINT limit_start_pkey PRIMARY KEY (turn, last_no);
ALTER TABLE ONLY tenants.line
    ADD CONSTRAINT line_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.live_generation
    ADD CONSTRAINT live_generation_pkey PRIMARY KEY (number);
ALTER TABLE ONLY tenants.migration
    ADD CONSTRAINT migration_pkey PRIMARY KEY (version);
ALTER TABLE ONLY tenants.node
    ADD CONSTRAINT node_epoch_key UNIQUE (epoch);
ALTER TABLE ONLY tenants.node
    ADD CONSTRAINT node_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.notice
    ADD CONSTRAINT notice_pkey PRIMARY KEY (node_id, node_epoch, job_id, claim_seq);
ALTER TABLE ONLY tenants.occurrence
    ADD CONSTRAINT occurrence_pkey PRIMARY KEY (schedule_id, due_at);
ALTER TABLE ONLY tenants.operator_action
    ADD CONSTRAINT operator_action_pkey PRIMARY KEY (at, id);
ALTER TABLE ONLY tenants.schedule
    ADD CONSTRAINT schedule_pkey PRIMARY KEY (id);
ALTER TABLE ONLY tenants.signal
    ADD CONSTRAINT signal_pkey PRIMARY KEY (no);
ALTER TABLE ONLY tenants.start_mark
    ADD CONSTRAINT start_mark_pkey PRIMARY KEY (bucket, no);
ALTER TABLE ONLY tenants.step_commit
    ADD CONSTRAINT step_commit_pkey PRIMARY KEY (job_id, name, claim_seq);
ALTER TABLE ONLY tenants.step
    ADD CONSTRAINT step_pkey PRIMARY KEY (job_id, name);
ALTER TABLE ONLY tenants.step_wait
    ADD CONSTRAINT step_wait_pkey PRIMARY KEY (job_id, step, branch);
ALTER TABLE ONLY tenants.tally
    ADD CONSTRAINT tally_pkey PRIMARY KEY (lane, step_ms, slot);
CREATE INDEX batch_of_parent ON ratchet.batch USING btree (parent_id) WHERE ((ended_at IS NULL) AND (parent_id IS NOT NULL));
CREATE INDEX batch_open ON ratchet.batch USING btree (id) WHERE (ended_at IS NULL);
CREATE UNIQUE INDEX bucket_fallback ON ratchet.bucket USING btree (lane) WHERE ((kind = 'fallback'::text) AND (status = 'active'::text));
CREATE INDEX bucket_node ON ratchet.bucket USING btree (node_id, node_epoch);
CREATE INDEX dead_letter_ended ON ratchet.dead_letter USING btree (ended_at);
CREATE INDEX dead_letter_holds ON ratchet.dead_letter USING btree (line) WHERE ((line_order = 2) AND (unblocked IS NULL));
CREATE INDEX dead_letter_key ON ratchet.dead_letter USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX execution_job ON ONLY ratchet.execution USING btree (job_id, claim_seq);
CREATE INDEX execution_20261228_job_id_claim_seq_idx ON ratchet.execution_20261228 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261229_job_id_claim_seq_idx ON ratchet.execution_20261229 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261230_job_id_claim_seq_idx ON ratchet.execution_20261230 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261231_job_id_claim_seq_idx ON ratchet.execution_20261231 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270101_job_id_claim_seq_idx ON ratchet.execution_20270101 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270102_job_id_claim_seq_idx ON ratchet.execution_20270102 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270103_job_id_claim_seq_idx ON ratchet.execution_20270103 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270104_job_id_claim_seq_idx ON ratchet.execution_20270104 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270105_job_id_claim_seq_idx ON ratchet.execution_20270105 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270106_job_id_claim_seq_idx ON ratchet.execution_20270106 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270107_job_id_claim_seq_idx ON ratchet.execution_20270107 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270108_job_id_claim_seq_idx ON ratchet.execution_20270108 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270109_job_id_claim_seq_idx ON ratchet.execution_20270109 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270110_job_id_claim_seq_idx ON ratchet.execution_20270110 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270111_job_id_claim_seq_idx ON ratchet.execution_20270111 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270112_job_id_claim_seq_idx ON ratchet.execution_20270112 USING btree (job_id, claim_seq);
CREATE INDEX idempotency_key_expiry ON ratchet.idempotency_key USING btree (expires_at);
CREATE INDEX job_bucket ON ratchet.job USING btree (bucket) WHERE (status = 1);
CREATE UNIQUE INDEX job_business_key ON ratchet.job USING btree (business_key) WHERE (business_key IS NOT NULL);
CREATE INDEX job_claim ON ratchet.job USING btree (lane, priority, scheduled_at, id) WHERE ((status = 0) AND (crashes < 2));
CREATE INDEX job_history_key ON ONLY ratchet.job_history USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261228_business_key_id_idx ON ratchet.job_history_20261228 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_id ON ONLY ratchet.job_history USING btree (id);
CREATE INDEX job_history_20261228_id_idx ON ratchet.job_history_20261228 USING btree (id);
CREATE INDEX job_history_20261229_business_key_id_idx ON ratchet.job_history_20261229 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261229_id_idx ON ratchet.job_history_20261229 USING btree (id);
CREATE INDEX job_history_20261230_business_key_id_idx ON ratchet.job_history_20261230 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261230_id_idx ON ratchet.job_history_20261230 USING btree (id);
CREATE INDEX job_history_20261231_business_key_id_idx ON ratchet.job_history_20261231 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261231_id_idx ON ratchet.job_history_20261231 USING btree (id);
CREATE INDEX job_history_20270101_business_key_id_idx ON ratchet.job_history_20270101 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270101_id_idx ON ratchet.job_history_20270101 USING btree (id);
CREATE INDEX job_history_20270102_business_key_id_idx ON ratchet.job_history_20270102 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270102_id_idx ON ratchet.job_history_20270102 USING btree (id);
CREATE INDEX job_history_20270103_business_key_id_idx ON ratchet.job_history_20270103 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270103_id_idx ON ratchet.job_history_20270103 USING btree (id);
CREATE INDEX job_history_20270104_business_key_id_idx ON ratchet.job_history_20270104 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270104_id_idx ON ratchet.job_history_20270104 USING btree (id);
CREATE INDEX job_history_20270105_business_key_id_idx ON ratchet.job_history_20270105 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270105_id_idx ON ratchet.job_history_20270105 USING btree (id);
CREATE INDEX job_history_20270106_business_key_id_idx ON ratchet.job_history_20270106 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270106_id_idx ON ratchet.job_history_20270106 USING btree (id);
CREATE INDEX job_history_20270107_business_key_id_idx ON ratchet.job_history_20270107 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270107_id_idx ON ratchet.job_history_20270107 USING btree (id);
CREATE INDEX job_history_20270108_business_key_id_idx ON ratchet.job_history_20270108 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270108_id_idx ON ratchet.job_history_20270108 USING btree (id);
CREATE INDEX job_history_20270109_business_key_id_idx ON ratchet.job_history_20270109 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270109_id_idx ON ratchet.job_history_20270109 USING btree (id);
CREATE INDEX job_history_20270110_business_key_id_idx ON ratchet.job_history_20270110 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270110_id_idx ON ratchet.job_history_20270110 USING btree (id);
CREATE INDEX job_history_20270111_business_key_id_idx ON ratchet.job_history_20270111 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270111_id_idx ON ratchet.job_history_20270111 USING btree (id);
CREATE INDEX job_history_20270112_business_key_id_idx ON ratchet.job_history_20270112 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270112_id_idx ON ratchet.job_history_20270112 USING btree (id);
CREATE INDEX job_line ON ratchet.job USING btree (line, (
CASE
    WHEN (line_order = 0) THEN scheduled_at
    WHEN (executions = 0) THEN GREATEST(scheduled_at, created_at)
    ELSE created_at
END), id) WHERE ((line IS NOT NULL) AND ((status = 3) OR ((status = 2) AND (line_order = 2))));
CREATE INDEX job_paused ON ratchet.job USING btree (lane, id) WHERE (status = 2);
CREATE INDEX job_paused_line ON ratchet.job USING btree (line) WHERE ((status = 2) AND (line IS NOT NULL));
CREATE INDEX job_recurring ON ratchet.job USING btree (((metadata ->> 'ratchet:schedule'::text))) WHERE ((metadata ->> 'ratchet:schedule'::text) IS NOT NULL);
CREATE INDEX job_suspect ON ratchet.job USING btree (lane, scheduled_at, id) WHERE ((status = 0) AND (crashes >= 2));
CREATE INDEX job_turns ON ratchet.job USING btree (bucket) WHERE ((status = 1) AND (line IS NOT NULL));
CREATE INDEX job_waiting ON ratchet.job USING btree (lane, priority, scheduled_at, id) WHERE (status = 3);
CREATE INDEX lane_disabled ON ratchet.lane USING btree (name) WHERE (disabled <> '{}'::smallint[]);
CREATE INDEX limit_breaker_open ON ratchet.limit_breaker USING btree (turn) WHERE is_open;
CREATE INDEX limit_breaker_trial ON ratchet.limit_breaker USING btree (turn) WHERE (trial_job IS NOT NULL);
CREATE INDEX limit_key_rate ON ratchet.limit_key USING btree (turn) WHERE (rate_max IS NOT NULL);
CREATE INDEX limit_start_kept ON ratchet.limit_start USING btree (keep_until);
CREATE INDEX limit_start_unconfirmed ON ratchet.limit_start USING btree (bucket) WHERE (bucket IS NOT NULL);
CREATE INDEX line_change_at ON ratchet.line_change USING btree (at);
CREATE INDEX line_due ON ratchet.line USING btree (stream, due_at, head);
CREATE INDEX occurrence_decided ON ratchet.occurrence USING btree (decided_at);
CREATE INDEX occurrence_waiting ON ratchet.occurrence USING btree (schedule_id, due_at) WHERE (outcome = 'waiting'::text);
CREATE INDEX schedule_annotated ON ratchet.schedule USING btree (id) WHERE ((origin = 'annotation'::text) AND (removed_at IS NULL));
CREATE UNIQUE INDEX schedule_business_key ON ratchet.schedule USING btree (business_key) WHERE (business_key IS NOT NULL);
CREATE INDEX schedule_due ON ratchet.schedule USING btree (next_at, id) WHERE (next_at IS NOT NULL);
CREATE INDEX schedule_removed ON ratchet.schedule USING btree (removed_at) WHERE (removed_at IS NOT NULL);
CREATE INDEX signal_news_at ON ratchet.signal_news USING btree (at);
CREATE INDEX signal_of_key ON ratchet.signal USING btree (name, key, at, no);
CREATE INDEX signal_repeats ON ratchet.signal USING btree (name, key, id, at);
CREATE INDEX step_wait_signal ON ratchet.step_wait USING btree (signal, key, job_id) WHERE (signal IS NOT NULL);
CREATE INDEX batch_of_parent ON tenants.batch USING btree (parent_id) WHERE ((ended_at IS NULL) AND (parent_id IS NOT NULL));
CREATE INDEX batch_open ON tenants.batch USING btree (id) WHERE (ended_at IS NULL);
CREATE UNIQUE INDEX bucket_fallback ON tenants.bucket USING btree (lane) WHERE ((kind = 'fallback'::text) AND (status = 'active'::text));
CREATE INDEX bucket_node ON tenants.bucket USING btree (node_id, node_epoch);
CREATE INDEX dead_letter_ended ON tenants.dead_letter USING btree (ended_at);
CREATE INDEX dead_letter_holds ON tenants.dead_letter USING btree (line) WHERE ((line_order = 2) AND (unblocked IS NULL));
CREATE INDEX dead_letter_key ON tenants.dead_letter USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX execution_job ON ONLY tenants.execution USING btree (job_id, claim_seq);
CREATE INDEX execution_20261228_job_id_claim_seq_idx ON tenants.execution_20261228 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261229_job_id_claim_seq_idx ON tenants.execution_20261229 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261230_job_id_claim_seq_idx ON tenants.execution_20261230 USING btree (job_id, claim_seq);
CREATE INDEX execution_20261231_job_id_claim_seq_idx ON tenants.execution_20261231 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270101_job_id_claim_seq_idx ON tenants.execution_20270101 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270102_job_id_claim_seq_idx ON tenants.execution_20270102 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270103_job_id_claim_seq_idx ON tenants.execution_20270103 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270104_job_id_claim_seq_idx ON tenants.execution_20270104 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270105_job_id_claim_seq_idx ON tenants.execution_20270105 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270106_job_id_claim_seq_idx ON tenants.execution_20270106 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270107_job_id_claim_seq_idx ON tenants.execution_20270107 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270108_job_id_claim_seq_idx ON tenants.execution_20270108 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270109_job_id_claim_seq_idx ON tenants.execution_20270109 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270110_job_id_claim_seq_idx ON tenants.execution_20270110 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270111_job_id_claim_seq_idx ON tenants.execution_20270111 USING btree (job_id, claim_seq);
CREATE INDEX execution_20270112_job_id_claim_seq_idx ON tenants.execution_20270112 USING btree (job_id, claim_seq);
CREATE INDEX idempotency_key_expiry ON tenants.idempotency_key USING btree (expires_at);
CREATE INDEX job_bucket ON tenants.job USING btree (bucket) WHERE (status = 1);
CREATE UNIQUE INDEX job_business_key ON tenants.job USING btree (business_key) WHERE (business_key IS NOT NULL);
CREATE INDEX job_claim ON tenants.job USING btree (lane, priority, scheduled_at, id) WHERE ((status = 0) AND (crashes < 2));
CREATE INDEX job_history_key ON ONLY tenants.job_history USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261228_business_key_id_idx ON tenants.job_history_20261228 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_id ON ONLY tenants.job_history USING btree (id);
CREATE INDEX job_history_20261228_id_idx ON tenants.job_history_20261228 USING btree (id);
CREATE INDEX job_history_20261229_business_key_id_idx ON tenants.job_history_20261229 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261229_id_idx ON tenants.job_history_20261229 USING btree (id);
CREATE INDEX job_history_20261230_business_key_id_idx ON tenants.job_history_20261230 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261230_id_idx ON tenants.job_history_20261230 USING btree (id);
CREATE INDEX job_history_20261231_business_key_id_idx ON tenants.job_history_20261231 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20261231_id_idx ON tenants.job_history_20261231 USING btree (id);
CREATE INDEX job_history_20270101_business_key_id_idx ON tenants.job_history_20270101 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270101_id_idx ON tenants.job_history_20270101 USING btree (id);
CREATE INDEX job_history_20270102_business_key_id_idx ON tenants.job_history_20270102 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270102_id_idx ON tenants.job_history_20270102 USING btree (id);
CREATE INDEX job_history_20270103_business_key_id_idx ON tenants.job_history_20270103 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270103_id_idx ON tenants.job_history_20270103 USING btree (id);
CREATE INDEX job_history_20270104_business_key_id_idx ON tenants.job_history_20270104 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270104_id_idx ON tenants.job_history_20270104 USING btree (id);
CREATE INDEX job_history_20270105_business_key_id_idx ON tenants.job_history_20270105 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270105_id_idx ON tenants.job_history_20270105 USING btree (id);
CREATE INDEX job_history_20270106_business_key_id_idx ON tenants.job_history_20270106 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270106_id_idx ON tenants.job_history_20270106 USING btree (id);
CREATE INDEX job_history_20270107_business_key_id_idx ON tenants.job_history_20270107 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270107_id_idx ON tenants.job_history_20270107 USING btree (id);
CREATE INDEX job_history_20270108_business_key_id_idx ON tenants.job_history_20270108 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270108_id_idx ON tenants.job_history_20270108 USING btree (id);
CREATE INDEX job_history_20270109_business_key_id_idx ON tenants.job_history_20270109 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270109_id_idx ON tenants.job_history_20270109 USING btree (id);
CREATE INDEX job_history_20270110_business_key_id_idx ON tenants.job_history_20270110 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270110_id_idx ON tenants.job_history_20270110 USING btree (id);
CREATE INDEX job_history_20270111_business_key_id_idx ON tenants.job_history_20270111 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270111_id_idx ON tenants.job_history_20270111 USING btree (id);
CREATE INDEX job_history_20270112_business_key_id_idx ON tenants.job_history_20270112 USING btree (business_key, id) WHERE (business_key IS NOT NULL);
CREATE INDEX job_history_20270112_id_idx ON tenants.job_history_20270112 USING btree (id);
CREATE INDEX job_line ON tenants.job USING btree (line, (
CASE
    WHEN (line_order = 0) THEN scheduled_at
    WHEN (executions = 0) THEN GREATEST(scheduled_at, created_at)
    ELSE created_at
END), id) WHERE ((line IS NOT NULL) AND ((status = 3) OR ((status = 2) AND (line_order = 2))));
CREATE INDEX job_paused ON tenants.job USING btree (lane, id) WHERE (status = 2);
CREATE INDEX job_paused_line ON tenants.job USING btree (line) WHERE ((status = 2) AND (line IS NOT NULL));
CREATE INDEX job_recurring ON tenants.job USING btree (((metadata ->> 'ratchet:schedule'::text))) WHERE ((metadata ->> 'ratchet:schedule'::text) IS NOT NULL);
CREATE INDEX job_suspect ON tenants.job USING btree (lane, scheduled_at, id) WHERE ((status = 0) AND (crashes >= 2));
CREATE INDEX job_turns ON tenants.job USING btree (bucket) WHERE ((status = 1) AND (line IS NOT NULL));
CREATE INDEX job_waiting ON tenants.job USING btree (lane, priority, scheduled_at, id) WHERE (status = 3);
CREATE INDEX lane_disabled ON tenants.lane USING btree (name) WHERE (disabled <> '{}'::smallint[]);
CREATE INDEX limit_breaker_open ON tenants.limit_breaker USING btree (turn) WHERE is_open;
CREATE INDEX limit_breaker_trial ON tenants.limit_breaker USING btree (turn) WHERE (trial_job IS NOT NULL);
CREATE INDEX limit_key_rate ON tenants.limit_key USING btree (turn) WHERE (rate_max IS NOT NULL);
CREATE INDEX limit_start_kept ON tenants.limit_start USING btree (keep_until);
CREATE INDEX limit_start_unconfirmed ON tenants.limit_start USING btree (bucket) WHERE (bucket IS NOT NULL);
CREATE INDEX line_change_at ON tenants.line_change USING btree (at);
CREATE INDEX line_due ON tenants.line USING btree (stream, due_at, head);
CREATE INDEX occurrence_decided ON tenants.occurrence USING btree (decided_at);
CREATE INDEX occurrence_waiting ON tenants.occurrence USING btree (schedule_id, due_at) WHERE (outcome = 'waiting'::text);
CREATE INDEX schedule_annotated ON tenants.schedule USING btree (id) WHERE ((origin = 'annotation'::text) AND (removed_at IS NULL));
CREATE UNIQUE INDEX schedule_business_key ON tenants.schedule USING btree (business_key) WHERE (business_key IS NOT NULL);
CREATE INDEX schedule_due ON tenants.schedule USING btree (next_at, id) WHERE (next_at IS NOT NULL);
CREATE INDEX schedule_removed ON tenants.schedule USING btree (removed_at) WHERE (removed_at IS NOT NULL);
CREATE INDEX signal_news_at ON tenants.signal_news USING btree (at);
CREATE INDEX signal_of_key ON tenants.signal USING btree (name, key, at, no);
CREATE INDEX signal_repeats ON tenants.signal USING btree (name, key, id, at);
CREATE INDEX step_wait_signal ON tenants.step_wait USING btree (signal, key, job_id) WHERE (signal IS NOT NULL);
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261228_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261229_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261230_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20261231_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270101_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270102_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270103_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270104_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270105_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270106_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270107_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270108_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270109_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270110_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270111_job_id_claim_seq_idx;
ALTER INDEX ratchet.execution_job ATTACH PARTITION ratchet.execution_20270112_job_id_claim_seq_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261228_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261228_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261229_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261229_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261230_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261230_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20261231_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20261231_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270101_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270101_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270102_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270102_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270103_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270103_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270104_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270104_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270105_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270105_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270106_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270106_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270107_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270107_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270108_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270108_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270109_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270109_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270110_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270110_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270111_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270111_id_idx;
ALTER INDEX ratchet.job_history_key ATTACH PARTITION ratchet.job_history_20270112_business_key_id_idx;
ALTER INDEX ratchet.job_history_id ATTACH PARTITION ratchet.job_history_20270112_id_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20261228_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20261229_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20261230_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20261231_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270101_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270102_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270103_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270104_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270105_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270106_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270107_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270108_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270109_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270110_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270111_job_id_claim_seq_idx;
ALTER INDEX tenants.execution_job ATTACH PARTITION tenants.execution_20270112_job_id_claim_seq_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20261228_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20261228_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20261229_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20261229_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20261230_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20261230_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20261231_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20261231_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270101_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270101_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270102_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270102_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270103_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270103_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270104_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270104_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270105_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270105_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270106_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270106_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270107_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270107_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270108_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270108_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270109_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270109_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270110_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270110_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270111_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270111_id_idx;
ALTER INDEX tenants.job_history_key ATTACH PARTITION tenants.job_history_20270112_business_key_id_idx;
ALTER INDEX tenants.job_history_id ATTACH PARTITION tenants.job_history_20270112_id_idx;
CREATE TRIGGER dates_changed AFTER UPDATE OF from_at, until_at ON ratchet.schedule FOR EACH ROW WHEN (((new.from_at IS DISTINCT FROM old.from_at) OR (new.until_at IS DISTINCT FROM old.until_at))) EXECUTE FUNCTION ratchet.skip_waiting_out_of_range();
CREATE TRIGGER decryption_checked BEFORE INSERT ON ratchet.node FOR EACH ROW EXECUTE FUNCTION ratchet.check_node_decrypts();
CREATE TRIGGER departure AFTER DELETE OR UPDATE OF epoch ON ratchet.node FOR EACH ROW EXECUTE FUNCTION ratchet.note_departure();
CREATE TRIGGER due_time_out_of_range BEFORE UPDATE ON ratchet.schedule FOR EACH ROW WHEN (((new.next_at < new.from_at) OR (new.next_at > new.until_at))) EXECUTE FUNCTION ratchet.keep_due_time_in_range();
CREATE TRIGGER features_checked BEFORE INSERT OR UPDATE OF epoch ON ratchet.node FOR EACH ROW EXECUTE FUNCTION ratchet.check_node_features();
CREATE CONSTRAINT TRIGGER fenced AFTER INSERT ON ratchet.step_commit DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION ratchet.fence_step_commit();
CREATE TRIGGER line_changed AFTER UPDATE OF status, scheduled_at, lane, priority ON ratchet.job FOR EACH ROW WHEN (((new.line IS NOT NULL) AND (new.status <> 1))) EXECUTE FUNCTION ratchet.note_line_change();
CREATE TRIGGER line_freed AFTER DELETE ON ratchet.dead_letter FOR EACH ROW WHEN ((old.line_order = 2)) EXECUTE FUNCTION ratchet.note_line_change();
CREATE TRIGGER line_left AFTER DELETE ON ratchet.job FOR EACH ROW WHEN (((old.line IS NOT NULL) AND (old.status <> 1))) EXECUTE FUNCTION ratchet.note_line_change();
CREATE TRIGGER occurrence_enqueued AFTER INSERT OR UPDATE OF outcome ON ratchet.occurrence FOR EACH ROW WHEN (((new.outcome = 'enqueued'::text) AND (NOT new.is_checked))) EXECUTE FUNCTION ratchet.complete_occurrence_job();
CREATE TRIGGER occurrence_unchecked BEFORE INSERT ON ratchet.occurrence FOR EACH ROW WHEN (((NOT new.is_checked) AND (NOT new.triggered))) EXECUTE FUNCTION ratchet.drop_occurrence_after_end();
CREATE TRIGGER redriven AFTER DELETE ON ratchet.dead_letter FOR EACH ROW WHEN (((old.version > 2050000000) OR (old.parent_id IS NOT NULL))) EXECUTE FUNCTION ratchet.note_redrive();
CREATE TRIGGER reserved_job_failed AFTER INSERT ON ratchet.dead_letter FOR EACH ROW WHEN (('#feature	context'::text = ANY (new.turns))) EXECUTE FUNCTION ratchet.reserve_failure_job();
CREATE TRIGGER retention_checked BEFORE INSERT OR UPDATE ON ratchet.lease FOR EACH ROW WHEN ((new.name = 'ratchet:retention'::text)) EXECUTE FUNCTION ratchet.check_retention_lease();
CREATE TRIGGER step_forgotten AFTER DELETE ON ratchet.step FOR EACH ROW WHEN ((old.needs_commit IS NOT NULL)) EXECUTE FUNCTION ratchet.forget_step_commit();
CREATE TRIGGER waits_over AFTER DELETE ON ratchet.job FOR EACH ROW WHEN ((old.waits IS NOT NULL)) EXECUTE FUNCTION ratchet.forget_waits();
CREATE TRIGGER dates_changed AFTER UPDATE OF from_at, until_at ON tenants.schedule FOR EACH ROW WHEN (((new.from_at IS DISTINCT FROM old.from_at) OR (new.until_at IS DISTINCT FROM old.until_at))) EXECUTE FUNCTION tenants.skip_waiting_out_of_range();
CREATE TRIGGER decryption_checked BEFORE INSERT ON tenants.node FOR EACH ROW EXECUTE FUNCTION tenants.check_node_decrypts();
CREATE TRIGGER departure AFTER DELETE OR UPDATE OF epoch ON tenants.node FOR EACH ROW EXECUTE FUNCTION tenants.note_departure();
CREATE TRIGGER due_time_out_of_range BEFORE UPDATE ON tenants.schedule FOR EACH ROW WHEN (((new.next_at < new.from_at) OR (new.next_at > new.until_at))) EXECUTE FUNCTION tenants.keep_due_time_in_range();
CREATE TRIGGER features_checked BEFORE INSERT OR UPDATE OF epoch ON tenants.node FOR EACH ROW EXECUTE FUNCTION tenants.check_node_features();
CREATE CONSTRAINT TRIGGER fenced AFTER INSERT ON tenants.step_commit DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION tenants.fence_step_commit();
CREATE TRIGGER line_changed AFTER UPDATE OF status, scheduled_at, lane, priority ON tenants.job FOR EACH ROW WHEN (((new.line IS NOT NULL) AND (new.status <> 1))) EXECUTE FUNCTION tenants.note_line_change();
CREATE TRIGGER line_freed AFTER DELETE ON tenants.dead_letter FOR EACH ROW WHEN ((old.line_order = 2)) EXECUTE FUNCTION tenants.note_line_change();
CREATE TRIGGER line_left AFTER DELETE ON tenants.job FOR EACH ROW WHEN (((old.line IS NOT NULL) AND (old.status <> 1))) EXECUTE FUNCTION tenants.note_line_change();
CREATE TRIGGER occurrence_enqueued AFTER INSERT OR UPDATE OF outcome ON tenants.occurrence FOR EACH ROW WHEN (((new.outcome = 'enqueued'::text) AND (NOT new.is_checked))) EXECUTE FUNCTION tenants.complete_occurrence_job();
CREATE TRIGGER occurrence_unchecked BEFORE INSERT ON tenants.occurrence FOR EACH ROW WHEN (((NOT new.is_checked) AND (NOT new.triggered))) EXECUTE FUNCTION tenants.drop_occurrence_after_end();
CREATE TRIGGER redriven AFTER DELETE ON tenants.dead_letter FOR EACH ROW WHEN (((old.version > 2050000000) OR (old.parent_id IS NOT NULL))) EXECUTE FUNCTION tenants.note_redrive();
CREATE TRIGGER reserved_job_failed AFTER INSERT ON tenants.dead_letter FOR EACH ROW WHEN (('#feature	context'::text = ANY (new.turns))) EXECUTE FUNCTION tenants.reserve_failure_job();
CREATE TRIGGER retention_checked BEFORE INSERT OR UPDATE ON tenants.lease FOR EACH ROW WHEN ((new.name = 'ratchet:retention'::text)) EXECUTE FUNCTION tenants.check_retention_lease();
CREATE TRIGGER step_forgotten AFTER DELETE ON tenants.step FOR EACH ROW WHEN ((old.needs_commit IS NOT NULL)) EXECUTE FUNCTION tenants.forget_step_commit();
CREATE TRIGGER waits_over AFTER DELETE ON tenants.job FOR EACH ROW WHEN ((old.waits IS NOT NULL)) EXECUTE FUNCTION tenants.forget_waits();
