-- How many starts the rate of a permit allows in one window, or null if there is no rate.
create or replace function "ratchet".permit_rate(a "ratchet".admission_state, permit text, limit_no integer default null)
returns integer language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).rate_max end,
                  a.rates[coalesce(limit_no, array_position(a.limit_names, split_part(permit, E'\t', 1)))])
$ratchet$;
