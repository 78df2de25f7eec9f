/** The warnings about a running cluster that ask an operator to act. warning.ts explains the format. */
import { DOCS } from './warning.js';

const RUNBOOK = `runbook: ${DOCS}/operations.md`;

export const OPERATION_WARNINGS = {
  /** A node has stopped without a shutdown, and its jobs are rescued. See docs/operations.md#node_crashed. */
  NODE_CRASHED: `<what> <advice> (${RUNBOOK}#node_crashed)`,
  /** The database does not acknowledge this node's heartbeats. See docs/operations.md#node_silent. */
  NODE_SILENT: `Node <node>: The database has not acknowledged a heartbeat for <ageMs> ms (heartbeat.grace is <graceMs>
    ms). The node claims no jobs until a heartbeat succeeds, and other nodes may take over its running jobs.
    (${RUNBOOK}#node_silent)`,
  /** This node's event loop was blocked. See docs/operations.md#node_stalled. */
  NODE_STALLED: `[every 10s] Node <node>: The event loop was blocked for <lagMs> ms. <which>. Move CPU-intensive work to
    a worker thread. (${RUNBOOK}#node_stalled)`,
  NODE_DRAINED: `[until resolved] Node <node> was drained manually. It opens no buckets and claims no jobs until you
    undrain it. (${RUNBOOK}#node_drained)`,
  /** A handler is still running after a timeout or cancel. See docs/operations.md#hung_jobs. */
  HANDLER_HUNG: `Job "<jobName>" (<id>): <handler> is still running <when>. Make the handler stop when ctx.signal is
    aborted. <others?> <stopped?> (${RUNBOOK}#hung_jobs)`,
  /** A job has not ended for so long that it may be stuck. See docs/operations.md#job_stuck. */
  JOB_STUCK: `[every 1h for each <jobName>] Job "<jobName>" (<id>) <problem>. <fix> (${RUNBOOK}#job_stuck)`,
  /** The handler's code does not fit the recorded steps of a job. See docs/operations.md#steps_changed. */
  JOB_HELD: `[every 1m for each <jobName>] The job is held, and will be replayed in <delay>. This does not use a retry,
    but the job fails after 24 hours. <cause> (${RUNBOOK}#steps_changed)`,
  /** A lane has due jobs, but no slot becomes free. See docs/operations.md#lane_blocked. */
  LANE_BLOCKED: `Lane "<lane>" is blocked. Jobs are due, but no slot has become free for <duration>. The slots are
    occupied by <holders>. <fix> (${RUNBOOK}#lane_blocked)`,
  /** A waiting workflow has blocked its ordered key for an hour. See docs/operations.md#line_blocked. */
  KEY_BLOCKED_BY_WAIT: `[once for each <jobName>] <sentence> <fix> (${RUNBOOK}#line_blocked)`,
  /** A circuit breaker has opened, so the jobs of its limit wait. See docs/operations.md#breaker_open. */
  BREAKER_OPEN: `<subject> <why>. One trial job may start in <hold>. The other jobs wait, and use no retries. To close
    the breaker yourself, resume the limit. (${RUNBOOK}#breaker_open)`,
  LIMIT_LOCK_BUSY: `Jobs with limits cannot start on this node, because another node holds the lock that is needed to
    start them. If such jobs still start on other nodes, the database is overloaded, and more nodes will not help. If a
    node is frozen, the database frees the lock within 30 s. Otherwise, find the session that holds the lock. On
    PostgreSQL, it is an advisory lock in pg_locks.`,
  /** Lines of `ctx.logger` are not stored, because too many were waiting, a write failed, or the app closed. */
  LOG_LINES_DROPPED: '[every 1m for each <kind>] Some ctx.logger lines are not stored with their jobs. <why>',

  SCHEDULE_QUEUE_FULL: `[once for each <schedule>] The recurring schedule <schedule:value> skips runs, because <count>
    runs are already queued. Give its job a timeout, or leave more time between the runs.`,
  SCHEDULE_KEY_OF_OTHER_TENANT: `[once for each <schedule>] The recurring schedule <schedule:value> skipped a run,
    because a job of another tenant holds its businessKey. Put the tenant into the key, or remove perTenant: false from the
    job and save the schedule again.`,
  /** A schedule skipped a run, because a retry, a wait or jitter had delayed its earlier job. */
  SCHEDULE_SKIPPED_BY_DELAY: `[once for each <jobName>] The recurring schedule <schedule:value> skipped its run of
    <time>, because a retry, a wait or jitter had delayed the earlier job <id>. To keep such runs, set overlap:
    'queue'.`,
  SCHEDULE_RUN_STUCK: `[once for each <schedule>] The schedule <schedule:value> (scope 'node') has skipped <count> runs
    in a row, because an earlier run has not ended. If the method hangs, restart this process, set a timeout, and make
    the method stop when ctx.signal is aborted.`,
  SCHEDULE_RETRY_SKIPPED: `The job is not retried, because the schedule <schedule:value> would skip its next run. To
    retry anyway, set maxRetries on the schedule.`,
  /** A schedule has missed so many occurrences that counting them is slow. */
  SCHEDULE_COUNT_SLOW: `The recurring schedule <schedule:value> has missed so many occurrences since <since> that
    counting them has already taken <seconds> s. The schedule will run when the count is done. To drop the missed
    occurrences instead, pause the schedule and then resume it.`,
  /** A schedule that had been removed is declared again, and has missed runs. */
  SCHEDULE_RETURNED: `The recurring schedule <schedule:value> is back, and has missed <count#run>. It was removed at
    <removedAt>, because no live node had declared it for recurring.convergence. That removal also canceled its queued
    runs. To run the schedule once, call trigger().`,
  /** A schedule has left out runs, because no live node enabled it. */
  SCHEDULE_RUNS_LEFT_OUT: `The recurring schedule <schedule:value> has left out <count#run> since <since>, because no
    live node enabled it. The option misfire only applies if a node enables the same times again within five minutes.
    To run the schedule once, call trigger().`,

  DATABASE_UNREACHABLE: `The database is not available, so the app starts without it. Ratchet keeps trying to connect.
    Until then, no jobs run and calls that need the database fail. <spool?> <cause> (${RUNBOOK}#database_unreachable)`,
  DATABASE_MAY_HAVE_LOST_COMMITS: `The database may have gone back in time: it failed over without a synchronous
    standby, so recent commits may be missing. The writes that this node can check have survived, but your app's own
    writes may be lost. As a precaution, the node has released <count#job> to run again. This does not use a retry.`,
  /** The node receives no wakeups, and finds jobs by polling. See docs/operations.md#coordinator_down. */
  COORDINATOR_DOWN: `[every 1s] <problem> (${RUNBOOK}#coordinator_down)`,
  /** New jobs go to the spool, because the database does not save them. See docs/operations.md#spool_active. */
  SPOOL_ACTIVE: `<problem> (${RUNBOOK}#spool_active)`,
  /** A wrong clock shifts the times of spooled jobs. See docs/operations.md#clock_skew. */
  SPOOL_CLOCK_SKEW: `<sentence> It also shifts the delays and signals of the jobs that this process has spooled since
    its start, if another process restores those jobs from spool.put. <fix> (${RUNBOOK}#clock_skew)`,
  /** The times of a job from the spool come from a clock that was never compared with the database's. */
  RESTORED_BY_UNCHECKED_CLOCK: `[every 10s] <restored> The process that enqueued the job had never reached the database,
    so delays and signals count by that process's clock. If that time is not plausible, synchronize the clocks with
    NTP.`,
  ENCRYPTION_UNCHECKED: `This process could not check in time whether encryption has started, so it stores plain values
    until the database replies. To find such jobs, run diagnose after the deploy.`,
  /** A connection of your database client is read-only, and Ratchet cannot remove it from its pool. */
  CONNECTION_READ_ONLY: `[every 1m for each <client>] A connection of your <client> is read-only, and Ratchet cannot
    remove it from its pool. That is harmless if your code began a READ ONLY transaction. If instead the primary has
    changed, restart the app, because writes on that connection fail until the pool closes it. For the future, limit the
    lifetime of connections with maxLifetimeSeconds in a pg Pool, or with max_lifetime in postgres.js.`,
  /** The node could not open an extra connection for outcomes. See docs/postgresql.md#connections. */
  CONNECTION_SHARED: `[once] Could not open an extra database connection for job outcomes (<error>). Outcomes share an
    existing connection instead, which is slower but loses nothing. Allow each node the number of connections that
    ${DOCS}/postgresql.md lists.`,
  /** The charts lack a node's counts. Check the migrations, and the privileges and locks on `tally`. */
  STATISTICS_NOT_SAVED: `[every 1h] This node could not save its statistics. Jobs still run, but their counts are
    missing from the charts. <fix> Cause: <error>`,
  /** A handler ended late, and the node could not save a note of its outcome. */
  LATE_OUTCOME_NOT_SAVED: `[once] The handler of job <id> ended late, and its outcome could not be noted: <cause> Make
    sure that the node may update executions and failed jobs (on PostgreSQL, the tables "execution" and
    "dead_letter").`,

  /** A migration waits for the open transaction of a session, such as a backup. It continues when that transaction ends. */
  MIGRATION_WAITING: `[every 1m for each <holders>] The migration of the schema "<schema>" is waiting for another
    transaction, such as a report, a backup or another node's migration: <holders>. This process continues when that
    transaction ends. <fix>`,
  MIGRATION_BLOCKS: `[until resolved] Migration 20 of the schema "<schema>" will read <megabytes> MB of tables while it
    blocks enqueues and jobs. To shorten that wait, stop this process, and first run the script in
    ${DOCS}/upgrading.md#the-indexes-for-tenants`,
  MIGRATION_TABLE_EMPTIED: `The schema "<schema>" is at migration <found>, but its table "migration" was emptied.
    Ratchet is restoring the rows. Skip that table when you clean the database.`,
  /** The job history exceeded `retention.historyBytes`, so retention removed jobs early. */
  HISTORY_TOO_LARGE: `The job history was larger than retention.historyBytes (<historyBytes>), so retention <removed>
    early. Raise retention.historyBytes to keep finished jobs for longer.`,
  PARTITIONS_NOT_OWNED: `Retention cannot drop old partitions, because the database role does not own them. Each
    statement is logged only once. Ask the owner of the schema to run this SQL: <script>`,
  PARTITIONS_RUNNING_OUT: `History partitions exist for only <days#more day>, and finished jobs are stored in them. Ask
    the owner of Ratchet's schema to call the function ensure_partitions(<wanted>) in that schema.`,
} as const;
