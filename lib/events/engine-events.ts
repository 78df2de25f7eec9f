/**
 * Declares the engine's internal events and their emitter, and the debug points at which a test can pause the engine.
 * The worker, the client and the schedules emit these events. `RatchetEvents`, the metrics and the tests listen to
 * them.
 */

import { neverThrowing } from '../support/logging/line-logger.js';
import { EngineLogger } from '../support/logging/engine-logger.js';
import type { JobMeter, JobTracer } from './instrumentation.js';
import type {
  ExecutionEvent,
  JobCanceledEvent,
  JobEnqueuedEvent,
  JobUndoingEvent,
  JobUnsavedEvent,
  LaneBlockedEvent,
  BreakerEvent,
  BreakerOpenedEvent,
  LimitChangedEvent,
  LimitHeldEvent,
  OperatorActedEvent,
  ScheduleFiredEvent,
  ScheduleMissedEvent,
  ScheduleSkippedEvent,
} from './ratchet-event-map.js';

/** An execution whose outcome has been committed. */
export interface SettledExecution extends ExecutionEvent {
  readonly bucket: string;
  /**
   * The recorded outcome, such as `succeeded` or `retried`. A job with steps has three more outcomes: `waited` (the
   * handler is suspended), `undoing` (the job failed, and its compensations will run) and `undone` (the compensations
   * have finished).
   */
  readonly outcome: string;
  /** The stored error text of the job. */
  readonly error?: string | undefined;
  /** The number of failures of the job so far, including this outcome. */
  readonly failures: number;
  readonly crashes: number;
  readonly delayMs?: number | undefined;
  /** The time until the handler ended or timed out. Undefined if the job was released before that. */
  readonly durationMs?: number | undefined;
  /** False if the job was claimed, but was released before its handler started. */
  readonly started?: boolean;
}

/**
 * Lists every internal event with its data. The data consists of plain values (ids, counts, milliseconds), so that this
 * folder does not depend on the folders that emit the events.
 */
export interface EngineEventMap {
  /**
   * The node has registered itself in the database. It has received a new epoch, which is the number that identifies
   * this registration.
   */
  registered: { readonly node: string; readonly epoch: string };
  /** This node rescued jobs that a dead process had left behind, or whose bucket does not exist. */
  rescued: {
    readonly buckets: number;
    readonly recovered: number;
    readonly failed: number;
    /**
     * How many of the rescued jobs may never have started, because their node had claimed them in advance. Absent if
     * there are none.
     */
    readonly unstarted?: number;
  };
  /** A rescue moved a job to the dead letter. */
  job_failed_in_rescue: {
    readonly jobId: string;
    readonly name: string;
    readonly lane: string;
    readonly tenant?: string;
    /** The node that ran the job last, or an empty string if that is unknown. */
    readonly node: string;
    readonly claimSeq: string;
    readonly execution: number;
    readonly error: string;
    readonly failures: number;
    readonly crashes: number;
  };
  /** The database replied to a heartbeat. */
  beat: { readonly node: string; readonly alive: boolean; readonly nodes: number };
  /**
   * The node lost or regained its lease. The lease is lost when no heartbeat is acknowledged within the grace period.
   * The node may claim jobs only while `held` is true.
   */
  lease: { readonly node: string; readonly held: boolean };
  /** The event loop was blocked for `lagMs` milliseconds. */
  loop_lag: { readonly node: string; readonly lagMs: number; readonly handlers: readonly string[] };
  /**
   * Another node declared this node dead. `epoch` identifies the registration that has ended. This node will now
   * register again, and get a new epoch.
   */
  declared_dead: { readonly node: string; readonly epoch: string };
  /** The database has crashed or failed over, and this node has checked which of its writes survived. */
  failover: { readonly wentBackInTime: boolean; readonly released: number };
  /** This node declared another node dead. */
  node_dead: { readonly node: string; readonly epoch: string; readonly heartbeatAgeMs: number };
  /**
   * This node opened or retired a fallback bucket. A node opens such a bucket to run the due jobs of a lane that no
   * node serves.
   */
  fallback: { readonly bucket: string; readonly lane: string; readonly change: 'opened' | 'retired' };
  /**
   * This node checked whether any lane needs a fallback bucket. `starving` lists the lanes with due jobs that no node
   * serves.
   */
  fallback_looked: { readonly node: string; readonly starving: readonly string[] };
  /** This process changed the status of a bucket, for example while draining or rescuing it. */
  bucket: { readonly bucket: string; readonly lane: string; readonly from: string; readonly to: string };
  /** A bucket has processed the database's reply to a request that settled finished jobs or claimed new ones. */
  round_trip: {
    readonly bucket: string;
    readonly lane: string;
    readonly sent: number;
    readonly recorded: number;
    readonly skipped: number;
    readonly lost: number;
    readonly wanted: number;
    readonly claimed: number;
    readonly tookMs: number;
  };
  /**
   * A bucket changed how often it polls. `waitMs` is the longest time between polls, or undefined if it does not poll.
   */
  pace: {
    readonly bucket: string;
    readonly lane: string;
    readonly state: string;
    readonly waitMs: number | undefined;
  };
  /** A bucket has nothing to do until the next timer or wakeup. */
  idle: { readonly bucket: string; readonly lane: string };
  /** This process enqueued a job, and the job is committed. */
  enqueued: JobEnqueuedEvent;
  /** A job that was enqueued with `durability: 'buffered'` could not be saved. */
  unsaved: JobUnsavedEvent;
  /** A job was stored in the spool. */
  spooled: Omit<JobUnsavedEvent, 'error'>;
  /** This process canceled a job. */
  job_canceled: JobCanceledEvent;
  /**
   * The steps of a job must now be undone, because this process canceled the job, recorded its permanent failure, or
   * rescued it after too many crashes. Any node may run the compensations.
   */
  undoing: JobUndoingEvent;
  /** The handler of a job has started. `priority` is the number that the store keeps for the job's priority. */
  job_started: ExecutionEvent & {
    readonly bucket: string;
    readonly waitedMs: number;
    readonly priority?: number;
  };
  /** The outcome of an execution has been committed. */
  settled: SettledExecution;
  /**
   * A job has recorded the end of a step, of a step's compensation (named `@undo <step>`), or of a batch of child jobs.
   */
  step: {
    readonly jobId: string;
    readonly name: string;
    readonly lane: string;
    readonly tenant?: string;
    readonly step: string;
    readonly failed: boolean;
    readonly error: string | undefined;
    readonly tookMs: number;
  };
  /**
   * This node lost its claim on a job, so the outcome was discarded or the execution was aborted. The event is emitted
   * once for each claim.
   */
  lost: ExecutionEvent & { readonly bucket: string; readonly reason: 'canceled' | 'claim' };
  /** An execution was aborted because its job was canceled. */
  execution_aborted: { readonly jobId: string; readonly claimSeq: string };
  /**
   * A handler ended after its execution had already been closed, for example by a timeout. `recorded` is true if the
   * late outcome was added to the stored execution.
   */
  late: {
    readonly jobId: string;
    readonly claimSeq: string;
    readonly outcome: string;
    readonly recorded: boolean;
  };
  /** A database statement failed. */
  fault: {
    readonly where: string;
    readonly kind: string;
    readonly message: string;
    readonly retryInMs: number;
  };
  /** An operation succeeded again after one or more database errors. */
  recovered: { readonly where: string; readonly failures: number };
  /**
   * The node compared the jobs that it is running with the jobs that the database has assigned to it. This happens
   * after a lost reply (`unknown_commit`) and periodically (`interval`). `orphanedClaims` counts the assigned jobs that
   * the node did not know about.
   */
  reconciled: {
    readonly cause: 'unknown_commit' | 'interval';
    readonly buckets: number;
    readonly orphanedClaims: number;
    readonly recorded: number;
    readonly lost: number;
  };
  /** A bucket was taken away from this node. */
  bucket_superseded: { readonly bucket: string; readonly lane: string };
  /**
   * To save work, a claim starts its scan of the pending jobs at a remembered position. This event says that a bucket
   * has checked for jobs before that position, which its claims would miss.
   */
  probe: {
    readonly bucket: string;
    readonly lane: string;
    readonly streams: number;
    readonly tookMs: number;
  };
  /**
   * A claim starts its scan of the pending jobs at a remembered position (`cursor`). That position was moved or dropped
   * for one lane and priority.
   */
  cursor_moved: {
    readonly bucket: string;
    readonly lane: string;
    readonly priority: number;
    readonly change: 'raised' | 'lowered' | 'dropped';
    readonly cursor: string | undefined;
  };
  /** A lane has due jobs, but long-running handlers hold every slot that the lane may use. */
  lane_blocked: LaneBlockedEvent;
  limit_changed: LimitChangedEvent;
  limit_held: LimitHeldEvent;
  breaker_opened: BreakerOpenedEvent;
  breaker_closed: BreakerEvent;
  operator_acted: OperatorActedEvent;
  /** An action on many jobs has finished a chunk, in which it has changed this many jobs. */
  bulk_progress: { readonly action: string; readonly changed: number };
  /** Claims are skipping due jobs because this node has no handler for them. */
  passed_over: { readonly lane: string; readonly names: readonly string[]; readonly jobs: number };
  /**
   * This node checked for due schedules. `held` is true if another node is currently responsible for firing schedules.
   */
  schedules_looked: { readonly due: number; readonly held: boolean; readonly nextInMs: number | undefined };
  /** A job was created for an occurrence, or a schedule with scope `node` started a run. */
  schedule_fired: ScheduleFiredEvent;
  /** A schedule missed some due times, and its `misfire` option says not to run them late. */
  schedule_missed: ScheduleMissedEvent;
  /** An occurrence was due but does not run, for example because of the `overlap` option. */
  schedule_skipped: ScheduleSkippedEvent;
  /** A schedule cannot be read or fired, and is ignored until the schedule is fixed. */
  schedule_broken: { readonly scheduleId: string; readonly fault: string };
  /** A job of a schedule has ended on this node. */
  schedule_job_ended: { readonly scheduleId: string; readonly jobId: string };
  /** An execution of a schedule's job has ended on this node, but the job has not, for example because of a retry. */
  schedule_job_requeued: { readonly scheduleId: string; readonly jobId: string };
  /** This process is about to create, change or trigger a schedule. The call may turn out to change nothing. */
  schedule_used: { readonly scheduleId: string };
  /**
   * This node checked for schedule runs that were queued behind an earlier job (`overlap: 'queue'`). `jobs` is the
   * number of those runs that have now become jobs.
   */
  schedules_promoted: { readonly jobs: number };
  /** The schedules that this process declares with decorators have been written to the database. */
  schedules_registered: {
    readonly created: readonly string[];
    readonly changed: readonly string[];
    readonly unchanged: number;
  };
  /** A run of a schedule with scope `node` has ended. */
  node_run: {
    readonly scheduleId: string;
    readonly scheduledFor: Date;
    readonly outcome: string;
    readonly error?: string | undefined;
  };
  /**
   * The coordinator started (`up`) or stopped (`down`) delivering messages from other nodes. While the coordinator is
   * down, the node finds work by polling.
   */
  coordinator: { readonly state: 'up' | 'down'; readonly detail: string };
  /** One of the steps of the shutdown is done. */
  drain: { readonly step: DrainStep; readonly running: number; readonly tookMs: number };
  /** The application is closing, and the drain has finished. */
  closing: Record<string, never>;
  /** The app's function `retention.archive` has stored one page of jobs. */
  archived: { readonly jobs: number };
  archive_failed: Record<string, never>;
  maintenance: { readonly task: string; readonly outcome: 'done' | 'elsewhere' | 'failed' };
}

/** The steps of the shutdown, in order. */
export const DRAIN_STEPS = [
  'claims',
  'timers',
  'intake',
  'wait',
  'release',
  'abort',
  'deregister',
  'close',
] as const;
export type DrainStep = (typeof DRAIN_STEPS)[number];

export type EngineEvent = keyof EngineEventMap;
type Listener = (payload: never) => void;

/**
 * Says whether a listener currently needs events. A channel of `node:diagnostics_channel` can be passed as it is. Such
 * a channel does not announce new subscribers, so `hasSubscribers` is read again for each event.
 */
interface Demand {
  readonly hasSubscribers: boolean;
}

const ALWAYS: Demand = { hasSubscribers: true };

/**
 * Emits the engine's internal events. An error in a listener affects neither the engine nor the other listeners. Tests
 * await {@link EngineEvents.next} instead of sleeping.
 */
export class EngineEvents {
  readonly #listeners = new Map<EngineEvent, Map<Listener, Demand>>();
  meter: JobMeter | undefined;
  tracer: JobTracer | undefined;
  /** @internal The logger from which the parts of this instance derive theirs. */
  readonly logger: EngineLogger;
  readonly #onListenerError: (event: EngineEvent, error: unknown) => void;

  /** @param instance - The name of the instance, which public events carry. Undefined for the default instance. */
  constructor(
    onListenerError: (event: EngineEvent, error: unknown) => void = () => {},
    readonly instance?: string,
  ) {
    this.#onListenerError = onListenerError;
    this.logger = new EngineLogger(instance);
  }

  /** Adds a listener, and returns a function that removes it. */
  on<E extends EngineEvent>(
    event: E,
    listener: (payload: EngineEventMap[E]) => void,
    demand = ALWAYS,
  ): () => void {
    const listeners = this.#listeners.get(event) ?? new Map<Listener, Demand>();
    this.#listeners.set(event, listeners);
    listeners.set(listener, demand);
    return () => void listeners.delete(listener);
  }

  /** Resolves with the next event of this name for which `accept` returns true. */
  next<E extends EngineEvent>(
    event: E,
    accept: (payload: EngineEventMap[E]) => boolean = () => true,
  ): Promise<EngineEventMap[E]> {
    return new Promise((resolve) => {
      const off = this.on(event, (payload) => {
        if (!accept(payload)) return;
        off();
        resolve(payload);
      });
    });
  }

  /**
   * Returns true if the event has a listener. Callers check this first, to avoid building event objects that nobody
   * receives.
   */
  hasListeners(event: EngineEvent): boolean {
    const listeners = this.#listeners.get(event);
    if (listeners) for (const demand of listeners.values()) if (demand.hasSubscribers) return true;
    return false;
  }

  emit<E extends EngineEvent>(event: E, payload: EngineEventMap[E]): void {
    const listeners = this.#listeners.get(event);
    if (!listeners?.size) return;
    const wanted: Listener[] = [];
    for (const [listener, demand] of listeners) if (demand.hasSubscribers) wanted.push(listener);
    for (const listener of wanted) {
      try {
        (listener as (payload: EngineEventMap[E]) => void)(payload);
      } catch (error) {
        neverThrowing(this.#onListenerError)(event, error);
      }
    }
  }
}

/** The points between two awaits of the engine at which a test can force a race. */
export type DebugPoint =
  | 'claim.sending'
  | 'claim.answered'
  | 'record.sending'
  | 'record.answered'
  | 'reconcile.sending'
  | 'reconcile.answered'
  | 'probe.answered'
  | 'start.registered'
  | 'start.rescued'
  | 'drain.releasing'
  | 'recurring.firing'
  | 'recurring.fired'
  | 'transaction.settling'
  | 'transaction.committing'
  | 'transaction.committed';

/**
 * Lets a test pause the engine at a named point, to force a race that would rarely happen by chance. In production no
 * callback is registered, so `reach` costs only one property read.
 */
export class DebugPoints {
  readonly #callbacks = new Map<DebugPoint, (detail: string) => Promise<void> | undefined>();

  /**
   * The engine calls this at each debug point. `detail` identifies the bucket or the node. Await the result only if it
   * is defined.
   */
  reach(point: DebugPoint, detail: string): Promise<void> | undefined {
    return this.#callbacks.size === 0 ? undefined : this.#callbacks.get(point)?.(detail);
  }

  /**
   * Registers a test's callback, which runs each time the engine reaches `point`. Returns a function that removes it.
   */
  at(point: DebugPoint, visit: (detail: string) => Promise<void> | undefined): () => void {
    this.#callbacks.set(point, visit);
    return () => void this.#callbacks.delete(point);
  }
}
