/**
 * Lets admissions of ordered keys run at the same time (see 0020-admit.ts). An admission that finds the lock taken comes
 * here, and shares the lock with others of its kind. The SQL must not change once it is released. It keeps these rules:
 *
 * 1. All ordered jobs of a key wait in one queue, so the queue's row in `line` serves as the lock of the key's permit.
 * 2. An admission first locks the row, then checks the permit, and then reads the first job, each in a new snapshot.
 * 3. One admission at a time consumes changes and inserts rows. It leaves the changes of the rows that it cannot lock.
 * 4. An admission never waits for a key, and never asks for the exclusive lock while it holds the shared lock.
 */
export const ADMIT_PARALLEL = String.raw`
-- Takes the lock of lock_admissions in shared mode. The unused argument marks the function as a part of "admit", for grants.
create or replace function $schema$.share_admission_lock(a $schema$.admission_state) returns void
language plpgsql set lock_timeout = '500ms' as $ratchet$
begin
  perform pg_advisory_xact_lock_shared(hashtext('nestjs-ratchet admissions'), 'line'::regclass::oid::integer);
end
$ratchet$;

-- True if every stream with due jobs starts with an ordered key that needs no other permit. Null if no job is due.
-- False if the bucket has rivals, or if a limit is on hold or has just changed.
create or replace function $schema$.has_only_ordered_keys(a $schema$.admission_state) returns boolean language plpgsql as $ratchet$
begin
  return not a.has_key_numbers and not exists (select from limit_hold h where h.until > a.clock)
     and (select true from active_rivals(a) limit 1) is null
     and (select bool_and(l.ordered and cardinality(l.turns) = 1 and l.resumed_after is null and right(l.turns[1], 1) <> E'\t'
                          and split_part(l.turns[1], E'\t', 1) = any (a.strict_limits) and permit_rate(a, l.turns[1]) is null
                          and split_part(l.turns[1], E'\t', 1) collate "C" not like '%#debounce')
            from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
           cross join lateral (
             select l.ordered, l.turns, l.resumed_after from line l
              where is_handler_queue(a, l, h.name, h.version, p) and l.due_at <= a.clock order by l.stream, l.due_at limit 1) l)
     and (select true from line_change c where c.line is null order by c.at limit 1) is null;
end
$ratchet$;

-- Like apply_queue_changes, but under the shared lock.
create or replace function $schema$.apply_unlocked_changes(inout a $schema$.admission_state) language plpgsql as $ratchet$
declare
  lines uuid[];
begin
  a.more_changes := (select true from line_change c order by c.at limit 1) is true;
  if a.more_changes then a.first_due_at := null; end if;
  if a.more_changes and pg_try_advisory_xact_lock(hashtext('nestjs-ratchet queue changes'), 'line'::regclass::oid::integer) then
    with changes as materialized (
      select c.change_row, (select true from line l where l.id = c.line for update skip locked) is true
                           or (c.line is not null and (select true from line l where l.id = c.line) is null) as is_free
        from (select o.ctid as change_row, o.line from line_change o order by o.at limit 50000) c
    ),
    noted as (delete from line_change c where c.ctid = any (array(select change_row from changes where is_free)) returning c.line)
    select array_agg(distinct n.line), (select count(*) = 50000 or bool_or(not is_free) from changes) is true
      into lines, a.more_changes from noted n;
  end if;
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  a := read_limits(a);
  if lines is not null then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- Locks the first key queues whose permits are free, and returns their rows. The result is null if no queue can start a job,
-- and empty if other admissions have taken all such queues.
create or replace function $schema$.lock_free_keys(a $schema$.admission_state, out line_rows tid[]) language plpgsql as $ratchet$
declare
  held text[] := '{}';
  lines uuid[];
  permits text[];
  is_one_stream constant boolean := (
    select count(*) = 1 from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
     where (select true from line l where is_handler_queue(a, l, n.name, n.version, p) and l.due_at <= a.clock order by l.stream, l.due_at limit 1));
begin
  -- Busy keys are usually at the back, so only a second search leaves them out. The first search may lock their rows in vain.
  for search in 1 .. 2 loop
    with shares as materialized (
      -- The fair order decides how many queues each stream gets, so that no more rows are locked than can be claimed.
      select f.name, f.version, f.p, case when is_one_stream then a.want else count(*) end as most, min(f.due_at) as due_at from (
        select n.name, n.version, p, l.due_at from unnest(a.open_names, a.open_versions) as n (name, version) cross join unnest(a.streams) as p
         cross join lateral (
           select l.priority, l.since, l.due_at, l.head from line l
            where is_handler_queue(a, l, n.name, n.version, p) and l.due_at <= a.clock and l.turns[1] not in (select unnest(held))
            order by l.stream, l.due_at, l.head limit case when is_one_stream then 1 else a.want end) l
         order by l.priority + priority_boost(a, l.since) desc, l.since, l.head limit a.want
      ) f group by f.name, f.version, f.p
    )
    select array_agg(l.id), array_agg(l.line_row), array_agg(l.permit) into lines, line_rows, permits
      from shares s left join lateral (
        select l.id, l.ctid as line_row, l.turns[1] as permit from line l
         where is_handler_queue(a, l, s.name, s.version, s.p) and l.due_at between s.due_at and a.clock and l.turns[1] not in (select unnest(held))
         order by l.stream, l.due_at, l.head limit s.most for update skip locked) l on true;
    if line_rows is null then return; end if;

    -- Another admission may have started a job of these keys just before their rows were locked.
    held := array(select * from held_permits(a));
    line_rows := array(select k.line_row from unnest(line_rows, permits) as k (line_row, permit)
                        where k.line_row is not null and k.permit not in (select unnest(held)));
    -- A second search costs as much as the first. So if only a few keys were busy, the next admission fills their slots.
    exit when 2 * cardinality(line_rows) > cardinality(lines);
  end loop;
  -- A queue with another first job, such as a retry, gets a new row version here, and so is left to the next admission.
  lines := array(select distinct c.line from (select o.line from line_change o order by o.at) c where (c.line in (select unnest(lines))) is true);
  if lines <> '{}' then perform look_at_lines(lines, null, null, a.strict_limits, a.clock); end if;
end
$ratchet$;

-- Claims jobs under the shared lock. If neither is_done nor busy is true, the function has changed nothing and holds no
-- lock, and the admission needs the exclusive lock. Inside this function, the SQLSTATE RA001 stands for that case.
create or replace function $schema$.admit_in_parallel(
  inout a $schema$.admission_state, first_due_at timestamptz,
  out jobs $schema$.job[], out large_payloads jsonb, out cut_off boolean, out is_done boolean, out busy boolean
) language plpgsql as $ratchet$
declare
  claim record;
begin
  if a.among is not null or a.breakers is not null or a.pending_at <= a.clock then return; end if;
  a.first_due_at := first_due_at;
  select c.kind, c.slots into a.kind, a.reported_slots from contender c
   where c.bucket = a.bucket_id and c.offered_at is null and c.reserved_until is null;
  if not found or has_only_ordered_keys(read_limits(a)) is not true then return; end if;

  perform share_admission_lock(a);
  a := apply_unlocked_changes(a);
  if a.pending_at <= a.clock or not has_only_ordered_keys(a) then raise sqlstate 'RA001'; end if;
  a := find_open_names(a);
  if a.open_names is not null then a.locked_rows := lock_free_keys(a); end if;
  if a.locked_rows <> '{}' then
    claim := claim_one_per_key(a);
    if claim.is_done is not true then raise sqlstate 'RA001'; end if;
    jobs := claim.jobs;
    large_payloads := claim.large_payloads;
    cut_off := claim.cut_off;
  end if;
  -- The admission that holds the skipped rows or changes may not claim their jobs, so the bucket soon tries again.
  if a.locked_rows is not null or a.more_changes then a.next_at := least(a.next_at, a.clock + interval '20 milliseconds'); end if;
  a.more_changes := false;
  a.first_due_at := null;
  is_done := true;
exception
  when lock_not_available then busy := true;
  -- Only a rollback can release the shared lock and the rows.
  when sqlstate 'RA001' then null;
end
$ratchet$;
`;
