/** The one table of what is measured. Prometheus and OpenTelemetry both take names, labels and buckets from here. */
import { Counter, Gauge, Histogram } from './series.js';

const JOB_SECONDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3_600];
const DATABASE_SECONDS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10];
/** Not `job`, which is Prometheus's own label. */
const OF_JOB = ['name', 'lane'];
const OF_STREAM = ['lane', 'priority'];
/** Never its keys, which have no bound. */
const OF_LIMIT = ['limit'];

export function makeInstruments() {
  return {
    enqueued: new Counter({
      name: 'ratchet.jobs.enqueued',
      help: 'Jobs that this process enqueued and committed.',
      labels: OF_JOB,
      messaging: { name: 'messaging.client.sent.messages', operation: 'send' },
    }),
    unsaved: new Counter({ name: 'ratchet.jobs.unsaved', help: 'Buffered jobs that could not be saved.' }),
    started: new Counter({
      name: 'ratchet.executions.started',
      help: 'Executions that began.',
      labels: OF_JOB,
      messaging: { name: 'messaging.client.consumed.messages', operation: 'process' },
    }),
    ended: new Counter({
      name: 'ratchet.executions.ended',
      help: 'Executions by their recorded outcome.',
      labels: [...OF_JOB, 'outcome'],
    }),
    outages: new Counter({
      name: 'ratchet.executions.outages',
      help: 'Executions that snoozed because a service is down.',
      labels: OF_JOB,
    }),
    steps: new Counter({
      name: 'ratchet.steps.ended',
      help: 'Steps, compensations and batches by their recorded outcome.',
      // Never the step's name, which may hold an id.
      labels: [...OF_JOB, 'outcome'],
    }),
    dead: new Counter({
      name: 'ratchet.jobs.dead',
      help: 'Jobs moved to the dead letter, after failures or crashes.',
      labels: OF_JOB,
    }),
    wait: new Histogram(
      { name: 'ratchet.execution.wait', help: 'Time from due to started.', labels: OF_STREAM },
      JOB_SECONDS,
    ),
    duration: new Histogram(
      {
        name: 'ratchet.execution.duration',
        help: 'Time until a handler ended or timed out.',
        labels: OF_JOB,
        messaging: { name: 'messaging.process.duration', operation: 'process' },
      },
      JOB_SECONDS,
    ),
    occurrences: new Counter({
      name: 'ratchet.schedule.occurrences',
      help: 'Occurrences of recurring schedules.',
      labels: ['outcome'],
    }),

    backlog: new Gauge({
      name: 'ratchet.backlog.jobs',
      help: 'Live jobs in the whole cluster.',
      labels: [...OF_STREAM, 'state'],
    }),
    waiting: new Gauge({
      name: 'ratchet.backlog.waiting_jobs',
      help: 'Waiting jobs in the whole cluster: held by a limit, or at a wait.',
      labels: [...OF_STREAM, 'reason'],
    }),
    oldest: new Gauge({
      name: 'ratchet.backlog.oldest_age',
      help: 'How long the oldest due job in the cluster has waited.',
      labels: OF_STREAM,
      unit: 's',
    }),
    reporter: new Gauge({
      name: 'ratchet.backlog.reporter',
      help: '1 on the process that reports the backlog.',
    }),

    limitJobs: new Gauge({
      name: 'ratchet.limit.jobs',
      help: 'Jobs that hold a turn of a limit, or wait for one.',
      labels: [...OF_LIMIT, 'state'],
    }),
    limitConcurrency: new Gauge({
      name: 'ratchet.limit.concurrency',
      help: 'How many jobs a limit allows at once; 0 for any number.',
      labels: OF_LIMIT,
    }),
    limitStarts: new Gauge({
      name: 'ratchet.limit.rate_max',
      help: 'How many starts a limit allows per window; 0 for any number.',
      labels: OF_LIMIT,
    }),
    limitWindow: new Gauge({
      name: 'ratchet.limit.rate_window',
      help: 'The length of that window.',
      labels: OF_LIMIT,
      unit: 's',
    }),
    limitPaused: new Gauge({
      name: 'ratchet.limit.paused',
      help: '1 while a limit is paused.',
      labels: OF_LIMIT,
    }),
    limitHeld: new Gauge({
      name: 'ratchet.limit.held',
      help: '1 while a hold is on a whole limit.',
      labels: OF_LIMIT,
    }),

    running: new Gauge({
      name: 'ratchet.executions.running',
      help: 'Handlers that have not returned.',
      labels: ['lane'],
    }),
    hung: new Gauge({
      name: 'ratchet.executions.hung',
      help: 'Handlers that go on after a timeout or a cancel.',
      labels: ['lane'],
    }),
    slots: new Gauge({ name: 'ratchet.slots', help: 'How many handlers may run at once.' }),
    blocked: new Gauge({
      name: 'ratchet.lane.blocked',
      help: '1 while jobs are due and no slot has come free for 5 minutes.',
      labels: ['lane'],
    }),
    crashes: new Counter({
      name: 'ratchet.crashes',
      help: 'Executions whose node died, counted by the rescuer.',
    }),
    rescued: new Counter({
      name: 'ratchet.jobs.rescued',
      help: 'Jobs of dead nodes that this node put back to work.',
    }),
    deadNodes: new Counter({
      name: 'ratchet.nodes.declared_dead',
      help: 'Nodes that this node declared dead.',
    }),
    lossyFailovers: new Counter({
      name: 'ratchet.database.lossy_failovers',
      help: 'Failovers after which this node found that the database had lost commits.',
    }),
    wakeups: new Counter({
      name: 'ratchet.wakeups',
      help: 'Wakeups heard, from this process and from others.',
    }),
    coordinator: new Gauge({
      name: 'ratchet.coordinator.connected',
      help: '1 while wakeups of other nodes arrive.',
    }),
    heartbeat: new Gauge({
      name: 'ratchet.heartbeat.age',
      help: 'Age of the last acknowledged heartbeat.',
      unit: 's',
    }),
    grace: new Gauge({
      name: 'ratchet.heartbeat.grace',
      help: 'The age at which the node counts as dead.',
      unit: 's',
    }),
    lag: new Gauge({
      name: 'ratchet.event_loop.lag',
      help: 'The longest stall of the event loop in the last minute.',
      unit: 's',
    }),

    databaseTime: new Histogram(
      {
        name: 'ratchet.database.duration',
        help: 'Time until the database answered a request.',
        labels: ['operation'],
      },
      DATABASE_SECONDS,
    ),
    databaseErrors: new Counter({
      name: 'ratchet.database.errors',
      help: 'Requests to the database that failed.',
      labels: ['kind'],
    }),
  };
}
