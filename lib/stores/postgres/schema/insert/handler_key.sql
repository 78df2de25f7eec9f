-- Returns a job's ctx.idempotencyKey. Must match handlerKeyOf in store/rules/keys.ts.
create or replace function "ratchet".handler_key(key text) returns text language sql stable
return case when starts_with(key, E'\x1ftenant\x1f')
            then overlay(overlay(left(encode(sha256(convert_to(key, 'UTF8')), 'hex'), 32) placing '4' from 13) placing '8' from 17)::uuid::text
            else key end;
