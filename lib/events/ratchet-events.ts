/**
 * Implements `RatchetEvents`, which applications inject, and publishes the same events on diagnostics channels. Each
 * public event is built from the engine's internal events, and only while it has a listener.
 */

import { channel } from 'node:diagnostics_channel';
import type { Observable, Subscriber } from 'rxjs';
import { InvalidListenerError, UnknownEventError } from '../errors/control-errors.js';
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
interface Audience {
  readonly registrations: Set<Registration>;
  readonly leave: () => void;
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
 */
export class RatchetEvents {
  /**
   * Emits every event, with its name in `type`. Completes when the application closes, after the drain. If a
   * subscriber throws, the error is logged. This also holds after `pipe()`.
   *
   * @example
   * events.events$.pipe(filter((event) => event.type === 'job.failed')).subscribe(({ jobId }) => alerts.send(jobId));
   */
  readonly events$: Observable<RatchetEvent>;
  readonly #engine: EngineEvents;
  readonly #onListenerError: (event: RatchetEventName, error: unknown) => void;
  readonly #audiences = new Map<RatchetEventName, Audience>();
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
   * @throws UnknownEventError if there is no event of this name.
   * @throws InvalidListenerError if `listener` is not a function.
   *
   * @example
   * const off = events.on('job.failed', ({ name, jobId, error }) => alerts.send(`${name} ${jobId}: ${error}`));
   */
  on<N extends RatchetEventName>(name: N, listener: RatchetEventListener<N>): () => void {
    if (!EVENT_NAMES.includes(name)) {
      const near = typeof name === 'string' ? nearest(name, EVENT_NAMES) : undefined;
      throw new UnknownEventError(name, near, [...EVENT_NAMES]);
    }
    if (typeof listener !== 'function') throw new InvalidListenerError(name, listener);
    const registration: Registration = { listener };
    const audience = this.#audiences.get(name) ?? this.#gather(name);
    audience.registrations.add(registration);
    return () => this.#off(name, audience, registration);
  }

  #gather<N extends RatchetEventName>(name: N): Audience {
    const registrations = new Set<Registration>();
    const leave = BRIDGES[name](this.#engine, (payload) => this.#tell(name, registrations, payload));
    const audience = { registrations, leave };
    this.#audiences.set(name, audience);
    return audience;
  }

  #off(name: RatchetEventName, audience: Audience, registration: Registration): void {
    audience.registrations.delete(registration);
    if (audience.registrations.size > 0 || this.#audiences.get(name) !== audience) return;
    this.#audiences.delete(name);
    audience.leave();
  }

  #tell<N extends RatchetEventName>(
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
    subscriber.add(this.#engine.on('closing', () => subscriber.complete()));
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
  tell: (payload: RatchetEventMap[N]) => void,
) => () => void;

/**
 * Says how each public event is built from internal events. A bridge is subscribed only while the public event has a
 * listener, so that the engine builds no unused events.
 */
export const BRIDGES: { readonly [N in RatchetEventName]: Bridge<N> } = {
  'job.enqueued': (engine, tell) => engine.on('enqueued', tell),
  'job.unsaved': (engine, tell) => engine.on('unsaved', tell),
  'job.started': (engine, tell) =>
    engine.on('claimed', (claimed) => tell({ ...executionOf(claimed), waitedMs: claimed.waitedMs })),
  'job.succeeded': (engine, tell) =>
    onOutcome(engine, 'succeeded', (settled) =>
      tell({ ...executionOf(settled), durationMs: durationOf(settled) }),
    ),
  'job.retrying': (engine, tell) =>
    onOutcome(engine, 'retried', (settled) =>
      tell({
        ...executionOf(settled),
        error: settled.error ?? '',
        failures: settled.failures,
        delayMs: settled.delayMs ?? 0,
        durationMs: durationOf(settled),
      }),
    ),
  'job.failed': (engine, tell) => {
    const leave = [
      onOutcome(engine, 'failed', (settled) =>
        tell({
          ...executionOf(settled),
          error: settled.error ?? '',
          failures: settled.failures,
          crashes: settled.crashes,
          durationMs: durationOf(settled),
        }),
      ),
      engine.on('buried', (buried) => tell({ ...buried })),
    ];
    return () => {
      for (const off of leave) off();
    };
  },
  'job.snoozed': (engine, tell) =>
    onOutcome(engine, 'snoozed', (settled) =>
      tell({
        ...executionOf(settled),
        ...(settled.error !== undefined && { error: settled.error }),
        delayMs: settled.delayMs ?? 0,
        durationMs: durationOf(settled),
      }),
    ),
  'job.waiting': (engine, tell) =>
    onOutcome(engine, 'waited', (settled) =>
      tell({ ...executionOf(settled), durationMs: durationOf(settled) }),
    ),
  'job.undoing': (engine, tell) => engine.on('undoing', tell),
  'job.released': (engine, tell) =>
    onOutcome(engine, 'released', (settled) =>
      tell({
        ...executionOf(settled),
        reason: releaseReason(settled),
      }),
    ),
  'job.lost': (engine, tell) =>
    engine.on('lost', (lost) => tell({ ...executionOf(lost), reason: lost.reason })),
  'job.canceled': (engine, tell) => engine.on('withdrawn', tell),
  'step.succeeded': (engine, tell) => onStep(engine, false, tell),
  'step.failed': (engine, tell) => onStep(engine, true, tell),
  'lane.blocked': (engine, tell) => engine.on('lane_blocked', tell),
  'limit.changed': (engine, tell) => engine.on('limit_changed', tell),
  'limit.held': (engine, tell) => engine.on('limit_held', tell),
  'schedule.fired': (engine, tell) => engine.on('schedule_fired', tell),
  'schedule.missed': (engine, tell) => engine.on('schedule_missed', tell),
  'schedule.skipped': (engine, tell) => engine.on('schedule_skipped', tell),
  'fallback.opened': (engine, tell) => onFallback(engine, 'opened', tell),
  'fallback.retired': (engine, tell) => onFallback(engine, 'retired', tell),
  'operator.acted': (engine, tell) => engine.on('operator_acted', tell),
};

const EVENT_NAMES = Object.keys(BRIDGES) as readonly RatchetEventName[];

/** Keeps the channels alive for the life of the process, because Node holds only weak references to them. */
const CHANNELS = new Map(EVENT_NAMES.map((name) => [name, channel(`nestjs-ratchet:${name}`)]));

/**
 * Publishes each event on its diagnostics channel while that channel has subscribers. If a subscriber throws, Node
 * catches the error and raises it as an uncaught exception.
 */
export function publishOnChannels(engine: EngineEvents): void {
  for (const [name, outlet] of CHANNELS) {
    const source: Source = { on: (event, listener) => engine.on(event, listener, outlet) };
    BRIDGES[name](source, (event) => inOwnContext(() => outlet.publish(Object.freeze(event))));
  }
}

function onFallback(
  engine: Source,
  wanted: EngineEventMap['fallback']['change'],
  tell: (event: FallbackEvent) => void,
): () => void {
  return engine.on('fallback', ({ bucket, lane, change }) => {
    if (change === wanted) tell({ bucket, lane });
  });
}

function onStep(engine: Source, hasFailed: boolean, tell: (event: StepFailedEvent) => void): () => void {
  return engine.on('step', ({ failed, error, tookMs, ...step }) => {
    // A step that succeeded still carries the error of an earlier attempt, so the error is passed on only for a
    // failure.
    if (failed === hasFailed)
      tell({ ...step, durationMs: tookMs, ...(failed && error !== undefined && { error }) });
  });
}

function onOutcome(
  engine: Source,
  outcome: SettledExecution['outcome'],
  tell: (settled: EngineEventMap['settled']) => void,
): () => void {
  return engine.on('settled', (settled) => {
    if (settled.outcome === outcome) tell(settled);
  });
}

function executionOf({ jobId, name, lane, node, claimSeq, execution }: ExecutionEvent): ExecutionEvent {
  return { jobId, name, lane, node, claimSeq, execution };
}

/** Returns the duration in milliseconds. Only an execution that was released before it finished has no duration. */
function durationOf({ durationMs = 0 }: SettledExecution): number {
  return durationMs;
}

function releaseReason({ begun, durationMs }: SettledExecution): JobReleasedEvent['reason'] {
  if (begun === false) return 'unbegun';
  return durationMs === undefined ? 'shutdown' : 'unrecordable';
}
