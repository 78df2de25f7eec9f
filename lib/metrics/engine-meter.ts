/**
 * Updates the metrics from what happens to jobs and nodes. `Telemetry` creates the meter, and the client and the worker
 * call it for every job.
 * The number of label values must stay bounded. Lanes, job names and limits beyond `maxLanes` or `maxNames` share the
 * label value `_other`.
 */
import { JOB_PRIORITIES, priorityOf, type PriorityRank } from '../jobs/definition/priority.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import type { EngineEvent, EngineEventMap, EngineEvents } from '../events/engine-events.js';
import type { JobMeter, MeasuredJob } from '../events/instrumentation.js';
import type { RatchetSnapshot } from '../events/ratchet-monitor.js';
import type { StoreConnection } from '../store/store.js';
import type { LimitInfo } from '../store/limits/limit-store.js';
import { faultKindOf, type StoreFaultKind } from '../store/faults/store-fault.js';
import { realTime } from '../support/timing/clock.js';
import type { Backlog } from './backlog-reporter.js';
import { makeInstruments } from './instruments.js';
import type { MetricsSettings } from './metrics-options.js';
import type { Distribution, Labels, Value } from './series.js';

/** The label value for all lanes, job names or limits beyond `maxLanes` or `maxNames`. */
const OTHER = '_other';
const OUTCOMES = ['succeeded', 'retried', 'failed', 'snoozed', 'released', 'lost'];
const OUTCOMES_WITH_STEPS = ['waited', 'undoing', 'undone', 'canceled'];
const FAULT_KINDS: StoreFaultKind[] = [
  'rolled_back',
  'unknown',
  'unavailable',
  'missing_partition',
  'bad_row',
  'fatal',
];
/**
 * Pairs each value of the `reason` label with the backlog field that it reports. The values match `waitingFor.reason`.
 */
const WAITING_REASONS = [
  ['limit', 'heldByLimit'],
  ['step', 'atWait'],
] as const;
const STATES = ['due', 'waiting', 'delayed', 'running', 'paused'] as const;
const ENCRYPTION_STATES = ['encrypted', 'waiting', 'plain', 'blocked', 'starting'] as const;

interface LaneSeries {
  readonly label: string;
  readonly jobs: Map<string, JobSeries>;
  /** The histograms of the wait time, indexed by priority rank. */
  readonly waits: (Distribution | undefined)[];
}

interface JobSeries {
  readonly enqueued: Value;
  readonly started: Value;
  readonly dead: Value;
  readonly outages: Value;
  readonly labels: readonly [name: string, lane: string];
  readonly ended: Map<string, Value>;
  readonly duration: Distribution;
  /** The step counters. They are created at the first step or wait, so that jobs without steps have no such series. */
  steps?: Record<'succeeded' | 'failed', Value>;
  /** The counters of streams, which only a job that emits has. */
  stream?: Record<'emitted' | 'dropped', Value>;
}

/** The option that sets the maximum number of values for each kind of label. */
const BOUND_BY = { lanes: 'maxLanes', names: 'maxNames', limits: 'maxNames' } as const;

type Bounds = Pick<MetricsSettings, 'maxLanes' | 'maxNames'>;

/**
 * Holds the metrics of one process. Each counter is created with the value 0 as soon as its labels are known, because
 * Prometheus's `increase()` misses the change from a missing series to 1.
 */
export class EngineMeter implements JobMeter {
  readonly instruments = makeInstruments();
  readonly #wakeups: Value;
  readonly #stepIns: Value;
  readonly #lanes = new Map<string, LaneSeries>();
  readonly #limits = new Set<string>();
  readonly #admitted = { lanes: 0, names: 0, limits: 0 };

  constructor(
    private readonly bounds: Bounds,
    private readonly logger: EngineLogger,
    fixedLabels: Labels = {},
  ) {
    for (const instrument of Object.values(this.instruments)) instrument.fixedLabels = fixedLabels;
    this.#wakeups = this.instruments.wakeups.of();
    this.#stepIns = this.instruments.stepIns.of();
  }

  /** Starts to measure jobs, events and database requests. The meter stays attached until the app ends. */
  attachTo(events: EngineEvents, store: Pick<StoreConnection, 'watchRequests'>): void {
    events.meter = this;
    this.#listen(events);
    this.#watchDatabase(events, store);
  }

  /**
   * Creates the series for the jobs that this app has handlers for, before other job names can use up `maxNames` and
   * `maxLanes`.
   */
  reserveSeries(jobs: readonly MeasuredJob[]): void {
    for (const job of jobs) this.#job(job);
  }

  enqueued(job: MeasuredJob): void {
    this.#job(job).enqueued.value += 1;
  }

  debounced(job: MeasuredJob): void {
    this.instruments.debounced.of(...this.#job(job).labels).value += 1;
  }

  started(job: MeasuredJob & { readonly priority: PriorityRank }, waitedMs: number): void {
    const lane = this.#lane(job.lane);
    this.#named(lane, job.name).started.value += 1;
    (lane.waits[job.priority] ??= this.instruments.wait.of(lane.label, priorityOf(job.priority))).add(
      waitedMs,
    );
  }

  settled(job: MeasuredJob, outcome: string, tookMs?: number, outage?: boolean): void {
    const series = this.#job(job);
    const { ended, dead, outages, duration } = series;
    if (!ended.has(outcome)) this.#stepsOf(series);
    const count = ended.get(outcome);
    if (count) count.value += 1;
    if (outcome === 'failed') dead.value += 1;
    if (outage && outcome === 'snoozed') outages.value += 1;
    if (tookMs !== undefined)
      duration.add(tookMs, outcome === 'failed' || outcome === 'retried' || outcome === 'undoing');
  }

  stepEnded(job: MeasuredJob, failed: boolean): void {
    this.#stepsOf(this.#job(job))[failed ? 'failed' : 'succeeded'].value += 1;
  }

  resultsLoaded(cached: number, unfetched: number): void {
    this.instruments.replayedResults.of('cache').value += cached;
    this.instruments.replayedResults.of('database').value += unfetched;
  }

  streamed(job: MeasuredJob, values: number, droppedAttempts: number): void {
    const series = this.#job(job);
    const { emitted, droppedAttempts: dropped } = this.instruments;
    series.stream ??= { emitted: emitted.of(...series.labels), dropped: dropped.of(...series.labels) };
    series.stream.emitted.value += values;
    series.stream.dropped.value += droppedAttempts;
  }

  readersChanged(by: 1 | -1): void {
    this.instruments.readers.of().value += by;
  }

  woken(): void {
    this.#wakeups.value += 1;
  }

  steppedIn(): void {
    this.#stepIns.value += 1;
  }

  showNode(node: RatchetSnapshot): void {
    const { running, hung, stopped, stuck, blocked, slots, heartbeat, grace, lag, coordinator } =
      this.instruments;
    for (const gauge of [running, hung, stopped, stuck, blocked]) {
      gauge.reset();
      for (const { lane } of node.lanes) gauge.of(this.#lane(lane).label);
    }
    for (const { lane, count, stopped: names = [] } of node.hung ?? []) {
      hung.of(this.#lane(lane).label).value += count;
      stopped.of(this.#lane(lane).label).value += names.length;
    }
    for (const bucket of node.buckets) running.of(this.#lane(bucket.lane).label).value += bucket.running;
    for (const { lane } of node.stuck ?? []) stuck.of(this.#lane(lane).label).value += 1;
    for (const { lane } of node.blocked ?? []) blocked.of(this.#lane(lane).label).value = 1;
    const { changedSteps } = this.instruments;
    changedSteps.reset(node.changedSteps !== undefined);
    for (const { name, step } of node.changedSteps?.slice(0, this.bounds.maxNames) ?? [])
      changedSteps.of(name, step).value = 1;
    slots.set(node.slots);
    heartbeat.set(seconds(node.heartbeat?.acknowledgedAgeMs));
    grace.set(seconds(node.heartbeat?.graceMs));
    lag.set(seconds(node.eventLoop?.worstMs));
    const { state } = node.coordinator;
    coordinator.set(node.worker && state !== 'none' ? Number(state === 'connected') : undefined);
    this.#showEncryption(node.encryption);
    this.instruments.spool.set(node.spool && Number(node.spool.active));
    if (node.spool) this.instruments.spooled.of();
  }

  #showEncryption(status: RatchetSnapshot['encryption']): void {
    const { encryption, keyProblems } = this.instruments;
    keyProblems.set(status?.problems.length);
    encryption.reset(status !== undefined);
    if (!status) return;
    for (const state of ENCRYPTION_STATES) encryption.of(state).value = Number(state === status.writes);
  }

  /**
   * @param streams - The backlog of each lane and priority, or `undefined` if this process does not report the backlog.
   */
  showBacklog(streams: Backlog | undefined): void {
    const { backlog, waiting, oldest, reporter } = this.instruments;
    const reports = streams !== undefined;
    reporter.set(Number(reports));
    backlog.reset(reports);
    waiting.reset(reports);
    oldest.reset(reports);
    if (!reports) return;
    for (const stream of streams) {
      const { label } = this.#lane(stream.lane);
      for (const state of STATES) backlog.of(label, stream.priority, state).value += stream[state];
      for (const [reason, field] of WAITING_REASONS)
        waiting.of(label, stream.priority, reason).value += stream[field];
      const age = oldest.of(label, stream.priority);
      age.value = Math.max(age.value, seconds(stream.oldestDueMs) ?? 0);
    }
    // The backlog statistics do not list empty lanes. Create their series here, so that they show 0 even if this
    // process has only just started to report the backlog.
    for (const { label } of this.#lanes.values()) {
      for (const priority of JOB_PRIORITIES) {
        oldest.of(label, priority);
        for (const state of STATES) backlog.of(label, priority, state);
        for (const [reason] of WAITING_REASONS) waiting.of(label, priority, reason);
      }
    }
  }

  /** @param limits - The limits of the cluster, or `undefined` if this process does not report them. */
  showLimits(limits: readonly LimitInfo[] | undefined): void {
    const {
      limitJobs,
      limitConcurrency,
      limitStarts,
      limitWindow,
      limitCost,
      limitPaused,
      limitHeld,
      limitBreakers,
    } = this.instruments;
    for (const gauge of [
      limitJobs,
      limitConcurrency,
      limitStarts,
      limitWindow,
      limitCost,
      limitPaused,
      limitHeld,
      limitBreakers,
    ])
      gauge.reset(limits !== undefined);
    for (const limit of limits ?? []) {
      const label = this.#limit(limit.name);
      for (const state of ['running', 'waiting'] as const) limitJobs.of(label, state).value += limit[state];
      // The label `_other` combines several limits, and only their job counts can be summed. The remaining gauges
      // describe a single limit, so skip them.
      if (label === OTHER) continue;
      limitConcurrency.of(label).value = limit.concurrency ?? 0;
      limitStarts.of(label).value = limit.rateLimit?.max ?? 0;
      limitWindow.of(label).value = seconds(limit.rateLimit?.durationMs) ?? 0;
      if (limit.usedCost !== undefined) limitCost.of(label).value = limit.usedCost;
      limitPaused.of(label).value = Number(limit.pausedAt !== undefined);
      limitHeld.of(label).value = Number(limit.heldUntil !== undefined);
      const { breaker } = limit;
      if (breaker) limitBreakers.of(label).value = breaker.openKeys + Number(breaker.state !== 'closed');
    }
  }

  #listen(events: EngineEvents): void {
    const { unsaved, crashes, rescued, deadNodes, lossyFailovers, occurrences } = this.instruments;
    const count = <E extends EngineEvent>(
      event: E,
      series: Value,
      by: (payload: EngineEventMap[E]) => number = () => 1,
    ) => events.on(event, (payload) => (series.value += by(payload)));
    count('unsaved', unsaved.of());
    events.on('spooled', () => (this.instruments.spooled.of().value += 1));
    count('node_dead', deadNodes.of());
    count('failover', lossyFailovers.of(), ({ wentBackInTime }) => Number(wentBackInTime));
    count('rescued', crashes.of(), ({ recovered, failed }) => recovered + failed);
    count('rescued', rescued.of(), ({ recovered, unstarted = 0 }) => recovered + unstarted);
    count('schedule_fired', occurrences.of('fired'));
    count('schedule_skipped', occurrences.of('skipped'));
    count('schedule_missed', occurrences.of('missed'), (missed) => missed.count);
    count('archived', this.instruments.archived.of(), ({ jobs }) => jobs);
    count('archive_failed', this.instruments.archiveFailures.of());
    events.on('lost', (job) => this.settled(job, 'lost'));
    events.on('job_failed_in_rescue', (job) => (this.#job(job).dead.value += 1));
  }

  #watchDatabase(events: EngineEvents, store: Pick<StoreConnection, 'watchRequests'>): void {
    const { databaseTime, databaseErrors } = this.instruments;
    for (const kind of FAULT_KINDS) databaseErrors.of(kind);
    if (!store.watchRequests) {
      // The memory store does not report its requests. Fall back to the worker's own requests, which claim and settle
      // jobs.
      events.on('round_trip', ({ tookMs }) => databaseTime.of('exchange').add(tookMs));
      events.on('fault', ({ kind }) => (databaseErrors.of(kind).value += 1));
      return;
    }
    store.watchRequests((use, reply) => {
      const startedAtMs = realTime.monotonicMs();
      const recordDuration = (): void => databaseTime.of(use).add(realTime.monotonicMs() - startedAtMs);
      reply.then(recordDuration, (error: unknown) => {
        recordDuration();
        databaseErrors.of(faultKindOf(error)).value += 1;
      });
    });
  }

  #job({ name, lane }: MeasuredJob): JobSeries {
    return this.#named(this.#lane(lane), name);
  }

  #lane(label: string): LaneSeries {
    const known = this.#lanes.get(label);
    if (known) return known;
    if (!this.#admits('lanes', label)) return this.#lane(OTHER);
    const lane: LaneSeries = { label, jobs: new Map(), waits: [] };
    this.#lanes.set(label, lane);
    return lane;
  }

  #limit(name: string): string {
    if (this.#limits.has(name)) return name;
    if (!this.#admits('limits', name)) return OTHER;
    this.#limits.add(name);
    return name;
  }

  #named(lane: LaneSeries, name: string): JobSeries {
    return (
      lane.jobs.get(name) ?? (this.#admits('names', name) ? this.#add(lane, name) : this.#named(lane, OTHER))
    );
  }

  #add({ label, jobs }: LaneSeries, name: string): JobSeries {
    const { enqueued, started, dead, outages, ended, duration } = this.instruments;
    const series: JobSeries = {
      labels: [name, label],
      enqueued: enqueued.of(name, label),
      started: started.of(name, label),
      dead: dead.of(name, label),
      outages: outages.of(name, label),
      ended: new Map(OUTCOMES.map((outcome) => [outcome, ended.of(name, label, outcome)])),
      duration: duration.of(name, label),
    };
    jobs.set(name, series);
    return series;
  }

  #stepsOf(series: JobSeries): NonNullable<JobSeries['steps']> {
    if (series.steps) return series.steps;
    const { ended, steps } = this.instruments;
    const { labels } = series;
    for (const outcome of OUTCOMES_WITH_STEPS) series.ended.set(outcome, ended.of(...labels, outcome));
    return (series.steps = {
      succeeded: steps.of(...labels, 'succeeded'),
      failed: steps.of(...labels, 'failed'),
    });
  }

  /**
   * True if this lane, job name or limit gets its own series, instead of sharing the label `_other`. Logs a warning the
   * first time that `maxLanes` or `maxNames` is exceeded.
   */
  #admits(kind: keyof typeof BOUND_BY, label: string): boolean {
    const option = BOUND_BY[kind];
    if (label === OTHER || this.#admitted[kind]++ < this.bounds[option]) return true;
    const bound = this.bounds[option];
    this.logger.warn('METRICS_TOO_MANY_LABELS', { kind, label, other: OTHER, option, bound });
    return false;
  }
}

function seconds(ms: number | undefined): number | undefined {
  return ms === undefined ? undefined : ms / 1_000;
}
