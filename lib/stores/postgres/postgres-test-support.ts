/**
 * Implements `TestSupport` for PostgreSQL, which cleans up after a test. postgres-store.ts calls this file. The cleanup
 * compares timestamps with the database's real clock. A row with a creation time in the future must come from a test
 * that moved the clock forward.
 */
import { jsonText } from '../../jobs/values/json-writer.js';
import { RECURRENCE_KEYS } from '../../jobs/definition/recurrence.js';
import type { TestSupport } from '../../store/upkeep/test-support.js';
import { permitText } from './sql/stored-permits.js';
import type { PostgresJobStore } from './postgres-job-store.js';
import { type MakeStatement, storeClock } from './sql/statements.js';

export function postgresTestSupport(jobStore: PostgresJobStore, graceMs: number): Required<TestSupport> {
  const { session } = jobStore;
  return {
    // Create the partitions for today and tomorrow, because a test may run past midnight.
    prepare: () => jobStore.ensurePartitions(1),
    async erase(traces) {
      const all = traces === 'all';
      const { jobIds = [], signals = [], inboxes = [], batchIds = [], limitKeys = [] } = all ? {} : traces;
      const permits = limitKeys.map(({ limit, key }) => permitText(limit, key));
      if (all || jobIds.length > 0) await session.app(eraseJobs, [all ? null : jobIds]);
      if (all || permits.length > 0) await session.app(eraseRates, [all ? null : permits]);
      if (all || signals.length + inboxes.length + batchIds.length > 0)
        await session.app(eraseSent, [all, jsonText(signals), batchIds, inboxes]);
    },
    async keepPermits({ id, claimSeq, permits = [] }, bucketId, forMs) {
      const keys = permits.map(({ limit, key }) => permitText(limit, key));
      const rates = permits.map(({ limit, rateKey }) => permitText(limit, rateKey));
      await session.app(keepPermits, [session.offsetMs, id, claimSeq, bucketId, keys, rates, forMs]);
    },
    async rewindSignals(signals) {
      await session.app(rewindSignals, [jsonText(signals)]);
    },
    async holdSchedules(node, ids) {
      const [other] = await session.app(holdSchedules, [graceMs, node.id, ids]);
      return other && { nodeId: other['node'] as string, scheduleId: other['schedule'] as string };
    },
    async rewindSchedules(schedules, ownJobIds) {
      const plans = schedules.map(({ id, nextAt }) => ({ id, next_at: nextAt }));
      const left = await session.app(rewindSchedules, [graceMs, jsonText(plans), ownJobIds]);
      if (left.length > 0) await session.app(eraseJobs, [left.map((job) => job['id'])]);
    },
  };
}

/**
 * Deletes jobs and their descendants, with all related rows such as keys, steps and logs. `$1` is the job ids, or null
 * for all jobs.
 */
const eraseJobs: MakeStatement = (schema) => {
  const erase = (table: string, id: string): string =>
    `delete from ${schema}.${table} where $1::uuid[] is null or ${id} in (select id from family)`;
  return {
    text: `
with recursive family (id) as (
  select unnest($1::uuid[]) union select j.id from ${schema}.jobs j join family f on j.parent_id = f.id
),
live as (${erase('job', 'id')}),
ended as (${erase('job_history', 'id')}),
failed as (${erase('dead_letter', 'id')}),
closed as (${erase('execution', 'job_id')}),
permits as (${erase('kept_permit', 'job_id')}),
logs as (${erase('job_log', 'job_id')}),
steps as (${erase('step', 'job_id')}),
streams as (${erase('stream', 'job_id')}),
batches as (${erase('batch', 'parent_id')}),
cancels as (${erase('batch_canceled', 'job_id')}),
payloads as (${erase('job_payload', 'job_id')})
${erase('idempotency_key', 'job_id')}`,
  };
};

const isSignalOf = (list: string): string =>
  `(name, key, id) in (select * from json_to_recordset(${list}::json) as g (name text, key text, id text))`;

/**
 * Deletes signals and batches. If `$1` is true, all are deleted. Otherwise, only the signals in `$2`, the batches
 * with the ids in `$3` and the inboxes in `$4` are deleted.
 */
const eraseSent: MakeStatement = (schema) => ({
  text: `
with signals as (delete from ${schema}.signal where $1::boolean or ${isSignalOf('$2')}),
posted as (delete from ${schema}.inbox where $1::boolean or inbox = any ($4::uuid[]))
delete from ${schema}.batch where $1::boolean or id = any ($3::uuid[])`,
});

/** Resets the send time of the signals in `$1` to the present, if that time is in the future. */
const rewindSignals: MakeStatement = (schema) => ({
  text: `update ${schema}.signal set at = now() where at > now() and ${isSignalOf('$1')}`,
});

/**
 * Resets rate limits: deletes the recorded job starts, the costs and the holds (temporary pauses) of the limit keys in `$1`, or of
 * all keys if `$1` is null. The new row in `line_change` makes the next claim recheck the jobs that were waiting for a
 * rate limit or a hold.
 */
const eraseRates: MakeStatement = (schema) => ({
  text: `
with starts as (delete from ${schema}.limit_start where $1::text[] is null or turn = any ($1::text[]) returning 1),
costs as (delete from ${schema}.limit_cost where $1::text[] is null or turn = any ($1::text[]) returning 1),
waiters as (delete from ${schema}.limit_waiter where $1::text[] is null or turn = any ($1::text[])),
breakers as (delete from ${schema}.limit_breaker where $1::text[] is null or turn = any ($1::text[])),
holds as (delete from ${schema}.limit_hold where $1::text[] is null or turn = any ($1::text[]) returning 1)
insert into ${schema}.line_change (line) select null where exists (select from starts) or exists (select from costs) or exists (select from holds)`,
});

/**
 * Keeps a job's permits taken after its claim has ended, because its handler is still running. Parameters: `$1` clock
 * offset, `$2` job id, `$3` claim number, `$4` bucket id, `$5` concurrency permits, `$6` rate permits, `$7` duration in
 * ms.
 */
const keepPermits: MakeStatement = (schema) => ({
  text: `
insert into ${schema}.kept_permit (job_id, claim_seq, bucket, turns, rate_turns, until)
values ($2::uuid, $3::bigint, $4::uuid, $5::text[], $6::text[], ${storeClock('$1')} + $7::float8 * interval '1 millisecond')
on conflict do nothing`,
});

/**
 * Selects the nodes that are alive. `$1` is the grace period in ms. A tester's node sends no regular heartbeats, and is
 * recognized by its `grace_ms` of 0.
 */
const liveNodes = (schema: string): string => `
  select id, schedules, grace_ms = 0 as is_tester from ${schema}.node
   where heartbeat_at > now() - greatest(grace_ms, $1::float8) * interval '1 millisecond'`;

/**
 * Records which schedules the node of a `RatchetTester` uses. If another live node also has one of these schedules,
 * returns that node. Parameters: `$1` grace period in ms, `$2` node id, `$3` schedule ids.
 */
const holdSchedules: MakeStatement = (schema) => ({
  text: `
with held as (update ${schema}.node set schedules = $3::text[], heartbeat_at = now() where id = $2 and grace_ms = 0)
select n.id as node, s.id as schedule from (${liveNodes(schema)}) n join unnest($3::text[]) s (id) on s.id = any (n.schedules)
 where n.id <> $2 limit 1`,
});

/**
 * Resets the given schedules after a test has moved the clock forward. Runs that lie in the real past are kept.
 * Schedules that another running tester uses are left unchanged.
 *
 * Returns the live jobs of these schedules that should be deleted: the caller's own jobs, and jobs that were created
 * while the clock was ahead. A job that a live node is running is never returned.
 *
 * Parameters: `$1` grace period in ms, `$2` the schedules and their next due times as JSON, `$3` the ids of the
 * caller's jobs.
 */
const rewindSchedules: MakeStatement = (schema) => ({
  text: `
with live as (${liveNodes(schema)}),
plan as (
  select p.*, not exists (select from live n where n.is_tester and p.id = any (n.schedules)) as free
    from json_to_recordset($2::json) as p (id text, next_at timestamptz)
),
locked as materialized (
  select p.* from plan p join ${schema}.schedule s using (id) where p.free order by s.id for update of s
),
forgotten as (
  delete from ${schema}.occurrence o using locked p
   where o.schedule_id = p.id and o.decided_at > clock_timestamp()
),
rewound as (
  update ${schema}.schedule s
     set next_at = case when s.next_at > p.next_at or (s.next_at is null and s.until_at is not null and not s.paused)
                        then p.next_at else s.next_at end,
         last_at = case when s.last_at <= clock_timestamp() then s.last_at else (
           select max(o.due_at) from ${schema}.occurrence o where o.schedule_id = s.id and o.outcome = 'enqueued' and o.due_at <= now()
         ) end
    from locked p where s.id = p.id
)
select j.id from ${schema}.job j join plan p on j.metadata ->> '${RECURRENCE_KEYS.schedule}' = p.id
 where (j.id = any ($3::uuid[]) or (p.free and j.created_at > clock_timestamp()))
   and not exists (select from ${schema}.bucket b join live n on n.id = b.node_id where b.id = j.bucket)`,
});
