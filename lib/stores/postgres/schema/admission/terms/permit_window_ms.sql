-- The window of a permit's rate.
create or replace function "ratchet".permit_window_ms(a "ratchet".admission_state, permit text)
returns float8 language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).rate_ms end,
                  a.windows_ms[array_position(a.limit_names, split_part(permit, E'\t', 1))])
$ratchet$;
