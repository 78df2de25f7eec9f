/**
 * The shortcut of the SQL function `admit` (0014-admission.ts) for ordered limits of one job per key. Such a limit has
 * one queue for each key. The first job of a queue may start whenever its permit is free, so no two queues compete for
 * a permit. The shortcut must claim exactly the jobs that the general search would claim. If a job or limit is of
 * another kind, the shortcut claims nothing and leaves the admission to that search. The SQL must not change once it is
 * released. See 0014-candidates.ts for the terms in the SQL.
 */
import { positionOf, standsInLine } from './0010-limits.js';
import { isResumed } from './0013-woken-jobs.js';
import {
  heldByFailure,
  IS_OPEN,
  levelOf,
  MAX_PAYLOAD_BYTES,
  payloadBytes,
  strictHead,
} from './0014-candidates.js';
import { concurrencyAt, rateAt } from './0014-permit-rules.js';
import { nextClaimSeq } from './frozen.js';

/** The columns that are equal in a job and in the row of its key queue, as long as that job is first in the queue. */
const likeness = (row: string): string =>
  `(${row}.name, ${row}.version, ${row}.lane, ${row}.priority, ${row}.turns, ${row}.rate_turns)`;

/** SQL condition: the key of the queue `l` has no numbers of its own that would need the general search. */
const HAS_USUAL_NUMBERS = `(${concurrencyAt('l.turns[1]')} = 1 and ${rateAt('coalesce(l.rate_turns[1], l.turns[1])')} is null)`;

const CLAIM_HEADS = `
      with heads as materialized (
        -- head_row is null if the first job of the queue is locked or has changed, or needs the general search.
        select f.id as line, f.line_row, f.head, f.has_key, j.head_row, j.place, j.ran or not f.has_key as needs_slot,
               row_number() over fair as slot, sum(j.bytes) over fair - j.bytes as bytes_before
          from (
            select l.* from unnest(open_names, open_versions, open_most) as n (name, version, most) cross join unnest(streams) as p
             cross join lateral (
               select l.id, l.ctid as line_row, l.head, l.head_row, l.turns, l.rate_turns, l.since,
                      ${levelOf('l.priority', 'l.since')} as level, right(l.turns[1], 1) <> E'\\t' as has_key,
                      -- Unordered jobs of one key can wait in several queues, which would all need the same permit.
                      l.ordered and cardinality(l.turns) = 1 and l.turns[1] ^@ any (simple_prefixes) and l.resumed_after is null
                        and (not has_key_numbers or ${HAS_USUAL_NUMBERS}) as is_strict
                 from line l where ${IS_OPEN} order by l.stream, l.due_at, l.head limit n.most
             ) l
             order by l.level desc, l.since, l.head limit want
          ) f
          left join lateral (
            select case when j.crashes < 2 then j.ctid end as head_row, ${positionOf('j')} as place, j.scheduled_at, j.executions > 0 as ran,
                   case when j.payload is null then ${payloadBytes('j')} else 0 end as bytes
              ${strictHead('for update of j skip locked')}
          ) j on true
        window fair as (order by f.level desc, f.since, j.scheduled_at, f.head rows unbounded preceding)
      ),
      cut as materialized (
        select count(head_row) = count(*) as is_simple,
               min(slot) filter (where (needs_slot and slot > free) or bytes_before >= ${MAX_PAYLOAD_BYTES}) as slot
          from heads
      ),
      taken as not materialized (
        select * from heads where slot < (select case when is_simple then coalesce(slot, want + 1) else 0 end from cut)
      ),
      beginning as materialized (select array(select head_row from heads where slot <= free) as places),
      claimed as (
        update job j
           set status = 1, claim_seq = ${nextClaimSeq('j.claim_seq', 'claim_base')}, bucket = bucket_id,
               begun_at = case when j.ctid = any ((select places from beginning)::tid[]) then clock end,
               executions = j.executions + (j.ctid = any ((select places from beginning)::tid[]))::int
         where j.ctid = any (array(select head_row from taken))
        returning j as job, case when j.payload is null then j.id end as large_id
      ),
      advanced as (
        -- The next job of a key is usually like the claimed job, so the queue only moves to the back. The search for
        -- the next job starts behind the claimed job, and so skips the index entries of all jobs that have ended.
        update line l
           set head = n.id, head_row = n.ctid, served_at = clock, since = greatest(n.scheduled_at, clock), due_at = greatest(n.scheduled_at, clock)
          from taken t cross join lateral (
            select n.id, n.ctid, n.scheduled_at, n.name, n.version, n.lane, n.priority, n.turns, n.rate_turns,
                   n.status = 3 and not ${isResumed('n')} and not ${heldByFailure('n')} as is_ordinary
              from job n where n.line = t.line and ${standsInLine('n')} and (${positionOf('n')}, n.id) > (t.place, t.head)
             order by n.line, ${positionOf('n')}, n.id limit 1
          ) n
         where l.ctid = t.line_row and t.has_key and n.is_ordinary and ${likeness('n')} is not distinct from ${likeness('l')}
        returning t.slot
      )
      select (select array_agg(c.job) from claimed c),
             (select jsonb_object_agg(c.large_id, (select p.payload from job_payload p where p.job_id = c.large_id)) from claimed c where c.large_id is not null),
             (select is_simple from cut), (select slot from cut) is not null,
             array_agg(t.line), array_agg(t.line_row), array_agg(case when t.has_key then clock end)
        into jobs, large_payloads, is_done, cut_off, lines, line_rows, rests
        from taken t where t.slot not in (select slot from advanced);`;

/** The part of `admit` that tries the shortcut. It sets `is_done` if the general search is not needed. */
export const ONE_PER_KEY = `
  if open_names is not null and strict_limits <> '{}' and among is null and not has_rivals and (pending_at <= clock) is not true then
    -- Every job name that may start must have only limits of one job at a time, without a rate, a hold or a breaker.
    select case when count(*) = count(distinct u.job) and bool_and(numbers[u.no] is not distinct from 1 and rates[u.no] is null
                                                                    and (breakers ? limit_names[u.no]) is not true)
                then array_agg(limit_names[u.no] || E'\\t') end
      into simple_prefixes
      from jsonb_to_recordset(limits -> 'uses') as u (job text, no int)
     where u.job = any (open_names) and not (has_rates and exists (select from limit_hold h where h.until > clock));
    if simple_prefixes is not null then${CLAIM_HEADS}
      if lines is not null then perform look_at_lines(lines, line_rows, rests, strict_limits, clock); end if;
      more := is_done and (jobs is not null or cut_off);
    end if;
  end if;`;
