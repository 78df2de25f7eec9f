-- The shortcut for a single new job, which is what most admissions of a quiet app find. If that job is alone in its key queue
-- and no other queue could start a job, there is nothing to rank, and the queue needs no row in "line". In every other case, the
-- function changes nothing and returns null. It must claim exactly what claim_in_fair_order would claim, and needs the exclusive lock.
create or replace function "ratchet".claim_only_job(a "ratchet".admission_state, out jobs "ratchet".job[], out clock timestamptz)
language plpgsql as $ratchet$
declare
  change_rows tid[];
  lines uuid[];
begin
  if a.free = 0 or a.among is not null or a.breakers is not null then return; end if;
  select array_agg(c.ctid), array_agg(c.line) into change_rows, lines
    from (select c.ctid, c.line from line_change c
           where c.at >= coalesce((a.limits #>> '{cursors,changes_from}')::timestamptz, '-infinity') order by c.at limit 2) c;
  a.clock := clock_timestamp() + a.offset_ms * interval '1 millisecond';
  clock := a.clock;
  if cardinality(lines) is distinct from 1 or a.pending_at <= a.clock then return; end if;
  a := find_rivals(read_limits(a));
  if a.has_rates or true = any (a.paused) or a.has_rivals or (a.reported_slots > 0) is not true or a.offered_at is not null then return; end if;
  -- As in find_free_permits, the permits are counted before the queue is read.
  a := count_permits(a);

  update job j
     set status = 1, claim_seq = next_claim_seq(a, j), bucket = a.bucket_id, begun_at = a.clock, executions = j.executions + 1
   where j.ctid = (
           select k.ctid from job k
            where k.ctid = (select max(q.ctid) from (select q.ctid from job q where q.line = lines[1] and is_in_key_queue(q)
                                                      order by q.line, key_queue_position(q), q.id limit 2) q having count(*) = 1)
              and is_admissible(a, k, k.turns, k.rate_turns) and key_queue_position(k) <= a.clock and not a.full_permits ?| k.turns
              and k.crashes < 2 and k.payload is not null and not starts_with(k.turns[cardinality(k.turns)], E'#feature\t')
              for update skip locked)
     and not exists (select from dead_letter d where d.line = lines[1] and d.line_order = 2 and d.unblocked is null)
     and not exists (select from line l where l.id = lines[1])
     and not exists (select from unnest(a.handlers, a.versions) as h (name, version) cross join unnest(a.streams) as p
                      cross join lateral (select from line l where is_open_queue(a, l, h.name, h.version, p) order by l.stream, l.due_at limit 1) l)
  returning array[j] into jobs;
  if found then delete from line_change c where c.ctid = change_rows[1]; end if;
end
$ratchet$;
