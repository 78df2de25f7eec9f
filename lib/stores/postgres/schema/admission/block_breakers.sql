-- Blocks all jobs of these open breakers, because another job is their trial.
create or replace function "ratchet".block_breakers(inout a "ratchet".admission_state, turns text[]) language plpgsql as $ratchet$
declare
  turn text;
  scope text;
begin
  foreach turn in array turns loop
    scope := a.breakers ->> split_part(turn, E'\t', 1);
    if scope = 'key' then a.full_permits := a.full_permits || jsonb_build_object(turn, true);
    elsif scope = 'rateKey' then a.spent_rates := a.spent_rates || jsonb_build_object(turn, true);
    elsif scope = 'all' and right(turn, 1) = E'\t' then a.paused[array_position(a.limit_names, split_part(turn, E'\t', 1))] := true;
    end if;
  end loop;
end
$ratchet$;
