-- Returns how many starts the holds on a permit, and a rate of "most" starts in "span_ms", allow at "clock". Null means
-- any number. If no start is allowed, free_at says when the next start is.
create or replace function "ratchet".rate_room(of_turn text, most integer, span_ms float8, clock timestamptz, out room integer, out free_at timestamptz)
language plpgsql stable set search_path = "ratchet", pg_temp as $ratchet$
declare
  span constant interval := span_ms * interval '1 millisecond';
  newest bigint;
  oldest limit_start;
begin
  if most is not null then
    select s.last_no into newest from limit_start s where s.turn = of_turn order by s.turn desc, s.last_no desc limit 1;
    select s.* into oldest from limit_start s
     where s.turn = of_turn and s.last_no > newest - most
       and s.at > clock - span - case when s.bucket is null then interval '0' else interval '5 seconds' end
     order by s.turn, s.last_no limit 1;
    room := greatest(0, most - coalesce(newest - oldest.last_no + oldest.starts, 0));
    if room = 0 then
      free_at := greatest(oldest.at + span, case when oldest.bucket is not null then clock + interval '20 milliseconds' end);
    end if;
  end if;
  select greatest(free_at, max(h.until)) into free_at from limit_hold h
   where h.turn = any (array[of_turn, split_part(of_turn, E'\t', 1) || E'\t']) and h.until > clock;
  if free_at is not null then room := 0; end if;
end
$ratchet$;
