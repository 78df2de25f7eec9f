-- True if an idempotency key is taken at the given time. Must match isKeyHeld in store/rules/keys.ts.
-- has_default_period describes the call that asks for the key, and counts if an older release has stored the key. A key
-- that expires at 'epoch' was freed on purpose.
create or replace function "ratchet".key_is_held(k "ratchet".idempotency_key, held_at timestamptz, has_default_period boolean)
returns boolean language sql stable
return case when k.expires_at > held_at then true
            when k.expires_at > 'epoch' and coalesce(k.lasts_while_live, has_default_period) then ("ratchet".job_owner(k.job_id)).name is not null
            else false end;
