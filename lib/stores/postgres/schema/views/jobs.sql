-- All jobs of job, job_history and dead_letter, with the status as a word, the version that was enqueued, and the
-- payload from wherever it is stored.
create or replace view "ratchet".jobs as
  select j.id, j.name,
         case when j.version > 2100000000 then j.version - 2100000000
              when (j.version between 2050000001 and 2097483647 and (select true from "ratchet".step mark where mark.job_id = j.id limit 1) is true)
              then j.version - 2050000000 else j.version end as version,
         case when j.status = 0 and j.waits and j.scheduled_at > statement_timestamp() then 'waiting'
              else (array['pending', 'running', 'paused', 'waiting'])[j.status + 1] end as status, j.lane, j.priority,
         coalesce(j.payload, p.payload) as payload, null::jsonb as result, j.last_error as error, j.progress,
         j.scheduled_at, j.created_at,
         case when j.status = 1 then j.begun_at end as begun_at, null::timestamptz as ended_at, b.node_id as node,
         j.executions, j.failures, j.crashes, j.claim_seq, j.max_retries, j.business_key, j.tags, j.metadata, j.parent_id,
         j.pause_requested, j.undo is not distinct from 2 as undoing
    from "ratchet".job j
    left join "ratchet".job_payload p on j.payload is null and p.job_id = j.id
    left join "ratchet".bucket b on b.id = j.bucket
  union all
  select h.id, h.name,
         case when h.version > 2100000000 then h.version - 2100000000
              when (h.version between 2050000001 and 2097483647 and (select true from "ratchet".step mark where mark.job_id = h.id limit 1) is true)
              then h.version - 2050000000 else h.version end,
         h.outcome, h.lane, h.priority, coalesce(h.payload, p.payload), h.result, h.error, h.progress,
         h.scheduled_at, h.created_at, h.begun_at, h.ended_at, h.node,
         h.executions, h.failures, h.crashes, h.claim_seq, h.max_retries, h.business_key, h.tags, h.metadata, h.parent_id, false, false
    from "ratchet".job_history h
    left join "ratchet".job_payload p on h.payload is null and p.job_id = h.id
  union all
  select d.id, d.name,
         case when d.version > 2100000000 then d.version - 2100000000
              when (d.version between 2050000001 and 2097483647 and (select true from "ratchet".step mark where mark.job_id = d.id limit 1) is true)
              then d.version - 2050000000 else d.version end,
         'failed', d.lane, d.priority, coalesce(d.payload, p.payload), null::jsonb, d.error, d.progress,
         d.scheduled_at, d.created_at, d.begun_at, d.ended_at, d.node,
         d.executions, d.failures, d.crashes, d.claim_seq, d.max_retries, d.business_key, d.tags, d.metadata, d.parent_id, false, false
    from "ratchet".dead_letter d
    left join "ratchet".job_payload p on d.payload is null and p.job_id = d.id;
