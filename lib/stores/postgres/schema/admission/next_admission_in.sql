-- Returns the milliseconds until the bucket should call "admit": 0 for now, and null if none of its jobs waits for a
-- limit. "free" is the number of free slots.
--
-- A claim of jobs without limits calls this function (exchange/claim.ts), so that a node needs no separate admission
-- while none of its jobs with limits can start. The function only reads, and takes no lock. It must return 0 whenever
-- "admit" could claim a job, and an unnecessary 0 only costs time. It does not reuse the steps of "admit", because
-- starting those costs more than the claim itself.
create or replace function "ratchet".next_admission_in(
  offset_ms float8, bucket_id uuid, lane_name text, priorities smallint[], handlers text[], versions integer[], free integer
) returns float8 language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
declare
  clock constant timestamptz := clock_timestamp() + offset_ms * interval '1 millisecond';
  cursors record;
  queue record;
  own contender;
  limit_names text[];
  features text[];
  use jsonb;
  rule jsonb;
  override record;
  limit_name text;
  shared_turn text;
  first_turn text;
  most integer;
  counted_limits text[] := '{}';
  full_turns jsonb := '{}';
  spent_rates jsonb := '{}';
  scope text;
  trials jsonb;
  free_at timestamptz;
  next_at timestamptz;
begin
  select c.queues, c.holders, c.may_renew and c.holders is not null as needs_renewal,
         (select true from line_change o where o.at >= coalesce(c.changes_from, '-infinity') order by o.at limit 1) as has_changes
    into cursors from (select) one left join current_cursors() c on true;
  if cursors.has_changes or cursors.needs_renewal then return 0; end if;

  -- The loop visits the first queue of each stream that exists, so its cost does not grow with the number of handlers.
  <<streams>>
  for queue in select * from first_queue_of_each_stream(cursors.queues) loop
    continue when queue.lane <> lane_name or queue.priority <> all (priorities) or queue.name <> all (handlers);
    -- A blocked queue is checked again after a second, because the wakeup for a free permit can be lost.
    next_at := least(next_at, case when queue.due_at > clock then queue.due_at else clock + interval '1 second' end);
    continue when queue.due_at > clock;

    -- A bucket without this row has no known limits, so any due queue leads to the admission that inserts the row.
    if own.bucket is null then
      select c.* into own from contender c where c.bucket = bucket_id;
      limit_names := own.declared_names;
      features := own.features;
      if own.bucket is null then
        select (select n.features from node n where n.id = b.node_id and n.epoch = b.node_epoch) into features from bucket b where b.id = bucket_id;
      end if;
      -- Only an admission answers an offer, keeps slots reserved, and tells rivals the number of free slots.
      if own.slots = 0 or own.offered_at is not null or own.reserved_until > clock then return 0; end if;
      if own.slots <> greatest(free, 1) then
        perform from (
          select c.* from contender c
           where c.kind <> own.kind and c.declared_names && limit_names
             and (select b.status = 'active' from bucket b where b.id = c.bucket)
             and (select l.paused_at from lane l where l.name = c.lane) is null
           order by c.bucket) c limit 1;
        if found then return 0; end if;
      end if;
    end if;

    for nth in 0 .. coalesce(jsonb_array_length(own.declared -> 'uses'), 0) - 1 loop
      use := own.declared -> 'uses' -> nth;
      continue when use ->> 'job' <> queue.name;
      rule := own.declared -> 'rules' -> ((use -> 'no')::int - 1);

      limit_name := rule ->> 'name';
      shared_turn := limit_name || E'\t';
      select r.concurrency, r.rate_max, r.rate_ms, r.paused_at, r.has_key_numbers into override from limit_rule r where r.name = limit_name;
      continue streams when override.paused_at is not null;

      most := coalesce(override.concurrency, (rule ->> 'concurrency')::int);
      if (most is not null or override.has_key_numbers) and limit_name <> all (counted_limits) then
        counted_limits := counted_limits || limit_name;
        select full_turns || coalesce(jsonb_object_agg(t.turn, true), '{}') into full_turns
          from (select turn from (select h.turn collate "C" from held_permits(cursors.holders, clock) h) p
           where starts_with(turn, shared_turn) group by turn
                having count(*) >= coalesce(case when override.has_key_numbers then (key_numbers(turn)).concurrency end, most)) t;
      end if;
      continue streams when (use -> 'shared')::boolean and full_turns ? shared_turn;

      most := case when (use -> 'shared_rate')::boolean then coalesce(override.rate_max, (rule ->> 'max')::int) end;
      free_at := (rate_room(shared_turn, most, coalesce(override.rate_ms, (rule ->> 'ms')::float8), clock)).free_at;
      next_at := least(next_at, free_at);
      continue streams when free_at is not null;

      scope := own.declared -> 'breakers' ->> limit_name;
      if scope is not null then
        select coalesce(jsonb_object_agg(b.turn, true), '{}') into trials from limit_breaker b
         where b.turn >= limit_name || E'\t' and b.turn < limit_name || E'\n' and b.trial_job is not null
           -- A trial that has ended without a report needs an admission, which notes that end.
           and coalesce(b.trial_ended_at > clock - interval '5000 milliseconds',
                        (select j.status = 1 and j.claim_seq = b.trial_seq from job j where j.id = b.trial_job));
        continue streams when scope = 'all' and trials ? shared_turn;
        if scope = 'key' then full_turns := full_turns || trials; end if;
        if scope = 'rateKey' then spent_rates := spent_rates || trials; end if;
      end if;

      -- As in "admit", a key on hold counts as full if the limit has a concurrency per key but one shared rate.
      if (use -> 'shared_rate')::boolean and not (use -> 'shared')::boolean then
        select full_turns || coalesce(jsonb_object_agg(h.turn, true), '{}'), least(next_at, min(h.until)) into full_turns, next_at
          from limit_hold h where h.turn > shared_turn and h.turn < limit_name || E'\n' and h.until > clock;
      end if;
    end loop;

    loop
      select l.due_at, l.turns[1] into free_at, first_turn from line l
       where l.stream = queue.stream and l.due_at >= queue.due_at
         and case when l.version between 2050000001 and 2097483647 and versions[array_position(handlers, l.name)] <= 47483647
                  then l.version - 2050000000 else l.version % 2100000000 end <= versions[array_position(handlers, l.name)]
         and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(features, l.turns))
         and (l.due_at > clock or not (full_turns ?| l.turns or spent_rates ?| coalesce(l.rate_turns, l.turns)))
       order by l.stream, l.due_at limit 1;
      -- The limit of a debounced job applies even if the node does not declare it.
      limit_name := split_part(first_turn, E'\t', 1);
      exit when (free_at <= clock and limit_name collate "C" like '%#debounce' and limit_name <> all (counted_limits)) is not true;
      counted_limits := counted_limits || limit_name;
      select full_turns || coalesce(jsonb_object_agg(turn, true), '{}') into full_turns
        from held_permits(cursors.holders, clock) where starts_with(turn, limit_name || E'\t');
    end loop;
    if free_at <= clock then return 0; end if;
    next_at := least(next_at, free_at);
  end loop;
  return date_part('epoch', next_at - clock) * 1000;
end
$ratchet$;
