-- Returns the open breakers that apply to a job with these permits.
create or replace function "ratchet".open_breakers(breakers jsonb, turns text[], rate_turns text[])
returns setof text language plpgsql stable rows 1 as $ratchet$
begin
  return query
    select b.turn collate "default" from limit_breaker b
     where b.is_open and b.turn = any (array(
       select case breakers ->> split_part(t.turn, E'\t', 1)
                when 'all' then split_part(t.turn, E'\t', 1) || E'\t' when 'key' then t.turn
                when 'rateKey' then coalesce(t.rate_turn, t.turn) end collate "C"
         from unnest(turns, rate_turns) as t (turn, rate_turn)));
end
$ratchet$;
