/**
 * Implements `RatchetEvents`, which applications inject, and publishes the same events on diagnostics channels. Each
 * public event is built from the engine's internal events, and only while it has a listener.
 */

import { channel } from 'node:diagnostics_channel';
import type { Observable, Subscriber } from 'rxjs';
import { ratchetError } from '../errors/catalogue.js';
import { nearest } from '../errors/wording.js';
import { neverThrowing } from '../support/logging/line-logger.js';
import { inOwnContext } from '../support/timing/clock.js';
import type { EngineEventMap, EngineEvents, SettledExecution } from './engine-events.js';
import { callGuarded, GuardedObservable } from './guarded-observable.js';
import type {
  ExecutionEvent,
  FallbackEvent,
  JobReleasedEvent,
  RatchetEvent,
  RatchetEventMap,
  RatchetEventName,
  StepFailedEvent,
} from './ratchet-event-map.js';

/**
 * A listener for one event. Its result is not awaited. If the listener returns a promise that rejects, the error is
 * logged.
 */
export type RatchetEventListener<N extends RatchetEventName> = (event: RatchetEventMap[N]) => unknown;

/** Wraps a listener in an object, so that the same function can be registered twice and removed separately. */
interface Registration {
  readonly listener: (event: never) => unknown;
}

/** The listeners of one public event, which share one subscription to the engine. */
interface ListenerGroup {
  readonly registrations: Set<Registration>;
  readonly unsubscribe: () => void;
}

/**
 * Reports what this process does with jobs. Inject it to feed metrics or logs, or to push updates to a browser. Each
 * event is emitted after the change has been committed.
 *
 * Events stay in this process, and only the current listeners receive them. If the process dies right after a commit,
 * the event is lost. For work that must happen after a job, use another job (`@OnJobFailure`, `ctx.enqueue`).
 *
 * Listeners are called synchronously, one after the other, so a slow listener slows down the node. Their promises are
 * not awaited. If a listener throws or rejects, the error is logged with the event's name, and jobs and other listeners
 * are not affected.
 *
 * - Listeners run outside the job's async context. All listeners of an event get the same frozen object.
 * - Do not rely on the order of events. A job's `job.enqueued` can arrive after its `job.started`.
 * - There are no events for pausing, resuming, redriving or rescheduling a job. There are also none when a hold ends, when
 *   retention deletes a job, or when Ratchet creates the job of a failure handler.
 *
 * @example
 * ```ts
 * @Injectable()
 * class JobMetrics implements OnModuleInit {
 *   constructor(private readonly events: RatchetEvents) {}
 *   onModuleInit() {
 *     this.events.on('job.succeeded', ({ name, durationMs }) => histogram.record(durationMs, { name }));
 *   }
 * }
 * ```
 *
 * @hideconstructor
 */
export class RatchetEvents {
  /**
   * Emits every event, with its name in `type`. Completes when the application closes, after its running jobs. If a
   * subscriber throws, the error is logged. This also holds after `pipe()`, but not for a new Observable that you build
   * from this one, such as `merge(events$, other$)`.
   *
   * @example
   * events.events$.pipe(filter((event) => event.type === 'job.failed')).subscribe(({ jobId }) => alerts.send(jobId));
   */
  readonly events$: Observable<RatchetEvent>;
  readonly #engine: EngineEvents;
  readonly #onListenerError: (event: RatchetEventName, error: unknown) => void;
  readonly #groups = new Map<RatchetEventName, ListenerGroup>();
  #closing = false;

  constructor(
    engine: EngineEvents,
    onListenerError: (event: RatchetEventName, error: unknown) => void,
    onSubscriberError: (error: unknown) => void = () => {},
  ) {
    this.#engine = engine;
    this.#onListenerError = onListenerError;
    this.events$ = new GuardedObservable(
      (subscriber) => this.#stream(subscriber),
      neverThrowing(onSubscriberError),
    );
    engine.on('closing', () => (this.#closing = true));
  }

  /**
   * Calls `listener` for each future event of this name. You can call this method at any time, even before the
   * application has started or after it has closed.
   *
   * @returns A function that removes the listener. That function works at any time, also from inside the listener.
   * @throws `UNKNOWN_EVENT` if there is no event of this name.
   * @throws `INVALID_LISTENER` if `listener` is not a function.
   *
   * @example
   * const off = events.on('job.failed', ({ name, jobId, error }) => alerts.send(`${name} ${jobId}: ${error}`));
   */
  on<N extends RatchetEventName>(name: N, listener: RatchetEventListener<N>): () => void {
    if (!EVENT_NAMES.includes(name)) {
      const near = typeof name === 'string' ? nearest(name, EVENT_NAMES) : undefined;
      throw ratchetError('UNKNOWN_EVENT', name, near, [...EVENT_NAMES]);
    }
    if (typeof listener !== 'function') throw ratchetError('INVALID_LISTENER', name, listener);
    const registration: Registration = { listener };
    const group = this.#groups.get(name) ?? this.#createGroup(name);
    group.registrations.add(registration);
    return () => this.#off(name, group, registration);
  }

  #createGroup<N extends RatchetEventName>(name: N): ListenerGroup {
    const registrations = new Set<Registration>();
    const unsubscribe = BRIDGES[name](this.#engine, (payload) =>
      this.#callListeners(name, registrations, withInstance(this.#engine, payload)),
    );
    const group = { registrations, unsubscribe };
    this.#groups.set(name, group);
    return group;
  }

  #off(name: RatchetEventName, group: ListenerGroup, registration: Registration): void {
    group.registrations.delete(registration);
    if (group.registrations.size > 0 || this.#groups.get(name) !== group) return;
    this.#groups.delete(name);
    group.unsubscribe();
  }

  #callListeners<N extends RatchetEventName>(
    name: N,
    registrations: ReadonlySet<Registration>,
    payload: RatchetEventMap[N],
  ): void {
    // All listeners receive the same object, so no listener may change it.
    Object.freeze(payload);
    const fail = neverThrowing((error: unknown) => this.#onListenerError(name, error));
    for (const registration of [...registrations]) {
      // An earlier listener may have removed this listener.
      if (!registrations.has(registration)) continue;
      const listener = registration.listener as RatchetEventListener<N>;
      // Listeners run outside the caller's async context, so they never inherit the context of a request or a job.
      inOwnContext(() => callGuarded(() => listener(payload), fail));
    }
  }

  #stream(subscriber: Subscriber<RatchetEvent>): void {
    if (this.#closing) return subscriber.complete();
    subscriber.add(this.#engine.on('closing', () => inOwnContext(() => subscriber.complete())));
    for (const type of EVENT_NAMES) {
      subscriber.add(
        this.on(type, (event) => subscriber.next(Object.freeze({ type, ...event }) as RatchetEvent)),
      );
    }
  }
}

type Source = Pick<EngineEvents, 'on'>;

/**
 * Listens to the engine's internal events, and passes them on as one kind of public event. Returns a function that
 * stops listening.
 */
type Bridge<N extends RatchetEventName> = (
  engine: Source,
  emit: (payload: RatchetEventMap[N]) => void,
) => () => void;

/**
 * Holds, for each public event, the function that builds it from internal events. Each function listens to the engine
 * only while its public event has a listener, so that the engine builds no unused events.
 */
export const BRIDGES: { readonly [N in RatchetEventName]: Bridge<N> } = {
  'job.enqueued': (engine, emit) => engine.on('enqueued', emit),
  'job.unsaved': (engine, emit) => engine.on('unsaved', emit),
  'job.spooled': (engine, emit) => engine.on('spooled', emit),
  'job.started': (engine, emit) =>
    engine.on('job_started', (claimed) => emit({ ...executionOf(claimed), waitedMs: claimed.waitedMs })),
  'job.succeeded': (engine, emit) =>
    onOutcome(engine, 'succeeded', (settled) =>
      emit({ ...executionOf(settled), durationMs: durationOf(settled) }),
    ),
  'job.retrying': (engine, emit) =>
    onOutcome(engine, 'retried', (settled) =>
      emit({
        ...executionOf(settled),
        error: settled.error ?? '',
        failures: settled.failures,
        delayMs: settled.delayMs ?? 0,
        durationMs: durationOf(settled),
      }),
    ),
  'job.failed': (engine, emit) => {
    const unsubscribe = [
      onOutcome(engine, 'failed', (settled) =>
        emit({
          ...executionOf(settled),
          error: settled.error ?? '',
          failures: settled.failures,
          crashes: settled.crashes,
          durationMs: durationOf(settled),
        }),
      ),
      engine.on('job_failed_in_rescue', (deadLettered) => emit({ ...deadLettered })),
    ];
    return () => {
      for (const off of unsubscribe) off();
    };
  },
  'job.snoozed': (engine, emit) =>
    onOutcome(engine, 'snoozed', (settled) =>
      emit({
        ...executionOf(settled),
        ...(settled.error !== undefined && { error: settled.error }),
        delayMs: settled.delayMs ?? 0,
        durationMs: durationOf(settled),
      }),
    ),
  'job.waiting': (engine, emit) =>
    onOutcome(engine, 'waited', (settled) =>
      emit({ ...executionOf(settled), durationMs: durationOf(settled) }),
    ),
  'job.undoing': (engine, emit) => engine.on('undoing', emit),
  'job.released': (engine, emit) =>
    onOutcome(engine, 'released', (settled) =>
      emit({
        ...executionOf(settled),
        reason: releaseReason(settled),
      }),
    ),
  'job.lost': (engine, emit) =>
    engine.on('lost', (lost) => emit({ ...executionOf(lost), reason: lost.reason })),
  'job.canceled': (engine, emit) => engine.on('job_canceled', emit),
  'step.succeeded': (engine, emit) => onStep(engine, false, emit),
  'step.failed': (engine, emit) => onStep(engine, true, emit),
  'lane.blocked': (engine, emit) => engine.on('lane_blocked', emit),
  'limit.changed': (engine, emit) => engine.on('limit_changed', emit),
  'limit.held': (engine, emit) => engine.on('limit_held', emit),
  'breaker.opened': (engine, emit) => engine.on('breaker_opened', emit),
  'breaker.closed': (engine, emit) => engine.on('breaker_closed', emit),
  'schedule.fired': (engine, emit) => engine.on('schedule_fired', emit),
  'schedule.missed': (engine, emit) => engine.on('schedule_missed', emit),
  'schedule.skipped': (engine, emit) => engine.on('schedule_skipped', emit),
  'fallback.opened': (engine, emit) => onFallback(engine, 'opened', emit),
  'fallback.retired': (engine, emit) => onFallback(engine, 'retired', emit),
  'operator.acted': (engine, emit) => engine.on('operator_acted', emit),
};

const EVENT_NAMES = Object.keys(BRIDGES) as readonly RatchetEventName[];

/** Keeps the channels alive for the life of the process, because Node holds only weak references to them. */
const CHANNELS = new Map(EVENT_NAMES.map((name) => [name, channel(`nestjs-ratchet:${name}`)]));

/**
 * Publishes each event on its diagnostics channel while that channel has subscribers. If a subscriber throws, Node
 * catches the error and raises it as an uncaught exception.
 */
export function publishOnChannels(engine: EngineEvents): void {
  for (const [name, eventChannel] of CHANNELS) {
    const source: Source = { on: (event, listener) => engine.on(event, listener, eventChannel) };
    BRIDGES[name](source, (event) =>
      inOwnContext(() => eventChannel.publish(Object.freeze(withInstance(engine, event)))),
    );
  }
}

function withInstance<Event extends object>({ instance }: EngineEvents, event: Event): Event {
  return instance === undefined ? event : { ...event, instance };
}

function onFallback(
  engine: Source,
  wanted: EngineEventMap['fallback']['change'],
  emit: (event: FallbackEvent) => void,
): () => void {
  return engine.on('fallback', ({ bucket, lane, change }) => {
    if (change === wanted) emit({ bucket, lane });
  });
}

function onStep(engine: Source, hasFailed: boolean, emit: (event: StepFailedEvent) => void): () => void {
  return engine.on('step', ({ failed, error, tookMs, ...step }) => {
    // A step that succeeded still carries the error of an earlier attempt, so the error is passed on only for a
    // failure.
    if (failed === hasFailed)
      emit({ ...step, durationMs: tookMs, ...(failed && error !== undefined && { error }) });
  });
}

function onOutcome(
  engine: Source,
  outcome: SettledExecution['outcome'],
  emit: (settled: EngineEventMap['settled']) => void,
): () => void {
  return engine.on('settled', (settled) => {
    if (settled.outcome === outcome) emit(settled);
  });
}

function executionOf(event: ExecutionEvent): ExecutionEvent {
  const { jobId, name, lane, node, claimSeq, execution, tenant } = event;
  return { jobId, name, lane, node, claimSeq, execution, ...(tenant && { tenant }) };
}

/** Returns the duration in milliseconds. Only an execution that was released before it finished has no duration. */
function durationOf({ durationMs = 0 }: SettledExecution): number {
  return durationMs;
}

function releaseReason({ started, durationMs }: SettledExecution): JobReleasedEvent['reason'] {
  if (started === false) return 'unbegun';
  return durationMs === undefined ? 'shutdown' : 'unrecordable';
}
