/** Switches on the cursors of admissions on PostgreSQL, without the thousands of jobs that an old snapshot would need. */

/** From now on, admissions use cursors, and never renew them. So a row that the cursors miss stays hidden. No admission may be running. */
export async function useAdmissionCursors(database: {
  query(text: string): Promise<unknown>;
}): Promise<void> {
  await database.query(`
select set_config('search_path', 'ratchet', true);
delete from ratchet.admission_cursor;
insert into ratchet.admission_cursor (no, renew_at, queues, changes_from, holders, new_holders, unconfirmed_starts)
select 1, 'infinity', coalesce(jsonb_object_agg(stream, due_at), '{}'), '-infinity',
       array(select id from ratchet.job where status = 1 and line is not null), '{}', array(select ctid from ratchet.limit_start)
  from ratchet.first_queue_of_each_stream(null)`);
}
