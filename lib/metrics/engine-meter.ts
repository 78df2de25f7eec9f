/** Turns what the engine does into the numbers of the instruments, and keeps their labels bounded. */
import { performance } from 'node:perf_hooks';
import { showValue } from '../errors/wording.js';
import { JOB_PRIORITIES, priorityOf, type PriorityRank } from '../jobs/priority.js';
import type { LineLogger } from '../support/logging/line-logger.js';
import { Throttle } from '../support/logging/throttle.js';
import type { EngineEvent, EngineEventMap, EngineEvents } from '../events/engine-events.js';
import type { JobMeter, MeasuredJob } from '../events/instrumentation.js';
import type { RatchetSnapshot } from '../events/ratchet-monitor.js';
import type { StoreConnection } from '../store/store.js';
import type { LimitInfo } from '../store/limit-store.js';
import { faultKindOf, type StoreFaultKind } from '../store/store-fault.js';
import type { Backlog } from './backlog-reporter.js';
import { makeInstruments } from './instruments.js';
import type { MetricsSettings } from './metrics-options.js';
import type { Distribution, Value } from './series.js';

/** The label of all lanes, names or limits beyond the most. */
const OTHER = '_other';
const OUTCOMES = ['succeeded', 'retried', 'failed', 'snoozed', 'released', 'lost'];
const OUTCOMES_WITH_STEPS = ['waited', 'undoing', 'undone'];
const FAULT_KINDS: StoreFaultKind[] = [
  'rolled_back',
  'unknown',
  'unavailable',
  'missing_partition',
  'bad_row',
  'fatal',
];
/** The values of the label `reason`, which are those of `waitingFor.reason`, and the fields of the backlog that they show. */
const WAITING_REASONS = [
  ['limit', 'heldByLimit'],
  ['step', 'atWait'],
] as const;
const STATES = ['due', 'waiting', 'delayed', 'running', 'paused'] as const;

interface LaneSeries {
  readonly label: string;
  readonly jobs: Map<string, JobSeries>;
  /** By rank. */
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
  /** From the first sign of steps on: other jobs have no such series. */
  steps?: Record<'succeeded' | 'failed', Value>;
}

/** The option that bounds each kind of label. */
const BOUND_BY = { lanes: 'maxLanes', names: 'maxNames', limits: 'maxNames' } as const;

type Bounds = Pick<MetricsSettings, 'maxLanes' | 'maxNames'>;

/** Counters are made at 0 as early as their labels are known: `increase()` does not see the step from nothing to 1. */
export class EngineMeter implements JobMeter {
  readonly instruments = makeInstruments();
  readonly #wakeups = this.instruments.wakeups.of();
  readonly #lanes = new Map<string, LaneSeries>();
  readonly #limits = new Set<string>();
  readonly #admitted = { lanes: 0, names: 0, limits: 0 };
  readonly #once = new Throttle();

  constructor(
    private readonly bounds: Bounds,
    private readonly logger: LineLogger,
  ) {}

  /** For as long as the engine lives. */
  plugInto(events: EngineEvents, store: Pick<StoreConnection, 'watchRequests'>): void {
    events.meter = this;
    this.#hear(events);
    this.#watchDatabase(events, store);
  }

  /** Gives these their series before strangers can use the bounds up. */
  expect(jobs: readonly MeasuredJob[]): void {
    for (const job of jobs) this.#job(job);
  }

  enqueued(job: MeasuredJob): void {
    this.#job(job).enqueued.value += 1;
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

  woken(): void {
    this.#wakeups.value += 1;
  }

  showNode(node: RatchetSnapshot): void {
    const { running, hung, blocked, slots, heartbeat, grace, lag, coordinator } = this.instruments;
    for (const gauge of [running, hung, blocked]) {
      gauge.reset();
      for (const { lane } of node.lanes) gauge.of(this.#lane(lane).label);
    }
    for (const { lane, count } of node.hung ?? []) hung.of(this.#lane(lane).label).value += count;
    for (const bucket of node.buckets) running.of(this.#lane(bucket.lane).label).value += bucket.running;
    for (const { lane } of node.blocked ?? []) blocked.of(this.#lane(lane).label).value = 1;
    slots.set(node.slots);
    heartbeat.set(seconds(node.heartbeat?.acknowledgedAgeMs));
    grace.set(seconds(node.heartbeat?.graceMs));
    lag.set(seconds(node.eventLoop?.worstMs));
    const { state } = node.coordinator;
    coordinator.set(node.worker && state !== 'none' ? Number(state === 'connected') : undefined);
  }

  /** @param streams - undefined where another process reports them. */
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
        waiting.of(label, stream.priority, reason).value += stream[field] ?? 0;
      const age = oldest.of(label, stream.priority);
      age.value = Math.max(age.value, seconds(stream.oldestDueMs) ?? 0);
    }
    // An empty lane is not listed, and must read 0 also on a process that has just taken over.
    for (const { label } of this.#lanes.values()) {
      for (const priority of JOB_PRIORITIES) {
        oldest.of(label, priority);
        for (const state of STATES) backlog.of(label, priority, state);
        for (const [reason] of WAITING_REASONS) waiting.of(label, priority, reason);
      }
    }
  }

  /** @param limits - undefined where another process reports them. */
  showLimits(limits: readonly LimitInfo[] | undefined): void {
    const { limitJobs, limitConcurrency, limitStarts, limitWindow, limitPaused, limitHeld } =
      this.instruments;
    for (const gauge of [limitJobs, limitConcurrency, limitStarts, limitWindow, limitPaused, limitHeld])
      gauge.reset(limits !== undefined);
    for (const limit of limits ?? []) {
      const label = this.#limit(limit.name);
      for (const state of ['running', 'waiting'] as const) limitJobs.of(label, state).value += limit[state];
      // The rest does not add up.
      if (label === OTHER) continue;
      limitConcurrency.of(label).value = limit.concurrency ?? 0;
      limitStarts.of(label).value = limit.rateLimit?.max ?? 0;
      limitWindow.of(label).value = seconds(limit.rateLimit?.durationMs) ?? 0;
      limitPaused.of(label).value = Number(limit.pausedAt !== undefined);
      limitHeld.of(label).value = Number(limit.heldUntil !== undefined);
    }
  }

  #hear(events: EngineEvents): void {
    const { unsaved, crashes, rescued, deadNodes, lossyFailovers, occurrences } = this.instruments;
    const count = <E extends EngineEvent>(
      event: E,
      series: Value,
      by: (told: EngineEventMap[E]) => number = () => 1,
    ) => events.on(event, (told) => (series.value += by(told)));
    count('unsaved', unsaved.of());
    count('node_dead', deadNodes.of());
    count('failover', lossyFailovers.of(), ({ wentBackInTime }) => Number(wentBackInTime));
    count('rescued', crashes.of(), ({ recovered, failed }) => recovered + failed);
    count('rescued', rescued.of(), ({ recovered, unbegun = 0 }) => recovered + unbegun);
    count('schedule_fired', occurrences.of('fired'));
    count('schedule_skipped', occurrences.of('skipped'));
    count('schedule_missed', occurrences.of('missed'), (missed) => missed.count);
    events.on('lost', (job) => this.settled(job, 'lost'));
    events.on('buried', (job) => (this.#job(job).dead.value += 1));
  }

  #watchDatabase(events: EngineEvents, store: Pick<StoreConnection, 'watchRequests'>): void {
    const { databaseTime, databaseErrors } = this.instruments;
    for (const kind of FAULT_KINDS) databaseErrors.of(kind);
    if (!store.watchRequests) {
      // Of another store only what the worker sees is known.
      events.on('turn', ({ tookMs }) => databaseTime.of('exchange').add(tookMs));
      events.on('fault', ({ kind }) => (databaseErrors.of(kind).value += 1));
      return;
    }
    store.watchRequests((use, reply) => {
      const beganMs = performance.now();
      const answered = (): void => databaseTime.of(use).add(performance.now() - beganMs);
      reply.then(answered, (error: unknown) => {
        answered();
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

  #admits(kind: keyof typeof BOUND_BY, label: string): boolean {
    const option = BOUND_BY[kind];
    if (label === OTHER || this.#admitted[kind]++ < this.bounds[option]) return true;
    if (this.#once.allows(kind)) {
      this.logger.warn(
        `${showValue(label)} and further ones are counted as "${OTHER}": ${option} is ${this.bounds[option]}; raise it, or keep ids out of names and lanes (said once)`,
      );
    }
    return false;
  }
}

function seconds(ms: number | undefined): number | undefined {
  return ms === undefined ? undefined : ms / 1_000;
}
