/**
 * The warnings that report an event, and ask for no action. The manual does not list them. warning.ts explains the
 * format.
 */
import { DOCS } from './warning.js';

export const NOTICES = {
  JOB_FAILED: 'The job <outcome>. <cause>',
  STEP_FAILED: 'Step "<step>" failed permanently on attempt <attempt> with <cause> <advice?>',
  JOB_RELEASED: 'The job is released and will run again. This does not use a retry. Cause: <error>',
  JOB_POSTPONED: `[every 10s for each <jobName>] The job will run again in <seconds> s. This does not use a retry. The
    reason is that <error>`,
  JOB_NOT_POSTPONED: `[every 10s for each <jobName>] The database or a key is at fault, but this counts as a failure,
    because maxRetries and maxCrashRedeliveries are both 0. Raise either option to let such work run again.`,
  CLAIM_UNCONFIRMED: `[every 10s] The execution was stopped, because <reason>. If this node still holds the job, the job
    is released. This does not use a retry.`,
  CLAIMS_FOUND: `This node has found <jobs> from a request that reached the database after it had failed. The jobs will
    run now. No work was lost, and no action is needed.`,
  HANDLER_MISSING: `This node has no handler for the job. The job can be claimed again in <seconds> s. This does not use
    a retry.`,
  HANDLER_ADDED_LATE: `<handler> was called after this node had stopped claiming jobs. Only another node can run these
    jobs.`,
  HANDLER_STILL_RUNNING: `The handler of <jobName:value> was unregistered, but <jobs> not ended within drainTimeout
    (<drainTimeoutMs> ms). unregister() stops waiting, and does not abort any job.`,
  FAILURE_HANDLER_FORGOTTEN: `No node has had an @OnJobFailure handler for job "<jobName>" for a day, so the handler was
    unregistered. Failures of this job will not call a failure handler until a node with such a handler starts again.`,
  RESTORED_IN_DOUBT: `[every 10s] <restored> If the database had already saved the job, and the job has ended and been
    deleted since, it runs a second time.`,

  NODE_NOT_REGISTERED: `The node is still not registered after <ms> ms. The app continues to start, and jobs will run as
    soon as the database replies.`,
  NODE_REGISTERED_AGAIN: `Node <node> has registered again, because it had been declared dead or deleted from the
    database.`,
  NODE_NOT_UNREGISTERED: `Node <node> could not unregister in time. It holds no jobs, and another node will remove its
    rows after the heartbeat grace period.`,
  NODE_STOPPED_WITH_JOBS: `Node <node> could not record the state of all its jobs before it stopped. Those jobs are
    rescued when a node with the same id starts, or by another node after the heartbeat grace period. This counts as a
    crash for them.`,
  DRAIN_TIMED_OUT: `<jobs> still running after <ms> ms<signal?>. <they> released and will run again. This does not use a
    retry.`,
  RESOURCE_NOT_CLOSED: 'A resource could not be closed, but the shutdown continues: <error>',
  BUCKET_ENDED: 'Bucket <id> of lane "<lane>" was <what> <replacement?>',
  BUCKET_RESCUED: 'Rescued bucket <id> of lane "<lane>" from node <node>. <counts>.',
  ENCRYPTION_WAITING: `Values are not encrypted yet, because some nodes cannot decrypt them. Encryption starts when the
    last of those nodes has stopped. This is normal during a deploy.
    (runbook: ${DOCS}/operations.md#encryption_waiting)`,

  SCHEDULES_MISSED: `[every 10s] Recurring schedules missed <occurrences>, because no node was able to fire the
    schedules in time (misfire). The option misfire of each schedule decides whether a job runs in their place. Affected
    schedules: <schedules>.`,
  SCHEDULES_REMOVED: `Removed <count#recurring schedule> that no node has declared with @Recurring for <period>:
    <ids>. <their> waiting jobs were canceled.`,
  SCHEDULES_POSTPONED: `These @Recurring schedules cannot be registered yet, because a data key is unavailable: <ids>.
    New schedules and changes take effect when the key is back.`,
  SCHEDULES_NOT_REGISTERED: `[once] The @Recurring schedules <ids> could not be registered. Ratchet keeps trying. Error:
    <error>`,

  DATABASE_STARTING: `The database is not available yet. Ratchet keeps trying, and will start when it can connect. The
    error was: <error>`,
  DATABASE_RESTARTED: `The database has restarted or failed over, and this node cannot confirm that the writes of
    <count#running job> survived. Each affected job will run again from the data that survived, without using a retry.
    No action is needed.`,
  REQUEST_FAILED: '<failure>',
  TABLES_RECREATED: `All of Ratchet's tables in the schema "<schema>" except "migration" were dropped. Ratchet is
    creating them again.`,
  INDEXES_RECREATED: '<problem> Ratchet creates them again, which can take a while if there are many jobs.',
  PARTITION_NOT_DROPPED: `Retention could not drop the partition <name>, and will try again in its next run: <error>`,
  HANDLERS_NOT_SAVED: `A change of this node's handlers is still not saved after <seconds> s. The app continues, and new
    handlers will run jobs as soon as the database replies.`,
  BUFFERED_JOBS_NOT_SAVED: `[every 30s] <count#buffered job> cannot be saved at the moment. Ratchet keeps <them> in
    memory and tries again. Error: <error>`,
  STEPS_NOT_SAVED: `[every 10s] The database cannot record steps or streams at the moment, so jobs that use them wait until it can.
    This does not use a retry. The cause: <error>`,
  HOLD_NOT_SAVED: '<call> could not be saved, so other jobs of the limit keep starting. Cause: <error>',
  COSTS_NOT_SAVED: `[every 1m] The actual costs of <count#job> could not be saved. Ratchet keeps trying to add the costs above
    the estimates. A cost below its estimate frees nothing. Cause: <error>`,
  BREAKER_REPORTS_NOT_SAVED: `The results of <count#job> could not be reported to their circuit breakers, so a breaker
    may open or close later than it should. Cause: <error>`,
  SUCCESSOR_NOT_CHECKED: `[every 1m for each <jobName>] Job <id> (<jobName:value>) is postponed, because the search for a
    later job of its debounce key failed. This does not use a retry. Cause: <error>`,
  ACTION_NOT_SAVED: 'The action was performed, but it could not be recorded in operator_action: <error>',
  CLAIM_AT_INSERT_FAILED: `[once] A job could not be inserted and claimed in one step: <error>. The job is enqueued the
    normal way instead, which is slower.`,
  WAITS_NOT_WOKEN: `[until resolved] Jobs that wait for a signal or a batch could not be woken. A worker tries again
    every second. Error: <error>`,
  SIGNALS_WITHOUT_JOB: `[every 1m for each <jobName>] Job <jobName:value> could not be started for the unread signals of the
    business key <key:value>. The signals are kept, and a worker tries again every second. Error: <error>`,
  COMMITS_NOT_CHECKED: `[until resolved] Could not check whether transactions with new jobs have been committed. Until
    the check works again, such jobs start at the next poll. The cause: <error>`,
  METRICS_INCOMPLETE: `[until resolved for each <subject>] The metrics do not include <subject>, because a query failed.
    Ratchet tries again at each collection, unless you set backlogLease to false. The error was: <error>`,
  ROLLBACK_FAILED: `<handler>: The handler's transaction could not be rolled back, so Ratchet closes its connection. The
    cause: <error>`,
  ROLLBACK_SLOW: `<handler>: The handler's transaction has not ended within <ms> ms. It keeps its connection and its
    locks until it ends. The cause: <cause>`,
  WAKEUPS_NOT_SENT: `[every 1s] Could not send wakeups to other nodes. They find new jobs by polling while Ratchet tries
    again. Cause: <error>`,
  WAKEUP_UNRECOGNIZED: `[once] The coordinator received a message that this version of Ratchet does not recognize. Such
    messages are ignored.`,

  EMBEDDED_DATA_MOVED: `PostgreSQL cannot run as root, so it runs as the user <user>. That user cannot enter
    <requestedPath>, so the data is stored in <path> instead.`,
  EMBEDDED_PORT_IGNORED: `PostgreSQL is already running for <path> on port <port>, so the requested port <requested> is
    ignored.`,
  EMBEDDED_NOT_STOPPED: 'PostgreSQL on 127.0.0.1:<port> did not stop: <error>',
} as const;
