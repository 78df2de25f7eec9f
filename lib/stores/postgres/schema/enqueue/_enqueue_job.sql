-- Does the work of every variant of "enqueue": checks the options, calls insert_job, and turns a rejection into an error.
--
-- No write is inside a block that catches errors, because each call would then use up a subtransaction id. Sequential
-- scans are off, because a plan that was cached for an empty table would make many calls in one statement quadratic.
-- - A JSON null counts as an absent option.
-- - A number is a limit key only if JavaScript prints it without an exponent. Other numbers would give another key
--   there.
-- - The option orderKey follows statedPermits and placedPermits in jobs/rules/permits.ts.
-- - options_text and payload_text are those arguments as the caller wrote them, and give the order of the keys.
create or replace function "ratchet"._enqueue_job(
  job_name text, job_payload jsonb, options jsonb, options_text text, payload_text text
)
returns uuid language plpgsql set search_path to "ratchet", pg_temp set enable_seqscan to 'off' as $ratchet$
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
  is_plain boolean;
  reply text;
  words text[];
  expires_in_ms bigint;
  order_key text;
  payload_order text;
  metadata_order text;
  own_tenant text;
  needs_tenant constant boolean := has_tenant_keys(job_name) is not null;
  scope text := '';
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
    options := _enqueue_object(job_name, 'options', options, '{delay,runAt,lane,priority,version,idempotencyKey,businessKey,onConflict,tags,metadata,limitKey,orderKey,maxRetries,backoff,timeout,expiresIn,tenant}');

    new_job.version := _enqueue_number(job_name, 'version', nullif(options -> 'version', 'null'), 1, 2147483647);
    new_job.lane := _enqueue_text(job_name, 'lane', nullif(options -> 'lane', 'null'), 100);
    new_job.priority := array_position('{lowest,low,normal,high,critical}'::text[], _enqueue_choice(job_name, 'priority', nullif(options -> 'priority', 'null'), '{lowest,low,normal,high,critical}'::text[])) - 1;
    new_job.tags := _enqueue_tags(job_name, nullif(options -> 'tags', 'null'));
    new_job.timeout_ms := _enqueue_duration(job_name, 'timeout', nullif(options -> 'timeout', 'null'), 1);
    new_job.limit_key := _enqueue_text(job_name, 'limitKey', case when (options -> 'limitKey') @? 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))'
      then to_jsonb(trim_scale((options -> 'limitKey')::numeric)::text) else nullif(options -> 'limitKey', 'null') end, 200);
    order_key := _enqueue_text(job_name, 'orderKey', case when (options -> 'orderKey') @? 'strict $ ? (@ == 0 || (@.abs() >= 0.000001 && @.abs() < 1e21))'
      then to_jsonb(trim_scale((options -> 'orderKey')::numeric)::text) else nullif(options -> 'orderKey', 'null') end, 200);

    delay_ms := _enqueue_duration(job_name, 'delay', nullif(options -> 'delay', 'null'));
    new_job.scheduled_at := _enqueue_time(job_name, 'runAt', nullif(options -> 'runAt', 'null'));
    if delay_ms is not null and new_job.scheduled_at is not null then
      perform _enqueue_fail(job_name, 'runAt cannot be combined with delay. Pass only one of them.');
    end if;

    new_job.max_retries := _enqueue_number(job_name, 'maxRetries', nullif(options -> 'maxRetries', 'null'), 0, 1000000);
    new_job.backoff := _enqueue_backoff(job_name, 'backoff', nullif(options -> 'backoff', 'null'));

    new_job.business_key := _enqueue_text(job_name, 'businessKey', nullif(options -> 'businessKey', 'null'), 200);
    if options ->> 'onConflict' = 'interrupt' then
      perform _enqueue_fail(job_name, 'onConflict cannot be "interrupt" in SQL. Use "replace", or enqueue the job from your app.');
    end if;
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
    if starts_with(new_job.business_key, E'\x1ftenant\x1f') or starts_with(new_job.idempotency_key, E'\x1ftenant\x1f') then
      perform _enqueue_fail(job_name, format('A key cannot start with %s, which Ratchet reserves. Choose another key.', to_json(E'\x1ftenant\x1f'::text)));
    end if;

    given := options -> 'tenant';
    if given is not null then
      own_tenant := case when given @? 'strict $ ? (@ == @.floor() && @.abs() <= 9007199254740991)' then trim_scale(given::numeric)::text
                         else _enqueue_text(job_name, 'tenant', given, 200) end;
      if strpos(own_tenant, E'\x1f') > 0 then perform _enqueue_reject(job_name, 'tenant', given, 'a string without U+001F'); end if;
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
    if jsonb_typeof(new_job.metadata) in ('object', 'array') then
      metadata_order := _enqueue_key_order((options_text::json -> 'metadata')::text, new_job.metadata);
    end if;
  end if;
  if needs_tenant and own_tenant is null then
    perform _enqueue_fail(job_name, 'The job or one of its limits is perTenant, but the call has no tenant. Pass the option tenant.', 'TENANT_REQUIRED');
  elsif own_tenant is not null then
    if coalesce(new_job.idempotency_key, new_job.business_key) is not null and not has_global_keys(job_name) then scope := twin_key('', own_tenant); end if;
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

  if payload_text is not null then payload_order := _enqueue_key_order(payload_text, job_payload); end if;
  if new_job.version is null or num_nonnulls(expires_in_ms, own_tenant, payload_order, metadata_order) > 0 then
    given := jsonb_strip_nulls(jsonb_build_object(
      'expiresInMs', expires_in_ms, 'tenant', own_tenant, 'isNumericTenant', nullif(jsonb_typeof(options -> 'tenant') = 'number', false),
      'payloadOrder', payload_order, 'metadataOrder', metadata_order, 'hasNoVersion', nullif(new_job.version is null, false)));
    if jsonb_typeof(new_job.metadata) = 'object' and new_job.metadata <> '{}' then
      new_job.metadata := new_job.metadata || jsonb_build_object('ratchet:extras', given);
    else
      if new_job.metadata is not null then given := given || jsonb_build_object('metadata', new_job.metadata); end if;
      new_job.metadata := jsonb_build_object('ratchet:extras', given);
    end if;
  end if;

  new_job.version := coalesce(new_job.version, 1);
  new_job.lane := coalesce(new_job.lane, 'default');
  new_job.priority := coalesce(new_job.priority, 2);
  new_job.created_at := clock_timestamp();
  new_job.scheduled_at := coalesce(new_job.scheduled_at, new_job.created_at + coalesce(delay_ms, 0) * interval '1 millisecond');
  -- The id is a UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so that ids ascend.
  micros := extract(epoch from new_job.created_at) * 1000000;
  new_job.id := (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
                 || right(gen_random_uuid()::text, 17))::uuid;

  if order_key is not null then
    -- The job's first claim replaces this provisional permit, which has the job's id as its rate key.
    new_job.rate_turns := array[new_job.name || E'\t' || new_job.id];
    new_job.turns := array[new_job.name || E'\t' || order_key];
    new_job.line_order := 1;
    new_job.line := left(encode(sha256(convert_to(new_job.turns[1], 'UTF8')), 'hex'), 32)::uuid;
  end if;

  -- Most jobs need nothing but the insert, and a call of insert_job would make them cost half as much again.
  -- The lane has a statement of its own, because PostgreSQL would plan the whole condition again for each job with a key.
  is_plain := num_nonnulls(new_job.idempotency_key, new_job.business_key, new_job.line) = 0 and payload_bytes <= 1000;
  if is_plain then is_plain := not exists (select from lane l where l.name = new_job.lane and new_job.priority = any (l.disabled)); end if;
  if is_plain then
    insert into job (id, name, version, lane, priority, scheduled_at, created_at, payload, max_retries, backoff, timeout_ms, tags, metadata, limit_key)
    values (new_job.id, new_job.name, new_job.version, new_job.lane, new_job.priority, new_job.scheduled_at, new_job.created_at, nullif(job_payload, 'null'),
            new_job.max_retries, new_job.backoff, new_job.timeout_ms, new_job.tags, new_job.metadata, new_job.limit_key);
  else
    -- A null inside the payload, the metadata or the backoff must stay.
    reply := insert_job(jsonb_build_object('payload', job_payload, 'metadata', new_job.metadata, 'backoff', new_job.backoff) || jsonb_strip_nulls(jsonb_build_object(
      'id', new_job.id, 'name', new_job.name, 'version', new_job.version, 'lane', new_job.lane, 'priority', new_job.priority,
      'now', new_job.created_at, 'run_at', new_job.scheduled_at, 'large', nullif(payload_bytes > 1000, false),
      'max_retries', new_job.max_retries, 'timeout_ms', new_job.timeout_ms, 'tags', new_job.tags, 'limit_key', new_job.limit_key,
      'line', new_job.line, 'line_order', new_job.line_order, 'turns', new_job.turns, 'rate_turns', new_job.rate_turns,
      'key', scope || new_job.idempotency_key, 'key_ms', coalesce(expiry_ms, 86400000), 'key_lasts', expiry_ms is null, 'is_strict', true,
      'debounce_key', case when order_key is not null then stated_debounce_key(job_name, order_key) end,
      'business_key', scope || new_job.business_key, 'on_conflict', on_conflict, 'explains', true, 'is_sql', true)), 0, 0, false);
  end if;
  if not starts_with(reply, 'created') then
    words := string_to_array(reply, ' ');
    if words[1] in ('existing', 'repeated') then
      return words[2];
    elsif words[1] = 'held' then
      perform _enqueue_fail(job_name, format('businessKey %s is held by job %s. %s', options -> 'businessKey', words[2],
        case when words[3] = 'other' then format('That job has another name: %s. onConflict returns or replaces only a job of the same name. '
                                                 || 'If the two jobs may be live together, start each key with a prefix for its job.', to_json(array_to_string(words[4:], ' ')))
             when words[3] = 'true' then 'That job is running or has steps to undo, so it cannot be replaced. To cancel it anyway, enqueue from your app with onConflict "interrupt".'
             else 'To get the id of that job instead, set onConflict to "return". To cancel that job, set it to "replace".' end),
        'BUSINESS_KEY_HELD', 'unique_violation');
    elsif words[2] = 'name' then
      perform _enqueue_fail(job_name, format(
        'idempotencyKey %s was already used for %s (job %s). All job names share one set of keys, so start the key with a prefix, as in %s.',
        to_json(new_job.idempotency_key), to_json(array_to_string(words[4:], ' ')), words[3], to_json(new_job.name || ':' || new_job.idempotency_key)),
        'IDEMPOTENCY_KEY_HELD', 'unique_violation');
    elsif words[2] = 'missing' then
      perform _enqueue_fail(job_name, 'A tenant holds the key, but the call has no tenant, and so would take the key for all tenants. Pass the option tenant.', 'TENANT_REQUIRED');
    elsif words[2] = 'unread' then
      perform _enqueue_fail(job_name, format(
        '%s %s is held by a job that may belong to another tenant. That job has no stored tenant, and %s. Enqueue this job from the app, or wait until the key is free.',
        words[3], to_json(case words[3] when 'businessKey' then new_job.business_key else new_job.idempotency_key end),
        'SQL cannot read a context that is encrypted, or for which the workers have not declared one option context.tenant'), 'TENANT_CONFLICT', 'unique_violation');
    elsif words[2] = 'disabled' then
      perform _enqueue_fail(job_name, format(
        'Priority "%s" of lane %s is turned off on every node that serves the lane, so the job would never run. '
        || 'Use another priority or lane, or give this priority at least 1 bucket in the "buckets" option of the lane.',
        ('{lowest,low,normal,high,critical}'::text[])[new_job.priority + 1], to_json(new_job.lane)), 'PRIORITY_DISABLED', 'object_not_in_prerequisite_state');
    elsif words[2] = 'contended' then
      perform _enqueue_fail(job_name, format('Other jobs kept taking and freeing the businessKey %s. Run the transaction again.',
        options -> 'businessKey'), 'ENQUEUE_CONFLICT', 'serialization_failure');
    end if;
    perform _enqueue_fail(job_name, format(
      '%s %s is held by another tenant. To give each tenant its own keys, remove perTenant: false from the job''s definition, and start a worker with that definition.',
      words[2], to_json(case words[2] when 'businessKey' then new_job.business_key else new_job.idempotency_key end)), 'TENANT_CONFLICT', 'unique_violation');
  end if;
  if order_key is not null then
    perform place_jobs(array[new_job.id]);
    if notifies then perform _enqueue_wake('#order:' || left(new_job.name, 40), 2::smallint, false); end if;
  end if;
  -- A node does not look for jobs with limits after the wakeup for a due job.
  if notifies then perform _enqueue_wake(new_job.lane, new_job.priority, order_key is null and new_job.scheduled_at <= clock_timestamp()); end if;
  return new_job.id;
end
$ratchet$;

-- The signature of schema 21. An enqueue that runs during migration 22 can be about to enter this function, so it must stay.
create or replace function "ratchet"._enqueue_job(job_name text, job_payload jsonb, options jsonb)
returns uuid language plpgsql set search_path to "ratchet", pg_temp as $ratchet$
begin
  return _enqueue_job(job_name, job_payload, options, null, null);
end
$ratchet$;
