-- All executions: the rows of execution, and those that the rows of running and ended jobs describe.
create or replace view "ratchet".executions as
  select e.job_id, e.claim_seq, e.number, e.node, e.outcome, e.error, e.began_at, e.ended_at,
         e.late_outcome, e.late_error, e.late_at
    from "ratchet".execution e
  union all
  select j.id, j.claim_seq, j.executions, b.node_id, 'running', null, j.begun_at, null, null, null, null
    from "ratchet".job j left join "ratchet".bucket b on b.id = j.bucket
   where j.status = 1 and j.begun_at is not null
  union all
  select h.id, h.claim_seq, h.executions, h.node, h.outcome, h.error, h.begun_at, h.ended_at, null, null, null
    from "ratchet".job_history h where h.outcome <> 'canceled'
  union all
  select d.id, d.claim_seq, d.executions, d.node, d.outcome, d.error, d.begun_at, d.ended_at,
         d.late_outcome, d.late_error, d.late_at
    from "ratchet".dead_letter d where d.outcome <> 'crashed';
