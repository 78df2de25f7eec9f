-- The numbers that were set for one key of a limit. A function, because a subquery would slow down the start of every
-- statement that contains it, even where no key has its own numbers.
create or replace function "ratchet".key_numbers(of_turn text, out concurrency integer, out rate_max integer, out rate_ms float8)
language plpgsql stable as $ratchet$
begin
  select k.concurrency, k.rate_max, k.rate_ms into concurrency, rate_max, rate_ms from limit_key k where k.turn = of_turn collate "C";
end
$ratchet$;
