-- Reads the numbers of the limits that the node declares, with the overrides that were made at run time.
create or replace function "ratchet".read_limits(inout a "ratchet".admission_state) language plpgsql as $ratchet$
begin
  select array_agg(n.name order by n.no), array_agg(n.concurrency order by n.no), array_agg(n.rate order by n.no),
         array_agg(n.span order by n.no), array_agg(greatest(n.span, n.ms) order by n.no),
         array_agg(n.is_paused order by n.no), array_agg(n.name) filter (where n.concurrency = 1),
         count(n.rate) > 0 or exists (select from limit_hold h where h.until > a.clock), bool_or(n.has_key_numbers) is true
    into a.limit_names, a.concurrencies, a.rates, a.windows_ms, a.keep_ms, a.paused, a.strict_limits, a.has_rates, a.has_key_numbers
    from (
      select d.no, d.name, coalesce(r.concurrency, d.concurrency) as concurrency, coalesce(r.rate_max, d.max) as rate,
             coalesce(r.rate_ms, d.ms) as span, d.ms, r.paused_at is not null as is_paused, r.has_key_numbers
        from rows from (jsonb_to_recordset(a.limits -> 'rules') as (name text, concurrency int, max int, ms float8))
             with ordinality as d (name, concurrency, max, ms, no)
        left join limit_rule r on r.name = d.name
    ) n;
  a.strict_limits := coalesce(a.strict_limits, '{}');
  if a.has_key_numbers then
    select bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n' order by k.turn limit 1)) is true,
           a.has_rates or bool_or((select true from limit_key k where k.turn > n.name || E'\t' and k.turn < n.name || E'\n'
                                      and k.rate_max is not null order by k.turn limit 1)) is true
      into a.has_key_numbers, a.has_rates from unnest(a.limit_names) as n (name);
  end if;
end
$ratchet$;
