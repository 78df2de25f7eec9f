/**
 * Defines every metric with its name, description, labels and histogram buckets. `EngineMeter` updates the metrics, and
 * both Prometheus and OpenTelemetry export them. `npm run docs:tables` lists them in docs/metrics.md.
 */
import { Counter, Gauge, Histogram } from './series.js';

const JOB_SECONDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3_600];
const DATABASE_SECONDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10];
/** The label for the job's name is `name`, because Prometheus uses the label `job` for the scrape job. */
const JOB_LABELS = ['name', 'lane'];
const LANE_PRIORITY_LABELS = ['lane', 'priority'];
/** The keys of a limit are never a label, because their number is unbounded. */
const LIMIT_LABELS = ['limit'];

export function makeInstruments() {
  return {
    enqueued: new Counter({
      name: 'ratchet.jobs.enqueued',
      help: 'Number of jobs that this process enqueued and committed.',
      labels: JOB_LABELS,
      messaging: { name: 'messaging.client.sent.messages', operation: 'send' },
    }),
    debounced: new Counter({
      name: 'ratchet.jobs.debounced',
      help: 'Number of debounced calls of this process that were merged into a waiting job.',
      labels: JOB_LABELS,
    }),
    unsaved: new Counter({
      name: 'ratchet.jobs.unsaved',
      help: 'Number of buffered jobs that were lost because they could not be saved.',
    }),
    spooled: new Counter({
      name: 'ratchet.jobs.spooled',
      help: 'Number of jobs that this process stored in the spool.',
    }),
    started: new Counter({
      name: 'ratchet.executions.started',
      help: 'Number of job executions that started.',
      labels: JOB_LABELS,
      messaging: { name: 'messaging.client.consumed.messages', operation: 'process' },
    }),
    ended: new Counter({
      name: 'ratchet.executions.ended',
      help: 'Number of job executions that ended, by outcome.',
      labels: [...JOB_LABELS, 'outcome'],
    }),
    outages: new Counter({
      name: 'ratchet.executions.outages',
      help: 'Number of job executions that were snoozed because a service that the handler calls was down.',
      labels: JOB_LABELS,
    }),
    steps: new Counter({
      name: 'ratchet.steps.ended',
      help: 'Number of steps, compensations and batches that ended, by outcome.',
      // The step's name is not a label, because it may contain an id and would create an unbounded number of series.
      labels: [...JOB_LABELS, 'outcome'],
    }),
    replayedResults: new Counter({
      name: 'ratchet.steps.replayed',
      help: "Number of large step results that replays needed, by source: the node's cache or the database.",
      labels: ['source'],
    }),
    emitted: new Counter({
      name: 'ratchet.stream.values',
      help: 'Number of values that jobs added to their streams with ctx.emit, including those that were dropped later.',
      labels: JOB_LABELS,
    }),
    droppedAttempts: new Counter({
      name: 'ratchet.stream.dropped_attempts',
      help: 'Number of attempts whose values were dropped from a stream, because a step or handler ran again.',
      labels: JOB_LABELS,
    }),
    readers: new Gauge({
      name: 'ratchet.stream.readers',
      help: 'Number of open readers of streams in this process.',
    }),
    dead: new Counter({
      name: 'ratchet.jobs.dead',
      help: 'Number of jobs that failed permanently and moved to the dead letter, after errors or crashes.',
      labels: JOB_LABELS,
    }),
    wait: new Histogram(
      {
        name: 'ratchet.execution.wait',
        help: 'Time from when a job became due until it started.',
        labels: LANE_PRIORITY_LABELS,
      },
      JOB_SECONDS,
    ),
    duration: new Histogram(
      {
        name: 'ratchet.execution.duration',
        help: 'Time that a handler ran until it ended or timed out.',
        labels: JOB_LABELS,
        messaging: { name: 'messaging.process.duration', operation: 'process' },
      },
      JOB_SECONDS,
    ),
    occurrences: new Counter({
      name: 'ratchet.schedule.occurrences',
      help: 'Number of occurrences of recurring schedules, by outcome (fired, skipped or missed).',
      labels: ['outcome'],
    }),

    backlog: new Gauge({
      name: 'ratchet.backlog.jobs',
      help: 'Number of unfinished jobs in the whole cluster, by state.',
      labels: [...LANE_PRIORITY_LABELS, 'state'],
    }),
    waiting: new Gauge({
      name: 'ratchet.backlog.waiting_jobs',
      help: 'Number of jobs in the whole cluster that wait for a limit, or for a workflow signal, a time or a batch.',
      labels: [...LANE_PRIORITY_LABELS, 'reason'],
    }),
    oldest: new Gauge({
      name: 'ratchet.backlog.oldest_age',
      help: 'How long the oldest due job in the cluster has been waiting to start.',
      labels: LANE_PRIORITY_LABELS,
      unit: 's',
    }),
    reporter: new Gauge({
      name: 'ratchet.backlog.reporter',
      help: '1 if this process reports the backlog for the cluster, otherwise 0.',
    }),

    limitJobs: new Gauge({
      name: 'ratchet.limit.jobs',
      help: 'Number of jobs that are running under a limit, or waiting for it.',
      labels: [...LIMIT_LABELS, 'state'],
    }),
    limitConcurrency: new Gauge({
      name: 'ratchet.limit.concurrency',
      help: 'Maximum number of jobs that a limit allows to run at once, or 0 if there is no maximum.',
      labels: LIMIT_LABELS,
    }),
    limitStarts: new Gauge({
      name: 'ratchet.limit.rate_max',
      help: 'Maximum that a limit allows per rate window, in job starts or in cost. The value is 0 if the limit has no rate.',
      labels: LIMIT_LABELS,
    }),
    limitWindow: new Gauge({
      name: 'ratchet.limit.rate_window',
      help: 'Length of the rate window of a limit, or 0 if the limit has no rate.',
      labels: LIMIT_LABELS,
      unit: 's',
    }),
    limitCost: new Gauge({
      name: 'ratchet.limit.used_cost',
      help: 'Sum of the costs in the current rate window. Only for a rate with a cost that all jobs share.',
      labels: LIMIT_LABELS,
    }),
    limitPaused: new Gauge({
      name: 'ratchet.limit.paused',
      help: '1 if the limit is paused, otherwise 0.',
      labels: LIMIT_LABELS,
    }),
    limitBreakers: new Gauge({
      name: 'ratchet.limit.open_breakers',
      help: 'Number of open or half-open circuit breakers of a limit. A limit with keys can have one for each key.',
      labels: LIMIT_LABELS,
    }),
    limitHeld: new Gauge({
      name: 'ratchet.limit.held',
      help: '1 if the whole limit is temporarily on hold, otherwise 0. Holds on single keys do not count.',
      labels: LIMIT_LABELS,
    }),

    running: new Gauge({
      name: 'ratchet.executions.running',
      help: 'Number of handlers that are running in this process.',
      labels: ['lane'],
    }),
    hung: new Gauge({
      name: 'ratchet.executions.hung',
      help: 'Number of handlers that are still running after their job timed out or was canceled.',
      labels: ['lane'],
    }),
    stopped: new Gauge({
      name: 'ratchet.lane.stopped_names',
      help: 'Number of job names that this node does not take, because too many of their handlers hang in the lane.',
      labels: ['lane'],
    }),
    stuck: new Gauge({
      name: 'ratchet.executions.stuck',
      help: 'Number of jobs that run with no timeout or progress for an hour, or whose schedule has skipped 3 runs in a row.',
      labels: ['lane'],
    }),
    changedSteps: new Gauge({
      name: 'ratchet.steps.changed',
      help: '1 while this node holds a job whose code does not reach a recorded step, until that job is due again.',
      labels: ['name', 'step'],
    }),
    slots: new Gauge({
      name: 'ratchet.slots',
      help: 'Maximum number of handlers that this node may run at once.',
    }),
    blocked: new Gauge({
      name: 'ratchet.lane.blocked',
      help: '1 if the lane has due jobs and no slot on this node has become free for 5 minutes (10 seconds in a deadlock), otherwise 0.',
      labels: ['lane'],
    }),
    crashes: new Counter({
      name: 'ratchet.crashes',
      help:
        'Number of job executions that were interrupted because their node died. ' +
        'The node that rescues the jobs counts them.',
    }),
    rescued: new Counter({
      name: 'ratchet.jobs.rescued',
      help: 'Number of jobs that this node rescued from dead nodes, so that they can run again.',
    }),
    deadNodes: new Counter({
      name: 'ratchet.nodes.declared_dead',
      help: 'Number of other nodes that this node declared dead.',
    }),
    lossyFailovers: new Counter({
      name: 'ratchet.database.lossy_failovers',
      help: 'Number of database failovers after which this node found that committed data was lost.',
    }),
    wakeups: new Counter({
      name: 'ratchet.wakeups',
      help:
        'Number of wakeups (notifications of new work) that this node received, ' +
        'from itself or from other processes.',
    }),
    stepIns: new Counter({
      name: 'ratchet.wakeups.taken_over',
      help: 'Number of times that this node took new jobs because the node chosen for them was slow, full or gone.',
    }),
    coordinator: new Gauge({
      name: 'ratchet.coordinator.connected',
      help: '1 if the coordinator is connected and can deliver wakeups from other nodes, otherwise 0.',
    }),
    encryption: new Gauge({
      name: 'ratchet.encryption.state',
      help: '1 for the state that says how this process stores new values, and 0 for the other states.',
      labels: ['state'],
    }),
    keyProblems: new Gauge({
      name: 'ratchet.encryption.key_problems',
      help: 'Number of reasons why this process cannot use data keys that it needs, such as a missing key or a KMS outage.',
    }),
    spool: new Gauge({
      name: 'ratchet.spool.active',
      help: '1 while this process sends new jobs to the spool, otherwise 0.',
    }),
    archived: new Counter({
      name: 'ratchet.archive.jobs',
      help: 'Number of expired jobs that this node archived with the option retention.archive.',
    }),
    archiveFailures: new Counter({
      name: 'ratchet.archive.failures',
      help: 'Number of attempts to archive expired jobs that failed or timed out on this node.',
    }),
    heartbeat: new Gauge({
      name: 'ratchet.heartbeat.age',
      help: 'Time since the last heartbeat of this node that the database acknowledged.',
      unit: 's',
    }),
    grace: new Gauge({
      name: 'ratchet.heartbeat.grace',
      help: 'Heartbeat age at which this node is considered dead.',
      unit: 's',
    }),
    lag: new Gauge({
      name: 'ratchet.event_loop.lag',
      help: 'Longest time for which the event loop was blocked in the last minute.',
      unit: 's',
    }),

    databaseTime: new Histogram(
      {
        name: 'ratchet.database.duration',
        help: 'Duration of database requests, by operation.',
        labels: ['operation'],
      },
      DATABASE_SECONDS,
    ),
    databaseErrors: new Counter({
      name: 'ratchet.database.errors',
      help: 'Number of database requests that failed, by kind of error.',
      labels: ['kind'],
    }),
  };
}
