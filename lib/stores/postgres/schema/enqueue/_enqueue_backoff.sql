-- Checks the backoff of "enqueue", and returns it as it is stored, with the defaults filled in.
create or replace function "ratchet"._enqueue_backoff(job text, path text, given jsonb) returns jsonb language plpgsql stable strict set search_path = "ratchet", pg_temp as $ratchet$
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
$ratchet$;
