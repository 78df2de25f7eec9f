/**
 * Decides what the heartbeats of a node report, interprets the replies, and measures the lag of the event loop.
 * `WorkerNode` owns the `Heartbeat`, and a `Beater` does the sending. The node holds its lease, and may claim jobs,
 * only while a heartbeat was acknowledged within the grace period.
 */

import type { EventLoopSnapshot, HeartbeatSnapshot } from '../../events/ratchet-monitor.js';
import type { BeatAnswer, BeatVitals, NodeRef, Notice } from '../../store/nodes/membership.js';
import { Alarm, type Clock } from '../../support/timing/clock.js';
import type { Beater } from './beater.js';
import { DynamicHeartbeatCalculator, type HeartbeatLimits } from './dynamic-heartbeat-calculator.js';
import type { NodeBasics } from '../basics/node-basics.js';
import { withRunbook } from '../../store/findings/finding.js';

/** The data that a node reports in its heartbeats. */
export interface NodeLoad {
  /** The number of executions whose handlers have not ended. */
  readonly running: number;
  /** The number of running executions, plus the due jobs that the node knows of. */
  readonly backlog: number;
  readonly vitals?: BeatVitals;
  /** True if the node's stats (`vitals`) have a change that should not wait for the next regular heartbeat. */
  readonly urgent?: boolean;
}

/** The callbacks through which the heartbeat reads the node's state and reports replies. */
export interface HeartbeatListener {
  load(): NodeLoad;
  /**
   * Returns the names of the jobs that ran since the last call. If the event loop was blocked, their handlers are the
   * likely cause.
   */
  recentHandlers(): readonly string[];
  /**
   * Reports that there are jobs to rescue. `mayDeclare` is true if this node has been connected to the database for
   * long enough to declare other nodes dead because of their missing heartbeats.
   */
  lost(mayDeclare: boolean): void;
  noticed(notices: readonly Notice[]): void;
  /** Reports whether an operator has drained the node. Called after each heartbeat that found the node alive. */
  cordoned(yes: boolean): void;
  /**
   * Reports that a schedule is due in `inMs` milliseconds. `inMs` is 0 if a schedule is due now, or if a schedule's
   * previous job has ended and its next run is already queued.
   */
  scheduled(inMs: number): void;
  /** Reports that the node is no longer registered, usually because other nodes have declared it dead. */
  declaredDead(node: NodeRef): void;
  /**
   * Reports that the lease was lost or regained. `held` is false if no heartbeat was acknowledged within the grace
   * period. The node must then stop claiming, because other nodes may be rescuing its jobs.
   */
  lease(held: boolean): void;
}

export interface HeartbeatParts extends Pick<NodeBasics, 'clock' | 'events' | 'logger'> {
  readonly beater: Beater;
  readonly limits: HeartbeatLimits;
  readonly listener: HeartbeatListener;
  readonly onFault: (error: unknown) => void;
  /** Called for the first heartbeat that succeeds after a failure. */
  readonly onRecovered: () => void;
}

const TICK_MS = 1_000;
/**
 * A node may declare other nodes dead only after its own heartbeats have succeeded for this fraction of the grace
 * period. After a database outage or a pause of the machine, the last heartbeat of every node is old. The first node to
 * recover must give the others time to recover too.
 */
const STEADY_FRACTION = 1 / 2;
/** A gap between two heartbeat replies counts as a pause if it is longer than this fraction of the grace period. */
const PAUSE_FRACTION = 2 / 3;
/** The minimum event loop lag that is logged. */
const MIN_LOGGED_LAG_MS = 1_000;

/**
 * The main thread's side of a node's heartbeat. It decides whether the node still holds the lease on its claims. That
 * decision uses only the local monotonic clock, which is never compared with the database's clock.
 */
export class Heartbeat {
  readonly #parts: HeartbeatParts;
  readonly #calculator: DynamicHeartbeatCalculator;
  readonly #lag: LoopLag;
  readonly #worst = new WorstOfMinute();
  #node: NodeRef;
  /**
   * The time at which the node got its current id and epoch. The first registration counts as a heartbeat, but later
   * ones do not.
   */
  #registeredMs: number;
  #renamed = false;
  #nodes = 1;
  #worstLagMs = 0;
  #held = true;
  /** True if the loss of the lease was logged. The recovery is logged only in that case. */
  #hasLoggedLoss = false;
  #dead = false;
  #faults = 0;
  #answerFollowedFaults = false;
  /** The start of the current unbroken series of successful heartbeats. A failure or a long gap ends the series. */
  #steadySinceMs: number | undefined;
  #answeredMs: number | undefined;

  constructor(node: NodeRef, parts: HeartbeatParts) {
    this.#node = node;
    this.#parts = parts;
    this.#calculator = new DynamicHeartbeatCalculator(parts.limits);
    this.#lag = new LoopLag(parts.clock, Math.min(TICK_MS, parts.limits.graceMs / 10));
    this.#registeredMs = parts.clock.monotonicMs();
  }

  /** True if a heartbeat was acknowledged within the grace period, as of the last check. */
  get held(): boolean {
    return this.#held;
  }

  /**
   * Returns the state of the heartbeat. The lease is checked again, because the last periodic check may be out of date.
   */
  report(): HeartbeatSnapshot {
    const { beater, clock, limits } = this.#parts;
    const { graceMs } = limits;
    const at = beater.acknowledgedAtMs;
    return {
      held: !this.#dead && this.#isAcknowledged(),
      ...(at === undefined ? {} : { acknowledgedAgeMs: Math.max(0, Math.round(clock.monotonicMs() - at)) }),
      graceMs,
      nodes: this.#nodes,
    };
  }

  /**
   * Says why the node is no longer registered, for a log line that starts with the node's name. The store cannot know
   * the reason, so the reason follows from how the earlier heartbeats went.
   */
  whyUnregistered(): string {
    if (this.#silentMs() <= this.#parts.limits.graceMs)
      return (
        'is no longer registered, although its heartbeats were on time. The database has lost the registration in a ' +
        'failover or restore, the registration was deleted, or another process has taken the id.'
      );
    return this.#answerFollowedFaults
      ? 'is no longer registered after an interruption of its connection. Either the database has lost the ' +
          'registration in a failover, or other nodes have declared this node dead meanwhile.'
      : 'was declared dead, because its heartbeats did not arrive within heartbeat.grace.';
  }

  eventLoop(): Omit<EventLoopSnapshot, 'stallLimitMs'> {
    const overdueMs = Math.round(this.#lag.overdueMs);
    const worstMs = Math.round(this.#worst.worst(this.#parts.clock.monotonicMs()));
    return { overdueMs, worstMs: Math.max(worstMs, overdueMs) };
  }

  start(): void {
    const { beater } = this.#parts;
    beater.start({
      answered: (answer) => this.#answered(answer),
      failed: (error) => this.#failed(error),
      silenced: (aliveAgoMs) => this.#silenced(aliveAgoMs),
      changed: (problem, advice) =>
        this.#parts.logger.warn('HEARTBEAT_IN_MAIN_THREAD', {
          problem: `Node ${this.#node.id}: ${problem}`,
          advice,
        }),
    });
    this.#update();
    this.#lag.start((lagMs) => this.#tick(lagMs));
  }

  /**
   * Switches to the node's new id or epoch. The node has no lease until a heartbeat with the new identity is
   * acknowledged.
   */
  rename(node: NodeRef): void {
    this.#node = node;
    this.#dead = false;
    this.#renamed = true;
    this.#registeredMs = this.#parts.clock.monotonicMs();
    this.#update();
    this.#checkLease();
    this.#parts.beater.beatNow();
  }

  async stop(): Promise<void> {
    this.#lag.stop();
    await this.#parts.beater.stop();
  }

  #tick(lagMs: number): void {
    this.#worstLagMs = Math.max(this.#worstLagMs, lagMs);
    this.#worst.note(this.#parts.clock.monotonicMs(), lagMs);
    this.#reportLag(lagMs);
    this.#update();
    this.#checkLease();
  }

  #update(): void {
    const { beater, listener, limits } = this.#parts;
    const { running, backlog, vitals, urgent } = listener.load();
    beater.update({
      node: this.#node,
      graceMs: limits.graceMs,
      running,
      lagMs: this.#worstLagMs,
      intervalMs: this.#calculator.intervalMs({ nodes: this.#nodes, backlog }),
      vitals,
    });
    if (urgent) beater.beatNow();
  }

  /** Returns true if a heartbeat with the node's current id and epoch was acknowledged within the grace period. */
  #isAcknowledged(): boolean {
    const { beater, clock, limits } = this.#parts;
    const atMs = beater.acknowledgedAtMs ?? (this.#renamed ? -Infinity : this.#registeredMs);
    return clock.monotonicMs() - atMs <= limits.graceMs;
  }

  #checkLease(): void {
    const { listener, events } = this.#parts;
    const held = this.#isAcknowledged();
    this.#logLease(held);
    if (held === this.#held) return;
    this.#held = held;
    events.emit('lease', { node: this.#node.id, held });
    listener.lease(held);
  }

  /**
   * Logs that the node has lost or regained its lease, which allows it to claim jobs. A node that has just registered
   * again has no lease yet. That is normal, so it is logged only if the lease is still missing after the grace period.
   */
  #logLease(held: boolean): void {
    const { limits, logger } = this.#parts;
    if (held && this.#hasLoggedLoss) {
      logger.log(
        `Node ${this.#node.id}: Heartbeats are acknowledged again, so the node resumes claiming jobs.`,
      );
      this.#hasLoggedLoss = false;
    }
    const ageMs = this.#silentMs();
    if (held || this.#hasLoggedLoss || ageMs <= limits.graceMs) return;
    this.#hasLoggedLoss = true;
    logger.warn('NODE_SILENT', { node: this.#node.id, ageMs: Math.round(ageMs), graceMs: limits.graceMs });
  }

  #answered({ alive, nodes, lost, notices, scheduleInMs, ...answer }: BeatAnswer): void {
    const { listener, events, onRecovered } = this.#parts;
    events.emit('beat', { node: this.#node.id, alive, nodes });
    if (this.#faults > 0) onRecovered();
    this.#answerFollowedFaults = this.#faults > 0;
    this.#faults = 0;
    this.#worstLagMs = 0;
    this.#noteSteady();
    if (notices.length > 0) listener.noticed(notices);
    if (!alive) {
      // Notify the node only once. The node then registers again with a new epoch.
      if (!this.#dead) listener.declaredDead(this.#node);
      this.#dead = true;
      return;
    }
    this.#nodes = nodes;
    this.#checkLease();
    listener.cordoned(answer.cordoned ?? false);

    if (lost) listener.lost(this.#mayDeclare());
    if (scheduleInMs !== undefined) listener.scheduled(scheduleInMs);
  }

  /** Returns the time since the last acknowledged heartbeat, or else since the registration. */
  #silentMs(): number {
    const { beater, clock } = this.#parts;
    return clock.monotonicMs() - (beater.acknowledgedAtMs ?? this.#registeredMs);
  }

  #noteSteady(): void {
    const { clock, limits } = this.#parts;
    const nowMs = clock.monotonicMs();
    const paused =
      this.#answeredMs !== undefined && nowMs - this.#answeredMs > limits.graceMs * PAUSE_FRACTION;
    if (paused) this.#steadySinceMs = undefined;
    this.#steadySinceMs ??= nowMs;
    this.#answeredMs = nowMs;
  }

  #mayDeclare(): boolean {
    const { clock, limits } = this.#parts;
    const sinceMs = this.#steadySinceMs ?? clock.monotonicMs();
    return clock.monotonicMs() - sinceMs >= limits.graceMs * STEADY_FRACTION;
  }

  #failed(error: unknown): void {
    this.#faults += 1;
    this.#steadySinceMs = undefined;
    this.#parts.onFault(error);
    this.#checkLease();
  }

  #silenced(aliveAgoMs: number): void {
    this.#parts.logger.error(
      withRunbook(
        'node_stalled',
        `Node ${this.#node.id}: The event loop was blocked for ${Math.round(aliveAgoMs / 1_000)} s, ` +
          'which is longer than heartbeat.stallLimit. ' +
          "The node's heartbeats were stopped, so other nodes will take over its jobs.",
      ),
    );
  }

  #reportLag(lagMs: number): void {
    const { listener, events, logger } = this.#parts;
    const handlers = listener.recentHandlers();
    if (lagMs < MIN_LOGGED_LAG_MS) return;
    events.emit('loop_lag', { node: this.#node.id, lagMs: Math.round(lagMs), handlers });
    const which =
      handlers.length === 0
        ? 'No job ran in that time'
        : `Jobs that ran in that time: ${handlers.join(', ')}`;
    logger.warn('NODE_STALLED', { node: this.#node.id, lagMs: Math.round(lagMs), which });
  }
}

/** Measures how long the event loop was blocked. A timer is due every `everyMs`, and the lag is how late it fires. */
class LoopLag {
  #dueMs: number | undefined;
  readonly #nextTick: Alarm;

  constructor(
    private readonly clock: Clock,
    readonly everyMs: number,
  ) {
    this.#nextTick = new Alarm(clock);
  }

  /** Calls `onTick` each time the timer fires, with the number of milliseconds by which the timer was late. */
  start(onTick: (lagMs: number) => void): void {
    this.#dueMs = this.clock.monotonicMs() + this.everyMs;
    this.#nextTick.set(this.everyMs, () => {
      const lagMs = Math.max(0, this.clock.monotonicMs() - (this.#dueMs ?? 0));
      this.start(onTick);
      onTick(lagMs);
    });
  }

  /** The time by which the next tick is already late. */
  get overdueMs(): number {
    return this.#dueMs === undefined ? 0 : Math.max(0, this.clock.monotonicMs() - this.#dueMs);
  }

  stop(): void {
    this.#dueMs = undefined;
    this.#nextTick.clear();
  }
}

const SLICE_MS = 10_000;
const SLICES = 6;

/** Tracks the largest value of the last minute, in slices of ten seconds. */
class WorstOfMinute {
  readonly #slices: { number: number; worst: number }[] = [];

  note(nowMs: number, value: number): void {
    const number = Math.floor(nowMs / SLICE_MS);
    const last = this.#slices.at(-1);
    if (last?.number === number) last.worst = Math.max(last.worst, value);
    else this.#slices.push({ number, worst: value });
    if (this.#slices.length > SLICES) this.#slices.shift();
  }

  worst(nowMs: number): number {
    const first = Math.floor(nowMs / SLICE_MS) - SLICES + 1;
    return this.#slices.reduce(
      (worst, slice) => (slice.number < first ? worst : Math.max(worst, slice.worst)),
      0,
    );
  }
}
