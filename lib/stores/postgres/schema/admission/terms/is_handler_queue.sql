-- True if the key queue is in this stream of the handler, and the node can run its first job. The permits for features
-- come last, so other jobs need no call of has_features.
create or replace function "ratchet".is_handler_queue(a "ratchet".admission_state, l "ratchet".line, job_name text, handler_version integer, stream_no integer)
returns boolean language sql stable as $ratchet$
  select l.stream = hashtextextended(job_name || E'\t' || a.lane collate "C", stream_no)
     and l.due_at >= coalesce((a.limits #>> array['cursors', 'queues', hashtextextended(job_name || E'\t' || a.lane collate "C", stream_no)::text])::timestamptz,
                              a.first_due_at, '-infinity')
     and l.name = job_name and l.lane = a.lane and l.priority = stream_no % 5 and fits_version(a, l.version, handler_version)
     and (not starts_with(l.turns[cardinality(l.turns)], E'#feature\t') or has_features(a.features, l.turns))
$ratchet$;
