-- True if "features" has every feature for which a job with these permits is reserved.
create or replace function "ratchet".has_features(features text[], turns text[]) returns boolean language plpgsql immutable as $ratchet$
declare
  turn text;
begin
  foreach turn in array turns loop
    if starts_with(turn, E'#feature\t') and (split_part(turn, E'\t', 2) = any (features)) is not true then return false; end if;
  end loop;
  return true;
end
$ratchet$;
