-- Returns the key queues in which a tenant's jobs with one debounce key can be: the given queue, and its twins, as twinQueuesOf in
-- store/rules/keys.ts does. "permit" is the job's first permit. A job without a tenant has only its own queue.
create or replace function "ratchet".debounce_lines(line uuid, permit text, tenant text)
returns uuid[] language plpgsql immutable set search_path to "ratchet", pg_temp as $ratchet$
declare
  prefix text;
  key text;
begin
  if tenant is null then return array[line]; end if;
  prefix := split_part(permit, E'\t', 1) || E'\t';
  key := substr(permit, length(prefix) + 1);
  return line || array(
    select left(encode(sha256(convert_to(prefix || twin, 'UTF8')), 'hex'), 32)::uuid
      from unnest(array[case when key = '' then tenant else twin_key(key, tenant) end, case when key = tenant then '' end]) twin where twin is not null);
end
$ratchet$;
