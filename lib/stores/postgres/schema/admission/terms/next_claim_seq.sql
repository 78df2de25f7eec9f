-- The number of a job's next claim. It is above every number that a failover may have lost.
create or replace function "ratchet".next_claim_seq(a "ratchet".admission_state, j "ratchet".job)
returns bigint language sql stable as $ratchet$
  select greatest(j.claim_seq + 1, case when j.claim_seq < a.claim_base + 999999 then a.claim_base + 1
                                        else (date_part('epoch', now()) * 1000)::bigint end)
$ratchet$;
