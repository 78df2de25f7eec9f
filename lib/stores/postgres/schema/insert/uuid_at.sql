-- Returns a UUIDv7 for a time, for the jobs that a statement creates.
create or replace function "ratchet".uuid_at(at timestamptz) returns uuid language sql volatile parallel safe
set search_path = pg_catalog, pg_temp as $ratchet$
  select encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                 placing substring(int8send((extract(epoch from at) * 1000)::bigint) from 3) from 1 for 6), 52, 1), 53, 1), 'hex')::uuid
$ratchet$;
