-- How many jobs may hold a permit at once, or null if unlimited. The limit of a debounced job also applies on a node that
-- does not declare it. A caller that knows the position of the limit in limit_names can pass it as limit_no.
create or replace function "ratchet".permit_concurrency(a "ratchet".admission_state, permit text, limit_no integer default null)
returns integer language sql stable as $ratchet$
  select coalesce(case when a.has_key_numbers then (key_numbers(permit)).concurrency end,
                  a.concurrencies[coalesce(limit_no, array_position(a.limit_names, split_part(permit, E'\t', 1)))],
                  case when split_part(permit, E'\t', 1) collate "C" like '%#debounce' then 1 end)
$ratchet$;
